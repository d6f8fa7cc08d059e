//! The requests of clients and their answers, as far as etcd's model describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

/// All that clients did to one store, and what its log says of it.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The operations, in the order in which they ended.
    pub operations: Vec<Operation>,
    /// The watches.
    pub watches: Vec<Watch>,
    /// The requests that the log has applied, in its order.
    pub persisted: Vec<Persisted>,
}

/// A request with its outcome.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The process that was asked.
    pub member: usize,
    /// What it was asked.
    pub request: Request,
    /// When the request was sent and when it ended, since the start of the run.
    pub span: [Duration; 2],
    /// How it ended.
    pub end: End,
}

/// A request. No two writes of a history are equal, so each is recognised in the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Request {
    /// Reads keys at a revision, or at the newest if that is zero.
    Range(Keys, i64),
    /// A transaction. A put or a deletion is one with a single step.
    Txn {
        /// A key and the revision at which it must have been modified last.
        guard: Option<(String, i64)>,
        /// The steps if the guard holds or there is none.
        success: Vec<Step>,
        /// The steps otherwise.
        failure: Vec<Step>,
    },
    /// Grants the lease with this id.
    Grant(i64),
    /// Ends the lease with this id.
    Revoke(i64),
    /// Compacts up to this revision.
    Compact(i64),
}

/// A step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Reads keys.
    Get(Keys),
    /// Writes a value to a key, with a lease unless that is zero.
    Put(String, String, i64),
    /// Deletes a key.
    Delete(String),
}

/// One key if `end` is empty, otherwise a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys {
    /// The first key.
    pub start: String,
    /// The key after the last.
    pub end: String,
    /// The most keys to return, or zero for all.
    pub limit: i64,
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// It was answered at this revision.
    Answered(i64, Response),
    /// The client got this error, or none in time.
    Failed(String),
    /// The client got this error, which says that the request was not applied.
    Refused(String),
    /// The client got no answer, but the log has the request. The store had this revision after it.
    Persisted(i64),
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The keys of a range.
    Range(Found),
    /// Whether the guard of a transaction held, and the result of each step.
    Txn(bool, Vec<StepResult>),
    /// The answer to any other request.
    Done,
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepResult {
    /// The keys that were read.
    Get(Found),
    /// A key was written.
    Put,
    /// This many keys were deleted.
    Delete(i64),
}

/// The keys that a read has returned, and their number without its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found(pub Vec<KeyValue>, pub i64);

/// A key as it was at some revision.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyValue {
    /// The key.
    pub key: String,
    /// Its value.
    pub value: String,
    /// The revision of its last change.
    pub modified: i64,
    /// The number of its changes since it was created; zero after its deletion.
    pub version: i64,
}

/// A watch, from its creation until its client or its member ended it.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The key, or the prefix of the keys.
    pub key: String,
    /// Whether it is a prefix.
    pub is_prefix: bool,
    /// The first revision, or zero for the next one.
    pub revision: i64,
    /// The responses. One without events reports the progress.
    pub responses: Vec<WatchResponse>,
}

/// A response to a watch.
#[derive(Clone, Debug)]
pub struct WatchResponse {
    /// The revision in its header.
    pub revision: i64,
    /// Each key after its change, and before it.
    pub events: Vec<(KeyValue, Option<KeyValue>)>,
}

/// A request that the log has applied.
#[derive(Clone, Debug)]
pub struct Persisted {
    /// The request. The expiry of a lease is a `Revoke`.
    pub request: Request,
    /// The revision of the store after it.
    pub revision: i64,
    /// For the expiry of a lease, the earliest time at which its client has to expect it.
    pub expires_at: Option<Duration>,
}

impl Request {
    /// A transaction without a guard.
    pub fn steps(success: Vec<Step>) -> Self {
        Self::Txn { guard: None, success, failure: Vec::new() }
    }

    /// A put without a lease.
    pub fn put(key: &str, value: impl Display) -> Self {
        Self::steps(vec![Step::Put(key.to_owned(), format!("{value}"), 0)])
    }
}

impl Keys {
    /// One key.
    pub fn one(key: &str) -> Self {
        Self { start: key.to_owned(), ..Self::default() }
    }
}

impl History {
    /// The operations that a linearization has to explain, in the order of their calls.
    ///
    /// A request that failed is left out unless the log has it. Then it took effect before the next
    /// request of the log that was answered. The expiry of a lease is an operation that begins when
    /// its time is up, so a lease that ends early leaves no linearization.
    pub fn decided(&self) -> Vec<Operation> {
        let is_answered = |operation: &&Operation| matches!(operation.end, End::Answered(..));
        let mut decided: Vec<Operation> =
            self.operations.iter().filter(is_answered).cloned().collect();
        let answers = decided.len();
        let asked: BTreeMap<_, _> = self.operations.iter().map(|it| (&it.request, it)).collect();
        let mut before = self.operations.iter().map(|it| it.span[1]).max().unwrap_or_default();
        for Persisted { request, revision, expires_at } in self.persisted.iter().rev() {
            let (member, call) = match (expires_at, asked.get(request)) {
                (Some(at), _) => (0, *at),
                (None, Some(operation)) if is_answered(operation) => {
                    before = before.min(operation.span[1]);
                    continue;
                }
                (None, Some(operation)) => (operation.member, operation.span[0]),
                (None, None) => continue,
            };
            let span = [call, before.max(call + Duration::from_nanos(1))];
            let (request, end) = (request.clone(), End::Persisted(*revision));
            decided.push(Operation { member, request, span, end });
        }
        let (answered, unanswered) = decided.split_at_mut(answers);
        narrow(unanswered.iter_mut().rev(), answered);
        decided.sort_by_key(|operation| operation.span);
        decided
    }

