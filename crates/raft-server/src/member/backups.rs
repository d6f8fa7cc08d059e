//! Continuous backups: the leader brings the applied commands to the store, and takes a full backup
//! when one is due. `raft-archive` has the rules.
//!
//! * Every call of the store runs on a thread of its own, and holds nothing that a write needs.
//! * The name of the history is in the replicated state, which a restore clears. So two clusters
//!   that were restored from the same backup do not mix their entries.
//! * An empty cluster with `auto` looks for backups before it founds a new one.

use std::error::Error;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use raft_api::etcdserverpb as pb;
use raft_archive::{Archive, Cause, History, Piece, Position, Tail, Writer};
use raft_backup::{Encoder, Header};
use raft_runtime::{Consistency, FatalError, Raft, SnapshotSource, StateMachine as _, Term};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Member;
use super::state_machine::{Machine, announcement};
use crate::clock;
use crate::config::ids::MemberId;
use crate::config::{BackupConfig, PRODUCT_VERSION};

/// The commands that a member keeps for the store. A longer outage costs a full backup.
const TAIL_BYTES_MAX: usize = 64 << 20;

/// This many waiting bytes are written before the interval has passed.
const BATCH_BYTES: usize = 8 << 20;

/// A full backup is due once the commands after the last one exceed this, and twice the store.
const LOG_BYTES_MIN: u64 = 1 << 30;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The shortest and the longest pause after a failure.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_mins(5));

type Failure = Box<dyn Error + Send + Sync>;

/// The backups of a member.
#[derive(Debug)]
pub(crate) struct Backups {
    config: BackupConfig,
    archive: Archive,
    pub(crate) tail: Tail,
    /// A full backup outlasts the leadership that began it, and the next one waits for it.
    one_full: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    /// All that was applied before this time can be restored; `None` unless this member leads.
    pub(crate) safe_until: Option<Instant>,
    /// The last failure, until the backups are whole again.
    pub(crate) failure: Option<String>,
    /// Why this empty member founds no cluster.
    pub(crate) objection: Option<String>,
    /// Whether this empty member has seen that there are no backups.
    pub(crate) is_unused: bool,
}

impl Backups {
    pub(crate) fn open(config: &BackupConfig) -> io::Result<Self> {
        let (tail, one_full) = (Tail::new(1, TAIL_BYTES_MAX), Arc::new(Semaphore::new(1)));
        Ok(Self {
            config: config.clone(),
            archive: config.open()?,
            tail,
            one_full,
            state: Mutex::default(),
        })
    }

    pub(crate) fn state(&self) -> State {
        self.state.lock().clone()
    }
}

/// Lets this member found its cluster once the store is known to have no backups. All disks being
/// empty looks like a first start, and only the store can tell.
pub(crate) async fn look_before_founding(member: Arc<Member>, backups: Arc<Backups>) {
    let location = &backups.config.location;
    while member.has_never_had_leader() {
        let archive = backups.archive.clone();
        let objection = match on_thread(move || Ok(archive.histories()?.len())).await {
            Ok(0) => {
                backups.state.lock().is_unused = true;
                break;
            }
            Ok(_) => format!(
                "this member is empty and {location} has backups, so it founds no new cluster: \
                 start the members that have data; if all disks are lost, stop each member, move \
                 its data directory away and run raftd restore {location} with its flags; to begin \
                 without the data, give --backup-url another place"
            ),
            Err(error) => format!(
                "this member is empty, and founds no cluster until it has seen that {location} has \
                 no backups: {error}"
            ),
        };
        backups.state.lock().objection = Some(objection);
        sleep(member.config.election_timeout).await;
    }
    backups.state.lock().objection = None;
}

/// Writes backups whenever this member leads.
pub(crate) async fn back_up(member: Arc<Member>, backups: Arc<Backups>) {
    let lead = |term| Leadership::begin(&member, &backups, term).run();
    // The error says that the node has stopped, which `serve` reports.
    _ = member.raft.while_leading(lead).await;
}

/// The work of one leader.
#[derive(Clone)]
struct Leader {
    member: Arc<Member>,
    backups: Arc<Backups>,
    /// Its proposals fail once the term has ended.
    raft: Raft,
}

