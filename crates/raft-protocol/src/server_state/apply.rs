//! Jobs for the state machine: applying committed entries, and capturing and installing snapshots.
//!
//! A committed entry is durable on a majority, but this node may not be part of that majority.
//! Suppose that its disk has entries up to 10 when it learns that 15 is committed. With
//! [`ApplyWhen::Durable`], it applies up to 10 and waits. With [`ApplyWhen::Committed`], it applies
//! up to 15 and responds to its callers. If the power fails now, the node restarts with 10 entries
//! and an empty state machine, and the leader sends it 11 to 15 again.
//!
//! That is safe as long as nothing else on the disk depends on entries 11 to 15. So a job that
//! makes the host store something always waits until the log is durable up to that job. There are
//! three such jobs: a capture, a restore, and a step of a split, which writes a new group.
//!
//! A snapshot could capture the state right away and write it later, which would avoid a pause. But
//! all code that writes snapshots would then have to wait for the log, and a mistake would be a
//! safety bug.

use alloc::boxed::Box;
use core::mem;

use super::ServerState;
use crate::compaction::{Compaction, Pinned};
use crate::log::Cached;
use crate::outbox::Outbox;
use crate::output::LoadPurpose;
use crate::{
    Applied, Apply, ApplyJob, ApplyWhen, Capture, Captured, Entries, Entry, EntryId, Index, Load,
    Notice, Restore, SnapshotMeta,
};

/// The entries on their way to the state machine.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Applying {
    when: ApplyWhen,
    /// The last entry that was handed out.
    handed: Index,
    /// The size of the entries that were handed out and aren't durable here.
    ahead_bytes: u64,
    /// The entry that the next job is waiting for, if it's above the durable mark. It stays zero
    /// with [`ApplyWhen::Durable`], where every job waits.
    needs_durable: Index,
    pub(super) backlog_bytes: u64,
    /// Loaded from the disk to be applied next.
    loaded: Entries,
    is_loading: bool,
    /// Whether the last capture that began was taken only to store the group's initial state.
    is_capture_extra: bool,
}

impl Applying {
    pub(super) fn after(handed: Index) -> Self {
        Self { handed, ..Self::default() }
    }
}

impl ServerState {
    /// Takes the next job for the state machine: an installed snapshot, a capture that is due, or
    /// the next committed entries.
    pub(crate) fn take_apply(&mut self, out: &mut Outbox) -> Option<ApplyJob> {
        let durable = self.log.durable();
        if let Some(snapshot) = self.compaction.restore() {
            let covered = snapshot.last_included.index;
            if durable < covered {
                return None;
            }
            let snapshot = *self.compaction.restore().take()?;
            self.apply.handed = covered;
            self.clock.note_snapshot(&snapshot);
            // A load that was under way when the log was replaced may have brought entries from
            // before the snapshot.
            self.apply.loaded = Entries::default();
            return Some(ApplyJob::Restore(Restore { snapshot }));
        }
        if let Some(capture) = self.due_capture() {
            // Later entries wait as well, because the capture needs the state at this entry.
            if durable < capture.last_included.index {
                mark!("capture-waits-for-disk");
                self.apply.needs_durable = capture.last_included.index;
                return None;
            }
            self.apply.is_capture_extra = !self.is_compaction_due();
            self.compaction.begin_capture();
            return Some(ApplyJob::Capture(capture));
        }
        self.take_entries(out).map(ApplyJob::Apply)
    }

    /// Takes the next committed entries, if the state machine may have them now.
    fn take_entries(&mut self, out: &mut Outbox) -> Option<Apply> {
        let (limits, durable) = (&self.config.limits, self.log.durable());
        let reach = match self.apply.when {
            ApplyWhen::Durable => self.commit_index.min(durable),
            ApplyWhen::Committed => self.commit_index,
        };
        let upto = reach.min(self.log.intact());
        let full = self.apply.backlog_bytes >= limits.apply_backlog_bytes_max;
        mark!("apply-backlog-full", full && self.apply.handed < upto);
        if self.apply.handed >= upto || full {
            return None;
        }
        // Entries stay in memory until they're durable, so callers must not outrun the disk
        // forever. The limit is the one that a leader puts on a follower's unacknowledged entries.
        if self.apply.ahead_bytes >= limits.inflight_bytes_max {
            mark!("apply-too-far-ahead");
            self.apply.needs_durable = durable.next();
            return None;
        }
        let first = self.apply.handed.next();
        let upto = upto.min(Compaction::boundary(self.apply.handed, &self.config.snapshots));
        let upto =
            upto.min(self.compaction.aligned_boundary(self.apply.handed, self.log.snapshot()));
        let entries = match self.log.entries(first, upto, limits.apply_bytes_max) {
            Cached::Entries(entries) => entries,
            Cached::OnDisk if !self.apply.loaded.is_empty() => mem::take(&mut self.apply.loaded),
            Cached::OnDisk => {
                // Above the durable mark, the disk may still have entries that were replaced.
                self.load_for_apply(first, upto.min(durable), out);
                return None;
            }
            Cached::Compacted => unreachable!("the base is never above what was applied"),
        };
        let entries = self.stop_before_split(entries)?;
        Some(self.hand_out(entries, first))
    }

