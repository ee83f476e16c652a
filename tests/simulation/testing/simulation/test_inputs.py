"""`@simulated(inputs=)`, and the plan that is saved before a failure is shrunk."""

import enum
import json
import time
from unittest import mock

import attrs
import pytest
from hypothesis import assume
from hypothesis import strategies as st

from support.order_model import ORDERS, step
from tautolog.sim import plan as plans
from tautolog.testing import assert_conforms
from tautolog.testing.simulation import inputs
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.inputs import Examples
from tautolog.testing.simulation.run import Settings

pytest_plugins = ["pytester"]

ORDER = st.fixed_dictionaries({"amount": st.integers(0, 3), "is_cancelled": st.booleans()})


def saved_plan(project):
    [path] = project.root.glob(".tautolog/*.json")
    return plans.read(path)


def test_example_depends_only_on_its_seed():
    strategies = {"orders": st.lists(ORDER)}
    forwards, backwards = Examples(strategies), Examples(strategies)
    examples = [forwards.of_seed(seed) for seed in range(30)]
    assert [backwards.of_seed(seed) for seed in reversed(range(30))] == examples[::-1]
    assert len(set(map(json.dumps, examples))) > 20
    assert [Examples({"flag": st.booleans()}).of_seed(seed)["flag"] for seed in (0, 1, 2)] == [False, True, False]


@pytest.mark.parametrize(
    "value", [(1, 2), b"", {1: 2}, float("nan"), [{"a": {1}}], enum.IntEnum("Kind", "A").A], ids=repr
)
def test_value_that_json_would_change_is_refused(value):
    with pytest.raises(TypeError, match=r"inputs\['order'\] has drawn .*JSON"):
        Examples({"order": st.just(value)}).of_seed(0)


def test_shrinking_has_a_budget(monkeypatch):
    monkeypatch.setattr(inputs, "SHRINK_RUNS", 3)
    examples, runs = Examples({"orders": st.lists(ORDER, min_size=3)}), []
    first = examples.of_seed(7)
    assert examples.shrink(7, first, lambda tried: bool(runs.append(tried))) == first
    assert len(runs) == 3


def test_simplest_example_is_tried_with_the_faults_of_the_failure():
    examples = Examples({"orders": st.lists(ORDER, min_size=1)})
    simplest = examples.shrink(7, examples.of_seed(7), lambda _: True)
    assert simplest == examples.of_seed(0) != examples.of_seed(7)


@pytest.mark.slow
def test_rejected_log_is_shrunk_to_one_order_without_a_fault_and_replays(project):
    def test(world, orders):
        log = []

        def shop():
            while orders:  # the plan must keep what the run has used up
                number, order = len(orders), orders.pop()
                log.extend([step("place", number), step("charge", number)])
                if order["is_cancelled"]:
                    log.append(step("cancel", number))
                    log.extend([step("refund", number)] * (order["amount"] < 2))
                time.sleep(1)

        world.host("shop").run(shop).result()
        world.healed()
        assert_conforms(log, ORDERS, complete=True)

    settings = Settings(seeds=range(1, 20), inputs={"orders": st.lists(ORDER, min_size=1, max_size=3)}, fault_seconds=3)
    early = []
    explorer = Explorer(
        test, settings, "test", project.root, say=lambda text: early.append((text, saved_plan(project)))
    )
    failure = explorer.explore().failure
    plan = saved_plan(project)
    assert (plan.faults, plan.workload["inputs"]) == ((), {"orders": [{"amount": 2, "is_cancelled": True}]})
    assert f"orders = {plan.workload['inputs']['orders']}\nIt fails without any fault." in failure
    assert "refund(order='order-1', payment='payment-1') is owed" in failure
    assert "Picture:       .tautolog" in failure

    [(text, unshrunk)] = early
    assert "is owed" in text
    assert text.endswith(f"pytest --sim-plan .tautolog/test-{plan.seed}.json")
    assert unshrunk.faults
    assert unshrunk.workload["inputs"] == Examples(settings.inputs).of_seed(plan.seed)
    assert "The plan fails again. It was not shrunk." in explorer.replay(unshrunk).failure
    assert "The replay matches" in explorer.replay(plan).failure
    without_inputs = attrs.evolve(plan, workload={"test": "test"})
    assert "The plan has the inputs [], but the test has ['orders']" in explorer.replay(without_inputs).failure


def test_fault_that_only_larger_inputs_need_is_removed_at_the_end(project):
    def test(world, amount):
        starts = []
        world.host("shop").run(lambda: (starts.append(1), time.sleep(60)))
        world.healed()
        assert (amount > 0, len(starts)) == (True, 1)

    failure = project.failure(test, seeds=range(1, 20), faults=("kill",), inputs={"amount": st.integers(0, 10**6)})
    assert "faults to 0" in failure
    assert (saved_plan(project).faults, saved_plan(project).workload["inputs"]) == ((), {"amount": 0})


@pytest.mark.slow
def test_plan_that_cannot_be_shrunk_matches_its_replay(project):
    def test(world):
        world.host("shop").run(lambda: None)
        world.healed()
        raise AssertionError

    with mock.patch("tautolog.testing.simulation.exploring.shrink", lambda plan, _: plan):
        project.failure(test, faults=("kill",), most_faults=1, fault_seconds=100)
    assert "The replay matches" in Explorer(test, Settings(), "test", project.root).replay(saved_plan(project)).failure


SESSION = """
from hypothesis import given, strategies as st
from tautolog.testing import simulated

@simulated(seeds=20, faults=(), inputs={"amount": st.integers(0, 3)})
async def test_amounts(tmp_path, amount, world):
    assert amount < 2

@given(amount=st.just(0))
@simulated(seeds=1, faults=())
def test_given(amount, world):
    pass
"""


@pytest.mark.slow
def test_session_shows_a_failure_before_it_is_shrunk(pytester, monkeypatch, request):
    monkeypatch.setenv("HYPOTHESIS_STORAGE_DIRECTORY", str(request.config.rootpath / ".hypothesis"))  # its cache
    pytester.makepyfile(test_shop=SESSION)
    output = pytester.runpytest_subprocess("-p", "no:cacheprovider", "-q").stdout.str()
    early, _, summary = output.partition("= FAILURES =")
    assert "test_shop.py::test_amounts: seed " in early
    assert "pytest --sim-plan .tautolog/test_amounts-" in early
    assert "Inputs:\n  amount = 2\n" in summary
    assert "test_given: @given does not work with @simulated" in summary
    assert "2 failed" in summary


def test_assume_is_refused_with_advice(project):
    failure = project.failure(lambda world, amount: assume(amount), faults=(), inputs={"amount": st.just(0)})
    assert "Write the condition as .filter()" in failure
