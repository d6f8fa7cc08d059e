//! The whole store as a stream of chunks, and back.
//!
//! ```text
//! snapshot   "rkvs"  version  revision  compacted  [auth  [leases]]  record*  end
//! version    1 without auth, 2 with it, 3 with auth and leases
//! auth       length, then users, roles and the enabled flag (auth/bytes.rs); 0 if there are none
//! leases     length, then the leases without their keys (lease.rs)
//! base       1  key  create_revision  mod_revision  version  lease  value
//! put        2  key  create_revision  mod_revision  version  lease  value
//! delete     3  key  mod_revision
//! large      4 for a base, 5 for a put: as these, with  length  blob id*  value  as the value
//! end        0  digest (8 bytes, lowest first)
//! ```
//!
//! The *base* records come first, in key order: each key as it was at the compacted revision, if
//! its last change was before. Every later change follows in order. So the bytes are the same on
//! each node, however far it has reclaimed and whatever it was restored from.
//!
//! * Freezing clones pointers: about one counter per ten thousand keys.
//!   Keys and values are not copied; a write afterwards copies the nodes of the index it touches.
//! * The snapshot is one byte stream, split into chunks of [`CHUNK_BYTES`]. Chunk boundaries have
//!   no meaning.
//! * The digest is that of the state, computed from what was read: it covers every field.
//! * The keys of a lease are not stored with it: each key names its lease.
//! * A store that never had a lease or a user is written as version 2 or 1: older builds read it.
//! * Only an incremental snapshot has *large* records: for values above 1 KiB, each MiB of which is
//!   a blob. The digest covers their ids instead, so such a snapshot does not read the values.
//! * A rejected snapshot leaves the store unchanged.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use raft_core::{Blob, BlobId, SnapshotError, SnapshotPart, SnapshotSource};

use crate::SharedBytes;
use crate::auth::AuthStore;
use crate::codec::{Encode as _, Sink, Varint, unfold};
use crate::digest::Digest;
use crate::lease::Leases;
use crate::mvcc::{
    Change, ChangeNumber, Mvcc, Revision, SMALL_VALUE_BYTES_MAX, Version, Written, blob_ids_of,
};

/// Bytes of a chunk: large enough that a chunk costs more than its bookkeeping, small enough that a
/// few of them in memory do not matter.
const CHUNK_BYTES: usize = 256 * 1024;

/// A round of encoding ends with this many parts.
const PARTS_MAX: usize = 4096;

/// Hashes the readable state, without changes that wait to be reclaimed. Takes time in proportion
/// to its size.
///
/// `leases` are those of [`lease_bytes`].
pub(crate) fn digest(mvcc: &Mvcc, auth: &AuthStore, leases: &[u8]) -> u64 {
    let digest = begin_digest(mvcc.revision(), mvcc.compacted(), &auth_bytes(auth), leases);
    digest_history(digest, mvcc, mvcc.revision())
}

/// Hashes the keys alone, as if nothing had happened after a revision, which is not compacted.
pub(crate) fn digest_keys(mvcc: &Mvcc, until: Revision) -> u64 {
    digest_history(begin_digest(until, mvcc.compacted(), &[], &[]), mvcc, until)
}

fn digest_history(mut digest: Digest, mvcc: &Mvcc, until: Revision) -> u64 {
    for version in mvcc.base_versions(None) {
        feed(&mut digest, TAG_BASE, version);
    }
    let changes = mvcc.changes_from(mvcc.compacted());
    for change in changes.take_while(|change| change.version.modified() <= until) {
        feed(&mut digest, tag_of(change), &change.version);
    }
    digest.finish()
}

fn begin_digest(revision: Revision, compacted: Revision, auth: &[u8], leases: &[u8]) -> Digest {
    let mut digest = Digest::default();
    digest.number(revision.get());
    digest.number(compacted.get());
    if !auth.is_empty() {
        digest.slice(auth);
    }
    if !leases.is_empty() {
        digest.number(i64::from(VERSION_WITH_LEASES));
        digest.slice(leases);
    }
    digest
}

