//! Notices when this member's own disk is slow.
//!
//! A write needs only a majority of the disks, and a member responds as soon as the write is
//! committed. For example, if n1 takes 200 ms to sync while n2 and n3 take 4 ms, all clients still
//! get their responses within milliseconds. However, the cluster has no fast disk to spare, so
//! every write will take 200 ms when n2 is restarted. Clients can't warn the operator about that,
//! so the member has to.
//!
//! The member samples its log once per second. The result goes into a warning and a metric, and a
//! stall also fails the member's health checks.
//!
//! A member whose disk has stalled may still serve its clients, but it doesn't help to commit
//! anything, and the failing checks tell a rolling restart not to take down another member. Each
//! member judges its own disk, because a comparison with its peers would produce no warning if all
//! the disks were equally slow.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

use crate::member::LocalMember;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The number of samples over which the sync time is averaged.
const WINDOW_SAMPLES: usize = 6;

/// A disk is slow if its syncs take this long on average. The alert `RaftSyncSlow` uses the same
/// threshold.
const SLOW_SYNC: Duration = Duration::from_millis(100);

/// The fewest syncs that give a meaningful average. One slow sync on an idle member is a hiccup.
const SYNCS_MIN: u32 = 3;

/// A disk is stalled if this many samples in a row find the same write waiting. Two wouldn't be
/// enough, because the whole process may have been paused between them.
const STALL_SAMPLES: usize = 3;

/// A symptom is reported for this many samples after it was seen, so that a disk that stalls now
/// and then shows up in every status request and metrics scrape.
const REPORT_SAMPLES: u32 = 60;

/// Samples the disk until the member stops. Logs a slow disk once per minute.
pub(crate) async fn watch_disk_speed(member: Arc<LocalMember>) {
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let Some(status) = member.raft.status_now().await else { return };
        let syncs = member.raft.metrics().storage().sync;
        let sample = Sample {
            syncs: syncs.count,
            sync_time: syncs.total,
            waiting_after: (status.last.index > status.durable).then(|| status.durable.get()),
        };
        let found = member.disk_watch.0.lock().observe(sample);
        if let Some(symptom) = found {
            tracing::warn!("{}", member.describe_slow_disk(symptom));
        }
    }
}

/// What the member knows about the speed of its disk.
#[derive(Debug, Default)]
pub(crate) struct DiskWatch(Mutex<Detector>);

impl DiskWatch {
    /// Returns how the disk was slow in the last minute, if it was.
    pub(crate) fn symptom(&self) -> Option<Symptom> {
        self.0.lock().report.map(|report| report.symptom)
    }

    /// Returns whether a write is stalled at the moment.
    pub(crate) fn is_stalled(&self) -> bool {
        self.0.lock().stall().is_some()
    }
}

/// The way in which a disk is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    /// Syncs took this long on average.
    SlowSyncs(Duration),
    /// A write made no progress for seconds.
    Stall,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SlowSyncs(mean) => write!(f, "syncs took {} ms on average", mean.as_millis()),
            Self::Stall => write!(f, "a write stalled for more than {} s", STALL_SAMPLES - 1),
        }
    }
}

/// The state of the log at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sample {
    /// The number of syncs since the member started.
    syncs: u64,
    /// The total duration of those syncs.
    sync_time: Duration,
    /// The last durable index, if later entries are waiting for the disk.
    waiting_after: Option<u64>,
}

/// Decides whether the disk is slow. It does no I/O.
#[derive(Debug, Default)]
struct Detector {
    /// The most recent samples, oldest first.
    samples: VecDeque<Sample>,
    report: Option<Report>,
    /// The number of samples until a symptom may be logged again.
    quiet_samples: u32,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    symptom: Symptom,
    /// The number of samples since the symptom was seen.
    age: u32,
}

impl Detector {
    /// Adds a sample, and returns a symptom if it's time to log one.
    fn observe(&mut self, sample: Sample) -> Option<Symptom> {
        if self.samples.len() == WINDOW_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.quiet_samples = self.quiet_samples.saturating_sub(1);
        let Some(symptom) = self.stall().or_else(|| self.slow_syncs()) else {
            let older = self.report.map(|report| Report { age: report.age + 1, ..report });
            self.report = older.filter(|report| report.age < REPORT_SAMPLES);
            return None;
        };
        self.report = Some(Report { symptom, age: 0 });
        if self.quiet_samples > 0 {
            return None;
        }
        self.quiet_samples = REPORT_SAMPLES;
        Some(symptom)
    }

    fn stall(&self) -> Option<Symptom> {
        let newest = self.samples.back().filter(|sample| sample.waiting_after.is_some())?;
        let unchanged = self.samples.iter().rev().take_while(|sample| *sample == newest);
        (unchanged.count() >= STALL_SAMPLES).then_some(Symptom::Stall)
    }

    fn slow_syncs(&self) -> Option<Symptom> {
        let (oldest, newest) = (self.samples.front()?, self.samples.back()?);
        let syncs = u32::try_from(newest.syncs.saturating_sub(oldest.syncs)).ok()?;
        if syncs < SYNCS_MIN {
            return None;
        }
        let mean = newest.sync_time.saturating_sub(oldest.sync_time) / syncs;
        (mean >= SLOW_SYNC).then_some(Symptom::SlowSyncs(mean))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A detector, with the counters of the disk that it watches.
    #[derive(Default)]
    struct Disk {
        detector: Detector,
        sample: Sample,
    }

    impl Disk {
        /// Runs for `seconds` with `syncs` syncs per second, and returns what is logged.
        fn run(&mut self, seconds: u32, syncs: u32, sync_time: Duration) -> Vec<Symptom> {
            let second = |_| {
                self.sample.syncs += u64::from(syncs);
                self.sample.sync_time += sync_time * syncs;
                self.detector.observe(self.sample)
            };
            (0..seconds).filter_map(second).collect()
        }
    }

    const FAST: Duration = Duration::from_millis(4);
    const SLOW: Duration = Duration::from_millis(200);

    #[test]
    fn slow_syncs_are_logged_once_a_minute_and_reported_for_a_minute_afterward() {
        let mut disk = Disk::default();
        assert_eq!(disk.run(100, 5, SLOW), [Symptom::SlowSyncs(SLOW); 2]);
        assert_eq!(disk.run(59, 100, FAST), []);
        assert!(disk.detector.report.is_some());
        disk.run(1, 100, FAST);
        assert!(disk.detector.report.is_none());
    }

    #[test]
    fn neither_an_idle_disk_nor_one_slow_sync_is_reported() {
        let mut disk = Disk::default();
        assert_eq!(disk.run(10, 0, FAST), []);
        assert_eq!(disk.run(1, 1, Duration::from_millis(900)), []);
        assert_eq!(disk.run(10, 0, FAST), []);
    }

    #[test]
    fn a_waiting_write_is_a_stall_only_if_the_disk_makes_no_progress() {
        let mut disk = Disk::default();
        disk.sample.waiting_after = Some(7);
        assert_eq!(disk.run(10, 100, FAST), []);
        assert_eq!(disk.run(1, 0, FAST), []);
        assert_eq!(disk.run(1, 0, FAST), [Symptom::Stall]);
    }
}
