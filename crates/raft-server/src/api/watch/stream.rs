//! The stream of one client, with all its watches.
//!
//! A single task reads requests and sends events, so everything is in order: the first answer about
//! a watch comes before its events, the last one after them, and a progress notification after all
//! events up to its revision. It waits for a client that does not read; its events stay in the
//! history.
//!
//! The permission is checked for every answer with events, after they were read: the users that
//! decide are never older than the events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use raft_api::EtcdError;
use raft_api::etcdserverpb::watch_create_request::FilterType;
use raft_api::etcdserverpb::watch_request::RequestUnion;
use raft_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use raft_api::mvccpb;
use raft_api::prost::Message as _;
use raft_api::tonic::{Code, Status, Streaming};
use raft_kv::{Event, EventKind, RequestError};
use tokio::sync::mpsc::Sender;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

use crate::api::memory_budget::Reservation;
use crate::api::stream_metrics::Streamed;
use crate::auth::Opener;
use crate::member::Member;
use crate::shutdown::asked_to_stop;
use crate::store::protobuf;
use crate::store::watchers::{EventQueue, Keys, Watch};

/// A watch stream of a client.
pub(crate) struct WatchStream {
    pub(crate) member: Arc<Member>,
    pub(crate) opener: Opener,
    /// Why the client may not watch; as in etcd, the answer to each watch has the reason.
    pub(crate) refused: Option<Refused>,
    pub(crate) answers: Answers,
    /// Memory of the stream, including the keys of its watches.
    pub(crate) reservation: Option<Arc<Reservation>>,
    /// Whether the stream ends when there is no leader (metadata `hasleader`).
    pub(crate) needs_leader: bool,
    pub(crate) streamed: Streamed,
}

/// The error for a caller without permission.
#[derive(Clone, Debug)]
pub(crate) struct Refused(pub(crate) Status);

/// A running watch stream.
struct WatchStreamContext {
    with: WatchStream,
    queue: Arc<EventQueue>,
    /// Boxed, because ascending ids leave the nodes of the map half empty.
    watches: BTreeMap<i64, Box<Open>>,
    /// The id of a watch by its number.
    ids: BTreeMap<u64, i64>,
    /// Watches that are not live. There may be thousands, and most events match few of them.
    behind: BTreeSet<i64>,
    /// The earliest time at which a progress notification is due; `None` if no watch wants them.
    progress_due: Option<Instant>,
    next_id: i64,
}

/// A watch as its client created it.
struct Open {
    number: u64,
    keys: Keys,
    options: Options,
    /// All events before this revision were sent.
    next: i64,
    /// Whether new events arrive in the queue.
    is_live: bool,
    last_sent_at: Instant,
}

/// What a client asked for beside the keys.
#[expect(clippy::struct_excessive_bools, reason = "the independent flags of etcd's request")]
struct Options {
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    progress_notify: bool,
}

/// Why a stream ends.
enum End {
    /// The client has disconnected.
    Gone,
    /// The member ends it with this error.
    Refused(Status),
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        Self::Refused(status)
    }
}

type Answers = Sender<Result<WatchResponse, Status>>;

type SendResult = Result<(), End>;

impl WatchStream {
    /// Serves the stream until the client or the member ends it.
    pub(crate) async fn serve(self, mut requests: Streaming<WatchRequest>) {
        self.member.metrics.watch_streams.add(1.0);
        let mut context = WatchStreamContext {
            queue: self.member.watchers.queue(),
            with: self,
            watches: BTreeMap::new(),
            ids: BTreeMap::new(),
            behind: BTreeSet::new(),
            progress_due: None,
            next_id: 0,
        };
        let Err(End::Refused(status)) = context.run(&mut requests).await else {
            // The client went away, which is how nearly all watches end.
            return context.with.streamed.end(Code::Cancelled);
        };
        context.with.streamed.end(status.code());
        _ = context.with.answers.send(Err(status)).await;
    }
}

