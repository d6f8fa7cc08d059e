//! How far a node is with catching up, how long that will take, and why it cannot finish. No I/O.

use std::fmt;
use std::time::Duration;

use raft_core::{Index, SnapshotId, SnapshotMeta, Time};
use raft_storage::Incoming;

/// The progress of a node that is behind its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CatchUp {
    /// What the node does.
    pub step: CatchUpStep,
    /// The bytes or entries of this step that are done.
    pub done: u64,
    /// The bytes or entries of this step. Entries become more while the group is written to.
    pub total: u64,
    /// The time until this step ends, at the recent pace; `None` if it gains nothing.
    pub time_left: Option<Duration>,
}

/// The steps of catching up, in their order. A node that needs no snapshot has only the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatchUpStep {
    /// It receives the bytes of a snapshot.
    Fetch,
    /// It reads them back from its disk.
    Verify,
    /// Its state machine reads them.
    Load,
    /// It receives and applies entries.
    Entries,
}

/// `fetching a snapshot: 512 of 2048 MiB, about 24 s left`.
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
    fetch: Option<Fetching>,
    /// The snapshots that the node has received, or a part of them, since it fell behind.
    snapshots: u32,
    /// The space that the disk lacks for the rest of the snapshot.
    lacking_bytes: u64,
}

#[derive(Debug)]
struct Fetching {
    id: SnapshotId,
    covered: Index,
    /// The most bytes that it has had, and since when.
    received: (u64, Time),
    /// Why the last attempt has failed, until more bytes arrive.
    failure: Option<String>,
    /// When it has failed, until the next one begins.
    ended_at: Option<Time>,
}

/// A node is behind once it takes longer than this for an entry that it knows to be committed.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// The pace is that of one or two such spans.
const SPAN: Duration = Duration::from_mins(1);

/// A fetch that fails is a trouble once it has gained nothing for this time.
const FAILING_MAX: Duration = Duration::from_secs(10);

/// A leader that has not repeated its offer in this time sends entries instead.
const OFFER_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// A change of the leader can cost one snapshot, so only the third one is a trouble.
const SNAPSHOTS_MAX: u32 = 2;

impl Tracker {
    pub(crate) const fn new() -> Self {
        Self { leader_commit: Index::ZERO, goal: (Index::ZERO, Time::ZERO), behind: None }
    }

    /// Notes that a fetch begins, or continues after a failure.
    pub(crate) fn fetches(&mut self, now: Time, snapshot: &SnapshotMeta) {
        let behind = self.behind.get_or_insert_with(|| Behind::new(now, Index::ZERO));
        let (id, covered) = (snapshot.id, snapshot.last_included.index);
        if let Some(fetch) = behind.fetch.as_mut().filter(|it| it.id == id) {
            fetch.ended_at = None;
        } else {
            // A newer offer does not end a failure.
            let earlier = behind.fetch.take().filter(|it| it.failure.is_some());
            let received = (0, earlier.as_ref().map_or(now, |it| it.received.1));
            let failure = earlier.and_then(|it| it.failure);
            behind.fetch = Some(Fetching { id, covered, received, failure, ended_at: None });
            behind.begin(now, CatchUpStep::Fetch, 0, snapshot.data_bytes);
        }
    }

    pub(crate) fn fetch_failed(&mut self, now: Time, reason: String) {
        if let Some(fetch) = self.behind.as_mut().and_then(|it| it.fetch.as_mut()) {
            (fetch.failure, fetch.ended_at) = (Some(reason), Some(now));
        }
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
        let is_dropped = |at: Time| now.since(at) > OFFER_INTERVAL_MAX;
        behind.fetch.take_if(|it| applied >= it.covered || it.ended_at.is_some_and(is_dropped));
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

    /// Why the node cannot finish, with the remedy.
    pub(crate) fn trouble(&self, now: Time) -> Option<String> {
        let behind = self.behind.as_ref()?;
        let CatchUp { step, done, total, time_left } = behind.progress;
        let fetch = behind.fetch.as_ref();
        let failing = fetch.filter(|it| now.since(it.received.1) >= FAILING_MAX);
        if step == CatchUpStep::Fetch && behind.lacking_bytes > 0 {
            Some(format!(
                "its disk lacks {} MiB for the snapshot of the leader; free space or enlarge it",
                behind.lacking_bytes.div_ceil(1 << 20)
            ))
        } else if let Some(failure) = failing.and_then(|it| it.failure.as_ref()) {
            Some(format!(
                "fetching the snapshot of the leader keeps failing ({failure}); see its log and \
                 that of the leader"
            ))
        } else if behind.snapshots > SNAPSHOTS_MAX {
            Some(format!(
                "it has needed {} snapshots in a row, because the leader dropped the entries after \
                 each; write less for a while, free space on the disk of the leader, or lift a \
                 limit that was set for its log or for sending snapshots",
                behind.snapshots
            ))
        } else {
            let is_measured = now.since(behind.samples[0].0) >= SPAN;
            (step == CatchUpStep::Entries && is_measured && time_left.is_none()).then(|| {
                format!(
                    "it is {} entries behind and has gained nothing for a minute; write less for \
                     a while, or give it a faster disk, network or processor",
                    total - done
                )
            })
        }
    }
}

impl Behind {
    fn new(now: Time, applied_before: Index) -> Box<Self> {
        let progress = CatchUp { step: CatchUpStep::Entries, done: 0, total: 0, time_left: None };
        let samples = [(now, 0); 2];
        Box::new(Self {
            progress,
            applied_before,
            samples,
            fetch: None,
            snapshots: 0,
            lacking_bytes: 0,
        })
    }

    fn begin(&mut self, now: Time, step: CatchUpStep, done: u64, total: u64) {
        self.progress = CatchUp { step, done, total, time_left: None };
        self.samples = [(now, total - done); 2];
    }

    fn receive(&mut self, now: Time, incoming: Incoming) {
        let Incoming { total, received, verified, loaded, free_bytes, .. } = incoming;
        self.lacking_bytes = (total - received).saturating_sub(free_bytes);
        if let Some(fetch) = self.fetch.as_mut().filter(|it| received > it.received.0) {
            let is_first = fetch.received.0 == 0;
            (fetch.received, fetch.failure) = ((received, now), None);
            if is_first {
                // An earlier process may have received a part, which says nothing of the pace.
                self.snapshots += 1;
                self.begin(now, CatchUpStep::Fetch, received, total);
            }
        }
        let (step, done) = match () {
            () if received < total => (CatchUpStep::Fetch, received),
            () if verified < total => (CatchUpStep::Verify, verified),
            () => (CatchUpStep::Load, loaded.min(total)),
        };
        self.advance(now, step, done, total);
    }

    fn advance(&mut self, now: Time, step: CatchUpStep, done: u64, total: u64) {
        if step != self.progress.step || self.progress.total == 0 {
            return self.begin(now, step, done, total);
        }
        let left = total - done;
        if now.since(self.samples[1].0) >= SPAN {
            self.samples = [self.samples[1], (now, left)];
        }
        let (since, left_then) = self.samples[0];
        let gained = u128::from(left_then.saturating_sub(left));
        let millis = (now.since(since).as_millis() * u128::from(left)).checked_div(gained);
        let time_left = millis.and_then(|it| it.try_into().ok()).map(Duration::from_millis);
        self.progress = CatchUp { step, done, total, time_left };
    }
}

#[cfg(test)]
mod tests;
