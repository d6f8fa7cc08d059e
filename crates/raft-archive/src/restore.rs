//! Restores a point of a history: a full backup, then the commands up to that point.
//!
//! A file that is absent, damaged or for another key is passed over if others have the same
//! entries. A store that fails or denies is no gap. The result is the point that was asked for, or
//! an error.

use std::io::{self, ErrorKind, Read};

use bytes::Bytes;

use crate::piece::{Record, read_log};
use crate::{Catalogue, Error, History, Identities, Piece, Position};

/// The point to restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// The last entry of the history.
    #[default]
    Newest,
    /// The state right after the write of this revision.
    Revision(i64),
    /// The entries that were applied up to this time, in milliseconds since 1970.
    Time(u64),
}

/// The state that is restored.
pub trait Replay {
    /// Replaces the state by a full backup, which it reads and verifies to its end. Returns the
    /// revision.
    fn load(&mut self, backup: &mut (dyn Read + Send)) -> io::Result<i64>;

    /// Applies a command, and returns the revision after it. With `until`, the command has made
    /// several revisions, and only those up to that one are wanted.
    fn apply(&mut self, command: &[u8], until: Option<i64>) -> Result<i64, String>;

    /// Reports the position that is reached, with the bytes that were read and are needed.
    fn progress(&mut self, _at: Position, _bytes: (u64, u64)) {}

    /// Whether to ask again a store that has failed this often in a row. It may pause first.
    fn retries(&mut self, _error: &Error, failures: usize) -> bool {
        failures < ATTEMPTS
    }
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    /// The last entry that was applied.
    pub at: Position,
    /// Whether the history has nothing newer.
    pub is_newest: bool,
    /// Whether the revision came from a full backup, which may have been taken after later commands
    /// that made no revision.
    pub may_be_later: bool,
    /// The files that were passed over, each with the cause.
    pub unusable: Vec<String>,
}

/// A file is given up after this many attempts.
const ATTEMPTS: usize = 3;

/// No writer makes a larger file of commands: it ends after a request of at most a gibibyte.
const LOG_BYTES_MAX: u64 = (1 << 30) + (16 << 20);

impl Target {
    /// Whether a position is after the target.
    const fn is_before(self, at: Position) -> bool {
        match self {
            Self::Newest => false,
            Self::Revision(revision) => revision < at.revision,
            Self::Time(millis) => millis < at.millis,
        }
    }

    /// Whether no entry after this position is needed.
    fn is_reached_by(self, at: Position) -> bool {
        self.is_before(at) || self == Self::Revision(at.revision)
    }
}

impl History {
    /// Brings `state` to a point of this history.
    pub fn restore(
        &self,
        target: Target,
        keys: &Identities,
        state: &mut dyn Replay,
    ) -> Result<Replayed, Error> {
        let listed = patiently(state, |_| self.catalogue())?;
        let oldest = listed.fulls.first().ok_or(Error::Empty)?.end;
        let end = listed.end().unwrap_or(oldest);
        if matches!(target, Target::Revision(revision) if revision > end.revision) {
            return Err(Error::TooNew(end));
        }
        let usable = listed.clone();
        let mut run =
            Run { history: self, target, keys, listed, usable, unusable: Vec::new(), locked: None };
        let mut fulls = run.listed.fulls.clone();
        fulls.retain(|full| !target.is_before(full.end));
        if fulls.is_empty() {
            return Err(Error::TooOld(oldest));
        }
        let is_exact = |full: &Piece| target != Target::Revision(full.end.revision);
        let (before, same): (Vec<_>, Vec<_>) = fulls.into_iter().partition(is_exact);
        let (result, may_be_later) = match run.restore(before.iter().rev(), state) {
            Err(Error::Gap { .. } | Error::Unusable(_)) if !same.is_empty() => {
                (run.restore(same.iter(), state), true)
            }
            result => (result, false),
        };
        let at = match (result, run.locked) {
            (Err(Error::Gap { .. } | Error::Unusable(_)), Some(path)) => {
                return Err(Error::Key(path));
            }
            (result, _) => result?,
        };
        // Files of two clusters can give one entry two revisions.
        if matches!(target, Target::Revision(revision) if revision != at.revision) {
            run.unusable.push(format!("the files contradict each other: {at} and {end}"));
            return Err(Error::Unusable(run.unusable));
        }
        let is_newest = (at.index, at.revision) == (end.index, end.revision);
        Ok(Replayed { at, is_newest, may_be_later, unusable: run.unusable })
    }
}

/// Repeats a call of the store for as long as `state` wants, unless access is denied.
fn patiently<T>(
    state: &mut dyn Replay,
    mut call: impl FnMut(&mut dyn Replay) -> Result<T, Error>,
) -> Result<T, Error> {
    let is_denied = |error: &Error| matches!(error, Error::Store { error, .. } if error.kind() == ErrorKind::PermissionDenied);
    let mut failures = 0;
    loop {
        failures += 1;
        match call(state) {
            Err(error) if !is_denied(&error) && state.retries(&error, failures) => {}
            result => return result,
        }
    }
}

/// Keeps the error of the store, which a decoder would report as damage.
struct Watched<R> {
    file: R,
    error: Option<io::Error>,
}

impl<R: Read> Read for Watched<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.file.read(out).map_err(|error| self.error.insert(error).kind().into())
    }
}

