//! The mutants: mistakes that consensus systems shipped, which patches put back into a copy of our
//! sources, one at a time, to see whether the suite finds them.

/// A known bug that can be added to a copy of the sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mutant {
    /// The id, as in `testing/mutants/found_by.txt`.
    pub(crate) id: &'static str,
    /// The wrong behaviour.
    pub(crate) bug: &'static str,
    /// The property that it violates, as codes such as `ES` for Election Safety.
    pub(crate) property: &'static str,
    /// Why simulated clusters do not find it. Tests and scripts do.
    pub(crate) unseen: Option<&'static str>,
}

const fn mutant(id: &'static str, property: &'static str, bug: &'static str) -> Mutant {
    Mutant { id, bug, property, unseen: None }
}

impl Mutant {
    /// Whether the bug is in `raft-protocol`. The others are in `raft-persistence`, `raft-host`,
    /// `raft-backup` and `raftd-store`.
    pub(crate) fn is_in_core(&self) -> bool {
        let is_storage = self.id.starts_with(['B', 'D', 'G', 'K', 'V'])
            || ["E4a", "C9a", "C13b"].contains(&self.id);
        !is_storage || ["D1", "D17c", "D23a", "D24", "D26"].contains(&self.id)
    }

    /// Whether only runs in which groups split can find the bug.
    pub(crate) fn needs_splits(&self) -> bool {
        self.id.starts_with("G10")
    }

    /// Whether runs with a past find the bug much sooner than storms.
    pub(crate) fn needs_pasts(&self) -> bool {
        self.id.starts_with('J') || ["H2", "H3", "H4", "H5"].contains(&self.id)
    }

    /// Whether only runs with a group clock can find the bug.
    pub(crate) fn needs_clocks(&self) -> bool {
        self.id.starts_with('Q')
    }

    const fn unseen(self, why: &'static str) -> Self {
        Self { unseen: Some(why), ..self }
    }
}

