//! Shows the effects of a step to the simulator's oracle.

use raft_core::{Body, Founding, Message, Notice, RaftNode, RaftState, Role, Violation};

use super::action::NODES;
use super::host::Effect;
use crate::faults::parameters::Parameters;
use crate::oracle::{Check, Conduct, Failure, Image, Oracle};
use crate::simulation::network::machine_of;

/// All that the checks remember. It is a part of the state, because equal nodes with different
/// pasts may fail different checks.
#[derive(Clone, Hash)]
pub(super) struct Checks {
    oracle: Oracle,
    founding: Option<Founding>,
    conducts: [Conduct; NODES.len()],
    /// What the oracle knew of each disk when it was copied.
    copies: Vec<Image>,
}

impl Checks {
    pub(super) fn new(parameters: &Parameters) -> Self {
        Self {
            oracle: parameters.oracle(),
            founding: parameters.founding,
            conducts: Default::default(),
            copies: vec![Image::default(); NODES.len()],
        }
    }

    /// Checks one effect of the step that has led to `raft`. `nodes` are the states of all nodes.
    pub(super) fn check(
        &mut self,
        raft: &RaftNode,
        effect: &Effect,
        nodes: &[&RaftState],
    ) -> Check {
        let (node, state, oracle) = (raft.id(), raft.state(), &mut self.oracle);
        let machine = machine_of(node);
        match effect {
            Effect::Copied => self.copies[machine] = oracle.images[machine].clone(),
            Effect::Wiped => oracle.wiped(node, &[]),
            Effect::SetBack => oracle.goes_back(node, self.copies[machine].clone()),
            Effect::Started(incarnation, restored) => {
                self.conducts[machine] = Conduct::new(restored.hard_state);
                oracle.ended(node);
                oracle.begins(node, *incarnation);
                oracle.check_recovered(node, restored, &[])?;
            }
            Effect::Appended(id, ticket) => oracle.appended(*id, *ticket),
            Effect::ReadBegan(ticket) => oracle.note_read(*ticket, state),
            Effect::Changed(id, request) => oracle.adds(*id, &request.changes),
            Effect::Voted(last) => oracle.check_floor(node, "votes for", *last)?,
            Effect::Handled => {
                let fork = self.conducts[machine].review(oracle, raft, self.founding)?;
                oracle.is_forked |= fork.is_some();
                if let Role::Candidate(_) = state.role() {
                    oracle.check_floor(node, "campaigns with", state.log().last())?;
                }
                oracle.check_node(node, state)?;
            }
            Effect::Noticed(notice) => self.check_notice(raft, notice)?,
            Effect::Sent(message) => self.check_sent(state, message, nodes)?,
            Effect::Writes(prev, entries) => {
                let prevs = [*prev].into_iter().chain(entries.iter().map(|entry| entry.id));
                for (prev, entry) in prevs.zip(entries) {
                    oracle.check_entry(node, prev, entry)?;
                }
            }
            Effect::Wrote(summary) => oracle.check_write(node, summary)?,
            Effect::Applied(entries) => {
                for entry in entries {
                    oracle.check_applied(node, entry, raft_core::ApplyWhen::Durable)?;
                }
            }
        }
        Ok(())
    }

    fn check_sent(&mut self, state: &RaftState, message: &Message, nodes: &[&RaftState]) -> Check {
        if matches!((&message.body, state.role()), (Body::TimeoutNow, Role::Leader(_))) {
            self.oracle.check_successor(message, state)?;
        }
        self.oracle.check_sent(message, nodes.get(machine_of(message.to)).copied())
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the others claim nothing about safety")]
    fn check_notice(&mut self, raft: &RaftNode, notice: &Notice) -> Check {
        let (node, state, oracle) = (raft.id(), raft.state(), &mut self.oracle);
        match *notice {
            Notice::ReadReady { ticket, index, .. } => {
                oracle.check_read_is_confirmed(ticket, node, state)?;
                oracle.check_read(node, ticket, index, state.current_term())
            }
            Notice::Refused { ticket, .. } => oracle.check_denied(node, ticket),
            Notice::Violation(Violation::AcknowledgedLost { from, .. })
                if oracle.has_forgotten(from) =>
            {
                Ok(())
            }
            Notice::Violation(violation) if !oracle.is_forked => {
                let text = format!("{node} accuses an honest peer: {violation:?}");
                Err(Failure::on_node("violation", node, text))
            }
            _ => Ok(()),
        }
    }
}
