//! Decides which backups the leader deletes.
//!
//! **A backup is kept for the retention that it was written with.** Each full backup's seal records
//! that retention, so the leader's own settings can only extend it, and it makes no difference
//! whether the leader belongs to the original cluster or to a clone.
//!
//! No lease or owner record could keep a clone from deleting the original's backups, because a
//! clone copies the owner's identity, and a lease expires whenever the original is down.
//!
//! The verified full backups divide a series into *periods*. A period has expired when the
//! retentions of the full backups at both of its ends say so, because either writer may have
//! written the log files in between. The leader deletes periods oldest first, so it never makes a
//! gap, and it never deletes the full backup that the newest state depends on. This module picks
//! the oldest full backup to keep, and the [task](super::task) deletes what no later point needs.
//!
//! For example, suppose that full backups from 9:00, 10:00, 11:00, and 12:00 were written with a
//! retention of two hours, and it's 12:30. Restoring 10:30 takes the backup from 10:00, so only the
//! period from 9:00 to 10:00 has expired. That holds even if the leader keeps its own backups for
//! one minute.

use super::known::KnownFile;
use super::slots::{LONG_JOB_MILLIS, Work};
use super::task::Call;
use super::view::View;
use super::{Event, Facts, Scheduler};
use crate::seal::{File, SealedRetention};

/// What a member knows about the pruning of one series.
#[derive(Debug, Default)]
pub(super) struct Pruning {
    /// The last entry of the oldest full backup that our latest pruning kept, or zero.
    pub(super) pruned_before: u64,
    /// Whether that pruning failed to delete some files.
    pub(super) has_leftovers: bool,
    /// The end of the newest expired period that we have reported as held up by an older one.
    reported_until: u64,
}

/// A backup without a seal records no retention, so it gets the default of every release.
const UNRECORDED: SealedRetention = SealedRetention { count: 0, age_millis: 72 * 3_600_000 };

/// A verified full backup, which ends one period and starts the next.
#[derive(Clone, Copy, Debug)]
struct Boundary {
    file: File,
    /// The backup is at least this many milliseconds old.
    age: u64,
}

impl Scheduler {
    /// Returns the call that deletes expired backups, if there are any.
    pub(super) fn next_pruning(&mut self, facts: &Facts) -> Option<Call> {
        assert!(self.is_leader(), "only the leader prunes");
        let Some(oldest_kept) = self.oldest_kept(facts).filter(|full| self.is_worth_pruning(full))
        else {
            self.slots[Work::Prune].clear_failures();
            return None;
        };
        assert!(oldest_kept.is_full());
        assert!(
            self.view.chain.first().is_none_or(|base| oldest_kept.index() <= base.index()),
            "pruning must keep the full backup that the newest state depends on"
        );

        let judged = self.view.fulls().map(|known| known.file).collect();
        let damaged = self.view.known.values().filter(|known| known.is_damaged());
        let damaged = damaged.map(|known| known.file).collect();
        self.slots[Work::Prune].extra_millis = LONG_JOB_MILLIS + self.read_budget(&oldest_kept);
        Some(Call::Prune { oldest_kept, judged, damaged })
    }

    /// The newest full backup before which all periods have expired.
    fn oldest_kept(&mut self, facts: &Facts) -> Option<File> {
        let fulls: Vec<File> = self.view.fulls().map(|known| known.file).collect();
        let boundaries = boundaries(&self.view, facts);
        let mut oldest_kept: Option<File> = None;
        let mut rest = &boundaries[..];
        while self.has_expired(&fulls, oldest_kept.map_or(0, |full| full.index()), rest) {
            oldest_kept = Some(rest[0].file);
            rest = &rest[1..];
        }
        self.report_held_up_periods(&fulls, rest);
        oldest_kept
    }

    /// Whether the period from entry `start` to the first of the `later` boundaries has expired.
    fn has_expired(&self, fulls: &[File], start: u64, later: &[Boundary]) -> bool {
        let Some(end) = later.first().map(|boundary| boundary.file.index()) else { return false };
        let fulls = &fulls[fulls.partition_point(|full| full.index() < start)..];
        let fulls = &fulls[..fulls.partition_point(|full| full.index() <= end)];
        // Nothing can be restored before the first full backup.
        let Some(first) = fulls.first().filter(|full| full.index() < end) else { return true };
        let is_recorded =
            fulls.iter().any(|full| full.index() == first.index() && full.seal.is_some());
        let assumed = (!is_recorded).then_some(UNRECORDED);
        // An operator who raises the retention expects the existing backups to stay.
        let own = SealedRetention::from(self.schedule.retention);
        let recorded = fulls.iter().filter_map(|full| Some(full.seal?.retention));
        recorded.chain(assumed).chain([own]).all(|retention| has_run_out(retention, later))
    }

