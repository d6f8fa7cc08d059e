//! A hash of a value as serde sees it. It ignores the order within maps and lists, because equal
//! hash maps and hash sets have different orders.

use std::any::type_name;

use serde::de::value::Error;
use serde::ser::{self, Error as _, Serialize, Serializer};

use super::Encoding;

/// The levels of a named value. The decoder has no limit for enums, and would overflow its stack.
const DEPTH_MAX: u32 = 256;

/// Fails for a value that the encoding cannot store. The hash of a compact value has only its
/// variants, because programs of earlier versions may change other parts when they read them.
pub(crate) fn fingerprint(value: &impl Serialize, encoding: Encoding) -> Result<u64, String> {
    let hash = match encoding {
        Encoding::Compact => value.serialize(Walker::<false>(0)),
        Encoding::Named => value.serialize(Walker::<true>(0)),
    };
    hash.map_err(|error| error.to_string())
}

#[inline]
pub(super) const fn mix(hash: u64, more: u64) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let mixed = (hash.wrapping_add(ODD).wrapping_mul(ODD).rotate_left(29) ^ more).wrapping_mul(ODD);
    mixed ^ mixed >> 32
}

/// Inlining lets the compiler hash the names of fields and variants at compile time.
#[inline]
pub(super) fn mix_bytes(hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let hash = words.iter().fold(hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(hash, rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte)))
}

/// A serializer at this depth.
#[derive(Clone, Copy)]
struct Walker<const IS_NAMED: bool>(u32);

/// The parts of a list, a map, a tuple or a struct.
struct Parts<const IS_NAMED: bool> {
    walker: Walker<IS_NAMED>,
    hash: u64,
    /// The hash of the last key of a map.
    key: u64,
    /// The name of a struct.
    name: Name,
}

impl<const IS_NAMED: bool> Walker<IS_NAMED> {
    #[inline]
    fn leaf(kind: u64, bytes: &[u8]) -> u64 {
        if IS_NAMED { mix_bytes(kind, bytes) } else { 0 }
    }

    #[inline]
    fn variant(kind: u64, name: &str) -> u64 {
        mix_bytes(kind, name.as_bytes())
    }

    #[inline]
    fn parts(self, hash: u64) -> Result<Parts<IS_NAMED>, Error> {
        if IS_NAMED && self.0 >= DEPTH_MAX {
            return Err(Error::custom(format!(
                "the value is nested more than {DEPTH_MAX} levels deep; use a flatter structure"
            )));
        }
        Ok(Parts { walker: Self(self.0 + 1), hash, key: 0, name: "" })
    }

    fn wrapped<T: Serialize + ?Sized>(self, hash: u64, it: &T) -> Result<u64, Error> {
        let mut parts = self.parts(hash)?;
        parts.add(0, it).map(|()| parts.hash)
    }
}

impl<const IS_NAMED: bool> Parts<IS_NAMED> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, place: u64, value: &T) -> Result<(), Error> {
        let hash = value.serialize(self.walker)?;
        self.hash = self.hash.wrapping_add(if IS_NAMED { mix(place, hash) } else { hash });
        Ok(())
    }
}

macro_rules! numbers {
    ($($method:ident $type:ident $kind:literal)*) => {
        $(#[inline]
        fn $method(self, value: $type) -> Result<u64, Error> {
            Ok(Self::leaf($kind, &value.to_le_bytes()))
        })*
    };
}

type Name = &'static str;

