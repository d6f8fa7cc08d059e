//! Decides which backups the leader deletes.
//!
//! Deleting can't be undone, so no single wrong clock, mistyped flag, or clone of the cluster may
//! cause it. This module picks the oldest full backup to keep, and the [task](super::task) deletes
//! the files that no later point needs. The choice follows these rules:
//!
//! * The full backup that the newest state depends on is always kept. Only verified backups count
//!   toward a retention's limits.
//! * If the members have different retention settings, the most generous ones apply.
//! * A backup is too old only if the wall clock and the monotonic clocks both say so.
//! * If another cluster may be using the series, its needs count too. See [`Ownership`].
//!
//! For example, suppose that there are full backups from 9:00, 10:00, 11:00, and 12:00, and it's
//! 12:30. The leader wants to keep one backup, and a follower wants to keep two hours. The
//! follower's setting is more generous. Restoring 10:30 takes the backup from 10:00, so that's the
//! oldest one to keep, and the backup from 9:00 is deleted along with its log files.

use super::facts::millis;
use super::known::KnownFile;
use super::slots::{LONG_JOB_MILLIS, Work};
use super::task::{Call, IfShared};
use super::view::View;
use super::{Event, Facts, Keeper, Progress};
use crate::seal::File;
use crate::{History, Retention};

/// What a member knows about the pruning of one series.
#[derive(Debug, Default)]
pub(super) struct Pruning {
    /// The last entry of the oldest full backup that our latest pruning kept, or zero.
    pub(super) pruned_before: u64,
    /// Whether that pruning failed to delete some files.
    pub(super) has_leftovers: bool,
    /// Whether we have committed a seed, after which no other cluster takes our files for its own.
    pub(super) seed: Progress,
    /// When this member first sealed a file in the series.
    pub(super) first_sealed_at: Option<u64>,
    /// When this member's first upload to the series ended, even if it failed.
    pub(super) first_upload_at: Option<u64>,
    /// Whether this member has found another cluster's file in the series.
    pub(super) has_seen_foreign_file: bool,
    slowest_listing_millis: u64,
    /// When we last found the series marked as shared.
    found_shared_at: Option<u64>,
}

/// How sure we are that no other cluster depends on the series.
#[derive(Clone, Copy, Debug)]
enum Ownership {
    /// We might be a clone with a shorter retention, and the original may not have noticed us yet.
    /// So the retention settings that the seals record apply in addition to our members' settings.
    Unconfirmed,
    /// Another cluster would have seen our files and marked the series by now. Only our members'
    /// settings apply, and the task checks for the mark before it deletes anything.
    Confirmed,
    /// Another cluster has marked the series. Our backups must not push its backups out, so only
    /// the age limits apply, both ours and the recorded ones.
    Shared,
}

/// The time that another cluster needs to notice our files and mark the series, if listing is fast.
/// It's also how long we rely on having seen the mark, which the operator can delete.
const NOTICE_MILLIS: u64 = 20_000;

/// If listing is slow, the other cluster pauses for as long as ten listings take, and then needs
/// time for its own calls. So we wait this many listings longer.
const NOTICE_LISTINGS: u64 = 15;

/// A listing that took longer than this counts as this long, so one hang doesn't stop pruning.
const LISTING_MILLIS_MAX: u64 = 60_000;

impl Pruning {
    pub(super) fn record_listing_time(&mut self, millis: u64) {
        self.slowest_listing_millis =
            self.slowest_listing_millis.max(millis.min(LISTING_MILLIS_MAX));
    }

    fn ownership(&self, facts: &Facts) -> Ownership {
        if self.found_shared_at.is_some_and(|found_at| facts.since(found_at) < NOTICE_MILLIS) {
            return Ownership::Shared;
        }
        // A failed upload starts the wait too, because a full location must be pruned before any
        // upload can succeed.
        let visible_since = self.first_sealed_at.or(self.first_upload_at);
        let wait = NOTICE_MILLIS + NOTICE_LISTINGS * self.slowest_listing_millis;
        if visible_since.is_some_and(|since| facts.since(since) >= wait) {
            Ownership::Confirmed
        } else {
            Ownership::Unconfirmed
        }
    }
}

