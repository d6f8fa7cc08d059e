//! The comparisons of `raft-bench server`, and their rows.

use std::path::Path;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use super::Scale;
use super::system::{Load, System};
use crate::error::BenchError;
use crate::generator::{Pace, Request};
use crate::members::{ETCD, Members, Setup};
use crate::paired_run::PairedRun;
use crate::probe::Probe;
use crate::progress::log_progress;
use crate::report::{Row, Target};
use crate::statistics::{Slice, median};

/// Everything that is measured, and what was found.
pub(super) struct Stage {
    pub(super) scale: Scale,
    pub(super) rows: Vec<Row>,
    pub(super) runner: Runner,
    pub(super) peer_version: Option<String>,
    ours: System,
    peer: Option<System>,
    /// The server that answers at once, if it takes part.
    ceiling: Option<System>,
}

/// Runs slices of load against one system, or against two in turn.
pub(super) struct Runner {
    runtime: Runtime,
    pub(super) probe: Probe,
    pairs: usize,
}

/// Connections that many clients share: three to each member.
pub(super) const SHARED: usize = 9;

/// The limit of connections. Up to this number each client has its own.
const APART: usize = 100;

/// The number of clients at which ours is also compared with the ceiling.
const CEILING_CLIENTS: usize = 256;

impl Stage {
    /// Starts all systems.
    pub(super) fn open(setup: &Setup, scale: Scale) -> Result<Self, BenchError> {
        let dir = &setup.dir;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
        let start = |name, program: &Path| {
            log_progress(&format!("{name} starts"));
            runtime.block_on(Members::start(name, program, dir)).map(System::new)
        };
        let ours = start("raftd", &setup.raftd()?)?;
        let (mut peer, mut peer_version) = (None, None);
        if let Some(other) = setup.peer()? {
            peer = Some(start(other.name, &other.program)?);
            peer_version = other.version;
        }
        let runner = Runner { runtime, probe: Probe::new(dir)?, pairs: scale.pairs };
        Ok(Self { scale, rows: Vec::new(), runner, peer_version, ours, peer, ceiling: None })
    }

    /// Adds the ceiling to the systems.
    pub(super) fn start_ceiling(&mut self, setup: &Setup) -> Result<(), BenchError> {
        let program = setup.program("raft-tests", "ceiling")?;
        let started = Members::start_with("ceiling", &program, &setup.dir, 1, |_| Vec::new());
        self.ceiling = Some(System::new(self.runner.runtime.block_on(started)?));
        Ok(())
    }

    /// Makes `scale.puts` puts, which write every key.
    pub(super) fn fill(&mut self) -> Result<(), BenchError> {
        let calls = self.scale.puts;
        for system in [&mut self.ours].into_iter().chain(&mut self.peer) {
            log_progress(&format!("{calls} puts for {}", system.members.name));
            self.runner.runtime.block_on(system.fill(calls))?;
        }
        Ok(())
    }

    /// Makes 110,000 puts, so that a snapshot has freed segments of our log. They come in slices,
    /// with a compaction after each as in a measurement. A store that grew meanwhile would take its
    /// next snapshot later, and its log would grow again during the measurement.
    pub(super) fn age(&mut self) -> Result<(), BenchError> {
        let (pace, length) = (Pace::Open { rate: 2000 }, Duration::from_secs(5));
        let load = Load { request: Request::Put, pace, length, connections: APART };
        for system in [&mut self.ours].into_iter().chain(&mut self.peer) {
            log_progress(&format!("{} writes until its log goes round", system.members.name));
            for _ in 0..11 {
                self.runner.alone(system, load)?;
            }
        }
        Ok(())
    }

    /// Measures a closed loop, and returns the rate of the slower system.
    pub(super) fn closed(
        &mut self,
        request: Request,
        clients: usize,
        connections: usize,
    ) -> Result<f64, BenchError> {
        let (pace, length) = (Pace::Closed { clients }, self.scale.slice);
        let load = Load { request, pace, length, connections };
        let name = format!("{} by {clients} over {connections}", request.name());
        log_progress(&name);
        let slower = self.measure(&name, load, &targets(request, clients))?;
        if let Some(ceiling) = &mut self.ceiling
            && clients == CEILING_CLIENTS
            && request != Request::Stale
        {
            let paired = self.runner.run_paired(&mut self.ours, ceiling, load)?;
            let share = Target::AtLeast(if request == Request::Put { 0.6 } else { 0.7 });
            let what = format!("{name}, rate");
            self.rows.push(Row::compare(what, "1/s", &paired, "ceiling", Slice::rate, share));
        }
        Ok(slower)
    }

    /// Measures an open loop, in which calls are due at a steady rate.
    pub(super) fn open_loop(
        &mut self,
        request: Request,
        rate: u32,
        figures: &[Figure],
    ) -> Result<(), BenchError> {
        let (pace, length) = (Pace::Open { rate }, self.scale.slice);
        let load = Load { request, pace, length, connections: APART };
        let name = format!("{}, {rate} a second over {APART}", request.name());
        log_progress(&name);
        self.measure(&name, load, figures).map(drop)
    }

    /// Adds a row per figure, beside the peer if there is one. Returns the slower system's rate.
    fn measure(&mut self, name: &str, load: Load, figures: &[Figure]) -> Result<f64, BenchError> {
        let what = |figure: &str| format!("{name}, {figure}");
        if let Some(peer) = &mut self.peer {
            let paired = self.runner.run_paired(&mut self.ours, peer, load)?;
            let name = peer.members.name;
            self.rows.extend(figures.iter().map(|&(figure, unit, compute, target)| {
                let target = if name == ETCD { target } else { Target::None };
                Row::compare(what(figure), unit, &paired, name, compute, target)
            }));
            let slower = |pair: &crate::paired_run::Pair| pair.ours.rate().min(pair.peer.rate());
            return Ok(median(paired.counted_pairs().into_iter().map(slower)));
        }
        let slice = self.runner.alone(&mut self.ours, load)?;
        self.rows.extend(figures.iter().map(|&(figure, unit, compute, _)| {
            Row::alone(what(figure), unit, compute(&slice), Target::None)
        }));
        Ok(slice.rate())
    }

