//! The well-behaved clients of each member: the holder of a lease, health checks and an operator.

use std::fmt::Display;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use raft_api::etcdserverpb as pb;
use raft_api::tonic::Status;
use tokio::time::{Instant, timeout, timeout_at};

use super::report::End;
use super::{MEMBERS, Run, signed, unsigned};
use crate::torture::server::PASSWORD;
use crate::torture::stage::pass;
use crate::{Client, TIMEOUT, eventually, http};

const LEASE_TIME: Duration = Duration::from_secs(5);

/// The time between two calls of a client.
const PACE: Duration = Duration::from_millis(500);

/// A login costs a member much more than the other calls, so it happens only in each such round.
const LOGIN_ROUNDS: usize = 20;

pub(super) async fn take_lease(run: &Run, member: usize) -> Result<(), Status> {
    let (client, (lease, key)) = (run.root(member), lease_of(member));
    let ttl = LEASE_TIME.as_secs().cast_signed();
    client.lease_grant(pb::LeaseGrantRequest { ttl, id: lease }).await?;
    client.put(pb::PutRequest { key: key.into(), lease, ..Default::default() }).await.map(drop)
}

/// The lease and the key of the client of a member.
fn lease_of(member: usize) -> (i64, String) {
    (signed(member + 1), format!("bystander/{member}"))
}

pub(super) async fn run(run: &Run) {
    let clients = |member| async move {
        tokio::join!(
            keep_lease(run, member),
            check_health(run, member, "/livez"),
            check_health(run, member, "/readyz"),
            follow_status(run, member),
            log_in(run, member),
        )
    };
    join_all((0..MEMBERS).map(clients)).await;
}

async fn keep_lease(run: &Run, member: usize) {
    let (client, (lease, key), name) = (run.root(member), lease_of(member), member + 1);
    let mut renewed = Instant::now();
    while !run.is_over() {
        let mut renewal = pin!(async {
            loop {
                pass(PACE).await;
                let ttl = timed(run, "renewal", client.keep_alive(lease)).await;
                if ttl.is_some() || run.is_over() {
                    return ttl;
                }
            }
        });
        let in_time = timeout_at(renewed + LEASE_TIME, &mut renewal).await.ok();
        if renewed.elapsed() >= LEASE_TIME {
            run.violation(&format!("n{name} has answered no renewal for {LEASE_TIME:?}"));
        }
        let ttl = if let Some(ttl) = in_time { ttl } else { renewal.await };
        run.report().note_gap(renewed.elapsed());
        renewed = Instant::now();
        if ttl.is_some_and(|ttl| ttl <= 0) {
            return run.violation(&format!("the client of n{name} lost its lease"));
        }
    }
    if eventually("the key of the lease is read", || client.read(&key)).await.is_none() {
        run.violation(&format!("the client of n{name} lost its key"));
    }
}

async fn check_health(run: &Run, member: usize, path: &'static str) {
    while !run.is_over() {
        let check = async {
            let answer = http(run.ports[member], "GET", path).await;
            let status = answer.map_err(|error| error.to_string())?.status;
            (status == 200).then_some(()).ok_or_else(|| format!("status {status}"))
        };
        timed(run, path, check).await;
        pass(PACE).await;
    }
}

/// Follows the term, the revision and the size of a member.
async fn follow_status(run: &Run, member: usize) {
    let root = run.root(member);
    let ask = || root.status(pb::StatusRequest {});
    while !run.is_over() {
        if let Some(status) = timed(run, "status", ask()).await {
            note_status(run, &status);
        }
        pass(PACE).await;
    }
    note_status(run, &eventually("each member tells its last term", ask).await);
}

fn note_status(run: &Run, status: &pb::StatusResponse) {
    run.revision.fetch_max(status.header.unwrap_or_default().revision, Ordering::Relaxed);
    let mut report = run.report();
    report.database_bytes_max = report.database_bytes_max.max(unsigned(status.db_size));
    let (old, new) = (report.term, status.raft_term);
    report.term = old.max(new);
    drop(report);
    if new > old {
        run.violation(&format!("an election has changed the term from {old} to {new}"));
    }
}

async fn log_in(run: &Run, member: usize) {
    let client = Client::new(&run.url(member));
    for round in (0..LOGIN_ROUNDS).cycle().take_while(|_| !run.is_over()) {
        if round == member {
            timed(run, "login of root", client.as_user("root", PASSWORD)).await;
        }
        pass(PACE).await;
    }
}

/// Makes a call, and records its time and its error.
async fn timed<T, E: Display>(
    run: &Run,
    name: &'static str,
    call: impl Future<Output = Result<T, E>>,
) -> Option<T> {
    let began = Instant::now();
    let answer = timeout(TIMEOUT, call).await.map(|it| it.map_err(|error| error.to_string()));
    let end = answer.as_ref().map_or(End::Abandoned, |answer| {
        answer.as_ref().map_or_else(|text| End::Refused(text.clone()), |_| End::Answered)
    });
    run.report().bystanders.entry(name).or_default().add(end, began.elapsed());
    answer.ok()?.ok()
}
