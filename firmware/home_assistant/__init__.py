"""The MQTT gateway to Home Assistant.

gateway_appointer   the leader chooses the node that is the gateway
gateway             that node connects to the broker
entities            it announces each entity, and publishes the store
commands            it executes the commands that arrive
payloads            it checks each against its entry
writer              it writes them, and records which are done
entries             finds a key's entry in the settings
mqtt                the MQTT 5 client
"""
