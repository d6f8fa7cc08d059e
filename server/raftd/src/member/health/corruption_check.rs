//! Compares this member's data with that of the others, and stops serving if it's wrong.
//!
//! The members compare in rounds. The leader starts one by hashing its store at its latest
//! revision. Each follower then hashes its own store at that revision, so writes can go on, and a
//! follower that lags just takes part later. Every member polls the hashes of the others over the
//! peer port, and [`Comparison`] decides.
//!
//! * A member that has compacted in the meantime has another [`Point`], and counts for neither
//!   side. The same goes for a member that is down or runs a release without these rounds.
//! * The hash covers the IDs of large values instead of their bytes, so it reads no value file.
//! * A dispute is stored in a marker, because the other side may be down after a restart. It ends
//!   when a round has a majority. A snapshot from the leader doesn't end it, because the leader's
//!   data may be disputed too.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use raft_api::prost::{self, Message};
use raft_api::tonic::Status;
use raft_core::{Comparison, Verdict};
use raft_runtime::{Consistency, NodeId};
use raftd_store::{KeysHash, Large};
use tokio::time::{Instant, sleep, timeout};

use crate::member::LocalMember;
use crate::store::protobuf::unanswered;
use crate::store::turns::Work;

/// The topic under which a member serves its latest [`Hashed`].
const TOPIC: &str = "raftd-hash";

/// The time between two rounds is at least this many times as long as a hash takes.
const SHARE: u32 = 100;

/// How often a member polls its peers in the shortest time between two rounds.
const POLLS_PER_ROUND: u32 = 10;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// What a hash covers. Only hashes of the same point are compared.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[prost(prost_path = "prost")]
struct Point {
    /// A random number that the leader draws for each round.
    #[prost(fixed64, tag = "1")]
    round: u64,
    #[prost(int64, tag = "2")]
    revision: i64,
    #[prost(int64, tag = "3")]
    compacted: i64,
}

/// A member's part in a round.
#[derive(Clone, Copy, Message)]
#[prost(prost_path = "prost")]
struct Hashed {
    #[prost(message, required, tag = "1")]
    point: Point,
    #[prost(uint64, tag = "2")]
    hash: u64,
}

/// Stands for the hash of a store that lacks a revision which the leader has. Real hashes have 32
/// bits.
const NO_SUCH_REVISION: u64 = u64::MAX;

/// Takes part in the rounds for as long as the member runs.
pub(crate) async fn compare_data(member: Arc<LocalMember>) {
    let latest: Mutex<Option<Hashed>> = Mutex::default();
    let mut requests = member.raft.serve_topic(TOPIC);
    let serve = async {
        while let Some(request) = requests.next().await {
            let hashed = *latest.lock();
            if let Some(hashed) = hashed {
                request.respond(hashed.encode_to_vec());
            }
        }
    };
    tokio::select! {
        () = serve => {}
        never = take_part(&member, &latest) => match never {},
    }
}

async fn take_part(member: &LocalMember, latest: &Mutex<Option<Hashed>>) -> Infallible {
    let (me, interval) = (member.raft.id(), member.config.comparison_interval);
    let (mut next_round_at, mut stopped_in) = (Instant::now(), None);
    member.metrics.differing_peers.set_count(member.disputed.is_set().into());
    // After a recovery, only the marker is left, and the node has to be told again.
    while member.corrupt.is_set() && !member.raft.is_proven_wrong() {
        if member.catch_up.once.is_set() {
            member.raft.report_wrong_state();
        }
        sleep(member.config.heartbeat_interval).await;
    }
    loop {
        sleep(member.config.heartbeat_interval.max(interval / POLLS_PER_ROUND)).await;
        let membership = member.raft.metrics().status().membership;
        let peers: Vec<_> = membership.members().keys().copied().filter(|it| *it != me).collect();
        // Without a leader, the members that respond may be a quorum of another lineage.
        let Some(leader) = member.raft.leader() else { continue };
        let mut all = ask(member, &peers).await;
        let own_round = latest.lock().map(|hashed| hashed.point.round);
        // A member that is left alone is its own majority, but it takes a round to find that out.
        let needs_rounds = !peers.is_empty() || member.disputed.is_set();
        let began = Instant::now();
        let hashed = match all.get(&leader) {
            Some(Hashed { point, .. }) if Some(point.round) != own_round => {
                follow_round(member, *point).await
            }
            None if leader == me && began >= next_round_at && needs_rounds => {
                start_round(member).await
            }
            Some(_) | None => None,
        };
        if hashed.is_some() {
            next_round_at = began + interval.max(SHARE * began.elapsed());
            *latest.lock() = hashed;
        }
        all.extend(latest.lock().map(|own| (me, own)));
        let round = all.get(&me).map(|own| own.point.round);
        let is_complete = all.values().all(|hashed| Some(hashed.point.round) == round);
        let by_member =
            all.into_iter().map(|(node, it)| (node, vec![(it.point, it.hash)])).collect();
        let comparison = Comparison::of(me, &membership, &by_member);
        report_differences(member, &comparison, is_complete);
        // If an operator accepts this member's data, only a later round stops it again.
        if comparison.verdict == Verdict::Wrong && stopped_in != round {
            stopped_in = round;
            // `raftd recover` starts a new log, and only this marker tells it about the state.
            member.corrupt.set(true).await;
            member.raft.report_wrong_state();
        }
        // This comes last, so that a crash can't leave wrong data with neither marker.
        let is_disputed = comparison.verdict == Verdict::Disputed;
        if comparison.verdict != Verdict::Undecided && is_disputed != member.disputed.is_set() {
            member.disputed.set(is_disputed).await;
        }
    }
}

