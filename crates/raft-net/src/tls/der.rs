//! Takes DER apart and puts it together, to rewrite certificates and to read keys.

use x509_parser::asn1_rs::{Any, FromDer as _};

/// One value.
#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    pub(super) tag: u8,
    pub(super) content: &'a [u8],
    /// The value with its tag and length.
    pub(super) whole: &'a [u8],
}

/// A sequence of values, up to the first invalid one.
#[derive(Clone)]
pub(super) struct Elements<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let input = std::mem::take(&mut self.0);
        let (rest, value) = Any::from_der(input).ok()?;
        self.0 = rest;
        let whole = &input[..input.len() - rest.len()];
        Some(Element { tag: whole[0], content: value.data, whole })
    }
}

/// A value with this tag that contains these parts.
pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let digits = content.len().to_be_bytes();
    let digits = &digits[(content.len().leading_zeros() / 8) as usize..];
    let mut whole = vec![tag];
    if content.len() >= 0x80 {
        // At most eight digits.
        whole.push(0x80 | digits.len().to_le_bytes()[0]);
    }
    whole.extend(if content.is_empty() { &[0] } else { digits });
    whole.extend(content);
    whole
}

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const OBJECT_ID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;

#[cfg(test)]
mod tests {
    use super::*;

    /// Values of all lengths are read as they were written.
    #[test]
    fn what_is_written_can_be_read() {
        for len in [0, 1, 127, 128, 255, 256, 65_535, 65_536] {
            let content = vec![7; len];
            let whole = encode(SEQUENCE, &[&content]);
            let read = Elements(&whole).next().unwrap();
            assert_eq!((read.tag, read.content, read.whole), (SEQUENCE, &*content, &*whole));
        }
    }
}
