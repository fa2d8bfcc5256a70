------------------------------- MODULE Traced -------------------------------
(* Trace validation.  Each event that tests/rigs/spec/trace.py has recorded must  *)
(* be a step of Raftnow.tla, and end in the state that the code was in.     *)
(* A trace is followed up to the first event for which that is not so.      *)
EXTENDS Raftnow, TLC

CONSTANT Traces        \* a sequence of sequences of events
VARIABLES run, taken,  \* which trace this behaviour follows, and how far
          events       \* Traces[run], because TLC would evaluate Traces again at each use

\* A frame that the code has sent must be among the messages that the specification allows.
WasSent(e) ==
    \E m \in Sent(e.type) :
        /\ m.src = e.node /\ m.term = e.term
        /\ CASE e.type = "Ack"           -> m.index >= e.index
             [] e.type = "Vote"          -> m.dst = e.dst
             [] e.type = "RequestVote"   -> m.last = e.last
             [] e.type = "AppendEntries" -> Len(m.log) >= e.index /\ m.commit >= e.commit

Step(e, i, term, vote, commit) ==
    CASE e.action = "Campaign"        -> Campaign(i)
      [] e.action = "UpdateTerm"      -> UpdateTerm(i, term)
      [] e.action = "StepDown"        -> StepDown(i)
      [] e.action = "GrantVote"       -> GrantVote(i, vote)
      [] e.action = "BecomeLeader"    -> BecomeLeader(i)
      [] e.action = "Propose"         -> Propose(i)
      [] e.action = "ChangeVoters"    -> ChangeVoters(i, e.voters)
      [] e.action = "LeaderCommit"    -> LeaderCommit(i, commit)
      [] e.action = "OverheardCommit" -> OverheardCommit(i, commit)
      [] e.action = "LearnCommit"     -> LearnCommit(i, commit)
      [] e.action = "Persist"         -> Persist(i)
      [] e.action = "Restart"         -> \E found \in Recoverable(i) : Restart(i, found, commit)
      [] e.action = "AcceptEntries"   ->
            \E m \in Sent("AppendEntries") :
                m.term = term /\ Len(m.log) >= e.last /\ AcceptEntries(i, m, e.prev, e.last)
      [] e.action = "AcceptCatchUp"   ->
            \E theirs \in {Prefix(SenderLog(i, m), e.theirs[2]) : m \in Sent("CatchUp")} :
                Last(theirs) = e.theirs /\ AcceptCatchUp(i, theirs, e.prev, e.last)

\* Not a step of the protocol: a scenario gives a node its journal before its first start.
Preload(e, i) ==
    \E s \in {[state[i] EXCEPT !.term = e.after[1], !.vote = e.after[2],
                               !.log = [n \in 1..Len(e.terms) |->
                                           [term |-> e.terms[n], voters |-> {}]] \o <<>>]} :
        /\ state' = [state EXCEPT ![i] = s]
        /\ durable' = [durable EXCEPT ![i] = Persistent(s)]
        /\ network' = Add(network, CatchUps(s.log))
        /\ UNCHANGED <<outbox, read, elected, committed>>

Observed(s) == <<s.term, s.vote, s.role, s.commit, Last(s.log)>>
IsSafe == ElectionSafety /\ LogMatching /\ LeaderCompleteness /\ StateMachineSafety

TraceInit == /\ Init /\ taken = 0
             /\ \E traces \in {Traces} : run \in DOMAIN traces /\ events = traces[run]
TraceNext ==
    /\ taken < Len(events)
    /\ \E e \in {events[taken + 1]} :
          CASE e.action = "End"     -> IsSafe = TRUE /\ UNCHANGED vars
            [] e.action = "Send"    -> WasSent(e) = TRUE /\ UNCHANGED vars
            [] e.action = "Preload" -> Preload(e, e.node)
            [] OTHER -> /\ Step(e, e.node, e.after[1], e.after[2], e.after[4])
                        /\ Observed(state'[e.node]) = e.after
    /\ taken' = taken + 1 /\ UNCHANGED <<run, events>>
    /\ PrintT(<<"accepted", run, taken + 1>>)

Position == <<run, taken>>
=============================================================================
