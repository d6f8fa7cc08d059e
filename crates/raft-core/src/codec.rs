//! Entries and messages to bytes and back: hand-written, versioned, pure.
//!
//! * Nothing is allocated before its length was compared with the bytes at hand.
//! * A decoder never panics on invalid bytes.
//! * A payload has the same encoding on the wire and on the disk: its header (kind, origin,
//!   session), then its bytes. The checksum covers both.

mod membership;
mod message;
mod payload;
mod wire;

use core::fmt;

pub use self::membership::{decode_membership, encode_membership};
pub(crate) use self::membership::{put_membership, take_membership};
pub use self::message::{decode_entry, decode_message, encode_entry, encode_message};
#[doc(hidden)]
pub use self::message::{put_id, take_id};
pub(crate) use self::payload::payload_header;
pub use self::payload::{PAYLOAD_HEADER_MAX, decode_payload, encode_payload_header, payload_len};
pub use self::wire::{Reader, put_varint, varint_len};

/// The version of the message format this code writes and reads.
pub const MESSAGE_VERSION: u8 = 1;

/// Why bytes cannot be decoded: what was found and what was expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CodecError {
    /// The bytes end within this field.
    Truncated(&'static str),
    /// The field has an invalid value.
    Invalid(&'static str, u64),
    /// The bytes have another version of the format.
    Version {
        /// The version of the bytes.
        found: u8,
        /// The version this code knows.
        known: u8,
    },
    /// Bytes remain after the last field.
    Trailing(usize),
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated(field) => write!(f, "the bytes end inside {field}"),
            Self::Invalid(field, value) => write!(f, "{field} cannot be {value}"),
            Self::Version { found, known } => {
                write!(f, "format version {found}, this code knows version {known}")
            }
            Self::Trailing(bytes) => write!(f, "{bytes} bytes are left after the last field"),
        }
    }
}

impl core::error::Error for CodecError {}
