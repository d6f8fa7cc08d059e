//! Carries out `--restore-if-empty`. [`raft_host::start`] decides when, and from which series.
//!
//! A restore can take many minutes. The member keeps running meanwhile, because its peers need its
//! word that it's empty, and a supervisor would kill a process that fails its liveness probe. So a
//! thread restores into a subdirectory. If the decision still stands when that's done, the node
//! stops, and [`DataDir::replace`] swaps the data in a way that survives a crash.

use std::future::pending;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use raft_backup::progress::Progress;
use raft_backup::{Series, Target};
use raft_host::start::{SeriesSummary, choose_series};
use raft_process::backups::open_archive;
use raft_process::data_dir::{DataDir, Staging, write_durably};
use raft_runtime::internal::{Contents, Outcome};
use tokio::task::spawn_blocking;

use super::ServeError;
use super::storage::open_storage;
use crate::clock;
use crate::commands::data_dir::LAYOUT;
use crate::commands::restore::{Point, RestoreOptions, RestoreSummary, restore};
use crate::config::{BackupConfig, Config};
use crate::member::LocalMember;
use crate::member::cluster::join::{JoinError, MemberIdentity};
use crate::member::cluster::remembered;
use crate::member::cluster::start::{self, Restorer};
use crate::member::marker::RESTORED_FROM;

/// The subdirectory of both the data directory and the log. Without the dot, a start would take it
/// for a data directory that the operator may have meant.
const PART: &str = ".restore.part";

/// A failed attempt may have downloaded everything, so the pause doubles up to this limit.
const PAUSE_MAX: Duration = Duration::from_mins(5);
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// How the notes of a restore begin that are about a missing or corrupted file.
const SKIPPED: &str = "skipped: ";

/// The restore of one process, which outlasts the restarts of its node.
#[derive(Default)]
pub(super) struct AutomaticRestore {
    running: Option<Receiver<Result<Option<Restored>, String>>>,
    ready: Option<Restored>,
    /// The message about the last attempt, if that has failed.
    failure: Option<String>,
    next_attempt_at: Option<Instant>,
    pause: Duration,
}

impl AutomaticRestore {
    /// Runs the start procedure of a member. Returns only if its node has to restart.
    pub(super) async fn watch_start(
        &mut self,
        member: &LocalMember,
        identity: MemberIdentity,
        is_near_other_data: bool,
    ) -> Result<(), JoinError> {
        let is_vacant = member.is_empty() && !is_near_other_data || member.is_provisional();
        let mut advance = || self.advance(&member.config);
        let restorer: Restorer<'_> = &mut advance;
        if start::watch(member, identity, is_vacant.then_some(restorer)).await? == Outcome::Restart
        {
            return Ok(());
        }
        // The member has its data from a leader, so this discards the result of an attempt.
        *self = Self::default();
        pending().await
    }

    /// Replaces the data of a stopped node, if it has stopped for that purpose.
    pub(super) async fn install_if_ready(&mut self, config: &Config) -> Result<(), ServeError> {
        let Some(restored) = self.ready.take() else { return Ok(()) };
        *self = Self::default();
        let config = config.clone();
        spawn_blocking(move || restored.install(&config)).await.map_err(ServeError::Task)?
    }

    /// Starts an attempt, or looks at the one that's running.
    fn advance(&mut self, config: &Config) -> ControlFlow<(), Option<String>> {
        let Some(backups) = &config.backups else { return ControlFlow::Continue(None) };
        let result = match self.running.as_ref().map(Receiver::try_recv) {
            None => {
                if self.next_attempt_at.is_none_or(|at| at <= clock::now()) {
                    self.running = Some(spawn_attempt(config.clone(), backups.clone()));
                }
                return ControlFlow::Continue(self.failure.clone());
            }
            Some(Err(TryRecvError::Empty)) => {
                let progress = || format!("restoring the backups at {}", backups.location);
                return ControlFlow::Continue(Some(self.failure.clone().unwrap_or_else(progress)));
            }
            Some(Err(TryRecvError::Disconnected)) => Err("its thread has failed".to_owned()),
            Some(Ok(result)) => result,
        };
        self.running = None;
        let failure = match result {
            Ok(Some(restored)) => {
                self.ready = Some(restored);
                return ControlFlow::Break(());
            }
            Ok(None) => None,
            Err(cause) => Some(format!(
                "cannot restore automatically: {cause}; see \
                 docs/server/automatic-restore.md"
            )),
        };
        if let Some(failure) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::error!("{failure}");
        }
        self.failure = failure;
        self.pause = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
        self.next_attempt_at = Some(clock::now() + self.pause);
        ControlFlow::Continue(self.failure.clone())
    }
}

/// Removes what an interrupted attempt has left. The data directory must be locked.
pub(super) fn discard_leftovers(config: &Config) {
    drop(Part::of(config));
}

fn spawn_attempt(
    config: Config,
    backups: BackupConfig,
) -> Receiver<Result<Option<Restored>, String>> {
    let (sender, receiver) = channel();
    // If the thread can't start, the receiver finds the channel closed.
    _ = thread::Builder::new().spawn(move || _ = sender.send(attempt(&config, &backups)));
    receiver
}

