------------------------------- MODULE Leases -------------------------------
(***************************************************************************)
(* One key lease, used as a lock.  Its owner renews it with linearizable   *)
(* reads, and the leader appends an expiry when none has arrived for TTL.  *)
(* Another node can acquire the lock as soon as an expiry is committed.    *)
(*                                                                         *)
(* Raft is reduced to what Raftnow.tla checks: there is one log, a new     *)
(* leader keeps the committed entries, and only the current leader can     *)
(* confirm a read.  Time is in ticks of the leader's clock.  During one    *)
(* lease, the owner's clock may fall behind by Drift ticks, and the owner  *)
(* may be paused for Margin ticks.                                         *)
(***************************************************************************)
EXTENDS Integers, Sequences

CONSTANTS TTL, Drift, Margin, MaxTerm, Disabled

VARIABLES term, log,     \* the key is set before the first entry of this log
          sent, commit,  \* indexes
          silence,       \* the leader's timer: ticks since a read of the owner arrived
          orphan,        \* a deposed leader has an expiry that the current one lacks
          read,          \* the owner's pending read
          lease,         \* the owner's timer for its lease
          inside         \* the owner is in the body of `async with cluster.lock(...)`

leader == <<term, log, sent, commit, silence, orphan>>

Guard(name, condition) == name \in Disabled \/ condition
Unless(name, guarded, unguarded) == IF name \in Disabled THEN unguarded ELSE guarded

HasExpiry(from, to) == \E n \in from..to : log[n].op = "expire"
Entry(t, op) == [term |-> t, op |-> op]

\* A timer of the owner: the ticks that it has counted, and those that it has missed.
Started == [age |-> 0, lag |-> 0]
RunOut  == [age |-> TTL, lag |-> 0]
Ticked(timer) == IF timer.age = TTL THEN {RunOut}
                 ELSE {[timer EXCEPT !.age = @ + 1]}
                      \cup IF timer.lag < Drift THEN {[timer EXCEPT !.lag = @ + 1]} ELSE {}

\* The age of the lease at which the body is cancelled.
CancelAt == TTL - Unless("subtract the drift", Drift, 0) - Unless("subtract the margin", Margin, 0)

NoRead == [stage |-> "none", timer |-> RunOut, term |-> 0, index |-> 0]

Init == /\ term = 1 /\ log = <<Entry(1, "noop")>> /\ sent = 1 /\ commit = 1
        /\ silence = 0 /\ orphan = FALSE /\ read = NoRead /\ lease = RunOut /\ inside = FALSE

\* A body that is due to be cancelled has left before Margin more ticks have passed.
Tick ==
    /\ silence' = IF silence < TTL THEN silence + 1 ELSE TTL
    /\ lease' \in Ticked(lease)
    /\ inside => lease'.age < CancelAt + Margin /\ lease'.age < TTL
    /\ \E timer \in Ticked(read.timer) : read' = [read EXCEPT !.timer = timer]
    /\ UNCHANGED <<term, log, sent, commit, orphan, inside>>

-----------------------------------------------------------------------------
(* The leader. *)

AppendExpiry ==
    /\ ~HasExpiry(1, Len(log))
    /\ silence = TTL \/ (orphan /\ Unless("an expiry is never forwarded", FALSE, TRUE))
    /\ log' = Append(log, Entry(term, "expire"))
    /\ UNCHANGED <<term, sent, commit, silence, orphan, read, lease, inside>>

Replicate ==
    /\ \/ sent < Len(log) /\ sent' = sent + 1 /\ UNCHANGED commit
       \/ \E n \in commit+1..sent : log[n].term = term /\ commit' = n /\ UNCHANGED sent
    /\ UNCHANGED <<term, log, silence, orphan, read, lease, inside>>

\* The new leader has not received the reads that went to the old one.
ElectLeader ==
    /\ term < MaxTerm /\ term' = term + 1
    /\ \E kept \in commit..Len(log) :
          /\ log' = Append(SubSeq(log, 1, kept), Entry(term + 1, "noop"))
          /\ sent' = kept
          /\ orphan' = (orphan \/ HasExpiry(kept + 1, Len(log)))
    /\ silence' = Unless("timers restart in each term", 0, TTL)
    /\ UNCHANGED <<commit, read, lease, inside>>

\* An expiry that a deposed leader still has may return with a later leader (Figure 8).
ElectDeposedLeader ==
    /\ orphan /\ term < MaxTerm /\ term' = term + 1 /\ log[commit].term = 1
    /\ log' = SubSeq(log, 1, commit) \o <<Entry(1, "expire"), Entry(term + 1, "noop")>>
    /\ sent' = commit + 1 /\ silence' = 0 /\ orphan' = FALSE
    /\ UNCHANGED <<commit, read, lease, inside>>

GrantRead ==
    /\ read.stage = "sent"
    /\ Guard("no read while an expiry is unsent", ~HasExpiry(sent + 1, Len(log)))
    /\ read' = [read EXCEPT !.stage = "granted", !.term = term, !.index = sent]
    /\ silence' = 0
    /\ UNCHANGED <<term, log, sent, commit, orphan, lease, inside>>

-----------------------------------------------------------------------------
(* The owner. *)

\* It gives up any pending read.
BeginRenewal ==
    /\ read' = [NoRead EXCEPT !.stage = "sent", !.timer = Started]
    /\ UNCHANGED <<leader, lease, inside>>

FinishRenewal ==
    /\ read.stage = "granted"
    /\ \E applied \in read.index..commit :
          /\ Guard("a renewal needs an entry of its term", log[applied].term >= read.term)
          /\ ~HasExpiry(1, applied)
    /\ lease' = Unless("a lease starts when the read begins", read.timer, Started)
    /\ read' = NoRead
    /\ UNCHANGED <<leader, inside>>

Enter == /\ Guard("a read confirms the lock", lease.age < CancelAt)
         /\ inside' = TRUE /\ UNCHANGED <<leader, read, lease>>

Leave == inside' = FALSE /\ UNCHANGED <<leader, read, lease>>

Next == \/ Tick \/ AppendExpiry \/ Replicate \/ ElectLeader \/ ElectDeposedLeader \/ GrantRead
        \/ BeginRenewal \/ FinishRenewal \/ Enter \/ Leave

\* The key outlives the body, so no other node can hold the lock at the same time.
MutualExclusion == inside => ~HasExpiry(1, commit)
=============================================================================
