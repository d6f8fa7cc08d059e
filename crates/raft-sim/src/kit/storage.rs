//! The rules for every [`Storage`] on a [`Disk`], with power losses.
//!
//! * The suite without power losses, `raft_storage::contract`, is the first rule.
//! * The power fails, or the process is killed, at every call of the disk in some random scenarios.
//!   In one small scenario the power fails in every possible way, up to a few choices.
//! * The expected content is that of a `MemoryStorage` with the same writes.
//!
//! The disk is the simulated one, so a storage only needs a way to be opened on a `Disk`. A storage
//! that does not use the trait `Disk` runs `raft_storage::contract::check` instead.

mod crash;
mod fault;
mod fixture;
mod scenario;
mod stored_state;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use raft_storage::Storage;
use raft_storage::disk::Disk;

use self::fixture::Fixture;
use super::{Report, RuleResult, rules};

/// How the kit gets the storages it examines.
pub trait StorageSubject {
    /// A storage on this disk, which is blank or holds what an earlier one of this subject left,
    /// always in the same place. Earlier ones were dropped, or their process was killed.
    ///
    /// # Errors
    ///
    /// A description of why it cannot be opened.
    fn open(&mut self, disk: Arc<dyn Disk>) -> Result<Box<dyn Storage>, String>;

    /// Whether this file, or the name of this file or directory, must be durable when a receipt is
    /// given. Default: all of them. Files that are only prepared may be left out.
    fn is_log(&self, path: &Path) -> bool {
        let _ = path;
        true
    }

    /// Whether it relies on a block that is being written when the power fails to hold old and new
    /// bytes only. Default: no, it may hold anything.
    fn trusts_torn_blocks(&self) -> bool {
        false
    }
}

/// Runs every rule.
///
/// # Panics
///
/// If rules are broken; the message lists them with the difference.
pub fn check(subject: &mut dyn StorageSubject) -> Report {
    run_checks(subject).assert_none_broken()
}

/// Runs every rule, and returns the report without panicking if some are broken.
pub fn run_checks(subject: &mut dyn StorageSubject) -> Report {
    run_rules(RULES, subject)
}

/// The earlier name of [`run_checks`].
#[deprecated(note = "use `run_checks`")]
pub fn judge(subject: &mut dyn StorageSubject) -> Report {
    run_checks(subject)
}

fn run_rules(rules: &[(&'static str, Rule)], subject: &mut dyn StorageSubject) -> Report {
    let mut report = Report::default();
    let mut fixture = Fixture::new(subject);
    for (name, rule) in rules {
        report.run(name, || rule(&mut fixture));
    }
    report
}

type Rule = for<'a, 'b> fn(&'a mut Fixture<'b>) -> RuleResult;

const RULES: &[(&str, Rule)] = rules! {
    fault:
        the_contract_without_crashes_is_kept,
        no_receipt_is_given_while_blocks_are_pending,
        an_error_is_final,
        what_was_acknowledged_survives_errors,
        a_full_disk_loses_nothing,
        an_opening_that_fails_changes_nothing,
        a_disk_is_owned_whole_or_not_at_all,
        damage_is_not_taken_for_a_torn_tail;
    crash:
        a_torn_tail_is_not_taken_for_damage,
        what_was_acknowledged_survives,
        a_write_is_whole_or_not_at_all_and_in_order,
        opening_again_changes_nothing,
        what_was_restored_survives_the_next_power_loss,
        a_recovered_storage_goes_on;
};
