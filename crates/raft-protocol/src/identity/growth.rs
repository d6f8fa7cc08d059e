//! Lets a caller that the transport refuses prove that a sole voter runs on an old copy.
//!
//! Suppose that the disk of `n1` is copied while `n1` is the only member. The group then adds `n2`,
//! and later the copy is put back. Now `n1` elects itself. It has no record of `n2`, so it can't
//! tell the certificate of `n2` from an application's, and no report gets through.
//!
//! So `n2` attaches [`GrowthEvidence`] to its next call. Nothing is committed without a sole voter,
//! so a committed membership change after the last one in the log of `n1` proves that this log has
//! lost entries. A member that was removed knows only of earlier changes, and proves nothing.
//!
//! The lineage ID shows that the caller has seen the group's log. The cluster ID and the disk ID
//! can't show that, because a node tells them to everyone who has a certificate. The disk ID only
//! rules out another group that was restored from the same backup.
//!
//! Evidence can stop a sole voter until an operator decides, but it gives the caller no access.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::verdict::Verdict;
use crate::codec::{CodecError, Reader, put_varint};
use crate::history::Leadership;
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{GroupId, History, HistoryId, Incarnation, Index, Membership, NodeId, Term};

/// What a replica shows to a member that refuses its calls, in case that member's disk is a copy
/// from before the group grew.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrowthEvidence {
    group: GroupId,
    lineage: HistoryId,
    /// The disk that the caller's membership records for the receiver.
    disk: Incarnation,
    /// The index of the caller's last membership change, which is committed.
    changed_at: Index,
    /// The caller's [`History::leaders`].
    leaders: Vec<(Term, u32)>,
}

impl GrowthEvidence {
    /// Returns the evidence for the member `to`, from a replica that has this membership and this
    /// commit index. Returns `None` if the replica can prove nothing about that member.
    pub fn new(
        group: GroupId,
        membership: &Membership,
        commit_index: Index,
        to: NodeId,
    ) -> Option<Self> {
        let (history, disk) = (membership.history()?, membership.recorded(to)?);
        let changed_at = membership.last_change().index;
        if changed_at > commit_index {
            return None;
        }
        let leaders = history.leaders().collect();
        Some(Self { group, lineage: history.id, disk, changed_at, leaders })
    }

    /// Returns the group that the evidence is about.
    pub const fn group(&self) -> GroupId {
        self.group
    }

    /// Encodes the evidence, in less than 512 bytes.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_varint(&mut out, self.group.get());
        out.put_u128_le(self.lineage.get());
        out.put_u128_le(self.disk.get());
        put_varint(&mut out, self.changed_at.get());
        put_varint(&mut out, self.leaders.len() as u64);
        for (term, nonce) in &self.leaders {
            put_varint(&mut out, term.get());
            out.put_u32_le(*nonce);
        }
        out.freeze()
    }

    /// Decodes evidence. Additional bytes are ignored, because they belong to later versions.
    ///
    /// # Errors
    ///
    /// Returns an error if the bytes are truncated or invalid.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let group = GroupId::new(reader.varint("group")?);
        let lineage = HistoryId::new(reader.u128("lineage")?);
        let disk = Incarnation::new(reader.u128("disk")?);
        let changed_at = Index::new(reader.varint("last change")?);
        let mut leaders = Vec::new();
        for _ in 0..reader.count("leaders", 5)? {
            leaders.push((Term::new(reader.varint("term")?), reader.u32("nonce")?));
        }
        Ok(Self { group, lineage, disk, changed_at, leaders })
    }

    /// Where our log parts from the caller's. The result must not grow while both sides go on, or
    /// the same caller would stop the group again after an operator has decided to keep it.
    fn fork_from(&self, ours: &History) -> Index {
        let after = |index: Index| Index::new(index.get().saturating_add(1));
        let is_shared =
            |leader: &&Leadership| self.leaders.contains(&(leader.first.term, leader.nonce));
        let Some(shared) = ours.leaderships.iter().rfind(is_shared) else {
            return after(ours.since.index);
        };
        let own = ours.leaderships.iter().find(|leader| leader.first > shared.first);
        own.map_or_else(|| after(shared.first.index), |leader| leader.first.index)
    }
}

impl ServerState {
    /// Notes what the evidence of a refused caller proves about the log of this replica.
    pub(crate) fn weigh_growth(
        &mut self,
        out: &mut Outbox,
        caller: NodeId,
        evidence: &GrowthEvidence,
    ) {
        // A voter that still waits for calls has served nothing. It goes on waiting instead, and
        // can catch up if the operator lets the caller in.
        let may_serve_alone =
            self.is_lone_voter() && !self.awaits_calls() && self.log.missing_entries().is_empty();
        if !may_serve_alone || !self.has_committed_history() {
            return;
        }
        let Some(history) = self.membership.history() else { return };
        let is_about_us = evidence.lineage == history.id && evidence.disk == self.me.incarnation;
        let (fork, changed_at) = (evidence.fork_from(history), self.membership.last_change().index);
        // A change on our side of the fork may have removed the caller, which is then an old copy.
        if is_about_us && changed_at < fork.min(evidence.changed_at) {
            self.note_verdict(out, Verdict { fork, is_accepted: false, witness: caller });
        }
    }
}
