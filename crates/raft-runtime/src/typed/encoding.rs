//! The two encodings of commands, results, and states, and the checks that a value is read as it
//! was written.
//!
//! * A writer decodes what it has encoded. The copy must have the same `Hash`, which exposes what
//!   serde hides, such as a skipped field. It must also encode to the same bytes.
//! * A reader of a named value encodes it again. Only if the bytes differ does it look for a field
//!   that it has dropped.
//!
//! We rejected JSON, because its output is much larger and it allows only strings as map keys.
//!
//! A named value is the byte 0xc1 and then three values in MessagePack: the application version, a
//! zero, and the value itself. Up to release 0.4, a fingerprint of the value took the zero's place.
//! If it doesn't match, those releases look for dropped fields and then accept the value.

mod adapter;
mod buffers;
mod limits;
mod loss;
mod outline;
mod streamed;

use std::hash::{BuildHasher as _, Hash};
use std::io::{BufRead, Write};

use bytes::Bytes;
use raft_core::{EntryId, FatalError};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize as _, Serialize};

use self::buffers::Expected;
use self::loss::Keep;
use crate::driver::upgrade::message_pack::{NAMED, Token};
use crate::error::WriteError;

/// The format in which a [`State`](crate::State) stores its commands, results, and snapshots. You
/// can't change the encoding of an existing group.
///
/// To switch encodings, pass a copy of the state to [`bootstrap`](crate::bootstrap), which creates
/// a new group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// The `postcard` format, which doesn't store field names. This is the smaller and faster
    /// encoding.
    ///
    /// It doesn't support JSON values or the serde attributes `skip_serializing_if`, `flatten`,
    /// `tag`, and `untagged`. To add a field later, you have to add a new enum variant.
    ///
    /// It also can't store variants after one that is marked `skip`, or fields that are skipped in
    /// only one direction.
    ///
    /// This encoding has fewer safeguards than the default:
    ///
    /// * A new release can misread your data if it keeps its `VERSION` and changes a part that
    ///   [`check_types`](crate::check_types) can't see.
    /// * Nodes don't compare their types if the description of those types exceeds 900 KiB.
    /// * A value that is nested thousands of levels deep, such as a long linked list, overflows the
    ///   stack.
    Compact,
    /// MessagePack with field names. This is the default.
    ///
    /// It supports the types that work with JSON, as well as maps with keys of any type. You can
    /// add a field later if you make it optional.
    ///
    /// It can't store `Some(None)`, `Some(())`, `Some(Value::Null)`, or values that are nested more
    /// than 256 levels deep. It also can't store 128-bit integers inside a type that uses
    /// `flatten`, `tag`, or `untagged`, or unit structs inside one that uses `flatten` or
    /// `untagged`.
    Named,
}

/// What makes a type fit for the compact encoding.
pub(super) const COMPACT_REMEDY: &str = "Encoding::Compact does not support skip_serializing_if, \
    flatten, tag, untagged, skipped variants, or JSON values; remove them, or use Encoding::Named";

/// What makes an application read compact data.
pub(super) const PIN_COMPACT: &str =
    "add `const ENCODING: Encoding = Encoding::Compact;` to your `impl State`";

const CHANGED: &str = "the value changes when it is encoded and then decoded; look for a \
    #[serde(skip)] field, Some(None), ambiguous untagged variants, or a Deserialize that alters it";

const UNSTABLE: &str = "the value's decoded copy encodes to other bytes; replace hash maps with \
    BTreeMap and BTreeSet, and let Hash cover every field that is stored";

