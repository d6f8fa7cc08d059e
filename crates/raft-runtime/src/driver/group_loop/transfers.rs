//! Starts the leadership transfers that handles ask for, and responds to their callers.

use raft_core::{NodeId, Time};

use super::GroupLoop;
use crate::error::TransferError;
use crate::shared::input::{Transfer, TransferOrigin};
use crate::telemetry::event_log::Event;

impl GroupLoop {
    pub(super) fn begin_transfer(&mut self, now: Time, transfer: Transfer) {
        let Transfer { to, origin, answer } = transfer;
        // Announcing a pause costs messages, so a group without leader placement skips it.
        let started = if origin == TransferOrigin::Application && self.placement.is_some() {
            self.node.transfer_leadership_for_operator(now, to)
        } else {
            self.node.transfer_leadership(now, to)
        };
        match started {
            Ok(to) => {
                tracing::info!(%to, "transferring leadership");
                self.shared.event_log.record(Event::TransferBegun { to });
                self.transfers.push((to, answer));
            }
            // The caller may have dropped its future.
            Err(error) => drop(answer.send(Err(TransferError::Refused(error)))),
        }
    }

    /// Starts a transfer of leadership if this node leads, and does not wait for its result.
    pub(crate) fn hand_over(&mut self) {
        if self.node.transfer_leadership(self.clock.now(), None).is_ok() {
            let messages = self.node.take_messages();
            self.send(messages);
        }
    }

    /// Answers the callers that wait for a leadership transfer.
    pub(super) fn end_transfers(
        &mut self,
        result: impl Fn(NodeId) -> Result<NodeId, TransferError>,
    ) {
        for (to, answer) in self.transfers.drain(..) {
            let _ = answer.send(result(to));
        }
    }
}
