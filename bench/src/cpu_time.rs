//! CPU time of other processes, as counted by the kernel.
//!
//! The disk probe does not notice a compiler that runs on the same machine, which slows runs with
//! many threads most. Where the kernel has no such counters, other processes are ignored.

use std::fs;
use std::time::Duration;

/// Ticks of all CPUs since the machine started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuTicks {
    all: u64,
    /// Ticks that were neither idle nor used by this process.
    others: u64,
    /// Ticks used by this process and the measured servers.
    own: u64,
}

/// Other processes disturb a slice if they used more than this part of the CPUs.
pub(crate) const OTHERS_MAX: f64 = 0.15;

/// An interval with fewer ticks is too short to count as disturbed.
const TICKS_MIN: u64 = 20;

impl CpuTicks {
    /// Reads the counters. The processes in `servers` count as our own.
    pub(crate) fn now(servers: &[u32]) -> Self {
        let own = ticks_of(&read("/proc/self/stat")).unwrap_or_default() + ticks_of_all(servers);
        Self::parse(&read("/proc/stat"), own).unwrap_or_default()
    }

    fn parse(machine: &str, own: u64) -> Option<Self> {
        let line = machine.lines().next()?.strip_prefix("cpu ")?;
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|n| n.parse().ok()).collect();
        // user, nice, system, idle, iowait, irq, softirq, steal; the rest is contained in these.
        let all: u64 = numbers.iter().take(8).sum();
        let unused: u64 = numbers.get(3..5)?.iter().sum();
        Some(Self { all, others: (all - unused).saturating_sub(own), own })
    }

    /// Returns our own CPU time between `self` and `now`.
    pub(crate) fn own_until(self, now: Self) -> Duration {
        duration(now.own.saturating_sub(self.own))
    }

    /// Whether other processes used more than `OTHERS_MAX` of the CPUs between `self` and `now`.
    #[expect(clippy::cast_precision_loss, reason = "a few ticks")]
    pub(crate) fn is_disturbed_until(self, now: Self) -> bool {
        let all = now.all.saturating_sub(self.all);
        let others = now.others.saturating_sub(self.others);
        all >= TICKS_MIN && others as f64 > all as f64 * OTHERS_MAX
    }
}

/// The CPU time of these processes since they started.
pub(crate) fn used_by(processes: &[u32]) -> Duration {
    duration(ticks_of_all(processes))
}

fn duration(ticks: u64) -> Duration {
    let per_second = rustix::param::clock_ticks_per_second();
    Duration::from_secs(ticks) / u32::try_from(per_second).unwrap_or(100)
}

fn ticks_of_all(processes: &[u32]) -> u64 {
    let stat = |id| read(&format!("/proc/{id}/stat"));
    processes.iter().filter_map(|id| ticks_of(&stat(id))).sum()
}

/// The CPU time of a process, from its `stat` file.
fn ticks_of(stat: &str) -> Option<u64> {
    // The name in brackets may contain spaces. User and system time follow 11 fields after it.
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    Some(fields.filter_map(|n| n.parse::<u64>().ok()).sum())
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ticks that are neither idle nor ours are attributed to other processes.
    #[test]
    fn what_is_neither_idle_nor_ours_is_others() {
        let at = |user, idle, own| {
            let machine = format!("cpu  {user} 0 10 {idle} 5 0 0 0 0 0\ncpu0 1 1\n");
            let own = format!("7 (a b) c) R 1 1 1 0 -1 0 0 0 0 0 {own} 3 0 0 20 0");
            CpuTicks::parse(&machine, ticks_of(&own).unwrap()).unwrap()
        };
        let before = at(100, 1000, 50);
        assert_eq!(before, CpuTicks { all: 1115, others: 57, own: 53 });
        assert!(!before.is_disturbed_until(at(150, 1050, 100)), "all of it was ours");
        assert!(before.is_disturbed_until(at(150, 1050, 70)), "thirty of a hundred were others'");
        assert_eq!(CpuTicks::parse("", 0), None);
    }
}
