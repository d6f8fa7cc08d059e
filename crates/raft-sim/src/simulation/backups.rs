//! Continuous backups in the runs with healing: each replica keeps a tail, and its leaders write to
//! one store that fails now and then. The code is that of `raft-archive`, which `raftd` uses.
//!
//! The state that is backed up is a hash of the commands, and its revision is their number. Every
//! point that the catalogue offers must restore to the committed commands up to there, and all that
//! a writer calls restorable must be offered.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft_archive::{
    Archive, Content, Error, History, Identities, Recipients, Replay, Retention, Store, Tail,
    Target, Writer,
};
use raft_core::{Checksum, Entries, PayloadKind, Role, Term};

use super::Simulation;
use crate::choice::{Choices, Site, mix};
use crate::oracle::{Check, Failure};

/// The backups of one group.
#[derive(Debug, Default)]
pub(crate) struct Backups {
    files: Files,
    /// The state after each committed command, with its index.
    states: Vec<(u64, State)>,
    replicas: BTreeMap<usize, Replica>,
}

#[derive(Debug)]
struct Replica {
    /// The process, and the last entry that it has applied.
    at: (u64, u64),
    tail: Tail,
    writer: Option<(Term, Writer)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct State {
    revision: i64,
    hash: u64,
}

/// So small that a short outage of the store leaves a gap.
const TAIL_BYTES_MAX: usize = 4 << 10;

const RETENTION: Retention = Retention { count: 3, age: Duration::ZERO };
const INTERVAL: Duration = Duration::from_secs(5);

impl Backups {
    fn state_at(&self, index: u64) -> State {
        let passed = self.states.partition_point(|(at, _)| *at <= index);
        self.states[..passed].last().map(|(_, state)| *state).unwrap_or_default()
    }

    fn history(&self, faults: Option<&Choices>) -> History {
        let store = Memory { files: self.files.clone(), faults: faults.cloned() };
        Archive::new(Arc::new(store), Recipients::default()).history("group")
    }

    /// Restores one point, and checks that the newest one is at least this entry.
    fn check(&self, choices: &Choices, written: u64) -> Result<(), String> {
        let history = self.history(None);
        let spans = history.catalogue().map_err(|error| error.to_string())?.spans();
        if !spans.iter().any(|span| span.to.index >= written) {
            return Err(format!("entry {written} was backed up, but the store has only {spans:?}"));
        }
        let span = choices.pick(Site::Snapshot, &spans);
        let [from, to] = [span.from, span.to].map(|at| at.revision.unsigned_abs());
        let revision =
            choices.between(Site::Snapshot, from, to + 1).cast_signed().min(span.to.revision);
        let mut state = State::default();
        let restored =
            history.restore(Target::Revision(revision), &Identities::default(), &mut state);
        let at = restored.map_err(|error| format!("revision {revision} of {spans:?}: {error}"))?.at;
        let expected = State { revision, ..self.state_at(at.index) };
        if state == expected { Ok(()) } else { Err(format!("{at} is {state:?}, not {expected:?}")) }
    }
}

impl Simulation {
    /// Passes applied entries to the tail of a replica, and lets a leader write some of the time.
    pub(super) fn back_up(&mut self, machine: usize, entries: &Entries) -> Check {
        let (Some(first), Some(last)) = (entries.iter().next(), entries.last()) else {
            return Ok(());
        };
        if self.parameters.healing.is_none() || self.group.oracle.is_forked {
            return Ok(());
        }
        let (life, before) = (self.machines[machine].boot, first.id.index.get() - 1);
        let (backups, millis) = (&mut self.group.backups, self.now / 1_000_000);
        let mut state = backups.state_at(before);
        let kept = backups.replicas.remove(&machine).filter(|replica| replica.at == (life, before));
        let mut replica = kept.unwrap_or_else(|| {
            let tail = Tail::new(0, TAIL_BYTES_MAX);
            tail.reset(state.revision);
            Replica { at: (life, before), tail, writer: None }
        });
        for entry in entries.iter().filter(|entry| entry.payload.kind() == PayloadKind::Command) {
            let (index, command) = (entry.id.index.get(), entry.payload.bytes());
            state = state.after(command);
            replica.tail.push(index, state.revision, millis, command);
            if backups.states.last().is_none_or(|(last, _)| *last < index) {
                backups.states.push((index, state));
            }
        }
        replica.at.1 = last.id.index.get();
        let result = self.write_backups(machine, &mut replica, state);
        self.group.backups.replicas.insert(machine, replica);
        result.map_err(|text| Failure::on_node("backups", self.machines[machine].id, text))
    }

