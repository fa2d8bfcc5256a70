"""Mutation testing: firmware with known bugs, and the tests that must detect them
(docs/design/reliability.md).
"""
