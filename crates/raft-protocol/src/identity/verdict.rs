//! What a replica does once its copy is proven wrong: it stops serving until an operator decides.
//!
//! A proof (`proofs.rs`) is about a log, so it concerns every replica that has this log. Suppose
//! that `n1` shows `n2` a committed entry 9 that differs from the entry 9 of `n2` and `n3`. Then
//! `n2` stores the verdict "wrong from entry 9 on" in its note and repeats it in its reports, and
//! `n3` adopts it. The operator's decision to keep the log travels the same way. Neither needs the
//! witness again, nor a leader, nor an entry in the log.
//!
//! A stopped group still elects leaders, replicates, and changes its members.

use bytes::BytesMut;

use super::Trouble;
use super::report::Report;
use crate::codec::{CodecError, Reader, put_varint};
use crate::outbox::Outbox;
use crate::server_state::ServerState;
use crate::{Index, NodeId};

/// What has been proven about the copy of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Findings {
    pub(crate) log: Option<Verdict>,
    /// Whether the host has found that the state differs from the majority's.
    pub(crate) has_wrong_state: bool,
}

/// The finding that a log is wrong. Of two verdicts about one fork, the accepted one holds, so only
/// a later fork stops the group again after a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Verdict {
    /// The first index at which the log differs from the witness's log.
    pub(super) fork: Index,
    /// Whether an operator has decided to keep the log.
    pub(super) is_accepted: bool,
    pub(super) witness: NodeId,
}

impl Verdict {
    /// The fork of a second cluster, which shares no entry with the original.
    pub(super) const WHOLE_LOG: Index = Index::new(1);

    pub(crate) fn encode(self, out: &mut BytesMut) {
        put_varint(out, self.fork.get());
        put_varint(out, self.witness.get());
        put_varint(out, u64::from(self.is_accepted));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, CodecError> {
        let fork = Index::new(reader.varint("fork")?);
        let witness = NodeId::new(reader.varint("witness")?);
        let witness = witness.ok_or(CodecError::Invalid("witness", 0))?;
        match reader.varint("decision")? {
            decision @ (0 | 1) => Ok(Self { fork, witness, is_accepted: decision == 1 }),
            other => Err(CodecError::Invalid("decision", other)),
        }
    }
}

impl ServerState {
    fn open_verdict(&self) -> Option<Verdict> {
        self.replica.note.findings.log.filter(|verdict| !verdict.is_accepted)
    }

    /// Whether the log is proven wrong, and no operator has decided to keep it.
    pub(crate) fn has_wrong_log(&self) -> bool {
        self.open_verdict().is_some()
    }

    pub(crate) const fn has_wrong_state(&self) -> bool {
        self.replica.note.findings.has_wrong_state
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.has_wrong_log() || self.has_wrong_state()
    }

    /// Why this replica has stopped serving.
    pub(super) fn stopping_troubles(&self) -> impl Iterator<Item = Trouble> {
        // A witness lacks the writes of the other side too, but the operator must keep its disk.
        let verdict = self.open_verdict().filter(|_| !self.replica.has_diverged());
        let of_log = verdict.map(|Verdict { fork, witness, .. }| match fork {
            Verdict::WHOLE_LOG => Trouble::SecondCluster { peer: witness },
            _ => Trouble::MissingWrites { holder: witness },
        });
        self.has_wrong_state().then_some(Trouble::WrongState).into_iter().chain(of_log)
    }

    /// Adopts the verdict of a peer, if both have committed the entry that it's about.
    pub(super) fn adopt_verdict(&mut self, out: &mut Outbox, report: &Report) {
        let Some((verdict, parting)) = report.verdict.zip(self.parting_from(report)) else {
            return;
        };
        let committed = self.commit_index().min(report.committed.index);
        if verdict.fork <= committed && verdict.fork < parting.index() {
            self.note_verdict(out, verdict);
        }
    }

    /// Stores a verdict and tells the peers, unless it's no news.
    pub(super) fn note_verdict(&mut self, out: &mut Outbox, verdict: Verdict) {
        let rank = |verdict: Verdict| (verdict.fork, verdict.is_accepted);
        if Some(rank(verdict)) <= self.replica.note.findings.log.map(rank) {
            return;
        }
        mark!("writes-proven-lost", verdict.fork > Verdict::WHOLE_LOG);
        mark!("second-cluster-proven", verdict.fork == Verdict::WHOLE_LOG);
        mark!("wrong-log-kept", verdict.is_accepted);
        self.note_findings(Findings { log: Some(verdict), ..self.replica.note.findings });
        // Reports can get lost, so a stopped replica keeps exchanging them.
        self.replica.recheck_at = Some(self.now);
        self.peers().into_iter().for_each(|peer| self.send_report(out, peer, None, None));
    }

    pub(crate) fn mark_state_wrong(&mut self) {
        // A replica that has nothing from a leader has computed no state.
        if !self.is_at_origin() && self.commit_index() > Index::ZERO && !self.has_wrong_state() {
            self.note_findings(Findings { has_wrong_state: true, ..self.replica.note.findings });
        }
    }

    /// Records the decision of an operator to keep this copy. Returns whether it was stopped.
    pub(crate) fn keep_log(&mut self, out: &mut Outbox) -> bool {
        let was_stopped = self.stopping_troubles().next().is_some();
        if let Some(verdict) = self.open_verdict().filter(|_| !self.replica.has_diverged()) {
            self.note_verdict(out, Verdict { is_accepted: true, ..verdict });
        }
        if self.has_wrong_state() {
            self.note_findings(Findings { has_wrong_state: false, ..self.replica.note.findings });
        }
        self.accept_left_behind() || was_stopped
    }

    pub(super) fn note_findings(&mut self, findings: Findings) {
        self.replica.note.findings = findings;
        self.raise_floor(self.note_floor());
        self.write_commit_hint();
    }
}
