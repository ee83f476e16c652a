"""The optional fields of a fault in a plan."""

import pytest

from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan, PlanError, from_json

PLAIN = {"at_ms": 5, "kind": "kill", "target": ["broker-1"], "for_ms": 7, "amount": 0}


def read(**fields):
    return from_json({**Plan(0).as_json(), "faults": [PLAIN | fields]}).faults[0]


def test_fault_without_optional_fields_is_written_without_them():
    assert read().as_json() == PLAIN
    assert str(read()) == "at   0.005 s for  0.007 s  kill: broker-1"


def test_optional_fields_are_read_written_and_printed():
    fields = {"target": ["@node"], "on": "vote", "skip": 2, "delay_us": 1500, "lasting": True}
    fault = read(**fields)
    assert fault == Fault(5, "kill", ("@node",), 7, on="vote", skip=2, delay_us=1500, lasting=True)
    assert fault.as_json() == PLAIN | fields
    assert str(fault) == "at   0.005 s for     good  kill: @node, on vote number 3, 1.5 ms later"


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"on": "sunrise"}, "unknown event"),
        ({"on": 3}, "wrong 'on'"),
        ({"skip": -1}, "wrong 'skip'"),
        ({"delay_us": True}, "wrong 'delay_us'"),
        ({"lasting": 1}, "wrong 'lasting'"),
        ({"lasting": True, "kind": "pause"}, "only these faults can last"),
        ({"target": ["@king"]}, "wrong target"),
        ({"when": "vote"}, "does not have the fields"),
    ],
)
def test_wrong_field_is_refused(fields, text):
    with pytest.raises(PlanError, match=text):
        read(**fields)
