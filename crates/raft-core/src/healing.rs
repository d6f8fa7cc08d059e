//! The settings with which a leader repairs its group, and what it has decided.
//! `role/leader/heal.rs` has the rules.

use core::fmt;
use core::time::Duration;

use crate::{Incarnation, NodeId};

/// When a leader readmits a member with another disk, and exchanges a dead voter for a spare. Set
/// the same on all nodes; a leader that has none follows those of another member.
/// No member is ever removed.
///
/// ```
/// use raft_core::{Founding, Healing, RaftConfig};
///
/// // Of five members three vote, and two are spares.
/// let config = RaftConfig::new(1, vec![2, 3])
///     .with_founding(Founding::Unanimous)
///     .with_healing(Healing::default().with_voters_max(3));
/// assert!(config.validate().is_ok());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Healing {
    /// How long the recorded disk of a member has to be out of contact before another disk takes
    /// its place. Default 3 s. Contact ends after the longest election timeout without an answer.
    pub readmit_after: Duration,
    /// The least time between two readmissions. It doubles, up to sixteen times, for a member that
    /// loses its disk again and again. Default 10 s.
    pub readmit_interval: Duration,
    /// Learners are promoted automatically only up to this number of voters. The others wait as
    /// *spares*. Default: no limit.
    pub voters_max: Option<usize>,
    /// How long a voter has to be unhealthy before a spare takes its vote: out of contact, or
    /// later than an election timeout with its writes. It is then a spare itself. Default 15 s.
    pub exchange_after: Duration,
}

impl Default for Healing {
    fn default() -> Self {
        Self {
            readmit_after: Duration::from_secs(3),
            readmit_interval: Duration::from_secs(10),
            voters_max: None,
            exchange_after: Duration::from_secs(15),
        }
    }
}

impl Healing {
    /// Sets [`readmit_after`](Self::readmit_after) and
    /// [`readmit_interval`](Self::readmit_interval).
    #[must_use]
    pub const fn with_readmission(mut self, after: Duration, interval: Duration) -> Self {
        (self.readmit_after, self.readmit_interval) = (after, interval);
        self
    }

    /// Sets [`voters_max`](Self::voters_max).
    #[must_use]
    pub const fn with_voters_max(mut self, voters: usize) -> Self {
        self.voters_max = Some(voters);
        self
    }

    /// Sets [`exchange_after`](Self::exchange_after).
    #[must_use]
    pub const fn with_exchange_after(mut self, time: Duration) -> Self {
        self.exchange_after = time;
        self
    }
}

/// A change of the membership that a leader with [`Healing`] began by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decision {
    /// A member continues with another disk, as a learner at first.
    Readmit {
        /// The member.
        node: NodeId,
        /// Its new disk.
        incarnation: Incarnation,
        /// How long the recorded disk was out of contact.
        silence: Duration,
    },
    /// A spare takes the vote of a dead voter.
    Exchange {
        /// The voter, which becomes a spare.
        node: NodeId,
        /// The spare, which becomes a voter.
        spare: NodeId,
        /// How long the voter was unhealthy.
        silence: Duration,
    },
    /// A learner becomes a voter.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// A dead voter becomes a spare, which makes the quorum of an even number of voters smaller.
    Demote {
        /// The voter.
        node: NodeId,
        /// How long it was unhealthy.
        silence: Duration,
    },
}

/// The decision with its cause.
impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Readmit { node, silence, .. } => write!(
                f,
                "readmitting {node}: it answers with another disk, the recorded one has been \
                 silent for {} s, and the other voters are a quorum",
                silence.as_secs()
            ),
            Self::Exchange { node, spare, silence } => write!(
                f,
                "giving the vote of {node} to the spare {spare}: {node} has been silent or behind \
                 for {} s, and is a spare when it returns",
                silence.as_secs()
            ),
            Self::Demote { node, silence } => write!(
                f,
                "taking the vote of {node} until it returns: it has been silent or behind for \
                 {} s, and the quorum is smaller without it",
                silence.as_secs()
            ),
            Self::Promote { node } => write!(f, "promoting {node}: it has caught up with the log"),
        }
    }
}
