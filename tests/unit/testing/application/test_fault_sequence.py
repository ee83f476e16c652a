"""The order of the faults in the check by ids."""

import pytest

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.ids.sequence import FaultSequence, Strike
from tautolog.testing.application.repeats import Repeats
from tautolog.testing.application.schedule import outages


def test_each_dependency_has_one_outage_in_a_part_with_errors_at_the_end_of_the_first_seed():
    kinds, moments, coverage = ["kill", "outage"], ["after_commit", "from_request"], Coverage()
    state = ProgramState(commands={"billing": CommandState(seen=["after_commit"], requests={"db": 1, "mail": 1})})
    sequence = FaultSequence(lambda: state, coverage, 7, outages(kinds, moments, state.requests, 30))
    steps = []
    for seed in (5, 6):
        for step in sequence.of_seed(seed, kinds, moments):
            if isinstance(step, Strike):
                coverage.faults.append(step.fault)
            steps.append(f"{step.fault.kind} {step.fault.dependency}".strip() if isinstance(step, Strike) else step)
    assert steps == ["kill", "dependencies", "outage db", "dependencies", "outage mail", "kill"]


def test_dependency_without_a_known_error_is_not_called_unused():
    state, coverage = ProgramState(commands={"billing": CommandState(requests={"db": 1})}), Coverage()
    assert list(FaultSequence(lambda: state, coverage, 7).of_seed(0, ["fail_request"], ["before_request"]))
    coverage.review_dependencies(wants_errors=True)
    coverage.require_no_doubts()
    assert coverage.not_tried == []


@pytest.mark.parametrize(
    ("kinds", "outage_s", "expected"),
    [
        (["fail_request", "outage"], 30, ["fail_request mail 10", "outage db 30", "outage mail 30"]),
        (["fail_request", "outage"], 3, ["fail_request mail 3", "outage db 3", "outage mail 3"]),
        (["outage"], 30, ["outage db 30", "outage mail 30"]),
        (["fail_request"], 30, []),
    ],
)
def test_errors_last_before_the_outage_if_both_are_chosen_and_the_protocol_has_them(kinds, outage_s, expected):
    moments, state = ["before_request", "from_request"], ProgramState(with_lasting_errors=["mail"])
    sequence = FaultSequence(lambda: state, Coverage(), 7, outages(kinds, moments, ["db", "mail"], outage_s))
    faults = [step.fault for step in sequence.of_seed(0, kinds, moments) if isinstance(step, Strike)]
    assert [f"{fault.kind} {fault.dependency} {fault.lasts_s}" for fault in faults] == expected


RESET = Fault("reset", "before_request", "db")


@pytest.mark.parametrize("error", [RESET, Fault("reject_produce", "before_produce", topic="sold")])
def test_error_that_has_caused_a_dead_letter_is_repeated_once(error):
    repeats = Repeats(is_chosen=True)
    repeats.note(ProgramState(commands={"billing": CommandState(usual_topics=["sold"])}), None)
    for _ in range(2):
        repeats.note(ProgramState(topics_after_error=["dead", "sold"]), error)
    assert (repeats.take(), repeats.take()) == (Fault.parse(f"{error} rejecting dead"), None)
    repeats.note(ProgramState(topics_after_error=["dead"], rejected_topics=["dead"]), RESET._replace(number=2))
    assert (repeats.take(), repeats.topics) == (None, {"dead": True})


@pytest.mark.parametrize(("is_chosen", "fault"), [(False, RESET), (True, Fault("kill", "after_commit"))])
def test_only_an_error_is_repeated_and_only_if_produces_may_be_rejected(is_chosen, fault):
    repeats = Repeats(is_chosen=is_chosen)
    repeats.note(ProgramState(topics_after_error=["dead"]), fault)
    assert repeats.take() is None
