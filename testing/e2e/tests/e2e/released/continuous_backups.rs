//! Restores the continuous backups of version 0.2.0. Those of later versions are tested with the
//! clusters that wrote them.
//!
//! The log has changes of the leader, transactions, compactions, leases that live, expire, and are
//! revoked, and changes of users and roles. Revisions 21 and 29 lie between the two full backups,
//! and revision 34 is the end.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_api::authpb::Permission;
use raft_api::etcdserverpb as pb;
use raft_api::tonic::Code;
use raft_tests::Client;
use serde_json::{Map, Value, json};

use super::server::{
    Series, all_at, as_json, assert_is_compacted_at, leases, log_in, read, revision,
    without_defaults,
};
use super::{read_json, unpack};

#[tokio::test(flavor = "multi_thread")]
async fn the_plain_backups_of_version_0_2_0_are_restored() {
    every_point_is_restored("backups-plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backups_of_version_0_2_0_are_restored() {
    every_point_is_restored("backups-encrypted").await;
}

async fn every_point_is_restored(archive: &str) {
    let dir = unpack("0.2.0", archive);
    let series = Series(dir.path());
    let recorded =
        |revision| read_json::<Value>(dir.path().join(format!("expect-{revision}.json")));
    let check = async |option: Option<String>, revision: i64| {
        let cluster = series.restored(option, Vec::new()).await;
        assert_equal(&cluster.client(0), &recorded(revision)).await;
    };
    series.assert_is_listed_up_to(34).await;
    check(Some("--to-revision=21".to_owned()), 21).await;
    check(Some(format!("--to-time={}", recorded(29)["time"].as_str().unwrap())), 29).await;
    check(None, 34).await;
    series.keep_only_the_first_full_backup();
    check(None, 34).await;
}

async fn assert_equal(anonymous: &Client, expected: &Value) {
    let root = if expected["auth"] == true {
        anonymous.range(all_at(0)).await.unwrap_err();
        let alice = log_in(anonymous, "alice", "wonder").await;
        alice.read("key/5").await.unwrap();
        assert_eq!(alice.range(all_at(0)).await.unwrap_err().code(), Code::PermissionDenied);
        log_in(anonymous, "root", "secret").await
    } else {
        anonymous.clone()
    };
    // A restore may raise the revision.
    assert!(revision(&root).await >= expected["revision"].as_i64().unwrap());
    assert_eq!(as_json(&read(&root, all_at(0)).await), expected["kvs"]);
    let older = all_at(expected["older"]["revision"].as_i64().unwrap());
    assert_eq!(as_json(&read(&root, older).await), expected["older"]["kvs"]);
    match expected["compacted"].as_i64().unwrap() {
        0 => assert!(!read(&root, all_at(2)).await.is_empty()),
        compacted => assert_is_compacted_at(&root, compacted).await,
    }
    let leases = leases(&root).await.into_iter();
    let leases: Value = leases.map(|lease| (lease.id.to_string(), lease.granted_ttl)).collect();
    assert_eq!(leases, expected["leases"]);
    assert_eq!(users(&root).await, expected["users"]);
    assert_eq!(roles(&root).await, expected["roles"]);
}

/// Returns the roles of each user.
async fn users(root: &Client) -> Value {
    let mut users = Map::new();
    for name in root.user_list(pb::AuthUserListRequest {}).await.unwrap().users {
        let user = root.user_get(pb::AuthUserGetRequest { name: name.clone() }).await.unwrap();
        users.insert(name, user.roles.into());
    }
    users.into()
}

/// Returns the permissions of each role except `root`.
async fn roles(root: &Client) -> Value {
    let as_json = |permission: &Permission| {
        without_defaults(json!({
            "permType": permission.perm_type,
            "key": STANDARD.encode(&permission.key),
            "range_end": STANDARD.encode(&permission.range_end),
        }))
    };
    let mut roles = Map::new();
    let names = root.role_list(pb::AuthRoleListRequest {}).await.unwrap().roles;
    for name in names.into_iter().filter(|name| name != "root") {
        let role = root.role_get(pb::AuthRoleGetRequest { role: name.clone() }).await.unwrap();
        roles.insert(name, role.perm.iter().map(as_json).collect());
    }
    roles.into()
}
