"""The names of a node's persistent integers (firmware.interfaces.Integers)."""

APP = "program"  # the cluster's app
GOOD_APP = "good program"  # the last app that ran for a minute without failing
SETTINGS = "settings"  # identifies the pushed settings that have passed their trial
PREVIOUS_SETTINGS = "old settings"  # the value of SETTINGS before the latest trial
TRIAL = "trial"  # identifies the settings that are on trial; negated if they have failed
TRIAL_BOOTS = "trial boots"  # how many more times the node may boot with the settings on trial
RESTARTS = "restarts"  # the recent crashes and power cuts, which firmware.board.crashes counts
CRASHES = "crashes"  # the number of consecutive crashes; two of them disable the app
# The incarnation whose store has diverged, negated once its journal is to be discarded.
DIVERGED = "diverged"
