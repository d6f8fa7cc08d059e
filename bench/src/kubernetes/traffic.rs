//! The calls of three API servers, each of which has one member and a connection for each resource.
//!
//! * Half of the updates go to pods and half to the leases of nodes. Each compares the revision.
//! * Every tenth update of a pod also creates an event, which has a lease of the store.
//! * Each server watches pods and leases with their previous values, and asks for progress.
//! * Each second, one reads a page of pods and streams those of a namespace.
//! * The history is compacted every 15 seconds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raft_api::etcdserverpb::kv_client::KvClient;
use raft_api::etcdserverpb::lease_client::LeaseClient;
use raft_api::etcdserverpb::request_op::Request as Op;
use raft_api::etcdserverpb::watch_client::WatchClient;
use raft_api::etcdserverpb::watch_request::RequestUnion;
use raft_api::etcdserverpb::{
    CompactionRequest, Compare, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchProgressRequest, WatchRequest,
};
use raft_api::tonic::Status;
use raft_api::tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use raft_api::tonic::transport::Channel;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, sleep_until};

use crate::clock::now;
use crate::histogram::Histogram;
use crate::members::Members;
use crate::payloads::{Values, random};

const WORKERS: u32 = 100;
const NODES: u32 = 5000;
const NAMESPACES: u32 = 200;

/// The prefix and the bytes of pods, the leases of nodes, and events.
const RESOURCES: [(&str, usize); 3] =
    [("/registry/pods/", 16_000), ("/registry/leases/", 500), ("/registry/events/", 700)];

/// The watches have this long for their last events.
const EVENTS_TIME_MAX: Duration = Duration::from_mins(1);

pub(super) struct Traffic {
    shared: Arc<Shared>,
    workers: Vec<Worker>,
    /// Watches, lists and compactions, which end only with an error.
    background: JoinSet<Result<(), Status>>,
}

struct Shared {
    /// For each resource, the connections of the three servers.
    channels: Vec<Vec<Channel>>,
    values: Values,
    lease: i64,
    newest: AtomicI64,
    events: AtomicU64,
}

/// It updates objects of its own, one after the other.
struct Worker {
    number: u32,
    /// The revisions of its pods and of its leases.
    revisions: [Vec<i64>; 2],
    random: u64,
}

impl Traffic {
    /// Creates all objects, and begins to watch them.
    pub(super) async fn start(members: &Members, pods: u32, is_random: bool) -> io::Result<Self> {
        let mut channels = vec![Vec::new(); RESOURCES.len()];
        for of_resource in &mut channels {
            for place in 0..members.clients.len() {
                of_resource.push(members.channel(place).await?);
            }
        }
        let mut leases = LeaseClient::new(channels[2][0].clone());
        let granted = leases.lease_grant(LeaseGrantRequest { ttl: 3660, id: 0 }).await;
        let lease = granted.map_err(io::Error::other)?.get_ref().id;
        let values = if is_random { Values::random() } else { Values::text() };
        let (newest, events) = Default::default();
        let shared = Arc::new(Shared { channels, values, lease, newest, events });
        let creating = (0..WORKERS).map(|number| Worker::create(number, pods, Arc::clone(&shared)));
        let workers = creating.collect::<JoinSet<_>>().join_all().await.into_iter();
        let workers = workers.collect::<Result<_, _>>().map_err(io::Error::other)?;
        let mut background = JoinSet::new();
        let after = shared.newest.load(Ordering::Relaxed);
        for (resource, place) in [0, 1].into_iter().flat_map(|it| [0, 1, 2].map(|at| (it, at))) {
            background.spawn(Arc::clone(&shared).watch(resource, place, after));
        }
        background.spawn(Arc::clone(&shared).list());
        background.spawn(Arc::clone(&shared).compact());
        Ok(Self { shared, workers, background })
    }

