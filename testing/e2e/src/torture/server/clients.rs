//! The clients whose calls are judged. Each call goes to a random member, whether it is well or
//! not.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_api::etcdserverpb::watch_request::RequestUnion;
use raft_api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest};
use raft_api::tonic::Status;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::calls::{LEASE_TIME, key_value};
use super::{PREFIX, Server, all_keys};
use crate::disk::Random;
use crate::torture::history::{Found, Keys, Request, Response, Step, Watch, WatchResponse};
use crate::torture::stage::linger;
use crate::{Client, Watching};

/// The number of keys that all clients share. With so few, most transactions meet another.
const KEYS: usize = 6;

/// A compaction keeps at least this many revisions, so that most reads of the past are answered.
const KEPT_REVISIONS: i64 = 100;

pub(super) fn start(server: &Arc<Server>, tasks: &mut JoinSet<()>) {
    for client in 0..12 {
        let (server, mut random) = (Arc::clone(server), server.stage.random(10 + client));
        tasks.spawn(async move {
            while !server.stage.is_over() {
                match client {
                    0 => server.compact(&mut random).await,
                    1..=2 => server.use_lease(&mut random, &format!("k/lease{client}")).await,
                    3..=5 => _ = server.watch(&mut random).await,
                    _ => server.use_keys(&mut random).await,
                }
                linger(&mut random, 50).await;
            }
        });
    }
}

fn key(random: &mut Random) -> String {
    format!("k/{}", random.below(KEYS))
}

impl Server {
    async fn ask(&self, random: &mut Random, request: Request) -> Option<Response> {
        let answer = self.call(random.below(self.stage.size), request).await;
        answer.ok().map(|(_, response)| response)
    }

    /// A revision up to `back` before the newest that a client has seen.
    fn recent(&self, random: &mut Random, back: usize) -> i64 {
        (self.revision() - (random.below(back) as u64).cast_signed()).max(1)
    }

    async fn use_keys(&self, random: &mut Random) {
        let (one, other) = (key(random), format!("k/{}", KEYS + random.below(2)));
        let put = |key: &str| Step::Put(key.to_owned(), self.value(), 0);
        let some = Keys { limit: [0, 3][random.below(2)], ..all_keys() };
        let request = match random.below(20) {
            0..=4 => Request::Range(Keys::one(&one), 0),
            5..=6 => Request::Range(some, 0),
            7 => Request::Range(some, self.recent(random, 150)),
            8 => Request::steps(vec![Step::Get(Keys::one(&one)), Step::Get(some)]),
            9..=10 => Request::steps(vec![put(&one), put(&other), Step::Get(some)]),
            11..=12 => Request::steps(vec![Step::Delete(one), put(&other)]),
            13..=15 => {
                let read = self.ask(random, Request::Range(Keys::one(&one), 0)).await;
                let Some(Response::Range(Found(keys, _))) = read else { return };
                let guard = Some((one.clone(), keys.first().map_or(0, |key| key.modified)));
                let failure = vec![Step::Get(Keys::one(&one))];
                Request::Txn { guard, success: vec![put(&one)], failure }
            }
            // Each deletion has a key of its own, by which it is found in the log.
            16 if random.chance(20) => {
                let own = format!("k/once{}", self.unique());
                self.ask(random, self.put(&own)).await;
                Request::steps(vec![Step::Delete(own)])
            }
            _ => self.put(&one),
        };
        self.ask(random, request).await;
    }

    async fn compact(&self, random: &mut Random) {
        linger(random, 4_000).await;
        let revision = self.recent(random, 100) - KEPT_REVISIONS;
        if revision > self.compacted.fetch_max(revision, Ordering::Relaxed) {
            self.ask(random, Request::Compact(revision)).await;
        }
    }

