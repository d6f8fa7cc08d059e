//! What reads see: nothing older than they were promised.

use std::time::Duration;

use raft_core::{Index, NodeId, RaftState, Role, Round, Term, Ticket};

use super::{Check, Failure, Oracle, at};

/// The state of the world when a read was invoked.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReadStart {
    /// How many entries were committed.
    pub(super) commit_min: usize,
    /// The newest term that had a leader.
    pub(super) newest: Term,
    /// If a leader was asked: its term, and the newest round of which a message had left.
    pub(super) led: Option<(Term, Option<Round>)>,
}

impl Oracle {
    /// A client invokes a read: it has to see whatever is committed by now.
    pub(crate) fn note_read(&mut self, ticket: Ticket, state: &RaftState) {
        let newest = self.leaders.last_key_value().map_or(Term::ZERO, |(term, _)| *term);
        let term = state.current_term();
        let leads = matches!(state.role(), Role::Leader(_));
        let led = leads.then(|| (term, self.rounds.newest(term)));
        self.asked.insert(ticket, ReadStart { commit_min: self.canonical.len(), newest, led });
    }

    /// A read has its index, on a node in this term.
    ///
    /// The leader was confirmed by a quorum, or held a lease, after the read was invoked, so until
    /// then no node led in a later term: checked even if nothing was committed there, to which a
    /// read index could be compared.
    pub(crate) fn check_read(
        &mut self,
        (node, ticket): (NodeId, Ticket),
        index: Index,
        term: Term,
    ) -> Check {
        if self.is_forked {
            return Ok(());
        }
        let ReadStart { commit_min, newest, .. } = self.asked.remove(&ticket).unwrap_or_default();
        if newest > term {
            let text = format!(
                "read t{ticket} may be answered on {node} in term {term}; when it was asked, \
                 another node led in term {newest}"
            );
            return Err(Failure::on_node("read index", node, text));
        }
        if at(index) >= commit_min {
            return Ok(());
        }
        let text = format!(
            "read t{ticket} may be answered on {node} at {index}; when it was asked, \
             {commit_min} was committed"
        );
        Err(Failure::on_node("read index", node, text))
    }

    /// A read may be old by no more than its reported age, and its requested one: it sees
    /// everything that was committed by then.
    pub(crate) fn check_bounded_read(
        &mut self,
        (node, ticket): (NodeId, Ticket),
        (index, age): (Index, Duration),
        since: u64,
        age_max: Duration,
    ) -> Check {
        if self.is_forked {
            return Ok(());
        }
        self.asked.remove(&ticket);
        let fault = |text: String| Err(Failure::on_node("bounded reads", node, text));
        if age > age_max {
            return fault(format!("read t{ticket} on {node} is {age:?} old, at most {age_max:?}"));
        }
        let before = self.known_at.partition_point(|(at, _)| *at < since);
        let commit_min = before.checked_sub(1).map_or(0, |at| self.known_at[at].1);
        if at(index) >= commit_min {
            return Ok(());
        }
        fault(format!(
            "read t{ticket} may be answered on {node} at {index}, {age:?} old; by then \
             {commit_min} was committed"
        ))
    }

    /// The world's time, before an event.
    pub(crate) fn set_time(&mut self, now: u64) {
        self.now = now;
        let committed = self.canonical.len();
        if self.known_at.last().is_none_or(|(_, known)| *known < committed) {
            self.known_at.push((now, committed));
        }
    }
}
