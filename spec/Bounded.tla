------------------------------ MODULE Bounded ------------------------------
(* The behaviours of Raftnow.tla within bounds, for TLC.  Restarts, losses  *)
(* and duplicates are unbounded.  tests/rigs/spec/searches.py has the constants.  *)
EXTENDS Raftnow

CONSTANTS MaxTerm,
          MaxIndex,    \* a leader appends commands and configurations up to this index
          MaxChanges,  \* of the voters, in one log
          Omitted,     \* the steps that the search leaves out after the opening, to reach further
          Opening      \* every behaviour begins with these steps, each <<action, node>>

VARIABLE opened  \* how many steps of Opening have been taken

Changes(log)   == Cardinality({n \in 2..Len(log) : log[n].voters # {}})
Uncommitted(i) == state[i].commit+1..Len(state[i].log)

\* The slices <<prev, last>> of `log` that are new to a node that has it up to `known`.  While
\* LogMatching holds for all logs that were ever sent, it does not matter where a slice begins.
Slices(log, known) ==
    IF Disabled \cap {"consistency check", "truncate only on a conflict"} = {}
    THEN {0} \X (known+1..Len(log))
    ELSE {s \in (0..Len(log)) \X (0..Len(log)) : s[1] <= s[2]}

\* election.may_campaign, but regardless of the commit index.
MayCampaign(i) == LET log == state[i].log
                  IN  i \in Voters(log) \cup Voters(Prefix(log, ConfigIndex(log) - 1))

Actions == {"Campaign", "UpdateTerm", "GrantVote", "BecomeLeader", "StepDown", "Propose",
            "ChangeVoters", "AcceptEntries", "AcceptCatchUp", "LeaderCommit", "OverheardCommit",
            "LearnCommit", "Persist", "Restart", "BeginRead", "ConfirmRead"}

Step(action, i) ==
    LET s == state[i] IN
    CASE action = "Campaign"     -> s.term < MaxTerm /\ MayCampaign(i) /\ Campaign(i)
      [] action = "UpdateTerm"   -> \E term \in 1..MaxTerm : UpdateTerm(i, term)
      [] action = "GrantVote"    -> \E candidate \in Node \ {i} : GrantVote(i, candidate)
      [] action = "BecomeLeader" -> BecomeLeader(i)
      [] action = "StepDown"     -> StepDown(i)
      [] action = "Propose"      -> Len(s.log) < MaxIndex /\ Propose(i)
      [] action = "ChangeVoters" ->
            /\ s.role = "leader" /\ Len(s.log) < MaxIndex /\ Changes(s.log) < MaxChanges
            /\ \E voters \in SUBSET Node \ {Voters(s.log)} : ChangeVoters(i, voters)
      [] action = "AcceptEntries" ->
            \E m \in Sent("AppendEntries") :
                m.src # i /\ \E p \in Slices(m.log, s.matched) : AcceptEntries(i, m, p[1], p[2])
      [] action = "AcceptCatchUp" ->
            \E theirs \in {SenderLog(i, m) : m \in Sent("CatchUp")} :
                \E p \in Slices(theirs, CommonLength(theirs, s.log)) :
                    AcceptCatchUp(i, theirs, p[1], p[2])
      [] action = "LeaderCommit"    -> \E n \in Uncommitted(i) : LeaderCommit(i, n)
      [] action = "OverheardCommit" -> \E n \in Uncommitted(i) : OverheardCommit(i, n)
      [] action = "LearnCommit"     -> \E n \in Uncommitted(i) : LearnCommit(i, n)
      [] action = "Persist" -> (outbox[i] # {} \/ durable[i] # Persistent(s)) /\ Persist(i)
      [] action = "Restart" -> \E found \in Recoverable(i), n \in 0..s.commit : Restart(i, found, n)
      \* Only a read whose index is too low can violate LinearizableReads.
      [] action = "BeginRead"   -> BeginRead(i) /\ read'.index < read'.required
      [] action = "ConfirmRead" -> ConfirmRead(i)

OpeningStep == /\ opened < Len(Opening) /\ opened' = opened + 1
               /\ Step(Opening[opened + 1][1], Opening[opened + 1][2])

FreeSteps == (Actions \X Node) \ Omitted
FreeStep(step) == opened = Len(Opening) /\ Step(step[1], step[2]) /\ UNCHANGED opened

BoundedInit == Init /\ opened = 0
BoundedNext == OpeningStep \/ \E step \in FreeSteps : FreeStep(step)

\* States are equivalent if they differ only in requests and votes of elections that are over.
\* Votes after term 1 are kept, because they decide who has a lease (Grantors).
IsCandidate(i, term) == state[i].role = "candidate" /\ state[i].term = term
IsRelevant(m) == \/ "RequestVote after the write" \in Disabled  \* an election can be repeated
                 \/ CASE m.type = "RequestVote" -> IsCandidate(m.src, m.term)
                      [] m.type = "Vote"        -> IsCandidate(m.dst, m.term) \/ m.term > 1
                      [] OTHER                  -> TRUE
View == <<state, durable, [i \in Node |-> {m \in outbox[i] : IsRelevant(m)}],
          {m \in network : IsRelevant(m)}, read, elected, committed, opened>>
=============================================================================
