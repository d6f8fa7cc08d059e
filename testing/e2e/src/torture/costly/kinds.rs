//! The careless clients, and the kinds of their requests.
//!
//! Sizes and counts vary over orders of magnitude, so that requests fall on both sides of each
//! limit of the members.

use std::iter::repeat_with;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use futures_util::{StreamExt as _, stream};
use raft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_api::etcdserverpb::request_op::Request;
use raft_api::etcdserverpb::watch_request::RequestUnion;
use raft_api::prost::Message;
use raft_api::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use tokio::time::Instant;

use super::keys::{ALL, OPS_MAX, Span, txn};
use super::wire::{Caller, Method};
use super::{MEMBERS, Run, signed, unsigned};
use crate::Client;
use crate::disk::Random;
use crate::torture::server::{GUEST, PASSWORD};
use crate::torture::stage::{linger, pass};

const CLIENTS: usize = 6;

type Act = for<'a> fn(&'a mut Turn<'_>) -> LocalBoxFuture<'a, ()>;

/// The name of each kind, and what a client does for it.
pub(super) const KINDS: &[(&str, Act)] = &[
    ("range, whole", |it| Box::pin(it.send(RANGE, |_| whole()))),
    ("range, sorted", |it| Box::pin(it.send(RANGE, Turn::sorted))),
    ("range, filtered", |it| Box::pin(it.send(RANGE, Turn::filtered))),
    ("range, old", |it| Box::pin(it.send(RANGE, Turn::old))),
    ("range, counted", |it| Box::pin(it.send(RANGE, Turn::counted))),
    ("range, streamed", |it| Box::pin(it.send(RANGE_STREAM, Turn::range))),
    ("txn, reading", |it| Box::pin(it.send(TXN, Turn::reading_txn))),
    ("txn, writing", |it| Box::pin(it.send(TXN, Turn::writing_txn))),
    ("txn, nested", |it| Box::pin(it.send(TXN, Turn::nested_txn))),
    ("txn, range compares", |it| Box::pin(it.send(TXN, Turn::comparing_txn))),
    ("txn, prev_kv", |it| Box::pin(it.send(TXN, Turn::replacing_txn))),
    ("txn, ignore_value", |it| Box::pin(it.send(TXN, Turn::touching_txn))),
    ("large puts", |it| Box::pin(it.put())),
    ("large deletion", |it| Box::pin(it.delete())),
    ("compaction", |it| Box::pin(it.compact())),
    ("watches, many", |it| Box::pin(it.watch_many())),
    ("watches, old", |it| Box::pin(it.watch_history())),
    ("watches, paused", |it| Box::pin(it.watch_slowly())),
    ("unread answers", |it| Box::pin(it.never_read())),
    ("abandoned calls", |it| Box::pin(it.give_up(|caller, time| caller.patience = time))),
    ("tiny deadlines", |it| Box::pin(it.give_up(|caller, time| caller.deadline = Some(time)))),
    ("lease, listed", |it| Box::pin(it.list_lease())),
    ("lease, revoked", |it| Box::pin(it.revoke_lease())),
    ("lease, expired", |it| Box::pin(it.expire_lease())),
    ("locks", |it| Box::pin(it.lock())),
    ("elections", |it| Box::pin(it.elect())),
    ("hash", |it| Box::pin(it.maintain(HASH, 4))),
    ("hash of keys", |it| Box::pin(it.maintain(HASH_KV, 4))),
    ("snapshot", |it| Box::pin(it.maintain(SNAPSHOT, 4))),
    ("defragment", |it| Box::pin(it.maintain(DEFRAGMENT, 4))),
    ("status", |it| Box::pin(it.maintain(STATUS, 256))),
    ("usage", |it| Box::pin(it.maintain(SPACE, 16))),
    ("top", |it| Box::pin(it.maintain(TOP, 16))),
    ("logins", |it| Box::pin(it.log_in())),
];

