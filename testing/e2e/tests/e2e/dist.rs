//! The files in `dist` fit the program: their flags and variables are right, and work.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_server::config::Config;
use raft_tests::{Load, Settings, http};
use tokio::time::Instant;

use crate::self_operation::{SECRET, cluster, start_spare, voters_are};

/// The flags in the command of a manifest.
fn flags(manifest: &str) -> Vec<String> {
    let items = manifest.lines().filter_map(|line| line.trim().strip_prefix("- --"));
    items.map(|flag| format!("--{}", flag.replace("$(POD)", "raftd-0"))).collect()
}

#[test]
fn a_member_starts_with_the_flags_of_the_static_pod() {
    let flags = flags(include_str!("../../../../dist/kubernetes/static-pod.yaml"));
    let config = Config::parse(&flags, &[]).unwrap();
    assert_eq!(config.data_dir.to_str(), Some("/var/lib/etcd"));
    assert_eq!(config.listen_metrics_urls[0].authority(), "127.0.0.1:2381");
}

fn stateful_set_flags() -> Vec<String> {
    flags(include_str!("../../../../dist/kubernetes/statefulset.yaml"))
}

#[test]
fn a_first_and_a_later_pod_start_with_the_flags_of_the_stateful_set() {
    let mut flags = stateful_set_flags();
    let config = Config::parse(&flags, &[]).unwrap();
    assert_eq!(config.listen_metrics_urls[0].authority(), "0.0.0.0:2381");
    flags.extend(
        ["--name=raftd-3", "--initial-advertise-peer-urls=http://raftd-3.raftd:2380"]
            .map(str::to_owned),
    );
    assert!(!Config::parse(&flags, &[]).unwrap().is_initial_member());
}

/// The unit sets two variables, and the file of settings those that an operator uncomments.
#[test]
fn a_member_starts_with_the_settings_of_the_service() {
    let unit = include_str!("../../../../dist/raftd.service");
    let settings = include_str!("../../../../dist/raftd.default");
    let lines = unit.lines().filter_map(|line| line.strip_prefix("Environment="));
    let lines = lines.chain(settings.lines().map(|line| line.trim_start_matches('#')));
    // Of a variable that is set twice, systemd takes the last.
    let variables: BTreeMap<String, String> = lines
        .filter(|line| line.starts_with("ETCD_"))
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.trim_matches('"').to_owned()))
        .collect();
    assert_eq!(variables.len(), 11);
    let environment: Vec<(String, String)> = variables.into_iter().collect();
    let config = Config::parse(&[], &environment).unwrap();
    assert_eq!(config.data_dir.to_str(), Some("/var/lib/raftd/n1"));
    assert!(config.healing.is_some() && config.compacts_to_fit);
    let own = ["--initial-cluster-state=existing", "--auto-compaction-mode=revision"];
    let config = Config::parse(&own.map(str::to_owned), &environment).unwrap();
    assert!(config.healing.is_none(), "the flags of an operator go first");
}

#[test]
fn the_container_file_builds_the_packages_of_both_programs() {
    let words: Vec<_> = include_str!("../../../../dist/Containerfile").split_whitespace().collect();
    let packages = words.windows(2).filter(|pair| pair[0] == "--package");
    let named: Vec<_> = packages.map(|pair| format!("name = \"{}\"", pair[1])).collect();
    let manifests = [
        include_str!("../../../../crates/raft-server/Cargo.toml"),
        include_str!("../../../../crates/raft-cli/Cargo.toml"),
    ];
    let name = |manifest: &'static str| manifest.lines().find(|line| line.starts_with("name"));
    assert_eq!(named, manifests.map(|manifest| name(manifest).unwrap()));
}

/// The members have the flags and the timeouts of the manifest, with other addresses.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::print_stderr, reason = "the manual names these times")]
async fn the_stateful_set_heals_and_grows_without_an_operator() {
    let is_local = |flag: &&str| {
        ["--name=", "--data-dir=", "-urls=", "--initial-cluster="]
            .iter()
            .any(|it| flag.contains(it))
    };
    let shipped = stateful_set_flags();
    let flags: Vec<&str> =
        shipped.iter().map(String::as_str).filter(|flag| !is_local(flag)).collect();
    let settings =
        Settings { spares: 3, heartbeat_ms: 100, election_ms: 1000, ..Settings::default() };
    let mut cluster = cluster(settings, &[&flags[..], &[SECRET]].concat()).await;
    let load = Load::start("load/", &cluster.urls()[..3], 1, 16);
    let healed = async |step: &str, began: Instant| {
        eprintln!("{step}: healed in {:.1?}", began.elapsed());
        assert!(began.elapsed() < Duration::from_secs(30), "{step} took {:?}", began.elapsed());
        load.progress(20).await;
    };
    for member in 0..3 {
        let began = Instant::now();
        cluster.kill(member).await;
        cluster.wipe(member);
        cluster.restart(member).await;
        voters_are(&cluster, &[0, 1, 2]).await;
        healed("a wiped disk", began).await;
    }
    let began = Instant::now();
    (3..5).for_each(|member| cluster.launch(member));
    voters_are(&cluster, &[0, 1, 2, 3, 4]).await;
    healed("five members", began).await;

    start_spare(&mut cluster, 5).await;
    let (dead, began) = (cluster.leader().await, Instant::now());
    cluster.kill(dead).await;
    let others: Vec<usize> = (0..6).filter(|member| *member != dead).collect();
    voters_are(&cluster, &others).await;
    healed("a dead leader", began).await;
    let state = http(cluster.ports().client(5), "GET", "/console/state").await.unwrap().body;
    assert!(state.contains(&format!("giving the vote of {} (", cluster.name(dead))), "{state}");

    start_spare(&mut cluster, dead).await;
    let history = load.stop().await;
    for member in 0..6 {
        history.check(&cluster.client(member)).await;
    }
    voters_are(&cluster, &others).await;
}
