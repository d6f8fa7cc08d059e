//! Reads standard input up to a limit, and defines the errors of invalid input.

use core::error::Error;
use core::fmt;
use std::io::{self, Read};

/// Reads all of the input.
pub(crate) fn read_all(input: &mut dyn Read) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    input.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(InputError::Read)?;
    if bytes.len() as u64 > INPUT_BYTES_MAX { Err(InputError::TooLong) } else { Ok(bytes) }
}

/// Strips the UTF-8 byte-order mark that Windows programs write, and rejects UTF-16.
pub(crate) fn without_bom(text: &[u8]) -> Result<&[u8], InputError> {
    match text {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(InputError::Utf16),
        _ => Ok(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)),
    }
}

/// Why standard input cannot be used.
#[derive(Debug)]
pub(crate) enum InputError {
    /// The system could not read it.
    Read(io::Error),
    /// It is longer than [`INPUT_BYTES_MAX`].
    TooLong,
    /// The input is empty, as from a command that failed or a file that does not exist yet.
    Empty {
        /// What was expected.
        expected: &'static str,
    },
    /// The input of `watch -i` has ended.
    Ended,
    /// It is text in another encoding than UTF-8.
    Utf16,
    /// A new password was typed differently the second time.
    Passwords,
    /// A line is wrong. Lines count from 1.
    Line {
        /// Its number.
        number: u64,
        /// What is wrong with it.
        error: LineError,
    },
}

impl fmt::Display for InputError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) => error.fmt(formatter),
            Self::TooLong => write!(formatter, "longer than {INPUT_BYTES_MAX} bytes"),
            Self::Empty { expected } => write!(formatter, "empty, expected {expected}"),
            Self::Ended => formatter.write_str("ended, and all watches with it"),
            Self::Utf16 => formatter.write_str("encoded as UTF-16, expected UTF-8"),
            Self::Passwords => formatter.write_str("the passwords do not match"),
            Self::Line { number, error } => write!(formatter, "line {number}: {error}"),
        }
    }
}

impl Error for InputError {}

/// What is wrong with a line of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LineError {
    /// A quote opens and does not close.
    Unclosed(char),
    /// A word begins with a typographic quote, which does not quote here.
    Typographic(char),
    /// A backslash is followed by something unknown or incomplete.
    Escape(String),
    /// A compare begins with something unknown.
    Target(String),
    /// A compare lacks a symbol.
    Symbol(char),
    /// A compare has no key.
    NoKey,
    /// A compare has no relation, or an unknown one.
    Relation(String),
    /// A compare or a put has no value.
    NoValue,
    /// There is text after the value of a comparison.
    Extra(String),
    /// A value is not a decimal number.
    Decimal(String),
    /// A lease id is not a hexadecimal number.
    Hexadecimal(String),
    /// An operation is wrong, with the reason.
    Operation(String),
    /// There is a fourth section.
    AfterEnd,
}

impl LineError {
    /// The first line of the parser's error; the rest is help for command lines.
    pub(crate) fn operation(error: &clap::Error) -> Self {
        let text = error.to_string();
        let first = text.lines().next().unwrap_or_default();
        Self::Operation(first.strip_prefix("error: ").unwrap_or(first).to_owned())
    }
}

impl fmt::Display for LineError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unclosed(quote) => write!(formatter, "no closing {quote}"),
            Self::Typographic(quote) => write!(
                formatter,
                "{quote} is a typographic quote: write \" or ', or '{quote}' for the character \
                 itself"
            ),
            Self::Escape(text) => write!(formatter, "unknown escape \\{text}"),
            Self::Target(text) => write!(
                formatter,
                "`{text}` cannot be compared, expected version, create, mod, value or lease"
            ),
            Self::Symbol(symbol) => {
                write!(formatter, "expected `{symbol}`, as in mod(\"key\") > \"0\"")
            }
            Self::NoKey => formatter.write_str("no key, expected such as mod(\"key\") > \"0\""),
            Self::Relation(text) => {
                write!(formatter, "unknown relation `{text}`, expected =, !=, < or >")
            }
            Self::NoValue => formatter.write_str("no value"),
            Self::Extra(text) => write!(formatter, "unexpected `{text}` after the value"),
            Self::Decimal(text) => {
                write!(formatter, "invalid number `{text}`: expected a decimal 64-bit number")
            }
            Self::Hexadecimal(text) => {
                write!(formatter, "invalid lease id `{text}`: expected a hexadecimal number")
            }
            Self::Operation(text) => formatter.write_str(text),
            Self::AfterEnd => {
                formatter.write_str("text after the third section, sections end at empty lines")
            }
        }
    }
}

impl Error for LineError {}

/// At most this many bytes are read: far more than a server takes in one request, little enough to
/// hold in memory if the wrong file is piped.
pub(crate) const INPUT_BYTES_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_read_to_its_end_byte_by_byte() {
        assert_eq!(read_all(&mut &b"a\n\xff\0"[..]).unwrap(), b"a\n\xff\0");
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_text() {
        assert_eq!(without_bom(b"\xef\xbb\xbfa").unwrap(), b"a");
        assert_eq!(without_bom(b"a").unwrap(), b"a");
        let error = without_bom(b"\xff\xfea\0").unwrap_err();
        assert_eq!(error.to_string(), "encoded as UTF-16, expected UTF-8");
    }

    #[test]
    fn endless_input_is_refused_and_not_collected() {
        let error = read_all(&mut io::repeat(b'x')).unwrap_err();
        assert_eq!(error.to_string(), "longer than 67108864 bytes");
    }
}
