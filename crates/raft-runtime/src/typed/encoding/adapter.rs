//! `Adapter`: applies rules to every value that a deserializer decodes, however deeply nested.
//!
//! Serde hands inner values to the original deserializer, so wrapping only the outermost call isn't
//! enough. To decode a `Vec<String>`, for example, the adapter wraps the visitor of the list, then
//! the access to its elements, and then the deserializer of each string.

use std::fmt;

use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};

/// What an [`Adapter`] does differently from the deserializer that it wraps.
pub(super) trait Rules {
    /// Whether a type may ask to borrow text and bytes from the input. If not, it gets a copy.
    const LENDS: bool;

    /// Decodes one value, including the values inside it.
    fn inside<T, E: de::Error>(&self, decode: impl FnOnce() -> Result<T, E>) -> Result<T, E>;
}

/// Wraps each of serde's parts, so that it sees every inner value.
pub(super) struct Adapter<'a, T, R>(pub(super) T, pub(super) &'a R);

macro_rules! deserialize {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* to: V) -> Result<V::Value, D::Error> {
            self.1.inside(|| self.0.$method($($name,)* Adapter(to, self.1)))
        }
    )*};
}

type Name = &'static str;

impl<'de, D: Deserializer<'de>, R: Rules> Deserializer<'de> for Adapter<'_, D, R> {
    type Error = D::Error;

    deserialize! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier() deserialize_bool()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_f32() deserialize_f64() deserialize_char()
        deserialize_string() deserialize_byte_buf() deserialize_option()
        deserialize_unit() deserialize_seq() deserialize_map() deserialize_tuple(len: usize)
        deserialize_unit_struct(name: Name) deserialize_newtype_struct(name: Name)
        deserialize_tuple_struct(name: Name, len: usize)
        deserialize_struct(name: Name, fields: &'static [Name])
        deserialize_enum(name: Name, variants: &'static [Name])
    }

    fn deserialize_str<V: Visitor<'de>>(self, to: V) -> Result<V::Value, D::Error> {
        if !R::LENDS {
            return self.deserialize_string(to);
        }
        self.1.inside(|| self.0.deserialize_str(Adapter(to, self.1)))
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, to: V) -> Result<V::Value, D::Error> {
        if !R::LENDS {
            return self.deserialize_byte_buf(to);
        }
        self.1.inside(|| self.0.deserialize_bytes(Adapter(to, self.1)))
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
            self.0.$method(Adapter(inner, self.1))
        }
    )*};
}

impl<'de, V: Visitor<'de>, R: Rules> Visitor<'de> for Adapter<'_, V, R> {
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

impl<'de, S: DeserializeSeed<'de>, R: Rules> DeserializeSeed<'de> for Adapter<'_, S, R> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Adapter(from, self.1))
    }
}

impl<'de, A: SeqAccess<'de>, R: Rules> SeqAccess<'de> for Adapter<'_, A, R> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Adapter(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>, R: Rules> MapAccess<'de> for Adapter<'_, A, R> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Adapter(seed, self.1))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Adapter(seed, self.1))
    }
}

impl<'a, 'de, A: EnumAccess<'de>, R: Rules> EnumAccess<'de> for Adapter<'a, A, R> {
    type Error = A::Error;
    type Variant = Adapter<'a, A::Variant, R>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.0.variant_seed(Adapter(seed, self.1))?;
        Ok((name, Adapter(variant, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>, R: Rules> VariantAccess<'de> for Adapter<'_, A, R> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Adapter(seed, self.1))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, to: V) -> Result<V::Value, A::Error> {
        self.0.tuple_variant(len, Adapter(to, self.1))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [Name],
        to: V,
    ) -> Result<V::Value, A::Error> {
        self.0.struct_variant(fields, Adapter(to, self.1))
    }
}
