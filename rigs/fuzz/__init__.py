"""The fuzzer: simulator runs with random faults (docs/design/internals.md).

campaign    one run, and many runs on all cores
profiles    the table of the kinds of runs
endurance   a last phase that outlasts the firmware's timers
api_runs    runs in which apps call the public API
app_runs    runs with pushed apps and the MQTT gateway
shrink      reduces a failing run to a short scenario
"""
