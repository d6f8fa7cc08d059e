//! Feeds a member's facts to the scheduler, starts the scheduler's jobs, and logs what happens.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_backup::{Archive, Event, Facts, Report, Schedule, Scheduler, Tail};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::jobs;
use super::stored::StoredSeries;
use super::{BackupSource, Exit};
use crate::backups::{BackupConfig, open_archive};
use crate::clock;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A member that stops waits this long for the backup location.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(10);

/// A failure that lasts is logged again after this time.
const FAILURE_LOG_MILLIS: u64 = 60_000;

/// The backups of a member that has a backup location.
#[derive(Debug)]
pub struct Runner {
    config: BackupConfig,
    pub(super) stored: StoredSeries,
    archive: Archive,
    tail: Tail,
    scheduler: Mutex<Scheduler>,
    /// The jobs go on while the member stops.
    jobs: tokio::sync::Mutex<JoinSet<()>>,
    counts: Mutex<Counts>,
    /// When a failure was last logged. It's cleared once the backups have recovered.
    failure_logged_at: Mutex<Option<u64>>,
}

/// The events that a scheduler has counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Failed requests to the backup location, plus problems found in stored backups.
    pub failures: u64,
    /// Full backups that this member has written and verified.
    pub full_backups: u64,
    /// The full backups that were taken because the backed-up log had a gap.
    pub gaps: u64,
}

impl Runner {
    /// The size to give a member's [`Tail`]. If the tail overflows during an outage, a new full
    /// backup is needed.
    pub const TAIL_BYTES_MAX: usize = 64 << 20;

    /// Prepares to back up the commands in `tail`, without contacting the backup location.
    /// Timestamp the commands with [`clock::monotonic_millis`]. `data_dir` is the member's data
    /// directory, where it remembers that the location has had backups.
    ///
    /// # Errors
    ///
    /// Fails if the settings of the location are incomplete, or this build doesn't support it.
    pub fn open(config: &BackupConfig, tail: Tail, data_dir: &Path) -> io::Result<Self> {
        let archive = open_archive(config)?;
        let schedule = Schedule::new(config.interval, config.log_interval, config.retention);
        let scheduler =
            Scheduler::new(archive.clone(), tail.clone(), schedule, clock::monotonic_millis());
        Ok(Self {
            config: config.clone(),
            stored: StoredSeries::load(data_dir),
            archive,
            tail,
            scheduler: scheduler.into(),
            jobs: JoinSet::new().into(),
            counts: Mutex::default(),
            failure_logged_at: Mutex::default(),
        })
    }

    /// Returns the buffer that log files are written from.
    pub const fn tail(&self) -> &Tail {
        &self.tail
    }

    /// Checks that the backup location has no backups. This blocks.
    ///
    /// When all disks are empty, the members can't tell a disaster from a first start. Only the
    /// backup location can, so an empty member must not bootstrap a cluster before this succeeds.
    /// `restore_advice` tells an operator how to restore the backups at a location.
    ///
    /// # Errors
    ///
    /// Returns a message for the operator if the location has backups or can't be read.
    pub fn check_before_bootstrap(
        &self,
        restore_advice: impl FnOnce(&raft_backup::Location) -> String,
    ) -> Result<(), String> {
        let location = &self.config.location;
        match self.archive.list_all_series() {
            Ok(series) if series.is_empty() => Ok(()),
            Ok(_) => Err(format!(
                "refusing to bootstrap: {location} has backups of an existing cluster; start the \
                 members that have data, or if all disks are lost, {}; for a new, empty cluster, \
                 start once without a backup location",
                restore_advice(location)
            )),
            Err(error) => Err(format!(
                "waiting to bootstrap: cannot check whether {location} has backups of an existing \
                 cluster: {error}"
            )),
        }
    }

    /// Calls the scheduler with the member's current facts.
    pub(super) fn ask<T>(
        &self,
        member: &impl BackupSource,
        call: impl FnOnce(&mut Scheduler, &Facts) -> T,
    ) -> T {
        let (mut scheduler, mut facts) = (self.scheduler.lock(), Facts::default());
        (facts.now, facts.clock) = (clock::monotonic_millis(), clock::unix_millis());
        let (raft, state) = (member.raft(), member.state());
        let leads = raft.leader() == Some(raft.id()) && is_trusted(member);
        facts.leads = leads.then(|| raft.term().get());
        facts.applied = state.applied;
        facts.was_series_stored = state.series.as_ref().is_some_and(|series| {
            let fingerprint = self.config.location.fingerprint(series);
            self.stored.get() == fingerprint || member.peers().have_seen(fingerprint)
        });
        facts.history = state.series;
        facts.state_bytes = state.state_bytes;
        scheduler.set_interval(self.config.interval_for(state.state_bytes));
        facts.peers = member.peers().facts(raft);
        facts.alarms = member.peers().alarms();
        let system = rustix::system::uname();
        facts.origin = format!("{} on {}", state.origin, system.nodename().to_string_lossy());
        call(&mut scheduler, &facts)
    }