    /// Cuts a batch before the first step of a split that isn't durable here. Returns `None` if
    /// that leaves nothing.
    fn stop_before_split(&mut self, entries: Entries) -> Option<Entries> {
        let durable = self.log.durable();
        let must_wait = |entry: &Entry| entry.id.index > durable && entry.payload.is_split();
        let Some(count) = entries.iter().position(must_wait) else { return Some(entries) };
        mark!("split-waits-for-disk");
        self.apply.needs_durable = entries[count].id.index;
        (count > 0).then(|| entries.part(0..count))
    }

    /// Whether the state machine gets committed entries even though the disk doesn't have them.
    pub(crate) fn applies_without_disk(&self) -> bool {
        self.apply.when == ApplyWhen::Committed && self.apply.needs_durable <= self.log.durable()
    }

    /// The size of the entries in `(after, upto]` that aren't durable here.
    fn undurable_bytes(&self, after: Index, upto: Index) -> u64 {
        let after = after.max(self.log.durable());
        if after < upto { self.log.cost(after, upto) } else { 0 }
    }

    /// Updates how far the state machine is ahead of the disk, after the durable mark has moved.
    pub(super) fn recount_ahead_bytes(&mut self) {
        self.apply.ahead_bytes = self.undurable_bytes(Index::ZERO, self.apply.handed);
    }

    /// Sets whether committed entries wait for this node's disk.
    pub(crate) const fn set_apply_when(&mut self, when: ApplyWhen) {
        self.apply.when = when;
    }

    fn load_for_apply(&mut self, first: Index, upto: Index, out: &mut Outbox) {
        if self.apply.is_loading {
            return;
        }
        mark!("load-for-apply");
        self.apply.is_loading = true;
        let bytes_max = self.config.limits.apply_bytes_max;
        out.load(Load { range: first..upto.next(), bytes_max, purpose: LoadPurpose::Apply });
    }

    fn hand_out(&mut self, entries: Entries, first: Index) -> Apply {
        assert!(entries[0].id.index == first, "entries are applied in order and without gaps");
        let last = entries.last().expect("it is not empty").id.index;
        mark!("applied-before-durable", last > self.log.durable());
        self.apply.ahead_bytes += self.undurable_bytes(self.apply.handed, last);
        let cost = entries.cost();
        self.apply.handed = last;
        self.apply.backlog_bytes += cost;
        self.compaction.handed(last, cost, &self.config.snapshots);
        self.clock.note_entries(&entries);
        self.compaction.count_bundled(&entries);
        let tickets = self.log.take_tickets(last);
        self.log.evict(self.log_cache_bytes_max, last);
        Apply { entries, tickets }
    }

    fn is_compaction_due(&self) -> bool {
        let (last, handed) = (self.log.snapshot(), self.apply.handed);
        self.compaction.is_due(self.now, last, handed, &self.config.snapshots)
    }

    /// A snapshot of everything handed out so far, if it is due.
    fn due_capture(&self) -> Option<Capture> {
        let handed = self.apply.handed;
        let is_needed = self.lacks_needed_snapshot()
            && self.last_applied > Index::ZERO
            && self.compaction.may_capture(self.now);
        if !(is_needed || self.is_compaction_due()) || !self.is_snapshot_recorded() {
            return None;
        }
        let term = self.log.term_at(handed).expect("what was applied is in the log or its base");
        // A joining node does not know the membership before the first one in its log.
        let known = self.log.membership_at(handed).filter(|known| !known.is_empty());
        let membership = known?.clone();
        Some(Capture { last_included: EntryId::new(term, handed), membership })
    }

