//! The cases of a store that is larger than its memory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use procfs::process::Process;
use raft_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_api::etcdserverpb::{SnapshotRequest, SnapshotResponse, StatusRequest};
use raft_api::tonic::metadata::MetadataValue;
use raft_api::tonic::{Request, Streaming};
use rustix::fs::{Advice, CWD, Mode, fadvise, mkfifoat};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::writer::{VALUE_BYTES, Writer, key_of};
use super::{Found, POLL_INTERVAL, caught_up};
use crate::clock::now;
use crate::error::BenchError;
use crate::members::{ETCD, Members};
use crate::payloads::random;
use crate::statistics::{median, percentile, ratio};
use crate::store::backups::{add_restore_arguments, save};
use crate::wire::field;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// The reads of which a median is taken.
const READS: usize = 1000;

/// The time for which puts are measured.
const PUT_TIME: Duration = Duration::from_secs(10);

/// The most memory that a process has had, in MiB. The system can take back the mapped files of
/// etcd, so for it only the rest counts, as it is now.
fn peak_mib(name: &str, process: u32) -> f64 {
    let status = Process::new(process.cast_signed()).and_then(|it| it.status()).ok();
    let kib = status.and_then(|it| if name == ETCD { it.rssanon } else { it.vmhwm });
    ratio(kib.unwrap_or(0), 1 << 10)
}

fn mib_a_second(bytes: u64, time: Duration) -> f64 {
    ratio(bytes, 1 << 20) / time.as_secs_f64()
}

pub(super) async fn alone(
    members: &mut Members,
    writer: &Writer,
    store: u64,
) -> Result<Found, BenchError> {
    let (began, last, mut peak) = (now(), (store / 3).min(1 << 30), 0.0_f64);
    let mut note_peak =
        |members: &Members| peak = peak.max(peak_mib(members.name, members.process_ids()[0]));
    writer.grow(store - last).await?;
    note_peak(members);
    let before_last = now();
    writer.grow(last).await?;
    let mut found = vec![
        ("filling", "MiB/s", mib_a_second(store, began.elapsed())),
        ("filling, the last GiB", "MiB/s", mib_a_second(last, before_last.elapsed())),
    ];
    note_peak(members);
    for (row, format) in
        [("backup in etcd's format", "etcd"), ("backup in its own format", "raftd")]
    {
        let took = back_up(members, format).await.map_err(BenchError::server("send a backup"))?;
        found.push((row, "MiB/s", mib_a_second(store, took)));
        note_peak(members);
    }
    found.push(("start after a kill, until it answers", "s", restart(members).await?));
    let keys = store / VALUE_BYTES as u64;
    found.extend(reads(members, keys).await.map_err(BenchError::server("answer reads"))?);
    note_peak(members);
    found.push(("most resident memory", "MiB", peak));
    Ok(found)
}

/// Kills the first member, and returns the seconds until it answers again.
pub(super) async fn restart(members: &mut Members) -> Result<f64, BenchError> {
    let began = now();
    members.restart(0).await?;
    until_answer(members).await;
    Ok(began.elapsed().as_secs_f64())
}

/// Waits until the first member answers a read.
pub(super) async fn until_answer(members: &Members) {
    let began = now();
    let get = async || members.connect(0).await?.call(RANGE, &field(1, key_of(0).as_bytes())).await;
    while get().await.is_err() && began.elapsed() < super::CATCH_UP_TIME_MAX {
        sleep(POLL_INTERVAL / 10).await;
    }
}

pub(super) async fn begin_backup(
    members: &Members,
    format: &'static str,
) -> io::Result<Streaming<SnapshotResponse>> {
    let mut request = Request::new(SnapshotRequest {});
    request.metadata_mut().insert("raftd-backup-format", MetadataValue::from_static(format));
    let mut client = MaintenanceClient::new(members.channel(0).await?);
    Ok(client.snapshot(request).await.map_err(io::Error::other)?.into_inner())
}

/// Receives a backup and drops it.
async fn back_up(members: &Members, format: &'static str) -> io::Result<Duration> {
    let began = now();
    let mut stream = begin_backup(members, format).await?;
    while stream.message().await.map_err(io::Error::other)?.is_some() {}
    Ok(began.elapsed())
}