/// Returns a hash that is only meaningful within this process.
pub(super) fn hash_of(value: &(impl Hash + ?Sized)) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}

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
        buffers::collect(|buffer| self.write_to(buffer, value))
    }

    /// Like [`write`](Self::write), into a writer.
    pub(super) fn write_to(
        self,
        to: &mut impl Write,
        value: &impl Serialize,
    ) -> Result<(), String> {
        if self.encoding == Encoding::Compact {
            return buffers::write_compact(to, value).map_err(|error| self.explain(error));
        }
        to.write_all(&[NAMED]).map_err(|error| error.to_string())?;
        write_named(to, &self.version)?;
        write_named(to, &0_u8)?;
        write_named(to, value)
    }

    /// Like [`write_to`](Self::write_to), for a value that will be decoded. Returns its hash.
    fn write_hashed(
        self,
        to: &mut impl Write,
        value: &(impl Serialize + Hash),
    ) -> Result<u64, String> {
        let hash = self.hash(value)?;
        self.write_to(to, value).map(|()| hash)
    }

    /// A handwritten `Hash` may cover only an ID, and MessagePack has the same bytes for some
    /// values that serde can tell apart, such as `None` and `Some(None)`.
    fn hash(self, value: &(impl Serialize + Hash)) -> Result<u64, String> {
        let seen_by_serde =
            if self.encoding == Encoding::Named { outline::hash(value)? } else { 0 };
        Ok(hash_of(&(value, seen_by_serde)))
    }

    /// Adds the likely remedy to an error.
    fn explain(self, error: impl std::fmt::Display) -> String {
        match self.encoding {
            Encoding::Compact => format!("{error}; {COMPACT_REMEDY}"),
            Encoding::Named => error.to_string(),
        }
    }

    /// Encodes a value, and reads it back. A large value is dropped before its copy is made.
    pub(crate) fn write_checked<T: Serialize + DeserializeOwned + Hash>(
        self,
        value: impl Serialize + Hash,
    ) -> Result<Bytes, String> {
        buffers::collect(|buffer| self.append_checked::<T>(buffer, value))
    }

    /// Appends a value to `out`, and reads it back. A failure leaves `out` as it was.
    fn append_checked<T: Serialize + DeserializeOwned + Hash>(
        self,
        out: &mut Vec<u8>,
        value: impl Serialize + Hash,
    ) -> Result<(), String> {
        let (start, hash) = (out.len(), self.write_hashed(out, &value));
        drop(value);
        let checked = hash.and_then(|hash| self.read_back::<T>(&out[start..], hash));
        checked.inspect_err(|_| out.truncate(start))
    }

    /// Decodes bytes that were just written, and checks the copy against the original's hash.
    fn read_back<T: Serialize + DeserializeOwned + Hash>(
        self,
        bytes: &[u8],
        hash: u64,
    ) -> Result<(), String> {
        let copy: T = self.decode(bytes).map_err(|error| self.explain(error))?;
        if self.hash(&copy)? != hash {
            return Err(self.explain(CHANGED));
        }
        // A reader would take other bytes for a sign of a dropped field, and so would a comparison
        // of replicas for a sign of divergence.
        if self.encodes_to(&copy, bytes) { Ok(()) } else { Err(self.explain(UNSTABLE)) }
    }

    /// Whether the encoding of a value is exactly what `expected` holds.
    fn encodes_to(self, value: &impl Serialize, expected: impl BufRead) -> bool {
        let mut rest = Expected(expected);
        self.write_to(&mut rest, value).is_ok() && rest.0.fill_buf().is_ok_and(<[u8]>::is_empty)
    }

    /// Decodes the value with which the bytes begin, without any check.
    fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        match self.encoding {
            Encoding::Compact => postcard::from_bytes(bytes).map_err(|error| error.to_string()),
            Encoding::Named => Named::parse(bytes)?.decode(),
        }
    }

    /// Encodes a remote query or its result. These are never stored and don't need `Hash`, so the
    /// check covers only what serde sees.
    pub(crate) fn write_unhashed<T: Serialize + DeserializeOwned>(
        self,
        value: T,
    ) -> Result<Bytes, String> {
        let (hash, bytes) = (outline::hash(&value)?, self.write(&value)?);
        drop(value);
        let copy: T = self.read(&bytes).map_err(|error| self.explain(error))?;
        if outline::hash(&copy)? == hash { Ok(bytes) } else { Err(self.explain(CHANGED)) }
    }

    /// Like [`write_answer`](Self::write_answer), for the result of a remote query.
    pub(crate) fn write_found<F: Serialize + DeserializeOwned>(self, found: F) -> Bytes {
        self.write_unhashed(found).unwrap_or_else(|reason| no_answer(&reason).into())
    }

    pub(crate) fn write_command<C: Serialize + DeserializeOwned + Hash>(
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

    /// Fails for a proposed command that this node would not apply as its writer does.
    pub(super) fn check<C: Serialize + DeserializeOwned>(
        self,
        bytes: &[u8],
    ) -> Result<(), WriteError> {
        let checked = match self.encoding {
            // `#[serde(other)]`, for example, reads any new variant as an old one.
            Encoding::Compact => self.read::<C>(bytes).and_then(|command| {
                let is_same = self.encodes_to(&command, bytes);
                is_same.then_some(()).ok_or_else(|| "it decodes as another command".to_owned())
            }),
            Encoding::Named => Named::parse_only(bytes)
                .and_then(|named| self.admit(named, named.decode::<C>()?).map(drop)),
        };
        checked.map_err(|reason| {
            let reason = format!("{reason}; propose the command through the typed handle");
            WriteError::UnreadableCommand { reason }
        })
    }

    /// Encodes a result, or the reason why it can't be encoded.
    ///
    /// The writer has to make this check. A remote client may have other types than the node, so it
    /// can't tell a result that changed from one that it reads differently.
    pub(crate) fn write_answer<A: Serialize + DeserializeOwned + Hash>(self, answer: A) -> Bytes {
        self.write_checked::<A>(answer).unwrap_or_else(|reason| no_answer(&reason).into())
    }

    /// Like [`write_answer`](Self::write_answer), but appends to `out`.
    pub(crate) fn append_answer<A: Serialize + DeserializeOwned + Hash>(
        self,
        out: &mut Vec<u8>,
        answer: &A,
    ) {
        if let Err(reason) = self.append_checked::<A>(out, answer) {
            out.extend(no_answer(&reason));
        }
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
        let named = Named::parse_only(bytes)?;
        let reader = || rmp_serde::Deserializer::from_read_ref(named.body).with_human_readable();
        limits::decode::<IgnoredAny>(&mut reader(), bytes.len())?;
        self.admit(named, limits::decode(&mut reader(), bytes.len())?)
    }

    /// Whether a later application version wrote these bytes. Only [`Encoding::Named`] records it.
    pub(crate) fn is_from_later_version(self, bytes: &[u8]) -> bool {
        self.encoding == Encoding::Named
            && Named::parse(bytes).is_ok_and(|named| named.version > self.version)
    }

    /// Decodes an answer at a remote client. The node may be later, and have more fields.
    pub(crate) fn read_reply<A: Serialize + DeserializeOwned>(
        self,
        mut bytes: &[u8],
    ) -> Result<A, String> {
        match bytes.strip_prefix(NO_ANSWER) {
            Some(reason) => Err(String::from_utf8_lossy(reason).into_owned()),
            None if self.encoding == Encoding::Compact => self.read(bytes),
            None => Named::take(&mut bytes)?.decode(),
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
        if self.encoding == Encoding::Compact {
            return self.read(bytes);
        }
        let named = Named::parse(bytes)?;
        let value = named.decode()?;
        if named.is_encoding_of(&value) {
            return Ok(value);
        }
        self.refuse_loss(Named::parse_only(bytes)?, value)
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
        let named = Named::take(bytes)?;
        self.refuse_loss(named, named.decode()?)
    }

    /// Like [`refuse_loss`](Self::refuse_loss), for a value that isn't stored yet. It may lose
    /// nothing, whichever release wrote it.
    fn admit<T: Serialize>(self, named: Named<'_>, value: T) -> Result<T, String> {
        self.dropping_below(0).refuse_loss(Named { keep: Keep::All, ..named }, value)
    }

    /// Returns the value, unless decoding it dropped data that this version must keep.
    fn refuse_loss<T: Serialize>(self, named: Named<'_>, value: T) -> Result<T, String> {
        let Named { version, keep, body } = named;
        if version < self.drops_below.min(self.version) || named.is_encoding_of(&value) {
            return Ok(value);
        }
        let Some(field) = loss::dropped_field(body, &value, keep)? else { return Ok(value) };
        Err(format!(
            "application version {version} wrote `{field}`, which this version ({}) would drop; \
             run the version that wrote it, or see docs/library/schema-changes.md",
            self.version
        ))
    }
}

fn no_answer(reason: &str) -> Vec<u8> {
    [NO_ANSWER, reason.as_bytes()].concat()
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

/// Whether these bytes begin with a named value.
pub(super) fn is_named(mut bytes: &[u8]) -> bool {
    // Whatever follows a value in a snapshot begins with this byte.
    Named::take(&mut bytes).is_ok() && bytes.first().is_none_or(|next| *next == 0xff)
}

/// The bytes of a named value.
#[derive(Clone, Copy)]
struct Named<'a> {
    version: u32,
    keep: Keep,
    /// The bytes after the head.
    body: &'a [u8],
}

impl<'a> Named<'a> {
    /// Reads the head. The body is everything after it.
    fn parse(bytes: &'a [u8]) -> Result<Self, String> {
        let head = bytes.strip_prefix(&[NAMED]).and_then(|mut body| {
            let (Token::Integer(version), Token::Integer(fingerprint)) =
                (Token::take(&mut body)?, Token::take(&mut body)?)
            else {
                return None;
            };
            let keep = if fingerprint == 0 { Keep::All } else { Keep::AsRelease0_4 };
            Some(Self { version: version.try_into().ok()?, keep, body })
        });
        head.ok_or_else(|| {
            format!(
                "the value was not stored with Encoding::Named; if it is compact, {PIN_COMPACT}"
            )
        })
    }

    /// Splits off one value, which is nested no deeper than a decoder can bear.
    fn take(bytes: &mut &'a [u8]) -> Result<Self, String> {
        let named = Self::parse(bytes)?;
        *bytes = named.body;
        let skipped = IgnoredAny::deserialize(&mut rmp_serde::Deserializer::new(&mut *bytes));
        skipped.map_err(|error| error.to_string())?;
        Ok(Self { body: &named.body[..named.body.len() - bytes.len()], ..named })
    }

    /// Like [`take`](Self::take), for bytes that must hold nothing else.
    fn parse_only(mut bytes: &'a [u8]) -> Result<Self, String> {
        let named = Self::take(&mut bytes)?;
        expect_end(bytes).map(|()| named)
    }

    fn decode<T: DeserializeOwned>(self) -> Result<T, String> {
        let mut reader = rmp_serde::Deserializer::from_read_ref(self.body).with_human_readable();
        T::deserialize(&mut reader).map_err(|error| error.to_string())
    }

    fn is_encoding_of(self, value: &impl Serialize) -> bool {
        let mut rest = Expected(self.body);
        write_named(&mut rest, value).is_ok() && rest.0.is_empty()
    }
}

/// Addresses and ids get their form for people, because serde reads that one inside of `flatten`,
/// `tag` and `untagged`, whatever the format says.
fn write_named(to: &mut impl Write, value: &impl Serialize) -> Result<(), String> {
    let mut writer = rmp_serde::Serializer::new(to).with_struct_map().with_human_readable();
    value.serialize(&mut writer).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests;
