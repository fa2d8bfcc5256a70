------------------------------- MODULE Leases -------------------------------
(***************************************************************************)
(* One lock: firmware/services/leases.py.  A contender puts its lease into *)
(* the store, and renews it with lease reads.  The lease is removed when   *)
(* the contender releases it, or when the leader has received none of its  *)
(* reads for TTL.  No lease is used twice, so a node that tries again is   *)
(* another contender.                                                      *)
(*                                                                         *)
(* Raft is reduced to what Raftnow.tla checks: a new leader has the        *)
(* committed entries, and a leader that grants a read has no successor.    *)
(*                                                                         *)
(* Time is in ticks of the leader's clock.  During one lease, the holder's *)
(* clock may fall behind by Drift ticks, and the holder may be paused for  *)
(* Margin ticks.                                                           *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS Contender, Nobody, TTL, Drift, Margin, MaxTerm, Disabled

VARIABLES log,           \* of the newest leader
          sent, commit,  \* indexes
          silence,       \* its timer: ticks since a read of the committed lease's owner arrived
          deposed,       \* the logs with which earlier leaders can still be elected (Figure 8)
          phase,         \* phase[c]: "waiting", "inside" the body of the lock, or "released"
          read,          \* read[c]: its pending read
          age            \* age[c]: ticks since the last read that found its lease began

leader     == <<log, sent, commit, silence, deposed>>
contenders == <<phase, read, age>>

Guard(name, condition) == name \in Disabled \/ condition
Unless(name, guarded, unguarded) == IF name \in Disabled THEN unguarded ELSE guarded

\* `owner` is the value of the lock's key after the entry.  A compare-and-set that fails changes
\* nothing, and is left out of the log.
Entry(term, owner, isExpiry) == [term |-> term, owner |-> owner, isExpiry |-> isExpiry]
Last(entries) == entries[Len(entries)]
Term == Last(log).term
Prefix(entries, n) == SubSeq(entries, 1, n)
IsPrefix(a, b) == Len(a) <= Len(b) /\ a = Prefix(b, Len(a))
HasAcquired(c, index) == \E n \in 1..index : log[n].owner = c

\* The last entry up to `index` that a leader has appended on its own: a no-op or an expiry.
LastOwn(index) ==
    LET own == {n \in 1..index : \/ n = 1 \/ (n > 1 /\ log[n].term # log[n-1].term)
                                 \/ Unless("a renewal sees each expiry", log[n].isExpiry, FALSE)}
    IN  CHOOSE n \in own : \A m \in own : m <= n

\* The body is cancelled when the holder's clock shows CancelAt, which may be Drift ticks late.
CancelAt == TTL - Unless("subtract the drift", Drift, 0) - Unless("subtract the margin", Margin, 0)
RunOut   == CancelAt + Drift + Margin  \* the age at which the holder has certainly left
NoRead   == [age |-> RunOut, term |-> 0, index |-> 0]

Init == /\ log = <<Entry(1, Nobody, FALSE)>> /\ sent = 1 /\ commit = 1
        /\ silence = 0 /\ deposed = {}
        /\ phase = [c \in Contender |-> "waiting"]
        /\ read = [c \in Contender |-> NoRead] /\ age = [c \in Contender |-> RunOut]

Tick ==
    /\ \A c \in Contender : phase[c] = "inside" => age[c] + 1 < RunOut
    /\ silence' = IF silence < TTL /\ log[commit].owner # Nobody THEN silence + 1 ELSE silence
    /\ age' = [c \in Contender |-> IF age[c] < RunOut THEN age[c] + 1 ELSE RunOut]
    /\ read' = [c \in Contender |-> IF read[c].age + 1 < NoRead.age
                                    THEN [read[c] EXCEPT !.age = @ + 1] ELSE NoRead]
    /\ UNCHANGED <<log, sent, commit, deposed, phase>>

-----------------------------------------------------------------------------
(* The leader.  A proposal may reach it at any later time. *)

Swap(old, new, isExpiry) ==
    /\ Last(log).owner # new
    /\ IF old = Nobody THEN Guard("acquire by compare-and-set", Last(log).owner = old)
                       ELSE Guard("remove by compare-and-set", Last(log).owner = old)
    /\ log' = Append(log, Entry(Term, new, isExpiry))
    /\ UNCHANGED <<sent, commit, silence, deposed, contenders>>

AppendAcquire(c) == ~HasAcquired(c, Len(log)) /\ Swap(Nobody, c, FALSE)
AppendRelease(c) == phase[c] = "released" /\ Swap(c, Nobody, FALSE)

AppendExpiry ==
    /\ log[commit].owner # Nobody
    /\ \/ silence = TTL
       \/ Unless("an expiry is never forwarded", FALSE, \E old \in deposed : Last(old).isExpiry)
    /\ Swap(log[commit].owner, Nobody, TRUE)

Send == /\ sent < Len(log) /\ sent' = sent + 1
        /\ UNCHANGED <<log, commit, silence, deposed, contenders>>

Commit ==
    /\ \E n \in commit+1..sent : log[n].term = Term /\ commit' = n
    /\ silence' = IF log[commit'].owner = log[commit].owner THEN silence ELSE 0
    /\ deposed' = {}  \* they lack an entry of this term
    /\ UNCHANGED <<log, sent, contenders>>

