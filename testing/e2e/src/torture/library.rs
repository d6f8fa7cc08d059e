//! The run of the library: hosts of many groups, whose replicas move, leave and return.
//!
//! Each group has a register that remembers all its values (`bin/torture_host.rs`). To the judge it
//! is a store with one key, and its values in their order are the log.

mod operator;
mod registers;
mod remote;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

pub use self::registers::Registers;
pub use self::remote::remote_port;
use super::history::{
    End, Found, History, KeyValue, Keys, Operation, Persisted, Request, Response, StepResult,
};
use super::stage::{Stage, linger};
use super::{Workload, faults};
use crate::disk::Random;
use crate::{eventually, http};

/// The number of groups. Each begins on three of the four hosts.
pub const GROUPS: usize = 12;

/// The number of groups for operations. Each begins on the first three of the five hosts.
pub const MANY_GROUPS: usize = 1000;

/// So many of these groups begin with a second register, which is split off.
pub const SPLITS: usize = 100;

/// The limit of the log of such a host, in segments.
pub const SEGMENTS_MAX: u64 = 16;

/// The start of the error of a write that was certainly not applied.
pub const NOT_APPLIED: &str = "not applied: ";

const CLIENTS: u64 = 6;
const KEY: &str = "register";

/// A client gives up after this time, which is longer than the timeout of the hosts.
const CALL_TIME_MAX: Duration = Duration::from_secs(2);

/// The hosts, by their ports.
struct Hosts {
    stage: Arc<Stage>,
    ports: Vec<u16>,
    groups: usize,
}

pub(super) async fn run(stage: Arc<Stage>) {
    let cluster = stage.cluster().await;
    let ports = (0..stage.size).map(|host| cluster.ports().client(host)).collect();
    drop(cluster);
    let has_operator = matches!(stage.plan.workload, Workload::Operations(_));
    let groups = if has_operator { MANY_GROUPS + SPLITS } else { GROUPS };
    stage.journal.record().histories = vec![History::default(); groups];
    let hosts = Arc::new(Hosts { stage: Arc::clone(&stage), ports, groups });
    if has_operator {
        hosts.operation("/create").await;
    }
    // The judge has to see that each register begins empty.
    for group in 0..groups {
        let host = group % if has_operator { 3 } else { stage.size };
        eventually("a new group answers", || hosts.operate(host, group, None)).await;
    }
    let (mut clients, mut movers) = (JoinSet::new(), JoinSet::new());
    for client in 0..CLIENTS {
        clients.spawn(Arc::clone(&hosts).use_registers(client));
    }
    let remote = tokio::spawn(Arc::clone(&hosts).use_remotely());
    let supervised = Arc::clone(&stage);
    clients.spawn(async move { supervised.supervise().await });
    if has_operator {
        movers.spawn(Arc::clone(&hosts).operate_hosts());
        clients.spawn(Arc::clone(&hosts).watch_logs());
    } else {
        movers.spawn(Arc::clone(&hosts).move_replicas());
    }
    faults::inject(&stage, movers).await;
    stage.is_over.store(true, Ordering::Relaxed);
    clients.join_all().await;
    for group in 0..groups {
        hosts.finish(group).await;
    }
    for group in remote.await.expect("the remote clients end") {
        group.finish(&hosts).await;
    }
}

impl Hosts {
    /// Sends a command to a host, and returns the numbers of its answer.
    async fn ask(&self, host: usize, path: String) -> Result<Vec<u64>, String> {
        let answer = timeout(CALL_TIME_MAX, http(self.ports[host], "GET", &path)).await;
        let answer =
            answer.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let numbers = answer.body.split_whitespace().map(str::parse).collect::<Result<_, _>>();
        numbers.ok().filter(|_| answer.status == 200).ok_or(answer.body)
    }

