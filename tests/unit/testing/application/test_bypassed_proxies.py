"""A test holds only if it has tried the dependencies that the user has declared."""

from __future__ import annotations

from pathlib import Path

import pytest

from support.application_histories import TIMEOUT, ById, Compared
from support.command import command
from tautolog.testing.application.check import Lost, Unfinished
from tautolog.testing.application.history import Bypassed

STORED = Path(__file__).parents[3] / "fixtures" / "application-histories"


@pytest.mark.parametrize("compares", [False, True])
@pytest.mark.parametrize(
    ("fault", "is_unknown"),
    [("kill@after_commit", True), ("reset@before_request:mail#1", True), ("reset@before_request:db#1", False)],
)
def test_service_at_the_real_address_is_unknown_unless_a_fault_has_reached_it(compares, fault, is_unknown):
    script = (Compared(fault) if compares else ById()).fault(fault).process(6).wait(2)
    assert script.failure() is None
    failure = script.add(Bypassed, "db", "127.0.0.1:27017").failure()
    assert isinstance(failure, Unfinished) if is_unknown else failure is None
    assert ("127.0.0.1:27017" in str(failure), "directConnection=true" in str(failure)) == (is_unknown, is_unknown)


def test_violation_stays_although_a_proxy_is_bypassed():
    script = ById().fault("kill@after_commit").process(3, skip=[3]).wait(TIMEOUT)
    assert isinstance(script.add(Bypassed, "db", "127.0.0.1:27017").failure(), Lost)


@pytest.mark.parametrize(("name", "code"), [("bypassed-proxy", 0), ("compared", 0), ("lost", 1)])
def test_history_of_release_0_9_keeps_its_verdict(name, code):
    """That release has recorded neither a bypass nor a pair."""
    assert command("check", STORED / f"0.9-{name}.jsonl.gz")[0] == code
