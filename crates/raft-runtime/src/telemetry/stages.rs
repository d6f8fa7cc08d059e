//! Measures how long proposals spend in each stage.
//!
//! Proposals carry no timestamps. Each iteration of the main loop that adds entries records one
//! mark: the range of entries and the time. When a stage has progressed, the marks give the
//! durations of all entries that have left it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use raft_core::{Body, EntryId, Index, Message, RaftNode, Time};

use crate::clock::Clock;
use crate::telemetry::histogram::{DurationStats, Histogram};
use crate::telemetry::traces::{Sampling, Stage, Traces};

/// A histogram per stage, shared by all groups of a node.
///
/// The threads that apply entries record `Answered`; the main loops record all other stages.
#[derive(Clone, Debug, Default)]
pub(crate) struct StageTimes([Arc<Histogram>; Stage::ALL.len()]);

impl StageTimes {
    pub(crate) fn record(&self, stage: Stage, took: Duration, count: u64) {
        self.0[stage as usize].record(took, count);
    }

    /// Records a range of entries that entered a stage at `since` and left it now.
    fn record_all(&self, stage: Stage, gone: &Range<u64>, since: Time, now: Time) {
        self.record(stage, now.since(since), gone.end - gone.start);
    }

    pub(crate) fn read(&self, stage: Stage) -> DurationStats {
        self.0[stage as usize].read()
    }
}

/// Tracks which proposals are in which stage.
#[derive(Debug)]
pub(crate) struct Stages {
    times: StageTimes,
    traces: Traces,
    /// The last entry of the log at the previous update.
    last: EntryId,
    /// Number of proposals accepted from callers on this node.
    accepted: u64,
    /// Accepted proposals that are not in the log yet, by sequence number.
    appending: PendingRanges,
    // The following are by log index.
    sending: PendingRanges,
    persisting: PendingRanges,
    committing: PendingRanges,
    applying: PendingRanges,
    /// The average times from the append of an entry until it is durable, and until it is
    /// committed.
    write_time: Smoothed,
    commit_time: Smoothed,
    /// The shortest commit of this node as a leader.
    commit_time_min: Duration,
}

/// A moving average in which the last duration has a weight of one eighth.
#[derive(Debug, Default)]
struct Smoothed(Duration);

impl Smoothed {
    fn add(&mut self, took: Duration) {
        self.0 = (7 * self.0 + took) / 8;
    }
}

/// The time that the tasks of callers are given to take their answers.
const CALLERS_TIME: Duration = Duration::from_millis(1);

/// The longest time that proposals are held for callers; more than a commit on a spinning disk.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(25);

impl Stages {
    /// Starts measuring; entries that are in the log already are ignored.
    pub(crate) fn new(times: StageTimes, sampling: Sampling, node: &RaftNode) -> Self {
        Self {
            times,
            traces: Traces::new(sampling, node.id()),
            last: node.state().log().last(),
            accepted: 0,
            appending: PendingRanges::default(),
            sending: PendingRanges::default(),
            persisting: PendingRanges::default(),
            committing: PendingRanges::default(),
            applying: PendingRanges::default(),
            write_time: Smoothed::default(),
            commit_time: Smoothed::default(),
            commit_time_min: Duration::MAX,
        }
    }

    /// Whether a commit takes at most twice as long as the write of this node.
    pub(crate) fn is_bound_by_disk(&self) -> bool {
        self.commit_time.0 <= 2 * self.write_time.0
    }

    /// How much longer than the shortest one a commit takes now. A slow link or disk has no part in
    /// that.
    pub(crate) const fn queue_time(&self) -> Duration {
        self.commit_time.0.saturating_sub(self.commit_time_min)
    }

    /// The time after which the callers of a proposal usually have their answers.
    pub(crate) fn answer_time_max(&self) -> Duration {
        // One stall of the disk must not hold the next proposals for as long.
        (2 * self.commit_time.0 + CALLERS_TIME).min(ANSWER_TIME_MAX)
    }

