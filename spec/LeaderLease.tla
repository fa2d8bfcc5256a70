---------------------------- MODULE LeaderLease ----------------------------
(***************************************************************************)
(* The clocks of the leader lease (thesis 6.4.1), between the leader of    *)
(* term Term and any one voter.  Raftnow.tla has no clock: it assumes the  *)
(* invariant of this module for each voter, and counts the majority.       *)
(*                                                                         *)
(* Time is in ticks of the voter's clock.  During one grant, the leader's  *)
(* clock may fall behind by Drift ticks.  Frames may be lost, delayed and  *)
(* duplicated.  Any other term may get a leader at any time.               *)
(***************************************************************************)
EXTENDS Integers

CONSTANTS Grant,  \* Settings.lease_grant_ms
          Drift, Term, MaxTerm, Disabled

VARIABLES heartbeats,  \* the ages of those that the leader has sent
          acks,        \* the ages of those that the voter has acked
          lease,       \* the leader's timer: the age of the voter's grant
          quiet,       \* the voter's timer: ticks since its last heartbeat or restart
          votes,       \* the terms in which it has voted
          elected,     \* the terms that have had a leader
          transfers    \* the terms whose leader has sent a TimeoutNow

Guard(name, condition) == name \in Disabled \/ condition
Unless(name, guarded, unguarded) == IF name \in Disabled THEN unguarded ELSE guarded

Old == Grant + Drift  \* timers stop here
Ticked(age) == IF age < Old THEN age + 1 ELSE Old

Init == /\ heartbeats = {} /\ acks = {} /\ lease = Old /\ quiet = Old
        /\ votes = {} /\ elected = {Term} /\ transfers = {}

Tick == /\ heartbeats' = {Ticked(age) : age \in heartbeats} \ {Old}
        /\ acks' = {Ticked(age) : age \in acks} \ {Old}
        /\ lease' = Ticked(lease) /\ quiet' = Ticked(quiet)
        /\ UNCHANGED <<votes, elected, transfers>>

-----------------------------------------------------------------------------
(* The leaders: Raft.has_lease, Raft.transfer. *)

SendHeartbeat == /\ heartbeats' = heartbeats \cup {0}
                 /\ UNCHANGED <<acks, lease, quiet, votes, elected, transfers>>

CountGrant ==
    /\ \E age \in acks : lease' = Unless("a leader lease starts with the heartbeat", age, 0)
    /\ UNCHANGED <<heartbeats, acks, quiet, votes, elected, transfers>>

Elect(term) == /\ elected' = elected \cup {term}
               /\ UNCHANGED <<heartbeats, acks, lease, quiet, votes, transfers>>

Transfer(term) == /\ term \in elected \ {MaxTerm} /\ transfers' = transfers \cup {term}
                  /\ UNCHANGED <<heartbeats, acks, lease, quiet, votes, elected>>

\* The leader's clock may show as little as lease - Drift.
IsGrantCounted ==
    /\ lease - Drift < Grant - Unless("a leader lease allows for drift", Drift, 0)
    /\ Guard("a transfer revokes the lease", Term \notin transfers)

-----------------------------------------------------------------------------
(* The voter: raft/election.py. *)

GrantLease ==
    /\ Guard("no grant to a stale leader", \A term \in votes : term <= Term)
    /\ \E age \in heartbeats : acks' = acks \cup {age}
    /\ quiet' = 0
    /\ UNCHANGED <<heartbeats, lease, votes, elected, transfers>>

\* It forgets when it last granted the lease.
Restart == /\ quiet' = Unless("restart vote delay", 0, Old)
           /\ UNCHANGED <<heartbeats, acks, lease, votes, elected, transfers>>

\* The election of `term` may have been started by a TimeoutNow.
IsTransfer(term) ==
    \E from \in transfers : from < term /\ Guard("a stale TimeoutNow is ignored", from = term - 1)

\* For another node or, after an election timeout of at least Grant, for itself.
Vote(term) ==
    /\ \A earlier \in votes : earlier < term
    /\ Guard("a grant withholds the vote", quiet >= Grant) \/ IsTransfer(term)
    /\ votes' = votes \cup {term}
    /\ UNCHANGED <<heartbeats, acks, lease, quiet, elected, transfers>>

Next == \/ Tick \/ SendHeartbeat \/ CountGrant \/ GrantLease \/ Restart
        \/ \E term \in 1..MaxTerm : Elect(term) \/ Transfer(term) \/ Vote(term)

\* A voter whose grant is counted has not voted in the election of the next leader.  It may have
\* voted in a later one, if that leader has transferred its leadership.
GrantIsKept ==
    IsGrantCounted => \A term \in votes \cap elected :
                          term > Term => \E between \in elected : Term < between /\ between < term
=============================================================================
