//! Compares the types of a program with those that data was written with: at the start of a node,
//! and in the tests of an application.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

use raft_core::{EntryId, GroupId, Restored};
use raft_storage::Storage;
use serde::{Deserialize, Serialize};

use crate::error::StartError;
use crate::typed::schema::Shape;
use crate::typed::state::{State, decode, encode};

/// Compares the types of this program with the stored description of the types that the log and the
/// snapshots were written with, and extends the description if necessary.
pub(crate) fn compare_types<S: State>(
    storage: &mut dyn Storage,
    _group: GroupId,
    restored: &Restored,
) -> Result<(), StartError> {
    let program = Shape::of::<S>();
    let stored = storage.types().map_err(StartError::Storage)?;
    // A description that cannot be decoded was written by a later version.
    let known = match stored.as_deref().map(decode::<Shape>) {
        Some(None) => return Ok(()),
        Some(Some(stored)) => stored,
        None => Shape::default(),
    };
    let mut known = readable(known, restored, &program)?;
    if known.learn(&program) {
        storage.set_types(&encode(&known)).map_err(StartError::Storage)?;
    }
    Ok(())
}

/// Returns the types of a group's stored data, or an error if the program cannot read them.
fn readable(mut known: Shape, stored: &Restored, program: &Shape) -> Result<Shape, StartError> {
    if stored.snapshot.is_none() {
        // Only commands are stored, so the type of the state may have changed.
        known.remove("state");
    }
    match known.difference(program) {
        Some(difference) => Err(StartError::Types(difference)),
        None => Ok(known),
    }
}

/// The types of all groups of a node. Each distinct shape is stored once, because most groups have
/// the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct GroupTypes {
    kinds: Vec<Shape>,
    /// The index into `kinds` for each group that does not use the first one.
    others: BTreeMap<u64, usize>,
}

/// The prefix of encoded `GroupTypes`. The encoded shape of a single group never begins with it.
const MANY: &[u8] = &[0xff; 12];

/// As [`compare_types`], for one of many groups.
pub(crate) fn compare_group_types<S: State>(
    storage: &mut dyn Storage,
    group: GroupId,
    restored: &Restored,
) -> Result<(), StartError> {
    let program = Shape::of::<S>();
    let stored = storage.types().map_err(StartError::Storage)?.unwrap_or_default();
    let known = match stored.strip_prefix(MANY) {
        Some(many) => decode::<GroupTypes>(many),
        None if stored.is_empty() => Some(GroupTypes::default()),
        None => decode(&stored).map(|kind| GroupTypes { kinds: vec![kind], ..Default::default() }),
    };
    // A description that cannot be decoded was written by a later version.
    let Some(mut types) = known else { return Ok(()) };
    let before = types.clone();
    let own = types.others.get(&group.get()).copied().unwrap_or_default();
    if restored.last != EntryId::ZERO
        && let Some(known) = types.kinds.get(own)
    {
        readable(known.clone(), restored, &program)?;
    }
    let fits =
        |kind: &usize| types.kinds.get(*kind).is_some_and(|it| it.difference(&program).is_none());
    let kind = std::iter::once(own).chain(0..types.kinds.len()).find(fits);
    let kind = kind.unwrap_or_else(|| {
        types.kinds.push(Shape::default());
        types.kinds.len() - 1
    });
    types.kinds[kind].learn(&program);
    types.others.remove(&group.get());
    if kind > 0 {
        types.others.insert(group.get(), kind);
    }
    if types != before {
        let stored = [MANY, &encode(&types)].concat();
        storage.set_types(&stored).map_err(StartError::Storage)?;
    }
    Ok(())
}

/// Compares the types of a [`State`] with those that a file describes: a test that a change of the
/// program can still read the data of the earlier one.
///
/// Keep the file in your repository. It is created if it is missing, and extended by what is new.
///
/// ```no_run
/// # #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// # struct Stock(u64);
/// # impl raft_runtime::State for Stock {
/// #     type Command = u64;
/// #     type Answer = ();
/// #     fn apply(&mut self, count: u64) { self.0 = count }
/// # }
/// #[test]
/// fn stored_data_can_be_read() {
///     raft_runtime::check_types::<Stock>("types.txt").unwrap();
/// }
/// ```
///
/// # Errors
///
/// [`StartError::Types`] names the part that would be misread, as a node with such data does when
/// it starts. [`StartError::System`] if the file cannot be read or written.
pub fn check_types<S: State>(file: impl AsRef<Path>) -> Result<(), StartError> {
    let file = file.as_ref();
    let failed = |error: io::Error| StartError::System(format!("{}: {error}", file.display()));
    let mut known = match fs::read_to_string(file) {
        Ok(text) => parse(&text).ok_or_else(|| {
            let what = "this is no description of types; remove the file to make a new one";
            failed(io::Error::new(io::ErrorKind::InvalidData, what))
        })?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Shape::default(),
        Err(error) => return Err(failed(error)),
    };
    let program = Shape::of::<S>();
    if let Some(difference) = known.difference(&program) {
        return Err(StartError::Types(difference));
    }
    if known.learn(&program) {
        fs::write(file, describe(&known)).map_err(failed)?;
    }
    Ok(())
}

/// Formats a shape as one readable line for each part, followed by the encoding that is stored with
/// a log.
fn describe(shape: &Shape) -> String {
    let mut text = shape.to_string();
    text.push_str(ENCODED);
    for byte in encode(shape) {
        // Writing to a string does not fail.
        _ = write!(text, "{byte:02x}");
    }
    text.push('\n');
    text
}

fn parse(text: &str) -> Option<Shape> {
    let digits = text.lines().find_map(|line| line.strip_prefix(ENCODED))?.trim().as_bytes();
    let byte = |digits: &[u8]| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok();
    decode(&digits.chunks(2).map(byte).collect::<Option<Vec<u8>>>()?)
}

const ENCODED: &str = "encoded ";
