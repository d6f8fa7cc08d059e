//! The progress and the troubles of a node that is behind, over time.

use raft_core::{EntryId, Membership, Term};

use super::*;

fn at(seconds: u64) -> Time {
    Time::ZERO.after(Duration::from_secs(seconds))
}

/// A snapshot of 1000 MiB.
fn snapshot(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        id: SnapshotId::new(index.into()),
        last_included: EntryId::new(Term::new(1), Index::new(index)),
        membership: Membership::default(),
        data_bytes: 1000 << 20,
    }
}

impl Tracker {
    /// Takes the applied and the committed entry, and the MiB of the three steps of a snapshot.
    fn sees(&mut self, seconds: u64, [applied, commit]: [u64; 2], mib: [u64; 3]) -> String {
        let [received, verified, loaded] = mib.map(|it| it << 20);
        self.leader_commit = Index::new(commit);
        let (total, free_bytes) = (1000 << 20, 1000 << 20);
        let incoming = |id| Some(Incoming { id, total, received, verified, loaded, free_bytes });
        self.observe(at(seconds), Index::new(applied), incoming);
        self.progress().map(|it| it.to_string()).unwrap_or_default()
    }

    fn says(&self, seconds: u64) -> String {
        self.trouble(at(seconds)).unwrap_or_default()
    }
}

#[test]
fn each_step_has_its_progress_and_its_time_left() {
    let mut it = Tracker::new();
    it.fetches(at(0), &snapshot(100));
    for (seconds, entries, mib, text) in [
        (0, [0, 100], [0, 0, 0], "fetching a snapshot: 0 of 1000 MiB"),
        (1, [0, 110], [400, 0, 0], "fetching a snapshot: 400 of 1000 MiB"),
        (2, [0, 120], [401, 0, 0], "fetching a snapshot: 401 of 1000 MiB, about 10 min left"),
        (11, [0, 210], [600, 0, 0], "fetching a snapshot: 600 of 1000 MiB, about 21 s left"),
        (30, [0, 400], [1000, 0, 0], "verifying a snapshot: 0 of 1000 MiB"),
        (31, [0, 410], [1000, 250, 0], "verifying a snapshot: 250 of 1000 MiB, about 4 s left"),
        (34, [0, 440], [1000, 1000, 7], "loading a snapshot: 7 of 1000 MiB"),
        (40, [100, 500], [1000; 3], "applying entries: 0 of 400"),
        (42, [220, 520], [1000; 3], "applying entries: 120 of 420, about 7 s left"),
        (48, [575, 580], [1000; 3], "applying entries: 475 of 480, about 1 s left"),
        (49, [585, 590], [1000; 3], ""),
    ] {
        assert_eq!(it.sees(seconds, entries, mib), text);
        assert_eq!(it.says(seconds), "");
    }
}

#[test]
fn a_node_that_is_busy_or_idle_is_not_behind() {
    let mut it = Tracker::new();
    for second in 1..200 {
        assert_eq!(it.sees(second, [1000 * (second - 1), 1000 * second], [0; 3]), "");
    }
    assert_eq!(it.sees(900, [199_000, 199_001], [0; 3]), "");
}

#[test]
fn a_node_that_gains_nothing_for_a_minute_has_a_trouble_until_it_does() {
    let mut it = Tracker::new();
    for second in 1..=66 {
        it.sees(second, [second, 10 * second], [0; 3]);
        assert_eq!(it.says(second).contains("entries behind"), second >= 64, "{second}");
    }
    assert!(it.sees(67, [650, 670], [0; 3]).contains("left"));
    assert_eq!(it.says(67), "");
}

#[test]
fn a_disk_that_is_too_small_is_reported_with_what_it_lacks() {
    let mut it = Tracker::new();
    it.fetches(at(0), &snapshot(100));
    for (free_mib, text) in [(600, "its disk lacks 300 MiB"), (900, "")] {
        let (total, received, free_bytes) = (1000 << 20, 100 << 20, free_mib << 20);
        let incoming = Incoming { total, received, free_bytes, ..Incoming::default() };
        it.observe(at(1), Index::ZERO, |_| Some(incoming));
        assert_eq!(it.says(1).split(" for ").next(), Some(text));
    }
}

#[test]
fn a_failure_is_a_trouble_once_nothing_has_arrived_for_ten_seconds_also_across_offers() {
    let mut it = Tracker::new();
    it.fetches(at(0), &snapshot(100));
    it.sees(5, [0, 100], [1, 0, 0]);
    it.fetch_failed(at(8), "connection lost".into());
    it.fetches(at(9), &snapshot(200));
    assert_eq!(it.says(14), "");
    assert!(it.says(15).contains("keeps failing (connection lost)"));
    it.sees(16, [0, 200], [1, 0, 0]);
    assert_eq!(it.says(99), "");
}

#[test]
fn a_fetch_that_is_not_offered_again_is_forgotten() {
    let mut it = Tracker::new();
    it.fetches(at(0), &snapshot(100));
    it.fetch_failed(at(1), "connection lost".into());
    assert_eq!(it.sees(7, [20, 100], [0; 3]), "applying entries: 0 of 80");
    assert_eq!(it.says(20), "");
}

#[test]
fn the_third_snapshot_in_a_row_is_a_trouble_until_the_node_has_caught_up() {
    let mut it = Tracker::new();
    for round in 1..=3 {
        it.fetches(at(10 * round), &snapshot(100 * round));
        it.sees(10 * round, [100 * round - 100, 100 * round + 50], [1000; 3]);
        it.sees(10 * round + 5, [100 * round, 100 * round + 100], [1000; 3]);
        assert_eq!(it.says(10 * round + 5).contains("3 snapshots in a row"), round == 3);
    }
    assert_eq!(it.sees(40, [400, 400], [1000; 3]), "");
    assert_eq!(it.says(40), "");
}
