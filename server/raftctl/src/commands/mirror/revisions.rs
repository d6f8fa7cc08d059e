//! `make-mirror --same-revisions`: copies the changes of a cluster into one that was restored from
//! its snapshot, so that clients can switch over with the revisions they know.
//!
//! * The destination takes the events of each revision as they are, and refuses those that do not
//!   continue its history. It skips what it has, so every call may be repeated.
//! * Leases do not expire in the destination while it follows, also if this command is killed: the
//!   source deletes their keys, and these deletions are copied.
//!
//! We send events because not every revision can be expressed as a legal transaction. If the mirror
//! renewed the destination's leases instead of freezing them, expiry would depend on two clocks,
//! and keys would be lost if this command was killed.
//!
//! The protocol is in `raft-api/proto/mirror.proto`.

use core::cell::Cell;
use core::time::Duration;
use std::hash::{BuildHasher as _, RandomState};

use raft_api::bytes::Bytes;
use raft_api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader, WatchCreateRequest};
use raft_api::mirrorpb::copy_request::Step;
use raft_api::mirrorpb::{Batch, Begin, CopyRequest, End, Part};
use raft_api::mvccpb::Event;
use raft_api::prost::Message as _;
use raft_backup::progress;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::PAGE_KEYS;
use super::leases::Leases;
use super::link::Link;
use crate::client::{Client, Connection};
use crate::commands::lease::keep_alive::{PAUSE, StopSignals};
use crate::commands::watch::{Progress, follow};
use crate::error::{CallError, CliError};
use crate::output::{eprint_line, print_line};

/// Copies until a signal arrives or standard output is closed.
pub(super) async fn run(source: &Client, destination: &Client) -> Result<(), CliError> {
    let (source, destination) =
        (Link::new(source, "source"), Link::new(destination, "destination"));
    let cluster = header(&source).await?.cluster_id;
    let (copied, newest) = (Cell::new(0), Cell::new(0));
    let mirror = RevisionMirror { source, destination, copied, newest, leases: Leases::default() };
    let comparing = progress::Progress::on_terminal("make-mirror");
    progress::step("connecting");
    mirror.begin().await?;
    drop(comparing);
    let mut stop = StopSignals::new()?;
    let (arrived, waiting) = channel(RESPONSES_MAX);
    tokio::select! {
        ended = mirror.watch(arrived) => ended?,
        ended = mirror.copy(waiting) => ended?,
        ended = mirror.report(cluster) => ended?,
        () = stop.received() => {}
    }
    if !matches!(timeout(END_TIME_MAX, mirror.end()).await, Ok(Ok(true))) {
        eprint_line(
            "warning: the destination may be missing changes; rerun this command to resume \
             mirroring. Leases in the destination won't expire until a client changes a key or \
             lease there",
        );
    }
    Ok(())
}

/// The source, the destination, and the progress of the copy.
struct RevisionMirror<'a> {
    source: Link<'a>,
    destination: Link<'a>,
    /// The revision that the destination has confirmed last.
    copied: Cell<i64>,
    /// The newest revision that the source is known to have.
    newest: Cell<i64>,
    leases: Leases,
}