    /// Grants a lease with a key and renews it a few times. Then it is revoked, or left to expire.
    async fn use_lease(&self, random: &mut Random, prefix: &str) {
        let (id, journal) = (self.unique(), &self.stage.journal);
        self.expiries().insert(id, journal.now() + LEASE_TIME);
        if self.ask(random, Request::Grant(id)).await.is_none() {
            return;
        }
        for _ in 0..=random.below(2) {
            let put = Step::Put(format!("{prefix}-{}", random.below(4)), self.value(), id);
            self.ask(random, Request::steps(vec![put])).await;
        }
        for _ in 0..random.below(3) {
            linger(random, 1_500).await;
            let (root, sent) = (&self.root[random.below(self.stage.size)], journal.now());
            let renewed = root.call(|client| async move { client.keep_alive(id).await }).await;
            match renewed {
                Ok(1..) => _ = self.expiries().insert(id, sent + LEASE_TIME),
                Ok(_) if self.must_be_alive(id) => {
                    journal.violation(format!("lease {id} had ended early when it was renewed"));
                }
                Ok(_) | Err(_) => {}
            }
        }
        linger(random, 500).await;
        if random.chance(40) {
            self.ask(random, Request::Revoke(id)).await;
        }
    }

    /// Watches for some seconds, from now, from the past, or from a revision yet to come.
    async fn watch(&self, random: &mut Random) -> Result<(), Status> {
        let is_prefix = random.chance(70);
        let key = if is_prefix { PREFIX[0].to_owned() } else { key(random) };
        let revision = if random.chance(20) { 0 } else { self.recent(random, 150) + 10 };
        let mut watch = Watch { key, is_prefix, revision, responses: Vec::new() };
        let mut stream = self.open(random.below(self.stage.size), &mut watch).await?;
        let length = Duration::from_millis(random.below(5_000) as u64);
        _ = timeout(length, receive(&mut stream, random, &mut watch)).await;
        self.stage.journal.record().histories[0].watches.push(watch);
        Ok(())
    }

    /// Creates a watch. One from now on gets the revision that its creation implies, so that the
    /// judge misses its first event too.
    async fn open(&self, member: usize, watch: &mut Watch) -> Result<Watching, Status> {
        let create = WatchCreateRequest {
            key: watch.key.clone().into(),
            range_end: if watch.is_prefix { PREFIX[1] } else { "" }.into(),
            start_revision: watch.revision,
            prev_kv: true,
            ..Default::default()
        };
        let open = |client: Client| async move {
            let mut stream = client.watch().await?;
            stream.send(RequestUnion::CreateRequest(create));
            let created = stream.next().await?;
            if created.canceled {
                return Err(Status::aborted(created.cancel_reason));
            }
            Ok((stream, created.header.unwrap_or_default().revision))
        };
        let (stream, now) = self.root[member].call(open).await?;
        watch.revision = if watch.revision == 0 { now + 1 } else { watch.revision };
        Ok(stream)
    }

    /// Succeeds if a member takes a write, and a watch there gets from the past to that write. The
    /// judge would accept watches that never get anything.
    pub(super) async fn write_and_watch(&self, member: usize) -> Result<(), Status> {
        let (key, revision) = (PREFIX[0].to_owned(), (self.revision() - KEPT_REVISIONS / 2).max(1));
        let mut watch = Watch { key, is_prefix: true, revision, responses: Vec::new() };
        let mut stream = self.open(member, &mut watch).await?;
        let (written, _) = self.call(member, self.put("k/last")).await?;
        let last = |watch: &Watch| Some(watch.responses.last()?.events.last()?.0.modified);
        while last(&watch) < Some(written) {
            watch.responses.push(next(&mut stream).await?);
        }
        self.stage.journal.record().histories[0].watches.push(watch);
        Ok(())
    }
}

/// Records responses until the watch ends, and asks for its progress now and then.
async fn receive(stream: &mut Watching, random: &mut Random, watch: &mut Watch) {
    while let Ok(response) = next(stream).await {
        watch.responses.push(response);
        if random.chance(10) {
            stream.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
    }
}

async fn next(stream: &mut Watching) -> Result<WatchResponse, Status> {
    let response = stream.next().await?;
    if response.canceled {
        return Err(Status::aborted(response.cancel_reason));
    }
    let events = response.events.iter().map(|event| {
        let after = key_value(&event.kv.clone().unwrap_or_default());
        (after, event.prev_kv.as_ref().map(key_value))
    });
    let revision = response.header.unwrap_or_default().revision;
    Ok(WatchResponse { revision, events: events.collect() })
}
