//! How far a node is with catching up, how long that will take, and why it cannot finish. No I/O.

use std::fmt;
use std::time::Duration;

use raft_core::{Index, NodeId, SnapshotId, SnapshotMeta, Time};
use raft_storage::Incoming;

/// The progress of a node that is catching up with the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CatchUp {
    /// What the node is currently doing.
    pub step: CatchUpStep,
    /// How many bytes or entries the node has processed in this step.
    pub done: u64,
    /// The total number of bytes or entries in this step. The number of entries grows while the
    /// group accepts writes.
    pub total: u64,
    /// The estimated time left in this step, or `None` if the node isn't gaining ground.
    pub time_left: Option<Duration>,
}

/// The steps of catching up, in order. A node that doesn't need a snapshot skips to the last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatchUpStep {
    /// The node is downloading a snapshot.
    Fetch,
    /// The node is reading the snapshot back from disk to verify it.
    Verify,
    /// The state machine is loading the snapshot.
    Load,
    /// The node is receiving and applying log entries.
    Entries,
}

/// Formats the progress like `fetching a snapshot: 512 of 2048 MiB, about 24 s left`.
impl fmt::Display for CatchUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (step, size, unit) = match self.step {
            CatchUpStep::Fetch => ("fetching a snapshot", 1 << 20, " MiB"),
            CatchUpStep::Verify => ("verifying a snapshot", 1 << 20, " MiB"),
            CatchUpStep::Load => ("loading a snapshot", 1 << 20, " MiB"),
            CatchUpStep::Entries => ("applying entries", 1, ""),
        };
        write!(f, "{step}: {} of {}{unit}", self.done / size, self.total.div_ceil(size))?;
        match self.time_left.map(|it| it.as_secs().saturating_add(1)) {
            Some(seconds @ ..120) => write!(f, ", about {seconds} s left"),
            Some(seconds) => write!(f, ", about {} min left", seconds / 60),
            None => Ok(()),
        }
    }
}

/// Why a fetch has ended without its snapshot.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FetchFailure {
    #[error("the peer is busy sending snapshots to other nodes")]
    Busy,
    #[error("the peer no longer has this snapshot")]
    Gone,
    #[error("{0}")]
    Other(String),
}

/// Follows the distance between a node and its leader.
#[derive(Debug)]
pub(crate) struct Tracker {
    /// The commit index in the last message of the leader.
    pub(crate) leader_commit: Index,
    /// An earlier value of it that the node is to reach, and when the node knew of it.
    goal: (Index, Time),
    behind: Option<Box<Behind>>,
}

#[derive(Debug)]
struct Behind {
    progress: CatchUp,
    /// The last entry that was applied when the step began.
    applied_before: Index,
    /// What was left at two earlier times of this step, the older one first.
    samples: [(Time, u64); 2],
    /// The most that was left since the older sample. The pace counts from there.
    peak: (Time, u64),
    fetch: Option<Fetching>,
    /// The last leader that has offered a snapshot, and how many of its snapshots the node has
    /// installed, or fetched for so long that the leader removed them.
    spent: Option<(NodeId, u32)>,
    /// The fewest bytes that were missing when the leader removed a snapshot with blobs.
    least_missing: u64,
}

#[derive(Debug)]
struct Fetching {
    id: SnapshotId,
    covered: Index,
    incoming: Option<Incoming>,
    /// When it has last received or verified bytes, or waited for its turn.
    moved_at: Time,
    /// Why the last attempt has failed, until more bytes arrive.
    failure: Option<FetchFailure>,
    /// When it has failed, until the next one begins.
    ended_at: Option<Time>,
}

/// A node is behind once it takes longer than this for an entry that it knows to be committed.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The pace is that of one or two such spans. To gain nothing in one is a trouble.
const SPAN: Duration = Duration::from_mins(1);

/// A fetch that fails is a trouble once it has gained nothing for this time.
const FAILING_MAX: Duration = Duration::from_secs(10);

/// A leader that has not repeated its offer in this time sends entries instead.
const OFFER_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The longest pause after a failed fetch. It's shorter than [`OFFER_INTERVAL_MAX`], so that the
/// failure isn't forgotten during the pause.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3);

/// A new leader has kept no entries for the node, so only its third snapshot is a trouble.
const SPENT_MAX: u32 = 2;

impl Tracker {
    pub(crate) const fn new() -> Self {
        Self { leader_commit: Index::ZERO, goal: (Index::ZERO, Time::ZERO), behind: None }
    }

