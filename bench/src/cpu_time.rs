//! CPU time of other processes, as counted by the kernel.
//!
//! The disk probe does not notice a compiler that runs on the same machine, which slows runs with
//! many threads most. Where the kernel has no such counters, other processes are ignored.

use std::time::Duration;

use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use procfs::process::Stat;
use procfs::{CpuTime, CurrentSI as _, FromRead as _, KernelStats};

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
        let own = ticks_of(&[std::process::id()]) + ticks_of(servers);
        KernelStats::current().map(|machine| Self::of(&machine.total, own)).unwrap_or_default()
    }

    fn of(machine: &CpuTime, own: u64) -> Self {
        // The time of guests is contained in `user` and `nice`.
        let interrupted: u64 = [machine.irq, machine.softirq, machine.steal].iter().flatten().sum();
        let used = machine.user + machine.nice + machine.system + interrupted;
        let all = used + machine.idle + machine.iowait.unwrap_or_default();
        Self { all, others: used.saturating_sub(own), own }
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

/// The CPU time of those processes that still exist. Ticks would be too coarse for a light load.
pub(crate) fn used_by(processes: &[u32]) -> Duration {
    let used =
        |id: &u32| clock_getcpuclockid(Pid::from_raw((*id).try_into().ok()?)).ok()?.now().ok();
    processes.iter().filter_map(used).map(Duration::from).sum()
}

fn duration(ticks: u64) -> Duration {
    Duration::from_secs(ticks) / u32::try_from(procfs::ticks_per_second()).unwrap_or(100)
}

/// The user and system time of those processes that still exist.
fn ticks_of(processes: &[u32]) -> u64 {
    let stat = |id| Stat::from_file(format!("/proc/{id}/stat")).ok();
    processes.iter().filter_map(stat).map(|stat| stat.utime + stat.stime).sum()
}

#[cfg(test)]
mod tests {
    use procfs::{FromBufReadSI as _, current_system_info};

    use super::*;

    /// Ticks that are neither idle nor ours are attributed to other processes.
    #[test]
    fn what_is_neither_idle_nor_ours_is_others() {
        let at = |user, idle, own| {
            let text = format!("cpu  {user} 0 10 {idle} 5 0 0 0 0 0\nctxt 1\nbtime 1\nprocesses 1");
            let machine = KernelStats::from_buf_read(text.as_bytes(), current_system_info());
            CpuTicks::of(&machine.unwrap().total, own)
        };
        let before = at(100, 1000, 53);
        assert_eq!(before, CpuTicks { all: 1115, others: 57, own: 53 });
        assert!(!before.is_disturbed_until(at(150, 1050, 103)), "all of it was ours");
        assert!(before.is_disturbed_until(at(150, 1050, 73)), "thirty of a hundred were others'");
    }
}
