//! Coverage marks, for tests only: each names a legal but rarely taken branch, so that a suite can
//! report the branches it never took.
//!
//! * Marks are counted only under the cfg `raft_mutants`, for the whole process. Without it they
//!   compile to nothing.
//! * A mark is placed where the branch is taken, or has a condition. Only branches that a correct
//!   cluster can reach with faulty networks and disks are marked; the others are asserted against.

#[cfg(raft_mutants)]
use core::sync::atomic::{AtomicU64, Ordering};

/// A rare branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Its name in the sources and in reports.
    pub name: &'static str,
    /// The event that the mark counts.
    pub meaning: &'static str,
}

const fn rare(name: &'static str, meaning: &'static str) -> Mark {
    Mark { name, meaning }
}

/// Every mark, by area: elections, replication, disk, applying, reads, sessions, forwarding,
/// snapshots, membership, leadership, storage.
pub const REGISTRY: &[Mark] = &[
    rare("term-of-a-removed-node", "The term of an answer of a removed node is not taken over."),
    rare("vote-while-led", "A vote is refused because a leader is heard."),
    rare("vote-already-given", "A vote is refused because another has it."),
    rare("pre-vote-outdated", "A pre-vote is refused because the asker's log is behind."),
    rare("learner-votes-by-its-commit", "A learner leaves its newest entries out of a vote."),
    rare("candidate-hears-leader", "A candidate follows the leader of its own term."),
    rare("campaign-without-result", "A campaign times out, and another begins."),
    rare("answer-to-ended-campaign", "A vote arrives when its campaign is over."),
    rare("leader-without-quorum", "A leader steps down because no quorum answers."),
    rare("leader-unreachable", "A broken connection to the leader shortens the timeout."),
    rare("leader-idle", "A leader without work sends heartbeats less often."),
    rare("leader-woken", "An idle leader has work, or a peer was lost."),
    rare("heartbeat-spared", "Acknowledged entries take the place of a heartbeat."),
    rare("follower-idle", "A follower without news waits longer for its leader."),
    rare("append-already-here", "An append carries nothing but entries that are here."),
    rare("suffix-cut", "A conflicting tail is cut from the log."),
    rare("hint-skips-a-term", "A rejection takes the leader back over entries of a later term."),
    rare("rejection-ignored", "A late rejection is ignored."),
    rare("loss-noticed", "A heartbeat shows that what was sent before it is lost."),
    rare("leader-campaigns", "A node asks those for votes that still follow it."),
    rare("commit-waits-for-entries", "The commit index travels with the next entries."),
    rare("load-came-too-late", "Loaded entries are no longer what their follower is sent next."),
    rare("answer-to-ended-leadership", "A leader hears an answer to an earlier leadership."),
    rare("quorum-on-earlier-term", "A quorum holds an entry of an earlier term; it must wait."),
    rare("write-in-flight-clipped", "The log is truncated below the end of a write in flight."),
    rare("promises-forgotten", "A new term makes promises void before they are written."),
    rare("promise-kept-back", "A promise waits for a later write than the next."),
    rare("acknowledgement-folded", "An acknowledgement is contained in the one after it."),
    rare("load-for-apply", "Entries to apply left memory and are loaded."),
    rare("apply-backlog-full", "Committed entries wait because the state machine is slow."),
    rare("read-before-first-commit", "A read waits for the first commit of its leader's term."),
    rare("read-refused-for-peer", "A leader refuses a follower's read because too many wait."),
    rare("read-asked-again", "A follower asks again for a read index that did not come."),
    rare("reads-abandoned", "Leadership ends while a local read waits."),
    rare("session-repeats", "A client sends a command again, and it is answered from the table."),
    rare("session-given-up", "A command arrives after its client abandoned it."),
    rare("session-expired", "A command comes from a session that was evicted."),
    rare("proposal-overloaded", "A leader refuses a local proposal: too much is uncommitted."),
    rare("forwarded-overloaded", "A leader refuses a forwarded proposal: too much is uncommitted."),
    rare("forwarded-twice", "A doubled or overtaken message with proposals is dropped."),
    rare("forwarded-outrun", "A later term commits before a forwarded proposal shows up."),
    rare("ticket-dropped", "A caller's entry is cut from the log; its outcome is unknown."),
    rare("snapshot-mode", "A follower needs entries that left the log; a snapshot is offered."),
    rare("snapshot-installed", "A follower that installed a snapshot continues with entries."),
    rare("offer-of-the-known", "A snapshot is offered that covers nothing new."),
    rare(
        "offer-of-the-held",
        "A snapshot is offered whose last entry is in the log, not yet committed.",
    ),
    rare("fetch-failed", "A snapshot could not be fetched; the next offer is taken."),
    rare("fetch-outrun", "A fetched snapshot comes after the entries it covers."),
    rare("capture-outrun", "A snapshot is done when a newer one was installed."),
    rare("log-pinned", "The log is kept for a follower that installs or catches up."),
    rare("forwarded-inside-snapshot", "A snapshot hides what became of a forwarded proposal."),
    rare("joint-left", "The second half of a membership change is appended."),
    rare("incarnations-recorded", "The disks of voters are recorded in the membership."),
    rare("readmitted-by-the-leader", "A leader readmits the new disk of a silent member."),
    rare("readmission-waits", "A new disk answers, and may not be readmitted yet."),
    rare("voter-exchanged", "A spare takes the vote of a silent member."),
    rare("learner-promoted", "A learner has caught up and is promoted automatically."),
    rare("promotion-refused", "A learner has caught up, and a guard rail keeps it from voting."),
    rare("change-abandoned", "Leadership ends between the halves of a membership change."),
    rare("leader-retired", "A leader that lost its vote transfers leadership."),
    rare("other-disk-in-session", "A follower answers with another disk within one session."),
    rare("history-begun", "A leader gives its group a history."),
    rare("founded-without-all", "A majority founds its group although a member is silent."),
    rare("sender-unknown", "A message is dropped until its sender has reported its history."),
    rare("other-history", "A peer reports another history."),
    rare("replica-admitted", "An empty replica notes from which entry on it is a member."),
    rare("disk-went-back", "A follower lacks an entry that it acknowledged."),
    rare("readmitted-after-going-back", "A follower whose disk went back votes again."),
    rare(
        "committed-entries-lost",
        "A leader lacks an entry that a follower knows to be committed.",
    ),
    rare("removal-concluded", "A replica concludes that it was removed."),
    rare("transfer-begun", "A leadership transfer begins."),
    rare("transfer-given-up", "The target did not take over in time; the leader keeps leading."),
    rare("asked-to-take-over", "A follower campaigns because its leader asks it to."),
    rare("asked-without-a-vote", "A follower without a vote is asked to campaign."),
    rare("preferred-leader", "A leader transfers leadership to a preferred node."),
    rare("full-leader-transferred", "A leader with a full disk transfers leadership."),
    rare("leader-with-stalled-disk", "A leader steps down because its disk is stalled."),
    rare("read-confirmed-by-its-request", "A follower and its leader are the quorum for a read."),
    rare("read-without-a-round", "A leader answers a read without a heartbeat round."),
    rare("bounded-read", "A follower answers a read with an index it has."),
    rare(
        "recovered-end-recorded",
        "A start records in SUPER that the last recovered batches are durable.",
    ),
    rare("durable-end-recorded", "An idle log records in SUPER that its last batches are durable."),
    rare("segment-passed-over", "A start skips a segment that the next one describes in full."),
    rare("missing-asked-for", "A node requests an entry that is damaged on its disk."),
    rare("missing-answered", "A node sends an entry to one that is missing it."),
    rare("missing-unknown-to-a-peer", "A node that is asked for a missing entry lacks it too."),
    rare("missing-behind-a-snapshot", "A missing entry is only in the snapshot of another node."),
    rare("missing-covered", "A snapshot replaces a log with missing entries."),
    rare("missing-behind-the-snapshot", "A missing entry is covered by the node's own snapshot."),
    rare("entries-missing", "Recovery keeps a batch of which payloads are gone."),
    rare("rewrite-record", "A copy of a missing entry is written."),
    rare("log-moved", "The entries of a group are copied to the end of the shared log."),
    rare("torn-tail", "Recovery cuts a write that was never acknowledged."),
    rare("segment-without-batch", "Recovery finds a segment whose first batch is unreadable."),
    rare("proof-later-batch", "A later batch proves that a damaged one was durable (P1)."),
    rare("proof-later-segment", "A later segment proves that a damaged batch was durable (P2)."),
    rare("proof-super", "SUPER proves that a damaged batch was durable (P3)."),
    rare("later-batch-unproven", "A valid batch follows an unreadable one, and proves nothing."),
    rare("super-copy-invalid", "A copy of SUPER is unreadable."),
    rare("free-segment-found", "A free file of an earlier life is taken over."),
    rare("segment-recycled", "An obsolete segment is kept to be written again."),
    rare("segment-was-prepared", "A segment ends, and the next one is there already."),
    rare("segment-adopted", "A process goes on in the segment that the last had prepared."),
    rare("tail-of-an-older-life", "A log ends where a recycled file shows its former contents."),
    rare("batch-split", "One call writes more than fits into a batch."),
    rare("segment-ends-inside-call", "A segment ends between two batches of one call."),
    rare("segment-enlarged", "A write is larger than a segment and gets one of its size."),
    rare("truncate-record", "A write replaces entries that the disk holds."),
    rare("zero-fill-refused", "There is no room to fill the next segment ahead of need."),
    rare("log-begins-later", "Recovery begins at a Checkpoint: earlier segments are obsolete."),
    rare("closed-unwritten", "A storage is closed that wrote nothing."),
];

