"""The names of a node's persistent integers (firmware.interfaces.Integers)."""

APP = "program"  # the cluster's app
GOOD_APP = "good program"  # the last app that ran for a minute without failing
TRIAL = "trial"  # the number of a change that is on trial, negated if it has failed
# The incarnation whose store has diverged, negated once its journal is to be discarded.
DIVERGED = "diverged"
