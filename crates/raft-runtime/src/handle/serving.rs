//! A replica that is proven wrong serves nothing until an operator decides.
//!
//! Its log may belong to a second cluster or lack acknowledged writes, which the core detects. Or
//! its state may differ from the majority's (`driver/comparisons.rs`). In each case, every read and
//! proposal of a handle fails, and so does all that builds on them: feeds, backups, health checks,
//! and the requests of remote clients. The replica keeps voting and replicating.

use std::sync::atomic::Ordering;

use raft_core::Trouble;
use raft_host::comparison::Finding;
use tokio::sync::oneshot;

use crate::error::{ReadError, WriteError};
use crate::handle::raft::Raft;
use crate::shared::input::Input;

impl Raft {
    /// Returns whether this replica has stopped serving because its data is proven wrong.
    ///
    /// Its reads and proposals then fail, even after a restart. One of its
    /// [`troubles`](Self::troubles) names the cause and the remedy.
    pub fn is_proven_wrong(&self) -> bool {
        self.node.shared.health.is_proven_wrong.load(Ordering::Acquire)
    }

    /// Returns whether another member has a different state, and no majority shows which is wrong.
    ///
    /// The replica keeps serving and reports [`Trouble::OtherState`]. A service takes no scheduled
    /// backups meanwhile, and your own scheduler shouldn't either. A restart doesn't end a dispute.
    pub fn is_state_disputed(&self) -> bool {
        self.node.shared.health.is_disputed.load(Ordering::Acquire)
    }

    /// Stops this replica from serving. Call this if your application finds that the local state is
    /// wrong, and the other members have the right one.
    ///
    /// The replica reports [`Trouble::WrongState`], gives up leadership, and sends no snapshots.
    pub fn report_wrong_state(&self) {
        self.node.inputs.push(Input::Compared(Finding::WRONG));
    }

    /// Accepts this replica's data as it is, although it was [proven wrong](Self::is_proven_wrong),
    /// and serves it again. This needs no quorum. It also ends a
    /// [dispute](Self::is_state_disputed), until a comparison finds a difference again.
    ///
    /// If the log is wrong, one call resumes all members that have this log, and gives up the
    /// writes that it lacks. If the state is wrong, the next comparison can stop the replica again.
    ///
    /// # Errors
    ///
    /// Returns [`ReadError::Stopped`] if the node has shut down.
    pub async fn resume_serving(&self) -> Result<(), ReadError> {
        let (done, resumed) = oneshot::channel();
        self.node.inputs.push(Input::Resume(done));
        resumed.await.map_err(|_| ReadError::Stopped)
    }

    /// Returns the health condition that keeps this replica from serving, if there is one. Either
    /// its data is proven wrong, or it's out of its group, for example on a rolled-back disk.
    pub fn blocking_trouble(&self) -> Option<Trouble> {
        let is_out = |trouble: &&Trouble| {
            matches!(trouble, Trouble::TwoHistories { .. }) || trouble.node() == Some(self.id())
        };
        let troubles = self.troubles();
        let wrong = troubles.iter().find(|trouble| trouble.stops_serving());
        wrong.or_else(|| troubles.iter().find(is_out)).cloned()
    }

    /// The cause and the remedy, if this replica is proven wrong.
    pub(crate) fn why_wrong(&self) -> Option<String> {
        if !self.is_proven_wrong() {
            return None;
        }
        self.troubles().into_iter().find(Trouble::stops_serving).map(|it| it.to_string())
    }

    pub(crate) fn must_serve_reads(&self) -> Result<(), ReadError> {
        self.why_wrong().map_or(Ok(()), |reason| Err(ReadError::NotAdmitted { reason }))
    }

    pub(crate) fn must_serve_writes(&self) -> Result<(), WriteError> {
        self.why_wrong().map_or(Ok(()), |reason| Err(WriteError::NotServing { reason }))
    }

    /// Waits until this replica is proven wrong, and returns the error for a read that is waiting.
    pub(crate) async fn stops_serving(&self) -> ReadError {
        loop {
            // The waiter is registered before the check, so that no change in between is missed.
            let proven = self.node.shared.health.proofs.notified();
            if let Err(error) = self.must_serve_reads() {
                return error;
            }
            proven.await;
        }
    }

    /// Why this node cannot get an answer from its group, if that is known.
    pub(crate) fn exclusion(&self) -> Option<String> {
        // A replica that differs from its peers, for example in its types, follows none of them.
        let is_alone =
            |it: &Trouble| matches!(it, Trouble::OtherState { .. }) && self.leader().is_none();
        let trouble =
            self.blocking_trouble().or_else(|| self.troubles().into_iter().find(is_alone));
        let refusal = self.why_wrong().or_else(|| self.node.shared.refusal());
        refusal.or_else(|| trouble.map(|it| it.to_string())).or_else(|| self.why_not_started())
    }

    /// What this node is waiting for, if it can't start its group yet.
    pub(super) fn why_not_started(&self) -> Option<String> {
        let is_waiting = |it: &Trouble| {
            matches!(it, Trouble::WaitingForFounders { .. } | Trouble::StartBlocked { .. })
        };
        self.troubles().into_iter().find(is_waiting).map(|trouble| trouble.to_string())
    }
}
