//! The mutants: mistakes that consensus systems shipped, which patches put back into a copy of our
//! sources, one at a time, to see whether the suite finds them.

/// A known bug that can be added to a copy of the sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// The id, as in `testing/mutants/found_by.txt`.
    pub id: &'static str,
    /// The wrong behaviour.
    pub bug: &'static str,
    /// The property that it violates, as codes such as `ES` for Election Safety.
    pub property: &'static str,
    /// Why simulated clusters do not find it. Tests and scripts do.
    pub unseen: Option<&'static str>,
}

const fn mutant(id: &'static str, property: &'static str, bug: &'static str) -> Mutant {
    Mutant { id, bug, property, unseen: None }
}

impl Mutant {
    /// Whether the bug is in `raft-core`. The others are in `raft-storage`, `raft-archive` and
    /// `raft-kv`.
    pub fn is_in_core(&self) -> bool {
        let is_storage =
            self.id.starts_with(['B', 'D', 'G', 'V']) || ["E4a", "C9a", "C13b"].contains(&self.id);
        !is_storage || ["D1", "D17c", "D23a", "D24", "D26"].contains(&self.id)
    }

    /// Whether only runs in which groups split can find the bug.
    pub fn needs_splits(&self) -> bool {
        self.id.starts_with("G10")
    }

    /// Whether runs with a past find the bug much sooner than storms.
    pub fn needs_pasts(&self) -> bool {
        ["J1", "J2", "J3", "J4", "H2", "H3", "H4", "H5"].contains(&self.id)
    }

    const fn unseen(self, why: &'static str) -> Self {
        Self { unseen: Some(why), ..self }
    }
}

