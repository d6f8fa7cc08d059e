//! Switches `--incremental-snapshots` on during an upgrade, and off before going back.

use std::path::Path;

use raft_api::etcdserverpb::DefragmentRequest;
use raft_api::tonic::Status;
use raft_tests::{eventually, http};

use super::{PROGRESS, Run, Version, set_version};

pub(super) async fn run(old: &Path, new: &Path) -> Result<(), Status> {
    let mut run = Run::with_values(old, 1500).await?;
    let (old, off): (Version<'_>, Version<'_>) = ((old, &[]), (new, &[]));
    let on: Version<'_> = (new, &["--incremental-snapshots"]);
    for member in 0..2 {
        run.kill_and_start(member, on).await;
        run.cluster.client(member).defragment(DefragmentRequest {}).await?;
    }
    run.lose_disk("two members have the flag, and the old one loses its disk", 2).await?;
    for member in 0..2 {
        assert!(!run.is_incremental(member).await, "an old member could not read the snapshot");
    }

    run.kill_and_start(2, on).await;
    for member in 0..3 {
        eventually("the snapshots are incremental", || async {
            run.cluster.client(member).defragment(DefragmentRequest {}).await?;
            run.is_incremental(member)
                .await
                .then_some(())
                .ok_or_else(|| Status::not_found("not yet"))
        })
        .await;
    }
    run.check("all have incremental snapshots").await?;
    run.lose_disk("a member with incremental snapshots loses its disk", 1).await?;
    for member in 0..3 {
        run.kill_and_start(member, on).await;
    }
    run.cannot_go_back("the snapshots are incremental", 0, old, on).await;

    for member in 0..3 {
        run.kill_and_start(member, off).await;
    }
    // A member may have fetched an incremental snapshot after its own restart.
    for member in 0..3 {
        let is_whole = || async { (!run.has_blobs(member)).then_some(()).ok_or("not yet") };
        eventually("the files of values are gone", is_whole).await;
    }
    run.check("all run without the flag").await?;
    for member in 0..3 {
        run.kill_and_start(member, old).await;
    }
    run.check("all are back from incremental snapshots").await?;
    run.finish().await;
    Ok(())
}

impl Run {
    async fn kill_and_start(&mut self, member: usize, version: Version<'_>) {
        self.cluster.kill(member).await;
        self.load.progress(PROGRESS).await;
        set_version(&mut self.cluster, member, version);
        self.cluster.restart(member).await;
    }

    /// Whether the newest snapshot names values. The files alone do not tell: a member with the
    /// flag keeps its values there in either format.
    async fn is_incremental(&self, member: usize) -> bool {
        let metrics = http(self.cluster.ports().client(member), "GET", "/metrics").await;
        let metrics = metrics.expect("the member runs").body;
        let named = metrics.lines().find_map(|line| line.strip_prefix("raft_snapshot_blob_bytes "));
        named.expect("the new version has this metric") != "0"
    }

    fn has_blobs(&self, member: usize) -> bool {
        let files = std::fs::read_dir(self.cluster.data_dir(member).join("snapshots"));
        let mut files = files.expect("a member has snapshots").flatten();
        files.any(|file| file.path().extension().is_some_and(|it| it == "blobs"))
    }
}