    /// Updates at this rate, or with zero as fast as possible, and waits until every watch has
    /// every event. A latency counts from the due time.
    pub(super) async fn run(&mut self, rate: u32, span: Duration) -> io::Result<Histogram> {
        let running = self.workers.drain(..).map(|it| it.run(Arc::clone(&self.shared), rate, span));
        let mut times = Histogram::default();
        for ended in running.collect::<JoinSet<_>>().join_all().await {
            let (worker, own) = ended.map_err(io::Error::other)?;
            self.workers.push(worker);
            times.add(&own);
        }
        let (began, expected) = (now(), 3 * times.count());
        loop {
            if let Some(ended) = self.background.try_join_next() {
                return Err(io::Error::other(format!("a watch or a list has ended: {ended:?}")));
            }
            let events = self.shared.events.load(Ordering::Relaxed);
            if events == expected {
                self.shared.events.store(0, Ordering::Relaxed);
                return Ok(times);
            } else if began.elapsed() > EVENTS_TIME_MAX {
                return Err(io::Error::other(format!("{events} of {expected} events have come")));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

impl Worker {
    async fn create(number: u32, pods: u32, shared: Arc<Shared>) -> Result<Self, Status> {
        let revisions = [pods, NODES].map(|count| vec![0; (count / WORKERS) as usize]);
        let mut worker = Self { number, revisions, random: u64::from(number) + 1 };
        for resource in 0..2 {
            for own in 0..worker.revisions[resource].len() {
                worker.update(&shared, resource, own).await?;
            }
        }
        Ok(worker)
    }

    async fn run(
        mut self,
        shared: Arc<Shared>,
        rate: u32,
        span: Duration,
    ) -> Result<(Self, Histogram), Status> {
        let (began, mut times) = (now(), Histogram::default());
        for turn in (self.number..).step_by(WORKERS as usize) {
            let offset = Duration::from_secs(turn.into()).checked_div(rate);
            let due = offset.map_or_else(now, |offset| began + offset);
            if due.max(now()) >= began + span {
                break;
            } else if offset.is_some() {
                sleep_until(due.into()).await;
            }
            let resource = self.draw(2);
            let own = self.draw(self.revisions[resource].len());
            self.update(&shared, resource, own).await?;
            times.record(due.elapsed());
            if resource == 0 && self.draw(10) == 0 {
                let object = self.draw(1 << 30);
                shared.write(2, object, 0, &mut self.random).await?;
            }
        }
        Ok((self, times))
    }

    fn draw(&mut self, count: usize) -> usize {
        usize::try_from(random(&mut self.random) % count as u64).unwrap_or(0)
    }

    async fn update(&mut self, shared: &Shared, resource: usize, own: usize) -> Result<(), Status> {
        let object = own * WORKERS as usize + self.number as usize;
        let revision = &mut self.revisions[resource][own];
        let written = shared.write(resource, object, *revision, &mut self.random).await?;
        *revision = written.ok_or_else(|| Status::aborted("an object has another revision"))?;
        Ok(())
    }
}

impl Shared {
    fn kv(&self, resource: usize, place: usize) -> KvClient<Channel> {
        KvClient::new(self.channels[resource][place % 3].clone()).max_decoding_message_size(1 << 30)
    }

    /// Writes an object if it has this revision, and returns the new one.
    async fn write(
        &self,
        resource: usize,
        object: usize,
        revision: i64,
        random: &mut u64,
    ) -> Result<Option<i64>, Status> {
        let ((prefix, bytes), namespace) = (RESOURCES[resource], object % NAMESPACES as usize);
        let name = (object as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let key = Bytes::from(format!("{prefix}ns-{namespace:03}/object-{name:016x}"));
        let compare = Compare {
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        };
        let (value, lease) = (self.values.take(bytes, random), [0, 0, self.lease][resource]);
        let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
        let get = RangeRequest { key, ..RangeRequest::default() };
        let [success, failure] = [Op::RequestPut(put), Op::RequestRange(get)]
            .map(|request| vec![RequestOp { request: Some(request) }]);
        let txn = TxnRequest { compare: vec![compare], success, failure };
        let answer = self.kv(resource, object).txn(txn).await?.into_inner();
        let revision = answer.header.map_or(0, |it| it.revision);
        self.newest.fetch_max(revision, Ordering::Relaxed);
        Ok(answer.succeeded.then_some(revision))
    }

    async fn watch(
        self: Arc<Self>,
        resource: usize,
        place: usize,
        after: i64,
    ) -> Result<(), Status> {
        let RangeRequest { key, range_end, .. } = below(RESOURCES[resource].0);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision: after + 1,
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let (requests, receiver) = mpsc::channel(4);
        let send = |request| drop(requests.try_send(WatchRequest { request_union: Some(request) }));
        send(RequestUnion::CreateRequest(create));
        let client = WatchClient::new(self.channels[resource][place].clone());
        let mut client = client.max_decoding_message_size(1 << 30);
        let mut responses = client.watch(ReceiverStream::new(receiver)).await?.into_inner();
        let mut seconds = interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                _ = seconds.tick() => send(RequestUnion::ProgressRequest(WatchProgressRequest {})),
                response = responses.message() => {
                    let response = response?.filter(|it| !it.canceled);
                    let events = response.ok_or_else(|| Status::aborted("it was canceled"))?.events;
                    self.events.fetch_add(events.len() as u64, Ordering::Relaxed);
                }
            }
        }
    }

    async fn list(self: Arc<Self>) -> Result<(), Status> {
        let (mut seconds, prefix) = (interval(Duration::from_secs(1)), RESOURCES[0].0);
        for round in 0.. {
            seconds.tick().await;
            let mut kv = self.kv(0, round);
            kv.range(RangeRequest { limit: 500, ..below(prefix) }).await?;
            let namespace = below(&format!("{prefix}ns-{:03}/", round % NAMESPACES as usize));
            let mut parts = kv.range_stream(namespace).await?.into_inner();
            while parts.message().await?.is_some() {}
        }
        Ok(())
    }

    async fn compact(self: Arc<Self>) -> Result<(), Status> {
        let mut compacted = 0;
        loop {
            let revision = self.newest.load(Ordering::Relaxed);
            sleep(Duration::from_secs(15)).await;
            if std::mem::replace(&mut compacted, revision) < revision {
                self.kv(1, 0).compact(CompactionRequest { revision, physical: false }).await?;
            }
        }
    }
}

/// All keys with this prefix, which ends with a slash.
fn below(prefix: &str) -> RangeRequest {
    let range_end = format!("{}0", prefix.trim_end_matches('/')).into();
    RangeRequest { key: prefix.to_owned().into(), range_end, ..RangeRequest::default() }
}
