//! A group of nodes in this process, with more members, larger commands, or more clients.

use super::{BASE, Stage};
use crate::cluster::open;
use crate::error::BenchError;
use crate::implementation::{ClientLoad, Cluster};
use crate::paired_run::with_cpu;
use crate::progress::log_progress;
use crate::report::Target;
use crate::statistics::{Slice, median};

const MEMBERS: [u64; 4] = [1, 3, 5, 7];

const PAYLOADS: [usize; 5] = [16, 256, 4 << 10, 64 << 10, 1 << 20];

/// A figure of a slice: its name, its unit, and the function that computes it.
type Figure = (&'static str, &'static str, fn(&Slice) -> f64);

const FIGURES: [Figure; 4] = [
    ("rate", "1/s", Slice::rate),
    ("p50", "us", Slice::p50_us),
    ("p99", "us", Slice::p99_us),
    ("processors per command", "us", Slice::cpu_us),
];

const CLIENTS: [usize; 7] = [1, 4, 16, 64, 256, 1024, 4096];

pub(super) fn members(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    for members in MEMBERS {
        let mut group = stage.open("members", members)?;
        let load = stage.load(BASE.clients, BASE.payload_bytes);
        stage.measure(&mut *group, &load, &format!("{members} members"))?;
    }
    Ok(())
}

pub(super) fn payload(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    let mut group = stage.open("payload", BASE.members)?;
    for bytes in PAYLOADS {
        let load = stage.load(BASE.clients_with_payload, bytes);
        stage.measure(&mut *group, &load, &format!("{bytes} bytes"))?;
    }
    Ok(())
}

pub(super) fn clients(stage: &mut Stage<'_>) -> Result<(), BenchError> {
    let mut group = stage.open("clients", BASE.members)?;
    for clients in CLIENTS {
        let load = stage.load(clients, BASE.payload_bytes);
        stage.measure(&mut *group, &load, &format!("{clients} clients"))?;
    }
    Ok(())
}

impl Stage<'_> {
    fn open(&self, part: &str, members: u64) -> Result<Box<dyn Cluster>, BenchError> {
        let place = self.directory.join(format!("{part}-{members}"));
        open(members, self.is_durable.then_some(&place))
    }

    fn load(&self, clients: usize, bytes: usize) -> ClientLoad {
        ClientLoad { clients, length: self.slice, command: vec![0x5a; bytes].into(), batch: 1 }
    }

    fn measure(
        &mut self,
        group: &mut dyn Cluster,
        load: &ClientLoad,
        name: &str,
    ) -> Result<(), BenchError> {
        log_progress(name);
        group.run(&ClientLoad { length: load.length / 2, ..load.clone() })?;
        let slices = (0..self.slices).map(|_| with_cpu(&mut || group.run(load)));
        let slices = slices.collect::<Result<Vec<_>, _>>()?;
        for (what, unit, figure) in FIGURES {
            self.row(
                format!("{name}, {what}"),
                unit,
                median(slices.iter().map(figure)),
                Target::None,
            );
        }
        Ok(())
    }
}
