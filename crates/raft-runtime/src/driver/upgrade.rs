//! Keeps commands that an older member can't read out of the log during a rolling upgrade.
//!
//! A member stops at a committed command that it can't decode, because skipping the command would
//! make its state diverge. Only the older application knows what it can decode, so an upgraded node
//! shows each command to an older member before it proposes the command.
//!
//! For example, `n1` runs version 2, while `n2` and `n3` still run version 1. A caller on `n1`
//! proposes `Hurry`, which version 2 has added. `n1` sends the bytes to `n2`, which speaks for all
//! members of its version. `n2` can't decode them, so the caller gets an error and the log never
//! has the command. The caller's next command, `Push`, passes and is proposed as usual.
//!
//! The check runs in *rounds*, one at a time, and each round covers all commands that are waiting.
//! There's no background task. The caller whose turn it is runs the round for everyone, and if that
//! caller gives up, the next one starts over.
//!
//! A member that is down can't hold up writes, or the last step of every upgrade would be an
//! outage. A command therefore passes once all connected members and a quorum are accounted for.
//!
//! The check needs the older member itself, because serde can't describe tagged enums, flattened
//! fields, or custom validation. Letting followers reject entries wouldn't work, because an
//! upgraded majority would commit them anyway. Accepting commands only on the oldest nodes would
//! leave a local caller with nowhere to go.

mod codec;
pub(crate) mod message_pack;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use raft_core::{Membership, NodeId};
use raft_net::RequestError;
use tokio::time::{Instant, sleep_until, timeout_at};

pub(crate) use self::codec::{CheckRequest, CheckResponse, Verdict};
use crate::driver::knowledge::PeerProgram;
use crate::driver::running::Running;

/// How long proposals skip the check after a round has found no older member to ask.
const CLEARANCE_TIME: Duration = Duration::from_millis(250);

/// The shortest pause between two rounds. Each request opens a connection, and without a pause, a
/// busy node could use up its ports.
const ROUND_PAUSE: Duration = Duration::from_millis(5);

/// A member that isn't connected counts as down once it has ignored requests for this long.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The limits of a round. They keep the request and the response small, except that a round always
/// has at least one command.
pub(crate) const ROUND_COMMANDS_MAX: usize = 1024;
pub(crate) const ROUND_BYTES_MAX: usize = 512 << 10;

/// The state of the check for one group.
#[derive(Debug, Default)]
pub(crate) struct UpgradeGuard {
    clearance: Mutex<Clearance>,
    /// The commands that wait for a round. Their callers own them.
    waiting: Mutex<Vec<Weak<Candidate>>>,
    /// This lock is held during a round.
    rounds: tokio::sync::Mutex<Rounds>,
    /// The connected older members that the last round couldn't ask. Each gets one warning.
    unchecked_members: Mutex<BTreeSet<NodeId>>,
}

/// The permission to skip the check. It's revoked when the members change or one of them connects.
#[derive(Debug, Default)]
struct Clearance {
    until: Option<Instant>,
    /// A round that overlaps with a revocation may have missed a member, so it grants nothing.
    revocations: u64,
}

/// A command that wants to be proposed.
#[derive(Debug)]
struct Candidate {
    command: Bytes,
    verdict: OnceLock<Verdict>,
}

/// What one round leaves for the next.
#[derive(Debug, Default)]
struct Rounds {
    next_at: Option<Instant>,
    findings: BTreeMap<NodeId, Finding>,
}

/// How a member has reacted to requests.
#[derive(Debug)]
struct Finding {
    /// The finding holds as long as this is the peer's record. The record is replaced when the peer
    /// connects, because the peer may have restarted with another version.
    process: Arc<tokio::sync::Mutex<PeerProgram>>,
    reaction: Reaction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    /// The member runs this application version.
    Runs(u32),
    /// The transport has no requests.
    CannotCheck,
    /// The member hasn't responded. From this time on, it counts as down unless it's connected.
    Silent { down_at: Instant },
}

/// What a round knows about another member.
#[derive(Clone, Copy, Debug)]
struct ProbedMember {
    node: NodeId,
    is_connected: bool,
    version: Option<u32>,
    reaction: Option<Reaction>,
}

/// The versions that a round has accounted for.
struct Coverage {
    own_version: u32,
    /// The older versions that have checked the round's commands.
    judges: BTreeSet<u32>,
}