impl Keeper {
    /// Returns the call that deletes expired backups, if there are any.
    pub(super) fn next_pruning(&mut self, facts: &Facts) -> Option<Call> {
        assert!(self.is_leader(), "only the leader prunes");
        assert!(self.series_to_mark.is_none(), "a shared series is marked before any pruning");

        let members = facts.retentions(self.schedule.retention)?;
        let seals = self.view.fulls().filter_map(|known| known.file.seal);
        let mut everyone = members.clone();
        everyone.extend(seals.map(|seal| Retention::from(seal.retention)));
        everyone.dedup();
        let ages_only: Vec<Retention> =
            everyone.iter().map(|retention| Retention { count: 0, ..*retention }).collect();

        let retentions = match self.pruning.ownership(facts) {
            Ownership::Unconfirmed => &everyone,
            Ownership::Confirmed => &members,
            Ownership::Shared => &ages_only,
        };
        let oldest_kept = oldest_kept_by_any(&self.view, retentions, facts);
        let Some(oldest_kept) = oldest_kept.filter(|full| self.has_files_to_prune_before(full))
        else {
            self.slots[Work::Prune].clear_failures();
            return None;
        };
        assert!(oldest_kept.is_full());
        assert!(
            self.view.chain.first().is_none_or(|base| oldest_kept.index() <= base.index()),
            "pruning must keep the full backup that the newest state depends on"
        );

        let is_safe_if_shared =
            oldest_kept_by_any(&self.view, &ages_only, facts) == Some(oldest_kept);
        let if_shared = if is_safe_if_shared { IfShared::Proceed } else { IfShared::Cancel };
        let damaged = self.view.known.values().filter(|known| known.is_damaged());
        let damaged = damaged.map(|known| known.file).collect();
        self.slots[Work::Prune].extra_millis = LONG_JOB_MILLIS + self.read_budget(&oldest_kept);
        Some(Call::Prune { oldest_kept, damaged, if_shared })
    }

    /// An older full backup can survive a successful pruning because a later log file depends on
    /// it. We don't repeat that pruning, so we also compare with how far it went.
    fn has_files_to_prune_before(&self, full: &File) -> bool {
        let has_older = self.view.fulls().any(|known| known.file.index() < full.index());
        has_older && (self.pruning.has_leftovers || self.pruning.pruned_before < full.index())
    }

    /// Records that a pruning was canceled because the series is marked as shared.
    pub(super) fn on_found_shared(&mut self, now: u64, series: &History) {
        let is_first_time = self.pruning.found_shared_at.replace(now).is_none();
        if is_first_time {
            self.events.push(Event::Warning(format!(
                "a clone of this cluster shares these backups, so old backups are pruned only by \
                 age; delete {}/seal/shared once the clone no longer needs the backups",
                series.name()
            )));
        }
    }
}

/// The oldest full backup that any of the retentions keeps, or `None` if one keeps everything.
fn oldest_kept_by_any(view: &View, retentions: &[Retention], facts: &Facts) -> Option<File> {
    let each = retentions.iter().map(|retention| oldest_kept_by(view, *retention, facts));
    each.collect::<Option<Vec<File>>>()?.into_iter().min_by_key(File::index)
}

/// The oldest full backup that a retention keeps, or `None` if it keeps everything.
///
/// That's the newest backup that reaches one of the limits. A backup that's older than the age
/// limit is still needed, to restore the points between that limit and the next backup.
fn oldest_kept_by(view: &View, retention: Retention, facts: &Facts) -> Option<File> {
    let wall_clock = facts.cluster_time(None).millis;
    let age_max = millis(retention.age);
    let mut monotonic_ages = MonotonicAges::default();
    let (mut count, mut last_counted) = (0, None);
    for known in view.fulls().rev() {
        let file = known.file;
        let monotonic_age = monotonic_ages.visit(known, facts);
        // The newest state doesn't use this backup, for example because it has other keys.
        let is_after_base = view.chain.first().is_some_and(|base| base.index() < file.index());
        if !known.is_verified() || is_after_base {
            continue;
        }
        // Several backups of the same entry count as one.
        if last_counted != Some(file.index()) {
            last_counted = Some(file.index());
            count += 1;
        }
        // The distance counts in both directions. Otherwise, a backup that a wrong clock dated in
        // the future would never grow old. The monotonic age still keeps a recent one.
        let age = monotonic_age.min(wall_clock.abs_diff(file.clock()));
        let reaches_age_limit = age_max > 0 && age > age_max;
        let reaches_count_limit = retention.count > 0 && count == retention.count;
        if reaches_age_limit || reaches_count_limit {
            return Some(file);
        }
    }
    None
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
