//! `Archive`: the histories in a store, and the files of one of them.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use crc_fast::Digest;

use crate::piece::{FULL_FOLDER, LOG_FOLDER, new_digest};
use crate::{Catalogue, Content, Error, Piece, Position, Recipients, Store, format_time};

/// The backups of any number of histories.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Arc<dyn Store>,
    recipients: Recipients,
}

/// The backups of one log. A cluster that is founded or restored begins a new one.
#[derive(Clone, Debug)]
pub struct History {
    archive: Archive,
    name: String,
}

/// Which full backups are kept, with all commands that follow them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The largest number; zero for no limit.
    pub count: usize,
    /// How far back a restore has to reach, if the number allows; zero for no limit.
    pub age: Duration,
}

impl Archive {
    /// An archive whose new files are encrypted for these recipients, if there are any.
    pub fn new(store: Arc<dyn Store>, recipients: Recipients) -> Self {
        Self { store, recipients }
    }

    /// The histories that have a full backup, oldest first.
    pub fn histories(&self) -> Result<Vec<History>, Error> {
        let mut names = self.store.folders().map_err(Error::of("list", "the histories"))?;
        names.retain(|name| History::is_name(name));
        names.sort();
        let mut histories = Vec::new();
        for history in names.iter().map(|name| self.history(name)) {
            if !history.list(FULL_FOLDER, 0)?.is_empty() {
                histories.push(history);
            }
        }
        Ok(histories)
    }

    /// The history of this name, which need not exist yet.
    pub fn history(&self, name: &str) -> History {
        History { archive: self.clone(), name: name.to_owned() }
    }
}

impl History {
    /// The name for a history that begins at this time, such as `20260301T120000Z-1f3a9c2e`.
    pub fn new_name(millis: u64, random: u32) -> String {
        format!("{}Z-{random:08x}", format_time(millis)[..19].replace(['-', ':'], ""))
    }

    /// Whether a text has the form of such a name.
    pub fn is_name(text: &str) -> bool {
        let fits = |(at, byte): (usize, u8)| match at {
            8 => byte == b'T',
            15 => byte == b'Z',
            16 => byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        };
        text.len() == 25 && text.bytes().enumerate().all(fits)
    }

    /// Its name, which is that of its folder.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Lists all files.
    pub fn catalogue(&self) -> Result<Catalogue, Error> {
        Ok(Catalogue { fulls: self.list(FULL_FOLDER, 0)?, logs: self.list(LOG_FOLDER, 0)? })
    }

    /// Lists the full backups and the commands after the newest, which are far fewer files.
    pub fn recent(&self) -> Result<Catalogue, Error> {
        let fulls = self.list(FULL_FOLDER, 0)?;
        let logs = self.list(LOG_FOLDER, fulls.last().map_or(0, |full| full.end.index))?;
        Ok(Catalogue { fulls, logs })
    }

    /// The files of a folder that end with this entry or later.
    fn list(&self, folder: &str, index: u64) -> Result<Vec<Piece>, Error> {
        let path = format!("{}/{folder}", self.name);
        let files = self.archive.store.list(&path, &format!("{index:020}"));
        let files = files.map_err(Error::of("list", &path))?.into_iter();
        let piece = |(name, bytes)| Piece::parse(&format!("{folder}/{name}"), bytes);
        let mut pieces: Vec<Piece> = files.filter_map(piece).collect();
        pieces.sort_by_key(|piece| (piece.end.index, piece.end.millis));
        Ok(pieces)
    }

    pub(crate) fn path(&self, piece: &Piece) -> String {
        format!("{}/{}", self.name, piece.path())
    }

    /// Stores a full backup of the state at this position, and verifies it.
    pub fn write_full(&self, end: Position, content: Content<'_>) -> Result<Piece, Error> {
        self.write(self.piece(None, end), content)
    }

    pub(crate) fn piece(&self, after: Option<u64>, end: Position) -> Piece {
        Piece { after, end, is_encrypted: !self.archive.recipients.is_empty(), bytes: 0 }
    }

    /// Stores a file and reads it back. The bytes are compared as they are stored, because the
    /// writer has no private key.
    pub(crate) fn write(&self, piece: Piece, content: Content<'_>) -> Result<Piece, Error> {
        let (Archive { store, recipients }, path) = (&self.archive, self.path(&piece));
        let (mut written, mut read) = (new_digest(), new_digest());
        let stored = store.put(&path, &mut |out| {
            recipients.encrypt(&mut Summed { out, digest: &mut written }, content)
        });
        stored.map_err(Error::of("write", &path))?;
        let bytes = store.get(&path).and_then(|mut file| {
            io::copy(&mut file, &mut Summed { out: &mut io::sink(), digest: &mut read })
        });
        let bytes = bytes.map_err(Error::of("verify", &path))?;
        if read.finalize() != written.finalize() {
            // If the file stays, a restore finds the damage and passes over it.
            _ = store.delete(std::slice::from_ref(&path));
            let error = io::Error::other("the store returns other bytes than it was given");
            return Err(Error::of("verify", &path)(error));
        }
        Ok(Piece { bytes, ..piece })
    }

    /// Opens a file as it is stored.
    pub(crate) fn open(&self, piece: &Piece) -> io::Result<Box<dyn Read + Send + '_>> {
        self.archive.store.get(&self.path(piece))
    }

    /// Deletes the backups that the retention does not keep, and returns the number of files.
    /// `verified` is the full backup that was just written. It stays, and its time is the present.
    pub fn prune(&self, retention: Retention, verified: &Piece) -> Result<usize, Error> {
        let mut fulls = self.list(FULL_FOLDER, 0)?;
        let too_many = fulls.len().saturating_sub(retention.count);
        let is_old = |full: &Piece| {
            Duration::from_millis(verified.end.millis.saturating_sub(full.end.millis))
                > retention.age
        };
        // The newest of the old backups stays, because the oldest points of the age follow it.
        let too_old = fulls.iter().take_while(|full| is_old(full)).count().saturating_sub(1);
        let limits = [(retention.count > 0, too_many), (!retention.age.is_zero(), too_old)];
        let unwanted = limits.into_iter().filter_map(|(is_set, count)| is_set.then_some(count));
        let own = fulls.iter().position(|full| full.end == verified.end).unwrap_or(0);
        let kept = fulls.split_off(unwanted.max().unwrap_or(0).min(own));
        let Some(oldest) = kept.first().filter(|_| !fulls.is_empty()) else { return Ok(0) };
        let mut logs = self.list(LOG_FOLDER, 0)?;
        logs.retain(|log| log.end.index <= oldest.end.index);
        // The commands go first: a full backup that is left makes the next attempt look for them.
        for pieces in [&logs, &fulls] {
            let paths: Vec<String> = pieces.iter().map(|piece| self.path(piece)).collect();
            self.archive.store.delete(&paths).map_err(Error::of("prune", &self.name))?;
        }
        Ok(logs.len() + fulls.len())
    }
}

/// A writer that computes the checksum of its bytes.
struct Summed<'a> {
    out: &'a mut dyn Write,
    digest: &'a mut Digest,
}

impl Write for Summed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.out.write(bytes)?;
        self.digest.update(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