/// A restore under way.
struct Run<'a> {
    history: &'a History,
    target: Target,
    keys: &'a Identities,
    /// All files. A damaged one still shows that its entries existed.
    listed: Catalogue,
    usable: Catalogue,
    unusable: Vec<String>,
    /// The first file that no key has opened.
    locked: Option<String>,
}

impl Run<'_> {
    /// Replays from the first of these full backups that can be used.
    fn restore<'a>(
        &mut self,
        fulls: impl Iterator<Item = &'a Piece>,
        state: &mut dyn Replay,
    ) -> Result<Position, Error> {
        for full in fulls {
            let bytes = full.bytes + self.bytes_after(full.end)?;
            state.progress(full.end, (0, bytes));
            if self.load(full, state)? {
                return self.replay(full.end, state, (full.bytes, bytes));
            }
        }
        Err(Error::Unusable(self.unusable.clone()))
    }

    /// The file that follows a position; `None` if the target is reached.
    fn next(&self, at: Position) -> Result<Option<Piece>, Error> {
        if self.target.is_reached_by(at) {
            return Ok(None);
        }
        let (next, end) = (self.usable.next(at.index), self.listed.end().unwrap_or(at));
        if next.is_some() || at.index >= end.index {
            return Ok(next);
        }
        let last = self.usable.gap_after(at.index).unwrap_or(end.index);
        Err(Error::Gap { before: at, last, unusable: self.unusable.clone() })
    }

    /// The size of the files from a position to the target. It finds a gap before the long work.
    fn bytes_after(&self, mut at: Position) -> Result<u64, Error> {
        let mut bytes = 0;
        while let Some(piece) = self.next(at)? {
            (at, bytes) = (piece.end, bytes + piece.bytes);
        }
        Ok(bytes)
    }

    /// Passes a file to `take`, and gives it up if that fails several times.
    fn attempt<T>(
        &mut self,
        piece: &Piece,
        state: &mut dyn Replay,
        take: impl Fn(&mut dyn Replay, &mut (dyn Read + Send)) -> io::Result<T>,
    ) -> Result<Option<T>, Error> {
        let (path, mut cause) = (self.history.path(piece), String::new());
        for _ in 0..ATTEMPTS {
            match patiently(state, |state| self.read(piece, |file| take(state, file)))? {
                Ok(Some(taken)) => return Ok(Some(taken)),
                Ok(None) => {
                    cause = format!("{path} is for another key, or its header is damaged");
                    self.locked.get_or_insert(path);
                    break;
                }
                Err(error) => cause = Error::of("use", &path)(error).to_string(),
            }
        }
        self.unusable.push(cause);
        self.usable.logs.retain(|other| other != piece);
        Ok(None)
    }

    /// Reads a file once; `None` if no key fits. The outer error is one of the store, and the inner
    /// one is of the file.
    fn read<T>(
        &self,
        piece: &Piece,
        take: impl FnOnce(&mut (dyn Read + Send)) -> io::Result<T>,
    ) -> Result<io::Result<Option<T>>, Error> {
        let taken = self.history.open(piece).and_then(|file| {
            let mut file = Watched { file, error: None };
            let taken = if piece.is_encrypted {
                let plain = self.keys.decrypt(Box::new(&mut file));
                plain.and_then(|plain| plain.map(|mut plain| take(&mut plain)).transpose())
            } else {
                take(&mut file).map(Some)
            };
            file.error.filter(|_| taken.is_err()).map_or(Ok(taken), Err)
        });
        match taken {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData) => {
                Ok(Err(error))
            }
            taken => taken.map_err(Error::of("read", &self.history.path(piece))),
        }
    }

    /// Loads a full backup; `false` if it cannot be used.
    fn load(&mut self, full: &Piece, state: &mut dyn Replay) -> Result<bool, Error> {
        let loaded = self.attempt(full, state, |state, file| match state.load(file)? {
            revision if revision == full.end.revision => Ok(()),
            revision => Err(io::Error::other(format!("it has revision {revision}"))),
        });
        Ok(loaded?.is_some())
    }

    /// Applies the commands from a position up to the target.
    fn replay(
        &mut self,
        mut at: Position,
        state: &mut dyn Replay,
        (mut done, all): (u64, u64),
    ) -> Result<Position, Error> {
        while let Some(piece) = self.next(at)? {
            state.progress(at, (done.min(all), all));
            let path = self.history.path(&piece);
            let records = self.attempt(&piece, state, |_, file| {
                let mut bytes = Vec::new();
                file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
                read_log(&path, Bytes::from(bytes))
            });
            let Some(mut records) = records? else { continue };
            while let Some(record) = Record::take(&mut records) {
                let (next, index) = (record.position(), record.index);
                if index <= at.index {
                    continue;
                }
                let until = match (self.target, self.target.is_before(next)) {
                    (Target::Revision(revision), true) => Some(revision),
                    (_, true) => return Ok(at),
                    (_, false) => None,
                };
                at = Position { revision: until.unwrap_or(next.revision), ..next };
                let failed = |cause| Error::Replay { path: path.clone(), index, cause };
                let revision = state.apply(&record.command, until).map_err(failed)?;
                if revision != at.revision {
                    return Err(failed(format!(
                        "it leads to revision {revision}, not {}",
                        at.revision
                    )));
                }
                if self.target.is_reached_by(at) {
                    return Ok(at);
                }
            }
            if at.index != piece.end.index {
                let cause = "the file ends before it".to_owned();
                return Err(Error::Replay { path, index: piece.end.index, cause });
            }
            done += piece.bytes;
        }
        Ok(at)
    }
}