    fn write_backups(
        &self,
        machine: usize,
        replica: &mut Replica,
        state: State,
    ) -> Result<(), String> {
        let Some(raft) = self.machines[machine].process().map(|it| it.raft.state()) else {
            return Ok(());
        };
        let (term, leads) = (raft.current_term(), matches!(raft.role(), Role::Leader(_)));
        if !leads && replica.writer.is_none() || !self.choices.chance(Site::Snapshot, 200_000) {
            return Ok(());
        }
        let (backups, applied, millis) = (&self.group.backups, replica.at.1, self.now / 1_000_000);
        let (history, now) =
            (backups.history(Some(&self.choices)), replica.tail.position(applied, millis));
        // This is what a linearizable read proves to a leader.
        if replica.writer.is_none() && applied == self.group.oracle.committed() as u64 {
            let tail = replica.tail.clone();
            match history
                .recent()
                .and_then(|it| Writer::resume(history.clone(), &it, tail, (applied, now)))
            {
                Ok(writer) => replica.writer = Some((term, writer)),
                Err(error @ Error::Forked(_)) => return Err(error.to_string()),
                Err(_) => {}
            }
        }
        // A writer goes on once more after its term, as its thread does.
        let Some((since, mut writer)) = replica.writer.take() else { return Ok(()) };
        if writer.write_log().is_ok()
            && writer.full_due(millis, INTERVAL, u64::MAX).is_some()
            && let Ok(full) = history.write_full(now, &mut |out| out.write_all(&state.encode()))
        {
            writer.full_written(now);
            // A store that fails is pruned after the next full backup.
            _ = history.prune(RETENTION, &full);
        }
        if writer.is_restorable() && self.choices.chance(Site::Snapshot, 300_000) {
            backups.check(&self.choices, writer.written())?;
        }
        replica.writer = (leads && since == term).then_some((since, writer));
        Ok(())
    }
}

impl State {
    fn after(self, command: &[u8]) -> Self {
        let hash = mix(self.hash ^ u64::from(Checksum::of(command).get()));
        Self { revision: self.revision + 1, hash }
    }

    fn encode(self) -> Vec<u8> {
        [self.revision.to_le_bytes(), self.hash.to_le_bytes()].concat()
    }
}

impl Replay for State {
    fn load(&mut self, backup: &mut (dyn Read + Send)) -> io::Result<i64> {
        let (mut revision, mut hash) = ([0; 8], [0; 8]);
        backup.read_exact(&mut revision).and_then(|()| backup.read_exact(&mut hash))?;
        *self = Self { revision: i64::from_le_bytes(revision), hash: u64::from_le_bytes(hash) };
        Ok(self.revision)
    }

    fn apply(&mut self, command: &[u8], _: Option<i64>) -> Result<i64, String> {
        *self = self.after(command);
        Ok(self.revision)
    }
}

type Files = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// A store whose calls fail before or after their effect.
#[derive(Debug)]
struct Memory {
    files: Files,
    faults: Option<Choices>,
}

impl Memory {
    fn may_fail(&self) -> io::Result<MutexGuard<'_, BTreeMap<String, Vec<u8>>>> {
        if self.faults.as_ref().is_some_and(|choices| choices.chance(Site::Snapshot, 100_000)) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(self.files.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Store for Memory {
    fn put(&self, path: &str, content: Content<'_>) -> io::Result<()> {
        let mut bytes = Vec::new();
        content(&mut bytes)?;
        self.may_fail()?.insert(path.to_owned(), bytes);
        self.may_fail().map(drop)
    }

    fn get(&self, path: &str) -> io::Result<Box<dyn Read + Send + '_>> {
        let bytes = self.may_fail()?.get(path).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(io::Cursor::new(bytes)))
    }

    fn list(&self, folder: &str, from: &str) -> io::Result<Vec<(String, u64)>> {
        let (files, folder) = (self.may_fail()?, format!("{folder}/"));
        let file = |(path, bytes): (&String, &Vec<u8>)| {
            Some((path.strip_prefix(&folder)?.to_owned(), bytes.len() as u64))
        };
        Ok(files.range(format!("{folder}{from}")..).map_while(file).collect())
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn delete(&self, paths: &[String]) -> io::Result<()> {
        paths.iter().try_for_each(|path| self.may_fail().map(|mut files| drop(files.remove(path))))
    }
}
