//! A measured server together with its clients.

use std::time::Duration;

use tokio::time::sleep;

use crate::error::BenchError;
use crate::generator::{Generator, Pace, Request};
use crate::members::Members;
use crate::statistics::Slice;

pub(super) struct System {
    pub(super) members: Members,
    clients: Generator,
}

/// What clients do for a while.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) request: Request,
    pub(super) pace: Pace,
    pub(super) length: Duration,
    pub(super) connections: usize,
}

/// Connections that write the first values.
const FILLING: usize = 9;

impl System {
    pub(super) fn new(members: Members) -> Self {
        Self { members, clients: Generator::default() }
    }

    /// Opens this number of new connections for the clients.
    pub(super) async fn connect(&mut self, connections: usize) -> Result<(), BenchError> {
        self.clients = Generator::connect(&self.members.clients, connections).await?;
        Ok(())
    }

    /// Makes `calls` puts, which begin with one of every key.
    pub(super) async fn fill(&mut self, calls: u32) -> Result<(), BenchError> {
        self.connect(FILLING).await?;
        let running = self.clients.begin(Request::Put, Pace::Count { calls }, Duration::ZERO);
        running.finish(&mut self.clients).await.map(drop)
    }

    /// Measures a load. Calls still in flight at its end count for latencies, but not for rates.
    pub(super) async fn slice(&mut self, load: Load) -> Result<Slice, BenchError> {
        let Load { request, pace, length, .. } = load;
        let (written, before) = (self.members.written_bytes()?, self.members.cpu());
        let running = self.clients.begin(request, pace, length);
        sleep(length).await;
        let cpu = self.members.cpu().saturating_sub(before);
        let tally = running.finish(&mut self.clients).await?;
        let written = self.members.written_bytes()? - written;
        // Operators compact every few minutes, so that work is no part of a slice.
        if request == Request::Put && self.members.is_cluster() {
            self.members.compact().await?;
        }
        Ok(Slice { entries: tally.answered, took: length, times: tally.times, cpu, written })
    }

    #[expect(clippy::cast_precision_loss, reason = "three digits are wanted")]
    pub(super) fn resident_mib(&self) -> f64 {
        self.members.resident_bytes() as f64 / f64::from(1 << 20)
    }
}