/// Ends the reports of a leader when it is dropped.
struct Leadership(Leader);

impl Drop for Leadership {
    fn drop(&mut self) {
        *self.0.backups.state.lock() = State::default();
    }
}

impl Leadership {
    fn begin(member: &Arc<Member>, backups: &Arc<Backups>, term: Term) -> Self {
        backups.state.lock().safe_until = Some(Instant::now());
        let raft = member.raft.while_leading_in(term);
        Self(Leader { member: Arc::clone(member), backups: Arc::clone(backups), raft })
    }

    async fn run(self) {
        loop {
            let Err(error) = self.0.continue_history().await;
            self.0.report(&error);
            sleep(RETRY_PAUSE.0).await;
        }
    }
}

impl Leader {
    async fn continue_history(&self) -> Result<std::convert::Infallible, Failure> {
        let (config, tail) = (&self.backups.config, &self.backups.tail);
        let (history, mut writer) = self.resume().await?;
        let (mut full, mut pause) = (JoinSet::new(), Duration::ZERO);
        loop {
            self.member.must_have_right_data()?;
            let (began, written) = (Instant::now(), writer.written());
            let mut result = Ok(());
            if tail.last_index() > written {
                (result, writer) = on_thread(move || Ok((writer.write_log(), writer))).await?;
            }
            match full.try_join_next().transpose()? {
                Some(Ok(Piece { end, .. })) => {
                    writer.full_written(end);
                    pause = Duration::ZERO;
                }
                Some(Err(error)) => {
                    self.report(&error);
                    pause = (2 * pause).clamp(RETRY_PAUSE.0, RETRY_PAUSE.1);
                }
                None => {}
            }
            if let Err(error) = result {
                self.report(&error.into());
                sleep(RETRY_PAUSE.0).await;
                continue;
            }
            let log_bytes_max = LOG_BYTES_MIN.max(2 * self.member.store.bytes());
            let due = writer.full_due(clock::unix_millis(), config.interval, log_bytes_max);
            if let Some(cause) = due.filter(|_| full.is_empty()) {
                full.spawn(self.clone().write_full(history.clone(), cause, pause));
            }
            if writer.is_restorable() {
                self.note_safe(began, pause.is_zero());
            }
            while began.elapsed() < config.log_interval
                && tail.bytes_after(writer.written()) < BATCH_BYTES
            {
                sleep(POLL_INTERVAL.min(config.log_interval)).await;
            }
        }
    }

    /// Finds the place at which the history of this cluster goes on, or begins a history.
    async fn resume(&self) -> Result<(History, Writer), Failure> {
        self.raft.barrier(Consistency::Linearizable).await?;
        let id = MemberId::of(["backups"], "").get();
        let label = format!("backups {} ", self.member.raft_cluster);
        let stored =
            self.member.announced.get(id).and_then(|stored| stored.peer_urls.into_iter().next());
        let name = stored.as_deref().and_then(|text| text.strip_prefix(&label));
        let mut cause = "this cluster has none".to_owned();
        if let Some(name) = name.filter(|name| History::is_name(name)) {
            match self.resume_history(name).await? {
                Ok(resumed) => return Ok(resumed),
                Err(forked) => cause = forked.to_string(),
            }
        }
        let name =
            History::new_name(clock::unix_millis(), getrandom::u32().map_err(|it| it.to_string())?);
        // As with a cluster flag, members of earlier versions keep this and pass it on.
        let flag = pb::Member {
            id,
            peer_urls: vec![label + &name],
            is_learner: true,
            ..pb::Member::default()
        };
        self.raft.propose(announcement(&flag)).await?;
        self.member.decisions.record(format!("beginning the history {name} of backups: {cause}"));
        Ok(self.resume_history(&name).await??)
    }

    async fn resume_history(
        &self,
        name: &str,
    ) -> Result<Result<(History, Writer), raft_archive::Error>, Failure> {
        let (history, tail) = (self.backups.archive.history(name), self.backups.tail.clone());
        let (listed, seen) = (history.clone(), tail.clone());
        let stored = on_thread(move || Ok(listed.recent()?)).await?;
        let now = self.raft.inspect(Consistency::Linearizable, move |applied| {
            (applied.index.get(), seen.position(applied.index.get(), clock::unix_millis()))
        });
        let writer = Writer::resume(history.clone(), &stored, tail, now.await?);
        Ok(writer.map(|writer| (history, writer)))
    }

