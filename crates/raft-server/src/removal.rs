//! A member that its peers refuse: logs the reason and the remedy, and detects whether it was
//! removed.
//!
//! A member that was removed while it was down gets no messages, because no leader replicates to
//! it. So it asks the others, at the URLs they announced, whether it still is a member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_api::membership::IsMemberRequest;
use raft_api::membership::membership_client::MembershipClient;
use raft_runtime::{Refusal, RefusalCode};
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::dial::connect_to_member;
use crate::member::Member;

/// Waits until the others report that this member was removed, and logs refusals until then.
pub async fn removed(member: Arc<Member>) {
    let patience = LEADERLESS_MIN.max(3 * member.config.election_timeout);
    let (mut without_since, mut logged) = (None, None);
    loop {
        sleep(LOOK_INTERVAL).await;
        let is_due = logged.is_none_or(|logged| is_long_ago(logged, TELL_INTERVAL));
        if is_due && let Some(refusal) = refusal(&member) {
            logged = Some(clock::now());
            log_refused_disk(&member, &refusal);
        }
        if member.raft.leader().is_some() {
            without_since = None;
            continue;
        }
        let since = *without_since.get_or_insert_with(clock::now);
        if !is_long_ago(since, patience) {
            continue;
        }
        if is_due && let Some(refusal) = refused_for(&member, RefusalCode::Cluster) {
            logged = Some(clock::now());
            log_other_cluster(&refusal);
        }
        if is_removed_for_others(&member).await {
            return;
        }
    }
}

fn is_long_ago(moment: Instant, limit: Duration) -> bool {
    moment.elapsed() > limit
}

/// The reason for which a peer refuses the disk of this member, in its words.
///
/// A known leader does not mean that the member works: messages arrive, but its answers are
/// refused.
pub fn refusal(member: &Member) -> Option<String> {
    refused_for(member, RefusalCode::Incarnation)
}

/// The reasons for which peers refuse this member, without duplicates.
pub fn refusals(member: &Member) -> BTreeSet<String> {
    refused_by(member).map(|refusal| refusal.sentence).collect()
}

fn refused_for(member: &Member, code: RefusalCode) -> Option<String> {
    refused_by(member).find_map(|refusal| (refusal.code == code).then_some(refusal.sentence))
}

/// The last refusal of each peer that is not connected.
fn refused_by(member: &Member) -> impl Iterator<Item = Refusal> {
    let peers = member.raft.metrics().network().peers.into_values();
    peers.filter(|peer| !peer.is_connected).filter_map(|peer| Some(peer.refused_by?.last))
}

/// Logs a refused disk, with the remedy.
fn log_refused_disk(member: &Member, refusal: &str) {
    let id = member.id();
    tracing::error!(
        refusal,
        remedy = format!(
            "raftctl member readmit {id:x}, or raftctl member remove {id:x} and raftctl member \
             add, then start with --initial-cluster-state=existing"
        ),
        "peers refuse this member because its data directory is not the one it joined with, so its \
         votes and acknowledged entries are lost: readmit it, or remove it and add it again"
    );
}

/// Logs that another cluster answers at the addresses of the peers. This disk may have the only
/// copy of the data, so the first advice is to correct the addresses.
fn log_other_cluster(refusal: &str) {
    tracing::error!(
        refusal,
        remedy = "correct the addresses of the members, in DNS or with raftctl member update",
        "members of another cluster answer at the addresses of this member's peers: correct the \
         addresses; only to move this member to that cluster, start it with \
         --initial-cluster-state=existing and another data directory"
    );
}

/// Whether a quorum, asked through any other member, does not list this member any more.
pub(crate) async fn is_removed_for_others(member: &Member) -> bool {
    let membership = member.raft.metrics().status().membership;
    // A member that waits to be added is not listed either.
    if !membership.members().contains_key(&member.raft.id()) {
        return false;
    }
    let others = membership.members().keys().filter(|node| **node != member.raft.id());
    for other in others {
        let urls = member.announced.get(other.get()).map(|known| known.client_urls);
        for url in urls.unwrap_or_default() {
            if timeout(ASK_TIME_MAX, is_unlisted(member, url)).await.unwrap_or(false) {
                return true;
            }
        }
    }
    false
}

async fn is_unlisted(member: &Member, url: String) -> bool {
    let connected = connect_to_member(&url, &member.config.ports).await;
    let Ok(channel) = connected else { return false };
    let request = IsMemberRequest { id: member.id() };
    let Ok(answer) = MembershipClient::new(channel).is_member(request).await else { return false };
    let answer = answer.into_inner();
    answer.cluster_id == member.cluster_id && !answer.is_member
}

const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Elections need a while; nothing is wrong before.
const LEADERLESS_MIN: Duration = Duration::from_secs(2);

/// Between two lines about the same trouble.
const TELL_INTERVAL: Duration = Duration::from_mins(1);

/// A cluster with a leader answers at once.
const ASK_TIME_MAX: Duration = Duration::from_secs(2);
