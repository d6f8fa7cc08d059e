//! Compares the types of a program with those that data was written with: at the start of a node,
//! and in the tests of an application.

mod unrecorded;

use std::any::TypeId;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use raft_core::{EntryId, GroupId, History, Restored};
use raft_host::FIRST;
use raft_storage::{SnapshotManager, Storage};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::unrecorded::refuse_compact_data;
use crate::driver::knowledge::{CompareStored, StoredGroup, Types};
use crate::error::StartError;
use crate::typed::schema::Shape;
use crate::typed::state::{State, TypedStateMachine};

/// The types of a state, for a node that compares its disk with them in this way.
pub(crate) const fn types_of<S: State>(compare_stored: CompareStored) -> Types {
    let difference = |theirs: &[u8], has_snapshot: bool| {
        let mut theirs = decode::<Shape>(theirs)?;
        theirs.forget_unstored_state(has_snapshot);
        theirs.difference_of_peers(&Shape::of::<S>().0)
    };
    Types {
        id: TypeId::of::<S>,
        checksum: Shape::checksum_of_state::<S>,
        compare_stored,
        difference,
    }
}

/// Compares the types of this program with the stored description of the types that the log and the
/// snapshots were written with, and extends the description if necessary.
pub(crate) fn compare_types<S: State>(
    storage: &mut dyn Storage,
    group: &StoredGroup<'_>,
) -> Result<Vec<u8>, StartError> {
    let ((program, _), restored) = (Shape::of::<S>(), group.log);
    let stored = storage.types().map_err(StartError::Storage)?;
    // A description that cannot be decoded was written by a later version.
    // The first entry of a term is no command, so a node that was refused may get other types.
    let has_data = restored.snapshot.is_some()
        || restored.hard_state.commit.get() > 0
        || restored.last.index.get() > restored.terms.len() as u64;
    let known = match stored.as_deref().map(decode::<Shape>) {
        Some(None) => return Ok(encode(&program)),
        Some(Some(stored)) if has_data => stored,
        None if has_data => {
            refuse_compact_data::<S>(storage, group)?;
            Shape::default()
        }
        _ if group.is_initial_member => check_new_group::<S>().map(|()| Shape::default())?,
        Some(Some(_)) | None => Shape::default(),
    };
    let mut known = readable(known, restored, &program)?;
    known.learn(&program);
    let known = encode(&known);
    if stored.as_ref() != Some(&known) {
        storage.set_types(&known).map_err(StartError::Storage)?;
        if !storage.is_instant() && matches!(storage.types(), Ok(None)) {
            tracing::warn!(
                "this storage does not record types, so incompatible changes will go undetected; \
                 implement `Storage::types`, `set_types`, `catalog`, and `set_catalog`"
            );
        }
    }
    Ok(known)
}

impl<S: State> TypedStateMachine<S> {
    /// Checks that this application can read a state that was stored with the given
    /// [`types`](crate::backup::FrozenState::types). A description that's empty or comes from a
    /// later release of this library passes.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Types`], the same error as when a node starts from a disk that was
    /// written with incompatible types.
    pub fn check_stored_types(types: &[u8]) -> Result<(), StartError> {
        let stored = decode::<Shape>(types).unwrap_or_default();
        let remedy = "restore the backup with the application version that wrote it";
        compare(&stored, &Shape::of::<S>().0, remedy)
    }
}

/// Fails unless every later change of the types can be checked. An existing group may have such
/// types, because it has to open.
fn check_new_group<S: State>() -> Result<(), StartError> {
    let (program, unreadable) = Shape::of::<S>();
    let hidden = |label| {
        format!(
            "{label}: Encoding::Compact cannot check this type completely, because it validates \
             its input or has an alias; use Encoding::Named, or RaftConfig::join for an existing \
             group"
        )
    };
    let refusal = unreadable.or_else(|| program.hiding_part().map(hidden));
    refusal.map(StartError::Types).map_or(Ok(()), Err)
}

/// Fails if `program` could misread data with the `stored` types. `remedy` is for hidden parts.
fn compare(stored: &Shape, program: &Shape, remedy: &str) -> Result<(), StartError> {
    let unverifiable = |label| {
        format!(
            "{label}: cannot check whether this version has changed the parts that this type \
             hides; {remedy}"
        )
    };
    let refusal =
        stored.difference(program).or_else(|| stored.unverifiable(program).map(unverifiable));
    refusal.map(StartError::Types).map_or(Ok(()), Err)
}

const DELETE_RECORD: &str = "if it hasn't, delete the node's TYPES file";

/// Returns the types of a group's stored data, or an error if the program cannot read them.
fn readable(mut known: Shape, stored: &Restored, program: &Shape) -> Result<Shape, StartError> {
    known.forget_unstored_state(stored.snapshot.is_some());
    compare(&known, program, DELETE_RECORD).map(|()| known)
}

