"""The order of the faults in the check by ids."""

from tautolog.local.programs.state import CommandState, ProgramState
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.ids.sequence import FaultSequence, Strike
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
    assert coverage.warnings(ProgramState()) == []