impl WatchStreamContext {
    async fn run(&mut self, requests: &mut Streaming<WatchRequest>) -> SendResult {
        let mut stopping = self.with.member.stopping.subscribe();
        let member = Arc::clone(&self.with.member);
        let mut lost_leader = std::pin::pin!(member.lost_leader());
        let (mut is_half_closed, mut rules) = (false, member.catch_up.changes());
        loop {
            let is_behind = self.send_queued().await?;
            let due = self.progress_due;
            let result = tokio::select! {
                biased;
                () = asked_to_stop(&mut stopping) => {
                    return Err(End::Refused(EtcdError::Stopped.into()));
                }
                () = self.with.answers.closed() => return Ok(()),
                status = lost_leader.as_mut(), if self.with.needs_leader => Err(status.into()),
                Ok(()) = rules.changed() => self.check_all().await,
                request = requests.message(), if !is_half_closed => {
                    let request = request?;
                    // As in etcd, a client that closes its side still gets events.
                    is_half_closed = request.is_none();
                    self.handle_request(request.unwrap_or_default()).await
                }
                () = self.queue.changed.notified() => Ok(()),
                // Yield, because this thread serves other connections too.
                () = yield_now(), if is_behind => Ok(()),
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    self.schedule_progress().await
                }
            };
            result?;
        }
    }

    async fn handle_request(&mut self, request: WatchRequest) -> SendResult {
        let Some(request) = request.request_union else { return Ok(()) };
        self.with.streamed.received();
        match request {
            RequestUnion::CreateRequest(request) => self.create(request).await,
            RequestUnion::CancelRequest(request) => self.cancel(request.watch_id).await,
            RequestUnion::ProgressRequest(_) => self.answer_progress().await,
        }
    }

    /// Ends the watches that the present users forbid, without waiting for their next event.
    async fn check_all(&mut self) -> SendResult {
        self.with.member.must_serve_streams()?;
        for id in self.watches.keys().copied().collect::<Vec<_>>() {
            self.cancel_if_forbidden(id).await?;
        }
        Ok(())
    }

    /// Ends a watch whose permission is gone, and the whole stream if its credentials are.
    async fn cancel_if_forbidden(&mut self, watch_id: i64) -> SendResult {
        let (member, opener) = (&self.with.member, &self.with.opener);
        member.must_serve_streams()?;
        let Some(watch) = self.watches.get(&watch_id) else { return Ok(()) };
        let Err(status) = member.must_be_allowed_to_read(opener, watch.keys.range()) else {
            return Ok(());
        };
        if status.code() == Code::Unavailable {
            return Err(status.into());
        }
        self.forget(watch_id);
        let cancel_reason = format_like_go(&status);
        let ended = WatchResponse { watch_id, canceled: true, cancel_reason, ..Default::default() };
        self.answer(ended, self.revision()).await
    }

    async fn create(&mut self, mut request: WatchCreateRequest) -> SendResult {
        self.with.member.must_serve_streams()?;
        self.with.member.must_have_caught_up().await?;
        if self.with.refused.is_none() {
            self.with.opener.caller(&self.with.member.users)?;
        }
        // Copy the keys: they are slices of a larger buffer, which would live as long as the watch.
        request.key = Bytes::copy_from_slice(&request.key);
        request.range_end = Bytes::copy_from_slice(&request.range_end);
        let created = WatchResponse { created: true, ..WatchResponse::default() };
        let allowed =
            self.check(&request).and_then(|keys| self.reserve_memory(&keys).map(|()| keys));
        let keys = match allowed {
            Ok(keys) => keys,
            Err(cancel_reason) => {
                let refused =
                    WatchResponse { watch_id: -1, canceled: true, cancel_reason, ..created };
                return self.answer(refused, self.revision()).await;
            }
        };
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let revision = self.revision();
        let next = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        let number = self.with.member.watchers.number();
        let (is_live, last_sent_at) = (false, Instant::now());
        self.ids.insert(number, id);
        self.behind.insert(id);
        if request.progress_notify {
            let interval = self.with.member.config.clients.progress_interval;
            self.progress_due.get_or_insert(last_sent_at + interval);
        }
        let options = Options {
            no_put: request.filters.contains(&FilterType::Noput.into()),
            no_delete: request.filters.contains(&FilterType::Nodelete.into()),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
        };
        self.watches
            .insert(id, Box::new(Open { number, keys, options, next, is_live, last_sent_at }));
        self.with.member.metrics.watchers.add(1.0);
        self.with.member.metrics.slow_watchers.add(1.0);
        self.answer(WatchResponse { watch_id: id, ..created }, revision).await
    }

    /// Validates a new watch. Returns its keys, or the reason for cancelling it.
    fn check(&self, request: &WatchCreateRequest) -> Result<Keys, String> {
        if let Some(Refused(status)) = &self.with.refused {
            return Err(format_like_go(status));
        }
        let keys = Keys::new(request.key.clone(), request.range_end.clone());
        let keys = keys.ok_or("mvcc: watcher range is empty")?;
        let allowed = self.with.member.must_be_allowed_to_read(&self.with.opener, keys.range());
        allowed.map_err(|status| format_like_go(&status))?;
        if request.start_revision < 0 {
            return Err(Status::from(EtcdError::Compacted).message().to_owned());
        }
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        Ok(keys)
    }

    /// Reserves the memory of a new watch, or returns the reason for cancelling it.
    fn reserve_memory(&self, keys: &Keys) -> Result<(), String> {
        let Some(reservation) = &self.with.reservation else { return Ok(()) };
        let busy = |_| Status::from(EtcdError::TooManyRequests).message().to_owned();
        reservation.grow(bytes_of(keys)).map_err(busy)
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    async fn cancel(&mut self, watch_id: i64) -> SendResult {
        if !self.forget(watch_id) {
            return Ok(());
        }
        let canceled = WatchResponse { watch_id, canceled: true, ..WatchResponse::default() };
        self.answer(canceled, self.revision()).await
    }

    /// Removes a watch, and returns whether it existed.
    fn forget(&mut self, id: i64) -> bool {
        let Some(watch) = self.watches.remove(&id) else { return false };
        self.ids.remove(&watch.number);
        self.behind.remove(&id);
        if let Some(reservation) = &self.with.reservation {
            reservation.shrink(bytes_of(&watch.keys));
        }
        let member = &self.with.member;
        if watch.is_live {
            member.watchers.leave(&watch.keys, watch.number);
        } else {
            member.metrics.slow_watchers.add(-1.0);
        }
        member.metrics.watchers.add(-1.0);
        true
    }

    /// Sends the queued events, and a part of the history to each watch that is behind. Returns
    /// whether a watch is still behind.
    async fn send_queued(&mut self) -> Result<bool, End> {
        self.take_queued().await?;
        let behind: Vec<i64> = self.behind.iter().copied().collect();
        let (mut is_behind, revision) = (false, self.revision());
        for id in behind {
            let has_history = self.watches.get(&id).is_some_and(|watch| watch.next <= revision);
            is_behind |= self.read_history(id).await?;
            if has_history {
                yield_now().await;
            }
        }
        Ok(is_behind)
    }

    async fn take_queued(&mut self) -> SendResult {
        loop {
            let (events, left_out) = self.queue.take();
            let is_empty = events.is_empty();
            let mut by_watch: BTreeMap<u64, Vec<Arc<Event>>> = BTreeMap::new();
            for queued in events {
                by_watch.entry(queued.watch).or_default().push(queued.event);
            }
            for (number, events) in by_watch {
                // A cancelled watch gets no more events.
                let Some(id) = self.ids.get(&number).copied() else { continue };
                self.send_events(id, events.iter().map(|event| &**event)).await?;
            }
            if let Some(revision) = left_out {
                self.fall_behind(revision);
            }
            if is_empty {
                return Ok(());
            }
        }
    }

    /// Marks all watches as behind, so that they read the history from this revision on.
    fn fall_behind(&mut self, revision: i64) {
        let member = &self.with.member;
        for (id, watch) in self.watches.iter_mut().filter(|(_, watch)| watch.is_live) {
            self.behind.insert(*id);
            member.watchers.leave(&watch.keys, watch.number);
            member.metrics.slow_watchers.add(1.0);
            watch.is_live = false;
            watch.next = watch.next.max(revision);
        }
        self.queue.open();
    }

    /// Sends a part of the history, or cancels a watch whose events are compacted. Returns whether
    /// the watch is still behind.
    async fn read_history(&mut self, id: i64) -> Result<bool, End> {
        let Some(watch) = self.watches.get(&id) else { return Ok(false) };
        let member = Arc::clone(&self.with.member);
        let is_far = member.store.revision() - watch.next > NEAR_REVISIONS;
        let read = if is_far {
            member.store.events(watch.keys.range(), watch.next).map(|events| (events, None))
        } else {
            let (number, from, queue) = (watch.number, watch.next, Arc::clone(&self.queue));
            member.watchers.join(&watch.keys, Watch { number, from, queue })
        };
        match read {
            Ok((missed, joined)) => {
                if let Some(watch) = self.watches.get_mut(&id) {
                    watch.next = watch.next.max(missed.until + 1);
                    watch.is_live = joined.is_some();
                }
                if joined.is_some() {
                    self.behind.remove(&id);
                    member.metrics.slow_watchers.add(-1.0);
                }
                self.send_events(id, missed.events.iter()).await?;
                Ok(joined.is_none())
            }
            Err(error) => {
                self.forget(id);
                let mut ended =
                    WatchResponse { watch_id: id, canceled: true, ..Default::default() };
                if let RequestError::Compacted { compacted, .. } = error {
                    ended.compact_revision = compacted;
                } else {
                    ended.cancel_reason = error.to_string();
                }
                self.answer(ended, 0).await?;
                Ok(false)
            }
        }
    }

    /// Sends the events that pass the filters of a watch.
    async fn send_events(&mut self, id: i64, events: impl Iterator<Item = &Event>) -> SendResult {
        self.cancel_if_forbidden(id).await?;
        let Some(watch) = self.watches.get_mut(&id) else { return Ok(()) };
        let has_previous = watch.options.prev_kv;
        let wanted = events.filter(|event| watch.wants(event.kind));
        let events: Vec<_> = wanted.map(|event| protobuf::event(event, has_previous)).collect();
        let Some(last) = events.last().map(revision_of) else { return Ok(()) };
        watch.next = watch.next.max(last + 1);
        watch.last_sent_at = Instant::now();
        self.with.member.metrics.events.add(events.len() as u64);
        // A revision is not split, whatever its size, unless the client accepts fragments.
        let bytes_max = self.with.member.config.message_bytes_max();
        let allows_fragments = watch.options.fragment;
        for part in cut(events, |len, _, is_same| len > PART_BYTES && !is_same) {
            let revision = part.last().map_or(last, revision_of);
            let pieces = cut(part, |len, more, _| allows_fragments && len + more > bytes_max);
            let count = pieces.len();
            for (number, events) in (1..).zip(pieces) {
                let fragment = number < count;
                let response =
                    WatchResponse { watch_id: id, events, fragment, ..Default::default() };
                self.answer(response, revision).await?;
            }
        }
        Ok(())
    }

    /// Answers a progress request, unless a watch is behind. In that case the client has to ask
    /// again.
    async fn answer_progress(&mut self) -> SendResult {
        for _ in 0..PROGRESS_TRIES {
            let revision = self.with.member.watchers.catch_up();
            self.take_queued().await?;
            let is_up_to_date = |watch: &Open| watch.is_live && watch.next <= revision + 1;
            // `take_queued` may have sent newer events. Then the next try uses a newer revision.
            if !self.watches.is_empty() && self.watches.values().all(|watch| is_up_to_date(watch)) {
                self.watches.values_mut().for_each(|watch| watch.next = revision + 1);
                let note = WatchResponse { watch_id: -1, ..Default::default() };
                return self.answer(note, revision).await;
            }
        }
        Ok(())
    }

    /// Sends progress notifications to watches that requested them and had no event for a while.
    async fn schedule_progress(&mut self) -> SendResult {
        let revision = self.with.member.watchers.catch_up();
        self.take_queued().await?;
        let (now, interval) = (Instant::now(), self.with.member.config.clients.progress_interval);
        let mut quiet = Vec::new();
        for (id, watch) in &mut self.watches {
            if watch.options.progress_notify && now >= watch.last_sent_at + interval {
                watch.last_sent_at = now;
                if watch.is_live && watch.next <= revision + 1 {
                    watch.next = revision + 1;
                    quiet.push(*id);
                }
            }
        }
        let wanting = self.watches.values().filter(|watch| watch.options.progress_notify);
        self.progress_due = wanting.map(|watch| watch.last_sent_at + interval).min();
        for watch_id in quiet {
            self.answer(WatchResponse { watch_id, ..Default::default() }, revision).await?;
        }
        Ok(())
    }

    fn revision(&self) -> i64 {
        self.with.member.store.revision()
    }

    async fn answer(&self, response: WatchResponse, revision: i64) -> SendResult {
        let header = self.with.member.header(revision);
        let response = WatchResponse { header, ..response };
        send(&self.with.answers, response).await?;
        self.with.streamed.sent();
        Ok(())
    }
}

