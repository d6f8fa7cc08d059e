//! Single appends of many threads at once.

use std::time::Duration;

use super::Stage;
use super::append::{Age, RUN_IN_BYTES};
use crate::error::BenchError;
use crate::implementation::{Crowd, CrowdLoad, OursCrowd};
use crate::paired_run::Duel;
use crate::payloads::{Payloads, Sample};
use crate::progress::say;
use crate::report::Target;
use crate::statistics::Slice;

/// Threads that append.
const APPENDERS: u64 = 64;

pub(super) fn measure(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    for age in [Age::New, Age::RunIn] {
        let duel = duel(stage, age)?;
        let name = format!("{APPENDERS} appenders, {}, rate", age.text());
        let duel = (&duel, "raft-engine");
        stage.row((name, "1/s"), duel, Slice::rate, Target::AtLeast(1.5));
    }
    Ok(())
}

fn duel(stage: &mut Stage<'_>, age: Age) -> Result<Duel, BenchError> {
    let mut duel = Duel::default();
    if let Some(open) = stage.peers.raft_engine.and_then(|engine| engine.open_crowd) {
        say(&format!("{APPENDERS} appenders against raft-engine, {}", age.text()));
        let place = |name| stage.directory.join(format!("{name}-crowd-{age:?}"));
        let mut ours = OursCrowd::open(&place("ours"), APPENDERS)?;
        let mut peer = open(&place("raft-engine"), APPENDERS)?;
        if age == Age::RunIn {
            run_in(&mut ours)?;
            run_in(peer.as_mut())?;
        }
        let payload = Payloads::new().take(1)[0].clone();
        let load = CrowdLoad { length: stage.scale.slice, payload };
        let mut ours = || slice(&mut ours, &load);
        let mut peer = || slice(peer.as_mut(), &load);
        Duel::default().round(&mut stage.probe, &mut ours, &mut peer)?;
        while !duel.is_decided(stage.scale.pairs) {
            duel.round(&mut stage.probe, &mut ours, &mut peer)?;
        }
    }
    Ok(duel)
}

/// Writes several segments in large commands, compacting now and then.
fn run_in(crowd: &mut dyn Crowd) -> Result<(), BenchError> {
    let large = Sample::of(vec![0x5a; 16 << 10]);
    let load = CrowdLoad { length: Duration::from_millis(50), payload: large };
    let mut entries = 0;
    while entries < (RUN_IN_BYTES / (16 << 10)) as u64 {
        entries += slice(crowd, &load)?.entries;
    }
    Ok(())
}

fn slice(crowd: &mut dyn Crowd, load: &CrowdLoad) -> Result<Slice, BenchError> {
    let slice = crowd.run(load)?;
    crowd.compact()?;
    Ok(slice)
}
