//! Spaces the rounds of a group on a crowded host, so that each carries more commands. A host is
//! *crowded* while it has several groups and its thread is busy (`driver/load.rs`).
//!
//! A round costs far more than a command in it. On a crowded host, commands that each begin a round
//! wait for the rounds of the other groups. If they spend that time in the queue of their own
//! group, they share one.

use std::time::Duration;

use raft_core::Index;

use super::GroupLoop;

/// A round with this many entries gains little from more.
const LARGE_ROUND: u64 = 32;

/// A group stays spaced for this many rounds after the last one in which commands met.
const SHARED_ROUNDS: u8 = 8;

/// A shorter wait is not worth a timer. The upper bound is the most that a command loses.
const WAIT: (Duration, Duration) = (Duration::from_millis(3), Duration::from_millis(10));

/// Remembers whether a group has several callers at a time.
#[derive(Debug, Default)]
pub(crate) struct Spacing {
    shared_rounds: u8,
}

impl Spacing {
    /// How long proposals wait after a round with this many entries has begun, which are the last
    /// of the `uncommitted` ones. `queue_time` is the part of a commit that is due to load.
    fn after_round(
        &mut self,
        entries: u64,
        uncommitted: u64,
        queue_time: Duration,
    ) -> Option<Duration> {
        // A lone caller would wait for a round that it shares with no other.
        self.shared_rounds =
            if uncommitted > 1 { SHARED_ROUNDS } else { self.shared_rounds.saturating_sub(1) };
        // The callers of the round need some time after its commit to propose again.
        let wait = (queue_time * 3 / 2).min(WAIT.1);
        (self.shared_rounds > 0 && entries < LARGE_ROUND && wait >= WAIT.0).then_some(wait)
    }
}

impl GroupLoop {
    /// Holds the next proposals for a while, if the entries after `before` begin a small round.
    pub(super) fn space_rounds(&mut self, before: Index) {
        let Some(wakes) = self.registry.crowded_wakes() else { return };
        let state = self.node.state();
        let last = state.log().last().index;
        if last <= before || state.leader() != Some(self.node.id()) {
            return;
        }
        let [entries, uncommitted] = [before, state.commit_index()].map(|it| last.get() - it.get());
        if let Some(wait) = self.spacing.after_round(entries, uncommitted, self.stages.queue_time())
            && let Some(release) = self.inputs.hold_proposals()
        {
            wakes.after(wait, release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUEUED: Duration = Duration::from_millis(4);

    #[test]
    fn a_lone_caller_waits_only_shortly_after_others_have_left() {
        let mut spacing = Spacing::default();
        assert_eq!(spacing.after_round(1, 1, QUEUED), None);
        assert_eq!(spacing.after_round(1, 2, QUEUED), Some(Duration::from_millis(6)));
        let waits = (0..100).filter_map(|_| spacing.after_round(1, 1, QUEUED));
        assert_eq!(waits.count(), usize::from(SHARED_ROUNDS) - 1);
    }

    #[test]
    fn large_rounds_and_short_queues_cause_no_wait() {
        let mut spacing = Spacing::default();
        assert_eq!(spacing.after_round(LARGE_ROUND, LARGE_ROUND, QUEUED), None);
        assert_eq!(spacing.after_round(2, 2, Duration::from_millis(1)), None);
    }

    #[test]
    fn no_command_waits_for_more_than_ten_milliseconds() {
        let wait = Spacing::default().after_round(2, 2, Duration::from_secs(5));
        assert_eq!(wait, Some(Duration::from_millis(10)));
    }
}
