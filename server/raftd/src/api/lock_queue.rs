//! The queue of clients that wait for a name, which locks and elections share.
//!
//! Each waiting client has a key under the name, attached to its lease. The client with the oldest
//! key is first; each other one waits for the key right before its own, so a deleted key wakes one
//! client. Client libraries of etcd use the same keys themselves, so all wait in one queue.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raft_api::etcdserverpb::lease_server::Lease as _;
use raft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_api::etcdserverpb::request_op::Request as Op;
use raft_api::etcdserverpb::response_op::Response as Answer;
use raft_api::mvccpb::KeyValue;
use raft_api::tonic::{Code, Request, Status};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at, sleep};

use super::Api;
use super::call::Origin;
use crate::auth::{Caller, audit};
use crate::shutdown::asked_to_stop;
use crate::store::proposer::partly_applied;
use crate::store::watchers::Keys;

/// How often a waiting client holds its name and value: in keys, ranges and their answers.
const COPIES: u64 = 5;

/// A client with a key in the queue. Dropping it deletes the key, unless that is kept.
pub(super) struct Waiter {
    api: Api,
    origin: Origin,
    name: Bytes,
    lease: i64,
    /// Whether this member created the lease and renews it, because the client does not know it
    /// yet.
    is_lent: bool,
    key: Bytes,
    /// The revision that created the key.
    created: i64,
    /// The revision of the last change that this call made. If there is another one, a later
    /// request relies on the key.
    modified: i64,
    /// Whether the key stays when this call ends.
    is_kept: bool,
}

/// Proof that a client is first.
pub(super) struct First {
    pub(super) key: Bytes,
    pub(super) created: i64,
    pub(super) lease: i64,
    /// The revision of the store at which the client was found to be first.
    pub(super) revision: i64,
}

impl Waiter {
    /// Joins the queue for a name. A client that already has a key keeps its place. Without a
    /// lease, one of 60 s is created, whose time starts when the wait is over.
    pub(super) async fn join(
        api: &Api,
        origin: Origin,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<Self, Status> {
        origin.reserve(COPIES * (name.len() + value.len()) as u64)?;
        let from = origin.from;
        let joining = Self::join_now(api.clone(), origin, name, lease, value);
        // The task finishes even if the client disconnects, so that no key is left over.
        tokio::spawn(on_behalf_of(from, joining)).await.map_err(|_| EtcdError::Stopped)?
    }

    async fn join_now(
        api: Api,
        origin: Origin,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<Self, Status> {
        let is_lent = lease == 0;
        let lease = if is_lent {
            let grant = pb::LeaseGrantRequest { ttl: LENT_SECONDS, id: 0 };
            api.lease_grant(with(origin.caller.as_ref(), grant)).await?.into_inner().id
        } else {
            lease
        };
        let key = key_of(&name, lease);
        let put = pb::PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let own = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let ops = [
            Op::RequestPut(put.clone()),
            Op::RequestRange(own),
            // A value of another client that cannot be read would leave this key behind.
            Op::RequestRange(pb::RangeRequest { keys_only: true, ..waiting_keys(&name) }),
        ];
        let is_new = created_at(&key, 0);
        let mut done = api.execute(&origin, Some(is_new), ops.clone()).await?;
        // The client has a key already. Only one that is first with this value can rely on it as it
        // is: another call that still waits deletes its key when it ends.
        if !done.succeeded && !done.is_first(&put) {
            done = api.execute(&origin, None, ops).await?;
        }
        let own = done.found.first().map(|own| (own.create_revision, own.mod_revision));
        let (created, modified) = own.unwrap_or((done.revision, done.revision));
        // A client that was first before the request stays first, even if the request fails.
        let was_there = !done.succeeded || created < modified;
        let is_kept = was_there && done.found.last().is_some_and(|first| first.key == key);
        Ok(Self { api, origin, name, lease, is_lent, key, created, modified, is_kept })
    }

    /// Waits until this client is the first, and leaves the key to it. Returns `None` if the key
    /// was deleted meanwhile.
    pub(super) async fn wait(mut self) -> Result<Option<First>, Status> {
        // The key was written, and its deletion below needs a leader, too.
        let waited = self.wait_for_turn().await.map_err(|status| {
            if status.code() == Code::Unavailable { partly_applied(status) } else { status }
        });
        if let Ok(Some(_)) = waited {
            self.is_kept = true;
        } else if !self.is_kept {
            // The key is deleted before the client gets the error and before this member stops. The
            // task finishes even if the client disconnects.
            self.is_kept = true;
            _ = tokio::spawn(self.withdraw()).await;
        }
        waited
    }

    async fn wait_for_turn(&mut self) -> Result<Option<First>, Status> {
        let member = Arc::clone(&self.api.0);
        let mut stopping = member.stopping.subscribe();
        let mut renewals = interval_at(Instant::now() + RENEWAL_INTERVAL, RENEWAL_INTERVAL);
        loop {
            let (revision, before) = match self.find_position().await? {
                Position::Gone => return Ok(None),
                Position::First(revision) => {
                    let (key, created, lease) = (self.key.clone(), self.created, self.lease);
                    if self.is_lent {
                        self.renew().await;
                    }
                    return Ok(Some(First { key, created, lease, revision }));
                }
                Position::Behind(revision, before) => (revision, Keys::one(before)),
            };
            let own = Keys::one(self.key.clone());
            let mut changed = pin!(async {
                tokio::select! {
                    () = member.watchers.wait(&before, revision) => (),
                    () = member.watchers.wait(&own, revision) => (),
                }
            });
            loop {
                tokio::select! {
                    () = changed.as_mut() => break,
                    _ = renewals.tick(), if self.is_lent => self.renew().await,
                    () = asked_to_stop(&mut stopping) => return Err(EtcdError::Stopped.into()),
                }
            }
        }
    }

    /// Finds the key right before this client's.
    async fn find_position(&mut self) -> Result<Position, Status> {
        let before = pb::RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: self.created - 1,
            keys_only: true,
            ..waiting_keys(&self.name)
        };
        let own = pb::RangeRequest { key: self.key.clone(), keys_only: true, ..Default::default() };
        let ops = [Op::RequestRange(own), Op::RequestRange(before)];
        let Done { revision, found, .. } = self.api.execute(&self.origin, None, ops).await?;
        let (own, before): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|kv| kv.create_revision == self.created);
        let Some(own) = own.first() else { return Ok(Position::Gone) };
        if let Some(before) = before.into_iter().next() {
            return Ok(Position::Behind(revision, before.key));
        }
        if own.mod_revision != self.modified && !self.is_kept {
            // Another call of the same client waits with this key, and would delete it when it
            // ends.
            return self.claim().await;
        }
        Ok(Position::First(revision))
    }

