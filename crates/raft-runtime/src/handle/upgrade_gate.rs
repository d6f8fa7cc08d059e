//! Asks a group's members whether they have been upgraded to this release of the library.

use crate::driver::upgrade_gate::{UpgradeGate, ask};
use crate::handle::raft::Raft;

impl Raft {
    /// Asks the other members, including learners, whether they can read everything that this
    /// release of the library writes.
    ///
    /// The library uses a new format only if they all can. To wait for a version of your own
    /// application, use [`wait_for_version`](Self::wait_for_version) instead.
    pub async fn upgrade_gate(&self) -> UpgradeGate {
        let membership = self.membership().await;
        let others = membership.members().keys().copied().filter(|node| *node != self.id());
        ask(&self.node.metrics.transport, others, self.node.timeouts.handover_timeout).await
    }
}