    /// Handles the receipt of a capture. The log up to a durable snapshot is dropped, except for
    /// the configured margin and what followers still need, as given by `pinned`.
    pub(crate) fn finish_capture(
        &mut self,
        captured: Captured,
        pinned: Option<Pinned>,
        out: &mut Outbox,
    ) {
        let Some(snapshot) = captured.snapshot else {
            let again = self.now.after(10 * self.config.election_timeout_max);
            self.compaction.end_capture(Some(again));
            if !self.host.has_disk_space {
                // The entries that the previous snapshot covers may free enough for the next try.
                self.compact_covered(pinned);
            }
            return out.notice(Notice::SnapshotFailed);
        };
        self.compaction.end_capture(None);
        let covered = snapshot.last_included.index;
        if self.log.snapshot().is_some_and(|newest| newest.last_included.index >= covered) {
            // A snapshot that is at least as new was installed during the capture.
            mark!("capture-outrun");
            return out.notice(Notice::SnapshotTaken { snapshot });
        }
        if self.apply.is_capture_extra {
            // The application may have turned snapshots off to keep its whole log.
            self.base = Some(Box::new(self.log.compact(snapshot.clone(), Index::ZERO)));
        } else {
            self.compact_behind(snapshot.clone(), pinned);
        }
        out.notice(Notice::SnapshotTaken { snapshot });
    }

    /// Drops the log up to a snapshot, except for the configured margin and what is pinned.
    fn compact_behind(&mut self, snapshot: SnapshotMeta, pinned: Option<Pinned>) {
        let policy = &self.config.snapshots;
        let mut upto = self.compaction.keep_after(snapshot.last_included.index, policy);
        if let Some(pinned) = pinned.filter(|pinned| pinned.after < upto) {
            mark!("log-pinned");
            let state_bytes =
                snapshot.data_bytes.max(pinned.offered_bytes).max(self.compaction.state_bytes);
            let bytes_max = policy.log_bytes_max(state_bytes, self.compaction.free_bytes);
            upto = pinned.after.max(self.compaction.within(bytes_max)).min(upto);
        }
        self.base = Some(Box::new(self.log.compact(snapshot, upto)));
        self.compaction.forget(self.log.base().index);
    }

    /// Drops all of the log that the newest snapshot covers, except for what is pinned. Without
    /// effect while another change of its beginning waits for the disk.
    pub(crate) fn compact_covered(&mut self, pinned: Option<Pinned>) {
        let Some(snapshot) = self.log.snapshot().filter(|_| self.base.is_none()) else { return };
        let base = self.log.base().index;
        if base < snapshot.last_included.index && pinned.is_none_or(|pinned| base < pinned.after) {
            self.compaction.keep_nothing();
            self.compact_behind(snapshot.clone(), pinned);
        }
    }

    /// Replaces the log by a leader's snapshot that was fetched (Figure 13, step 7).
    pub(crate) fn install(&mut self, snapshot: SnapshotMeta, out: &mut Outbox) {
        let covered = snapshot.last_included;
        assert!(covered.index > self.commit_index, "nothing committed is replaced");
        // Forwarded proposals may be inside the snapshot, so this node may never see their entries.
        self.forwarding.abandon(out);
        let (base, dropped) = self.log.install(snapshot.clone());
        for ticket in dropped {
            out.counters.proposals_failed += 1;
            out.notice(Notice::Dropped { ticket });
        }
        out.forget_promises();
        self.base = Some(Box::new(base));
        self.apply.loaded = Entries::default();
        self.compaction.must_restore(snapshot);
        self.compaction.forget(covered.index);
        self.adopt_membership(out);
        self.advance_commit(covered.index, out);
    }

    /// Installs a fetched snapshot that covers missing entries. It replaces the log up to its last
    /// entry, and the rest is kept (Figure 13, step 6).
    pub(crate) fn install_over_missing(&mut self, snapshot: SnapshotMeta, out: &mut Outbox) {
        mark!("missing-covered");
        let covered = snapshot.last_included;
        self.forwarding.abandon(out);
        for (_, ticket) in self.log.take_tickets(covered.index) {
            out.counters.proposals_failed += 1;
            out.notice(Notice::Dropped { ticket });
        }
        self.base = Some(Box::new(self.log.compact(snapshot.clone(), covered.index)));
        self.apply.loaded = Entries::default();
        self.compaction.must_restore(snapshot);
        self.compaction.forget(covered.index);
        self.advance_commit(covered.index, out);
    }

    /// Keeps loaded entries for [`take_apply`](Self::take_apply), if they are still the next to
    /// apply.
    pub(crate) fn loaded_for_apply(&mut self, entries: Entries) {
        self.apply.is_loading = false;
        if entries.first().is_some_and(|entry| entry.id.index == self.apply.handed.next()) {
            self.apply.loaded = entries;
        }
    }

    pub(crate) fn finish_apply(&mut self, applied: Applied) {
        let EntryId { index, .. } = applied.last;
        assert!(index > self.last_applied, "receipts come back in the order of the jobs");
        assert!(index <= self.apply.handed, "only what was handed out is applied");
        self.last_applied = index;
        self.apply.backlog_bytes -= applied.cost;
        self.clock.timing = applied.timing();
    }
}
