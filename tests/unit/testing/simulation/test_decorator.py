"""`@simulated` does not let a test pass that has tested nothing."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tautolog.sim.plan import Plan
from tautolog.testing import simulated
from tautolog.testing.simulation import sim_options

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _in_this_process(monkeypatch, tmp_path):
    monkeypatch.setattr(sim_options, "config", None)
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("seeds", 0),
        ("seeds", range(0)),
        ("seeds", print),
        ("faults", ["kil"]),
        ("faults", "kill"),
        ("inputs", {"orders": [1]}),
        ("inputs", st.integers()),
    ],
)
def test_wrong_setting_is_refused(name, value):
    with pytest.raises(ValueError, match=name):
        simulated(**{name: value})


def test_given_is_refused_in_either_order():
    def test(world, amount):
        assert amount != 0

    with pytest.raises(TypeError, match=r"@given does not work.*inputs="):
        simulated(seeds=1)(given(amount=st.integers())(test))
    with pytest.raises(pytest.fail.Exception, match=r"@given does not work.*inputs="):
        given(amount=st.integers())(simulated(seeds=1)(test))()


@pytest.mark.parametrize("name", ["world", "amounts"])
def test_input_needs_its_argument(name):
    with pytest.raises(TypeError, match="the test has no such input"):
        simulated(inputs={name: st.integers()})(lambda world, amount: None)


def test_skip_is_no_failure():
    @simulated(seeds=1)
    async def test(world):
        pytest.skip("not today")

    with pytest.raises(pytest.skip.Exception, match="not today"):
        test()


def test_test_that_asks_for_faults_and_gets_none_fails():
    async def test(world):
        await world.healed()

    with pytest.raises(pytest.fail.Exception, match=r"(?s)verdict is unknown.*No fault was injected.*faults=\(\)"):
        simulated(seeds=1)(test)()
    simulated(seeds=1, faults=())(test)()


def test_only_blind_spots_can_be_allowed():
    with pytest.raises(ValueError, match="allow: there is no 'loss'; choose from blind-spots"):
        simulated(allow="loss")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ('{"version": 2, "workload": {"test": "a"}}', "has version 2"),
        (Plan(0).text(), "tautolog replay"),
        (Plan(0, workload={"test": "a", "inputs": []}).text(), "has wrong inputs"),
    ],
    ids=["version", "campaign", "inputs"],
)
def test_wrong_plan_is_a_usage_error(tmp_path, text, problem):
    (tmp_path / "plan.json").write_text(text, encoding="utf-8")
    with pytest.raises(pytest.UsageError, match=problem):
        sim_options.test_of("plan.json")


def test_range_names_the_seeds():
    @simulated(seeds=range(7, 9), faults=())
    async def test(world):
        assert world._world.choices.seed < 8

    with pytest.raises(pytest.fail.Exception, match="Seed 8 fails"):
        test()
