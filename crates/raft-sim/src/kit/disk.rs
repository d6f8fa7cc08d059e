//! The rules every [`Disk`] must keep.
//!
//! * The name of a rule says what it tests. A rule works only below the root directory that the
//!   subject names, which is empty at first.
//! * Rules of power losses are repeated [`ROUNDS`] times, because a loss may keep any part of what
//!   was not synced: a subject lets another part survive each time.
//! * A subject reports missing capabilities with [`Lacks`].
//!
//! The rules are those a log needs. Disks may lose more or less and still keep them; they may not
//! lose what they reported as durable.

mod files;
mod fixture;
mod names;
mod power;
mod space;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_storage::disk::Disk;

use self::fixture::Fixture;
use super::{Lacks, Report, RuleResult, rules};
use crate::choice::Choices;
use crate::disk::{CallFault, Crash, DiskHandle, DiskProfile, SimDisk};

/// How the kit gets the disks it examines, and what it may do to them.
///
/// There is one disk at a time: all methods but `blank` refer to the disk that was returned last.
pub trait DiskSubject {
    /// An unused disk with an existing, durable, empty directory, to which the kit confines itself.
    /// Called at least once for each rule.
    fn blank(&mut self) -> (Arc<dyn Disk>, PathBuf);

    /// Returns the disk after a power loss. What was pending survives or does not, each time in
    /// another way. A subject should use a fixed seed, so that a violation can be reproduced.
    ///
    /// # Errors
    ///
    /// [`Lacks`], if its power cannot be cut.
    fn power_loss(&mut self, disk: Arc<dyn Disk>) -> Result<Arc<dyn Disk>, Lacks>;

    /// Whether a block that is being written when the power fails holds old and new bytes only.
    /// Otherwise it may hold anything.
    ///
    /// # Errors
    ///
    /// [`Lacks`], if it may hold anything.
    fn tears_cleanly(&self) -> Result<(), Lacks>;

    /// Lets the next sync of a file fail, once.
    ///
    /// # Errors
    ///
    /// [`Lacks`], if its syncs cannot be made to fail.
    fn fail_next_sync(&mut self) -> Result<(), Lacks>;

    /// Leaves space for this many more bytes, and no more than twice as many; `None` for plenty.
    ///
    /// # Errors
    ///
    /// [`Lacks`], if its free space cannot be limited.
    fn limit_room(&mut self, bytes: Option<u64>) -> Result<(), Lacks>;
}

/// Runs every rule.
///
/// # Panics
///
/// If rules are broken; the message lists them with the difference.
pub fn check(subject: &mut dyn DiskSubject) -> Report {
    run_checks(subject).assert_none_broken()
}

/// Runs every rule, and returns the report without panicking if some are broken.
pub fn run_checks(subject: &mut dyn DiskSubject) -> Report {
    run_rules(RULES, subject)
}

/// The earlier name of [`run_checks`].
#[deprecated(note = "use `run_checks`")]
pub fn judge(subject: &mut dyn DiskSubject) -> Report {
    run_checks(subject)
}

fn run_rules(rules: &[(&'static str, Rule)], subject: &mut dyn DiskSubject) -> Report {
    let mut report = Report::default();
    for (name, rule) in rules {
        report.run(name, || rule(&mut Fixture::new(subject)));
    }
    report
}

/// Repetitions of each rule on power losses.
pub const ROUNDS: u64 = 40;

type Rule = for<'a, 'b> fn(&'a mut Fixture<'b>) -> RuleResult;

const RULES: &[(&str, Rule)] = rules! {
    files:
        what_was_written_is_read_at_any_offset,
        handles_of_a_file_see_the_same,
        reads_beyond_the_end_give_zero,
        reads_and_writes_make_progress,
        holes_read_as_zeros,
        create_empties_what_had_the_name,
        a_missing_file_is_not_found,
        allocated_room_is_zeros_and_never_less,
        dropping_the_cache_changes_nothing;
    names:
        directories_are_made_with_their_parents,
        a_directory_lists_exactly_its_files_in_order,
        a_renamed_file_replaces_what_had_the_name,
        a_removed_file_is_gone,
        a_lock_is_exclusive_until_it_is_dropped,
        a_lock_tells_who_holds_it;
    space:
        free_bytes_are_plausible,
        free_bytes_shrink_with_the_room,
        a_full_disk_says_so_and_keeps_what_it_has;
    power:
        what_was_synced_survives_a_power_loss,
        a_sync_covers_what_other_handles_wrote,
        allocated_room_survives_once_synced,
        what_was_never_written_is_never_read,
        names_survive_once_their_directory_is_synced,
        a_removed_file_stays_away_once_its_directory_is_synced,
        a_renamed_file_is_found_under_one_of_both_names,
        a_failed_sync_is_not_followed_by_a_false_success,
        what_is_synced_after_a_failed_sync_survives,
        a_lock_does_not_survive_a_power_loss;
};

/// A subject on the simulated disk, which has all capabilities: a [`SimDisk`] itself, or a disk
/// built on it.
pub struct Simulated {
    wrap: Box<dyn FnMut(DiskHandle) -> Arc<dyn Disk>>,
    profile: DiskProfile,
    seed: u64,
    disk: SimDisk,
}

impl std::fmt::Debug for Simulated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Simulated")
            .field("profile", &self.profile)
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

impl Simulated {
    /// The simulated disk as it is, with this profile.
    pub fn plain(profile: DiskProfile) -> Self {
        Self { profile, ..Self::wrapped(|disk| Arc::new(disk)) }
    }

    /// The disk that `wrap` builds on a simulated disk, at first and after each power loss. The
    /// simulated disk sometimes reads and writes only a part of the data, and tears blocks without
    /// garbage.
    pub fn wrapped(wrap: impl FnMut(DiskHandle) -> Arc<dyn Disk> + 'static) -> Self {
        let profile =
            DiskProfile { short: true, tears_to_garbage: false, ..DiskProfile::default() };
        let disk = SimDisk::new(profile, Choices::random(0));
        Self { wrap: Box::new(wrap), profile, seed: 0, disk }
    }
}

impl DiskSubject for Simulated {
    fn blank(&mut self) -> (Arc<dyn Disk>, PathBuf) {
        self.seed += 1;
        self.disk = SimDisk::new(self.profile, Choices::random(self.seed));
        let (handle, root) = (self.disk.handle(), PathBuf::from("/root"));
        handle
            .create_directory(&root)
            .and_then(|()| handle.sync_directory(Path::new("/")))
            .expect("nothing was asked to fail");
        ((self.wrap)(handle), root)
    }

    fn power_loss(&mut self, disk: Arc<dyn Disk>) -> Result<Arc<dyn Disk>, Lacks> {
        self.disk.crash(self.disk.job_end(), Crash::Power);
        drop(disk);
        Ok((self.wrap)(self.disk.handle()))
    }

    fn tears_cleanly(&self) -> Result<(), Lacks> {
        if self.profile.tears_to_garbage { Err(Lacks("torn blocks hold garbage")) } else { Ok(()) }
    }

    fn fail_next_sync(&mut self) -> Result<(), Lacks> {
        self.disk.fail(CallFault::Sync, 0);
        Ok(())
    }

    fn limit_room(&mut self, bytes: Option<u64>) -> Result<(), Lacks> {
        self.disk.set_room(bytes);
        Ok(())
    }
}