/// Leases as bytes; none if there never was one.
pub(crate) fn lease_bytes(leases: &Leases) -> Vec<u8> {
    if leases.is_untouched() { Vec::new() } else { leases.encode_exactly() }
}

/// Users and roles as bytes; none if there never was one.
fn auth_bytes(auth: &AuthStore) -> Vec<u8> {
    if *auth == AuthStore::default() { Vec::new() } else { auth.encode_exactly() }
}

fn feed(digest: &mut Digest, tag: u8, version: &Version) {
    feed_record(digest, tag, version.key(), version.modified(), version.written());
}

fn feed_record(digest: &mut Digest, tag: u8, key: &[u8], modified: Revision, written: Written<'_>) {
    digest.number(i64::from(tag));
    digest.slice(key);
    digest.number(modified.get());
    if tag != TAG_DELETE {
        digest.number(written.created.get());
        digest.number(written.puts);
        digest.number(written.lease);
        digest.slice(written.value);
    }
}

/// The numbers of a version, as they stand in a record.
#[derive(Clone, Copy)]
struct Numbers {
    created: Revision,
    modified: Revision,
    version: i64,
    lease: i64,
}

fn tag_of(change: &Change) -> u8 {
    if change.version.is_tombstone() { TAG_DELETE } else { TAG_PUT }
}

/// A frozen store, and how much of it is written.
pub(crate) struct FrozenStore {
    mvcc: Mvcc,
    auth: Arc<AuthStore>,
    leases: Vec<u8>,
    stage: Stage,
    out: Output,
}

/// What is encoded and not pulled yet.
#[derive(Default)]
struct Output {
    digest: Digest,
    /// These come before `buffer`.
    parts: VecDeque<SnapshotPart>,
    buffer: BytesMut,
    has_blobs: bool,
}

impl Output {
    fn is_full(&self) -> bool {
        self.buffer.len() >= CHUNK_BYTES || self.parts.len() >= PARTS_MAX
    }

    fn record(&mut self, tag: u8, version: &Version) {
        let (key, modified, written) = (version.key(), version.modified(), version.written());
        let is_large = self.has_blobs && written.value.len() > SMALL_VALUE_BYTES_MAX;
        let tag = if is_large { tag + LARGE } else { tag };
        Sink::byte(&mut self.buffer, tag);
        self.buffer.slice(key);
        if tag == TAG_DELETE {
            self.buffer.signed(modified.get());
        } else {
            for number in [written.created.get(), modified.get(), written.puts, written.lease] {
                self.buffer.signed(number);
            }
        }
        if is_large {
            return self.large_value(tag, version);
        }
        if tag != TAG_DELETE {
            self.buffer.slice(written.value);
        }
        feed_record(&mut self.digest, tag, key, modified, written);
    }

    fn large_value(&mut self, tag: u8, version: &Version) {
        let (modified, written) = (version.modified(), version.written());
        let ids = match version.blob_ids() {
            [] => Cow::Owned(blob_ids_of(written.value)),
            kept => Cow::Borrowed(kept),
        };
        feed_record(
            &mut self.digest,
            tag,
            version.key(),
            modified,
            Written { value: &ids, ..written },
        );
        self.buffer.length(written.value.len());
        self.buffer.write(&ids);
        self.parts.push_back(SnapshotPart::Bytes(self.buffer.split().freeze()));
        for (start, id) in (0..).step_by(Blob::BYTES_MAX).zip(ids.as_chunks().0) {
            let (id, value) = (BlobId::from_bytes(*id), version.shared_value());
            let read = move || Ok(Bytes::from(value).slice(start..start + id.size()));
            let blob = Blob::new(id, modified.get().cast_unsigned(), read);
            self.parts.push_back(SnapshotPart::Blob(blob));
        }
    }
}

/// What comes next in the stream.
enum Stage {
    Header,
    /// The base versions after this key.
    Base(Option<SharedBytes>),
    /// The changes from this one on.
    Changes(ChangeNumber),
    End,
}

