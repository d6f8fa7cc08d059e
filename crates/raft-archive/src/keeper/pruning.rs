//! Which backups a leader gives up. No single clock, member or clone decides that.

use std::time::Duration;

use super::facts::millis;
use super::lane::Work;
use super::task::Call;
use super::view::{STRIKES_MAX, View};
use super::{Facts, Keeper, LONG_JOB_MILLIS, Step};
use crate::Retention;
use crate::seal::File;

/// What a keeper knows about the pruning of one history.
#[derive(Debug, Default)]
pub(super) struct Pruning {
    /// The entry before which files were deleted.
    pub(super) until: u64,
    /// Whether some of those files are left.
    pub(super) is_unfinished: bool,
    /// The proposal of a seed, after which no other cluster takes these files for its own.
    pub(super) seeded: Step,
    /// When this member sealed its first file.
    pub(super) sealed_at: Option<u64>,
    /// When its first upload ended. A full store has to be pruned without a new file.
    pub(super) uploaded_at: Option<u64>,
    /// The time of the slowest list.
    pub(super) list_millis: u64,
    /// When the store last said that another cluster has its past there.
    pub(super) shared_at: Option<u64>,
    pub(super) has_left: bool,
}

/// A shorter retention than that of the files may be the flag of a clone. It counts only this long
/// after an upload, because the original has seen that by then, and has marked the history.
const TAKEOVER_MILLIS: u64 = 20_000;

impl Keeper {
    /// Whether this leader has other flags than the writers of the files, as a clone may have, or
    /// needs a command after the newest full backup to replace it.
    pub(super) fn wants_seed(&self) -> bool {
        let own = (self.view.keys.0, self.schedule.kept());
        let mut seals = self.view.fulls().filter_map(|known| known.file.seal);
        let differs =
            self.pruning.seeded != Step::Done && seals.any(|seal| (seal.keys, seal.kept) != own);
        // Version 0.2 may name a full backup by an entry without a command.
        let newest = self.view.fulls().next_back().map_or(0, |known| known.file.index());
        let is_behind = self.due.is_some() && newest > self.tail.last_index();
        self.leads.is_some()
            && self.stops_after.is_none()
            && (differs || is_behind)
            && self.is_sole_writer()
    }

    /// The oldest full backup that any of these retentions keeps, if all give up some.
    fn oldest_kept(&self, retentions: &[Retention], facts: &Facts) -> Option<File> {
        let kept = retentions.iter().map(|retention| self.view.oldest_kept(*retention, facts));
        kept.min_by_key(|file| file.map(|file| file.index()))?
    }

    pub(super) fn prune(&mut self, facts: &Facts) -> Option<Call> {
        let mut retentions = facts.retentions(self.schedule.retention)?;
        let by_members = self.oldest_kept(&retentions, facts);
        let recorded = self.view.fulls().filter_map(|known| Some(known.file.seal?.kept));
        retentions.extend(recorded.map(|[count, age]| Retention {
            count: count.try_into().unwrap_or(usize::MAX),
            age: Duration::from_millis(age),
        }));
        retentions.dedup();
        let (by_all, pruning) = (self.oldest_kept(&retentions, facts), &self.pruning);
        // The original pauses for the time of ten lists, and then needs time for its calls.
        let wait = TAKEOVER_MILLIS + 15 * pruning.list_millis;
        let has_waited =
            pruning.sealed_at.or(pruning.uploaded_at).is_some_and(|at| facts.since(at) >= wait);
        // The backups of one cluster must not use up the count of another.
        let ages: Vec<_> = retentions.iter().map(|it| Retention { count: 0, ..*it }).collect();
        let by_age = self.oldest_kept(&ages, facts);
        let oldest = match pruning.shared_at {
            Some(at) if facts.since(at) < TAKEOVER_MILLIS => by_age,
            _ if has_waited => by_members,
            _ => by_all,
        };
        let first = self.view.fulls().next().map_or(u64::MAX, |known| known.file.index());
        let done = if pruning.is_unfinished { first } else { first.max(pruning.until) };
        let Some(oldest) = oldest.filter(|it| it.index() > done) else {
            self.lanes[Work::Prune].forgive();
            return None;
        };
        self.lanes[Work::Prune].allowance = LONG_JOB_MILLIS + self.read_time(&oldest);
        let damaged = self.view.known.values().filter(|known| known.strikes >= STRIKES_MAX);
        let damaged = damaged.map(|known| known.file).collect();
        Some(Call::Prune { oldest, damaged, is_early: by_age != Some(oldest) })
    }
}

impl View {
    /// The oldest full backup that a retention keeps, if it gives up any.
    ///
    /// A backup is old only if the wall clock says so, and as much time has passed on the monotonic
    /// clocks of this member and of those that wrote the later ones.
    fn oldest_kept(&self, retention: Retention, facts: &Facts) -> Option<File> {
        let (mut count, mut counted, mut ages) = (0, None, Vec::<[u64; 2]>::new());
        let (time, age_max) = (facts.time(0), millis(retention.age));
        for known in self.fulls().rev() {
            let file = known.file;
            let told = ages.iter().rev().find(|[index, _]| file.index() <= *index);
            let age = facts.since(known.seen_at).max(told.map_or(0, |[_, age]| *age));
            ages.extend(file.seal.map(|it| [it.waited[0], age.saturating_add(it.waited[1])]));
            let is_needed = self.way.first().is_some_and(|full| full.index() < file.index());
            if !known.is_sound() || is_needed {
                continue;
            }
            count += usize::from(counted.replace(file.index()) != Some(file.index()));
            let is_old = age_max > 0 && age.min(time.abs_diff(file.clock())) > age_max;
            if is_old || count == retention.count {
                return Some(file);
            }
        }
        None
    }
}
