//! Locks and elections, also while members and clients fail.

use std::time::Duration;

use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::tonic::{Code, Status, Streaming};
use raft_api::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use raft_api::v3lockpb::{LockRequest, UnlockRequest};
use raft_tests::{Client, Cluster, eventually};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::kv::{by_default, delete, prefix, put, range};

async fn lease(client: &Client, id: i64) {
    client.lease_grant(pb::LeaseGrantRequest { id, ttl: 60 }).await.unwrap();
}

async fn take(client: &Client, lease: i64) -> Result<Vec<u8>, Status> {
    let request = LockRequest { name: "m".into(), lease };
    client.lock(request).await.map(|answer| answer.key.to_vec())
}

/// Requests the lock in a new task, and returns when the request is in the server's queue.
async fn wait(client: &Client, lease: i64) -> JoinHandle<Result<Vec<u8>, Status>> {
    let waiting = tokio::spawn({
        let client = client.clone();
        async move { take(&client, lease).await }
    });
    eventually("a place in the queue", || async {
        let found = client.read(&format!("m/{lease:x}")).await?;
        found.map(drop).ok_or_else(|| Status::internal("there is none"))
    })
    .await;
    assert!(!waiting.is_finished(), "another client has the lock");
    waiting
}

/// Clients of the service at any member, and clients with the recipe of etcd's Go library and the
/// same keys, get a lock in the order of their requests.
#[tokio::test(flavor = "multi_thread")]
async fn all_clients_wait_in_one_queue() {
    let cluster = by_default().await;
    let clients: Vec<Client> = (0..3).map(|member| cluster.client(member)).collect();
    for id in [7, 0x2b, 9, 10] {
        lease(&clients[0], id).await;
    }
    assert_eq!(take(&clients[0], 7).await.unwrap(), b"m/7");
    assert_eq!(take(&clients[1], 7).await.unwrap(), b"m/7", "the owner gets its lock again");
    let second = wait(&clients[1], 0x2b).await;
    clients[2].put(pb::PutRequest { lease: 9, ..put("m/9", "") }).await.unwrap();
    let last = wait(&clients[2], 10).await;

    clients[2].unlock(UnlockRequest { key: "m/7".into() }).await.unwrap();
    assert_eq!(second.await.unwrap().unwrap(), b"m/2b");
    clients[0].lease_revoke(pb::LeaseRevokeRequest { id: 0x2b }).await.unwrap();
    assert!(!last.is_finished(), "the recipe came before");
    clients[1].delete_range(delete("m/9")).await.unwrap();
    assert_eq!(last.await.unwrap().unwrap(), b"m/a");
}

/// A client that disconnects leaves the queue; one that has lost its lease gets an error at once;
/// and one without a lease gets one of 60 s.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_disconnect_leave_the_queue() {
    let cluster = by_default().await;
    let (first, client) = (cluster.client(0), cluster.client(1));
    for id in [7, 8, 9] {
        lease(&client, id).await;
    }
    take(&first, 7).await.unwrap();
    let (gone, late) = (wait(&client, 8).await, wait(&client, 9).await);
    gone.abort();
    eventually("the place is free", || async {
        match client.read("m/8").await? {
            Some(_) => Err(Status::internal("it is taken")),
            None => Ok(()),
        }
    })
    .await;
    client.lease_revoke(pb::LeaseRevokeRequest { id: 9 }).await.unwrap();
    let late = late.await.unwrap().unwrap_err();
    assert_eq!((late.code(), late.message()), (Code::Unknown, "mutex: session is expired"));
    let missing = take(&client, 8000).await.unwrap_err();
    assert_eq!(EtcdError::from_status(&missing), Some(EtcdError::LeaseNotFound));
    assert_eq!(missing.code(), Code::Unknown, "as with etcd, only the text tells the error");

    first.unlock(UnlockRequest { key: "m/7".into() }).await.unwrap();
    take(&client, 0).await.unwrap();
    let kept = client.range(prefix("m/")).await.unwrap().kvs;
    let [kept] = &kept[..] else { panic!("one has the lock: {kept:?}") };
    let request = pb::LeaseTimeToLiveRequest { id: kept.lease, keys: false };
    assert_eq!(client.lease_time_to_live(request).await.unwrap().granted_ttl, 60);
}

/// A client keeps its lock if it requests it again and disconnects before the answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_requests_its_lock_again_keeps_it() {
    let cluster = by_default().await;
    let client = cluster.client(0);
    lease(&client, 7).await;
    take(&client, 7).await.unwrap();
    for step in 0..50 {
        let asked = take(&client, 7);
        _ = timeout(Duration::from_micros(100 * step), asked).await;
    }
    take(&client, 7).await.unwrap();
    let kept = client.range(range("m/7")).await.unwrap().kvs.remove(0);
    assert_eq!((kept.create_revision, kept.mod_revision), (2, 2), "the key was not touched");
}

