//! Members of two versions write one history of continuous backups.
//!
//! Each member leads at each stage of the upgrade. Random revisions from before, during and after
//! it have to restore to the keys that the cluster had, with their older values.

use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::process::Command;

use raft_api::etcdserverpb as pb;
use raft_api::mvccpb::KeyValue;
use raft_api::tonic::Status;
use raft_tests::{Client, Cluster, Load, Settings, eventually};

use crate::{Run, compare};

const POINTS: usize = 50;

pub(crate) async fn run(old: &Path, new: &Path) -> Result<(), Status> {
    let store = tempfile::tempdir().expect("a directory can be made");
    let url = store.path().display().to_string();
    let flags = [&format!("--backup-url={url}"), "--backup-interval=4s", "--bcrypt-cost=4"];
    let flags = flags.into_iter().chain(["--backup-log-interval=300ms"]).map(str::to_owned);
    let (flags, program) = (flags.collect(), Some(old.to_owned()));
    let cluster = Cluster::start(Settings { flags, program, ..Settings::default() }).await;
    cluster.log(cluster.leader().await).wait_for(0, "took a full backup").await;
    let load = Load::start("w", &cluster.urls(), 4, 20);
    let mut run = Run { cluster, load, stages: 0 };

    run.check("all write backups with the old version").await?;
    let began = compare(&run.cluster).await;
    run.replace("one member with backups is upgraded", 0, (new, &[])).await?;
    run.replace("two members with backups are upgraded", 1, (new, &[])).await?;
    run.restart(2, (new, &[])).await;
    let ended = compare(&run.cluster).await;
    run.check("all write backups with the new version").await?;
    let Run { mut cluster, load, .. } = run;
    load.stop().await;
    let newest = compare(&cluster).await;
    // A member that stops stores the last writes.
    cluster.stop(0).await;

    let phases = [1..began, began..ended, ended..newest];
    let random = phases.iter().cycle().map(|phase| {
        let number = RandomState::new().hash_one(()) >> 1;
        phase.start + number.cast_signed() % (phase.end - phase.start)
    });
    for revision in random.take(POINTS).chain([newest]) {
        let restored = restore(new, &url, revision).await;
        let (found, expected) = (restored.client(0), state(&cluster.client(1), revision).await);
        let is_equal =
            state(&found, revision).await == expected && state(&found, 0).await.0 == expected.0;
        assert!(is_equal, "revision {revision} restores to another state");
    }
    println!("{POINTS} random revisions in {phases:?} and the newest restore exactly");
    Ok(())
}

/// Starts a cluster of one from a revision of the backups.
async fn restore(program: &Path, url: &str, revision: i64) -> Cluster {
    let mut cluster = Cluster::prepare(Settings { members: 1, ..Settings::default() });
    let words = ["restore", url, &format!("--to-revision={revision}")];
    let output = Command::new(program).args(words).args(cluster.arguments(0)).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{revision}: {output:?}");
    cluster.set_program(0, program);
    cluster.restart(0).await;
    cluster
}

/// The keys at a revision with the hash of their older values.
async fn state(client: &Client, revision: i64) -> (Vec<KeyValue>, u32) {
    let (key, range_end) = ("\0".into(), "\0".into());
    let all = pb::RangeRequest { key, range_end, revision, ..pb::RangeRequest::default() };
    eventually("the member answers", || async {
        let keys = client.range(all.clone()).await?;
        let hash = client.hash_kv(pb::HashKvRequest { revision }).await?.hash;
        Ok::<_, Status>((keys.kvs, hash))
    })
    .await
}
