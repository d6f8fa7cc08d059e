//! The last move of the leader, and the pause that follows it.
//!
//! Leading adds load, so whichever member leads may look like the slow one. To keep leadership from
//! going around in circles, placement pauses after each move. The pause starts at a minute and
//! doubles whenever the next move comes soon after it ends, up to an hour.
//!
//! An operator who transfers leadership to a slow member overrules placement, so that member may
//! lead for an hour. Choosing a healthy member overrules nothing and causes no pause.
//!
//! The leader that steps aside records the move once it sees who took over. From then on, every
//! member repeats the move in its reports, so the pause also binds later leaders and members that
//! restart.
//!
//! If all members restart at once, they forget the pause between moves, which costs at most one
//! early move.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::links::Rank;
use super::rule::Check;
use super::{LeaderMove, MoveReason};
use crate::{NodeId, Term, Time};

const PAUSE_MIN: Duration = Duration::from_mins(1);

/// The longest pause, which is also the pause after an operator has chosen a slow member.
pub(super) const PAUSE_MAX: Duration = Duration::from_hours(1);

/// If the leader stays for this long after a pause has ended, the next pause is the shortest again.
const CALM: Duration = Duration::from_mins(10);

/// What a node knows about moves. The records are boxed because most groups never have one.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Moves {
    attempt: Option<Box<Attempt>>,
    last: Option<Box<Known>>,
}

/// A transfer that this node started as the leader, and whose result it doesn't know yet.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Attempt {
    pub(crate) reason: MoveReason,
    pub(crate) started_at: Time,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// Whether placement itself would have accepted `to` as the leader.
    pub(crate) is_target_suitable: bool,
    pub(crate) term: Term,
    /// The check that was the newest when the transfer started.
    pub(crate) check: Option<Check>,
}

#[derive(Clone, Debug, Hash)]
struct Known {
    /// The move, with the age that it had at `learned_at`. It may be older than this process.
    record: LeaderMove,
    learned_at: Time,
    is_taken: bool,
}

impl Moves {
    pub(crate) fn start(&mut self, attempt: Attempt) {
        self.attempt = Some(Box::new(attempt));
    }

    pub(crate) fn cancel(&mut self) {
        self.attempt = None;
    }

    /// Returns when this node started to step aside as the slow member, if it's doing so.
    pub(crate) fn stepping_aside_since(&self) -> Option<Time> {
        let attempt = self.attempt.as_ref()?;
        (attempt.reason != MoveReason::Operator).then_some(attempt.started_at)
    }

    /// Records that `leader` leads `term`, and returns whether that completes this node's attempt.
    /// A leader that appears after `wait_max` has nothing to do with the attempt.
    pub(crate) fn complete(
        &mut self,
        now: Time,
        leader: NodeId,
        term: Term,
        wait_max: Duration,
    ) -> bool {
        let attempt = self.attempt.take_if(|attempt| term > attempt.term);
        let Some(attempt) = attempt.filter(|attempt| now.since(attempt.started_at) <= wait_max)
        else {
            return false;
        };
        // A slow leader is glad of any successor, but an operator asked for a particular one.
        if attempt.reason == MoveReason::Operator && leader != attempt.to {
            return false;
        }
        let rank = |node| attempt.check.as_ref()?.ranks.get(&node);
        let record = LeaderMove {
            from: attempt.from,
            to: leader,
            term,
            reason: attempt.reason,
            from_round_trip: rank(attempt.from).and_then(Rank::round_trip),
            to_round_trip: rank(leader).and_then(Rank::round_trip),
            unreachable: rank(attempt.from).map_or_else(Vec::new, |rank| rank.unreachable.clone()),
            age: Duration::ZERO,
            pause: self.next_pause(now, &attempt),
        };
        self.learn(now, record);
        true
    }

    fn next_pause(&self, now: Time, attempt: &Attempt) -> Duration {
        if attempt.reason == MoveReason::Operator {
            return if attempt.is_target_suitable { Duration::ZERO } else { PAUSE_MAX };
        }
        match self.last(now) {
            Some(last) if last.reason != MoveReason::Operator && last.age < last.pause + CALM => {
                (2 * last.pause).clamp(PAUSE_MIN, PAUSE_MAX)
            }
            Some(_) | None => PAUSE_MIN,
        }
    }

    /// Keeps a move if it's later than the known one. Hearing of the same move again changes
    /// nothing, so delays between the members can't prolong a pause.
    pub(crate) fn learn(&mut self, now: Time, record: LeaderMove) {
        if self.last.as_ref().is_none_or(|known| record.term > known.record.term) {
            self.last = Some(Box::new(Known { record, learned_at: now, is_taken: false }));
        }
    }

    /// Returns the last move with its current age.
    pub(super) fn last(&self, now: Time) -> Option<LeaderMove> {
        let Known { record, learned_at, .. } = self.last.as_deref()?;
        Some(LeaderMove {
            age: record.age.saturating_add(now.since(*learned_at)),
            ..record.clone()
        })
    }

    /// Returns the last move for operators. If the same member won the election again, the attempt
    /// causes a pause like any other, but nothing has moved.
    pub(crate) fn last_shown(&self, now: Time) -> Option<LeaderMove> {
        self.last(now).filter(|last| last.from != last.to)
    }

    /// Returns the last move, once.
    pub(crate) fn take(&mut self, now: Time) -> Option<LeaderMove> {
        self.last.as_mut().filter(|known| !known.is_taken)?.is_taken = true;
        self.last_shown(now)
    }

    /// Returns how much longer placement has to leave `leader` in place. An operator's pause
    /// protects only the member that the operator chose.
    pub(crate) fn paused_for(&self, now: Time, leader: Option<NodeId>) -> Option<Duration> {
        let last = self.last(now)?;
        let applies = last.reason != MoveReason::Operator || leader == Some(last.to);
        (applies && last.age < last.pause).then(|| last.pause.saturating_sub(last.age))
    }

    /// Whether `node` stepped aside as the slow member, and the pause is still running.
    pub(crate) fn keeps_out(&self, now: Time, node: NodeId) -> bool {
        self.last(now).is_some_and(|last| {
            last.from == node && last.reason != MoveReason::Operator && last.age < last.pause
        })
    }
}
