//! The quota and alarms of a store, and the hashes that compare members.

use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::alarm_request::AlarmAction;
use raft_api::etcdserverpb::request_op::Request;
use raft_api::tonic::Status;
use raft_tests::{Cluster, Settings, eventually, http};

use crate::kv::{delete, op, put, range};

fn refused<T>(answer: Result<T, Status>, expected: EtcdError) {
    let refusal = answer.err().and_then(|status| EtcdError::from_status(&status));
    assert_eq!(refusal, Some(expected));
}

/// An alarm that a client raises counts on all members, also after a restart, until it is disarmed.
#[tokio::test(flavor = "multi_thread")]
async fn mnt_1_a_raised_alarm_lasts_until_it_is_disarmed() {
    let mut cluster = Cluster::with_members(3).await;
    let request = |action: AlarmAction| pb::AlarmRequest {
        action: action.into(),
        member_id: 0,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let raised = vec![pb::AlarmMember { member_id: 0, alarm: pb::AlarmType::Nospace.into() }];
    let answer = cluster.client(0).alarm(request(AlarmAction::Activate)).await.unwrap();
    assert_eq!(answer.alarms, raised);
    cluster.kill(1).await;
    cluster.restart(1).await;
    let client = cluster.client(1);
    assert_eq!(client.alarm(request(AlarmAction::Get)).await.unwrap().alarms, raised);
    refused(client.put(put("k", "v")).await, EtcdError::NoSpace);
    refused(client.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 9 }).await, EtcdError::NoSpace);
    client.delete_range(delete("k")).await.unwrap();
    let answer = cluster.client(2).alarm(request(AlarmAction::Deactivate)).await.unwrap();
    assert_eq!(answer.alarms, raised);
    assert_eq!(client.alarm(request(AlarmAction::Get)).await.unwrap().alarms, []);
    client.put(put("k", "v")).await.unwrap();
}

/// A store at its quota refuses only requests that would make it larger, and accepts them again as
/// soon as its history is compacted, without disarming the alarm or a further write.
#[tokio::test(flavor = "multi_thread")]
async fn mnt_2_a_full_store_accepts_writes_once_it_has_free_space() {
    const QUOTA: usize = 1 << 20;
    let flags = vec![format!("--quota-backend-bytes={QUOTA}")];
    let cluster = Cluster::start(Settings { flags, ..Settings::default() }).await;
    let client = cluster.client(0);
    let value = "v".repeat(QUOTA / 8);
    let mut written = 0;
    let refusal = loop {
        match client.put(put("k", &value)).await {
            Ok(_) => written += 1,
            Err(status) => break status,
        }
    };
    assert_eq!((EtcdError::from_status(&refusal), written), (Some(EtcdError::NoSpace), 7));
    // What fits is still accepted, until nothing does.
    for len in (0..17).rev() {
        while client.put(put("k", &"v".repeat(1 << len))).await.is_ok() {
            written += 1;
        }
    }
    assert!(written > 7);
    for member in 0..3 {
        let status = cluster.client(member).status(pb::StatusRequest {}).await.unwrap();
        assert_eq!(status.db_size_quota, 1 << 20);
        assert!(status.db_size <= 1 << 20, "{}", status.db_size);
        cluster.client(member).range(range("k")).await.unwrap();
        refused(cluster.client(member).put(put("k", "v")).await, EtcdError::NoSpace);
        eventually("every member is full", || async {
            let health = http(cluster.ports().client(member), "GET", "/health").await.unwrap();
            let is_reported = health.status == 503 && health.body.contains("\"ALARM NOSPACE\"");
            if is_reported { Ok(()) } else { Err(health.body) }
        })
        .await;
        let alarms = cluster.client(member).alarm(pb::AlarmRequest::default()).await.unwrap();
        assert_eq!(alarms.alarms.len(), 1);
        // The alarm only reports the state.
        let disarm = pb::AlarmRequest { action: 2, member_id: 0, alarm: 0 };
        let alarms = cluster.client(member).alarm(disarm).await.unwrap();
        assert_eq!(alarms.alarms.len(), 1);
        let alarms = cluster.client(member).alarm(pb::AlarmRequest::default()).await.unwrap();
        assert_eq!(alarms.alarms, []);
    }

    let client = cluster.client(1);
    let inner = pb::TxnRequest {
        failure: vec![op(Request::RequestPut(put("a", "v")))],
        ..pb::TxnRequest::default()
    };
    let nested = pb::TxnRequest {
        success: vec![op(Request::RequestTxn(inner))],
        ..pb::TxnRequest::default()
    };
    refused(client.txn(nested).await, EtcdError::NoSpace);
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
    refused(client.lease_grant(grant).await, EtcdError::NoSpace);
    assert_eq!(client.range(range("k")).await.unwrap().kvs[0].version, written);
    let revision = client.delete_range(delete("k")).await.unwrap().header.unwrap().revision;

    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    for member in 0..3 {
        let client = cluster.client(member);
        eventually("there is room again", || client.put(put("k", "v"))).await;
        let health = http(cluster.ports().client(member), "GET", "/health").await.unwrap();
        assert_eq!(health.status, 200);
    }
}

/// Concurrent writes do not all count on the same free space.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_does_not_fit_the_quota_is_refused() {
    let flags = vec![format!("--quota-backend-bytes={}", 256 << 10)];
    let cluster = Cluster::start(Settings { members: 1, flags, ..Settings::default() }).await;
    let client = cluster.client(0);
    let large = put("k", &"v".repeat(1_000_000));
    refused(client.put(large.clone()).await, EtcdError::NoSpace);
    let failure = vec![op(Request::RequestPut(large))];
    refused(client.txn(pb::TxnRequest { failure, ..Default::default() }).await, EtcdError::NoSpace);
    let value = "v".repeat(100 << 10);
    let written = futures_util::future::join_all((0..20).map(|_| client.write("k", &value))).await;
    let mut count = written.iter().flatten().count();
    assert!((1..=2).contains(&count), "{count} concurrent writes were accepted");
    // A write that is applied but not yet answered counts twice, which may have left room.
    while count <= 2 && client.write("k", &value).await.is_ok() {
        count += 1;
    }
    assert_eq!(count, 2);
}

/// Members with the same data have the same hash, for every available revision.
#[tokio::test(flavor = "multi_thread")]
async fn mnt_7_members_that_hold_the_same_have_the_same_hash() {
    let cluster = Cluster::with_members(3).await;
    let client = cluster.client(0);
    for value in ["one", "two", "three"] {
        client.put(put("k", value)).await.unwrap();
    }
    let hash = async |member: usize, revision| {
        cluster.client(member).hash_kv(pb::HashKvRequest { revision }).await
    };
    client.compact(pb::CompactionRequest { revision: 3, physical: false }).await.unwrap();
    let (mut before, mut now) = (Vec::new(), Vec::new());
    for member in 0..3 {
        // This linearizable read makes the member catch up.
        cluster.client(member).range(range("k")).await.unwrap();
        for (revision, hashes) in [(3, &mut before), (0, &mut now)] {
            let answer = hash(member, revision).await.unwrap();
            hashes.push((answer.hash, answer.hash_revision, answer.compact_revision));
        }
    }
    assert!(before.iter().all(|hash| *hash == (before[0].0, 3, 3)), "{before:?}");
    assert!(now.iter().all(|hash| *hash == (now[0].0, 4, 3)), "{now:?}");
    assert_ne!(before[0].0, now[0].0);
    refused(hash(1, 2).await, EtcdError::Compacted);
    refused(hash(1, 5).await, EtcdError::FutureRev);
}
