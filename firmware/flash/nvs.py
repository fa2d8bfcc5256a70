"""The names of a node's persistent integers (firmware.interfaces.Integers)."""

# APP holds the number of the app that the cluster runs.
APP = "program"
# GOOD_APP identifies the last app that ran for a minute without failing.
GOOD_APP = "good program"
# The app of `raftnow selftest`, while it runs instead of the cluster's.
TEST_APP = "test app"
# SETTINGS identifies the pushed settings that have passed their trial.
SETTINGS = "settings"
# PREVIOUS_SETTINGS holds the value that SETTINGS had before the latest trial.
PREVIOUS_SETTINGS = "old settings"
# Identifies the settings that are on trial. If the trial fails, the number is negated.
TRIAL = "trial"
# The node may boot this many more times with the settings that are on trial.
TRIAL_BOOTS = "trial boots"
# RESTARTS counts the recent crashes and power cuts (see firmware.board.crashes).
RESTARTS = "restarts"
# CRASHES counts consecutive crashes. Two of them disable the app.
CRASHES = "crashes"
# If the node's store diverges from the others, the node saves its incarnation in DIVERGED. The
# node negates the number once it has decided to discard its journal.
DIVERGED = "diverged"
