"""The event `failed` can name the guarantee that is broken."""

import pytest

from tautolog_checkers import check_history
from tautolog_checkers.guarantees import GUARANTEES, broken_guarantee

OF_THE_CLASS = GUARANTEES["broker-failed"]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"guarantee": "replicas must not differ"}, "replicas must not differ"),
        ({}, OF_THE_CLASS),
        ({"guarantee": 7}, OF_THE_CLASS),
        ({"guarantee": "two\nlines"}, OF_THE_CLASS),
        ({"guarantee": "x" * 999}, "x" * 200),
    ],
    ids=["named", "old history", "no text", "control character", "too long"],
)
def test_the_guarantee_changes_and_the_verdict_stays(fields, expected):
    rules = {"process": "cluster", "type": "info", "f": "rules", "value": "simulation"}
    verdict = check_history([rules, {"process": "broker-1", "type": "info", "f": "failed", "value": "why", **fields}])
    assert broken_guarantee(verdict) == expected
    assert (verdict.anomalies, verdict.reason) == ({"broker-failed": 1}, "broker-failed: broker-1 stopped: why")


@pytest.mark.parametrize("text", ["in the drill of the handlers: KeyError: 1", "in a drill of a log: why"])
def test_failed_drill_blames_no_broker_and_keeps_its_class(text):
    rules = {"process": "cluster", "type": "info", "f": "rules", "value": "simulation"}
    failed = {"process": "broker-1", "type": "info", "f": "failed", "value": f"DrillFailed: {text}"}
    verdict = check_history([rules, failed])
    assert (verdict.anomalies, verdict.reason) == ({"broker-failed": 1}, text)
    assert "broker" not in broken_guarantee(verdict)