impl Coverage {
    /// Whether this round can skip the member. That includes members with our version or a later
    /// one, because every version must be able to read the commands of earlier versions in the log.
    fn includes(&self, member: &ProbedMember) -> bool {
        let is_covered = |version| version >= self.own_version || self.judges.contains(&version);
        member.version.is_some_and(is_covered) || member.reaction == Some(Reaction::CannotCheck)
    }

    /// Whether enough members are covered to propose the commands that none of them rejected.
    fn suffices(&self, me: NodeId, others: &[ProbedMember], membership: &Membership) -> bool {
        let is_covered = |node| {
            node == me || others.iter().any(|member| member.node == node && self.includes(member))
        };
        // A node that is joining knows no members at first.
        !membership.voters().is_empty()
            && membership.has_quorum(is_covered)
            && others.iter().all(|member| !member.is_connected || self.includes(member))
    }
}

impl Running {
    /// Whether a command has to pass [`ask_older_members`](Self::ask_older_members). No version is
    /// older than 0, and only a node with types can decode a command without applying it.
    pub(crate) fn may_have_older_members(&self) -> bool {
        self.application_version > 0
            && self.check_command.is_some()
            && self.upgrade.clearance.lock().until.is_none_or(|until| until <= Instant::now())
    }

    /// Waits until it's known whether the older members can read all of these commands. The caller
    /// sets the time limit, and may drop the future at any point.
    pub(crate) async fn ask_older_members(&self, commands: &[Bytes]) -> Verdict {
        let new =
            |command: &Bytes| Candidate { command: command.clone(), verdict: OnceLock::new() };
        let own: Vec<Arc<Candidate>> = commands.iter().map(new).map(Arc::new).collect();
        self.upgrade.waiting.lock().extend(own.iter().map(Arc::downgrade));
        for candidate in &own {
            while candidate.verdict.get().is_none() {
                let mut rounds = self.upgrade.rounds.lock().await;
                if candidate.verdict.get().is_some() {
                    break;
                }
                // A node that has stopped rejects the proposal itself.
                if !self.may_have_older_members() || self.ended.borrow().is_some() {
                    return Verdict::Readable;
                }
                self.run_round(&mut rounds, candidate).await;
            }
            if let Some(verdict @ Verdict::Unreadable { .. }) = candidate.verdict.get() {
                return verdict.clone();
            }
        }
        Verdict::Readable
    }

    async fn run_round(&self, rounds: &mut Rounds, own: &Arc<Candidate>) {
        if let Some(next_at) = rounds.next_at.filter(|next_at| *next_at > Instant::now()) {
            sleep_until(next_at).await;
        }
        let revocations = self.upgrade.clearance.lock().revocations;
        let batch = self.upgrade.batch_with(own);
        let membership = self.shared.status.borrow().membership.clone();
        let mut others = self.other_members(rounds, &membership);
        let mut coverage =
            Coverage { own_version: self.application_version, judges: BTreeSet::new() };
        for member in &mut others {
            if coverage.includes(member) {
                continue;
            }
            let Some(mut response) = self.ask_member(rounds, member, &batch).await else {
                continue;
            };
            let commands = batch.iter().map(|candidate| &candidate.command).collect();
            if response.version < self.application_version
                && self.complete_check_of_0_4(member.node, commands, &mut response).await
            {
                coverage.judges.insert(response.version);
                reject_unreadable(&batch, member.node, response);
            }
        }

        let (now, suffices) = (Instant::now(), coverage.suffices(self.id, &others, &membership));
        let pause = if suffices { ROUND_PAUSE } else { self.timeouts.retry_interval };
        rounds.next_at = Some(now + pause);
        if !suffices {
            return;
        }
        self.note_unchecked(&others);
        if coverage.judges.is_empty() {
            self.upgrade.grant_clearance(now + CLEARANCE_TIME, revocations);
        }
        for candidate in &batch {
            candidate.verdict.get_or_init(|| Verdict::Readable);
        }
    }