/// All known bugs, by area: elections, replication, reads and clients, forwarding, membership,
/// storage, many groups, identity, healing, backups, values in files.
pub const REGISTRY: &[Mutant] = &[
    mutant("E1", "ES", "A candidate counts votes that were given in an earlier campaign."),
    mutant("E2a", "ES", "Stepping down within a term forgets the vote given in it."),
    mutant("E2b", "ES", "Hearing the leader of a term forgets the vote given in it."),
    mutant("E2c", "ES", "A candidate does not remember that it voted for itself."),
    mutant("E3", "ES MT", "A request for votes leaves before term and vote are durable."),
    mutant("E4a", "ES MT", "A failed write of term and vote is taken for a good one."),
    mutant("E4b", "ES MT", "A vote is given before the disk holds it."),
    mutant("E5a", "MT ES", "An append of an earlier leader takes the term back."),
    mutant("E6", "ES LM", "A leader that sees a higher term keeps leading in it."),
    mutant("E7", "LC DUR", "Votes and pre-votes are given without a look at the log."),
    mutant("E8a", "LC", "The longer log wins over the one of the later term."),
    mutant("E8b", "LIVE", "A log must be behind in neither term nor length to be as up-to-date."),
    mutant("E9", "LC LIVE", "With nothing but a snapshot left, the last term reads as zero."),
    mutant("E10a", "ES", "An answer to a pre-vote counts as a vote."),
    mutant("E10b", "LIVE", "An answer to an earlier pre-vote begins a campaign."),
    mutant("E10c", "LIVE", "A leader that is asked to campaign steps down."),
    mutant("E11a", "LIVE", "A pre-candidate of an earlier term gets no answer."),
    mutant("E11b", "LIVE", "A pre-candidate is taken for a leader."),
    mutant("E11c", "LIVE", "A leader is deposed by any vote request."),
    mutant("E11d", "LIVE", "A follower that hears a leader helps another to depose it."),
    mutant("E12b", "LIVE", "A leader of an earlier term does not learn the current one."),
    mutant("E14a", "LIVE", "Giving a vote does not begin the election timeout anew."),
    mutant("E14b", "LIVE", "A leader of an earlier term keeps followers from campaigning."),
    mutant("E15", "LIVE", "A candidate does not follow the leader of its own term."),
    mutant("E17", "LIVE LIN", "A leader without contact to a quorum stays leader."),
    mutant("E18a", "ES CFG", "A learner that is asked to take over campaigns.")
        .unseen("no leader asks one: the word has to be overtaken by a demotion"),
    mutant("E18b", "LIVE CFG", "Leadership is handed to a learner."),
    mutant("E20", "LIVE", "Leadership is handed to a node that lacks entries."),
    mutant("E22b", "LIVE", "A timeout that was postponed still begins a campaign."),
    mutant("R1", "LC CI", "Entries of earlier terms are committed by counting copies."),
    mutant("R2a", "CI", "The commit index of a follower falls to that of a leader."),
    mutant("R2b", "CI SMS", "A follower commits entries that its leader has not matched."),
    mutant("R3a", "QC LIVE", "An overtaken acknowledgement moves the match index back."),
    mutant("R3b", "LIVE", "A late rejection moves the next index below the match index."),
    mutant("R4", "CI DUR", "A late append cuts away entries that follow the ones it carries."),
    mutant("R6a", "QC DUR", "A follower acknowledges its whole log, not what an append covered."),
    mutant("R6b", "CI SMS", "A follower commits by an append that it rejects."),
    mutant("R9", "QC", "The commit index needs one voter less than a majority."),
    mutant("R10a", "QC", "Acknowledgements to an earlier leadership are counted."),
    mutant("R11", "QC DUR", "The receipt of a write counts for what replaced the written."),
    mutant("R12", "QC DUR", "A leader counts its own entries before they are durable."),
    mutant("R13", "QC DUR", "An append with nothing new acknowledges what is not durable."),
    mutant("R14a", "SMS EO", "A page of entries to apply skips those that did not fit."),
    mutant("R14b", "DUR", "Entries are applied before this disk holds them."),
    mutant("R15", "LM SMS", "Cutting the log leaves the cut entries in the cache."),
    mutant("R16", "LIVE", "An old entry at the front keeps the leader from committing."),
    mutant(
        "R17a",
        "LIVE",
        "A follower that lacks the base of the leader's log is probed at the base for ever.",
    ),
    mutant("R17b", "LIVE", "A follower truncates a few conflicting entries, never many."),
    mutant("R18", "LIVE RES", "Bytes in flight to a follower stay counted when it is probed."),
    mutant("R20", "DUR LIN", "After a restart committed entries are not applied again."),
    mutant("R22", "LIVE", "A leader lets its host wait for one answer more than a commit needs."),
    mutant("C1", "LIN", "A new leader serves reads before it knows the commit index."),
    mutant("C2", "LIN", "A read is served before a quorum confirms the leader."),
    mutant("C3", "LIN", "A late answer confirms the newest round."),
    mutant("C5", "LIN", "A read needs one voter less than a majority."),
    mutant("C6a", "LIN", "A lease is taken for four times as long as voters promise."),
    mutant("C7a", "LIN", "A read index is what was applied, not what was committed."),
    mutant("C7b", "SMS", "A read index is taken for the commit index of the own log."),
    mutant("C8a", "LIVE", "Reads of a leader that steps down are forgotten without a word."),
    mutant("C9a", "LIN", "A read is answered before its index is applied."),
    mutant("C11a", "LIN", "A proposal on its way is called lost by an entry of its own term."),
    mutant("C11b", "LIN EO", "A proposal cut from the log is called certainly not applied."),
    mutant("C12", "LIVE", "Installing a snapshot drops the tickets of entries of the old log."),
    mutant("C13a", "EO", "A command that a session sends again takes effect again."),
    mutant("C13b", "EO", "A snapshot has no sessions."),
    mutant("C13c", "EO", "A session that was evicted is reopened by its next command."),
    mutant("C13d", "EO", "A client repeats a command in a new session after an unknown outcome."),
    mutant("C14", "EO SMS", "After a snapshot a node bounds its sessions by limits of its own."),
    mutant("C19", "LIN", "The request of any member confirms its read, also among five.")
        .unseen("the follower has to read while it is cut off with a deposed leader of five"),
    mutant("C4", "LIN", "A leader that sent TimeoutNow keeps serving reads under its lease."),
    mutant("C4b", "LIVE", "A failed transfer never ends, and all proposals are refused."),
    mutant(
        "C6c",
        "LIN",
        "After a restart a voter forgets that it promised not to vote for a while.",
    ),
    mutant("F1", "EO", "A doubled message appends its proposals again."),
    mutant("F2", "LIN", "A leader that restarted reports that it never appended a proposal.")
        .unseen("no seed has found it in 420 core-seconds"),
    mutant(
        "S1",
        "SMS ES",
        "A log that contradicts an offered snapshot is taken for one that holds it.",
    )
    .unseen("the seeds that find it are too rare for the time limit"),
    mutant("S4", "CFG ES", "Installing a snapshot leaves later, uncommitted memberships in force."),
    mutant("S17", "RES", "A snapshot that falls due while another is taken is forgotten."),
    mutant(
        "M1",
        "ES CI",
        "A leader changes the membership before it committed an entry of its term.",
    ),
    mutant("M3a", "ES DUR ID", "Messages of another disk under the id of a voter are accepted."),
    mutant("M5", "ES", "A membership change begins before the one before is committed."),
    mutant("M6b", "CFG ES", "Cutting the log over two memberships takes one of them back.")
        .unseen("at most one membership of a log is not committed, and nothing else is cut"),
    mutant("M7", "LIVE", "The second half of a membership change is never appended."),
    mutant("M8a", "QC ES", "A joint membership asks one of its majorities."),
    mutant("M9a", "LIVE DUR", "A leader that lost its vote steps down before that is committed."),
    mutant("M16b", "LIVE", "A learner is promoted before it has caught up."),
    mutant(
        "M22",
        "LIVE DUR",
        "A member that was removed and is added again is taken for the disk that left.",
    ),
    mutant("M23", "LIVE", "A follower refuses its leader, whose disk its old membership lacks."),
    mutant("D1", "DUR", "The only voter of a group answers before its disk holds the entry."),
    mutant("D2", "DUR", "With the settings as they come, writes are synced a little later."),
    mutant("D3", "DUR", "The tail of a segment is not synced before the next one begins."),
    mutant("D4", "REC MT", "SUPER is emptied and written anew, with one sync at the end."),
    mutant("D5", "LM DUR", "A new suffix is written without a record that cuts the old one."),
    mutant("D6", "DUR", "Writes are acknowledged and never synced."),
    mutant("D8", "REC DUR", "Segments are removed before it is durable that they are obsolete.")
        .unseen("the seeds that find it are too rare for the time limit"),
    mutant("D9", "REC", "A torn tail is taken for corruption."),
    mutant("D10b", "DUR", "Damage to what was acknowledged is taken for a torn tail."),
    mutant("D11", "REC DUR", "The oldest segment that is still needed is removed with the others."),
    mutant("D12", "DUR", "A failed sync is tried again, and its success believed."),
    mutant("D13", "LM", "Cutting the log leaves the places of cut entries in the index."),
    mutant("D14", "LM", "Reads see bytes from before a later write."),
    mutant("D17a", "DUR", "A log is cut where the checksum of an entry does not match."),
    mutant("D17c", "LIVE", "Missing entries are not requested from other members.")
        .unseen("the seeds that find it are too rare for the time limit"),
    mutant("D18", "SMS", "Payloads read from the disk are not compared with their seals."),
    mutant("D21", "DUR REC", "The name of a new segment is not made durable."),
    mutant("D22", "LM REC", "A recycled segment keeps its salt, so that its old batches look new."),
    mutant("D23a", "DUR QC", "A follower acknowledges entries before its disk holds them."),
    mutant("D24", "LM SMS", "A follower keeps entries that conflict with its leader's."),
    mutant("D26", "LIVE", "A leader with a stalled disk keeps leading."),
    mutant("D28a", "DUR", "SUPER is believed although only the memory of the system may have it.")
        .unseen("no seed has found it in 420 core-seconds"),
    mutant("D30b", "REC", "An update of SUPER begins with the only half that is whole.")
        .unseen("no seed has found it in 420 core-seconds"),
    mutant("D32", "DUR", "What a restart believed is not noted as durable."),
    mutant("D33", "DUR REC", "A sweep keeps only the blobs of the list that was made last."),
    mutant("D34", "DUR REC", "The name of a new file of blobs is not made durable."),
    mutant("D35", "DUR REC", "A fetched snapshot is published although a blob is missing."),
    mutant("G1", "DUR", "A group that was deleted is there again after a restart."),
    mutant("G2", "ES", "A node that left a group forgets how it voted there."),
    mutant("G4", "DUR", "The receipt of a write goes to another group."),
    mutant("G10a", "EO", "A group that is split off begins without the sessions."),
    mutant("G10b", "DUR", "A snapshot lacks the split that is under way."),
    mutant("G10c", "DUR", "A split ends when one member has written the new group."),
    mutant("G10d", "EO DUR", "A request to split that arrives twice takes effect twice."),
    mutant("G10e", "ES DUR", "A replayed split writes the new group on a disk that has left it."),
    mutant("G10f", "ES DUR", "A disk that has replaced that of a member writes the new group."),
    mutant("G10g", "DUR", "A late end of one split ends the next."),
    mutant("G10h", "CFG", "A split begins a group with members that have changed since."),
    mutant("G11", "REC DUR", "Entries are copied to the end of the log without a record of it."),
    mutant("G12", "DUR", "A database is trusted by the index of its last entry."),
    mutant("G13", "EO", "A database that restarts forgets the answers to sessions."),
    mutant("G14", "DUR", "A recovery takes the history that begins latest for the newest."),
    mutant("G15", "DUR", "A restored group serves the part that it has split off since."),
    mutant("G16", "DUR", "The last member of a group leaves without a record of the end."),
    mutant("I1a", "ES LC", "A replica that catches up votes and campaigns by an old membership."),
    mutant("I1b", "CFG", "A replica that catches up takes an old membership for its removal."),
    mutant("I2a", "ID DUR", "An empty initial member founds the group without asking the others."),
    mutant("I2b", "ID LM", "A replica takes entries and snapshots of another history."),
    mutant("I2c", "ID DUR", "A late vote elects a founder that records a disk wiped since.")
        .unseen("a vote has to outlast a whole founding and a wipe; `raft-sim explore` finds it"),
    mutant("I3a", "ID DUR", "A disk that went back keeps its vote."),
    mutant("I3b", "ID DUR", "A replica gives up committed entries that its leader has lost."),
    mutant("J1", "ID DUR", "An empty member bootstraps although one with data calls it."),
    mutant("J2", "LIVE", "A copy from before the group grew stops the intact quorum."),
    mutant("J3", "DUR", "Older disks elect a leader beside a member that knows of later commits."),
    mutant("J4", "LIVE", "An empty member keeps the cluster id of its first start."),
    mutant("H1", "ID", "A leader readmits a disk without waiting for the recorded one."),
    mutant("H2", "CFG", "A spare takes the vote of a member at its first silence."),
    mutant("H3", "LIVE", "A replacement gets a vote beside that of the dead machine."),
    mutant("H4", "LIVE", "A voter whose disk hangs counts as healthy."),
    mutant("H5", "LIVE", "A leader hands over to a preferred member that reaches no quorum."),
    mutant("B1", "EO", "A restore applies the commands twice that two files have."),
    mutant("B2", "DUR", "Backups count as restorable although they have a gap."),
    mutant("B3", "DUR", "The wall clock alone decides that a backup is old."),
    mutant("B4", "DUR", "A clock that is behind dates the backups."),
    mutant("B5", "DUR", "A member remembers its backups, and does not look at them again."),
    mutant("B6", "DUR", "Files of backups are joined by their indexes alone."),
    mutant("B7", "DUR", "Only a leader reports the lag of the backups."),
    mutant("V1", "LIN", "A compare takes a value that cannot be read for a missing key.")
        .unseen(OF_THE_STORE),
    mutant("V2", "DUR", "The store lets go of files of values that it needs.").unseen(OF_THE_STORE),
];

const OF_THE_STORE: &str = "The program has no store of keys; a test gives the simulator one.";
