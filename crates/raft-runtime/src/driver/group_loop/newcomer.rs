//! A replica that has committed nothing yet takes entries only from a leader with its types and
//! its backup. Later, its disk knows the types, and fingerprints are compared.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_core::{Body, FatalError, History, Index, Message, NodeId, RaftNode, Time, Trouble};
use raft_storage::FIRST;
use tokio::time::{Instant, sleep};

use super::GroupLoop;
use crate::driver::description::{Description, Undescribed};
use crate::driver::knowledge::Types;
use crate::driver::running::Running;
use crate::error::Halted;
use crate::shared::input::{Input, Likeness};

/// The messages of a peer that are held while it is asked. It sends further ones again.
const HELD_MAX: usize = 8;

/// A peer that sends messages and takes no request is trusted after this many attempts, because a
/// transport need not have requests.
const ATTEMPTS_MAX: usize = 3;

pub(crate) struct Newcomer {
    /// The index with which the log begins.
    origin: Index,
    peers: BTreeMap<NodeId, Peer>,
}

enum Peer {
    Asked(Vec<Message>),
    Same,
    Differs(String),
}

impl Newcomer {
    pub(crate) fn new(node: &RaftNode, has_types: bool, has_backup: bool) -> Option<Box<Self>> {
        let log = node.state().log();
        let first = log.snapshot().and_then(|it| it.membership.history()).map(History::since);
        let origin = first.filter(|it| *it == log.base()).unwrap_or_default().index;
        let is_new = has_types && log.last().index <= origin
            || has_backup && node.state().commit_index() <= origin;
        is_new.then(|| Box::new(Self { origin, peers: BTreeMap::new() }))
    }

    /// Lets a peer that has connected again be asked anew, because it may have been corrected.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.peers.retain(|peer, it| *peer != node || matches!(it, Peer::Asked(_)));
    }

    pub(super) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        self.peers.iter().filter_map(|(peer, it)| {
            let Peer::Differs(reason) = it else { return None };
            Some(Trouble::OtherState { peer: *peer, reason: reason.clone() })
        })
    }
}

impl GroupLoop {
    /// Returns a message that the core may have now. A peer that differs gets no vote either, so
    /// that a majority of equal members elects one of its own.
    pub(super) fn screen(&mut self, message: Message) -> Option<Message> {
        let (from, committed) = (message.from.node, self.node.state().commit_index());
        self.watch.newcomer.take_if(|it| committed > it.origin);
        let Some(newcomer) = &mut self.watch.newcomer else { return Some(message) };
        let leads = matches!(message.body, Body::AppendEntries(_) | Body::InstallSnapshot(_));
        match newcomer.peers.get_mut(&from) {
            Some(Peer::Differs(_)) => {}
            Some(Peer::Asked(held)) if leads => {
                held.extend((held.len() < HELD_MAX).then_some(message));
            }
            None if leads => {
                let own = Arc::clone(&self.running);
                newcomer.peers.insert(from, Peer::Asked(vec![message]));
                tokio::spawn(async move {
                    let likeness = own.meet(from).await;
                    own.inputs.push(Input::Met(from, likeness));
                });
            }
            Some(Peer::Asked(_) | Peer::Same) | None => return Some(message),
        }
        None
    }

    pub(super) fn met(
        &mut self,
        now: Time,
        peer: NodeId,
        likeness: Likeness,
    ) -> Result<(), Halted> {
        let Some(newcomer) = &mut self.watch.newcomer else { return Ok(()) };
        let Some(Peer::Asked(held)) = newcomer.peers.remove(&peer) else { return Ok(()) };
        match likeness {
            Likeness::Unknown => {}
            Likeness::Same => {
                newcomer.peers.insert(peer, Peer::Same);
                for message in held {
                    self.node.handle_message(now, message);
                }
            }
            Likeness::Differs(reason) if self.node.state().membership().is_empty() => {
                let text = format!("this node cannot join {peer}: {reason}");
                return Err(Halted::StateMachine(FatalError::new(text)));
            }
            Likeness::Differs(reason) => {
                newcomer.peers.insert(peer, Peer::Differs(reason));
                self.publish(true);
            }
        }
        Ok(())
    }
}

impl Running {
    fn first_fingerprint(&self) -> Option<u64> {
        first_fingerprint(&self.shared.health.fingerprints.lock())
    }

    async fn meet(&self, node: NodeId) -> Likeness {
        let (heard_at, peer) = (Instant::now(), self.knowledge.peer(node));
        let mut peer = peer.lock().await;
        // One answer counts for all groups that the peer had started when it was asked.
        let is_known = |it: &Types| peer.same_types.get(&(it.id)()) > Some(&heard_at);
        if self.first_fingerprint().is_none() && self.types.is_none_or(is_known) {
            return Likeness::Same;
        }
        let (asked_at, mut answer) = (Instant::now(), self.describe(node, true).await);
        for _ in 1..ATTEMPTS_MAX {
            if answer == Err(Undescribed::NotSent) {
                sleep(self.timeouts.retry_interval).await;
                answer = self.describe(node, true).await;
            }
        }
        let theirs = match answer {
            Ok(theirs) => theirs,
            Err(Undescribed::NotSent | Undescribed::Old) => Description::default(),
            Err(Undescribed::Silent | Undescribed::Absent) => return Likeness::Unknown,
        };
        if let Some(types) = self.types {
            if let Some(difference) = (types.difference)(&theirs.types, theirs.has_snapshot) {
                return Likeness::Differs(format!(
                    "{difference}; run a program that can read the data of the group"
                ));
            }
            if !theirs.has_other_types && (types.difference)(&theirs.types, true).is_none() {
                peer.same_types.insert((types.id)(), asked_at);
            }
        }
        let both = self.first_fingerprint().zip(first_fingerprint(&theirs.fingerprints));
        if theirs.version == self.application_version && both.is_some_and(|(a, b)| a != b) {
            return Likeness::Differs(
                "they were bootstrapped with different states: bootstrap the node with the wrong \
                 one again, on an empty disk"
                    .to_owned(),
            );
        }
        Likeness::Same
    }
}

fn first_fingerprint(all: &[(Index, u64)]) -> Option<u64> {
    all.first().filter(|(index, _)| *index == FIRST.index).map(|(_, fingerprint)| *fingerprint)
}