    /// Modifies the key, so that no other call of the same client deletes it when it ends.
    async fn claim(&self) -> Result<Position, Status> {
        let (ignore_value, ignore_lease) = (true, true);
        let key = self.key.clone();
        let put = pb::PutRequest { key, ignore_value, ignore_lease, ..Default::default() };
        let same = created_at(&self.key, self.created);
        let done = self.api.execute(&self.origin, Some(same), [Op::RequestPut(put)]).await?;
        Ok(if done.succeeded { Position::First(done.revision) } else { Position::Gone })
    }

    /// Renews a lease that the client does not know. Errors are ignored: an expired lease shows as
    /// a deleted key, and after other errors there are two more tries before the lease ends.
    async fn renew(&self) {
        _ = self.api.clone().keep_alive(self.origin.clone(), self.lease).await;
    }

    /// Deletes the key, unless a later request relies on it.
    fn withdraw(&mut self) -> impl Future<Output = ()> + Send + 'static {
        // No limit of the connection may keep the key in the queue.
        let (api, origin, key) = (
            self.api.clone(),
            Origin { reservation: None, ..self.origin.clone() },
            self.key.clone(),
        );
        let same = pb::Compare {
            key: key.clone(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(self.modified)),
            ..Default::default()
        };
        on_behalf_of(origin.from, async move {
            let delete =
                Op::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() });
            // The lease outlives an overload, so a refused deletion would leave a lock that nobody
            // holds. After any other failure, the key ends with its lease.
            let attempt = || api.execute(&origin, Some(same.clone()), [delete.clone()]);
            retry_while_overloaded(api.0.config.heartbeat_interval, &api.0.stopping, attempt).await;
        })
    }
}

/// Retries a request for as long as an overload refuses it, unless the member is stopping.
async fn retry_while_overloaded<T, F: Future<Output = Result<T, Status>>>(
    pause: Duration,
    stopping: &watch::Sender<bool>,
    mut attempt: impl FnMut() -> F,
) {
    while let Err(status) = attempt().await
        && EtcdError::from_status(&status) == Some(EtcdError::TooManyRequests)
        && !*stopping.borrow()
    {
        sleep(pause).await;
    }
}

/// Runs work outside of its call, so that its audit lines have the address of the client.
async fn on_behalf_of<T>(from: Option<std::net::SocketAddr>, work: impl Future<Output = T>) -> T {
    match from {
        Some(from) => audit::CLIENT.scope(from, work).await,
        None => work.await,
    }
}

