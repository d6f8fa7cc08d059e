//! Decodes the bytes of a stranger within limits. A recursive type would overflow the stack, and a
//! list of values without bytes could have any length.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

/// Values inside of each other, as in `serde_json`.
const DEPTH_MAX: usize = 128;

/// The values for each byte, and those that any input may have.
const VALUES_PER_BYTE: usize = 16;
const VALUES_MIN: usize = 1 << 16;

/// Decodes a value of this many bytes.
pub(super) fn decode<'de, T: Deserialize<'de>>(
    from: impl Deserializer<'de>,
    bytes: usize,
) -> Result<T, String> {
    let used = Used::default();
    used.values_left.set(VALUES_MIN + VALUES_PER_BYTE * bytes);
    let result = T::deserialize(Limited(from, &used)).map_err(|error| error.to_string());
    // A type may ignore an error, and postcard drops its text.
    used.excess.take().map_or(result, Err)
}

#[derive(Default)]
struct Used {
    depth: Cell<usize>,
    values_left: Cell<usize>,
    excess: Cell<Option<String>>,
}

impl Used {
    fn inside<T, E: de::Error>(&self, decode: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let excess = if self.depth.get() == DEPTH_MAX {
            format!("the value is nested more than {DEPTH_MAX} levels deep")
        } else if self.values_left.get() == 0 {
            format!("the message contains more than {VALUES_PER_BYTE} values per byte")
        } else {
            self.values_left.update(|it| it - 1);
            self.depth.update(|it| it + 1);
            let value = decode();
            self.depth.update(|it| it - 1);
            return value;
        };
        self.excess.set(Some(excess));
        Err(E::custom("beyond the limits"))
    }
}

/// Wraps each of serde's parts, so that it sees every inner value.
struct Limited<'a, T>(T, &'a Used);

macro_rules! deserialize {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* to: V) -> Result<V::Value, D::Error> {
            self.1.inside(|| self.0.$method($($name,)* Limited(to, self.1)))
        }
    )*};
}

type Name = &'static str;

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Limited<'_, D> {
    type Error = D::Error;

    deserialize! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier() deserialize_bool()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_f32() deserialize_f64() deserialize_char() deserialize_str()
        deserialize_string() deserialize_bytes() deserialize_byte_buf() deserialize_option()
        deserialize_unit() deserialize_seq() deserialize_map() deserialize_tuple(len: usize)
        deserialize_unit_struct(name: Name) deserialize_newtype_struct(name: Name)
        deserialize_tuple_struct(name: Name, len: usize)
        deserialize_struct(name: Name, fields: &'static [Name])
        deserialize_enum(name: Name, variants: &'static [Name])
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! visit {
    ($($method:ident($($type:ty)?))*) => {$(visit!(@ $method $($type)?);)*};
    (@ $method:ident) => {
        fn $method<E: de::Error>(self) -> Result<V::Value, E> {
            self.0.$method()
        }
    };
    (@ $method:ident $type:ty) => {
        fn $method<E: de::Error>(self, value: $type) -> Result<V::Value, E> {
            self.0.$method(value)
        }
    };
}

macro_rules! visit_inner {
    ($($method:ident($access:ident))*) => {$(
        fn $method<A: $access<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
            self.0.$method(Limited(inner, self.1))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Limited<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    visit! {
        visit_none() visit_unit() visit_bool(bool) visit_f32(f32) visit_f64(f64) visit_char(char)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_str(&str) visit_borrowed_str(&'de str) visit_string(String)
        visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    visit_inner! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer) visit_seq(SeqAccess)
        visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Limited<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Limited(from, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Limited<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Limited(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Limited<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Limited(seed, self.1))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Limited(seed, self.1))
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Limited<'a, A> {
    type Error = A::Error;
    type Variant = Limited<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.0.variant_seed(Limited(seed, self.1))?;
        Ok((name, Limited(variant, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Limited<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Limited(seed, self.1))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, to: V) -> Result<V::Value, A::Error> {
        self.0.tuple_variant(len, Limited(to, self.1))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [Name],
        to: V,
    ) -> Result<V::Value, A::Error> {
        self.0.struct_variant(fields, Limited(to, self.1))
    }
}
