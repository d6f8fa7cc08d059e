//! Single appends of many threads at once.

use std::time::Duration;

use super::Stage;
use super::append::{Age, RUN_IN_BYTES};
use crate::error::BenchError;
use crate::implementation::{ConcurrentLoad, ConcurrentLog, OursConcurrent};
use crate::paired_run::PairedRun;
use crate::payloads::{Payloads, Sample};
use crate::progress::log_progress;
use crate::report::{Row, Target};
use crate::statistics::Slice;

/// Threads that append.
const APPENDERS: u64 = 64;

pub(super) fn measure(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    for age in [Age::New, Age::RunIn] {
        let paired = run_paired(stage, age)?;
        let name = format!("{APPENDERS} appenders, {}, rate", age.text());
        let target = Target::AtLeast(1.5);
        stage.rows.push(Row::compare(name, "1/s", &paired, "raft-engine", Slice::rate, target));
    }
    Ok(())
}

fn run_paired(stage: &mut Stage<'_>, age: Age) -> Result<PairedRun, BenchError> {
    let mut paired = PairedRun::default();
    if let Some(open) = stage.peers.raft_engine.and_then(|engine| engine.open_concurrent) {
        log_progress(&format!("{APPENDERS} appenders against raft-engine, {}", age.text()));
        let place = |name| stage.directory.join(format!("{name}-concurrent-{age:?}"));
        let mut ours = OursConcurrent::open(&place("ours"), APPENDERS)?;
        let mut peer = open(&place("raft-engine"), APPENDERS)?;
        if age == Age::RunIn {
            run_in(&mut ours)?;
            run_in(peer.as_mut())?;
        }
        let payload = Payloads::new().take(1)[0].clone();
        let load = ConcurrentLoad { length: stage.scale.slice, payload };
        let mut ours = || slice(&mut ours, &load);
        let mut peer = || slice(peer.as_mut(), &load);
        PairedRun::default().round(&mut stage.probe, &mut ours, &mut peer)?;
        while !paired.is_decided(stage.scale.pairs) {
            paired.round(&mut stage.probe, &mut ours, &mut peer)?;
        }
    }
    Ok(paired)
}

/// Writes several segments in large commands, compacting now and then.
fn run_in(log: &mut dyn ConcurrentLog) -> Result<(), BenchError> {
    let large = Sample::new(vec![0x5a; 16 << 10]);
    let load = ConcurrentLoad { length: Duration::from_millis(50), payload: large };
    let mut entries = 0;
    while entries < (RUN_IN_BYTES / (16 << 10)) as u64 {
        entries += slice(log, &load)?.entries;
    }
    Ok(())
}

fn slice(log: &mut dyn ConcurrentLog, load: &ConcurrentLoad) -> Result<Slice, BenchError> {
    let slice = log.run(load)?;
    log.compact()?;
    Ok(slice)
}
