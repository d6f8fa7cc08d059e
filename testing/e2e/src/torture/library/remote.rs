//! Clients that are no members raise counters, and consumers keep copies of the states.
//!
//! * A counter has each number that was answered once, at the place that its answer named, and none
//!   that was reported as not applied.
//! * A copy gets nothing but changes. The hosts keep ten entries behind a snapshot, so a consumer
//!   may be told to begin again. Its copy then has to be the beginning of the new state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use raft_runtime::feed::{Change, Changes, FeedError, Position};
use raft_runtime::remote::{Client, RemoteState};
use raft_runtime::{GroupId, Outcome, State as _};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::registers::COUNTER;
use super::{CALL_TIME_MAX, GROUPS, Hosts, Registers};
use crate::eventually;
use crate::torture::stage::linger;

/// The callers of each group, which share one session.
const CALLERS: u64 = 2;

/// The port for remote clients of a host with this port for HTTP. Runs have at most five hosts.
pub const fn remote_port(http_port: u16) -> u16 {
    http_port + 5
}

/// What became of each number: its place, or else its outcome.
type Raised = BTreeMap<u64, Result<u64, Outcome>>;

pub(super) struct Used {
    raised: Raised,
    copy: Copy,
}

struct Copy {
    group: RemoteState<Registers>,
    state: Registers,
    changes: Changes<(u64, u64)>,
    has_begun_again: bool,
}

impl Hosts {
    /// Uses the first groups until the run is over.
    pub(super) async fn use_remotely(self: Arc<Self>) -> Vec<Used> {
        let addresses = self.ports.iter().map(|port| format!("127.0.0.1:{}", remote_port(*port)));
        let client = eventually("a client connects", || Client::connect(addresses.clone())).await;
        let mut groups = JoinSet::new();
        for id in (0..GROUPS as u64).map(GroupId::new) {
            let (hosts, group) = (Arc::clone(&self), client.group(id).with_timeout(CALL_TIME_MAX));
            groups.spawn(async move {
                let changes = group.changes(Position::START);
                let mut copy = Copy {
                    group: group.clone(),
                    state: Registers::of(id),
                    changes,
                    has_begun_again: false,
                };
                let follow = async {
                    while !hosts.stage.is_over() {
                        copy.step(&hosts).await;
                    }
                };
                let (mut raised, more, ()) =
                    tokio::join!(hosts.raise(&group, 0), hosts.raise(&group, 1), follow);
                raised.extend(more);
                Used { raised, copy }
            });
        }
        groups.join_all().await
    }

    async fn raise(&self, group: &RemoteState<Registers>, caller: u64) -> Raised {
        let (mut random, mut raised) =
            (self.stage.random(100 + 2 * group.id().get() + caller), Raised::new());
        for number in (0..).map(|it| it * CALLERS + caller).take_while(|_| !self.stage.is_over()) {
            let result = group.propose((COUNTER, number)).await;
            let result = result.map(Option::unwrap_or_default).map_err(|error| error.outcome());
            self.count(match result {
                Ok(_) => "answered",
                Err(Outcome::NotApplied) => "not applied",
                Err(_) => "unknown",
            });
            raised.insert(number, result);
            linger(&mut random, 600).await;
        }
        raised
    }

    fn count(&self, what: &'static str) {
        *self.stage.journal.record().remote.entry(what).or_default() += 1;
    }
}

impl Copy {
    /// Takes the next change, if one comes soon.
    async fn step(&mut self, hosts: &Hosts) {
        let Ok(next) = timeout(CALL_TIME_MAX, self.changes.next()).await else { return };
        match next {
            Some(Ok((_, Change::Command(command)))) => drop(self.state.apply(command)),
            Some(Ok((_, Change::Split { new, at, .. }))) => drop(self.state.split_group(new, &at)),
            Some(Err(FeedError::Unavailable(_))) => return,
            Some(Err(FeedError::Compacted)) | None => return self.begin_again().await,
            Some(Err(error)) => panic!("the feed of group {}: {error}", self.group.id()),
        }
        hosts.count("changes");
    }

    async fn begin_again(&mut self) {
        let Ok((position, state)) = self.group.state().await else { return };
        for (register, values) in &self.state.0 {
            let is_beginning = state.0.get(register).is_none_or(|all| all.starts_with(values));
            assert!(
                is_beginning,
                "group {}: {:?} is no copy of {state:?}",
                self.group.id(),
                self.state
            );
        }
        (self.state, self.changes) = (state, self.group.changes(position));
        self.has_begun_again = true;
    }
}

impl Used {
    pub(super) async fn finish(mut self, hosts: &Hosts) {
        let (group, journal) = (self.copy.group.clone(), &hosts.stage.journal);
        // Its answer makes the group refuse all earlier attempts, and ends the feed.
        let last =
            eventually("a last command", || group.propose_with_position((COUNTER, u64::MAX)));
        let (last, _) = last.await;
        let (_, state) = eventually("a client gets the state", || group.state()).await;
        let caught_up = async {
            while self.copy.changes.position().index() < last.index() {
                self.copy.step(hosts).await;
            }
        };
        timeout(crate::TIMEOUT, caught_up).await.expect("the consumer catches up");
        let has_begun_again = self.copy.has_begun_again;
        hosts.count(if has_begun_again {
            "copies begun again"
        } else {
            "copies from the feed alone"
        });
        if self.copy.state != state {
            journal.violation(format!(
                "group {}: {:?} is no copy of {state:?}",
                group.id(),
                self.copy.state
            ));
        }
        let counted: Vec<u64> =
            state.0[&COUNTER].iter().copied().filter(|it| *it != u64::MAX).collect();
        let places: BTreeMap<u64, u64> = counted.iter().copied().zip(1..).collect();
        let wrong = self.raised.iter().filter(|(number, result)| match result {
            Ok(place) => places.get(number) != Some(place),
            Err(outcome) => *outcome == Outcome::NotApplied && places.contains_key(number),
        });
        let wrong: BTreeSet<&u64> = wrong.map(|it| it.0).collect();
        if places.len() != counted.len() || !wrong.is_empty() {
            journal
                .violation(format!("group {} counts {counted:?}; wrong are {wrong:?}", group.id()));
        }
    }
}
