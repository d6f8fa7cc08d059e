//! A service's `recover` command, with each of its safeguards.

use std::fs;

use raft_tests::{StockService, eventually};

use super::printed;

const CONFIRM: &str = "--unsafe-forget-lost-members";

/// Waits until node 1 has every acknowledged write on its disk.
async fn await_durable(service: &StockService) {
    let index = async |name: &str| -> u64 {
        let scrape = service.get_with(1, "/metrics", name).await.body;
        scrape.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
    };
    service.ready(1).await;
    let applied = index("raft_applied_index ").await;
    eventually("the writes are durable", async || {
        if index("raft_durable_index ").await >= applied { Ok(()) } else { Err("not yet") }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_survivor_becomes_a_new_cluster_and_its_old_directory_is_fenced() {
    let mut service = StockService::three().await;
    service.add("apples", 5).await;
    await_durable(&service).await;
    printed(&service.run(1, &["recover", CONFIRM]).await, 2);
    for id in 1..=3 {
        service.kill(id).await;
    }

    // As long as the other disks exist, nothing has to be given up.
    for id in [2, 3] {
        let survey = service.run(id, &["recover", "survey"]).await;
        printed(&survey, 0);
        fs::write(service.dir().join(format!("{id}.report")), survey.stdout).unwrap();
    }
    let compared = service.run(1, &["recover", "--survivors=2.report,3.report", CONFIRM]).await;
    assert!(printed(&compared, 2).contains("so nothing is lost"));

    let plan = printed(&service.run(1, &["recover"]).await, 0);
    assert!(plan.contains("possibly every write acknowledged after"), "{plan}");
    assert!(!service.dir().join("data-1.recovered").exists());

    let done = printed(&service.run(1, &["recover", CONFIRM]).await, 0);
    let cluster = done.lines().map(str::trim).find(|line| line.starts_with("cluster = ")).unwrap();
    assert_ne!(cluster, "cluster = 7");
    assert!(printed(&service.run(1, &["serve"]).await, 1).contains("was recovered into"));
    printed(&service.run(1, &["recover", CONFIRM, "--to=again"]).await, 2);

    let recovered = "--data-dir=data-1.recovered";
    let with_old_id = printed(&service.run(1, &["serve", recovered]).await, 1);
    assert!(with_old_id.contains(cluster), "{with_old_id}");
    service.configure(cluster);
    service.start(1, &[recovered]);
    service.ready(1).await;
    assert_eq!(service.add("apples", 1).await, 6);
}
