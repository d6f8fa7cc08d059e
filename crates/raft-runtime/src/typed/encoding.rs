//! The two encodings of commands, answers and states, and the checks that nothing is stored which
//! cannot be read again.
//!
//! A named value is the byte 0xc1, which MessagePack never uses, and then three values in that
//! format: the version of the program, the fingerprint, and the value itself.

mod adapter;
mod buffers;
mod fingerprint;
mod limits;
mod loss;
mod streamed;

use std::io::Write;

use bytes::Bytes;
use raft_core::{EntryId, FatalError};
use rmp_serde::decode::Error as DecodeError;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize as _, Serialize};

pub(super) use self::fingerprint::fingerprint;
use crate::error::WriteError;

/// The format in which a [`State`](crate::State) stores its commands, results, and snapshots. You
/// can't change the encoding of an existing group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// The `postcard` format, which doesn't store field names. This is the smaller and faster
    /// encoding.
    ///
    /// It doesn't support JSON values or the serde attributes `skip_serializing_if`, `flatten`,
    /// `tag`, and `untagged`. To add a field later, you have to add a new enum variant.
    Compact,
    /// MessagePack with field names. This is the more flexible encoding.
    ///
    /// It supports the types that work with JSON, as well as maps with keys of any type. You can
    /// add a field later if you give it a default.
    Named,
}

const NAMED: u8 = 0xc1;

/// What makes a type fit for the compact encoding.
pub(super) const COMPACT_REMEDY: &str = "Encoding::Compact does not support skip_serializing_if, \
    flatten, tag, untagged, or JSON values; remove them, or use Encoding::Named";

const CHANGED: &str = "the value changes when it is encoded and then decoded; avoid Some(None), \
                       Some(()), Some(Value::Null), ambiguous untagged variants, and any \
                       skip_deserializing or deserialize_with attribute that alters values";

const SHIFTED: &str = "the value decodes as a different enum variant; move any #[serde(skip)] \
    variant to the end of its enum";

const MISREAD: &str = "the value changes each time it is encoded and decoded; use serialize_with \
                       and deserialize_with together, or use Encoding::Named";

/// Precedes the reason in the place of an answer that cannot be encoded.
const NO_ANSWER: &[u8] = b"\xffthe answer cannot be encoded: ";

/// The encoding of a program, and its version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Format {
    encoding: Encoding,
    version: u32,
    /// The program may drop fields that the versions below this one have stored.
    drops_below: u32,
}

impl Format {
    pub(crate) const fn new(encoding: Encoding, version: u32) -> Self {
        Self { encoding, version, drops_below: 0 }
    }

    pub(super) const fn dropping_below(self, drops_below: u32) -> Self {
        Self { drops_below, ..self }
    }

    /// Encodes a value that is not stored, and so needs no checks.
    pub(super) fn write(self, value: &impl Serialize) -> Result<Bytes, String> {
        buffers::collect(|buffer| self.write_to(buffer, 0, value))
    }

    fn write_to(
        self,
        to: &mut impl Write,
        fingerprint: u64,
        value: &impl Serialize,
    ) -> Result<(), String> {
        if self.encoding == Encoding::Compact {
            return buffers::write_compact(to, value).map_err(|error| self.explain(error));
        }
        to.write_all(&[NAMED]).map_err(|error| error.to_string())?;
        write_named(to, &self.version)?;
        write_named(to, &fingerprint)?;
        write_named(to, value)
    }

    /// Adds the likely remedy to an error.
    fn explain(self, error: impl std::fmt::Display) -> String {
        match self.encoding {
            Encoding::Compact => format!("{error}; {COMPACT_REMEDY}"),
            Encoding::Named => error.to_string(),
        }
    }

    /// Encodes a value, and reads it back. A large value is dropped before its copy is made.
    pub(crate) fn write_checked<T: Serialize + DeserializeOwned>(
        self,
        value: impl Serialize,
    ) -> Result<Bytes, String> {
        // A compact value needs this pass even if its bytes survive the round trip. The pass finds
        // skipped fields, after which the same bytes can decode as another value.
        let written = fingerprint(&value, self.encoding).map_err(|error| self.explain(error))?;
        let bytes = buffers::collect(|buffer| self.write_to(buffer, written, &value))?;
        drop(value);
        self.read_back::<T>(&bytes, written).map(|()| bytes)
    }