    /// Returns the other members, starting with the ones that are most likely to respond.
    fn other_members(&self, rounds: &mut Rounds, membership: &Membership) -> Vec<ProbedMember> {
        rounds.findings.retain(|node, finding| {
            membership.members().contains_key(node)
                && Arc::ptr_eq(&finding.process, &self.knowledge.peer(*node))
        });
        let announced = self.metrics.transport.application_versions();
        let network = self.metrics.network();
        // A host announces one version for all of its groups, but a group may run a later one. So
        // an older announced version proves nothing about this group, and we ask the member.
        let is_telling =
            |version: &u32| self.metrics.group.is_none() || *version >= self.application_version;
        let member = |node: &NodeId| {
            let reaction = rounds.findings.get(node).map(|finding| finding.reaction);
            let version = match reaction {
                Some(Reaction::Runs(version)) => Some(version),
                Some(Reaction::CannotCheck | Reaction::Silent { .. }) | None => {
                    announced.get(node).copied().filter(is_telling)
                }
            };
            // A member that came back with another disk gets no entries until it's readmitted.
            let recorded = membership.members()[node].incarnation;
            let is_connected = network.peers.get(node).is_some_and(|peer| {
                peer.is_connected
                    && peer
                        .incarnation
                        .zip(recorded)
                        .is_none_or(|(seen, recorded)| seen == recorded)
            });
            ProbedMember { node: *node, is_connected, version, reaction }
        };
        let nodes = membership.members().keys().filter(|node| **node != self.id);
        let mut others: Vec<ProbedMember> = nodes.map(member).collect();
        others.sort_by_key(|member| {
            (!member.is_connected, matches!(member.reaction, Some(Reaction::Silent { .. })))
        });
        others
    }

    /// Shows the commands to a member, and records how it reacts.
    ///
    /// A member is asked even if it isn't connected, because this node may have just started.
    async fn ask_member(
        &self,
        rounds: &mut Rounds,
        member: &mut ProbedMember,
        batch: &[Arc<Candidate>],
    ) -> Option<CheckResponse> {
        let (node, now) = (member.node, Instant::now());
        let down_at = match member.reaction {
            Some(Reaction::Silent { down_at }) => down_at,
            Some(Reaction::Runs(_) | Reaction::CannotCheck) | None => now + SILENCE_MAX,
        };
        if !member.is_connected && down_at <= now {
            return None;
        }
        let process = self.knowledge.peer(node);
        let mut record = |reaction| {
            rounds.findings.insert(node, Finding { process: Arc::clone(&process), reaction });
        };
        // The silence is recorded in advance, so that it adds up across callers that give up early.
        record(Reaction::Silent { down_at });
        let commands = batch.iter().map(|candidate| candidate.command.clone()).collect();
        let request = CheckRequest { group: self.group, commands }.encode();
        let limit = if member.is_connected { now + self.timeouts.attempt_timeout } else { down_at };
        let reply = timeout_at(limit, self.metrics.transport.request(node, request)).await.ok()?;

        let (reaction, response) = match reply {
            Ok(bytes) => {
                let response = CheckResponse::decode(bytes).ok();
                let Some(response) = response.filter(|found| found.verdicts.len() == batch.len())
                else {
                    // The group isn't running on that node, so the replica is as good as down.
                    member.is_connected = false;
                    return None;
                };
                (Reaction::Runs(response.version), Some(response))
            }
            Err(RequestError::NotSent) if !self.metrics.transport.has_requests() => {
                (Reaction::CannotCheck, None)
            }
            Err(RequestError::NotSent) => (Reaction::Silent { down_at: now }, None),
            Err(RequestError::NoResponse | _) => return None,
        };
        if let Reaction::Runs(version) = reaction {
            member.version = Some(version);
        }
        member.reaction = Some(reaction);
        record(reaction);
        response
    }

    fn note_unchecked(&self, others: &[ProbedMember]) {
        let is_unchecked = |member: &&ProbedMember| {
            member.is_connected
                && member.reaction == Some(Reaction::CannotCheck)
                && member.version.is_none_or(|version| version < self.application_version)
        };
        let found: BTreeSet<_> =
            others.iter().filter(is_unchecked).map(|member| member.node).collect();
        let mut known = self.upgrade.unchecked_members.lock();
        for node in found.difference(&known) {
            tracing::warn!(
                group = %self.group,
                "{node} may run an older application version and cannot check commands in advance; \
                 don't use new commands or fields until `wait_for_version` has returned"
            );
        }
        *known = found;
    }
}

impl UpgradeGuard {
    /// Makes the next command look for older members again.
    pub(crate) fn revoke_clearance(&self) {
        let mut clearance = self.clearance.lock();
        *clearance = Clearance { until: None, revocations: clearance.revocations + 1 };
    }

