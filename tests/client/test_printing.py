"""Users' text stays text in a terminal, and in the commands that messages recommend."""

import sys

import pytest

from raftnow.client.text.printing import duration_text, shell_words, table
from raftnow.tools.flasher.reporter import ConsoleReporter


@pytest.mark.parametrize(
    "path, typed",
    [
        (r"C:\Küche\cluster.toml", r"C:\Küche\cluster.toml"),
        (r"C:\my home\a.toml", r'"C:\my home\a.toml"'),
        (r"C:\R&D\a.toml", r'"C:\R&D\a.toml"'),
        ("a(1);b,c^d.toml", '"a(1);b,c^d.toml"'),
        ("O'Neil\\", '"O\'Neil\\\\"'),
        ("", '""'),
    ],
)
def test_path_is_quoted_for_the_shells_of_windows(monkeypatch, path, typed):
    monkeypatch.setattr(sys, "platform", "win32")

    assert shell_words("--cluster", path) == f"--cluster {typed}"


@pytest.mark.real_time  # Progress bars have a thread of their own.
def test_flasher_prints_text_that_looks_like_markup_as_it_is(monkeypatch, capsys):
    monkeypatch.setenv("FORCE_COLOR", "1")  # As in a terminal, which has progress bars.
    monkeypatch.setenv("TERM", "xterm")
    line = "saved as a:key:[red].json"
    port = "/dev/[/b]:key:"

    with ConsoleReporter() as reporter:
        reporter.show(line)
        reporter.progress(port, 1, 2)

    printed = capsys.readouterr().err
    assert line in printed
    assert port in printed


def test_table_aligns_its_columns_and_ends_no_line_with_a_space():
    rows = [("node", "role"), ("1", "follower"), ("12", "")]

    assert table(rows) == ["node  role", "1     follower", "12"]
    assert table(rows, str.rjust) == ["node      role", "   1  follower", "  12"]
    assert table([]) == []


@pytest.mark.parametrize(
    "seconds, text", [(0, "0:00:00"), (89.6, "0:01:30"), (51 * 3600, "2 days, 3:00:00")]
)
def test_duration_is_rounded_to_the_second(seconds, text):
    assert duration_text(seconds) == text