impl FrozenStore {
    /// `leases` are those of [`lease_bytes`].
    pub(crate) fn new(mvcc: Mvcc, auth: Arc<AuthStore>, leases: Vec<u8>) -> Self {
        Self { mvcc, auth, leases, stage: Stage::Header, out: Output::default() }
    }

    /// Writes records until a chunk is full or the stage is over; returns the next stage.
    fn write_stage(&mut self, stage: Stage) -> Stage {
        let out = &mut self.out;
        match stage {
            Stage::Header => {
                out.buffer.write(MAGIC);
                let auth = auth_bytes(&self.auth);
                let version = match (auth.is_empty(), self.leases.is_empty()) {
                    (_, false) => VERSION_WITH_LEASES,
                    (false, true) => VERSION_WITH_AUTH,
                    (true, true) => VERSION,
                };
                let (revision, compacted) = (self.mvcc.revision(), self.mvcc.compacted());
                Sink::byte(&mut out.buffer, version);
                out.buffer.signed(revision.get());
                out.buffer.signed(compacted.get());
                if version >= VERSION_WITH_AUTH {
                    out.buffer.slice(&auth);
                }
                if version >= VERSION_WITH_LEASES {
                    out.buffer.slice(&self.leases);
                }
                out.digest = begin_digest(revision, compacted, &auth, &self.leases);
                Stage::Base(None)
            }
            Stage::Base(after) => {
                for version in self.mvcc.base_versions(after.as_deref()) {
                    out.record(TAG_BASE, version);
                    if out.is_full() {
                        return Stage::Base(Some(version.shared_key()));
                    }
                }
                Stage::Changes(0)
            }
            Stage::Changes(next) => {
                for change in self.mvcc.changes_since(next) {
                    out.record(tag_of(change), &change.version);
                    if out.is_full() {
                        return Stage::Changes(change.version.links().change + 1);
                    }
                }
                Sink::byte(&mut out.buffer, TAG_END);
                out.buffer.write(&out.digest.finish().to_le_bytes());
                Stage::End
            }
            Stage::End => Stage::End,
        }
    }

    fn pull(&mut self) -> Option<SnapshotPart> {
        while self.out.parts.is_empty() && !self.out.is_full() && !matches!(self.stage, Stage::End)
        {
            if matches!(self.stage, Stage::Base(Some(_)) | Stage::Changes(1..)) {
                // The store is large, so the buffer need not grow in steps.
                self.out.buffer.reserve(CHUNK_BYTES + CHUNK_BYTES / 16);
            }
            let stage = core::mem::replace(&mut self.stage, Stage::End);
            self.stage = self.write_stage(stage);
        }
        self.out.parts.pop_front().or_else(|| {
            let len = self.out.buffer.len().min(CHUNK_BYTES);
            (len > 0).then(|| SnapshotPart::Bytes(self.out.buffer.split_to(len).freeze()))
        })
    }
}

impl SnapshotSource for FrozenStore {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        self.pull().map(SnapshotPart::read).transpose()
    }

    fn next_part(&mut self) -> Result<Option<SnapshotPart>, SnapshotError> {
        self.out.has_blobs = self.mvcc.keeps_blob_ids;
        Ok(self.pull())
    }
}