    /// Lets commands skip the check. `revocations` is the count from the start of the round.
    fn grant_clearance(&self, until: Instant, revocations: u64) {
        let mut clearance = self.clearance.lock();
        if clearance.revocations == revocations {
            clearance.until = Some(until);
        }
    }

    /// Returns the commands for a round. The caller's own command comes first, so that one command
    /// that never gets through can't hold up all the others.
    fn batch_with(&self, own: &Arc<Candidate>) -> Vec<Arc<Candidate>> {
        let (mut batch, mut bytes) = (vec![Arc::clone(own)], own.command.len());
        self.waiting.lock().retain(|waiting| {
            let Some(candidate) = waiting.upgrade() else { return false };
            if candidate.verdict.get().is_some() {
                return false;
            }
            let len = candidate.command.len();
            let fits = batch.len() < ROUND_COMMANDS_MAX && bytes + len <= ROUND_BYTES_MAX;
            if fits && !Arc::ptr_eq(&candidate, own) {
                bytes += len;
                batch.push(candidate);
            }
            true
        });
        batch
    }
}

/// Tells a caller that `member` is too old for a command or a query. `error` comes from decoding,
/// and we leave out the remedy after its semicolon, which is meant for stored data.
pub(crate) fn explain_older_member(
    member: NodeId,
    version: u32,
    what: &str,
    error: &str,
) -> String {
    let cause = error.split_once("; ").map_or(error, |(cause, _)| cause);
    format!(
        "{member} still runs application version {version} and cannot read this {what} ({cause}); \
         finish the upgrade of all members, and then try again"
    )
}

/// Passes an older member's rejections on to the callers. One rejection is final.
fn reject_unreadable(batch: &[Arc<Candidate>], judge: NodeId, response: CheckResponse) {
    let version = response.version;
    for (candidate, verdict) in batch.iter().zip(response.verdicts) {
        if let Verdict::Unreadable { reason } = verdict {
            let reason = explain_older_member(judge, version, "command", &reason);
            candidate.verdict.get_or_init(|| Verdict::Unreadable { reason });
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_core::RaftConfig;

    use super::*;

    fn member(id: u64, version: Option<u32>) -> ProbedMember {
        ProbedMember { node: NodeId::new(id).unwrap(), is_connected: true, version, reaction: None }
    }

    fn down(member: ProbedMember) -> ProbedMember {
        ProbedMember { is_connected: false, ..member }
    }

    /// Whether `n1`, which runs version 3, may propose after these versions have judged.
    fn suffices(others: [ProbedMember; 2], judges: &[u32]) -> bool {
        let membership = Membership::bootstrap(RaftConfig::new(1, vec![2, 3]).initial_members());
        let coverage = Coverage { own_version: 3, judges: judges.iter().copied().collect() };
        coverage.suffices(NodeId::new(1).unwrap(), &others, &membership)
    }

    #[test]
    fn every_older_version_that_is_connected_has_to_judge() {
        let mixed = [member(2, Some(1)), member(3, Some(2))];
        assert!(!suffices(mixed, &[1]));
        assert!(suffices(mixed, &[1, 2]));
        assert!(suffices([member(2, Some(2)), member(3, Some(2))], &[2]));
        assert!(suffices([member(2, Some(3)), member(3, Some(4))], &[]));
        assert!(!suffices([member(2, Some(3)), member(3, None)], &[]));
    }

    #[test]
    fn a_round_grants_no_clearance_if_a_member_has_connected_in_the_meantime() {
        let (guard, until) = (UpgradeGuard::default(), Instant::now());
        guard.revoke_clearance();
        guard.grant_clearance(until, 0);
        assert_eq!(guard.clearance.lock().until, None);
        guard.grant_clearance(until, 1);
        assert_eq!(guard.clearance.lock().until, Some(until));
    }

    #[test]
    fn only_a_minority_may_be_down() {
        assert!(suffices([member(2, Some(3)), down(member(3, Some(2)))], &[]));
        assert!(!suffices([down(member(2, None)), down(member(3, Some(2)))], &[]));
    }

    #[test]
    fn a_member_that_cannot_check_does_not_hold_up_commands() {
        let unchecked =
            ProbedMember { reaction: Some(Reaction::CannotCheck), ..member(2, Some(2)) };
        assert!(suffices([unchecked, member(3, Some(3))], &[]));
    }
}
