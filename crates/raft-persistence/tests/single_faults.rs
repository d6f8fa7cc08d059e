//! One fault in a real data directory: every block of every file is flipped, zeroed, unreadable or
//! cut off, or a file is gone. The result is what the rules promise: nothing is lost, other members
//! repair it, an unproven write is gone, or a refusal names the place.

mod directory;
mod disk;
mod rules;
mod table;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use raft_core::{Entry, Index, MissingEntry, Persist, Restored};
use raft_storage::{FileStorage, Storage};

use self::directory::{Directory, Ending, Life, entry, machine, read_files};
use self::disk::WornDisk;
use self::rules::{Expected, Fault, FaultKind, Opens};
use self::table::{Outcome, Row, Table};
use crate::support::model::{ModelGroup, Write};
use crate::support::snapshots::GROUP;

/// A node starts and reads its log. After a clean stop it skips most of it: a read of damage there
/// ends the node, or the scrub finds it, and the next start reads everything.
fn start(disk: &Arc<WornDisk>, root: &Path) -> Result<(FileStorage, Restored), String> {
    if let Ok((mut storage, restored)) = start_once(disk, root) {
        disk.rest(&mut storage).map_err(|error| error.to_string())?;
        if storage.stats().damaged_segments == 0 {
            return Ok((storage, restored));
        }
    }
    start_once(disk, root)
}

/// What a node does before it begins: opens the log, and restores the snapshot it begins after.
fn start_once(disk: &Arc<WornDisk>, root: &Path) -> Result<(FileStorage, Restored), String> {
    let mut storage = disk.open(root, 7).map_err(|error| error.to_string())?;
    let restored = storage.restore(GROUP).map_err(|error| error.to_string())?;
    let manager = storage.snapshots().map(Arc::new).map_err(|error| error.to_string())?;
    let named = restored.snapshot.as_ref().ok_or("the log names no snapshot")?.id;
    let source = manager.open_source(GROUP, named).map_err(|error| error.to_string())?;
    let state = { source }.read_all().map_err(|error| error.to_string())?;
    if state != machine(10).all() {
        return Err("the state is another one".into());
    }
    Ok((storage, restored))
}

/// What the log is while these entries are missing.
fn without(log: &ModelGroup, missing: &[Index]) -> Restored {
    let mut restored = log.restored();
    restored.tail.retain(|entry| missing.last().is_none_or(|last| entry.id.index > *last));
    let entries = missing.iter().map(|index| &log.entries[index]);
    restored.holes = entries
        .map(|entry| MissingEntry { id: entry.id, seal: entry.payload.checksum() })
        .collect();
    restored
}

/// The log is as expected. Copies of missing entries come from other members; then the node
/// continues, and its next start finds everything.
fn check_and_continue(
    directory: &Directory,
    root: &Path,
    (mut storage, found): (FileStorage, Restored),
    opens: &Opens,
) -> Result<Outcome, String> {
    let mut log = directory.states[directory.states.len() - 1 - opens.lost].clone();
    let expected = without(&log, &opens.missing);
    if found != expected {
        return Err(format!("the log is {found:?}, not {expected:?}"));
    }
    let torn = storage.recovery().torn.as_ref().map(|torn| torn.offset);
    if torn != opens.torn {
        return Err(format!("a torn write is reported at {torn:?}"));
    }
    if !opens.missing.is_empty() {
        let copies: Vec<Entry> = opens.missing.iter().map(|at| log.entries[at].clone()).collect();
        let persist = Persist::unnumbered(log.hard_state, None, vec![]).with_copies(copies);
        storage.persist(&[(GROUP, persist)]).map_err(|error| error.to_string())?;
    }
    let entries = vec![entry(2, log.last().index.get() + 1)];
    let write = Write { group: GROUP, hard_state: log.hard_state, base: None, entries };
    storage.persist(&[write.persist()]).map_err(|error| error.to_string())?;
    log.apply(&write);
    drop(storage);
    if start(&Arc::default(), root)?.1 != log.restored() {
        return Err("the next start finds another log".into());
    }
    Ok(match opens {
        Opens { lost: 0, missing, .. } if missing.is_empty() => Outcome::Whole,
        Opens { lost: 0, .. } => Outcome::Repaired,
        Opens { torn: Some(_), .. } => Outcome::Torn,
        Opens { torn: None, .. } => Outcome::Shorter,
    })
}