/// Reads a snapshot into a new map, which keeps the ids of blobs if asked to.
///
/// # Errors
///
/// [`SnapshotError`] if the source fails, or if its bytes are not a complete, sound snapshot.
pub(crate) fn restore(
    source: &mut dyn SnapshotSource,
    keeps_blob_ids: bool,
) -> Result<(Mvcc, AuthStore, Leases), SnapshotError> {
    let mut stream = Stream { source, chunk: Bytes::new(), at: 0 };
    let Header { revision, compacted, auth, mut leases } = read_header(&mut stream)?;

    let mut restored = Restored {
        mvcc: Mvcc::new(revision, compacted),
        revision,
        compacted,
        last_key: Bytes::new(),
        last_revision: None,
        digest: begin_digest(revision, compacted, &auth_bytes(&auth), &lease_bytes(&leases)),
    };
    restored.mvcc.keeps_blob_ids = keeps_blob_ids;
    loop {
        match stream.byte()? {
            tag @ (TAG_BASE | TAG_LARGE_BASE) => restored.base(&mut stream, tag)?,
            tag @ (TAG_PUT | TAG_LARGE_PUT | TAG_DELETE) => restored.change(&mut stream, tag)?,
            TAG_END => break,
            tag => return Err(stream.malformed(&format!("unknown record {tag}"))),
        }
    }
    let mut mvcc = restored.end(&mut stream)?;
    // The tombstones at the compacted revision must not make a restored store full.
    mvcc.reclaim(usize::MAX);
    if mvcc.attached().any(|(key, lease)| !leases.attach(lease, key)) {
        return Err(stream.malformed("a key is attached to a lease that does not exist"));
    }
    Ok((mvcc, auth, leases))
}

/// What comes before the records.
struct Header {
    revision: Revision,
    compacted: Revision,
    auth: AuthStore,
    leases: Leases,
}

fn read_header(stream: &mut Stream<'_>) -> Result<Header, SnapshotError> {
    for expected in MAGIC {
        if stream.byte()? != *expected {
            return Err(stream.malformed("not a snapshot of a key-value store"));
        }
    }
    let version = stream.byte()?;
    if !(VERSION..=VERSION_WITH_LEASES).contains(&version) {
        let text =
            format!("format version {version}, this build reads up to {VERSION_WITH_LEASES}");
        return Err(stream.malformed(&text));
    }
    let (revision, compacted) = (stream.signed()?, stream.signed()?);
    let is_valid = revision >= Revision::FRESH.get() && (-1..=revision).contains(&compacted);
    if !is_valid {
        let text = format!("invalid revisions: {revision} compacted at {compacted}");
        return Err(stream.malformed(&text));
    }
    let has_leases = version == VERSION_WITH_LEASES;
    let auth =
        if version == VERSION { AuthStore::default() } else { read_auth(stream, has_leases)? };
    let leases = if has_leases { read_leases(stream)? } else { Leases::default() };
    let (revision, compacted) = (Revision::new(revision), Revision::new(compacted));
    Ok(Header { revision, compacted, auth, leases })
}

fn read_leases(stream: &mut Stream<'_>) -> Result<Leases, SnapshotError> {
    let bytes = stream.slice()?;
    let leases = Leases::decode(&bytes).map_err(|error| stream.malformed(&error.to_string()))?;
    if leases.is_untouched() {
        return Err(stream.malformed("an empty list of leases"));
    }
    Ok(leases)
}

fn read_auth(stream: &mut Stream<'_>, may_be_none: bool) -> Result<AuthStore, SnapshotError> {
    let bytes = stream.slice()?;
    if bytes.is_empty() && may_be_none {
        return Ok(AuthStore::default());
    }
    let auth = AuthStore::decode(&bytes).map_err(|error| stream.malformed(&error.to_string()))?;
    if auth == AuthStore::default() {
        return Err(stream.malformed("an empty list of users and roles"));
    }
    Ok(auth)
}

/// A map that is being restored, with the values against which its next record is checked.
struct Restored {
    mvcc: Mvcc,
    revision: Revision,
    compacted: Revision,
    last_key: Bytes,
    last_revision: Option<Revision>,
    digest: Digest,
}

/// A key with its version, as they stand in a record.
struct Record {
    key: Bytes,
    numbers: Numbers,
    value: Bytes,
    /// Empty unless the record is large.
    blob_ids: Bytes,
}