    /// Notes that a fetch begins, or continues after a failure.
    pub(crate) fn fetches(&mut self, now: Time, leader: NodeId, snapshot: &SnapshotMeta) {
        let behind = self.behind.get_or_insert_with(|| Behind::new(now, Index::ZERO));
        behind.spent = behind.spent.filter(|it| it.0 == leader).or(Some((leader, 0)));
        let (id, covered) = (snapshot.id, snapshot.last_included.index);
        if let Some(fetch) = behind.fetch.as_mut().filter(|it| it.id == id) {
            fetch.ended_at = None;
            return;
        }
        // A newer offer does not end a failure.
        let earlier = behind.fetch.take().filter(|it| it.failure.is_some());
        let with_blobs = earlier.as_ref().and_then(|it| it.incoming).filter(|it| it.has_blobs);
        let (moved_at, failure) = earlier.map_or((now, None), |it| (it.moved_at, it.failure));
        if failure == Some(FetchFailure::Gone) {
            // Blobs are kept for the next fetch, so the work is lost only if no fewer are missing.
            match with_blobs.map(|it| it.total - it.received) {
                Some(missing) if missing < behind.least_missing => {
                    (behind.least_missing, behind.spent) = (missing, Some((leader, 0)));
                }
                Some(_) | None => behind.spend(),
            }
        }
        behind.fetch =
            Some(Fetching { id, covered, incoming: None, moved_at, failure, ended_at: None });
        behind.begin(now, CatchUpStep::Fetch, 0, snapshot.data_bytes);
    }

    pub(crate) fn fetch_failed(&mut self, now: Time, failure: FetchFailure) {
        let Some(fetch) = self.behind.as_mut().and_then(|it| it.fetch.as_mut()) else { return };
        fetch.ended_at = Some(now);
        if failure == FetchFailure::Busy {
            (fetch.moved_at, fetch.failure) = (now, None);
        } else {
            fetch.failure = Some(failure);
        }
    }

    /// Whether it's too early to retry a fetch from `leader`, who repeats its offer with every
    /// heartbeat. The pause is as long as the fetch has been without progress, so it doubles with
    /// each failure, and a transfer that was merely interrupted resumes immediately.
    pub(crate) fn is_retry_early(&self, now: Time, leader: NodeId) -> bool {
        let is_same_leader =
            |behind: &&Behind| behind.spent.is_some_and(|(last, _)| last == leader);
        let behind = self.behind.as_deref().filter(is_same_leader);
        let Some(fetch) = behind.and_then(|behind| behind.fetch.as_ref()) else { return false };
        let Some(ended_at) = fetch.ended_at else { return false };
        now.since(ended_at) < ended_at.since(fetch.moved_at).min(RETRY_PAUSE_MAX)
    }

    /// Takes the last entry that is applied, and a function that finds the progress of a fetch.
    pub(crate) fn observe(
        &mut self,
        now: Time,
        applied: Index,
        incoming: impl FnOnce(SnapshotId) -> Option<Incoming>,
    ) {
        let is_late = now.since(self.goal.1) > DELAY_MAX;
        if applied >= self.goal.0.min(self.leader_commit) {
            let is_level = !is_late || applied >= self.leader_commit;
            let fetches = |it: &Behind| it.fetch.as_ref().is_some_and(|it| applied < it.covered);
            self.behind.take_if(|it| is_level && !fetches(it));
            self.goal = (self.leader_commit, now);
        } else if is_late {
            self.behind.get_or_insert_with(|| Behind::new(now, applied));
        }
        let Some(behind) = &mut self.behind else { return };
        if behind.fetch.take_if(|it| applied >= it.covered).is_some() {
            behind.spend();
        }
        behind.fetch.take_if(|it| it.ended_at.is_some_and(|at| now.since(at) > OFFER_INTERVAL_MAX));
        match behind.fetch.as_ref().map(|it| incoming(it.id)) {
            Some(Some(incoming)) => behind.receive(now, incoming),
            Some(None) => {}
            None => {
                if behind.progress.step != CatchUpStep::Entries {
                    behind.applied_before = applied;
                }
                let since = |index: Index| index.get().saturating_sub(behind.applied_before.get());
                let (done, total) = (since(applied), since(self.leader_commit.max(applied)));
                behind.advance(now, CatchUpStep::Entries, done, total);
            }
        }
    }

    pub(crate) fn progress(&self) -> Option<CatchUp> {
        self.behind.as_ref().map(|it| it.progress)
    }