fn is_readable(known: &Shape, program: &Shape) -> bool {
    compare(known, program, DELETE_RECORD).is_ok()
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

impl GroupTypes {
    /// Reads the record, lets `change` change it, and writes it if it differs.
    fn update(
        storage: &mut dyn Storage,
        change: impl FnOnce(&mut Self, &mut dyn Storage) -> Result<(), StartError>,
    ) -> Result<(), StartError> {
        let stored = storage.types().map_err(StartError::Storage)?.unwrap_or_default();
        let known = match stored.strip_prefix(MANY) {
            Some(many) => decode::<Self>(many),
            None if stored.is_empty() => Some(Self::default()),
            None => decode(&stored).map(|kind| Self { kinds: vec![kind], ..Self::default() }),
        };
        // A description that cannot be decoded was written by a later version.
        let Some(mut types) = known else { return Ok(()) };
        let before = types.clone();
        change(&mut types, storage)?;
        if types == before {
            return Ok(());
        }
        storage.set_types(&[MANY, &encode(&types)].concat()).map_err(StartError::Storage)
    }

    fn of(&self, group: GroupId) -> Option<&Shape> {
        self.kinds.get(self.others.get(&group.get()).copied().unwrap_or_default())
    }

    /// Records that a group runs with this program. No shape is changed, because other groups may
    /// have it and evolve in another way.
    fn record(&mut self, group: GroupId, program: &Shape, has_data: bool) {
        let known = self.of(group).filter(|it| has_data && is_readable(it, program));
        let mut shape = known.cloned().unwrap_or_default();
        shape.learn(program);
        let kind = self.kinds.iter().position(|kind| *kind == shape).unwrap_or_else(|| {
            self.kinds.push(shape);
            self.kinds.len() - 1
        });
        self.others.remove(&group.get());
        self.others.extend((kind > 0).then_some((group.get(), kind)));
    }
}

/// As [`compare_types`], for one of many groups.
pub(crate) fn compare_group_types<S: State>(
    storage: &mut dyn Storage,
    stored: &StoredGroup<'_>,
) -> Result<Vec<u8>, StartError> {
    let ((program, _), group, restored) = (Shape::of::<S>(), stored.id, stored.log);
    // The backup with which a log begins was stored without its types.
    let is_backup = restored.snapshot.as_ref().is_some_and(|snapshot| {
        let since = snapshot.membership.history().map_or(FIRST, History::since);
        (snapshot.last_included, restored.last) == (since, since)
    });
    let (has_data, mut recorded) = (restored.last != EntryId::ZERO, None);
    GroupTypes::update(storage, |types, storage| {
        if let Some(known) = types.of(group).filter(|_| has_data && !is_backup) {
            readable(known.clone(), restored, &program)?;
        } else if has_data {
            refuse_compact_data::<S>(storage, stored)?;
        } else if stored.is_initial_member || restored.created.is_some() {
            // A host that already runs these types can't give its next group another encoding.
            if !types.kinds.iter().any(|known| is_readable(known, &program)) {
                check_new_group::<S>()?;
            }
        }
        types.record(group, &program, has_data);
        recorded = types.of(group).map(encode);
        Ok(())
    })?;
    Ok(recorded.unwrap_or_else(|| encode(&program)))
}

/// Records the types of many groups with one write, instead of one at the start of each. Groups
/// whose types differ are left to [`compare_group_types`].
pub(crate) fn record_group_types<S: State>(
    storage: &mut dyn Storage,
    snapshots: &Arc<SnapshotManager>,
    groups: &[GroupId],
) -> Result<(), StartError> {
    let (program, _) = Shape::of::<S>();
    GroupTypes::update(storage, |types, storage| {
        // The first shape counts for all groups, so it must not be recorded if one has other data.
        for group in groups.iter().filter(|_| types.kinds.is_empty()) {
            let Ok(log) = &storage.restore(*group) else { continue };
            let stored = StoredGroup { id: *group, log, snapshots, is_initial_member: false };
            refuse_compact_data::<S>(storage, &stored)?;
        }
        for group in groups {
            if types.of(*group).is_some_and(|known| is_readable(known, &program)) {
                types.record(*group, &program, true);
            }
        }
        Ok(())
    })
}

/// Checks that your [`State`] can still read the data that earlier releases of your application
/// stored.
///
/// Call this function from a test, and commit `file` to your repository. The first run creates the
/// file with a description of your types. Later runs compare your types with the file and add any
/// compatible changes, such as new enum variants.
///
/// With [`Encoding::Named`](crate::Encoding::Named), the file records only the encoding, because
/// each value is checked when it's read.
///
/// # What the check can't see
///
/// The check learns your types by deserializing sample values. A type that rejects all samples,
/// such as a validated account number, hides the fields that follow it. An `alias` hides the
/// position of fields and variants, and the check stops after 2,000 variants in total. For what to
/// do about such types, see `docs/library/compact-encoding.md`.
///
/// # Examples
///
/// ```no_run
/// # #[derive(Clone, Hash, serde::Serialize, serde::Deserialize)]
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
/// Returns [`StartError::Types`] if stored data would be misread or if the encoding doesn't support
/// one of your types. The message names the type or field. A node that has the old data runs the
/// same comparison when it starts.
///
/// Returns [`StartError::System`] if the file can't be read or written.
pub fn check_types<S: State>(file: impl AsRef<Path>) -> Result<(), StartError> {
    let file = file.as_ref();
    let failed = |error: io::Error| StartError::System(format!("{}: {error}", file.display()));
    let mut known = match fs::read_to_string(file) {
        Ok(text) => parse(&text).ok_or_else(|| {
            let what =
                "this file was not written by `check_types`; delete it to generate a new one";
            failed(io::Error::new(io::ErrorKind::InvalidData, what))
        })?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Shape::default(),
        Err(error) => return Err(failed(error)),
    };
    let (program, unreadable) = Shape::of::<S>();
    unreadable.map(StartError::Types).map_or(Ok(()), Err)?;
    compare(&known, &program, "if it hasn't, delete this test's file and each node's TYPES file")?;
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

fn encode(types: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(types).expect("a description has only texts, lists and maps")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}