/// The position of a client in the queue.
enum Position {
    /// The client's key no longer exists.
    Gone,
    /// The client is first at this revision.
    First(i64),
    /// At this revision, the client waits behind this key.
    Behind(i64, Bytes),
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if !self.is_kept
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(self.withdraw());
        }
    }
}

/// The key of a lease in the queue, with the number formatted as in Go.
fn key_of(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// The condition that a key was created at this revision.
pub(super) fn created_at(key: &Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

/// The result of a transaction.
pub(super) struct Done {
    pub(super) revision: i64,
    /// Whether its condition was met.
    pub(super) succeeded: bool,
    /// What its ranges found, one after the other.
    pub(super) found: Vec<KeyValue>,
}

impl Done {
    /// Whether the key of this put has its value already, and is the first of its name.
    fn is_first(&self, put: &pb::PutRequest) -> bool {
        let [own, first] = &self.found[..] else { return false };
        (&own.key, &own.value, &first.key) == (&put.key, &put.value, &put.key)
    }
}

impl Api {
    /// Executes operations in one transaction for the caller, if a condition is met; otherwise only
    /// those that read.
    pub(super) async fn execute<const N: usize>(
        &self,
        origin: &Origin,
        condition: Option<pb::Compare>,
        ops: [Op; N],
    ) -> Result<Done, Status> {
        let compare = condition.into_iter().collect();
        let success = ops.map(|op| pb::RequestOp { request: Some(op) }).to_vec();
        let is_read = |op: &&pb::RequestOp| matches!(op.request, Some(Op::RequestRange(_)));
        let failure = success.iter().filter(is_read).cloned().collect();
        let txn = pb::TxnRequest { compare, success, failure };
        // The memory of the answer is free again before the call ends.
        let reservation = origin.reservation.as_ref().map(|reservation| reservation.another());
        let origin = Origin { reservation, ..origin.clone() };
        let message = Box::pin(self.run_txn(&origin, &txn)).await?;
        let answer: pb::TxnResponse = self.decode(origin, message).await?;
        let revision = answer.header.unwrap_or_default().revision;
        let ranges = answer.responses.into_iter().filter_map(|op| match op.response? {
            Answer::ResponseRange(range) => Some(range.kvs),
            Answer::ResponsePut(_) | Answer::ResponseDeleteRange(_) | Answer::ResponseTxn(_) => {
                None
            }
        });
        Ok(Done { revision, succeeded: answer.succeeded, found: ranges.flatten().collect() })
    }
}

/// Converts the error of a lock or an election. In etcd these services are clients of the others
/// and pass on only the text of an error. `Unavailable` keeps its code, because clients retry after
/// it.
pub(super) fn refused(status: Status) -> Status {
    if status.code() == Code::Unavailable { status } else { Status::unknown(status.message()) }
}

/// A request with its caller.
pub(super) fn with<T>(caller: Option<&Caller>, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(caller) = caller {
        request.extensions_mut().insert(caller.clone());
    }
    request
}

/// The keys of all clients that wait for a name, the oldest first.
pub(super) fn waiting_keys(name: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest {
        key: [name, b"/"].concat().into(),
        // `0` is the character after `/`.
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

/// Time to live of the lease for clients without one, in seconds, as in etcd.
const LENT_SECONDS: i64 = 60;

/// Time between two renewals of that lease while its client waits.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients in Go write the number of a lease with its sign.
    #[test]
    fn keys_are_those_of_client_libraries() {
        assert_eq!(key_of(b"m", 0x2b), "m/2b");
        assert_eq!(key_of(b"", -5), "/-5");
    }

    /// Counts the attempts of a withdrawal that gets these errors before it succeeds.
    async fn count_attempts(errors: &[EtcdError], stopping: &watch::Sender<bool>) -> usize {
        let mut count = 0;
        let attempt = || {
            let error = errors.get(count).copied();
            count += 1;
            std::future::ready(error.map_or(Ok(()), |error| Err(Status::from(error))))
        };
        retry_while_overloaded(Duration::from_millis(100), stopping, attempt).await;
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_withdrawal_is_retried_only_while_an_overload_refuses_it() {
        let (busy, stopping) = (EtcdError::TooManyRequests, watch::Sender::new(false));
        assert_eq!(count_attempts(&[busy, busy], &stopping).await, 3);
        assert_eq!(count_attempts(&[busy, EtcdError::NoLeader], &stopping).await, 2);
        stopping.send_replace(true);
        assert_eq!(count_attempts(&[busy, busy], &stopping).await, 1);
    }
}