const RANGE: Method = Method("etcdserverpb.KV/Range", Some("kv/range"));
const RANGE_STREAM: Method = Method("etcdserverpb.KV/RangeStream", None);
const PUT: Method = Method("etcdserverpb.KV/Put", Some("kv/put"));
const DELETE: Method = Method("etcdserverpb.KV/DeleteRange", Some("kv/deleterange"));
const TXN: Method = Method("etcdserverpb.KV/Txn", Some("kv/txn"));
const COMPACT: Method = Method("etcdserverpb.KV/Compact", Some("kv/compaction"));
const WATCH: Method = Method("etcdserverpb.Watch/Watch", Some("watch"));
const REVOKE: Method = Method("etcdserverpb.Lease/LeaseRevoke", Some("lease/revoke"));
const RENEW: Method = Method("etcdserverpb.Lease/LeaseKeepAlive", Some("lease/keepalive"));
const TIME_TO_LIVE: Method = Method("etcdserverpb.Lease/LeaseTimeToLive", Some("lease/timetolive"));
const LEASES: Method = Method("etcdserverpb.Lease/LeaseLeases", Some("lease/leases"));
const LOCK: Method = Method("v3lockpb.Lock/Lock", Some("lock/lock"));
const UNLOCK: Method = Method("v3lockpb.Lock/Unlock", Some("lock/unlock"));
const CAMPAIGN: Method = Method("v3electionpb.Election/Campaign", Some("election/campaign"));
const PROCLAIM: Method = Method("v3electionpb.Election/Proclaim", Some("election/proclaim"));
const LEADER: Method = Method("v3electionpb.Election/Leader", Some("election/leader"));
const OBSERVE: Method = Method("v3electionpb.Election/Observe", Some("election/observe"));
const RESIGN: Method = Method("v3electionpb.Election/Resign", Some("election/resign"));
const HASH: Method = Method("etcdserverpb.Maintenance/Hash", Some("maintenance/hash"));
const HASH_KV: Method = Method("etcdserverpb.Maintenance/HashKV", Some("maintenance/hashkv"));
const SNAPSHOT: Method = Method("etcdserverpb.Maintenance/Snapshot", Some("maintenance/snapshot"));
const DEFRAGMENT: Method =
    Method("etcdserverpb.Maintenance/Defragment", Some("maintenance/defragment"));
const STATUS: Method = Method("etcdserverpb.Maintenance/Status", Some("maintenance/status"));
const SPACE: Method = Method("usagepb.Usage/Space", None);
const TOP: Method = Method("usagepb.Usage/Top", None);
const LOGIN: Method = Method("etcdserverpb.Auth/Authenticate", Some("auth/authenticate"));

/// The time to live of a lease, and the time for which a client watches.
const SHORT: Duration = Duration::from_secs(4);

/// One client while it sends the requests of one kind.
pub(super) struct Turn<'a> {
    run: &'a Run,
    kind: &'static str,
    random: Random,
    /// Makes the calls that only prepare the costly ones, and are not counted.
    root: Client,
}

/// Runs the clients. They first share all kinds among them, and then choose at random.
pub(super) async fn run(run: &Run) {
    let end = Instant::now() + run.plan.duration;
    let client = |number: usize| async move {
        let mut random = Random::new(run.plan.seed.wrapping_mul(1 << 16) + number as u64);
        let mut first = KINDS.iter().skip(number).step_by(CLIENTS);
        while first.len() > 0 || Instant::now() < end {
            let (kind, act) = first.next().unwrap_or_else(|| &KINDS[random.below(KINDS.len())]);
            linger(&mut random, 1_000).await;
            let root = run.root(random.below(MEMBERS));
            run.report().under_way.insert(number, kind);
            act(&mut Turn { run, kind, random: Random::new(random.next()), root }).await;
            run.report().under_way.remove(&number);
        }
    };
    join_all((0..CLIENTS).map(client)).await;
}