    /// Why the node cannot finish, with the remedy. `has_room` is false for a nearly full disk.
    pub(crate) fn trouble(&self, now: Time, has_room: bool) -> Option<String> {
        let behind = self.behind.as_ref()?;
        let Some(fetch) = &behind.fetch else { return behind.trouble_with_entries(now, has_room) };
        let (step, resting) = (behind.progress.step, now.since(fetch.moved_at));
        let lacks = |it: Incoming| (it.total - it.received).saturating_sub(it.free_bytes);
        Some(if let Some(lacking @ 1..) = fetch.incoming.map(lacks) {
            format!(
                "it needs {} MiB more disk space for the leader's snapshot; free some space or \
                 enlarge the disk",
                lacking.div_ceil(1 << 20)
            )
        } else if let Some((_, spent @ SPENT_MAX..)) = behind.spent {
            format!(
                "it has tried to catch up from {spent} snapshots, but each time the leader \
                 compacted its log too soon; reduce writes, free space on the leader's disk, or \
                 raise the leader's limit on log size or snapshot rate"
            )
        } else if let Some(failure) = fetch.failure.as_ref().filter(|_| resting >= FAILING_MAX) {
            format!(
                "fetching the leader's snapshot keeps failing ({failure}); check the logs on both \
                 nodes"
            )
        } else if fetch.incoming.is_some() && step != CatchUpStep::Load && resting >= SPAN {
            "its snapshot transfer has made no progress for a minute; check its disk".to_owned()
        } else {
            return None;
        })
    }
}

impl Behind {
    fn new(now: Time, applied_before: Index) -> Box<Self> {
        let progress = CatchUp { step: CatchUpStep::Entries, done: 0, total: 0, time_left: None };
        let (samples, peak) = ([(now, 0); 2], (now, 0));
        Box::new(Self {
            progress,
            applied_before,
            samples,
            peak,
            fetch: None,
            spent: None,
            least_missing: u64::MAX,
        })
    }

    fn spend(&mut self) {
        self.spent = self.spent.map(|(leader, count)| (leader, count + 1));
    }

    fn begin(&mut self, now: Time, step: CatchUpStep, done: u64, total: u64) {
        self.progress = CatchUp { step, done, total, time_left: None };
        self.peak = (now, total - done);
        self.samples = [self.peak; 2];
    }

    fn receive(&mut self, now: Time, incoming: Incoming) {
        let Incoming { total, received, verified, loaded, .. } = incoming;
        let Some(fetch) = &mut self.fetch else { return };
        let before = fetch.incoming.replace(incoming);
        // After a failed sync the count begins again, which is no progress.
        if (received, verified) > before.map_or((0, 0), |it| (it.received, it.verified)) {
            (fetch.moved_at, fetch.failure) = (now, None);
        }
        let (step, done) = match () {
            () if received < total => (CatchUpStep::Fetch, received),
            () if verified < total => (CatchUpStep::Verify, verified),
            () => (CatchUpStep::Load, loaded.min(total)),
        };
        match before {
            Some(_) => self.advance(now, step, done, total),
            // An earlier process may have received a part, which says nothing of the pace.
            None => self.begin(now, step, done, total),
        }
    }

    fn advance(&mut self, now: Time, step: CatchUpStep, done: u64, total: u64) {
        if step != self.progress.step || self.progress.total == 0 {
            return self.begin(now, step, done, total);
        }
        let left = total - done;
        if now.since(self.samples[1].0) >= SPAN {
            self.samples = [self.samples[1], (now, left)];
            self.peak = self.peak.max(self.samples[0]);
        }
        if left >= self.peak.1 {
            self.peak = (now, left);
        }
        let gained = u128::from(self.peak.1 - left);
        let millis = (now.since(self.peak.0).as_millis() * u128::from(left)).checked_div(gained);
        let time_left = millis.and_then(|it| it.try_into().ok()).map(Duration::from_millis);
        self.progress = CatchUp { step, done, total, time_left };
    }

    fn trouble_with_entries(&self, now: Time, has_room: bool) -> Option<String> {
        let (left, (since, before)) = (self.progress.total - self.progress.done, self.samples[0]);
        // Entries come and are applied in batches, so a twentieth is no gain.
        let gains = left < before || left < self.peak.1 - self.peak.1 / 20;
        let remedy = if has_room {
            "reduce writes for a while, or give the node a faster disk, network, or CPU"
        } else {
            "its disk is nearly full, so free some space or enlarge the disk"
        };
        (now.since(since) >= SPAN && !gains).then(|| {
            format!(
                "it is {left} entries behind, and the gap has not shrunk for a minute; {remedy}"
            )
        })
    }
}

#[cfg(test)]
mod tests;