/// The number of a mark, counted from zero.
///
/// # Panics
///
/// If there is no such mark; `mark!` evaluates this at compile time.
pub const fn number(name: &str) -> usize {
    let mut at = 0;
    while at < REGISTRY.len() {
        if is_equal(REGISTRY[at].name.as_bytes(), name.as_bytes()) {
            return at;
        }
        at += 1;
    }
    panic!("no mark has this name")
}

/// Compares two slices; `==` is not available in a `const fn`.
const fn is_equal(one: &[u8], two: &[u8]) -> bool {
    if one.len() != two.len() {
        return false;
    }
    let mut at = 0;
    while at < one.len() {
        if one[at] != two[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Does nothing in this build.
#[cfg(not(raft_mutants))]
#[inline]
pub const fn hit(_number: usize) {}

/// Counts one hit of a mark.
#[cfg(raft_mutants)]
#[inline]
pub fn hit(number: usize) {
    PASSED[number].fetch_add(1, Ordering::Relaxed);
}

/// How often the mark was hit.
#[cfg(raft_mutants)]
pub fn count(number: usize) -> u64 {
    PASSED[number].load(Ordering::Relaxed)
}

/// Resets all counters.
#[cfg(raft_mutants)]
pub fn reset() {
    for passed in &PASSED {
        passed.store(0, Ordering::Relaxed);
    }
}

#[cfg(raft_mutants)]
static PASSED: [AtomicU64; REGISTRY.len()] = [const { AtomicU64::new(0) }; REGISTRY.len()];

/// Counts that a rare branch was taken; with a condition, only when that holds. Does nothing
/// without the cfg `raft_mutants`.
#[macro_export]
#[doc(hidden)]
macro_rules! mark {
    ($name:literal) => {
        $crate::marks::hit(const { $crate::marks::number($name) })
    };
    ($name:literal, $when:expr) => {
        if $when {
            $crate::mark!($name);
        }
    };
}
