//! Short runs of `torture`, checked without Go: by the search of `raft-sim` and a small model.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_core::{Index, NodeId};
use raft_sim::Bytes;
use raft_sim::history::{self as simulated, Kind};
use raft_sim::linearizability::{Verdict, search};
use raft_sim::model::Model;
use raft_tests::torture::history::{
    End, Found, History, KeyValue, Keys, Operation, Request, Response, Step, StepResult,
};
use raft_tests::torture::{Mix, Plan, Record, Workload, costly, run};

#[tokio::test(flavor = "multi_thread")]
async fn a_server_under_faults_is_linearizable_and_gives_intruders_nothing() {
    let record = checked(Workload::Server(raft_tests::raftd().to_owned())).await;

    // The check can fail: one answer is moved to an earlier revision.
    let mut history = record.histories[0].clone();
    let mut answers = history.operations.iter_mut().rev().map(|operation| &mut operation.end);
    let read = answers.find(|end| matches!(end, End::Answered(_, Response::Txn(..))));
    let Some(End::Answered(revision, _)) = read else { panic!("no write was answered") };
    *revision -= 1;
    assert!(matches!(verdict(&history), Verdict::NotLinearizable { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_whose_replicas_move_under_faults_are_linearizable() {
    checked(Workload::Library(env!("CARGO_BIN_EXE_torture-host").into())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_above_the_memory_limit_fails_a_costly_run() {
    let plan = costly::Plan {
        seed: 1,
        duration: Duration::ZERO,
        raftd: raft_tests::raftd().to_owned(),
        store_bytes: 5_000_000,
        memory_bytes_max: 1 << 20,
    };
    let violations = costly::run(plan).await.0.violations;
    assert!(matches!(&violations[..], [it] if it.contains("the limit is 1 MiB")), "{violations:?}");
}

async fn checked(workload: Workload) -> Record {
    let duration = Duration::from_secs(6);
    let record = run(&Plan { seed: 1, duration, workload, mix: Mix::All, faketime: None }).await;
    assert_eq!(record.violations, [""; 0], "{:#?}", record.faults);
    for history in &record.histories {
        assert!(!history.persisted.is_empty());
        assert_eq!(verdict(history), Verdict::Linearizable, "{:#?}", record.faults);
    }
    record
}

fn verdict(history: &History) -> Verdict {
    let model = StoreModel(history.decided());
    let operations = model.0.iter().zip(0_usize..).map(|(operation, number)| {
        let [invoked, returned] = operation.span.map(|time| time.as_nanos().try_into().unwrap());
        simulated::Operation {
            client: 0,
            node: NodeId::new(1).unwrap(),
            kind: Kind::Write,
            input: number.to_le_bytes().to_vec().into(),
            invoked,
            end: simulated::End::Answered { returned, index: Index::ZERO, answer: FITS.into() },
        }
    });
    search(&operations.collect::<Vec<_>>(), &model, &[model.initial()], 10_000_000)
}

/// The answer of the model if an operation has ended as it would have.
const FITS: &str = "fits";

/// etcd's keys and leases. The input of an operation is its position in the list. Of reads of the
/// past and of compactions, the model checks nothing but the revision.
struct StoreModel(Vec<Operation>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Store {
    revision: i64,
    /// Each key with its lease.
    keys: BTreeMap<String, (KeyValue, i64)>,
}

impl Model for StoreModel {
    type State = Store;

    fn initial(&self) -> Store {
        Store { revision: 1, keys: BTreeMap::new() }
    }

    fn write(&self, store: &mut Store, number: &[u8]) -> Bytes {
        let Operation { request, end, .. } =
            &self.0[usize::from_le_bytes(number.try_into().unwrap())];
        let (keys, response) = (store.keys.clone(), store.answer(request));
        store.revision += i64::from(store.keys != keys);
        let is_past = matches!(request, Request::Range(_, at) if (1..store.revision).contains(at));
        let fits = match end {
            End::Answered(revision, seen) => {
                *revision == store.revision && (is_past || *seen == response)
            }
            End::Persisted(revision) => *revision == store.revision,
            End::Failed(_) | End::Refused(_) => false,
        };
        if fits { FITS.into() } else { Bytes::new() }
    }

    fn read(&self, _: &Store, _: &[u8]) -> Bytes {
        unreachable!("reads are passed as writes that change nothing")
    }
}

impl Store {
    fn answer(&mut self, request: &Request) -> Response {
        match request {
            Request::Range(keys, _) => return Response::Range(self.get(keys)),
            Request::Txn { guard, success, failure } => {
                let modified = |key| self.keys.get(key).map_or(0, |(found, _)| found.modified);
                let holds = guard.as_ref().is_none_or(|(key, at)| modified(key) == *at);
                let steps = if holds { success } else { failure };
                return Response::Txn(holds, steps.iter().map(|step| self.take(step)).collect());
            }
            Request::Revoke(id) => self.keys.retain(|_, (_, lease)| lease != id),
            Request::Grant(_) | Request::Compact(_) => {}
        }
        Response::Done
    }

    fn take(&mut self, step: &Step) -> StepResult {
        match step.clone() {
            Step::Get(keys) => StepResult::Get(self.get(&keys)),
            Step::Delete(key) => StepResult::Delete(self.keys.remove(&key).is_some().into()),
            Step::Put(key, value, lease) => {
                let version = self.keys.get(&key).map_or(0, |(found, _)| found.version) + 1;
                let put =
                    KeyValue { key: key.clone(), value, modified: self.revision + 1, version };
                self.keys.insert(key, (put, lease));
                StepResult::Put
            }
        }
    }

    fn get(&self, Keys { start, end, limit }: &Keys) -> Found {
        let is_asked = |key: &&KeyValue| key.key == *start || (start..end).contains(&&key.key);
        let all = self.keys.values().map(|(key, _)| key).filter(is_asked);
        let most = usize::try_from(*limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        Found(all.clone().take(most).cloned().collect(), all.count().try_into().unwrap())
    }
}
