"""A test with a missing dependency is skipped with a hint, or fails with --no-skips."""

import pytest

from tests import conftest
from tests.harness import needs

SKIPPED = {
    "marked": "import pytest\n@pytest.mark.needs('broker')\ndef test_it(): pass",
    "in its body": "import pytest\ndef test_it(): pytest.skip('install mosquitto')",
    "as a module": "from tests.harness import needs\nneeds.skip_without('broker')",
}


def run_without_mosquitto(pytester, monkeypatch, source, *options):
    monkeypatch.setattr(needs, "missing", lambda need: "install mosquitto")
    pytester.makeini("[pytest]\nmarkers =\n needs\n system")
    pytester.makepyfile(source)
    return pytester.runpytest_inprocess(
        "-rs", "--disable-plugin-autoload", *options, plugins=[conftest]
    )


@pytest.mark.parametrize("how", SKIPPED)
def test_a_skip_says_what_to_install(pytester, monkeypatch, how):
    result = run_without_mosquitto(pytester, monkeypatch, SKIPPED[how])
    result.assert_outcomes(skipped=1)
    result.stdout.fnmatch_lines(["SKIPPED*install mosquitto"])


@pytest.mark.parametrize("how", SKIPPED)
def test_skips_can_be_forbidden(pytester, monkeypatch, how):
    result = run_without_mosquitto(pytester, monkeypatch, SKIPPED[how], "--no-skips")
    assert result.ret != pytest.ExitCode.OK
    assert "skipped" not in result.parseoutcomes()
    result.stdout.fnmatch_lines(["no test may be skipped*install mosquitto"])