impl Restored {
    fn base(&mut self, stream: &mut Stream<'_>, tag: u8) -> Result<(), SnapshotError> {
        let record = Record::read(stream, tag)?;
        let is_valid = self.last_revision.is_none()
            && record.key > self.last_key
            && record.numbers.modified < self.compacted
            && record.numbers.created <= record.numbers.modified
            && record.numbers.version > 0;
        if !is_valid {
            return Err(stream.malformed("invalid key at the compacted revision"));
        }
        self.feed(tag, &record);
        self.mvcc.restore_base(
            &record.key,
            record.written(),
            record.numbers.modified,
            &record.blob_ids,
        );
        self.last_key = record.key;
        Ok(())
    }

    fn change(&mut self, stream: &mut Stream<'_>, tag: u8) -> Result<(), SnapshotError> {
        let record = Record::read(stream, tag)?;
        let least = self.last_revision.unwrap_or(self.compacted).max(Revision::FRESH);
        let is_in_order = !record.key.is_empty()
            && record.numbers.modified >= least
            && record.numbers.modified <= self.revision;
        let is_put = tag != TAG_DELETE;
        let (place, before) = self.mvcc.newest_version(&record.key);
        if !is_in_order || !self.follows(before, &record, is_put) {
            return Err(stream.malformed("invalid change"));
        }
        self.feed(tag, &record);
        let modified = record.numbers.modified;
        self.mvcc.record_with(modified, place, &record.key, record.written(), &record.blob_ids);
        self.last_revision = Some(record.numbers.modified);
        Ok(())
    }

    /// Whether a change fits to what its key was before. What a change at the compacted revision
    /// replaced is not known any more.
    fn follows(&self, before: Option<&Version>, record: &Record, is_put: bool) -> bool {
        let begins =
            record.numbers.version == 1 && record.numbers.created == record.numbers.modified;
        if before.is_none() && record.numbers.modified == self.compacted {
            return !is_put
                || (record.numbers.version > 0
                    && record.numbers.created <= record.numbers.modified);
        }
        match before.filter(|before| !before.is_tombstone()).map(Version::written) {
            Some(before) => {
                let continues = record.numbers.version == before.puts + 1
                    && record.numbers.created == before.created;
                !is_put || continues
            }
            None => is_put && begins,
        }
    }

    fn end(self, stream: &mut Stream<'_>) -> Result<Mvcc, SnapshotError> {
        let mut expected = [0; 8];
        for byte in &mut expected {
            *byte = stream.byte()?;
        }
        let (expected, found) = (u64::from_le_bytes(expected), self.digest.finish());
        if expected != found {
            let text = format!("digest {found:016x}, expected {expected:016x}");
            return Err(stream.malformed(&text));
        }
        let newest = self.last_revision.unwrap_or(self.compacted).max(Revision::FRESH);
        if newest != self.revision {
            let (newest, revision) = (newest.get(), self.revision.get());
            let text = format!("changes up to revision {newest}, expected {revision}");
            return Err(stream.malformed(&text));
        }
        stream.finish()?;
        Ok(self.mvcc)
    }

    fn feed(&mut self, tag: u8, record: &Record) {
        let value = if record.blob_ids.is_empty() { &record.value } else { &record.blob_ids };
        let written = Written { value, ..record.written() };
        feed_record(&mut self.digest, tag, &record.key, record.numbers.modified, written);
    }
}

impl Record {
    fn read(stream: &mut Stream<'_>, tag: u8) -> Result<Self, SnapshotError> {
        let key = stream.slice()?;
        if tag == TAG_DELETE {
            let (created, modified) = (Revision::FRESH, Revision::new(stream.signed()?));
            let numbers = Numbers { created, modified, version: 0, lease: 0 };
            return Ok(Self { key, numbers, value: Bytes::new(), blob_ids: Bytes::new() });
        }
        let numbers = Numbers {
            created: Revision::new(stream.signed()?),
            modified: Revision::new(stream.signed()?),
            version: stream.signed()?,
            lease: stream.signed()?,
        };
        if tag < TAG_LARGE_BASE {
            return Ok(Self { key, numbers, value: stream.slice()?, blob_ids: Bytes::new() });
        }
        let len = stream.length()?;
        let blob_ids = stream.exactly(len.div_ceil(Blob::BYTES_MAX) * BlobId::ENCODED_BYTES)?;
        let sizes = blob_ids.as_chunks().0.iter().map(|id| BlobId::from_bytes(*id).size());
        let expected = (0..len).step_by(Blob::BYTES_MAX).map(|at| Blob::BYTES_MAX.min(len - at));
        if len <= SMALL_VALUE_BYTES_MAX || !sizes.eq(expected) {
            return Err(stream.malformed("blobs that do not fit the length of their value"));
        }
        Ok(Self { key, numbers, value: stream.exactly(len)?, blob_ids })
    }

