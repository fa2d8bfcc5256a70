"""Delivering, running and supervising the user's app. Settings are delivered in the same way.

app_files, app_download, app_unpack   an app's bundle in the file system
deploy                                sending that bundle by radio
trial_and_rollback                    which app a node runs, and when it returns to the last one
runner, run                           starting and stopping the app and its tasks
restart_policy, lock_guard            what follows when the app fails, or is stuck in a lock
deep_sleep, wlan, child_tasks         features that only some apps need, loaded on demand
settings, settings_*                  pushed settings: their choice, files and rollout
"""