\* The new leader has not received the reads that went to the old one.
ElectLeader ==
    /\ Term < MaxTerm
    /\ \E from \in deposed \cup {log} : \E kept \in commit..Len(from) :
          /\ log' = Append(Prefix(from, kept), Entry(Term + 1, from[kept].owner, FALSE))
          /\ sent' = kept
    /\ deposed' = {old \in deposed \cup {log} : ~IsPrefix(old, log')}
    /\ silence' = Unless("timers restart in each term", 0, TTL)
    /\ UNCHANGED <<commit, contenders>>

-----------------------------------------------------------------------------
(* The contenders. *)

\* Contender c gives up any pending read, and the leader of `term` grants a new one from its leader
\* lease.  The request takes no time: a delay, or a round trip for a leader without the lease, only
\* makes the holder leave earlier.
LeaseRead(c, term) ==
    /\ phase[c] # "released" /\ HasAcquired(c, commit)
    /\ Guard("no leader lease beside a later leader", term = Term)
    /\ Guard("no read while an expiry is unsent", \A n \in sent+1..Len(log) : ~log[n].isExpiry)
    /\ LET index == Cardinality({n \in 1..sent : log[n].term <= term})  \* the last that it sent
       IN  read' = [read EXCEPT ![c] = [age |-> 0, term |-> term, index |-> LastOwn(index)]]
    /\ silence' = IF term = Term /\ log[commit].owner = c THEN 0 ELSE silence
    /\ UNCHANGED <<log, sent, commit, deposed, phase, age>>

\* It reads its own store, which may be behind the commit index.
Renew(c) ==
    /\ read[c] # NoRead
    /\ \E applied \in read[c].index..commit :
          /\ Guard("a renewal needs an entry of its term", log[applied].term >= read[c].term)
          /\ Guard("a renewal finds its own lease", log[applied].owner = c)
          /\ LET new == Unless("a lease starts when the read begins", read[c].age, 0)
             IN  age' = [age EXCEPT ![c] = IF new < @ THEN new ELSE @]
    /\ read' = [read EXCEPT ![c] = NoRead]
    /\ UNCHANGED <<leader, phase>>

Enter(c) ==
    /\ phase[c] = "waiting" /\ HasAcquired(c, commit)
    /\ Guard("a read confirms the lock", age[c] < CancelAt + Drift)
    /\ phase' = [phase EXCEPT ![c] = "inside"]
    /\ UNCHANGED <<leader, read, age>>

\* It leaves the body, or stops waiting.
Release(c) ==
    /\ HasAcquired(c, commit)
    /\ phase' = [phase EXCEPT ![c] = "released"]
    /\ read' = [read EXCEPT ![c] = NoRead] /\ age' = [age EXCEPT ![c] = RunOut]
    /\ UNCHANGED leader

Next == \/ Tick \/ AppendExpiry \/ Send \/ Commit \/ ElectLeader
        \/ \E c \in Contender : \/ AppendAcquire(c) \/ AppendRelease(c)
                                \/ \E term \in 1..Term : LeaseRead(c, term)
                                \/ Renew(c) \/ Enter(c) \/ Release(c)

-----------------------------------------------------------------------------

Holders == {c \in Contender : phase[c] = "inside"}

MutualExclusion == \A a, b \in Holders : a = b

\* Implies MutualExclusion, also with contenders beyond those of the search.
LeaseOutlivesBody == \A c \in Holders : log[commit].owner = c

\* States are equivalent if they differ only in committed entries that no read can see.
View ==
    LET readers == {c \in Contender : read[c] # NoRead}
        visible == {LastOwn(commit)} \cup {read[c].index : c \in readers}
        first == CHOOSE n \in visible : \A m \in visible : n <= m
        Rest(entries) == SubSeq(entries, first, Len(entries))
    IN  <<Rest(log), sent - first, commit - first, silence, {Rest(old) : old \in deposed},
          {c \in Contender : HasAcquired(c, commit)},
          phase, [c \in readers |-> [read[c] EXCEPT !.index = @ - first]], age>>
=============================================================================
