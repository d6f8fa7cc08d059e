//! Encodes a state for a snapshot and reads it back, with only one copy of it in memory at a time.
//!
//! The clone of the state is encoded into a [`Spool`] and dropped. A second copy is then decoded
//! from the spool's file, and it must have the same fingerprint as the clone. For example, a state
//! of 100 MB that encodes to 60 MB needs 100 MB in addition to the live state, instead of 160 MB.
//!
//! This check can only accept a state. Some valid states fail it, such as those whose types borrow
//! a `&str` from the input or normalize what they read. In that case, the bytes are loaded into
//! memory and get the same check as a command, which decides.

use std::io::{BufRead, BufReader, Read};

use postcard::de_flavors::Flavor;
use raft_core::SnapshotError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::adapter::{Adapter, Rules};
use super::{Encoding, Format, decode_unchanged, fingerprint};
use crate::typed::spool::{ScratchDirectory, Spool};

const READ_BYTES: usize = 64 << 10;

impl Format {
    /// Like [`write_checked`](Self::write_checked), for a value that may be large.
    pub(in crate::typed) fn write_spooled<T: Serialize + DeserializeOwned>(
        self,
        value: impl Serialize,
        directory: ScratchDirectory,
    ) -> Result<Spool, SnapshotError> {
        let unreadable = |reason: String| {
            SnapshotError::Malformed(format!(
                "the state cannot be encoded and then decoded: {reason}"
            ))
        };
        let written = fingerprint(&value, self.encoding);
        let written = written.map_err(|error| unreadable(self.explain(error)))?;
        let mut spool = Spool::new(directory);
        self.write_to(&mut spool, written, &value).map_err(unreadable)?;
        let is_accepted = match self.encoding {
            Encoding::Compact if spool.has_file() => {
                // A compact fingerprint covers only variants, and the bytes of equal hash maps
                // differ. A named fingerprint covers everything and ignores the order.
                let whole = fingerprint(&value, Encoding::Named).ok();
                drop(value);
                whole.is_some() && compact_fingerprint::<T>(&spool) == whole
            }
            Encoding::Named if spool.has_file() => {
                drop(value);
                let mut input = BufReader::with_capacity(READ_BYTES, spool.reader());
                // The first byte only marks the encoding.
                input.read_exact(&mut [0]).map_err(SnapshotError::io)?;
                let mut reader = rmp_serde::Deserializer::new(input).with_human_readable();
                decode_unchanged::<T, _>(&mut reader).is_some()
            }
            Encoding::Compact | Encoding::Named => {
                drop(value);
                false
            }
        };
        if !is_accepted {
            let bytes = spool.move_to_memory().map_err(SnapshotError::io)?;
            self.read_back::<T>(bytes, written).map_err(unreadable)?;
        }
        Ok(spool)
    }
}

/// Decodes the spool as exactly one compact value, and returns the value's named fingerprint.
fn compact_fingerprint<T: Serialize + DeserializeOwned>(spool: &Spool) -> Option<u64> {
    let input = BufReader::with_capacity(READ_BYTES, spool.reader());
    let mut reader = postcard::Deserializer::from_flavor(Stream { input, taken: Vec::new() });
    let value = T::deserialize(Adapter(&mut reader, &WithoutLending)).ok()?;
    reader.finalize().ok()?;
    fingerprint(&value, Encoding::Named).ok()
}

/// Many types ask to borrow text but also accept a copy, and a stream can only provide the copy.
struct WithoutLending;

impl Rules for WithoutLending {
    const LENDS: bool = false;

    fn inside<T, E>(&self, decode: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        decode()
    }
}

/// The input of a compact decoder. The errors need no detail, because the exact check follows.
struct Stream<R> {
    input: R,
    /// The bytes that the decoder asked for last.
    taken: Vec<u8>,
}

const FAILED: postcard::Error = postcard::Error::DeserializeUnexpectedEnd;

