"""The MQTT gateway to Home Assistant.

gateway_appointer   the leader chooses the node that is the gateway
gateway             that node connects to the broker
entities            it announces each entity, publishes the store, and executes commands
mqtt                the MQTT 5 client
"""
