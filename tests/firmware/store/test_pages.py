"""The node's side of a read of the store. The client's test_reads.py has both sides together."""

from struct import pack

from raftnow.firmware.frame_types import STATUS_DATA_MAX
from raftnow.firmware.store import pages
from raftnow.firmware.store.kvstore import delete_command, set_command
from tests.support.portable.network import store_with


def head(revision, flags):
    return pack(pages.PAGE_HEAD, revision, flags)


def test_reply_has_the_changes_before_the_cursor_and_then_the_rest_of_the_range():
    store = store_with({"a": 0, "b": 0, "c": 0, "d": 0, "e": 0, "f": 0})
    first_key = b"b"
    end_key = b"f"  # exclusive
    cursor = b"e"
    query = pages.encode_query(store.revision, first_key, end_key, cursor)

    for command in (set_command("d", 1), delete_command("b"), set_command("a", 1)):
        store.apply(command)

    # A record is the key's length, the key and the encoded value. Key "a" is outside the range.
    d_is_1 = b"\1d\x82"
    b_is_deleted = b"\1b\xff"
    e_is_0 = b"\1e\x81"
    records = d_is_1 + b_is_deleted + e_is_0
    assert pages.reply(store, query) == [head(store.revision, pages.COMPLETE) + records]


def test_page_reports_only_the_revision_up_to_which_it_has_sent_the_changes():
    store = store_with({})
    before = store.revision

    # Each change fills a page. A reply has at most PAGES_MAX pages, so the last change is left out.
    for key in range(pages.PAGES_MAX + 1):
        store.apply(set_command("%032d" % key, bytes(128)))
    # The query covers all keys, and its cursor is at the end, so it asks only for changes.
    reply = pages.reply(store, pages.encode_query(before, b"", b"\xff", b"\xff"))

    heads = [page[: pages.PAGE_HEAD_SIZE] for page in reply]
    revisions = range(before + 1, before + 1 + pages.PAGES_MAX)
    assert heads == [head(revision, flags=0) for revision in revisions]
    assert max(map(len, reply)) <= STATUS_DATA_MAX


def test_client_that_is_behind_the_change_log_starts_again():
    store = store_with({"a": 0})
    # The query covers all keys, and its cursor is at the end, so it asks only for changes.
    query = pages.encode_query(store.revision, b"", b"\xff", b"\xff")

    # A restore empties the change log.
    store.restore([store.snapshot()])

    flags = pages.RESTART | pages.COMPLETE
    assert pages.reply(store, query) == [head(store.revision, flags) + store.snapshot()]