    pub(super) fn compare_memory(&mut self, name: &str) {
        let ours = self.ours.resident_mib();
        let what = name.to_owned();
        self.rows.push(match &self.peer {
            Some(peer) => {
                let theirs = peer.resident_mib();
                Row::once(what, "MiB", ours, theirs, peer.members.name, Target::AtMost(0.5))
            }
            None => Row::alone(what, "MiB", ours, Target::None),
        });
    }
}

/// Compares puts to members that write backups with puts to members that do not.
pub(super) fn backups(
    setup: &Setup,
    scale: &Scale,
    clients: &[usize],
    url: Option<&str>,
) -> Result<Vec<Row>, BenchError> {
    let (dir, raftd) = (&setup.dir, setup.raftd()?);
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(BenchError::server("start a runtime"))?;
    let store = tempfile::tempdir_in(dir).map_err(BenchError::server("get a directory"))?;
    let url = url.map_or_else(|| store.path().display().to_string(), str::to_owned);
    let flags = |_: &Members| vec![format!("--backup-url={url}")];
    let mut with =
        System::new(runtime.block_on(Members::start_with("raftd", &raftd, dir, 3, flags))?);
    let mut without = System::new(runtime.block_on(Members::start("no backups", &raftd, dir))?);
    // A difference of a few percent shows only in many pairs.
    let (mut runner, mut rows) =
        (Runner { runtime, probe: Probe::new(dir)?, pairs: 3 * scale.pairs }, Vec::new());
    for &clients in clients {
        // A slice has several uploads, so that few of them fall into the slice of the other side.
        let (pace, length) = (Pace::Closed { clients }, 2 * scale.slice);
        let load = Load { request: Request::Put, pace, length, connections: SHARED };
        let name = format!("put by {clients} with backups");
        log_progress(&name);
        let paired = runner.run_paired(&mut with, &mut without, load)?;
        let figures: [Figure; 3] =
            [("rate", "1/s", Slice::rate, Target::AtLeast(0.95)), at_most(P99, 1.5), CPU];
        rows.extend(figures.map(|(figure, unit, compute, target)| {
            Row::compare(format!("{name}, {figure}"), unit, &paired, "no backups", compute, target)
        }));
    }
    Ok(rows)
}

impl Runner {
    /// Measures pairs of slices under the same load, after a warm-up.
    fn run_paired(
        &mut self,
        ours: &mut System,
        peer: &mut System,
        load: Load,
    ) -> Result<PairedRun, BenchError> {
        self.alone(ours, Load { length: load.length / 2, ..load })?;
        self.alone(peer, Load { length: load.length / 2, ..load })?;
        let servers = [ours.members.process_ids(), peer.members.process_ids()].concat();
        let mut paired = PairedRun { servers, ..PairedRun::default() };
        let runtime = &self.runtime;
        while !paired.is_decided(self.pairs) {
            paired.round(
                &mut self.probe,
                &mut || runtime.block_on(ours.slice(load)),
                &mut || runtime.block_on(peer.slice(load)),
            )?;
        }
        Ok(paired)
    }

    /// Measures one slice on new connections.
    fn alone(&self, system: &mut System, load: Load) -> Result<Slice, BenchError> {
        self.runtime.block_on(async {
            system.connect(load.connections).await?;
            system.slice(load).await
        })
    }
}

/// A figure of a slice: its name, its unit, what it is, and what the ratio should be.
pub(super) type Figure = (&'static str, &'static str, fn(&Slice) -> f64, Target);

pub(super) const P50: Figure = ("p50", "us", Slice::p50_us, Target::None);
pub(super) const P99: Figure = ("p99", "us", Slice::p99_us, Target::None);
pub(super) const CPU: Figure = ("processors per call", "us", Slice::cpu_us, Target::None);

pub(super) const WRITTEN: Figure =
    ("to the device per call", "byte", Slice::written_bytes, Target::None);
pub(super) const WRITTEN_NEW: Figure =
    ("to the device with a new log", "byte", Slice::written_bytes, Target::None);

/// The figure with an upper bound for its ratio.
pub(super) const fn at_most((name, unit, compute, _): Figure, ratio: f64) -> Figure {
    (name, unit, compute, Target::AtMost(ratio))
}

/// Returns the figures of a closed loop, with their targets.
fn targets(request: Request, clients: usize) -> [Figure; 4] {
    let of_puts =
        |figure, ratio| if request == Request::Put { at_most(figure, ratio) } else { figure };
    let (puts, gets) = match clients {
        ..64 => (2.0, 4.0),
        64..256 => (5.0, 5.0),
        256..1000 => (6.0, 6.0),
        1000.. => (8.0, 7.0),
    };
    let rate = match request {
        Request::Put => Target::AtLeast(puts),
        Request::Get => Target::AtLeast(gets),
        Request::Stale => Target::None,
    };
    let p50 = if clients == 1 { of_puts(P50, 0.5) } else { P50 };
    [("rate", "1/s", Slice::rate, rate), p50, of_puts(P99, 0.25), of_puts(CPU, 0.2)]
}

/// Returns one connection per client, up to a limit, and at least one per member.
pub(super) fn connections(clients: usize) -> usize {
    clients.clamp(3, APART)
}