impl<'de, R: BufRead + 'de> Flavor<'de> for Stream<R> {
    type Remainder = ();
    type Source = ();

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        let mut byte = [0];
        self.input.read_exact(&mut byte).map_err(|_| FAILED)?;
        Ok(byte[0])
    }

    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'de [u8]> {
        Err(FAILED)
    }

    fn try_take_n_temp<'a>(&'a mut self, len: usize) -> postcard::Result<&'a [u8]>
    where
        'de: 'a,
    {
        // A misread length can be huge, so the buffer grows only as bytes arrive.
        self.taken.clear();
        let read = self.input.by_ref().take(len as u64).read_to_end(&mut self.taken);
        if read.ok() == Some(len) { Ok(&self.taken) } else { Err(FAILED) }
    }

    /// Fails if any bytes are left.
    fn finalize(mut self) -> postcard::Result<()> {
        if self.input.fill_buf().is_ok_and(<[u8]>::is_empty) { Ok(()) } else { Err(FAILED) }
    }
}

#[cfg(test)]
mod tests {
    use raft_storage::SnapshotManager;
    use serde::de::Visitor;
    use serde::{Deserialize, Deserializer};

    use super::super::{CHANGED, SHIFTED};
    use super::*;
    use crate::typed::spool::BLOCK_BYTES;

    const COMPACT: Format = Format::new(Encoding::Compact, 1);
    const NAMED: Format = Format::new(Encoding::Named, 1);

    /// Spools the value after enough text to need a file. Returns whether the file was enough for
    /// the check.
    fn is_streamed<T: Serialize + DeserializeOwned>(
        format: Format,
        value: T,
    ) -> Result<bool, String> {
        let value = ("x".repeat(2 * BLOCK_BYTES), value);
        let directory = ScratchDirectory::beside(&SnapshotManager::in_memory());
        let spool = format.write_spooled::<(String, T)>(&value, directory);
        let (spool, mut bytes) = (spool.map_err(|error| error.to_string())?, Vec::new());
        spool.reader().read_to_end(&mut bytes).unwrap();
        assert!(format.write_checked::<(String, T)>(&value).unwrap() == bytes);
        Ok(spool.has_file())
    }

    #[test]
    #[expect(clippy::disallowed_types, reason = "applications have hash maps")]
    fn a_hash_map_is_checked_without_loading_its_bytes() {
        let map: std::collections::HashMap<_, _> =
            (0..100_u8).map(|key| (key.to_string(), (Some(key), 'ä', 0.5))).collect();
        for format in [COMPACT, NAMED] {
            assert_eq!(is_streamed(format, map.clone()), Ok(true));
        }
    }

    /// It reads itself the way that dates and URLs do.
    #[derive(Serialize)]
    #[serde(transparent)]
    struct Parsed(String);

    impl<'de> Deserialize<'de> for Parsed {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            from.deserialize_str(Self(String::new()))
        }
    }

    impl Visitor<'_> for Parsed {
        type Value = Self;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("text")
        }

        fn visit_str<E>(self, text: &str) -> Result<Self, E> {
            Ok(Self(text.to_owned()))
        }
    }

    #[derive(Serialize, Deserialize)]
    #[serde(from = "&str")]
    struct Trimmed(String);

    impl From<&str> for Trimmed {
        fn from(text: &str) -> Self {
            Self(text.trim().to_owned())
        }
    }

    #[test]
    fn only_a_type_that_must_borrow_or_that_normalizes_is_checked_in_memory() {
        for format in [COMPACT, NAMED] {
            assert_eq!(is_streamed(format, Parsed("EUR".into())), Ok(true));
            assert_eq!(is_streamed(format, Trimmed("EUR".into())), Ok(false));
        }
        assert_eq!(is_streamed(COMPACT, Trimmed(" EUR ".into())), Ok(false));
    }

    #[test]
    fn a_large_state_that_would_change_is_refused() {
        #[derive(Serialize, Deserialize)]
        enum Entry {
            #[serde(skip)]
            _Local,
            Deposit(u64),
            Withdraw(u64),
        }
        #[derive(Serialize, Deserialize)]
        #[serde(untagged)]
        enum Untagged {
            Number(u8),
        }
        assert!(is_streamed(COMPACT, Entry::Deposit(5)).unwrap_err().contains(SHIFTED));
        assert!(is_streamed(COMPACT, Untagged::Number(1)).unwrap_err().contains("Named"));
        assert!(is_streamed(NAMED, Some(None::<u8>)).unwrap_err().contains(CHANGED));
    }
}
