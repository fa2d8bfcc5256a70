------------------------------ MODULE Sampled ------------------------------
(* The behaviours of Bounded.tla, for TLC's simulation mode.  TLC splits    *)
(* SampledNext into one action for each choice of its bound variables, and  *)
(* takes a random one that is enabled, so `copy` gives an action its        *)
(* weight.  With equal weights, nodes would campaign and restart so often   *)
(* that hardly an entry is committed.                                       *)
EXTENDS Bounded

VARIABLE paused  \* paused[i]: the actions that node i skips for a while, so that logs differ

Replication == {"AcceptEntries", "AcceptCatchUp"}

Weight(action) == CASE action \in {"StepDown", "Restart"} -> 1
                    [] action = "Campaign"                -> 2
                    [] OTHER                              -> 16

Take(step) ==
    /\ step[1] \notin paused[step[2]] /\ FreeStep(step)
    /\ paused' = IF step[1] = "Restart" THEN [paused EXCEPT ![step[2]] = Replication] ELSE paused

Pause(i, actions) == /\ (paused[i] = {}) # (actions = {})
                     /\ paused' = [paused EXCEPT ![i] = actions] /\ UNCHANGED <<vars, opened>>

SampledInit == BoundedInit /\ paused = [i \in Node |-> {}]
SampledNext ==
    \/ OpeningStep /\ UNCHANGED paused
    \/ \E step \in FreeSteps : \E copy \in 1..Weight(step[1]) : Take(step)
    \/ \E step \in FreeSteps \cap ({"Restart"} \X Node), copy \in 1..6 :  \* during a write
          durable[step[2]] # Persistent(state[step[2]]) /\ Take(step)
    \/ \E i \in Node : \/ Pause(i, Actions) \/ Pause(i, Replication)
                       \/ \E copy \in 1..3 : Pause(i, {})
=============================================================================