/// A stopping member ends the requests that wait there, and removes them from the queue.
#[tokio::test(flavor = "multi_thread")]
async fn refused_clients_leave_the_queue() {
    let mut cluster = Cluster::with_members(1).await;
    let client = cluster.client(0);
    for id in 7..11 {
        lease(&client, id).await;
    }
    take(&client, 7).await.unwrap();
    let mut waiting = Vec::new();
    for id in 8..11 {
        waiting.push(wait(&client, id).await);
    }
    assert!(cluster.stop(0).await.success());
    for waiting in waiting {
        let refusal = waiting.await.unwrap().unwrap_err();
        assert_eq!(EtcdError::from_status(&refusal), Some(EtcdError::Stopped));
    }
    cluster.restart(0).await;
    let left = client.range(prefix("m/")).await.unwrap().kvs;
    assert_eq!(left.iter().map(|kv| &kv.key[..]).collect::<Vec<_>>(), [b"m/7"]);
}

async fn receive(observed: &mut Streaming<LeaderResponse>) -> String {
    let answer = observed.message().await.unwrap().expect("the stream does not end");
    let kv = answer.kv.unwrap();
    format!("{} {}", String::from_utf8_lossy(&kv.key), String::from_utf8_lossy(&kv.value))
}

fn unknown<T>(answer: Result<T, Status>, text: &str) {
    let Err(status) = answer else { panic!("answered, and not refused: {text}") };
    assert_eq!((status.code(), status.message()), (Code::Unknown, text));
}

/// An elected client announces a value, observers get it, and after its resignation the next client
/// is elected.
#[tokio::test(flavor = "multi_thread")]
async fn elc_an_office_passes_from_one_client_to_the_next() {
    let cluster = by_default().await;
    let (first, client) = (cluster.client(0), cluster.client(1));
    lease(&client, 7).await;
    lease(&client, 8).await;
    let ask = || LeaderRequest { name: "e".into() };
    let run = |lease, value: &'static str| CampaignRequest {
        name: "e".into(),
        lease,
        value: value.into(),
    };
    unknown(client.leader(ask()).await, "election: no leader");
    let mut observed = cluster.client(2).observe(ask()).await.unwrap();

    let elected = first.campaign(run(7, "one")).await.unwrap();
    let proof = elected.leader.unwrap();
    let expected = LeaderKey { name: "e".into(), key: "e/7".into(), lease: 7, rev: proof.rev };
    assert_eq!((&proof, proof.rev), (&expected, elected.header.unwrap().revision));
    assert_eq!(receive(&mut observed).await, "e/7 one");
    let next = tokio::spawn({
        let client = client.clone();
        async move { client.campaign(run(8, "two")).await }
    });
    let announce = |leader: &LeaderKey, value: &'static str| ProclaimRequest {
        leader: Some(leader.clone()),
        value: value.into(),
    };
    // A request without the lease still refers to the client's leadership.
    let forgetful = LeaderKey { lease: 0, ..proof.clone() };
    client.proclaim(announce(&forgetful, "more")).await.unwrap();
    assert_eq!(receive(&mut observed).await, "e/7 more");
    let known = client.leader(ask()).await.unwrap().kv.unwrap();
    assert_eq!((&known.value[..], known.lease), (&b"more"[..], 7));

    eventually("a candidate", || async {
        client.read("e/8").await?.map(drop).ok_or_else(|| Status::internal("there is none"))
    })
    .await;
    let resign = ResignRequest { leader: Some(proof.clone()) };
    first.resign(resign.clone()).await.unwrap();
    let successor = next.await.unwrap().unwrap().leader.unwrap();
    assert_eq!(receive(&mut observed).await, "e/8 two");
    unknown(first.proclaim(announce(&proof, "late")).await, "election: not leader");
    let anonymous = LeaderKey { key: "e/none".into(), rev: 0, ..proof.clone() };
    unknown(first.proclaim(announce(&anonymous, "none")).await, "election: not leader");
    first.resign(resign).await.unwrap();
    assert_eq!(client.leader(ask()).await.unwrap().kv.unwrap().key, successor.key);
    let missing = "\"leader\" field must be provided";
    unknown(client.resign(ResignRequest { leader: None }).await, missing);
    unknown(client.proclaim(ProclaimRequest::default()).await, missing);
}
