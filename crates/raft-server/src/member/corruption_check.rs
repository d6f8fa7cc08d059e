//! Compares the data of the members, and raises the alarm CORRUPT where it differs.
//!
//! * Members that applied the same entries have the same hash at the same revision. Each member
//!   compares its own data with that of the others and decides only about itself, so the alarm is
//!   raised by the member whose data is wrong.
//! * Members that do not answer, or are a little behind, count for neither side.
//! * A member with the alarm serves no data and no backup, does not lead and is not ready. It keeps
//!   the alarm, also over a restart, until it is disarmed or the data directory is replaced.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use raft_api::etcdserverpb::HashKvRequest;
use raft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_api::tonic::{Request, Status};
use raft_kv::KeysHash;
use tokio::time::{Instant, sleep, timeout};

use crate::auth::TOKEN;
use crate::member::Member;
use crate::member::peer_client::connect;
use crate::store::protobuf;
use crate::store::turns::Work;

impl Member {
    /// Raises or disarms the alarm of this member.
    pub(crate) async fn set_corrupt(&self, is_corrupt: bool) {
        self.raft.avoid_leading(is_corrupt);
        self.corrupt.set(is_corrupt).await;
    }
}

/// Compares the data of the members at the configured times.
pub(crate) async fn compare_data(member: Arc<Member>) {
    let checks = member.config.checks;
    if member.corrupt.is_set() {
        tracing::error!(
            "this member found earlier that its data differs from that of the others, so it serves \
             no data: move its data directory away, start it with an empty one and run raftctl \
             member readmit; if it is the only member, keep the directory, and recover from \
             another one or restore a backup"
        );
    }
    member.catch_up.since_start.wait().await;
    if checks.at_start {
        for _ in 0..START_ATTEMPTS_MAX {
            if compare(&member).await {
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
    while let Some(interval) = checks.interval {
        sleep(interval).await;
        compare(&member).await;
    }
}

/// Compares the data once. Returns `false` if too few members answered for a result.
async fn compare(member: &Arc<Member>) -> bool {
    let Ok(own) = hash(member, 0).await else { return false };
    let token = match member.users.token_of_root().await {
        Ok(token) => token,
        Err(error) => {
            tracing::warn!(%error, "cannot compare the data of the members");
            return false;
        }
    };
    let membership = member.raft.metrics().status().membership;
    let others = membership.members().keys().filter(|node| **node != member.raft.id());
    let mut hashes = Vec::new();
    for other in others {
        let response =
            timeout(HASH_TIME_MAX, hash_of(member, other.get(), own, token.clone())).await;
        hashes.push((other.get(), response.ok().flatten()));
    }
    let votes: Vec<Option<u32>> = hashes.iter().map(|(_, hash)| *hash).collect();
    let is_other = |hash: &Option<u32>| hash.is_some_and(|hash| hash != own.hash);
    let different = hashes.iter().filter(|(_, hash)| is_other(hash));
    let members: Vec<String> = different.map(|(id, _)| format!("{id:x}")).collect();
    let (revision, members) = (own.revision, members.join(" "));
    match compare_hashes(own.hash, &votes) {
        HashComparison::Equal => return true,
        HashComparison::Unknown if members.is_empty() => return false,
        HashComparison::Unknown => {
            tracing::warn!(
                revision,
                members,
                "the data of some members differs from that of this one; more members have to \
                 answer to find out which is wrong"
            );
            return false;
        }
        HashComparison::Right => {
            tracing::error!(
                revision,
                members,
                "the data of other members differs from that of the majority"
            );
        }
        HashComparison::Wrong => {
            member.set_corrupt(true).await;
            tracing::error!(
                revision,
                members,
                "the data of this member differs from that of the majority, so it serves no \
                 data: move its data directory away, start it with an empty one and run raftctl \
                 member readmit"
            );
        }
        HashComparison::Undecided => {
            member.set_corrupt(true).await;
            tracing::error!(
                revision,
                members,
                "the data of the members differs and no majority agrees, so this member serves no \
                 data: run raftctl alarm disarm at each member to save its backup, and compare \
                 the backups before removing a member"
            );
        }
    }
    true
}

/// Hashes the keys and their history up to a revision, on a thread for blocking work; 0 is the
/// newest one.
pub(crate) async fn hash(member: &Member, revision: i64) -> Result<KeysHash, Status> {
    let (began, store) = (Instant::now(), member.store.clone());
    let hashed = member.turns.run(None, Work::Hash, move |_| Ok(store.hash(revision))).await;
    member.metrics.hash_seconds.observe_duration(began.elapsed());
    hashed?.map_err(|error| protobuf::refused(&error))
}

/// Asks another member for its hash at the revision of `own`. Returns `None` if it has not reached
/// that revision, was compacted at another one, or if another server answers at its URLs.
async fn hash_of(
    member: &Member,
    id: u64,
    own: KeysHash,
    token: Option<HeaderValue>,
) -> Option<u32> {
    for url in member.announced.get(id)?.client_urls {
        let Ok(channel) = connect(url, &member.config.ports.others).await else { continue };
        let mut request = Request::new(HashKvRequest { revision: own.revision });
        if let Some(token) = token.clone() {
            request.metadata_mut().as_mut().insert(TOKEN, token);
        }
        let Ok(answer) = MaintenanceClient::new(channel).hash_kv(request).await else { continue };
        let answer = answer.into_inner();
        let is_itself = answer
            .header
            .is_some_and(|header| (header.cluster_id, header.member_id) == (member.cluster_id, id));
        if is_itself && answer.compact_revision == own.compacted {
            return Some(answer.hash);
        }
    }
    None
}

/// The result of comparing a member's hash with those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HashComparison {
    Equal,
    /// Too few members answered.
    Unknown,
    /// Some members differ, and the majority agrees with this one.
    Right,
    /// The majority agrees on another hash than this member has.
    Wrong,
    /// All answered, and no majority has the same hash.
    Undecided,
}

/// Compares this member's hash with those of all others; `None` stands for a member that did not
/// answer.
fn compare_hashes(own: u32, others: &[Option<u32>]) -> HashComparison {
    let members = others.len() + 1;
    let with = |hash: u32| others.iter().filter(|other| **other == Some(hash)).count();
    let is_majority = |count: usize| 2 * count > members;
    let has_all = others.iter().all(Option::is_some);
    let differs = others.iter().flatten().any(|other| *other != own);
    if !differs {
        return if has_all { HashComparison::Equal } else { HashComparison::Unknown };
    }
    if is_majority(with(own) + 1) {
        HashComparison::Right
    } else if others.iter().flatten().any(|other| is_majority(with(*other))) {
        HashComparison::Wrong
    } else if has_all {
        HashComparison::Undecided
    } else {
        HashComparison::Unknown
    }
}

/// The limit of attempts for the comparison after the start.
const START_ATTEMPTS_MAX: usize = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The time limit for the hash of another member, which takes long for a large store.
const HASH_TIME_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    /// The minority is wrong. Members that do not answer may be on either side.
    #[test]
    fn the_majority_of_all_members_decides_which_hash_is_right() {
        use HashComparison::{Equal, Right, Undecided, Unknown, Wrong};
        let (a, b, c) = (Some(1), Some(2), Some(3));
        for (others, expected) in [
            (&[][..], Equal),
            (&[a, a], Equal),
            (&[a, None], Unknown),
            (&[a, b], Right),
            (&[b, b], Wrong),
            (&[b, None], Unknown),
            (&[b], Undecided),
            (&[b, c], Undecided),
            (&[b, b, None, None], Unknown),
            (&[b, b, b, None], Wrong),
            (&[a, a, b, None], Right),
        ] {
            assert_eq!(compare_hashes(1, others), expected, "{others:?}");
        }
    }
}