    /// Takes a full backup after a pause, and deletes what the retention no longer keeps.
    async fn write_full(
        self,
        history: History,
        cause: Cause,
        pause: Duration,
    ) -> Result<Piece, Failure> {
        sleep(pause).await;
        let permit = Arc::clone(&self.backups.one_full).acquire_owned().await?;
        let (end, header, sources) = self.freeze().await?;
        let target = history.clone();
        let piece = on_thread(move || {
            let _permit = permit;
            // Requests get the processor first. Only Linux has a priority for each thread.
            if cfg!(target_os = "linux") {
                _ = rustix::process::nice(10);
            }
            let mut state = Some((header, sources));
            Ok(target.write_full(end, &mut |out| {
                encode(state.take().ok_or(io::ErrorKind::Other)?, out)
            })?)
        });
        let (piece, decisions) = (piece.await?, &self.member.decisions);
        decisions.record(format!("took a full backup of {end}, {} bytes: {cause}", piece.bytes));
        let metrics = &self.member.metrics;
        metrics.full_backups.inc();
        metrics.backup_gaps.add((cause == Cause::Gap).into());
        let retention = self.backups.config.retention;
        match on_thread(move || Ok(history.prune(retention, &piece)?)).await {
            Ok(0) => {}
            Ok(files) => decisions
                .record(format!("deleted {files} files of backups: the retention has passed")),
            Err(error) => self.report(&error),
        }
        Ok(piece)
    }

    /// Freezes the state between two entries, twice: the header needs its length.
    async fn freeze(&self) -> Result<(Position, Header, Sources), Failure> {
        let (member, tail) = (&self.member, self.backups.tail.clone());
        let (store, mirror) = (member.store.clone(), member.mirror.clone());
        let machine = Machine { store, mirror, ..Machine::default() };
        let frozen = self.raft.inspect(Consistency::Stale, move |applied| {
            let end = tail.position(applied.index.get(), clock::unix_millis());
            (applied, end, machine.store.stats().keys, [machine.snapshot(), machine.snapshot()])
        });
        let (applied, end, keys, [first, second]) = frozen.await?;
        let text = |error: FatalError| error.to_string();
        let header = Header {
            cluster: member.raft_cluster,
            applied,
            revision: end.revision.unsigned_abs(),
            keys,
            state_bytes: 0,
            server_version: PRODUCT_VERSION.to_owned(),
            members: member.members_for_backup().await,
        };
        Ok((end, header, [first.map_err(text)?, second.map_err(text)?]))
    }

    fn note_safe(&self, until: Instant, is_healthy: bool) {
        let mut state = self.backups.state.lock();
        state.safe_until = Some(until);
        if state.failure.take_if(|_| is_healthy).is_some() {
            tracing::info!("backups are written again");
        }
    }

    /// Counts a failure, and logs the first of a series.
    fn report(&self, error: &Failure) {
        self.member.metrics.backup_failures.inc();
        let text = format!("backups to {} fail: {error}", self.backups.config.location);
        if self.backups.state.lock().failure.replace(text.clone()).is_none() {
            tracing::error!("{text}; writes go on, and this member keeps trying");
        }
    }
}

type Sources = [Box<dyn SnapshotSource>; 2];

/// Writes a backup in raftd's own format.
fn encode(
    (mut header, [mut first, second]): (Header, Sources),
    out: &mut dyn Write,
) -> io::Result<()> {
    while let Some(chunk) = first.next_chunk().map_err(io::Error::other)? {
        header.state_bytes += chunk.len() as u64;
    }
    drop(first);
    let mut encoder = Encoder::new(&header, second);
    while let Some(piece) = encoder.next_piece().map_err(io::Error::other)? {
        out.write_all(&piece)?;
    }
    Ok(())
}

/// Runs work that may block for ever. The runtime would wait for one of its own threads at the end
/// of the process.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (done, result) = oneshot::channel();
    std::thread::Builder::new().name("backup".to_owned()).spawn(move || drop(done.send(work())))?;
    result.await.map_err(|_| "the thread for backups has panicked")?
}
