"""Marks for slow tests, which cannot import pytest because they also run on MicroPython."""

import pytest

SLOW = {
    "test_broker_ends_with_what_the_store_and_the_settings_mean",
    "test_gateway_sends_in_small_bursts",
    "test_gateway_that_the_broker_rejects_is_replaced_only_after_a_minute",
    "test_odd_values_in_any_argument_do_not_reach_the_node",
    "test_random_faults_never_let_an_older_change_overwrite_a_newer_one",
    "test_restarted_node_catches_up_under_sustained_large_writes",
    "test_transfer_ends_whenever_either_end_restarts_or_its_spool_fails",
    "test_gateway_recovers_from_router_restarts_channel_changes_and_rejections",
}


def pytest_itemcollected(item):
    if item.name in SLOW:
        item.add_marker(pytest.mark.slow)
