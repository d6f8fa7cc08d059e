//! The progress and the troubles of a node that is behind, over time.

use raft_core::{EntryId, Membership, Term};

use super::*;

fn at(seconds: u64) -> Time {
    Time::ZERO.after(Duration::from_secs(seconds))
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

fn lost() -> FetchFailure {
    FetchFailure::Other("connection lost".into())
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
        let incoming = |id| {
            Some(Incoming { id, total, received, verified, loaded, free_bytes, has_blobs: false })
        };
        self.observe(at(seconds), Index::new(applied), incoming);
        self.progress().map(|it| it.to_string()).unwrap_or_default()
    }

    fn says(&self, seconds: u64) -> String {
        self.trouble(at(seconds), true).unwrap_or_default()
    }
}

#[test]
fn each_step_has_its_progress_and_its_time_left() {
    let mut it = Tracker::new();
    it.fetches(at(0), node(1), &snapshot(100));
    for (seconds, entries, mib, text) in [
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
    assert!(it.trouble(at(66), false).unwrap().contains("nearly full"));
    assert!(it.sees(67, [650, 670], [0; 3]).contains("left"));
    assert_eq!(it.says(67), "");
}

#[test]
fn a_disk_that_is_too_small_is_reported_with_what_it_lacks() {
    let mut it = Tracker::new();
    it.fetches(at(0), node(1), &snapshot(100));
    for (free_mib, text) in [(600, "it needs 300 MiB more disk space"), (900, "")] {
        let (total, received, free_bytes) = (1000 << 20, 100 << 20, free_mib << 20);
        let incoming = Incoming { total, received, free_bytes, ..Incoming::default() };
        it.observe(at(1), Index::ZERO, |_| Some(incoming));
        assert_eq!(it.says(1).split(" for ").next(), Some(text));
    }
}

#[test]
fn a_failure_is_a_trouble_once_nothing_has_arrived_for_ten_seconds_also_across_offers() {
    let mut it = Tracker::new();
    it.fetches(at(0), node(1), &snapshot(100));
    it.sees(5, [0, 100], [1, 0, 0]);
    it.fetch_failed(at(8), lost());
    it.fetches(at(9), node(1), &snapshot(200));
    assert_eq!(it.says(14), "");
    assert!(it.says(15).contains("keeps failing (connection lost)"));
    it.sees(16, [0, 200], [1, 0, 0]);
    assert_eq!(it.says(75), "");
    assert!(it.says(76).contains("no progress for a minute"));
}

#[test]
fn a_fetch_that_is_not_offered_again_is_forgotten() {
    let mut it = Tracker::new();
    it.fetches(at(0), node(1), &snapshot(100));
    it.fetch_failed(at(1), lost());
    assert_eq!(it.sees(7, [20, 100], [0; 3]), "applying entries: 0 of 80");
    assert_eq!(it.says(20), "");
}

#[test]
fn the_third_snapshot_of_one_leader_is_a_trouble_and_those_of_several_are_not() {
    for (leaders, is_trouble) in [([1, 1, 1], true), ([1, 2, 2], false), ([1, 1, 2], false)] {
        let mut it = Tracker::new();
        for (round, leader) in (1..).zip(leaders) {
            it.fetches(at(10 * round), node(leader), &snapshot(100 * round));
            it.sees(10 * round, [100 * round - 100, 100 * round + 50], [1000; 3]);
            assert_eq!(it.says(10 * round).contains("from 2 snapshots"), is_trouble && round == 3);
            it.sees(10 * round + 5, [100 * round, 100 * round + 100], [1000; 3]);
        }
        assert_eq!(it.sees(40, [400, 400], [1000; 3]), "");
    }
}

#[test]
fn snapshots_that_the_leader_removes_during_their_fetches_count_too() {
    let mut it = Tracker::new();
    for round in 1..=3 {
        it.fetches(at(round), node(1), &snapshot(100 * round));
        assert_eq!(it.says(round).contains("from 2 snapshots"), round == 3);
        it.fetch_failed(at(round), FetchFailure::Gone);
    }
}

#[test]
fn a_removed_snapshot_with_blobs_counts_only_if_no_fewer_are_missing_than_before() {
    let mut it = Tracker::new();
    let rounds = [
        (900, false),
        (800, false),
        (800, false),
        (700, false),
        (750, false),
        (700, false),
        (0, true),
    ];
    for (round, (missing, is_trouble)) in (1..).zip(rounds) {
        it.fetches(at(round), node(1), &snapshot(100 * round));
        assert_eq!(it.says(round).contains("from 2 snapshots"), is_trouble, "round {round}");
        let (total, received, free_bytes) = (1000, 1000 - missing, u64::MAX);
        let incoming =
            Incoming { total, received, free_bytes, has_blobs: true, ..Incoming::default() };
        it.observe(at(round), Index::ZERO, |_| Some(incoming));
        it.fetch_failed(at(round), FetchFailure::Gone);
    }
}

#[test]
fn a_node_that_waits_for_its_turn_at_the_leader_has_no_trouble() {
    let mut it = Tracker::new();
    for second in 0..200 {
        it.fetches(at(second), node(1), &snapshot(100));
        it.fetch_failed(at(second), FetchFailure::Busy);
        it.sees(second, [0, 100], [5, 0, 0]);
        assert_eq!(it.says(second), "");
    }
}

#[test]
fn a_fetch_that_begins_again_after_a_failed_sync_has_no_trouble_and_its_own_pace() {
    let mut it = Tracker::new();
    it.fetches(at(0), node(1), &snapshot(100));
    it.sees(0, [0, 100], [0; 3]);
    it.sees(9, [0, 100], [900, 0, 0]);
    it.fetch_failed(at(9), lost());
    it.fetches(at(10), node(1), &snapshot(100));
    it.sees(10, [0, 100], [0; 3]);
    assert!(it.sees(30, [0, 100], [500, 0, 0]).ends_with("about 21 s left"));
    assert_eq!(it.says(30), "");
}

#[test]
fn the_pace_counts_from_the_end_of_a_burst_of_writes() {
    let mut it = Tracker::new();
    for second in 1..=80 {
        let text = it.sees(second, [1000 * second, 3000 * second.min(30)], [0; 3]);
        assert_eq!(it.says(second), "");
        assert!(second < 80 || text.ends_with("about 11 s left"), "{text}");
    }
}

#[test]
fn the_pause_after_a_failed_fetch_grows_until_bytes_arrive_or_the_leader_changes() {
    let (mut tracker, mut attempts) = (Tracker::new(), 0);
    // The leader offers its snapshot ten times a second, and each attempt fails after 10 ms.
    for offer in 0..300 {
        let now = Time::ZERO.after(Duration::from_millis(100 * offer));
        if !tracker.is_retry_early(now, node(1)) {
            tracker.fetches(now, node(1), &snapshot(100));
            tracker.fetch_failed(now.after(Duration::from_millis(10)), lost());
            attempts += 1;
        }
    }
    assert!((10..20).contains(&attempts), "{attempts}");
    tracker.fetches(at(31), node(1), &snapshot(100));
    tracker.fetch_failed(at(31), lost());
    assert!(tracker.is_retry_early(at(32), node(1)) && !tracker.is_retry_early(at(32), node(2)));
    tracker.fetches(at(35), node(1), &snapshot(100));
    tracker.sees(36, [0, 100], [1, 0, 0]);
    tracker.fetch_failed(at(36), lost());
    assert!(!tracker.is_retry_early(at(36), node(1)));
}
