"""The names of a node's persistent integers (firmware.interfaces.Integers)."""

# The number of the app that the cluster runs.
APP = "program"
# 1 plus the number of the cluster's previous app, as of this node's last switch. It is negated if
# that switch went back to the previous app.
PREVIOUS_APP = "old program"
# The last app that ran for a minute without failing.
GOOD_APP = "good program"
# The app of `raftnow selftest`, while it runs instead of the cluster's.
TEST_APP = "test app"
# The pushed settings that have passed their trial.
SETTINGS = "settings"
# The value of SETTINGS before the latest trial, or before crashes have made the node give it up.
PREVIOUS_SETTINGS = "old settings"
# Identifies the settings that are on trial. If the trial fails, the number is negated.
TRIAL = "trial"
# The node may boot this many more times with the settings that are on trial.
TRIAL_BOOTS = "trial boots"
# The count of recent crashes and power cuts (see firmware.board.crashes).
RESTARTS = "restarts"
# The count of consecutive crashes. Two of them disable the app.
CRASHES = "crashes"
# 1 if the next boot is to start the firmware in the other slot.
SWITCH_SLOT = "switch slot"
# If the node's store diverges from the others, the node saves its incarnation in DIVERGED. The
# node negates the number once it has decided to discard its journal.
DIVERGED = "diverged"
