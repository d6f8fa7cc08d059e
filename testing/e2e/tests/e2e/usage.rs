//! `raftctl usage` and `raftctl top`, and the permission for their data.

use raft_api::etcdserverpb as pb;
use raft_tests::{Cluster, Settings, eventually, http_with};
use tokio::process::Command;

use crate::console::locked;

/// Runs `raftctl` at the first member. Returns its output, or its errors if it fails.
async fn raftctl(cluster: &Cluster, words: &[&str]) -> Result<String, String> {
    let mut command = Command::new(raft_tests::raftctl());
    command.args(["--command-timeout=30s", "--endpoints", &cluster.url(0)]);
    let output = command.args(words).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_without_a_quorum_shows_what_fills_it() {
    let flags = vec!["--quota-backend-bytes=20000".to_owned()];
    let mut cluster = Cluster::start(Settings { members: 2, flags, ..Settings::default() }).await;
    let client = cluster.client(0);
    client.write("a\x1b\u{202e}", "v").await.unwrap();
    while client.write("jobs/1", &"v".repeat(3000)).await.is_ok() {}
    cluster.kill(1).await;
    eventually("the member has lost its leader", || async {
        let leader = client.status(pb::StatusRequest {}).await.unwrap().leader;
        if leader == 0 { Ok(()) } else { Err(format!("{leader:x} leads")) }
    })
    .await;
    let escaped = concat!(r"a\x1b\", "u202e");
    let usage = raftctl(&cluster, &["usage"]).await.unwrap();
    let names: Vec<_> = usage.lines().filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(names, ["PREFIX", "jobs/", escaped, "(total)"]);
    for (format, part) in [("table", escaped), ("fields", escaped), ("json", "\"keys\":1")] {
        let usage = raftctl(&cluster, &["usage", "a", "-w", format]).await.unwrap();
        assert!(usage.contains(part) && !usage.contains("jobs"), "{usage}");
        raftctl(&cluster, &["top", "-w", format]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_token_of_root_shows_prefixes() {
    let cluster = locked(1).await;
    raftctl(&cluster, &["--user=root:top", "put", "hidden/1", "v"]).await.unwrap();
    for (name, password, status) in [("root", "top", 200), ("ann", "a: secret", 403)] {
        let login = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        let token = cluster.client(0).authenticate(login).await.unwrap().token;
        for command in ["usage", "top"] {
            let ended = raftctl(&cluster, &[command, "--debug", "--auth-jwt-token", &token]).await;
            assert_eq!(ended.is_ok(), name == "root", "{ended:?}");
            if let Err(errors) = ended {
                assert!(errors.contains("permission denied") && !errors.contains(&token));
            }
        }
        let headers = [("token", &*token)];
        let get = |path| http_with(cluster.ports().client(0), ("GET", path), &headers, "");
        for path in ["/console/usage", "/console/traffic", "/console/top"] {
            let answer = get(path).await.unwrap();
            assert_eq!(answer.status, status, "{path}");
            assert_eq!(answer.header("access-control-allow-origin"), None);
        }
        assert!(!get("/console/state").await.unwrap().body.contains("hidden"));
    }
}