    /// Tells the operator if expired periods stay because an older period has a longer retention.
    /// That may be forever, so each further period is reported again.
    fn report_held_up_periods(&mut self, fulls: &[File], kept: &[Boundary]) {
        let ends = (1..kept.len()).rev();
        let mut unreported =
            ends.take_while(|end| kept[*end].file.index() > self.pruning.reported_until);
        let is_expired =
            |end: &usize| self.has_expired(fulls, kept[end - 1].file.index(), &kept[*end..]);
        if let Some(end) = unreported.find(is_expired) {
            self.pruning.reported_until = kept[end].file.index();
            self.events.push(Event::Warning(
                "expired backups are kept because older ones were written with a different \
                 retention; to free their space now, run raftctl backup prune"
                    .to_owned(),
            ));
        }
    }

    /// An older full backup can survive a successful pruning because a later log file depends on
    /// it. We don't repeat that pruning, so we also compare with how far it went.
    fn is_worth_pruning(&self, full: &File) -> bool {
        let has_older = self.view.fulls().any(|known| known.file.index() < full.index());
        has_older && (self.pruning.has_leftovers || self.pruning.pruned_before < full.index())
    }
}

/// Whether a retention allows deleting a period that ends at the first of the `later` boundaries.
fn has_run_out(retention: SealedRetention, later: &[Boundary]) -> bool {
    let is_too_old = retention.age_millis > 0 && later[0].age > retention.age_millis;
    // Backups with a lower count or another age may be a clone's, which must not push out the
    // original's.
    let is_alike = |other: SealedRetention| {
        other.age_millis == retention.age_millis && other.count >= retention.count
    };
    let successors = later
        .iter()
        .filter(|boundary| boundary.file.seal.is_some_and(|seal| is_alike(seal.retention)));
    is_too_old || (retention.count > 0 && successors.count() as u64 >= retention.count)
}

/// The boundaries of the periods, oldest first. Several backups of one entry make one boundary.
fn boundaries(view: &View, facts: &Facts) -> Vec<Boundary> {
    let wall_clock = facts.cluster_time(None).millis;
    let mut monotonic_ages = MonotonicAges::default();
    let mut boundaries: Vec<Boundary> = Vec::new();
    for known in view.fulls().rev() {
        let file = known.file;
        let monotonic_age = monotonic_ages.visit(known, facts);
        // The newest state doesn't use this backup, for example because it has other keys.
        let is_after_base = view.chain.first().is_some_and(|base| base.index() < file.index());
        if !known.is_verified() || is_after_base {
            continue;
        }
        // The distance counts in both directions. Otherwise, a backup that a wrong clock dated in
        // the future would never grow old. The monotonic age still keeps a recent one.
        let age = monotonic_age.min(wall_clock.abs_diff(file.clock()));
        match boundaries.last_mut().filter(|newer| newer.file.index() == file.index()) {
            Some(copy) => copy.age = copy.age.max(age),
            None => boundaries.push(Boundary { file, age }),
        }
    }
    boundaries.reverse();
    boundaries
}

/// Computes lower bounds for the ages of full backups without using any wall clock.
///
/// A backup is at least as old as the time since we first saw it, but a restart resets that time.
/// So each seal also says how long its writer had known the previous backup. If we have known
/// backup C for 10 minutes, and C's writer had known B for an hour, B is at least 70 minutes old.
#[derive(Default)]
struct MonotonicAges(Vec<AgeBound>);

/// Every full backup that ends at `last_index` or earlier is at least `millis` old.
struct AgeBound {
    last_index: u64,
    millis: u64,
}

impl MonotonicAges {
    /// Returns the age of a full backup. Visit the backups from newest to oldest.
    fn visit(&mut self, known: &KnownFile, facts: &Facts) -> u64 {
        let bound = self.0.iter().rfind(|bound| known.file.index() <= bound.last_index);
        let age = facts.since(known.first_seen_at).max(bound.map_or(0, |bound| bound.millis));
        if let Some(seal) = known.file.seal {
            let millis = age.saturating_add(seal.predecessor.known_millis);
            self.0.push(AgeBound { last_index: seal.predecessor.index, millis });
        }
        age
    }
}