/// What the clients do.
impl<'a> Turn<'a> {
    fn caller(&mut self) -> Caller<'a> {
        Caller::new(self.run, self.kind, &mut self.random)
    }

    fn root_caller(&mut self) -> Caller<'a> {
        let mut caller = self.caller();
        caller.token = &self.run.tokens().root;
        caller
    }

    fn watcher(&mut self) -> Caller<'a> {
        let mut caller = self.caller();
        (caller.is_endless, caller.patience) = (true, SHORT);
        caller
    }

    async fn send<M: Message>(&mut self, method: Method, request: fn(&mut Self) -> M) {
        self.caller().repeat(self.up_to(4), method, &[request(self)]).await;
    }

    async fn maintain(&mut self, method: Method, calls_max: usize) {
        self.root_caller().repeat(self.up_to(calls_max), method, &[()]).await;
    }

    async fn put(&mut self) {
        let keys = &self.run.keys;
        let mut put = keys.put(&keys.large, self.random.below(keys.large.numbers.len()));
        put.prev_kv = self.random.chance(50);
        if self.random.chance(30) {
            // With gzip, this request is a thousandth of its value.
            put.value = vec![0; put.value.len()].into();
        }
        self.caller().repeat(self.up_to(64), PUT, &[put]).await;
    }

    async fn delete(&mut self) {
        let deletion = self.deletion().await;
        if self.random.chance(50) {
            self.caller().call(DELETE, deletion).await;
        } else {
            self.caller().call(TXN, txn([Request::RequestDeleteRange(deletion)])).await;
        }
    }

    async fn compact(&mut self) {
        let (revision, physical) = (self.old_revision() + 1, self.random.chance(50));
        self.run.compacted.fetch_max(revision, Ordering::Relaxed);
        self.root_caller().call(COMPACT, pb::CompactionRequest { revision, physical }).await;
    }

    async fn watch_many(&mut self) {
        let watches = self.narrow_watches(0);
        self.watcher().repeat(self.up_to(4), WATCH, &watches).await;
    }

    async fn watch_history(&mut self) {
        let start = self.old_revision();
        let mut watches = self.narrow_watches(start);
        watches.extend((0..self.up_to(8)).map(|_| self.watch(whole(), start)));
        self.watcher().repeat(1, WATCH, &watches).await;
    }

    /// Deletes many keys while their watchers do not read.
    async fn watch_slowly(&mut self) {
        let deletion = self.deletion().await;
        let watchers = join_all((0..self.up_to(32)).map(|_| {
            let (mut caller, watch) = (self.watcher(), self.watch(whole(), 0));
            (caller.pause, caller.patience) = (SHORT, SHORT + SHORT / 4);
            async move { caller.call(WATCH, watch).await }
        }));
        let deleting = async {
            pass(SHORT / 8).await;
            _ = self.root.delete_range(pb::DeleteRangeRequest { prev_kv: false, ..deletion }).await;
        };
        tokio::join!(watchers, deleting);
    }

    /// Leaves answers of several revisions unread, whose values the store then no longer needs.
    async fn never_read(&mut self) {
        let (run, mut readers) = (self.run, stream::FuturesUnordered::new());
        for _ in 0..self.up_to(8) {
            let mut caller = self.root_caller();
            // The readers of a long run stay until most values have been replaced.
            caller.patience = (run.plan.duration / 20).max(SHORT);
            caller.pause = 2 * caller.patience;
            let (calls, choice, range) = (self.up_to(4), self.random.below(5), self.range());
            readers.push(async move {
                match choice {
                    0 => caller.repeat(calls, SNAPSHOT, &[()]).await,
                    1 => caller.repeat(calls, RANGE_STREAM, &[whole()]).await,
                    2 => caller.repeat(calls, RANGE, &[whole()]).await,
                    3 => caller.repeat(calls, TXN, &[txn([Request::RequestRange(range)])]).await,
                    _ => caller.repeat(calls, RANGE, &[range]).await,
                }
            });
            let span = self.bulk();
            let replacing = async {
                pass(SHORT / 16).await;
                _ = run.keys.write(&self.root, &span).await;
                _ = run.compact(&self.root).await;
            };
            (&mut readers).take_until(replacing).count().await;
        }
        readers.count().await;
    }

    /// Repeats a request like a client whose time limit is too short for it.
    async fn give_up(&mut self, limit: fn(&mut Caller<'_>, Duration)) {
        let (mut caller, choice) = (self.root_caller(), self.random.below(5));
        let (range, reading, writing) = (self.sorted(), self.reading_txn(), self.writing_txn());
        for _ in 0..self.up_to(64) {
            let time = Duration::from_millis(self.up_to(64) as u64);
            // In JSON, a deadline ends with the first bytes of the answer.
            caller.patience = 4 * time;
            limit(&mut caller, time);
            match choice {
                0 => caller.call(TXN, reading.clone()).await,
                1 => caller.call(TXN, writing.clone()).await,
                2 => caller.call(HASH_KV, ()).await,
                _ => caller.call(RANGE, range.clone()).await,
            }
        }
    }

    async fn list_lease(&mut self) {
        let id = self.large_lease().await;
        let list = pb::LeaseTimeToLiveRequest { id, keys: true };
        self.caller().repeat(self.up_to(64), TIME_TO_LIVE, &[list]).await;
        let renewals = vec![pb::LeaseKeepAliveRequest { id }; self.up_to(256)];
        self.caller().repeat(1, RENEW, &renewals).await;
        self.root_caller().call(LEASES, ()).await;
    }

    async fn revoke_lease(&mut self) {
        let id = self.large_lease().await;
        self.caller().call(REVOKE, pb::LeaseRevokeRequest { id }).await;
    }

    async fn expire_lease(&mut self) {
        self.large_lease().await;
        pass(SHORT).await;
    }

    /// Attaches up to half of the small keys to a lease, which is not renewed afterwards.
    async fn large_lease(&mut self) -> i64 {
        let (keys, lease) = (&self.run.keys, self.leases(1).await[0]);
        let span = keys.small.some(keys.small.numbers.len() / 2 / self.up_to(8), &mut self.random);
        let caller = self.caller().in_bulk();
        let attach = |it| Request::RequestPut(pb::PutRequest { lease, ..keys.put(&span, it) });
        let attaching = stream::iter(span.chunks(OPS_MAX))
            .take_until(pass(8 * SHORT))
            .for_each_concurrent(16, |batch| caller.call(TXN, txn(batch.numbers.map(attach))));
        let renewing = async {
            loop {
                _ = self.root.keep_alive(lease).await;
                pass(SHORT / 8).await;
            }
        };
        tokio::select! {
            () = attaching => {}
            () = renewing => {}
        }
        lease
    }

    async fn leases(&mut self, count_max: usize) -> Vec<i64> {
        let count = self.up_to(count_max);
        let ids: Vec<i64> = (0..count).map(|_| (self.random.next() >> 1).cast_signed()).collect();
        let ttl = SHORT.as_secs().cast_signed();
        join_all(ids.iter().map(|&id| self.root.lease_grant(pb::LeaseGrantRequest { ttl, id })))
            .await;
        ids
    }

    async fn lock(&mut self) {
        let mut caller = self.caller();
        caller.patience = SHORT;
        // A careless name makes every small key an earlier holder of the lock.
        let (caller, name) = (&caller, if self.random.chance(25) { "k/100" } else { "k/lock" });
        let hold = |lease| async move {
            caller.call(LOCK, lock::LockRequest { name: name.into(), lease }).await;
            let key = format!("{name}/{lease:x}").into();
            caller.call(UNLOCK, lock::UnlockRequest { key }).await;
        };
        join_all(self.leases(128).await.into_iter().map(hold)).await;
    }

    async fn elect(&mut self) {
        let (leases, keys) = (self.leases(32).await, &self.run.keys);
        let (name, value) = (format!("k/election-{}", leases[0]), keys.put(&keys.medium, 0).value);
        let campaign = |lease| election::CampaignRequest {
            name: name.clone().into(),
            lease,
            value: value.clone(),
        };
        let leader = self.root.campaign(campaign(leases[0])).await.ok().and_then(|it| it.leader);
        let (caller, observer) = (self.caller(), self.watcher());
        let ask = [election::LeaderRequest { name: name.clone().into() }];
        let (observers, proclamations) = (self.up_to(64), self.up_to(64));
        let leading = async {
            caller.repeat(observers, LEADER, &ask).await;
            let news = election::ProclaimRequest { leader: leader.clone(), value: value.clone() };
            caller.repeat(proclamations, PROCLAIM, &[news]).await;
            caller.call(RESIGN, election::ResignRequest { leader }).await;
        };
        let rivals = join_all(leases[1..].iter().map(|it| caller.call(CAMPAIGN, campaign(*it))));
        tokio::join!(observer.repeat(observers, OBSERVE, &ask), rivals, leading);
    }

    async fn log_in(&mut self) {
        let password = if self.random.chance(75) { PASSWORD } else { "outdated" };
        let login = pb::AuthenticateRequest { name: GUEST.into(), password: password.into() };
        self.caller().repeat(self.up_to(128), LOGIN, &[login]).await;
    }
}