impl<const IS_NAMED: bool> Serializer for Walker<IS_NAMED> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts<IS_NAMED>;
    type SerializeTuple = Parts<IS_NAMED>;
    type SerializeTupleStruct = Parts<IS_NAMED>;
    type SerializeTupleVariant = Parts<IS_NAMED>;
    type SerializeMap = Parts<IS_NAMED>;
    type SerializeStruct = Parts<IS_NAMED>;
    type SerializeStructVariant = Parts<IS_NAMED>;

    numbers! {
        serialize_i8 i8 1 serialize_i16 i16 1 serialize_i32 i32 1 serialize_i64 i64 1
        serialize_u8 u8 2 serialize_u16 u16 2 serialize_u32 u32 2 serialize_u64 u64 2
        serialize_i128 i128 1 serialize_u128 u128 2 serialize_f32 f32 3 serialize_f64 f64 3
    }

    fn serialize_bool(self, value: bool) -> Result<u64, Error> {
        Ok(Self::leaf(4, &[value.into()]))
    }

    fn serialize_char(self, value: char) -> Result<u64, Error> {
        Ok(Self::leaf(5, &u32::from(value).to_le_bytes()))
    }

    fn serialize_str(self, value: &str) -> Result<u64, Error> {
        Ok(Self::leaf(6, value.as_bytes()))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<u64, Error> {
        Ok(Self::leaf(7, value))
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(Self::leaf(8, &[]))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        self.wrapped(Self::leaf(9, &[]), value)
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(Self::leaf(10, &[]))
    }

    fn serialize_unit_struct(self, _: Name) -> Result<u64, Error> {
        Ok(Self::leaf(11, &[]))
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result<u64, Error> {
        Ok(Self::variant(12, variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: Name,
        value: &T,
    ) -> Result<u64, Error> {
        self.wrapped(Self::leaf(13, name.as_bytes()), value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<u64, Error> {
        self.wrapped(Self::variant(14, variant), value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<IS_NAMED>, Error> {
        self.parts(Self::leaf(15, &[]))
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<IS_NAMED>, Error> {
        self.parts(Self::leaf(16, &[]))
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Parts<IS_NAMED>, Error> {
        self.parts(Self::leaf(17, name.as_bytes()))
    }

    fn serialize_tuple_variant(
        self,
        _: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Parts<IS_NAMED>, Error> {
        self.parts(Self::variant(18, variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<IS_NAMED>, Error> {
        self.parts(Self::leaf(19, &[]))
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Parts<IS_NAMED>, Error> {
        Ok(Parts { name, ..self.parts(Self::leaf(20, name.as_bytes()))? })
    }

    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Parts<IS_NAMED>, Error> {
        self.parts(Self::variant(21, variant))
    }

    fn is_human_readable(&self) -> bool {
        IS_NAMED
    }
}

/// The elements of lists and tuples. `step` is zero where their order does not count.
macro_rules! elements {
    ($($trait:ident $method:ident $step:literal)*) => {
        $(impl<const IS_NAMED: bool> ser::$trait for Parts<IS_NAMED> {
            type Ok = u64;
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.key += $step;
                self.add(self.key, value)
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.hash)
            }
        })*
    };
}

elements! {
    SerializeSeq serialize_element 0 SerializeTuple serialize_element 1
    SerializeTupleStruct serialize_field 1 SerializeTupleVariant serialize_field 1
}

macro_rules! fields {
    ($($trait:ident)*) => {
        $(impl<const IS_NAMED: bool> ser::$trait for Parts<IS_NAMED> {
            type Ok = u64;
            type Error = Error;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: Name,
                value: &T,
            ) -> Result<(), Error> {
                // Serde writes the tag of a struct as a field, which a reader takes for the next.
                if !IS_NAMED
                    && type_name::<T>() == "str"
                    && value.serialize(Walker::<true>(0)) == self.name.serialize(Walker::<true>(0))
                {
                    return Err(Error::custom(format!("the type uses the serde tag `{name}`")));
                }
                self.add(Walker::<IS_NAMED>::leaf(0, name.as_bytes()), value)
            }

            /// Without names, a reader would take the next field for this one.
            fn skip_field(&mut self, name: Name) -> Result<(), Error> {
                if IS_NAMED {
                    return Ok(());
                }
                Err(Error::custom(format!("the field `{name}` is skipped")))
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.hash)
            }
        })*
    };
}

fields!(SerializeStruct SerializeStructVariant);

impl<const IS_NAMED: bool> ser::SerializeMap for Parts<IS_NAMED> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = key.serialize(self.walker)?;
        self.hash = self.hash.wrapping_add(self.key);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(self.key, value)
    }

    fn end(self) -> Result<u64, Error> {
        Ok(self.hash)
    }
}