/// A refusal names file and place and destroys nothing: with the file as it was, everything is
/// there.
fn bring_back(
    directory: &Directory,
    root: &Path,
    fault: &Fault,
    offset: Option<u64>,
    message: &str,
) -> Result<Outcome, String> {
    let path = root.join(&fault.file);
    let place = offset.map_or_else(String::new, |offset| format!("at byte {offset}"));
    if !message.contains(path.to_str().unwrap()) || !message.contains(&place) {
        return Err(format!("a refusal does not name {} {place} {message}", path.display()));
    }
    fs::write(&path, &directory.files[&fault.file]).unwrap();
    let mut after = read_files(root);
    for (file, bytes) in &directory.files {
        let may_change = ["LOCK", "SUPER"].map(Path::new).contains(&file.as_path());
        if after.remove(file).as_ref() != Some(bytes) && !may_change {
            return Err(format!("a refusal changes {}", file.display()));
        }
    }
    let (_, found) = start(&Arc::default(), root)?;
    if found != directory.states.last().unwrap().restored() {
        return Err("with the file as it was the log is another one".into());
    }
    Ok(Outcome::Refused)
}

fn suffer(directory: &Directory, fault: &Fault) -> Result<Outcome, String> {
    let root = tempfile::tempdir().unwrap();
    for (file, bytes) in &directory.files {
        let path = root.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let bytes = if *file == fault.file { fault.apply(bytes) } else { Some(bytes.clone()) };
        if let Some(bytes) = bytes {
            fs::write(path, bytes).unwrap();
        }
    }
    let disk = match fault.kind {
        FaultKind::Unreadable(block) => {
            WornDisk::with_unreadable(root.path().join(&fault.file), block)
        }
        FaultKind::Flip(_) | FaultKind::Zeros(_) | FaultKind::Cut(_) | FaultKind::Missing => {
            WornDisk::default()
        }
    };
    match (start(&Arc::new(disk), root.path()), directory.expected(fault)) {
        (Ok(started), Expected::Opens(opens)) => {
            check_and_continue(directory, root.path(), started, &opens)
        }
        (Err(message), Expected::Refused(offset)) => {
            bring_back(directory, root.path(), fault, offset, &message)
        }
        (Ok(_), Expected::Refused(_)) => Err("it is not refused".into()),
        (Err(message), Expected::Opens(_)) => Err(format!("it is refused: {message}")),
    }
}

/// Every fault of a directory, with what came of it.
fn sweep(members: u64, ending: Ending) -> Vec<(Row, FaultKind, Result<Outcome, String>)> {
    let directory = Directory::new(members, ending);
    let faults = directory.faults().into_iter();
    let outcome = |fault: Fault| {
        let outcome = suffer(&directory, &fault).map_err(|why| {
            let expected = directory.expected(&fault);
            format!("{members} members, {ending:?}, {fault:?}, {expected:?}: {why}")
        });
        (directory.row(&fault), fault.kind, outcome)
    };
    faults.map(outcome).collect()
}

/// Every single fault comes to what the rules promise, and the table in `single_faults/results.md`
/// says how often.
#[test]
fn every_single_fault_is_harmless_repaired_torn_or_refused() {
    let endings = [Ending::KilledAtWork, Ending::KilledAtRest, Ending::Stopped];
    let directories = endings.into_iter().flat_map(|ending| [(3, ending), (1, ending)]);
    let outcomes = thread::scope(|scope| {
        let sweep = |(members, ending)| scope.spawn(move || sweep(members, ending));
        let sweeps: Vec<_> = directories.map(sweep).collect();
        sweeps.into_iter().flat_map(|sweep| sweep.join().unwrap()).collect::<Vec<_>>()
    });
    let (mut table, mut wrong) = (Table::default(), Vec::new());
    for (row, kind, outcome) in outcomes {
        match outcome {
            Ok(outcome) => table.count(row, kind, outcome),
            Err(why) => wrong.push(why),
        }
    }
    assert!(wrong.is_empty(), "{} faults:\n{}", wrong.len(), wrong.join("\n"));
    let text = table.text();
    let document = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/single_faults/results.md");
    let document = fs::read_to_string(document).unwrap();
    assert!(document.contains(&text), "results.md has another table than this one:\n{text}");
}

/// One call that changes a file or a name fails with EIO, each in its turn: the storage stops for
/// good, and the next start finds everything that was acknowledged.
#[test]
fn a_call_that_fails_on_real_files_loses_nothing() {
    let mut failed = 0;
    for call in 1.. {
        let root = tempfile::tempdir().unwrap();
        let disk = Arc::new(WornDisk::failing_at(call));
        let mut life = Life::new();
        if life.run(&disk, root.path(), 3).is_ok() {
            break;
        }
        let mut storage = Arc::new(WornDisk::default()).open(root.path(), 9).unwrap();
        let found = storage.restore(GROUP).unwrap();
        let mut possible = life.states[life.acknowledged..].iter();
        assert!(possible.any(|state| state.restored() == found), "call {call}: {found:?}");
        failed = call;
    }
    assert!(failed > 100, "only {failed} calls failed");
}