    /// Checks that the bytes decode as the value whose fingerprint is `written`.
    fn read_back<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
        written: u64,
    ) -> Result<(), String> {
        if self.encoding == Encoding::Compact {
            let read = self.read::<T>(bytes).map_err(|error| self.explain(error))?;
            return self.check_compact(read, bytes, written);
        }
        if read_unchanged::<T>(bytes).is_some() || Named::<T>::take(&mut &bytes[..])?.is_same {
            return Ok(());
        }
        Err(CHANGED.to_owned())
    }

    /// Checks a value that was read from these bytes. A program may normalize what it reads, as
    /// those of earlier versions do. Unlike a misreading, that changes nothing the second time.
    fn check_compact<T: Serialize + DeserializeOwned>(
        self,
        read: T,
        bytes: &[u8],
        variants: u64,
    ) -> Result<(), String> {
        if buffers::is_compact_form(&read, bytes) {
            return Ok(());
        }
        let again = self.write(&read)?;
        if fingerprint(&read, self.encoding)? != variants {
            return Err(SHIFTED.to_owned());
        }
        let first = fingerprint(&read, Encoding::Named);
        drop(read);
        let second = self.read::<T>(&again).map(|it| fingerprint(&it, Encoding::Named));
        (second == Ok(first)).then_some(()).ok_or_else(|| MISREAD.to_owned())
    }

    pub(crate) fn write_command<C: Serialize + DeserializeOwned>(
        self,
        command: &C,
    ) -> Result<Bytes, WriteError> {
        self.write_checked::<C>(command).map_err(|reason| WriteError::UnreadableCommand { reason })
    }

    /// Fails for a command that this node would not apply as the others do.
    pub(crate) fn read_command<C: Serialize + DeserializeOwned>(
        self,
        id: EntryId,
        bytes: &[u8],
    ) -> Result<C, FatalError> {
        self.dropping_below(0).read_admitted(bytes).map_err(|reason| {
            FatalError::new(format!(
                "entry {id}: cannot decode its {} bytes as a command, possibly because another \
                 version of this application wrote the entry: {reason}",
                bytes.len()
            ))
        })
    }

    /// Fails for the bytes of a caller that [`read_command`](Self::read_command) would fail for.
    pub(super) fn check<C: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
    ) -> Result<(), WriteError> {
        self.dropping_below(0).read::<C>(bytes).map(drop).map_err(|reason| {
            let reason = format!("{reason}; propose the command through the typed handle");
            WriteError::UnreadableCommand { reason }
        })
    }

    /// Encodes a result, or the reason why it can't be encoded.
    ///
    /// The writer has to make this check. A remote client may have other types than the node, so it
    /// can't tell a result that changed from one that it reads differently.
    pub(crate) fn write_answer<A: Serialize + DeserializeOwned>(self, answer: A) -> Bytes {
        let bytes = self.write_checked::<A>(answer);
        bytes.unwrap_or_else(|reason| [NO_ANSWER, reason.as_bytes()].concat().into())
    }

    pub(crate) fn read_answer<A: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
    ) -> Result<A, WriteError> {
        let answer = match bytes.strip_prefix(NO_ANSWER) {
            Some(reason) => Err(String::from_utf8_lossy(reason).into_owned()),
            None => self.dropping_below(self.version).read_admitted(bytes),
        };
        answer.map_err(|reason| WriteError::UnreadableAnswer { reason })
    }

    /// Decodes a command or a query of a remote client, as a node would apply it.
    pub(crate) fn read_limited<T: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
    ) -> Result<T, String> {
        if self.encoding == Encoding::Compact {
            let mut reader = postcard::Deserializer::from_bytes(bytes);
            let value = limits::decode(&mut reader, bytes.len())?;
            let rest = reader.finalize().map_err(|error| error.to_string())?;
            return expect_end(rest).map(|()| value);
        }
        let (version, written, all) = named_head(bytes)?;
        let mut rest = all;
        limits::decode::<IgnoredAny>(&mut rmp_serde::Deserializer::new(&mut rest), bytes.len())?;
        expect_end(rest)?;
        let mut reader = rmp_serde::Deserializer::from_read_ref(all).with_human_readable();
        let value = limits::decode(&mut reader, bytes.len())?;
        self.dropping_below(0).refuse_loss(Named::new(version, written, value, all))
    }

    /// Whether a later application version wrote these bytes. Only [`Encoding::Named`] records it.
    pub(crate) fn is_from_later_version(self, bytes: &[u8]) -> bool {
        self.encoding == Encoding::Named
            && named_head(bytes).is_ok_and(|(version, ..)| version > self.version)
    }

    /// Decodes an answer at a remote client. The node may be later, and have more fields.
    pub(crate) fn read_reply<A: Serialize + DeserializeOwned>(
        self,
        mut bytes: &[u8],
    ) -> Result<A, String> {
        match bytes.strip_prefix(NO_ANSWER) {
            Some(reason) => Err(String::from_utf8_lossy(reason).into_owned()),
            None if self.encoding == Encoding::Compact => self.read(bytes),
            None => Ok(Named::take(&mut bytes)?.value),
        }
    }

    /// Decodes exactly one value.
    pub(crate) fn read<T: Serialize + DeserializeOwned>(
        self,
        mut bytes: &[u8],
    ) -> Result<T, String> {
        let value = self.take(&mut bytes)?;
        expect_end(bytes).map(|()| value)
    }

    /// Like [`read`](Self::read), but faster, for bytes that a member checked when it accepted
    /// them. Other bytes could be nested deeply enough to overflow the stack.
    fn read_admitted<T: Serialize + DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        if self.encoding == Encoding::Named
            && let Some(value) = read_unchanged(bytes)
        {
            return Ok(value);
        }
        self.read(bytes)
    }

    /// Decodes the value with which the bytes begin, and leaves the rest.
    pub(super) fn take<T: Serialize + DeserializeOwned>(
        self,
        bytes: &mut &[u8],
    ) -> Result<T, String> {
        if self.encoding == Encoding::Compact {
            let (value, rest) = postcard::take_from_bytes(bytes).map_err(|it| it.to_string())?;
            *bytes = rest;
            return Ok(value);
        }
        self.refuse_loss(Named::take(bytes)?)
    }

    /// Returns the value, unless decoding it dropped data that this version must keep.
    fn refuse_loss<T: Serialize>(self, named: Named<'_, T>) -> Result<T, String> {
        let Named { version, value, is_same, stored } = named;
        if !(is_same || version < self.drops_below.min(self.version)) {
            let mut again = Vec::new();
            write_named(&mut again, &value)?;
            if loss::lacks(&again, stored)? {
                return Err(format!(
                    "application version {version} stored a value with fields that this version \
                     ({}) would drop; run the version that stored the value, or see \
                     docs/library/schema-changes.md",
                    self.version
                ));
            }
        }
        Ok(value)
    }
}