impl Drop for WatchStreamContext {
    fn drop(&mut self) {
        let ids: Vec<i64> = self.watches.keys().copied().collect();
        for id in ids {
            self.forget(id);
        }
        self.with.member.metrics.watch_streams.add(-1.0);
    }
}

impl Open {
    const fn wants(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.options.no_put,
            EventKind::Delete => !self.options.no_delete,
        }
    }
}

/// Queues a response. Small ones leave together, in one write; a large one waits until few others
/// are queued, which bounds the memory of a client that does not read.
async fn send(answers: &Answers, response: WatchResponse) -> SendResult {
    let is_small = response.encoded_len() <= SMALL_ANSWER_BYTES;
    let free = if is_small { 1 } else { ANSWERS_MAX - LARGE_ANSWERS_MAX + 1 };
    let mut permits = answers.reserve_many(free).await.map_err(|_| End::Gone)?;
    permits.next().ok_or(End::Gone)?.send(Ok(response));
    Ok(())
}

/// What a watch costs for as long as it lasts.
fn bytes_of(keys: &Keys) -> u64 {
    let (key, range_end) = keys.range();
    // The index shares the bytes of the range.
    WATCH_OVERHEAD_BYTES + 2 * (key.len() + range_end.len()) as u64
}

fn revision_of(event: &mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Splits events where `ends` returns true. Its arguments are the bytes of a part, those of the
/// next event, and whether both are of one revision.
fn cut(
    events: Vec<mvccpb::Event>,
    ends: impl Fn(usize, usize, bool) -> bool,
) -> Vec<Vec<mvccpb::Event>> {
    let (mut parts, mut part, mut bytes) = (Vec::new(), Vec::<mvccpb::Event>::new(), 0);
    for event in events {
        let len = event.encoded_len();
        let is_same = part.last().map(revision_of) == Some(revision_of(&event));
        if !part.is_empty() && ends(bytes, len, is_same) {
            parts.push(std::mem::take(&mut part));
            bytes = 0;
        }
        bytes += len;
        part.push(event);
    }
    parts.push(part);
    parts
}

/// Formats a status as Go does, because clients compare the text.
fn format_like_go(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// Responses that wait for the client to take them; later events wait in the event queue.
pub(crate) const ANSWERS_MAX: usize = 64;

/// The limit of those responses that are larger than [`SMALL_ANSWER_BYTES`].
const LARGE_ANSWERS_MAX: usize = 4;
const SMALL_ANSWER_BYTES: usize = 4 << 10;

/// What a watch costs beside its keys.
const WATCH_OVERHEAD_BYTES: u64 = 512;

/// A watch that is further behind reads the history without delaying the others.
const NEAR_REVISIONS: i64 = 1000;

/// How often the task tries to catch up with busy watches before it leaves a progress request
/// unanswered.
const PROGRESS_TRIES: usize = 4;

/// The size at which events are split into several responses. Many clients accept 4 MiB at most.
const PART_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn many_small_responses_wait_for_a_client_but_few_large_ones() {
        for (bytes, expected) in [(100, ANSWERS_MAX), (SMALL_ANSWER_BYTES, LARGE_ANSWERS_MAX)] {
            let (answers, _unread) = tokio::sync::mpsc::channel(ANSWERS_MAX);
            let response = WatchResponse { cancel_reason: "x".repeat(bytes), ..Default::default() };
            let queued = std::iter::from_fn(|| send(&answers, response.clone()).now_or_never());
            assert_eq!(queued.count(), expected, "responses of {bytes} bytes");
        }
    }
}