    /// Records an accepted proposal, which the caller made at `requested_at`.
    pub(crate) fn accept(&mut self, now: Time, requested_at: Time) {
        self.times.record(Stage::Queued, now.since(requested_at), 1);
        self.appending.enter(self.accepted..self.accepted + 1, now);
        self.accepted += 1;
    }

    /// Records the progress of the log and the commit index.
    pub(crate) fn observe(&mut self, node: &RaftNode, clock: Clock) {
        let (log, commit) = (node.state().log(), node.state().commit_index());
        let (last, committed) = (log.last(), after(commit));
        if last == self.last && self.appending.is_empty() && !self.committing.begins_in(committed) {
            return;
        }
        let (now, leads) = (clock.now(), node.state().leader() == Some(node.id()));
        let Self { times, traces, appending, sending, persisting, committing, applying, .. } = self;
        let inside = self.accepted.saturating_sub(node.forwarded_proposals() as u64);
        appending.leave(inside, |gone, since| times.record_all(Stage::Appended, &gone, since, now));
        if last != self.last {
            let mut first = after(self.last.index);
            if !log.holds(self.last) {
                // A new leader replaced the end of the log, or a snapshot replaced all of it.
                first = committed;
                for ranges in [&mut *sending, persisting, committing] {
                    ranges.cut(first);
                }
                traces.cut(first);
            }
            let entries = first..after(last.index);
            if leads {
                sending.enter(entries.clone(), now);
            }
            persisting.enter(entries.clone(), now);
            committing.enter(entries.clone(), now);
            traces.begin(&entries, log, now);
            self.last = last;
        }
        committing.leave(committed, |gone, since| {
            times.record_all(Stage::Committed, &gone, since, now);
            self.commit_time.add(now.since(since));
            if leads {
                self.commit_time_min = self.commit_time_min.min(now.since(since));
            }
            traces.log_stage(Stage::Committed, &gone, now);
            applying.enter(gone, now);
        });
        // Committed entries are sent only to slow followers, which is not measured.
        sending.leave(committed, |_, _| {});
    }

    /// Frees the room for marks that is not in use.
    pub(crate) fn shrink(&mut self) {
        let Self { appending, sending, persisting, committing, applying, .. } = self;
        for ranges in [appending, sending, persisting, committing, applying] {
            ranges.0.shrink_to_fit();
        }
    }

    /// Records that entries up to `last` were handed to the transport.
    pub(crate) fn send(&mut self, last: Index, clock: Clock) {
        if self.sending.begins_in(after(last)) {
            let now = clock.now();
            let (times, traces) = (&self.times, &mut self.traces);
            self.sending.leave(after(last), |gone, since| {
                times.record_all(Stage::Sent, &gone, since, now);
                traces.log_stage(Stage::Sent, &gone, now);
            });
        }
    }

    /// Records that entries up to `durable` were durable at that time.
    pub(crate) fn persist(&mut self, durable: Index, at: Time) {
        let (times, traces) = (&self.times, &mut self.traces);
        self.persisting.leave(after(durable), |gone, since| {
            times.record_all(Stage::Durable, &gone, since, at);
            self.write_time.add(at.since(since));
            traces.log_stage(Stage::Durable, &gone, at);
        });
    }

    /// Records that entries up to `applied` were applied at that time.
    pub(crate) fn apply(&mut self, applied: Index, at: Time) {
        let (times, traces) = (&self.times, &mut self.traces);
        self.applying.leave(after(applied), |gone, since| {
            times.record_all(Stage::Applied, &gone, since, at);
            traces.log_stage(Stage::Applied, &gone, at);
        });
    }
}

/// The last entry in these messages; zero without entries.
pub(crate) fn last_sent(messages: &[Message]) -> Index {
    let mut last = Index::ZERO;
    for message in messages {
        if let Body::AppendEntries(append) = &message.body
            && !append.slice.is_empty()
        {
            last = last.max(append.slice.last().index);
        }
    }
    last
}