fn expect_end(rest: &[u8]) -> Result<(), String> {
    if rest.is_empty() {
        return Ok(());
    }
    Err(format!("{} unexpected bytes after the value", rest.len()))
}

pub(super) fn warn_of_no_fingerprint(error: &impl std::fmt::Display) {
    tracing::warn!("cannot hash the state, so diverged replicas will go undetected: {error}");
}

/// A value that was read with field names.
struct Named<'a, T> {
    version: u32,
    value: T,
    /// Whether it has the fingerprint that its writer has seen.
    is_same: bool,
    /// The bytes of the value alone.
    stored: &'a [u8],
}

impl<'a, T: Serialize + DeserializeOwned> Named<'a, T> {
    fn take(bytes: &mut &'a [u8]) -> Result<Self, String> {
        let (version, written, all) = named_head(bytes)?;
        let failed = |error: DecodeError| error.to_string();
        *bytes = all;
        // Only the reader of a slice lends its texts to a type, and it does not say where it ends.
        IgnoredAny::deserialize(&mut rmp_serde::Deserializer::new(&mut *bytes)).map_err(failed)?;
        let stored = &all[..all.len() - bytes.len()];
        let mut reader = rmp_serde::Deserializer::from_read_ref(stored).with_human_readable();
        let value = T::deserialize(&mut reader).map_err(failed)?;
        Ok(Self::new(version, written, value, stored))
    }

    fn new(version: u32, written: u64, value: T, stored: &'a [u8]) -> Self {
        let is_same = fingerprint(&value, Encoding::Named) == Ok(written);
        Self { version, value, is_same, stored }
    }
}

/// Decodes a named value in a single pass. Returns `None` unless the bytes hold exactly one value
/// and it has the fingerprint that its writer saw. [`Named::take`] can then find out what is wrong.
fn read_unchanged<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let rest = bytes.strip_prefix(&[NAMED])?;
    decode_unchanged(&mut rmp_serde::Deserializer::from_read_ref(rest).with_human_readable())
}

/// Does the work of [`read_unchanged`] with a reader that has passed the first byte.
fn decode_unchanged<'de, T, R>(reader: &mut R) -> Option<T>
where
    T: Serialize + DeserializeOwned,
    for<'a> &'a mut R: serde::Deserializer<'de, Error = DecodeError>,
{
    let _version = u32::deserialize(&mut *reader).ok()?;
    let written = u64::deserialize(&mut *reader).ok()?;
    let value = T::deserialize(&mut *reader).ok()?;
    // The reader doesn't expose its position, but reading a marker fails only at the end.
    let is_at_end = matches!(bool::deserialize(reader), Err(DecodeError::InvalidMarkerRead(_)));
    (is_at_end && fingerprint(&value, Encoding::Named) == Ok(written)).then_some(value)
}

/// The version and the fingerprint of a named value, and the bytes after them.
fn named_head(bytes: &[u8]) -> Result<(u32, u64, &[u8]), String> {
    let mut rest =
        bytes.strip_prefix(&[NAMED]).ok_or("the value was not stored with Encoding::Named")?;
    let mut head = rmp_serde::Deserializer::new(&mut rest);
    let version = u32::deserialize(&mut head).map_err(|error| error.to_string())?;
    let written = u64::deserialize(&mut head).map_err(|error| error.to_string())?;
    Ok((version, written, rest))
}

/// Addresses and ids get their form for people, because serde reads that one inside of `flatten`,
/// `tag` and `untagged`, whatever the format says.
fn write_named(to: &mut impl Write, value: &impl Serialize) -> Result<(), String> {
    let mut writer = rmp_serde::Serializer::new(to).with_struct_map().with_human_readable();
    value.serialize(&mut writer).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests;
