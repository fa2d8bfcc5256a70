"""The messages to the owner. They leave the house, so they have no error's text or unasked value.

Each change is told once, but such a line can get lost. So a report repeats what is true now.

main.py             takes all that the monitor sees, and joins the parts
condition.py        the record of one thing that can be wrong
wording.py          makes such records of an app's errors, and of the problems of `status`
faults.py           knows what is wrong now, and tells when that changes
keys.py             --watch and --expect
restarts.py         finds and tells the restarts that nothing explains
report.py           the report, and when it is due
budget.py           limits how often something is told
outbox.py           keeps lines until they are sent, the urgent ones first
apprise_service.py  sends a message
"""
