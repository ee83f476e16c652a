"""What the exit code and the output of a user's invariant mean."""

from types import SimpleNamespace

import pytest

from tautolog.testing.application.check import Interrupted, InvariantBroken
from tautolog.testing.application.invariants import Invariants
from tautolog.testing.application.real import Deadline
from tautolog.testing.application.shell import CommandFailed, Shell


@pytest.fixture
def check(tmp_path):
    """Each retry takes ten seconds on the monitor's clock, and the timeout is 30."""

    def run(*lines, **options):
        naps = []
        monitor = SimpleNamespace(now=lambda: 10 * len(naps), sleep=naps.append, record=id, deadline=Deadline())
        Invariants(lines, Shell("broker:1", {}, {}, tmp_path), 30).check(monitor, "seed 0", **options)

    return run


def test_silent_command_holds(check):
    check("echo checked, 0 errors >&2", "test {bootstrap} = broker:1")


def test_invariant_may_come_true_late(check):
    check("printf x >> tries; test $(cat tries) = xxx")


@pytest.mark.parametrize("has_faults", [True, False])
def test_failure_has_the_output(check, has_faults):
    with pytest.raises(InvariantBroken) as raised:
        check("true", "seq 100; echo wrong >&2; exit 3", has_faults=has_faults)
    first, *output = str(raised.value).split("\n  ")
    assert first == "invariant 2 is broken at the end of seed 0: its command ends with exit code 3"
    assert (output[0], output[20], output[-2:], len(output)) == ("1", "…", ["100", "wrong"], 42)


def test_output_is_a_counterexample_only_after_faults(check):
    with pytest.raises(InvariantBroken, match="prints a counterexample\n  17"):
        check("echo 17")
    with pytest.raises(Interrupted, match="before any fault"):
        check("echo 17", has_faults=False)


def test_missing_command_does_not_blame_the_service(check):
    with pytest.raises(CommandFailed, match=r"the invariant cannot be run.*no-such-check"):
        check("./no-such-check")


def test_empty_line_is_a_row_with_null(check):
    with pytest.raises(InvariantBroken, match="prints a counterexample\n  \\(an empty line\\)"):
        check("echo")


@pytest.mark.parametrize("line", ["(echo 'ERROR:  no such column' >&2; exit 1) | sort", "./no-such-check | sort"])
def test_error_behind_exit_code_0_does_not_hold(check, line):
    with pytest.raises(CommandFailed, match=r"the invariant cannot be run.*no.such.c"):
        check(line)


def test_error_behind_exit_code_0_may_pass(check):
    check("test -e table || echo 'Error: no such table' >&2; touch table")