    fn written(&self) -> Written<'_> {
        let Numbers { created, version, lease, modified: _ } = self.numbers;
        Written { value: &self.value, lease, created, puts: version }
    }
}

/// Reads the stream, wherever its chunks are cut.
struct Stream<'a> {
    source: &'a mut dyn SnapshotSource,
    chunk: Bytes,
    /// Bytes read.
    at: u64,
}

impl Stream<'_> {
    fn malformed(&self, what: &str) -> SnapshotError {
        SnapshotError::malformed(format!("before byte {}: {what}", self.at))
    }

    /// Makes sure that the chunk at hand has bytes.
    fn fill(&mut self) -> Result<(), SnapshotError> {
        while self.chunk.is_empty() {
            let next = self.source.next_chunk()?;
            self.chunk = next.ok_or_else(|| self.malformed("the stream ends too early"))?;
        }
        Ok(())
    }

    fn byte(&mut self) -> Result<u8, SnapshotError> {
        self.fill()?;
        self.at += 1;
        Ok(self.chunk.get_u8())
    }

    fn unsigned(&mut self) -> Result<u64, SnapshotError> {
        let mut varint = Varint::default();
        loop {
            let byte = self.byte()?;
            if let Some(value) = varint.push(byte).map_err(|what| self.malformed(what))? {
                return Ok(value);
            }
        }
    }

    fn signed(&mut self) -> Result<i64, SnapshotError> {
        self.unsigned().map(unfold)
    }

    fn length(&mut self) -> Result<usize, SnapshotError> {
        usize::try_from(self.unsigned()?)
            .map_err(|_| self.malformed("a length that exceeds the memory"))
    }

    /// Reads a length-prefixed slice.
    fn slice(&mut self) -> Result<Bytes, SnapshotError> {
        let len = self.length()?;
        self.exactly(len)
    }

    /// Memory grows with the bytes that arrive, not with the announced length.
    fn exactly(&mut self, len: usize) -> Result<Bytes, SnapshotError> {
        if len <= self.chunk.len() {
            self.at += len as u64;
            return Ok(self.chunk.split_to(len));
        }
        let mut bytes = Vec::new();
        while bytes.len() < len {
            self.fill()?;
            let part = self.chunk.split_to((len - bytes.len()).min(self.chunk.len()));
            self.at += part.len() as u64;
            bytes.extend_from_slice(&part);
        }
        Ok(bytes.into())
    }

    fn finish(&mut self) -> Result<(), SnapshotError> {
        let mut rest = self.chunk.len();
        while let Some(chunk) = self.source.next_chunk()? {
            rest += chunk.len();
        }
        if rest == 0 { Ok(()) } else { Err(self.malformed("bytes after the end")) }
    }
}

const MAGIC: &[u8; 4] = b"rkvs";
const VERSION: u8 = 1;
const VERSION_WITH_AUTH: u8 = 2;
const VERSION_WITH_LEASES: u8 = 3;

const TAG_END: u8 = 0;
const TAG_BASE: u8 = 1;
const TAG_PUT: u8 = 2;
const TAG_DELETE: u8 = 3;
/// What a value of blobs adds to the tag of its record.
const LARGE: u8 = 3;
const TAG_LARGE_BASE: u8 = TAG_BASE + LARGE;
const TAG_LARGE_PUT: u8 = TAG_PUT + LARGE;
