"""A user's rule finds the stock topics and clients in each kind of example, and a mistake in it is not shrunk."""

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule, run_state_machine_as_test

from tautolog.testing import KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.examples.scenarios import KINDS, LENGTHS_MS


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


class AllKinds(KafkaMachine):
    target = SimulatedKafka(brokers=1, check_invariants=True)
    example_kinds = KINDS


class Orders(AllKinds):
    @rule(partition=st.integers(0, 1))
    def order(self, partition):
        assert self.cluster.send("plain", "orders", partition).ok


@pytest.mark.quick("quiet groups", "misbehaving transactions")
@pytest.mark.parametrize("example", ["narrow log", "quiet groups", "misbehaving transactions"])
def test_own_rule_sends_as_the_guide_shows_in_each_kind_of_example(example):
    machine = Orders()
    machine.start(0, example)
    machine.order(1)
    machine.teardown()


def test_set_up_of_the_stock_clients_takes_no_time_from_a_narrow_example():
    machine = Orders()
    machine.start(0, "narrow log")
    cluster = machine.cluster
    cluster.wait(LENGTHS_MS["narrow"] - cluster._session.now_ms())
    end_ms = cluster._session.now_ms()
    machine.operate_into_a_fault("cut-off", ("leader", "Produce"), 0, 20, ["writer"])
    assert cluster._session.now_ms() > end_ms
    machine.teardown()


def test_search_without_own_rules_starts_no_stock_clients_in_a_narrow_example(monkeypatch):
    monkeypatch.setattr("tautolog.testing.stateful.examples.options._WITH_MISBEHAVING", ("narrow",))
    monkeypatch.setattr(KafkaMachine, "_set_up", lambda *_: pytest.fail("they would only cost time"))
    assert AllKinds.search(examples=1, steps=1, seed=0)["examples"] == 1


def by_search(machine):
    machine.search(examples=1, steps=3, seed=0, shrink=True)


def by_hypothesis(machine):
    options = settings(deadline=None, database=None, stateful_step_count=3, suppress_health_check=list(HealthCheck))
    run_state_machine_as_test(machine, settings=options)


@pytest.mark.quick("value-by_search")
@pytest.mark.parametrize("run", [by_search, by_hypothesis])
@pytest.mark.parametrize(
    ("call", "error", "text"),
    [
        (lambda cluster: cluster.send("plain", "orders"), ValueError, r"(?s)no producer 'plain'.*example_kinds"),
        (lambda cluster: cluster.wait(seconds=1), TypeError, "wait: .* argument"),
        (lambda cluster: cluster.sleep(1), AttributeError, "no attribute 'sleep'"),
    ],
    ids=["value", "argument", "method"],
)
def test_mistake_in_a_call_ends_the_test_at_once(run, call, error, text):
    mistakes = []

    class Mistaken(KafkaMachine):
        target = SimulatedKafka(brokers=1)
        example_kinds = ("narrow",)

        @invariant()
        def mistake(self):
            mistakes.append(self)
            call(self.cluster)

    with pytest.raises(error, match=text):
        run(Mistaken)
    assert len(mistakes) == 1