impl RevisionMirror<'_> {
    /// Suspends the expiry of leases in the destination, and checks that it is an earlier state of
    /// the source.
    async fn begin(&self) -> Result<(), CliError> {
        let revision = self.step(Step::Begin(Begin {})).await.map_err(|error| {
            if error.status().is_none_or(|status| status.code() != Code::Unimplemented) {
                return CliError::Call(error);
            }
            let text = "--same-revisions needs raftd as the destination";
            CliError::Differs(format!("{text}: {error}"))
        })?;
        self.copied.set(revision);
        let compared = self.compare_keys(revision).await;
        if let Err(CliError::Differs(_)) = compared {
            self.step(Step::End(End {})).await?;
        }
        compared
    }

    async fn compare_keys(&self, revision: i64) -> Result<(), CliError> {
        let newest = header(&self.source).await?.revision;
        if newest < revision {
            return Err(differs(&format!(
                "the destination is at revision {revision}, but the source is only at {newest}"
            )));
        }
        let mut page = RangeRequest { revision, limit: PAGE_KEYS, ..everything() };
        loop {
            let (in_source, in_destination) =
                tokio::try_join!(range(&self.source, &page), range(&self.destination, &page))?;
            if (&in_source.kvs, in_source.more) != (&in_destination.kvs, in_destination.more) {
                return Err(differs(&format!(
                    "the destination's keys differ from the source's at revision {revision}"
                )));
            }
            let Some(last) = in_destination.kvs.last().filter(|_| in_destination.more) else {
                return Ok(());
            };
            progress::step(format_args!("comparing the clusters, {} keys left", in_source.count));
            page.key = [&last.key[..], b"\0"].concat().into();
        }
    }

    /// Copies the leases once more, and resumes their expiry unless the destination is known to be
    /// behind. Returns whether it was resumed.
    async fn end(&self) -> Result<bool, CliError> {
        let last_round = async {
            self.copy_leases().await?;
            self.note(header(&self.source).await?.revision);
            Ok::<_, CliError>(())
        };
        if !matches!(timeout(END_TIME_MAX / 2, last_round).await, Ok(Ok(()))) {
            eprint_line(
                "warning: the destination may be missing changes made since the last progress \
                 report",
            );
        }
        if header(&self.destination).await?.revision < self.newest.get() {
            return Ok(false);
        }
        self.step(Step::End(End {})).await?;
        Ok(true)
    }

    fn note(&self, revision: i64) {
        self.newest.set(self.newest.get().max(revision));
    }

    /// Passes on the events of the source. A response holds whole revisions.
    async fn watch(&self, arrived: Sender<Vec<Event>>) -> Result<(), CliError> {
        let RangeRequest { key, range_end, .. } = everything();
        let start_revision = self.copied.get() + 1;
        let request = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        loop {
            let followed =
                follow(self.source.client, request.clone(), Progress::NEVER, async |response| {
                    self.note(response.header.map_or(0, |header| header.revision));
                    Ok(arrived.send(response.events.clone()).await.is_ok())
                });
            match followed.await {
                // `follow` retries by itself once the watch has begun, so only its start is retried
                // here.
                Err(CliError::Call(error)) if error.is_transient() => sleep(PAUSE).await,
                ended => return ended,
            }
        }
    }

    /// Sends the events that have arrived, many revisions in one batch.
    async fn copy(&self, mut waiting: Receiver<Vec<Event>>) -> Result<(), CliError> {
        let mut responses = Vec::new();
        while waiting.recv_many(&mut responses, RESPONSES_MAX).await > 0 {
            let batch =
                Batch { events: responses.drain(..).flatten().collect(), leases: Vec::new() };
            let revision = self.send(&batch).await?;
            self.leases
                .note(batch.events.iter().filter_map(|event| Some(event.kv.as_ref()?.lease)));
            self.copied.set(revision);
        }
        Ok(())
    }

    /// Copies the leases and prints the progress, until standard output is closed. The copied
    /// revision is read before the leases are compared, and the newest one afterwards: if they are
    /// equal, the leases were compared at that revision.
    async fn report(&self, cluster: u64) -> Result<(), CliError> {
        let mut counted = self.copied.get();
        loop {
            let copied = self.copied.get();
            self.copy_leases().await?;
            let source = header(&self.source).await?;
            if source.cluster_id != cluster || source.revision < copied {
                return Err(differs("the source was rolled back or replaced by another cluster"));
            }
            self.note(source.revision);
            if source.revision == copied && core::mem::replace(&mut counted, copied) != copied {
                self.compare_counts(copied).await?;
            }
            if !print_line(&format!("revision {copied} of {}", source.revision))? {
                return Ok(());
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn copy_leases(&self) -> Result<(), CliError> {
        let changes = self.leases.compare(&self.source, &self.destination).await?;
        let mut batches = changes.chunks(LEASES_MAX);
        // Even an empty batch shows that the destination still follows.
        for leases in [batches.next().unwrap_or_default()].into_iter().chain(batches) {
            self.send(&Batch { events: Vec::new(), leases: leases.to_vec() }).await?;
        }
        Ok(())
    }

    /// Finds a deletion that the source did not send: some versions of etcd omit those of the
    /// revision at which they were compacted.
    async fn compare_counts(&self, revision: i64) -> Result<(), CliError> {
        let all = RangeRequest { count_only: true, ..everything() };
        let (in_source, in_destination) =
            tokio::try_join!(range(&self.source, &all), range(&self.destination, &all))?;
        let is_at =
            |answer: &RangeResponse| answer.header.is_some_and(|at| at.revision == revision);
        if is_at(&in_source) && is_at(&in_destination) && in_source.count != in_destination.count {
            return Err(differs(&format!(
                "the source has {} keys at revision {revision}, but the destination has {}",
                in_source.count, in_destination.count
            )));
        }
        Ok(())
    }

    /// Sends a batch in parts, and returns the revision of the destination afterwards.
    async fn send(&self, batch: &Batch) -> Result<i64, CliError> {
        let bytes = Bytes::from(batch.encode_to_vec());
        let (mut batch, mut offset) = (RandomState::new().hash_one(()), 0);
        loop {
            let end = bytes.len().min(offset + PART_BYTES);
            let (data, is_last) = (bytes.slice(offset..end), end == bytes.len());
            let part = Part { batch, offset: offset as u64, data, is_last };
            match self.step(Step::Part(part)).await {
                Ok(revision) if is_last => return Ok(revision),
                Ok(_) => offset = end,
                Err(error)
                    if error.status().is_some_and(|status| status.code() == Code::Aborted) =>
                {
                    (batch, offset) = (batch.wrapping_add(1), 0);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn step(&self, step: Step) -> Result<i64, CallError> {
        let request = CopyRequest { step: Some(step) };
        let call = async |to: Connection| to.mirror().copy(request.clone()).await;
        Ok(self.destination.call(call).await?.into_inner().revision)
    }
}

fn differs(what: &str) -> CliError {
    CliError::Differs(format!(
        "{what}; restore the destination from a snapshot of the source with --for-mirror, and keep \
         clients from writing to the destination"
    ))
}

/// The header of a linearizable read, with the newest revision.
async fn header(cluster: &Link<'_>) -> Result<ResponseHeader, CallError> {
    let request = RangeRequest { count_only: true, range_end: Bytes::new(), ..everything() };
    Ok(range(cluster, &request).await?.header.unwrap_or_default())
}

async fn range(cluster: &Link<'_>, request: &RangeRequest) -> Result<RangeResponse, CallError> {
    let call = async |to: Connection| to.kv().range(request.clone()).await;
    Ok(cluster.call(call).await?.into_inner())
}

fn everything() -> RangeRequest {
    let zero = Bytes::from_static(b"\0");
    RangeRequest { key: zero.clone(), range_end: zero, ..RangeRequest::default() }
}

/// The size of one part of a batch. A member accepts it whatever its `--max-request-bytes` is.
const PART_BYTES: usize = 60 << 10;

/// Maximum number of leases in a batch. They fit into one part, so that their batch does not
/// disturb the parts of a batch of events.
const LEASES_MAX: usize = 2000;

/// Maximum number of watch responses that wait for the destination. The source holds back later
/// ones.
const RESPONSES_MAX: usize = 128;

/// Time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Time for the last step after a signal.
const END_TIME_MAX: Duration = Duration::from_secs(6);
