//! `ReplicaNote`: what a replica must remember about itself.
//!
//! The log has no record of its own for a note. So it is stored as a `Base::Created`, in the place
//! of the initial membership, and the id of that membership is the floor.

use alloc::sync::Arc;
use alloc::vec;

use super::Findings;
use crate::history::Leadership;
use crate::membership::Standing;
use crate::server_state::ServerState;
use crate::{Dispute, EntryId, History, Index, Membership, NodeId, Term};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct ReplicaNote {
    /// The replica votes as if its log reached this entry, and does not campaign before it does. It
    /// is zero for a founder.
    pub(super) floor: EntryId,
    pub(super) standing: Standing,
    /// The history that admitted this replica, whose log may not reach that far yet.
    pub(super) admitted_by: Option<Arc<History>>,
    pub(super) findings: Findings,
    /// The entry that changed this replica's address, until a peer has reached it there. It's
    /// stored as `restates`, which version 0.4 ignores in a note.
    pub(super) moved_by: Option<EntryId>,
    /// It's stored in place of the leaders of a history, which a note has no other use for. Version
    /// 0.4 refuses unknown flags, but it ignores a note's history once the log has committed one.
    dispute: Option<Dispute>,
}

impl ReplicaNote {
    pub(super) fn decode(stored: &Membership) -> Self {
        let (standing, findings) = (stored.standing, stored.findings);
        let history = stored.history.as_ref();
        // An initial membership that no note has replaced yet may list real leaders.
        let is_note = stored.id() != EntryId::ZERO;
        let dispute = history.filter(|_| is_note).and_then(|history| decode_dispute(history));
        let admitted_by = history
            .filter(|history| dispute.is_none() || history.leaderships[0].nonce != 0)
            .map(|history| Arc::new(history.name_only()));
        let moved_by = stored.restates;
        Self { floor: stored.id(), standing, admitted_by, findings, moved_by, dispute }
    }

    fn encode(&self, initial: Option<&Membership>, committed: Option<&History>) -> Membership {
        let members = initial.map(|initial| initial.members.clone()).unwrap_or_default();
        let mut stored = Membership::bootstrap(members).brought_by(self.floor);
        stored.restates = self.moved_by;
        (stored.history, stored.standing) = (self.admitted_by.clone(), self.standing);
        stored.findings = self.findings;
        if let Some((dispute, history)) = self.dispute.zip(committed) {
            let history = self.admitted_by.as_deref().unwrap_or(history).name_only();
            let first = EntryId::new(Term::new(dispute.peer.get()), dispute.index);
            let leaderships = vec![Leadership { first, nonce: self.admitted_by.is_some().into() }];
            stored.history = Some(Arc::new(History { leaderships, ..history }));
        }
        stored
    }
}

fn decode_dispute(history: &History) -> Option<Dispute> {
    let EntryId { term, index } = history.leaderships.first()?.first;
    Some(Dispute { peer: NodeId::new(term.get())?, index })
}

impl ServerState {
    pub(crate) const fn dispute(&self) -> Option<Dispute> {
        self.replica.note.dispute
    }

    pub(crate) fn set_dispute(&mut self, dispute: Option<Dispute>) {
        // A replica that has nothing from a leader has computed no state.
        if !self.is_at_origin() && self.commit_index() > Index::ZERO && dispute != self.dispute() {
            self.replica.note.dispute = dispute;
            self.note_findings(self.replica.note.findings);
        }
    }

    pub(super) fn raise_floor(&mut self, floor: EntryId) {
        self.replica.note.floor = self.replica.note.floor.max(floor);
        self.replica.is_note_due = true;
    }

    /// The floor for a note that needs none for itself. The storage tells a note from an initial
    /// membership by its floor.
    pub(super) fn note_floor(&self) -> EntryId {
        let floor = self.replica.note.floor;
        if floor == EntryId::ZERO { self.committed() } else { floor }
    }

    /// The note of this replica, if it has to be written.
    pub(crate) fn take_note(&mut self) -> Option<Membership> {
        if !core::mem::take(&mut self.replica.is_note_due) {
            return None;
        }
        let initial = self.log.memberships().first().filter(|first| first.id() == EntryId::ZERO);
        let history = self.membership.history().filter(|_| self.has_committed_history());
        Some(self.replica.note.encode(initial, history))
    }
}
