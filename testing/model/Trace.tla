-------------------------------- MODULE Trace --------------------------------
(***************************************************************************)
(* Follows a run of the simulator, which `raft-sim traces` has written as  *)
(* the sequence Steps. The run is a behaviour of Raft.tla if the checker   *)
(* gets through all steps.                                                 *)
(*                                                                         *)
(* A step names its action and its node. It also has the term, vote, last  *)
(* entry, commit index and floor that the real node had after it, unless   *)
(* the node took further steps before it could be looked at.               *)
(***************************************************************************)
EXTENDS Raft

CONSTANT Steps
VARIABLE done

TraceInit == Init /\ done = 0

\* A real node may send only the promises that the model has.
HasPromised(e) ==
    LET incarnation == node[e.n].incarnation IN
    CASE e.a = "SendVote" ->
            [from |-> e.n, incarnation |-> incarnation, term |-> e.term, for |-> e.to] \in votes
      [] e.a = "SendAck" ->
            \E l \in leaders :
                /\ l.term = e.term /\ e.index <= Len(l.log)
                /\ l.log[e.index].term = e.term =>
                    \E a \in acks : Implies(a, [from |-> e.n, incarnation |-> incarnation,
                                                term |-> e.term, index |-> e.index])

Takes(e) ==
    CASE e.a = "Write" -> Write(e.n, e.index)
      [] e.a = "WriteFloor" -> WriteFloor(e.n)
      [] e.a = "Sync" -> Sync(e.n)
      [] e.a = "Restart" -> Restart(e.n)
      [] e.a = "Wipe" -> Wipe(e.n, e.incarnation)
      [] e.a = "Leave" -> Leave(e.n)
      [] e.a = "Abstain" -> Abstain(e.n)
      [] e.a = "Admit" -> Admit(e.n, e.floor)
      [] e.a = "Adopt" -> Adopt(e.n, e.term)
      [] e.a = "StepDown" -> StepDown(e.n)
      [] e.a = "Campaign" -> Campaign(e.n)
      [] e.a = "Vote" -> Vote(e.n, e.to)
      [] e.a = "Lead" -> Lead(e.n, e.members)
      [] e.a = "Propose" -> Propose(e.n)
      [] e.a = "Change" -> Change(e.n, e.members)
      [] e.a = "Accept" -> Accept(e.n, e.index)
      [] e.a = "Install" -> Install(e.n, e.index)
      [] e.a = "Commit" -> Commit(e.n, e.index)
      [] e.a = "Learn" -> Learn(e.n, e.index)
      [] OTHER -> HasPromised(e) /\ UNCHANGED vars

Observed(s) == <<s.term, s.vote, LastId(s.log), s.commit, s.floor>>

TraceNext ==
    /\ done < Len(Steps)
    /\ LET e == Steps[done + 1] IN
        /\ Takes(e)
        /\ "then" \in DOMAIN e => Observed(node'[e.n]) = e.then
    /\ done' = done + 1

=============================================================================
