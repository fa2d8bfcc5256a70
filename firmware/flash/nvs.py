"""The names of a node's persistent integers (firmware.interfaces.Integers)."""

APP = "program"  # the number of the app that the cluster runs
GOOD_APP = "good program"  # the last app that ran for a minute without failing
SETTINGS = "settings"  # identifies the pushed settings that have passed their trial
PREVIOUS_SETTINGS = "old settings"  # the value of SETTINGS before the latest trial
# Identifies the settings that are on trial. If the trial fails, the number is negated.
TRIAL = "trial"
TRIAL_BOOTS = "trial boots"  # how many more times the node may boot with the settings on trial
RESTARTS = "restarts"  # the recent crashes and power cuts, which firmware.board.crashes counts
CRASHES = "crashes"  # the number of consecutive crashes; two of them disable the app
# A node whose store has diverged saves its incarnation here. It negates the number once it has
# decided to discard its journal.
DIVERGED = "diverged"
