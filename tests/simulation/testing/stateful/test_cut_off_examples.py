"""An example that Hypothesis cuts off after a fault gets its final checks, unless the test has failed already."""

import re
import sys

import pytest
from hypothesis import HealthCheck, Phase, assume, given, settings
from hypothesis import strategies as st
from hypothesis.control import current_build_context
from hypothesis.errors import StopTest
from hypothesis.stateful import run_state_machine_as_test

from tautolog.sim.blame import SimulatorError
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.checks import inspection

pytestmark = pytest.mark.slow
ONE = SimulatedKafka(1)
OPTIONS = settings(database=None, max_examples=3, suppress_health_check=list(HealthCheck))


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def cut_off():
    current_build_context().data.mark_overrun()


def break_a_topic(cluster):
    """Only the final checks notice that it takes no record."""
    cluster.create_topic("orders", config={"max.message.bytes": 1})
    cluster.wait(7)


def with_a_broken_first_example(end, fault="pause"):
    """Run a test whose other examples hold. Return the numbers that it has drawn."""
    numbers = []

    @OPTIONS
    @given(st.integers())
    def run(number):
        numbers.append(number)
        if len(numbers) == 1:
            with Cluster(ONE) as cluster:
                break_a_topic(cluster)
                if fault:
                    cluster.fault(fault, 1, for_ms=10)
                end()

    run()
    return numbers


def test_violation_of_an_example_that_is_cut_off_fails_the_test_with_shrunk_steps():
    with pytest.raises(AssertionError, match="orders-0 takes no record") as failure:
        with_a_broken_first_example(cut_off)
    assert re.findall(r" s  (\w+)\(", str(failure.value)) == ["create_topic"]


def test_bug_of_a_final_check_is_not_swallowed(monkeypatch):
    monkeypatch.setattr(inspection, "finish", lambda *_: 1 / 0)
    with pytest.raises(SimulatorError, match=r"(?s)ZeroDivisionError.*replay: tautolog replay"):
        with_a_broken_first_example(cut_off)


def test_example_without_a_fault_or_with_a_failed_assumption_is_only_closed():
    assert len(with_a_broken_first_example(cut_off, fault=None)) > 1
    assert len(with_a_broken_first_example(lambda: assume(False))) > 1


def test_attempt_that_is_cut_off_does_not_end_the_shrinking_nor_hide_a_violation_of_the_next_test():
    cut = []

    @settings(OPTIONS, max_examples=100, phases=[Phase.generate, Phase.shrink], report_multiple_bugs=False)
    @given(st.integers(0, 100))
    def run(number):
        with Cluster(ONE) as cluster:
            if cut == [False] and number < 7:
                cut[0] = True
                break_a_topic(cluster)
                cluster.fault("pause", 1, for_ms=10)
                cut_off()
            if number >= 7:
                cut[:] = cut or [False]
                pytest.fail(f"{number} is too large")

    with pytest.raises(pytest.fail.Exception, match=r"^7 is too large"):
        run()
    assert cut == [True]
    with pytest.raises(AssertionError, match="takes no record"):
        with_a_broken_first_example(cut_off)


def test_examples_that_hypothesis_cuts_off_while_it_warms_up_are_checked_by_the_models():
    class Checked(BaseException):
        """Ends the test at the first such example."""

    class Mine(KafkaMachine):
        target = SimulatedKafka(1, check_models=True)
        background_workload = None

        def teardown(self):
            is_cut_off = isinstance(sys.exception(), StopTest)
            super().teardown()
            if is_cut_off and self._has_stock_clients and self.cluster.counts["faults"]:
                raise Checked(self.cluster.model_reports)

    with pytest.raises(Checked) as checked:
        run_state_machine_as_test(Mine, settings=settings(OPTIONS, max_examples=500, stateful_step_count=6))
    assert any(report.checked for report in checked.value.args[0].values())