/// The number after an index: ranges are half open.
const fn after(index: Index) -> u64 {
    index.get() + 1
}

/// The entries that are in one stage: ascending ranges with the time at which they entered it.
#[derive(Debug, Default)]
struct PendingRanges(VecDeque<Mark>);

#[derive(Debug, PartialEq, Eq)]
struct Mark {
    numbers: Range<u64>,
    since: Time,
}

/// Maximum number of ranges per stage. Beyond it, new entries extend the last range.
const MARKS_MAX: usize = 4096;

impl PendingRanges {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an entry below `end` is in this stage.
    fn begins_in(&self, end: u64) -> bool {
        self.0.front().is_some_and(|mark| mark.numbers.start < end)
    }

    fn enter(&mut self, numbers: Range<u64>, since: Time) {
        if numbers.is_empty() {
            return;
        }
        let is_full = self.0.len() >= MARKS_MAX;
        match self.0.back_mut() {
            Some(mark) if is_full || mark.since == since && mark.numbers.end == numbers.start => {
                mark.numbers.end = numbers.end;
            }
            Some(_) | None => self.0.push_back(Mark { numbers, since }),
        }
    }

    /// Removes all entries below `end`, and calls `on_leave` for each range with its time.
    fn leave(&mut self, end: u64, mut on_leave: impl FnMut(Range<u64>, Time)) {
        while let Some(mark) = self.0.front_mut().filter(|mark| mark.numbers.start < end) {
            let gone = mark.numbers.start..mark.numbers.end.min(end);
            mark.numbers.start = gone.end;
            on_leave(gone, mark.since);
            if mark.numbers.is_empty() {
                self.0.pop_front();
            }
        }
    }

    /// Removes all entries from `end` on.
    fn cut(&mut self, end: u64) {
        self.0.retain(|mark| mark.numbers.start < end);
        if let Some(mark) = self.0.back_mut() {
            mark.numbers.end = mark.numbers.end.min(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(ranges: &mut PendingRanges, end: u64) -> Vec<(Range<u64>, u64)> {
        let mut left = Vec::new();
        ranges.leave(end, |gone, since| left.push((gone, since.as_nanos())));
        left
    }

    /// A range can leave a stage in parts, each with the time at which the range entered. Entries
    /// that were cut are never reported.
    #[test]
    fn numbers_leave_with_the_time_of_their_round() {
        let mut ranges = PendingRanges::default();
        ranges.enter(1..5, Time::from_nanos(10));
        ranges.enter(5..6, Time::from_nanos(10));
        ranges.enter(6..9, Time::from_nanos(20));
        assert_eq!(ranges.0.len(), 2, "one mark a round");
        assert_eq!(left(&mut ranges, 3), [(1..3, 10)]);
        assert_eq!(left(&mut ranges, 3), []);
        assert_eq!(left(&mut ranges, 8), [(3..6, 10), (6..8, 20)]);
        ranges.enter(9..20, Time::from_nanos(30));
        ranges.cut(8);
        assert!(ranges.is_empty() && !ranges.begins_in(100));
        ranges.enter(8..20, Time::from_nanos(40));
        ranges.cut(10);
        assert_eq!(left(&mut ranges, 100), [(8..10, 40)]);
    }

    /// The memory of a stalled stage is bounded, and no entry is lost.
    #[test]
    fn the_marks_are_bounded() {
        let mut ranges = PendingRanges::default();
        let rounds = 2 * MARKS_MAX as u64;
        for round in 0..rounds {
            ranges.enter(round..round + 1, Time::from_nanos(round));
        }
        assert_eq!(ranges.0.len(), MARKS_MAX);
        let count: u64 =
            left(&mut ranges, rounds).iter().map(|(gone, _)| gone.end - gone.start).sum();
        assert_eq!(count, rounds);
    }
}