/// All known bugs, by area: elections, replication, reads and clients, forwarding, membership,
/// storage, many groups, identity, healing, the group's clock, backups, values in files.
pub(crate) const REGISTRY: &[Mutant] = &[
    mutant("E1", "ES", "A candidate counts votes from an earlier election."),
    mutant("E2a", "ES", "A node forgets its vote when it steps down within the same term."),
    mutant("E2b", "ES", "A node forgets its vote when it hears from the current leader."),
    mutant("E2c", "ES", "A candidate forgets that it voted for itself."),
    mutant("E3", "ES MT", "A candidate requests votes before its term and vote are durable."),
    mutant("E4a", "ES MT", "A failed write of the term and vote is reported as successful."),
    mutant("E4b", "ES MT", "A node grants a vote before the vote is durable."),
    mutant("E5a", "MT ES", "AppendEntries from a stale leader lowers the receiver's term."),
    mutant("E6", "ES LM", "A leader that sees a higher term adopts it without stepping down."),
    mutant(
        "E7",
        "LC DUR",
        "A node grants votes and pre-votes without checking that the candidate's log is up to \
         date.",
    ),
    mutant("E8a", "LC", "Voters compare logs by length first instead of by last term."),
    mutant(
        "E8b",
        "LIVE",
        "A voter rejects a candidate whose log is shorter, even if its last term is higher.",
    ),
    mutant("E9", "LC LIVE", "A fully compacted log reports zero as its last term."),
    mutant("E10a", "ES", "A pre-vote response is counted as a real vote."),
    mutant("E10b", "LIVE", "A response from an earlier pre-vote round starts an election."),
    mutant("E10c", "LIVE", "A leader steps down when it is asked to start an election."),
    mutant("E11a", "LIVE", "A node ignores pre-vote requests from an earlier term."),
    mutant("E11b", "LIVE", "A node treats a pre-vote request as a message from a leader."),
    mutant("E11c", "LIVE", "A leader steps down for any vote request with a higher term."),
    mutant(
        "E11d",
        "LIVE",
        "A follower grants votes even though it recently heard from the leader.",
    ),
    mutant(
        "E12b",
        "LIVE",
        "A node ignores AppendEntries from a stale leader instead of replying with the current \
         term.",
    ),
    mutant("E14a", "LIVE", "A follower doesn't reset its election timer when it grants a vote."),
    mutant("E14b", "LIVE", "AppendEntries from a stale leader resets the election timer."),
    mutant("E15", "LIVE", "A candidate ignores the elected leader of its own term."),
    mutant("E17", "LIVE LIN", "A leader that can't reach a quorum doesn't step down."),
    mutant("E18a", "ES CFG", "A learner starts an election when it receives TimeoutNow.")
        .unseen("the target must be demoted while TimeoutNow is in flight, which is rare"),
    mutant("E18b", "LIVE CFG", "A leader tries to transfer leadership to a learner."),
    mutant("E20", "LIVE", "A leader sends TimeoutNow before the target has caught up."),
    mutant("E22b", "LIVE", "A follower starts an election before its timeout has expired."),
    mutant("R1", "LC CI", "A leader commits entries from earlier terms by counting replicas."),
    mutant("R2a", "CI", "A follower lowers its commit index to match the leader's."),
    mutant(
        "R2b",
        "CI SMS",
        "A follower commits entries that it hasn't matched against the leader's log.",
    ),
    mutant("R3a", "QC LIVE", "An out-of-order acknowledgment lowers the match index."),
    mutant("R3b", "LIVE", "A delayed rejection moves the next index below the match index."),
    mutant("R4", "CI DUR", "A delayed AppendEntries request truncates newer entries."),
    mutant(
        "R6a",
        "QC DUR",
        "A follower acknowledges its whole log instead of only the entries that match the \
         leader's.",
    ),
    mutant("R6b", "CI SMS", "A follower takes the commit index from a request that it rejects."),
    mutant("R9", "QC", "A leader commits an entry with one voter fewer than a majority."),
    mutant("R10a", "QC", "A leader counts acknowledgments from an earlier term."),
    mutant(
        "R11",
        "QC DUR",
        "When a disk write completes, entries that have since replaced the written ones are \
         marked as durable.",
    ),
    mutant(
        "R12",
        "QC DUR",
        "A leader counts its own entries toward a quorum before they are durable.",
    ),
    mutant(
        "R13",
        "QC DUR",
        "In response to a heartbeat, a follower acknowledges entries that aren't durable yet.",
    ),
    mutant("R14a", "SMS EO", "Committed entries that don't fit in an apply batch are skipped."),
    mutant("R14b", "DUR", "A state machine with files gets entries before they are in the log."),
    mutant(
        "R14c",
        "DUR",
        "A node takes a snapshot of entries that aren't durable on its own disk.",
    ),
    mutant("R15", "LM SMS", "Truncating the log leaves the removed entries in the cache."),
    mutant("R16", "LIVE", "An uncommitted entry from an earlier term blocks all commits."),
    mutant(
        "R17a",
        "LIVE",
        "A leader keeps probing a follower that needs compacted entries instead of sending it a \
         snapshot.",
    ),
    mutant("R17b", "LIVE", "A follower refuses to truncate a long run of conflicting entries."),
    mutant(
        "R18",
        "LIVE RES",
        "A leader doesn't reset its count of in-flight bytes when it starts probing a follower.",
    ),
    mutant("R20", "DUR LIN", "A node doesn't reapply committed entries after a restart."),
    mutant(
        "R22",
        "LIVE",
        "A leader waits for one more response than it needs before it processes a commit.",
    ),
    mutant("C1", "LIN", "A new leader serves reads before committing an entry in its term."),
    mutant("C2", "LIN", "A leader serves a read before a quorum confirms its leadership."),
    mutant("C3", "LIN", "A delayed heartbeat response confirms leadership for newer reads."),
    mutant("C5", "LIN", "A leader confirms a read with one voter fewer than a majority."),
    mutant("C6a", "LIN", "A leader's lease lasts four times as long as is safe."),
    mutant("C7a", "LIN", "A leader uses its applied index, not its commit index, for reads."),
    mutant("C7b", "SMS", "A follower uses a read index as its own commit index.").unseen(
        "the read index must arrive before the append that truncates the follower's log; \
         `raft-sim explore` finds this bug",
    ),
    mutant("C8a", "LIVE", "A leader that steps down drops pending reads without an error."),
    mutant("C9a", "LIN", "A node serves a read before it has applied up to the read index."),
    mutant(
        "C11a",
        "LIN",
        "A forwarded proposal that is still in flight is reported as not applied when another \
         entry from the same term commits.",
    ),
    mutant(
        "C11b",
        "LIN EO",
        "A proposal truncated from one node's log is reported as not applied, although it may \
         still commit.",
    ),
    mutant(
        "C12",
        "LIVE",
        "Installing a snapshot drops pending proposals without notifying their callers.",
    ),
    mutant("C13a", "EO", "A command that is retried in the same session is applied twice."),
    mutant("C13b", "EO", "Snapshots don't include client sessions."),
    mutant("C13c", "EO", "An evicted session is recreated by its next command."),
    mutant(
        "C13d",
        "EO",
        "A client retries a command in a new session, although the first attempt may have been \
         applied.",
    ),
    mutant(
        "C14",
        "EO SMS",
        "After loading a snapshot, a node uses the default session limits instead of the \
         replicated ones.",
    ),
    mutant(
        "C19",
        "LIN",
        "A leader treats a member's read request as proof of leadership, even if the two nodes \
         don't form a quorum.",
    )
    .unseen("needs a read on a follower isolated with a stale leader in a five-node group"),
    mutant("C20", "LIN", "A follower uses a read index for reads that arrived after its request."),
    mutant("C21", "LIN", "A read permit names the applied index instead of the commit index."),
    mutant("C4", "LIN", "A leader keeps serving lease reads after it sends TimeoutNow."),
    mutant(
        "C4b",
        "LIVE",
        "A failed leadership transfer never times out, so the leader rejects all proposals.",
    ),
    mutant(
        "C6c",
        "LIN",
        "A restarted voter grants votes while the leader's lease may still be valid.",
    ),
    mutant(
        "F1",
        "EO",
        "A leader appends forwarded proposals again if their message is duplicated.",
    ),
    mutant(
        "F2",
        "LIN",
        "After a restart, a former leader reports that it never appended a forwarded proposal, \
         although it may have.",
    )
    .unseen("the simulator didn't find this bug in 420 CPU seconds"),
    mutant(
        "S1",
        "SMS ES",
        "A follower skips a snapshot because its log has the snapshot's last index, even though \
         the terms differ.",
    )
    .unseen("too few seeds trigger this bug to find it within the time limit"),
    mutant(
        "S4",
        "CFG ES",
        "Uncommitted membership changes from the old log stay in effect after a snapshot is \
         installed.",
    ),
    mutant("S17", "RES", "A snapshot is skipped if it comes due while another is in progress."),
    mutant(
        "M1",
        "ES CI",
        "A leader changes the membership before it has committed an entry in its term.",
    ),
    mutant(
        "M3a",
        "ES DUR ID",
        "A node accepts messages that have a voter's ID but come from a different disk.",
    ),
    mutant("M5", "ES", "A membership change starts before the previous one is committed."),
    mutant("M6b", "CFG ES", "Truncating two membership entries reverts only one of them.")
        .unseen("a log never has more than one uncommitted membership entry to truncate"),
    mutant("M7", "LIVE", "A leader never appends the entry that leaves joint consensus."),
    mutant("M8a", "QC ES", "Joint consensus requires a majority of only the new voters."),
    mutant("M9a", "LIVE DUR", "A leader steps down before its removal or demotion is committed."),
    mutant("M16b", "LIVE", "A learner is promoted before it has caught up."),
    mutant(
        "M22",
        "LIVE DUR",
        "A leader reuses its old replication progress for a member that was removed and added \
         again.",
    ),
    mutant(
        "M23",
        "LIVE",
        "A follower rejects the leader because the follower's outdated membership lists a \
         different disk for it.",
    ),
    mutant("D1", "DUR", "A group's only voter responds to a write before it is durable."),
    mutant("D2", "DUR", "With the default settings, writes are acknowledged before fsync."),
    mutant("D3", "DUR", "A log segment isn't synced before the next one is started."),
    mutant(
        "D4",
        "REC MT",
        "The superblock (the SUPER file) is erased and rewritten with a single sync at the end.",
    ),
    mutant("D5", "LM DUR", "Conflicting entries are replaced without logging the truncation."),
    mutant("D6", "DUR", "Writes are acknowledged but never synced."),
    mutant(
        "D8",
        "REC DUR",
        "Log segments are deleted before the record that makes them obsolete is durable.",
    )
    .unseen("too few seeds trigger this bug to find it within the time limit"),
    mutant("D9", "REC", "A torn write at the end of the log is treated as corruption."),
    mutant("D10b", "DUR", "Corruption of acknowledged entries is treated as a torn write."),
    mutant("D11", "REC DUR", "Compaction deletes the oldest log segment that is still needed."),
    mutant(
        "D12",
        "DUR",
        "A failed fsync is retried, and the data is assumed to be durable if the retry succeeds.",
    ),
    mutant("D13", "LM", "Truncating the log leaves stale file offsets in the log's index."),
    mutant("D14", "LM", "Log reads return stale buffered data after the file has changed."),
    mutant("D17a", "DUR", "Recovery truncates the log at the first checksum mismatch."),
    mutant("D17c", "LIVE", "A node doesn't fetch its corrupted entries from other members.")
        .unseen("too few seeds trigger this bug to find it within the time limit"),
    mutant("D18", "SMS", "Entries are read from disk without verifying their checksums."),
    mutant("D21", "DUR REC", "The directory isn't synced after a log segment is created."),
    mutant(
        "D22",
        "LM REC",
        "A recycled log segment keeps its checksum salt, so its old contents look like valid \
         new entries.",
    ),
    mutant("D23a", "DUR QC", "A follower acknowledges entries before they are durable."),
    mutant("D24", "LM SMS", "A follower keeps entries that conflict with the leader's log."),
    mutant("D26", "LIVE", "A leader with a stalled disk doesn't step down."),
    mutant(
        "D28a",
        "DUR",
        "At startup, the superblock is trusted without a sync, although it may exist only in \
         the page cache.",
    )
    .unseen("the simulator didn't find this bug in 420 CPU seconds"),
    mutant("D30b", "REC", "A superblock update overwrites the only intact copies first.")
        .unseen("the simulator didn't find this bug in 420 CPU seconds"),
    mutant("D32", "DUR", "Startup doesn't record that the recovered entries are durable."),
    mutant(
        "D33",
        "DUR REC",
        "Garbage collection keeps only the newest snapshot's blobs, although older snapshots \
         are still in use.",
    ),
    mutant("D34", "DUR REC", "The directory isn't synced after a blob file is created."),
    mutant("D35", "DUR REC", "A fetched snapshot is accepted even though a blob is missing."),
    mutant("G1", "DUR", "A deleted group reappears after a restart."),
    mutant("G2", "ES", "A node that leaves a group forgets its term and vote in that group."),
    mutant("G4", "DUR", "A completed disk write is reported to the wrong group."),
    mutant("G10a", "EO", "A group created by a split doesn't inherit the client sessions."),
    mutant("G10b", "DUR", "A node that loads a snapshot forgets the split in progress."),
    mutant("G10c", "DUR", "A split finishes when just one member has stored the new group."),
    mutant("G10d", "EO DUR", "A duplicated split request is applied twice."),
    mutant(
        "G10e",
        "ES DUR",
        "Replaying a split recreates the new group on a node that has already left that group.",
    ),
    mutant(
        "G10f",
        "ES DUR",
        "A member whose disk was replaced creates the new group of a split as if it still had \
         its original disk.",
    ),
    mutant("G10g", "DUR", "A delayed request to finish one split finishes the next split."),
    mutant("G10h", "CFG", "A split creates the new group with an outdated membership."),
    mutant(
        "G11",
        "REC DUR",
        "Entries are moved to the end of the shared log without a record of the move.",
    ),
    mutant(
        "G12",
        "DUR",
        "An application's database is trusted based on its applied index alone, even if it came \
         from a different log.",
    ),
    mutant(
        "G13",
        "EO",
        "An application's database loses the saved results of session commands on restart.",
    ),
    mutant(
        "G14",
        "DUR",
        "When a group has two diverged logs, recovery assumes that the one that starts later is \
         current.",
    ),
    mutant(
        "G15",
        "DUR",
        "A restored group serves data that has since been split off into another group.",
    ),
    mutant("G16", "DUR", "A group's last member leaves without recording the group's deletion."),
    mutant("G17", "DUR", "Hosts with empty disks create a group while a member is silent."),
    mutant("G18", "DUR", "A known group is created again while the nodes it moved to are down."),
    mutant("G19", "DUR", "A host with an empty disk creates a group without waiting for callers."),
    mutant("G20", "DUR", "A group that has lost every replica is created again, empty."),
    mutant(
        "I1a",
        "ES LC",
        "A replica that is still catching up votes and starts elections based on an outdated \
         membership.",
    ),
    mutant(
        "I1b",
        "CFG",
        "A replica that is still catching up concludes from an outdated membership that it was \
         removed.",
    ),
    mutant(
        "I2a",
        "ID DUR",
        "An initial member with an empty disk bootstraps the group without checking with its \
         peers.",
    ),
    mutant("I2b", "ID LM", "A replica accepts entries and snapshots from an unrelated log."),
    mutant(
        "I2c",
        "ID DUR",
        "A delayed vote elects a bootstrapping candidate, which then records a voter's disk \
         that has since been wiped.",
    )
    .unseen(
        "a vote must be delayed until the group has bootstrapped and the voter's disk has been \
         wiped; `raft-sim explore` finds this bug",
    ),
    mutant("I2d", "ID DUR", "A majority of empty members bootstrap while the others are silent."),
    mutant(
        "I2e",
        "ID DUR",
        "An empty member bootstraps before later members have had time to call.",
    ),
    mutant("I2f", "ID DUR", "A sole voter that restarts leads before later members can call."),
    mutant("I3a", "ID DUR", "A member keeps voting after its disk was rolled back."),
    mutant("I3b", "ID DUR", "A replica discards committed entries that the leader has lost."),
    mutant("J33", "ID DUR", "A replica accepts proposals after its log is proven wrong."),
    mutant("J34", "ID DUR", "A replica forgets at a restart that its log is proven wrong."),
    mutant(
        "J35",
        "ID DUR",
        "A leader keeps serving although a member proves that writes are lost.",
    ),
    mutant("J30", "LIVE", "A leftover member without a quorum stops a new cluster."),
    mutant("J31", "LIVE", "A disk from before a membership change proves that writes are lost."),
    mutant("J32", "ID", "A second cluster keeps serving beside the original."),
    mutant("J40", "DUR", "Replicas that all have different states go on taking backups.")
        .unseen("simulated state machines are deterministic, and their nodes compare no hashes"),
    mutant(
        "J1",
        "ID DUR",
        "An empty member bootstraps a new cluster even though a peer with data has contacted it.",
    ),
    mutant(
        "J2",
        "LIVE",
        "A disk rolled back to before members were added causes the healthy quorum to stop.",
    ),
    mutant(
        "J3",
        "DUR",
        "Members with rolled-back disks elect a leader even though a peer reports later commits.",
    ),
    mutant(
        "J4",
        "LIVE",
        "An empty member keeps the cluster ID from its first start instead of adopting the \
         existing cluster's ID.",
    ),
    mutant(
        "J5",
        "ID",
        "The initial members bootstrap although an existing cluster contacted one of them.",
    ),
    mutant("J6", "ID", "An empty member forgets a peer with data when that peer stops responding."),
    mutant(
        "J7",
        "ID",
        "A single member bootstraps although incoming peer connections fail their handshakes.",
    ),
    mutant("J10", "ID", "An empty member ignores backups if the operator expects a new cluster."),
    mutant("J11", "ID", "Several empty members give an existing cluster no time to call."),
    mutant("J12", "ID", "A node that can't probe ignores the callers that it has refused."),
    mutant("J13", "LIVE", "A port scanner keeps a single member from ever bootstrapping."),
    mutant("J8", "ID", "A restored member starts next to an old cluster that has a quorum."),
    mutant(
        "J9",
        "ID",
        "A restored member assumes that a voter is empty because it knows the voter only through \
         a peer.",
    ),
    mutant("J22", "DUR", "A copy that was running when its member moved gets a vote."),
    mutant("J23", "LIVE", "A member that has arrived at its new address stays left behind."),
    mutant("J36", "ID", "A second cluster keeps serving beside an original with another ID."),
    mutant("J20", "DUR", "The copy that a moved member has left behind gets a vote."),
    mutant(
        "J21",
        "LIVE",
        "A member that moves back with its newest disk is taken for an old copy.",
    ),
    mutant(
        "H1",
        "ID",
        "A leader readmits a member with a new disk without waiting for the original disk to \
         return.",
    ),
    mutant("H2", "CFG", "A spare replaces an unresponsive voter without a grace period."),
    mutant(
        "H3",
        "LIVE",
        "A spare is promoted in addition to the failed voter instead of replacing it.",
    ),
    mutant("H4", "LIVE", "A voter with a hung disk is considered healthy."),
    mutant(
        "H5",
        "LIVE",
        "A leader transfers leadership to a preferred member that can't reach a quorum.",
    ),
    mutant("Q1", "MT", "A new leader ignores the time of its predecessor, so the time goes back."),
    mutant("Q2", "LIVE", "The group's time stands still after the leader's clock jumps back."),
    mutant("Q3", "ID", "A restored group keeps the epoch of its backup."),
    mutant("Q4", "LIVE", "The group's clock starts while a member runs an earlier release."),
    mutant("Q5", "LIVE", "A new leader forgets a timer that was set under its predecessor."),
    mutant("B1", "EO", "A restore applies commands twice if two backup files overlap."),
    mutant("B2", "DUR", "A backup series with a gap is reported as restorable."),
    mutant("B3", "DUR", "Backups expire based on the wall clock alone."),
    mutant("B4", "DUR", "Backups get their timestamps from a clock that is running behind."),
    mutant("B5", "DUR", "A leader caches the list of backups and never rechecks the files."),
    mutant(
        "B6",
        "DUR",
        "Backup files are chained by index alone, even if they come from different logs.",
    ),
    mutant("B7", "DUR", "Only the leader reports backup lag."),
    mutant("B8", "DUR", "A leader applies its own retention to backups that others have written."),
    mutant("B9", "DUR", "A restore chooses between the backups of a cluster and its clone."),
    mutant("B10", "LIVE", "A restore takes any overlapping backup files for a clone's."),
    mutant("K1", "LIN", "A member that joins a restored cluster serves the old revisions.")
        .unseen(OF_THE_STORE),
    mutant("K2", "LIN", "Two restores of the same backup continue at the same revision.")
        .unseen(OF_THE_STORE),
    mutant("K3", "LIN", "A watch resumes after a restore although it has seen one lost write.")
        .unseen(OF_THE_STORE),
    mutant("V1", "LIN", "A transaction's comparison treats an unreadable value as a missing key.")
        .unseen(OF_THE_STORE),
    mutant("V2", "DUR", "The key-value store deletes value files that it still needs.")
        .unseen(OF_THE_STORE),
];

const OF_THE_STORE: &str =
    "raft-sim doesn't include the key-value store, so a separate test covers this bug";
