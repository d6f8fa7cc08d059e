//! The operator of hosts that run their groups by themselves. It repeats an operation on any host
//! until one has finished it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{interval, timeout};

use super::{Hosts, SEGMENTS_MAX, SPLITS};
use crate::torture::stage::linger;
use crate::{eventually, http};

/// An operation may take this long after the last fault.
const OPERATION_TIME_MAX: Duration = Duration::from_mins(10);

impl Hosts {
    /// Splits groups while they move. Then spreads them over all hosts, wipes and readmits one, and
    /// drains another; again and again until the faults end.
    pub(super) async fn operate_hosts(self: Arc<Self>) {
        let (stage, mut random) = (&self.stage, self.stage.random(20));
        let all: Vec<usize> = (0..stage.size).collect();
        tokio::join!(self.operation("/rebalance"), self.split(0), self.split(1));
        loop {
            let began = stage.journal.now();
            self.operation("/rebalance").await;
            stage.journal.fault("rebalance", &all, began);
            self.check_spread(None).await;

            let (wiped, began) = (random.below(stage.size), stage.journal.now());
            let claim = stage.claim(&[wiped]).await;
            stage.kill(&[wiped]).await;
            stage.replace_data(wiped, None).await;
            stage.launch(&[wiped]).await;
            drop(claim);
            linger(&mut random, 2_000).await;
            self.operation(&format!("/readmit/{wiped}")).await;
            stage.journal.fault("wiped disk", &[wiped], began);

            let drained = (wiped + 1 + random.below(stage.size - 1)) % stage.size;
            let began = stage.journal.now();
            self.operation(&format!("/drain/{drained}")).await;
            stage.journal.fault("drain", &[drained], began);
            self.check_spread(Some(drained)).await;
            if stage.is_calm() {
                return;
            }
        }
    }

    /// Splits every second group that has two registers.
    async fn split(&self, first: usize) {
        for group in (first..SPLITS).step_by(2) {
            let began = self.stage.journal.now();
            self.operation(&format!("/split/{group}")).await;
            self.stage.journal.fault("split", &[], began);
        }
    }

    pub(super) async fn operation(&self, path: &str) {
        let (mut pace, mut last) = (interval(Duration::from_millis(200)), String::new());
        let done = timeout(self.stage.plan.duration + OPERATION_TIME_MAX, async {
            for port in self.ports.iter().cycle() {
                pace.tick().await;
                match http(*port, "GET", path).await {
                    Ok(answer) if answer.status == 200 => return,
                    Ok(answer) => last = answer.body,
                    Err(error) => last = error.to_string(),
                }
            }
        });
        assert!(done.await.is_ok(), "{path} does not end; last: {last}");
    }

    /// Checks that each host comes to vote in its share of the groups, within a tenth.
    async fn check_spread(&self, drained: Option<usize>) {
        let share = (3 * self.groups / (self.stage.size - usize::from(drained.is_some()))) as u64;
        for host in 0..self.stage.size {
            let share = if drained == Some(host) { 0 } else { share };
            eventually(&format!("n{} votes in {share} groups", host + 1), || async {
                let votes = self.ask(host, "/counts".into()).await?[0];
                (votes.abs_diff(share) <= share / 10)
                    .then_some(())
                    .ok_or_else(|| format!("in {votes}"))
            })
            .await;
        }
    }

    /// Checks all the time that no log is twice as long as its limit.
    pub(super) async fn watch_logs(self: Arc<Self>) {
        let mut pace = interval(Duration::from_millis(500));
        for host in (0..self.stage.size).cycle().take_while(|_| !self.stage.is_over()) {
            pace.tick().await;
            let segments = self.ask(host, "/counts".into()).await.map_or(0, |counts| counts[1]);
            if segments >= 2 * SEGMENTS_MAX {
                self.stage.journal.violation(format!("n{} has {segments} segments", host + 1));
                return;
            }
        }
    }
}
