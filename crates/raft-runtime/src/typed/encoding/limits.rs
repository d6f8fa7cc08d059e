//! Decodes the bytes of a stranger within limits. A recursive type would overflow the stack, and a
//! list of values without bytes could have any length.

use std::cell::Cell;

use serde::de::{self, Deserialize, Deserializer};

use super::adapter::{Adapter, Rules};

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
    let result = T::deserialize(Adapter(from, &used)).map_err(|error| error.to_string());
    // A type may ignore an error, and postcard drops its text.
    used.excess.take().map_or(result, Err)
}

#[derive(Default)]
struct Used {
    depth: Cell<usize>,
    values_left: Cell<usize>,
    excess: Cell<Option<String>>,
}

impl Rules for Used {
    const LENDS: bool = true;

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
