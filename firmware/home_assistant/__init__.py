"""The MQTT gateway to Home Assistant.

gateway_appointer   the leader chooses the node that is the gateway
gateway             that node connects to the broker
entities            it announces each entity, and publishes the store
commands            it checks and executes the commands that arrive
writer              it writes them, and records which are done
entries             what the settings say about a key
mqtt                the MQTT 5 client
"""
