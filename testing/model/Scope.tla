-------------------------------- MODULE Scope --------------------------------
(***************************************************************************)
(* The steps of Raft.tla within limits that a model checker can exhaust,   *)
(* and mistakes that it has to find. The files in scopes/ set the limits.  *)
(*                                                                         *)
(* A follower learns a commit index only if that makes it a learner, which *)
(* votes for more logs; knowing less only allows more campaigns. Followers *)
(* install no snapshots, which bring nothing that Accept does not.         *)
(***************************************************************************)
EXTENDS Raft

CONSTANTS
    Start,       \* "blank", or "led": node 1 leads, and all have its first entry
    First, Second, Third,  \* the nodes that campaign in each of three terms
    Entries,     \* the length of the longest log
    Commands,    \* the terms whose leaders append commands
    Slow,        \* the nodes that may act before they have synced; others sync at once
    Voters,      \* the sets of voters to which a leader may change
    Faults,      \* the number of faults
    Restarts, Wipes, Leaves  \* the nodes that each kind of fault may hit

VARIABLE faults

-----------------------------------------------------------------------------

Led ==
    LET members == [Bootstrap EXCEPT !.disks = [n \in Node |-> IF n \in Initial THEN 1 ELSE NoDisk]]
        log == <<[term |-> 1, members |-> members]>>
        held == [BlankDisk(1) EXCEPT !.term = 1, !.vote = 1, !.log = log]
        on(n) == IF n \in Initial THEN held ELSE BlankDisk(1)
    IN  /\ disk = [n \in Node |-> on(n)]
        /\ node = [n \in Node |->
                    IF n = 1 THEN [Process(held, {}) EXCEPT !.role = "leader", !.commit = 1]
                    ELSE Process(on(n), {})]
        /\ writes = [n \in Node |-> <<>>]
        /\ requests = {}
        /\ votes = UNION {VotesOf(n, held) : n \in Initial}
        /\ acks = UNION {AcksOf(n, held) : n \in Initial}
        /\ leaders = {[from |-> 1, term |-> 1, log |-> log, commit |-> 1]}

ScopeInit == faults = 0 /\ IF Start = "led" THEN Led ELSE Init

-----------------------------------------------------------------------------

Recording(recorded, disks) ==
    [Bootstrap EXCEPT !.disks = [n \in Node |-> IF n \in recorded THEN disks[n] ELSE NoDisk]]

\* The first entry records all who have elected the leader, and maybe others.
FirstMembers(n) ==
    IF node[n].log # <<>> THEN {Members(node[n].log)}
    ELSE LET electors == {v.from : v \in {w \in votes : w.term = node[n].term /\ w.for = n}}
             known == {[m \in Node |-> 1], [m \in Node |-> node[m].incarnation]}
         IN {Recording(recorded, disks) : recorded \in {electors, Initial},
                                          disks \in {d \in known : d[n] = node[n].incarnation}}

\* Raft.tla decides which of these changes are allowed: a step toward other
\* voters, the demotion of a voter with another disk, and the record of a disk.
Changes(old) ==
    LET recorded(members, nodes) ==
            [members EXCEPT !.disks = [n \in Node |-> IF n \in nodes THEN node[n].incarnation
                                                      ELSE members.disks[n]]]
        toward(voters) == recorded([old EXCEPT !.all = @ \cup voters, !.voters = voters],
                                   voters \ old.voters)
        others == {n \in old.all : old.disks[n] # node[n].incarnation}
    IN  IF old.outgoing # {} THEN {recorded([old EXCEPT !.outgoing = {}], others \ old.voters)}
        ELSE UNION {{toward(voters), [toward(voters) EXCEPT !.outgoing = old.voters]}
                    : voters \in Voters \ {old.voters}}
             \cup {[old EXCEPT !.voters = @ \ {n}, !.outgoing = old.voters] : n \in others}
             \cup {recorded(old, {n}) : n \in others}

Floors == UNION {{IdAt(l.log, l.commit), LastId(l.log)} : l \in leaders}

Step(n) ==
    LET s == node[n] IN
    \/ \E term \in {r.term : r \in {q \in requests : HasLeft(q)}} \cup {l.term : l \in leaders} :
        Adopt(n, term)
    \/ n \in <<First, Second, Third, {}>>[s.term + 1] /\ Campaign(n)
    \/ \E candidate \in {r.from : r \in requests} : Vote(n, candidate)
    \/ s.role = "candidate" /\ Len(s.log) < Entries /\ \E members \in FirstMembers(n) : Lead(n, members)
    \/ s.term \in Commands /\ Len(s.log) < Entries /\ Propose(n)
    \/ /\ s.role = "leader" /\ Len(s.log) < Entries
       /\ \E members \in Changes(Members(s.log)) : Change(n, members)
    \/ s.role = "follower" /\ \E len \in 1..Entries : Accept(n, len)
    \/ s.role = "leader" /\ \E index \in 1..Len(s.log) : Commit(n, index)
    \/ /\ s.role = "follower" /\ IsVoterSinceCommit(n, s)
       /\ \E index \in 1..Len(s.log) :
            ~IsVoterSinceCommit(n, [s EXCEPT !.commit = index]) /\ Learn(n, index)
    \/ IsEmpty(s) /\ Start = "led" /\ \E floor \in Floors : Admit(n, floor)
    \/ n \in Slow /\ writes[n] = <<>> /\ (Write(n, Len(s.log)) \/ WriteFloor(n))
    \/ Sync(n)

\* Nothing is promised unless an initial member has committed data before the
\* first disk is lost, and keeps it.
Survives ==
    \E m \in Initial \ (Wipes \cup Leaves) :
        \E l \in leaders : l.commit > 0 /\ Shares(disk[m].log, l.log, 1)

Fault(n) ==
    \/ n \in Restarts /\ Restart(n)
    \/ n \in Wipes /\ Survives /\ Wipe(n, node[n].incarnation + 1)
    \/ n \in Leaves /\ Survives /\ Leave(n)

\* Write and Sync in one step.
Flush(n) ==
    /\ Stores(n, Image(node[n], Len(node[n].log)))
    /\ UNCHANGED <<node, writes, requests, leaders, faults>>

ScopeNext ==
    LET unsynced == {n \in Node \ Slow : Image(node[n], Len(node[n].log)) # disk[n]} IN
    IF unsynced # {} THEN \E n \in unsynced : Flush(n)
    ELSE \E n \in Node : \/ Step(n) /\ UNCHANGED faults
                         \/ faults < Faults /\ Fault(n) /\ faults' = faults + 1

-----------------------------------------------------------------------------
(* Mistakes. Each can take the place of one definition of Raft.tla.        *)

Always1(a) == TRUE
Always2(a, b) == TRUE
Always3(a, b, c) == TRUE
IsLonger(last, s) == last[2] >= Len(s.log)
WasLearner(n, s) == ~IsVoter(MembersAt(s.log, s.commit), n)
IsOneShort(some, voters) == 2 * (Cardinality(some \cap voters) + 1) > Cardinality(voters)
NewVotersAgree(members, some) == IsMajority(some, members.voters)
UnsyncedVotes == votes \cup UNION {VotesOf(n, node[n]) : n \in Node}
UnsyncedAcks == acks \cup UNION {AcksOf(n, node[n]) : n \in Node}

=============================================================================