    /// The requests that the log must not have: those that it has twice, and those that were
    /// refused. A linearization would explain both as requests of unknown outcome.
    pub fn wrongly_persisted(&self) -> Vec<String> {
        let asked: BTreeMap<_, _> =
            self.operations.iter().map(|it| (&it.request, &it.end)).collect();
        let mut seen = BTreeSet::new();
        let requests = self.persisted.iter().filter(|it| it.expires_at.is_none());
        let wrong = requests.filter_map(|Persisted { request, .. }| match asked.get(request) {
            _ if !seen.insert(request) => Some(format!("{request:?} was applied twice")),
            Some(End::Refused(error)) => {
                Some(format!("{request:?} was applied in spite of {error:?}"))
            }
            Some(_) => None,
            None => Some(format!("{request:?} was applied, but no client with rights sent it")),
        });
        wrong.collect()
    }

    /// The number of events that watches have received.
    pub fn watch_events(&self) -> usize {
        self.watches.iter().flat_map(|watch| &watch.responses).map(|it| it.events.len()).sum()
    }
}

/// Lets the requests without an answer begin in the order of the log, and after each call that saw
/// an earlier revision. A shorter span allows no further linearization. Without this, the judge
/// tries all orders of the dozens of requests that time out on a slow disk, and runs out of time.
fn narrow<'a>(unanswered: impl Iterator<Item = &'a mut Operation>, answered: &[Operation]) {
    let (mut after, moment) = (Duration::ZERO, Duration::from_nanos(1));
    for operation in unanswered {
        let End::Persisted(revision) = operation.end else { continue };
        let is_earlier =
            |it: &&Operation| matches!(it.end, End::Answered(seen @ 1.., _) if seen < revision);
        after = answered.iter().filter(is_earlier).map(|it| it.span[0]).fold(after, Duration::max);
        let [call, end] = operation.span;
        after = (after + moment).clamp(call, end.saturating_sub(moment));
        operation.span[0] = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(request: &Request, span: [u64; 2], end: End) -> Operation {
        Operation { member: 0, request: request.clone(), span: span.map(Duration::from_secs), end }
    }

    #[test]
    fn the_log_decides_which_failed_writes_count_and_until_when() {
        let [lost, late, answered] = ["lost", "late", "answered"].map(|it| Request::put("k", it));
        let failed = End::Failed("timeout".to_owned());
        let operations = vec![
            operation(&lost, [1, 2], failed.clone()),
            operation(&late, [2, 3], failed),
            operation(&answered, [5, 6], End::Answered(3, Response::Done)),
            operation(&Request::Grant(1), [8, 9], End::Answered(3, Response::Done)),
        ];
        let persisted = [(late.clone(), 2), (answered, 3)].map(|(request, revision)| Persisted {
            request,
            revision,
            expires_at: None,
        });
        let decided =
            History { operations, persisted: persisted.into(), watches: Vec::new() }.decided();
        assert_eq!(decided.len(), 3);
        assert_eq!((&decided[0].request, &decided[0].end), (&late, &End::Persisted(2)));
        assert_eq!(decided[0].span, [2, 6].map(Duration::from_secs));
    }

    #[test]
    fn failed_writes_begin_in_the_order_of_the_log_after_a_read_that_missed_them() {
        let [first, second] = ["first", "second"].map(|it| Request::put("k", it));
        let (read, failed) = (Request::Range(Keys::one("k"), 0), End::Failed("timeout".to_owned()));
        let operations = vec![
            operation(&second, [1, 3], failed.clone()),
            operation(&first, [2, 3], failed),
            operation(&read, [5, 6], End::Answered(1, Response::Done)),
        ];
        let persisted = [(first.clone(), 2), (second.clone(), 3)]
            .map(|(request, revision)| Persisted { request, revision, expires_at: None });
        let history = History { operations, persisted: persisted.into(), watches: Vec::new() };
        let order: Vec<_> = history.decided().into_iter().map(|it| it.request).collect();
        assert_eq!(order, [read, first, second]);
    }

    #[test]
    fn a_write_that_was_refused_or_applied_twice_or_never_sent_is_reported() {
        let [twice, refused, unsent] =
            ["twice", "refused", "unsent"].map(|it| Request::put("k", it));
        let operations = vec![
            operation(&twice, [1, 2], End::Failed("timeout".to_owned())),
            operation(&refused, [2, 3], End::Refused("no leader".to_owned())),
        ];
        let persisted = [twice.clone(), twice, refused, unsent].map(|request| Persisted {
            request,
            revision: 0,
            expires_at: None,
        });
        let history = History { operations, persisted: persisted.into(), watches: Vec::new() };
        assert_eq!(history.wrongly_persisted().len(), 3, "{:?}", history.wrongly_persisted());
    }
}