    pub(super) fn report(&self, member: &impl BackupSource) -> Report {
        let mut report = self.ask(member, |scheduler, facts| scheduler.report(facts));
        let location = &self.config.location;
        report.failure =
            report.failure.map(|error| format!("backups to {location} are failing: {error}"));
        if member.is_state_disputed() {
            report.failure = Some(format!(
                "backups to {location} have stopped because no majority has the same state; start \
                 any members that are down, or else fix the cause and restore one member's backup \
                 from raftctl snapshot save"
            ));
        }
        report
    }

    pub(super) fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// Runs the jobs of the scheduler until it lets the member stop. Returns whether the backup
    /// location then has all writes.
    pub(super) async fn run<M: BackupSource>(self: &Arc<Self>, member: &Arc<M>) -> bool {
        let mut running = self.jobs.lock().await;
        loop {
            let stored = self.scheduler.lock().stored_series().map(str::to_owned);
            if let Some(series) = stored {
                self.stored.set(self.config.location.fingerprint(&series)).await;
            }
            let (jobs, may_stop) = self.ask(&**member, |scheduler, facts| {
                let jobs: Vec<_> = std::iter::from_fn(|| scheduler.next_job(facts)).collect();
                (jobs, scheduler.may_stop())
            });
            self.log(&**member);
            if let Some(is_whole) = may_stop {
                return is_whole;
            }
            for job in jobs {
                running.spawn(jobs::run(job, Arc::clone(member), Arc::clone(self)));
            }
            tokio::select! {
                Some(_) = running.join_next() => {}
                () = sleep(POLL_INTERVAL.min(self.config.log_interval)) => {}
            }
        }
    }

    /// Counts and logs what has happened.
    fn log(&self, member: &impl BackupSource) {
        let events = self.scheduler.lock().events();
        for event in events {
            match event {
                Event::Full { piece, cause, is_after_gap } => {
                    let (end, bytes) = (piece.end, piece.bytes);
                    member.record(format!("took a full backup of {end} ({bytes} bytes): {cause}"));
                    let mut counts = self.counts.lock();
                    counts.full_backups += 1;
                    counts.gaps += u64::from(is_after_gap);
                }
                Event::Pruned(files) => member.record(format!(
                    "deleted {files} backup files whose retention period has expired"
                )),
                Event::Warning(text) => {
                    tracing::warn!("backups to {}: {text}", self.config.location);
                }
                Event::Failed | _ => self.counts.lock().failures += 1,
            }
        }
        let (failure, now) = (self.report(member).failure, clock::monotonic_millis());
        let mut logged_at = self.failure_logged_at.lock();
        match failure {
            Some(text) if logged_at.is_none_or(|at| now - at > FAILURE_LOG_MILLIS) => {
                tracing::error!(
                    "{text}; client writes are unaffected, and this member keeps retrying"
                );
                *logged_at = Some(now);
            }
            None if logged_at.take().is_some() => tracing::info!("backups have resumed"),
            Some(_) | None => {}
        }
    }

    /// Stores the commands that the member has applied so far, and returns whether that worked.
    pub async fn flush<M: BackupSource>(self: &Arc<Self>, member: &Arc<M>) -> bool {
        if self.tail.last_index() == 0 {
            return true;
        }
        if !is_trusted(&**member) {
            return false;
        }
        self.ask(&**member, Scheduler::stop);
        let is_whole = timeout(FLUSH_TIME_MAX, self.run(member)).await == Ok(true);
        if !is_whole {
            let (location, revision) = (&self.config.location, member.state().revision);
            tracing::warn!(
                "this member is stopping at revision {revision}, and the backups in {location} may \
                 be behind; keep this member's data directory until raftctl backup verify shows \
                 that revision"
            );
        }
        is_whole
    }

    pub(super) async fn finish<M: BackupSource>(self: &Arc<Self>, member: &Arc<M>, exit: Exit) {
        if exit == Exit::Clean {
            self.flush(member).await;
        }
        self.jobs.lock().await.shutdown().await;
    }
}

/// Whether the member's data may go into the backups.
fn is_trusted(member: &impl BackupSource) -> bool {
    !member.raft().is_proven_wrong() && !member.is_state_disputed()
}