fn whole() -> pb::RangeRequest {
    let [key, range_end] = ALL.map(Into::into);
    pb::RangeRequest { key, range_end, ..Default::default() }
}

/// What the clients ask for.
impl<'a> Turn<'a> {
    /// The maximum, halved a random number of times, and at least 1.
    fn up_to(&mut self, max: usize) -> usize {
        // The smaller of two draws favours the large counts.
        let mut halvings = || self.random.below(max.ilog2() as usize + 1);
        max >> halvings().min(halvings())
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.below(choices.len())]
    }

    fn size(&mut self) -> &'a Span {
        self.one_of(&self.run.keys.spans())
    }

    fn span(&mut self) -> Span {
        let all = self.size();
        all.some(self.up_to(all.numbers.len()), &mut self.random)
    }

    /// Between a sixteenth and half of the keys of one size.
    fn bulk(&mut self) -> Span {
        let all = self.size();
        all.some(all.numbers.len() / self.one_of(&[2, 4, 8, 16]), &mut self.random)
    }

    /// Waits a while for the keys of earlier deletions, so that the store stays near its size.
    async fn deletion(&mut self) -> pb::DeleteRangeRequest {
        let end = Instant::now() + 8 * SHORT;
        while !self.run.is_stocked.swap(false, Ordering::Relaxed) && Instant::now() < end {
            pass(SHORT / 40).await;
        }
        let pb::RangeRequest { key, range_end, .. } = self.bulk().range();
        pb::DeleteRangeRequest { key, range_end, prev_kv: true }
    }

    fn old_revision(&mut self) -> i64 {
        let oldest = self.run.compacted.load(Ordering::Relaxed);
        let kept = unsigned(self.run.revision.load(Ordering::Relaxed) - oldest);
        oldest + signed(self.random.below(kept.max(1)))
    }

    fn range(&mut self) -> pb::RangeRequest {
        let keys = if self.random.chance(25) { whole() } else { self.span().range() };
        pb::RangeRequest {
            limit: self.one_of(&[0, 0, 1, 500]),
            keys_only: self.random.chance(25),
            serializable: self.random.chance(50),
            ..keys
        }
    }

    fn sorted(&mut self) -> pb::RangeRequest {
        use SortTarget::{Create, Key, Mod, Value, Version};
        let sort_order = self.one_of(&[SortOrder::Ascend, SortOrder::Descend]).into();
        let sort_target = self.one_of(&[Key, Version, Create, Mod, Value]).into();
        pb::RangeRequest { sort_order, sort_target, ..self.range() }
    }

    fn filtered(&mut self) -> pb::RangeRequest {
        let (mut range, revision) = (self.range(), self.old_revision());
        match self.random.below(4) {
            0 => range.min_mod_revision = revision,
            1 => range.max_mod_revision = revision,
            2 => range.min_create_revision = revision,
            _ => range.max_create_revision = revision,
        }
        range
    }

    fn old(&mut self) -> pb::RangeRequest {
        pb::RangeRequest { revision: self.old_revision(), ..self.range() }
    }

    fn counted(&mut self) -> pb::RangeRequest {
        let range = if self.random.chance(50) { self.old() } else { self.filtered() };
        pb::RangeRequest { count_only: true, ..range }
    }

    /// Copies of one range. Different ones would nearly always include one that passes a limit.
    fn ranges(&mut self, count_max: usize) -> Vec<Request> {
        let kinds = [Self::range, Self::sorted, Self::filtered, Self::old, Self::counted];
        let range = self.one_of(&kinds)(self);
        vec![Request::RequestRange(range); self.up_to(count_max)]
    }

    fn small_put(&self) -> Request {
        Request::RequestPut(self.run.keys.put(&self.run.keys.small, 0))
    }

    fn reading_txn(&mut self) -> pb::TxnRequest {
        txn(self.ranges(OPS_MAX))
    }

    fn writing_txn(&mut self) -> pb::TxnRequest {
        let mut steps = self.ranges(OPS_MAX - 1);
        steps.insert(self.random.below(steps.len() + 1), self.small_put());
        txn(steps)
    }

    /// The limit of operations counts the sum of the levels, but their product is executed.
    fn nested_txn(&mut self) -> pb::TxnRequest {
        let mut steps = self.ranges(32);
        for count_max in [16, 4] {
            steps = vec![Request::RequestTxn(txn(steps)); self.up_to(count_max)];
        }
        txn(steps.into_iter().chain(self.random.chance(50).then(|| self.small_put())))
    }

    /// The comparisons hold, so that a member has to look at each of their keys.
    fn comparing_txn(&mut self) -> pb::TxnRequest {
        let pb::RangeRequest { key, range_end, .. } = self.range();
        let (target, operand) = if self.random.chance(50) {
            (CompareTarget::Mod, TargetUnion::ModRevision(-1))
        } else {
            (CompareTarget::Value, TargetUnion::Value("other".into()))
        };
        let (result, target) = (CompareResult::NotEqual.into(), target.into());
        let compare = pb::Compare { result, target, key, range_end, target_union: Some(operand) };
        let compare = vec![compare; self.up_to(OPS_MAX)];
        pb::TxnRequest { compare, ..txn(self.random.chance(75).then(|| self.small_put())) }
    }

    fn replacing_txn(&mut self) -> pb::TxnRequest {
        let (keys, all) = (&self.run.keys, self.size());
        let put = |it| Request::RequestPut(pb::PutRequest { prev_kv: true, ..keys.put(all, it) });
        txn(all.some(all.batch_len(), &mut self.random).numbers.map(put))
    }

    /// A short request that makes a new version of many values.
    fn touching_txn(&mut self) -> pb::TxnRequest {
        let (all, prev_kv) = (self.size(), self.random.chance(50));
        let put = |it| pb::PutRequest {
            key: all.key(it),
            prev_kv,
            ignore_value: true,
            ..Default::default()
        };
        txn(all
            .some(self.up_to(OPS_MAX), &mut self.random)
            .numbers
            .map(put)
            .map(Request::RequestPut))
    }

    fn narrow_watches(&mut self, start_revision: i64) -> Vec<pb::WatchRequest> {
        let count = self.up_to(4096);
        let watch = || {
            let keys = self.run.keys.small.some(self.up_to(16), &mut self.random);
            self.watch(keys.range(), start_revision)
        };
        repeat_with(watch).take(count).collect()
    }

    fn watch(&mut self, keys: pb::RangeRequest, start_revision: i64) -> pb::WatchRequest {
        let request = pb::WatchCreateRequest {
            key: keys.key,
            range_end: keys.range_end,
            start_revision,
            prev_kv: self.random.chance(80),
            fragment: self.random.chance(30),
            ..Default::default()
        };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) }
    }
}
