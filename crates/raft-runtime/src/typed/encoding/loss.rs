//! Whether a program has dropped a part of a named value, because it does not know a field.
//!
//! A value counts as its *leaves*: each number or text, with the keys that lead to it. What
//! `#[serde(default)]` fills in is no leaf, so that a new field harms no earlier program until it
//! is used.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::fingerprint::{mix, mix_bytes};

/// Whether the MessagePack in `again` lacks a leaf of that in `stored`.
pub(super) fn lacks(again: &[u8], stored: &[u8]) -> Result<bool, String> {
    let mut kept = leaves(again)?.into_iter();
    Ok(!leaves(stored)?.into_iter().all(|leaf| kept.any(|it| it == leaf)))
}

/// The sorted hashes of the leaves.
fn leaves(bytes: &[u8]) -> Result<Vec<u64>, String> {
    let (mut found, mut reader) = (Vec::new(), rmp_serde::Deserializer::from_read_ref(bytes));
    Leaves { path: 0, found: &mut found }.deserialize(&mut reader).map_err(|it| it.to_string())?;
    found.sort_unstable();
    Ok(found)
}

struct Leaves<'a> {
    path: u64,
    found: &'a mut Vec<u64>,
}

impl Leaves<'_> {
    fn note(self, is_default: bool, bytes: &[u8]) {
        self.found.extend((!is_default).then(|| mix_bytes(self.path, bytes)));
    }
}

impl<'de> DeserializeSeed<'de> for Leaves<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident $type:ident)*) => {
        $(fn $method<E>(self, value: $type) -> Result<(), E> {
            let bytes = value.to_le_bytes();
            self.note(bytes == [0; 8], &bytes);
            Ok(())
        })*
    };
}

impl<'de> Visitor<'de> for Leaves<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value without extensions")
    }

    scalars!(visit_i64 i64 visit_u64 u64 visit_f64 f64);

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.note(!value, &[1]);
        Ok(())
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        self.note(value.is_empty(), value.as_bytes());
        Ok(())
    }

    /// A number of 128 bits is stored as bytes.
    fn visit_bytes<E>(self, value: &[u8]) -> Result<(), E> {
        self.note(value.is_empty() || value == [0; 16], value);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Self { path, found } = self;
        while list.next_element_seed(Leaves { path, found })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut key = Vec::new();
        while map.next_key_seed(Leaves { path: 0, found: &mut key })?.is_some() {
            let path = mix(self.path, key.drain(..).fold(0, u64::wrapping_add));
            map.next_value_seed(Leaves { path, found: self.found })?;
        }
        Ok(())
    }
}