    /// Writes a value to a register or reads it, and records the operation.
    async fn operate(&self, host: usize, group: usize, value: Option<u64>) -> Result<(), String> {
        let (journal, call) = (&self.stage.journal, self.stage.journal.now());
        let (request, path) = match value {
            Some(value) => (Request::put(KEY, value), format!("/write/{group}/{value}")),
            None => (Request::Range(Keys::one(KEY), 0), format!("/read/{group}")),
        };
        let answer = self.ask(host, path).await;
        let end = match &answer {
            Ok(numbers) => answered(numbers, value.is_some()),
            Err(error) if error.starts_with(NOT_APPLIED) => End::Refused(error.clone()),
            Err(error) => End::Failed(error.clone()),
        };
        let operation = Operation { member: host, request, span: [call, journal.now()], end };
        journal.record().histories[group].operations.push(operation);
        answer.map(drop)
    }

    async fn use_registers(self: Arc<Self>, client: u64) {
        let mut random = self.stage.random(10 + client);
        for number in (0..).take_while(|_| !self.stage.is_over()) {
            let (host, group) = (random.below(self.stage.size), random.below(self.groups));
            let value = random.chance(50).then_some(number * CLIENTS + client);
            _ = self.operate(host, group, value).await;
            linger(&mut random, 40).await;
        }
    }

    async fn move_replicas(self: Arc<Self>) {
        let mut random = self.stage.random(20);
        while !self.stage.is_calm() {
            linger(&mut random, 800).await;
            _ = self.move_replica(&mut random).await;
        }
        // Any move may fail during the faults, but not every one after them.
        eventually("a replica moves", || {
            let (hosts, mut random) = (&self, Random::new(random.next()));
            async move { hosts.move_replica(&mut random).await }
        })
        .await;
    }

    /// Adds a host to a group with fewer than three members. Otherwise one of them leaves, or is
    /// replaced by the fourth host.
    async fn move_replica(&self, random: &mut Random) -> Result<(), String> {
        let (host, group) = (random.below(self.stage.size), random.below(self.groups));
        let began = self.stage.journal.now();
        let members = self.members(host, group).await?;
        let old = members[random.below(members.len())];
        let new = (0..self.stage.size).find(|other| !members.contains(other));
        let (kind, asked, path) = match new {
            Some(new) if members.len() < 3 => {
                ("replica returns", host, format!("/add/{group}/{new}"))
            }
            Some(new) if random.chance(50) => {
                ("replica moves", host, format!("/replace/{group}/{old}/{new}"))
            }
            Some(_) | None => ("replica leaves", old, format!("/leave/{group}")),
        };
        self.ask(asked, path).await?;
        self.stage.journal.fault(kind, &[asked], began);
        Ok(())
    }

    async fn members(&self, host: usize, group: usize) -> Result<Vec<usize>, String> {
        let members = self.ask(host, format!("/members/{group}")).await?;
        Ok(members.into_iter().filter_map(|member| member.try_into().ok()).collect())
    }

    /// Checks that a group takes a write and that all its members agree, and records its log.
    async fn finish(&self, group: usize) {
        let (mut tried, size) = (0, self.stage.size);
        let what = format!("all members of group {group} serve");
        let values = eventually(&what, || {
            tried += 1;
            async move {
                self.operate(tried % size, group, Some(u64::from(u32::MAX) + tried as u64)).await?;
                let mut values = Vec::new();
                for member in self.members(tried % size, group).await? {
                    self.operate(member, group, None).await?;
                    let newer = self.ask(member, format!("/values/{group}")).await?;
                    assert!(newer.starts_with(&values), "group {group}: {values:?}, {newer:?}");
                    values = newer;
                }
                Ok::<_, String>(values)
            }
        });
        let persisted = (2..).zip(values.await).map(|(revision, value)| Persisted {
            request: Request::put(KEY, value),
            revision,
            expires_at: None,
        });
        self.stage.journal.record().histories[group].persisted = persisted.collect();
    }
}

/// The answer of a register, which has the number of its values and, for a read, the last one.
fn answered(numbers: &[u64], is_write: bool) -> End {
    let version = numbers[0].cast_signed();
    let modified = version + 1;
    let last =
        |value: &u64| KeyValue { key: KEY.into(), value: value.to_string(), modified, version };
    let response = if is_write {
        Response::Txn(true, vec![StepResult::Put])
    } else {
        Response::Range(Found(numbers[1..].iter().map(last).collect(), version.min(1)))
    };
    End::Answered(modified, response)
}
