//! Members of two versions compact exactly at a large deletion.
//!
//! The versions may free different parts of that revision. Their hashes must not show it, whether a
//! member has its state from requests, from its log, or from a snapshot of either version.

use std::path::Path;

use raft_api::etcdserverpb::{self as pb, request_op::Request};
use raft_api::tonic::Status;
use raft_tests::{Client, Cluster, Settings, eventually};

use crate::{compare, lead};

/// The upgraded member, and one of the two others.
const NEW: usize = 0;
const OLD: usize = 1;

/// The keys of a deletion: far more than a member frees in one step.
const KEYS: usize = 5000;
const KEYS_PER_TRANSACTION: usize = 100;

/// The entries between two snapshots.
const SNAPSHOT_COUNT: usize = 200;

/// A leader keeps entries for a follower that it has heard lately, so a short absence may not
/// cause a snapshot. Each attempt doubles the absence.
const ABSENCES_MAX: usize = 7;

#[derive(Clone, Copy, Debug)]
enum Deletion {
    Prefix,
    Lease,
    /// The revision also writes one key before it deletes it, and another one afterwards.
    KeysChangedTwice,
}

pub(crate) async fn run(old: &Path, new: &Path) -> Result<(), Status> {
    let flags =
        vec![format!("--snapshot-count={SNAPSHOT_COUNT}"), "--snapshot-catchup-entries=10".into()];
    for deletion in [Deletion::Prefix, Deletion::Lease, Deletion::KeysChangedTwice] {
        let (flags, program) = (flags.clone(), Some(old.to_owned()));
        let mut cluster = Cluster::start(Settings { flags, program, ..Settings::default() }).await;
        cluster.set_program(NEW, new);
        restart_each(&mut cluster).await;
        lead(&cluster, NEW).await;

        let client = cluster.client(NEW);
        let revision = fill_and_delete(&client, deletion).await?;
        client.compact(pb::CompactionRequest { revision, physical: true }).await?;
        let expected = hash(&cluster.client(OLD), revision).await;
        let check = async |cluster: &Cluster, when: &str| {
            for member in 0..cluster.len() {
                let found = hash(&cluster.client(member), revision).await;
                assert_eq!(found, expected, "{deletion:?}: {} {when}", cluster.name(member));
            }
        };
        check(&cluster, "after the compaction").await;
        restart_each(&mut cluster).await;
        check(&cluster, "after a start from its log").await;
        for (from, to) in [(NEW, OLD), (OLD, NEW)] {
            send_snapshot(&mut cluster, [from, to]).await;
            check(&cluster, "after a snapshot was sent").await;
            restart_each(&mut cluster).await;
            check(&cluster, "after a start from a snapshot").await;
        }
        compare(&cluster).await;
        println!(
            "compaction at a deletion ({deletion:?}): both versions have the hash {expected} at \
             revision {revision}, also after restarts and with each other's snapshots"
        );
    }
    Ok(())
}

/// Returns the revision of the deletion, which is the newest one.
async fn fill_and_delete(client: &Client, deletion: Deletion) -> Result<i64, Status> {
    let lease = client.lease_grant(pb::LeaseGrantRequest { ttl: 3600, id: 0 }).await?.id;
    let put = |number: usize, value: &'static str| {
        let (key, value) = (format!("z/{number}").into(), value.into());
        Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
    };
    let delete_until = |end: &'static str| {
        let (key, range_end) = ("z/".into(), end.into());
        Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: false })
    };
    let commit = async |requests: Vec<Request>| {
        let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
        client.txn(pb::TxnRequest { success: success.collect(), ..Default::default() }).await
    };
    let filled = client.write("kept", "value").await?;
    for first in (0..KEYS).step_by(KEYS_PER_TRANSACTION) {
        commit((first..first + KEYS_PER_TRANSACTION).map(|key| put(key, "first")).collect())
            .await?;
    }
    let header = match deletion {
        Deletion::Prefix => commit(vec![delete_until("z0")]).await?.header,
        Deletion::Lease => client.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await?.header,
        // Only a range without an end may overlap the puts of its transaction.
        Deletion::KeysChangedTwice => {
            commit(vec![put(1, "before"), delete_until("\0"), put(2, "after")]).await?.header
        }
    };
    let revision = header.expect("an answer has a header").revision;
    assert_eq!(usize::try_from(revision - filled), Ok(KEYS / KEYS_PER_TRANSACTION + 1));
    Ok(revision)
}

/// Waits until the member is compacted at this revision, and returns its hash there.
async fn hash(client: &Client, revision: i64) -> u32 {
    eventually("the member has compacted", || async {
        let found = client.hash_kv(pb::HashKvRequest { revision }).await?;
        let is_compacted = found.compact_revision == revision;
        if is_compacted { Ok(found.hash) } else { Err(Status::unavailable(format!("{found:?}"))) }
    })
    .await
}

async fn restart_each(cluster: &mut Cluster) {
    for member in 0..cluster.len() {
        cluster.stop(member).await;
        cluster.restart(member).await;
    }
}

/// Lets a member fall so far behind that it needs the snapshot of another one.
async fn send_snapshot(cluster: &mut Cluster, [from, to]: [usize; 2]) {
    for attempt in 1..=ABSENCES_MAX {
        lead(cluster, from).await;
        cluster.stop(to).await;
        let (client, seen) = (cluster.client(from), cluster.log(to).len());
        for _ in 0..SNAPSHOT_COUNT << attempt {
            eventually("a write succeeds", || client.write("later", "")).await;
        }
        cluster.restart(to).await;
        let client = cluster.client(to);
        eventually("the member catches up", || client.read("later")).await;
        if cluster.log(to).lines()[seen..].iter().any(|line| line.contains("fetching a snapshot")) {
            return;
        }
    }
    panic!("{} never needs a snapshot", cluster.name(to));
}
