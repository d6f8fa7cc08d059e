//! Decides when a store starts to keep its large values in files.
//!
//! Files save memory, but each value then has to be hashed and written to disk twice. That only
//! pays off for a large store, so a store can start in memory and *switch* later. For example, with
//! a threshold of 128 MiB and values of 4 KiB, the first 32,768 values stay in memory. The next one
//! goes to the files, as do all later ones, and the earlier ones follow in the background
//! (`mvcc/moving.rs`).
//!
//! The switch changes nothing that a client or a snapshot's reader can observe, so the nodes of a
//! cluster may decide differently.
//!
//! Members have different amounts of memory and disk space, so the switch isn't a log entry. It
//! happens while the member runs, because a growing member could run out of memory before its next
//! restart. A store never switches back, because one near the threshold would convert again after
//! every compaction.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::Values;

/// The free space that a switch needs beyond the values themselves. Compacted values stay in their
/// files for a while, and new values are in both the log and the files.
const SPARE_BYTES: u64 = 1 << 30;

/// Whether a store uses its files yet.
#[derive(Debug)]
pub(super) struct Switch {
    is_on: AtomicBool,
    threshold_bytes: u64,
    is_postponed: AtomicBool,
    report_postponed: fn(u64),
}

impl Switch {
    pub(super) const fn on() -> Self {
        Self {
            is_on: AtomicBool::new(true),
            threshold_bytes: 0,
            is_postponed: AtomicBool::new(false),
            report_postponed: |_| {},
        }
    }
}

/// The size of a store that has all of its values in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// The values that are large enough for files.
    pub(crate) large_bytes: u64,
    /// The size of the snapshot that the store is loading, or zero. The part that isn't loaded yet
    /// may consist entirely of large values.
    pub(crate) loading_bytes: u64,
}

/// What a store in memory should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SwitchDecision {
    /// The store is small.
    Stay,
    /// The store is large, but the disk doesn't have this much free space.
    Postpone { needed_bytes: u64 },
    /// The store uses files from here on.
    Switch,
}

/// Decides whether to switch. The free space is checked only if the store is large. A disk that
/// can't report its free space counts as having enough.
fn decide(
    size: Size,
    threshold_bytes: u64,
    free_bytes: impl FnOnce() -> Option<u64>,
) -> SwitchDecision {
    if size.large_bytes <= threshold_bytes {
        return SwitchDecision::Stay;
    }
    let needed_bytes = size.large_bytes.max(size.loading_bytes).saturating_add(SPARE_BYTES);
    if free_bytes().is_some_and(|free| free < needed_bytes) {
        return SwitchDecision::Postpone { needed_bytes };
    }
    SwitchDecision::Switch
}

impl Values {
    /// Leaves the files unused until the large values of the store exceed this size, or until the
    /// store loads a snapshot that refers to files. With `None`, the files are used from the start.
    #[must_use]
    pub fn only_above(self, threshold_bytes: Option<u64>) -> Self {
        let Some(threshold_bytes) = threshold_bytes else { return self };
        let switch = Switch { is_on: AtomicBool::new(false), threshold_bytes, ..self.switch };
        Self { switch, ..self }
    }

    /// Whether the store has switched to these files.
    pub fn is_in_use(&self) -> bool {
        self.switch.is_on.load(Relaxed)
    }

    /// Calls `report` with the free disk space that a switch needs, when the store starts to wait
    /// for that space.
    #[must_use]
    pub fn on_postponed_switch(mut self, report: fn(u64)) -> Self {
        self.switch.report_postponed = report;
        self
    }

    pub(crate) fn switch_on(&self) {
        self.switch.is_on.store(true, Relaxed);
    }

    /// Applies the rule to a store of this size.
    pub(crate) fn decide(&self, size: Size) -> SwitchDecision {
        let decision = decide(size, self.switch.threshold_bytes, || self.files.free_bytes());
        match decision {
            SwitchDecision::Stay => self.switch.is_postponed.store(false, Relaxed),
            SwitchDecision::Postpone { needed_bytes } => {
                if !self.switch.is_postponed.swap(true, Relaxed) {
                    (self.switch.report_postponed)(needed_bytes);
                }
            }
            SwitchDecision::Switch => self.switch_on(),
        }
        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn running(large_bytes: u64) -> Size {
        Size { large_bytes, loading_bytes: 0 }
    }

    #[test]
    fn a_store_up_to_the_threshold_stays_in_memory_and_does_not_ask_the_disk() {
        let loading = Size { large_bytes: 100, loading_bytes: 8 << 30 };
        for size in [running(0), running(100), loading] {
            assert_eq!(decide(size, 100, || unreachable!()), SwitchDecision::Stay);
        }
    }

    #[test]
    fn a_larger_store_switches_if_the_disk_has_room_for_its_values_and_to_spare() {
        let needed_bytes = 101 + SPARE_BYTES;
        let with = |free| decide(running(101), 100, || free);
        assert_eq!(with(Some(needed_bytes - 1)), SwitchDecision::Postpone { needed_bytes });
        assert_eq!([Some(needed_bytes), None].map(with), [SwitchDecision::Switch; 2]);
    }

    #[test]
    fn a_store_that_loads_a_snapshot_needs_room_for_all_of_it() {
        let size = Size { large_bytes: 101, loading_bytes: 8 << 30 };
        let with = |free| decide(size, 100, || Some(free));
        assert_eq!(with(8 << 30), SwitchDecision::Postpone { needed_bytes: 9 << 30 });
        assert_eq!(with(9 << 30), SwitchDecision::Switch);
    }
}