/// Returns the latest hashes of the peers that respond.
async fn ask(member: &LocalMember, peers: &[NodeId]) -> BTreeMap<NodeId, Hashed> {
    let raft = &member.raft.with_timeout(2 * member.config.election_timeout);
    let responses = peers.iter().map(|peer| async move {
        let response = raft.ask_member(*peer, TOPIC).await.ok()?;
        Some((*peer, Hashed::decode(response).ok()?))
    });
    join_all(responses).await.into_iter().flatten().collect()
}

async fn start_round(member: &LocalMember) -> Option<Hashed> {
    hash_for(member, getrandom::u64().ok()?, 0).await
}

async fn follow_round(member: &LocalMember, point: Point) -> Option<Hashed> {
    // Afterward, this member has applied every entry that the leader's hash covers.
    member.raft.barrier(Consistency::Linearizable).await.ok()?;
    if member.store.revision() < point.revision {
        return Some(Hashed { point, hash: NO_SUCH_REVISION });
    }
    hash_for(member, point.round, point.revision).await
}

async fn hash_for(member: &LocalMember, round: u64, revision: i64) -> Option<Hashed> {
    let KeysHash { hash, revision, compacted } = hash(member, revision, Large::Ids).await.ok()?;
    Some(Hashed { point: Point { round, revision, compacted }, hash: hash.into() })
}

/// A difference is reported until a round is complete, which means that all members that respond
/// have taken part in it. A dispute is reported until it's settled, even if the other side is down.
fn report_differences(member: &LocalMember, comparison: &Comparison, is_complete: bool) {
    let Comparison { verdict, differing, .. } = comparison;
    let gauge = &member.metrics.differing_peers;
    if !differing.is_empty() && gauge.value() == 0.0 && *verdict != Verdict::Wrong {
        let members: Vec<_> = differing.iter().map(|node| format!("{:x}", node.get())).collect();
        tracing::error!(
            members = members.join(" "),
            "another member's data differs from this member's; see \
             docs/server/repair.md#diverged-data"
        );
    }
    if !differing.is_empty() || is_complete {
        gauge.set_count((differing.len() as u64).max(member.disputed.is_set().into()));
    }
}

/// Hashes the keys and their history up to a revision, on a thread for blocking work; 0 is the
/// newest one.
pub(crate) async fn hash(
    member: &LocalMember,
    revision: i64,
    large: Large,
) -> Result<KeysHash, Status> {
    let (began, store, done) = (Instant::now(), member.store.clone(), Arc::new(AtomicU64::new(0)));
    let counted = Arc::clone(&done);
    let mut hashing = pin!(member.turns.run(None, Work::Hash, move |stop: &AtomicBool| {
        let stops = || {
            counted.store(counted.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
            stop.load(Ordering::Relaxed)
        };
        store.read_hash(revision, large, &stops).map_err(unanswered)
    }));
    loop {
        if let Ok(hashed) = timeout(PROGRESS_INTERVAL, &mut hashing).await {
            member.metrics.hash_seconds.observe_duration(began.elapsed());
            return hashed;
        }
        tracing::info!(versions = done.load(Ordering::Relaxed), "hashing the store");
    }
}