/// The medians of gets of old keys, of the same again, and of reads of as many bytes from the disk.
async fn reads(members: &Members, keys: u64) -> io::Result<Found> {
    let (mut connection, mut found) = (members.connect(0).await?, Found::new());
    let mut files = files_below(members.data_dir(0));
    files.retain(|file| file.metadata().is_ok_and(|it| it.len() > 2 * VALUE_BYTES as u64));
    let forget = |path: &PathBuf| {
        File::open(path).and_then(|it| Ok(fadvise(it, 0, None, Advice::DontNeed)?))
    };
    for path in &files {
        drop(forget(path));
    }
    for row in ["cold get, median", "warm get, median"] {
        let (mut state, mut times) = (7, Vec::new());
        for _ in 0..READS {
            let request = field(1, key_of(random(&mut state) % (keys / 2)).as_bytes());
            let began = now();
            connection.call(RANGE, &request).await?;
            times.push(began.elapsed().as_secs_f64() * 1e6);
        }
        found.push((row, "µs", median(times)));
    }
    let (mut state, mut bytes) = (9, vec![0; VALUE_BYTES]);
    let read = |path: &PathBuf| {
        let file = File::open(path).ok()?;
        let (offset, began) =
            (random(&mut state) % (file.metadata().ok()?.len() - VALUE_BYTES as u64), now());
        file.read_exact_at(&mut bytes, offset).ok().map(|()| began.elapsed().as_secs_f64() * 1e6)
    };
    found.push((
        "read from the disk, median",
        "µs",
        median(files.iter().cycle().take(READS).filter_map(read)),
    ));
    Ok(found)
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

pub(super) async fn install(members: &mut Members) -> Result<Found, BenchError> {
    let (id, place) = members.add_learner(0).await?;
    let took = caught_up(members, 0, place).await?;
    let peak = peak_mib(members.name, members.process_ids()[place]);
    members.remove_last(0, id).await?;
    let restored = restore(members, place, |process| peak_mib(members.name, process)).await?;
    Ok(vec![
        ("installing a snapshot", "s", took),
        ("installing a snapshot, most resident memory", "MiB", peak),
        ("restoring a backup", "s", restored.0),
        ("restoring a backup, most resident memory", "MiB", restored.1),
    ])
}

/// Restores a backup of the first member under the limit of another place. Returns the seconds that
/// this took, and the highest result of `mib_of` for the restoring process.
pub(super) async fn restore(
    members: &Members,
    place: usize,
    mib_of: impl Fn(u32) -> f64,
) -> Result<(f64, f64), BenchError> {
    let file = members.data_dir(0).with_file_name("backup");
    save(members, Some(&file)).await.map_err(BenchError::server("send a backup"))?;
    let mut command = members.command(place);
    if members.name == ETCD {
        command = Command::new(Path::new(command.get_program()).with_file_name("etcdutl"));
        command.arg("snapshot");
    }
    add_restore_arguments(&mut command, &file);
    command.stdout(Stdio::null());
    let restore = async {
        let (began, mut restoring, mut peak) = (now(), command.spawn()?, 0.0_f64);
        while restoring.try_wait()?.is_none() {
            peak = peak.max(mib_of(restoring.id()));
            sleep(POLL_INTERVAL / 10).await;
        }
        let result = restoring.wait()?.success().then(|| (began.elapsed().as_secs_f64(), peak));
        result.ok_or_else(|| io::Error::other("the program has failed"))
    };
    restore.await.map_err(BenchError::server("restore its backup"))
}

/// Puts pipes in the places of the files of values, whose opening waits for ever. A member without
/// such files has no slow reads.
pub(super) async fn hung(
    members: &Members,
    leader: usize,
    store: u64,
) -> Result<Found, BenchError> {
    let measure = async {
        let term = async || {
            let mut client = MaintenanceClient::new(members.channel(leader).await?);
            io::Result::Ok(
                client
                    .status(StatusRequest {})
                    .await
                    .map_err(io::Error::other)?
                    .get_ref()
                    .raft_term,
            )
        };
        // The first round lets the snapshots of the filling end.
        puts(members, leader).await?;
        let (usual, first_term) = (puts(members, leader).await?, term().await?);
        let mut files = files_below(members.data_dir(leader));
        files.retain(|path| path.extension().is_some_and(|it| it == "blobs"));
        for path in files {
            fs::remove_file(&path)?;
            mkfifoat(CWD, &path, Mode::RUSR)?;
        }
        let (mut readers, mut state) = (JoinSet::new(), 3);
        for _ in 0..100 {
            let key = key_of(random(&mut state) % (store / VALUE_BYTES as u64));
            let mut connection = members.connect(leader).await?;
            readers.spawn(async move { connection.call(RANGE, &field(1, key.as_bytes())).await });
        }
        let slow = puts(members, leader).await?;
        while readers.try_join_next().is_some() {}
        Ok(vec![
            ("puts, p99", "µs", usual),
            ("puts beside gets that hang, p99", "µs", slow),
            ("gets that hang", "call", ratio(readers.len() as u64, 1)),
            ("elections beside them", "election", ratio(term().await? - first_term, 1)),
        ])
    };
    measure.await.map_err(BenchError::server("take puts"))
}

/// The 99th percentile of small puts, one at a time.
async fn puts(members: &Members, place: usize) -> io::Result<f64> {
    let (mut connection, first, mut times) = (members.connect(place).await?, now(), Vec::new());
    while first.elapsed() < PUT_TIME {
        let began = now();
        connection.write(0).await?;
        times.push(began.elapsed().as_secs_f64() * 1e6);
    }
    Ok(percentile(times, 99))
}
