//! A register that is written and read without pause, to find a read that is stale.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_api::etcdserverpb::request_op::Request;
use raft_api::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use raft_tests::{Client, Cluster, eventually};
use tokio::task::JoinSet;

/// A number that only grows, written through some members and read through all. A read that gives
/// less than what was acknowledged before it began is stale.
pub(super) struct Register {
    tasks: JoinSet<()>,
    acknowledged: Arc<AtomicU64>,
    reads: Vec<Arc<AtomicU64>>,
}

/// The key of the register.
pub(super) const REGISTER: &str = "register";

impl Register {
    /// Writes through some members, and reads through all.
    pub(super) fn start(cluster: &Cluster, writers: &[usize]) -> Self {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let reads: Vec<_> = (0..cluster.len()).map(|_| Arc::new(AtomicU64::new(0))).collect();
        let mut tasks = JoinSet::new();
        let clients: Vec<Client> = writers.iter().map(|member| cluster.client(*member)).collect();
        tasks.spawn(grow(clients, Arc::clone(&acknowledged)));
        for (member, count) in reads.iter().enumerate() {
            let (client, acknowledged) = (cluster.client(member), Arc::clone(&acknowledged));
            tasks.spawn(watch_closely(client, member, acknowledged, Arc::clone(count)));
        }
        Self { tasks, acknowledged, reads }
    }

    /// Successful linearizable reads through a member so far.
    pub(super) fn reads(&self, member: usize) -> u64 {
        self.reads[member].load(Ordering::SeqCst)
    }

    /// Waits until something newer is acknowledged.
    pub(super) async fn grown(&self) -> u64 {
        let before = self.acknowledged.load(Ordering::SeqCst);
        eventually("the register grows", || async {
            let now = self.acknowledged.load(Ordering::SeqCst);
            if now > before { Ok(now) } else { Err(now) }
        })
        .await
    }

    /// Fails if any read was stale.
    pub(super) async fn stop(mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            ended.unwrap();
        }
        self.tasks.shutdown().await;
    }
}

/// Writes 1, 2, 3, …, each only over a smaller number: a late write cannot turn it back.
async fn grow(clients: Vec<Client>, acknowledged: Arc<AtomicU64>) {
    for number in 1.. {
        let value = format!("{number:020}");
        let put = PutRequest {
            key: REGISTER.into(),
            value: value.clone().into(),
            ..PutRequest::default()
        };
        let smaller = Compare {
            key: REGISTER.into(),
            target: CompareTarget::Value.into(),
            result: CompareResult::Less.into(),
            target_union: Some(TargetUnion::Value(value.into())),
            ..Compare::default()
        };
        let op = RequestOp { request: Some(Request::RequestPut(put)) };
        let txn = TxnRequest { compare: vec![smaller], success: vec![op], ..TxnRequest::default() };
        let turn = usize::try_from(number).unwrap() % clients.len();
        if clients[turn].txn(txn).await.is_ok_and(|answer| answer.succeeded) {
            acknowledged.fetch_max(number, Ordering::SeqCst);
        }
    }
}

/// Reads again and again; panics at a stale read.
async fn watch_closely(
    client: Client,
    member: usize,
    acknowledged: Arc<AtomicU64>,
    count: Arc<AtomicU64>,
) {
    loop {
        let least = acknowledged.load(Ordering::SeqCst);
        // Errors are allowed: only an answer can be wrong.
        let Ok(found) = client.read(REGISTER).await else { continue };
        let found: u64 = found.map_or(0, |value| value.parse().unwrap());
        assert!(found >= least, "member {member} answered {found} after {least} was acknowledged");
        count.fetch_add(1, Ordering::SeqCst);
    }
}