/// Restores the newest state next to the member's data. Returns `None` if there are no backups.
fn attempt(config: &Config, backups: &BackupConfig) -> Result<Option<Restored>, String> {
    let location = &backups.location;
    let found = find_series(config, backups).map_err(|cause| format!("{location}: {cause}"))?;
    let Some((series, end)) = found else { return Ok(None) };
    let source = format!("{} {end}", series.name());
    if remembered::read(&config.data_dir, RESTORED_FROM).as_ref() == Some(&source) {
        return Err("this member has the newest backups, but another one has restored different \
                    data; if this lasts, give all members the same version and settings"
            .to_owned());
    }

    let name = series.name();
    tracing::info!(%location, series = name, "no member has data, so restoring the backups");
    let _progress = Progress::logged(|text| tracing::info!("restoring the backups: {text}"));
    let part = Part::of(config);
    let history = Some(name.to_owned());
    let (data_dir, wal_dir) = (part.data_dir.clone(), Some(part.wal_dir.clone()));
    let options = RestoreOptions {
        file: PathBuf::new(),
        point: Some(Point {
            location: location.clone(),
            history,
            target: Target::Newest,
            identity: None,
        }),
        is_etcd_data_dir: false,
        etcd_wal_dir: None,
        skip_hash_check: false,
        bump_revision: 0,
        is_for_mirror: false,
        config: Box::new(Config { data_dir, wal_dir, ..config.clone() }),
    };
    let summary = restore(&options).map_err(|error| format!("raftd restore reports: {error}"))?;
    // An operator reads such a note before she starts the cluster, but here nobody would.
    if let Some(damage) = summary.notes.iter().find_map(|note| note.strip_prefix(SKIPPED)) {
        return Err(format!(
            "the backups at {location} are incomplete or corrupted ({damage}); to accept that, run \
             raftd restore"
        ));
    }
    write_durably(&part.data_dir, RESTORED_FROM, &source)
        .map_err(|error| format!("{}: {error}", part.data_dir.display()))?;
    Ok(Some(Restored { part, summary }))
}

/// Returns the series to restore and the index of its last entry, if there are backups.
fn find_series(config: &Config, backups: &BackupConfig) -> io::Result<Option<(Series, u64)>> {
    let all = open_archive(backups)?.list_all_series().map_err(io::Error::other)?;
    if all.is_empty() {
        return Ok(None);
    }
    let summaries: Result<Vec<_>, _> = all.iter().map(summarize).collect();
    let (summaries, ends): (Vec<_>, Vec<_>) =
        summaries.map_err(io::Error::other)?.into_iter().unzip();
    let listed: Vec<u64> = config.initial_member_ids().values().map(|id| id.get()).collect();
    let Some(chosen) = choose_series(&summaries, config.cluster_id(), &listed) else {
        let names: Vec<&str> = all.iter().map(Series::name).collect();
        return Err(io::Error::other(format!(
            "it's unclear which backup series is current ({}); move the others away, or run raftd \
             restore with --history",
            names.join(", ")
        )));
    };
    Ok(Some((all[chosen].clone(), ends[chosen])))
}

fn summarize(series: &Series) -> Result<(SeriesSummary, u64), raft_backup::Error> {
    let (catalog, began) = (series.recent()?, series.began().unwrap_or_default());
    let end = catalog.end().unwrap_or_default();
    let oldest = catalog.fulls.first().map_or(0, |full| full.end.millis);
    // The origin has the form `NAME (first peer ID) of cluster ID on HOST`. Version 0.4 leaves out
    // the first peer.
    let origin = series.origin()?.unwrap_or_default();
    let id_after = |label: &str| {
        let (id, _rest) = origin.split_once(label)?.1.split_once([' ', ')'])?;
        u64::from_str_radix(id, 16).ok()
    };
    let (writer, first_peer) = (id_after(" of cluster "), id_after(" (first peer "));
    let (oldest_millis, newest_millis) = (oldest.max(began), end.millis.max(began));
    let revision = end.revision;
    Ok((SeriesSummary { oldest_millis, newest_millis, revision, writer, first_peer }, end.index))
}

/// The directories of an attempt, which are removed when this value is dropped.
struct Part {
    data_dir: PathBuf,
    wal_dir: PathBuf,
}

impl Part {
    fn of(config: &Config) -> Self {
        let wal_dir = config.data_dir.join("wal").join(PART);
        Self { data_dir: config.data_dir.join(PART), wal_dir }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        // If anything stays, the next attempt reports it.
        _ = fs::remove_dir_all(&self.data_dir);
        _ = fs::remove_dir_all(&self.wal_dir);
    }
}

/// A complete data directory that isn't in use yet.
struct Restored {
    part: Part,
    summary: RestoreSummary,
}

impl Restored {
    fn install(self, config: &Config) -> Result<(), ServeError> {
        let path = config.data_dir.display().to_string();
        let failed = |source| ServeError::Replace { path: path.clone(), source };
        let directory = DataDir::lock(&config.data_dir, &LAYOUT);
        let directory = directory.map_err(|error| failed(io::Error::other(error)))?;
        // A leader may have sent entries between the decision and the end of the node.
        if Contents::of(&open_storage(config)?.1) == Contents::Log {
            return Ok(());
        }
        let move_in = |staging: &Staging| {
            fs::rename(&self.part.wal_dir, &staging.wal_dir)?;
            fs::rename(&self.part.data_dir, &staging.data_dir)
        };
        directory.replace(move_in).map_err(failed)?;
        let RestoreSummary { origin, keys, notes, revision, .. } = &self.summary;
        for note in notes {
            tracing::warn!("{note}");
        }
        tracing::warn!(keys, revision, "restored the state of {origin}; any later writes are lost");
        Ok(())
    }
}
