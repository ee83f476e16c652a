"""With `check_invariants`, a run of a `Cluster` ends at the first wrong step of a broker."""

import json

import pytest

from tautolog.core.log.checkpoints.writer import Checkpoints
from tautolog.sim.plan import read
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.findings.replay import run_steps
from tautolog_checkers import Outcome


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def replace_a_producer(**options):
    """The successor gets the same epoch. No client notices that, because the first producer never sends."""
    with Cluster(SimulatedKafka(1, without="KIP_98_INIT_PRODUCER_ID_EPOCH", **options)) as cluster:
        cluster.start_producer("first", transactional_id="shop")
        cluster.start_producer("second", transactional_id="shop")
        cluster.wait(77)


def test_wrong_step_that_no_client_sees_ends_the_run_and_its_replay(tmp_path):
    replace_a_producer()
    with pytest.raises(AssertionError, match=r"^broken guarantee: .*\nbroker-failed: ") as failure:
        replace_a_producer(check_invariants=True)
    assert "wait(ms=77)" not in str(failure.value)
    assert str(failure.value).splitlines()[1].endswith(" s, while it handled the InitProducerId of second")
    (saved,) = tmp_path.glob("tautolog-simulation/*.json")
    plan = read(saved)
    result, _ = run_steps(plan)
    assert (result.outcome, result.digest) == (Outcome.VIOLATED, plan.digest)

    as_of_an_older_release = json.loads(saved.read_text())
    del as_of_an_older_release["settings"]["check_invariants"]
    saved.write_text(json.dumps(as_of_an_older_release))
    assert run_steps(read(saved))[0].outcome is Outcome.HOLDS


def test_subclass_with_a_target_finds_a_bug_that_no_client_sees():
    class Mine(KafkaMachine):
        target = SimulatedKafka(without=["QUORUM_FLUSH_BEFORE_FETCH"])

    with pytest.raises(AssertionError, match=r"a broker has failed|broken guarantee"):
        Mine.search(examples=1, steps=1, seed=0)


def test_target_can_switch_the_checks_of_a_machine_off():
    target = KafkaMachine(SimulatedKafka(check_invariants=False))._rule_options.target
    assert (target.check_invariants, target.check_models) == (False, True)


def test_check_invariants_must_be_a_boolean():
    with pytest.raises(ValueError, match="check_invariants='no': expected True or False"):
        SimulatedKafka(check_invariants="no")


@pytest.mark.slow
def test_checkpoint_that_a_truncation_cancels_is_not_late(monkeypatch):
    """A deposed leader appends a record, begins its checkpoint and truncates, all between two looks of the check."""
    cancelled, cancel = [], Checkpoints.cancel
    monkeypatch.setattr(Checkpoints, "cancel", lambda self: (cancelled.append(self.in_flight), cancel(self)))
    with Cluster(SimulatedKafka(3, check_invariants=True)) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        cluster.send("shop", "orders")
        cluster.wait(3000)
        cluster.fault("pause", cluster.leader("orders").value, for_ms=6000)
        cluster.send("shop", "orders", timeout_ms=10)
        cluster.start_producer("shop")  # so that the new leader gets no retry
        cluster.wait(12_000)
        assert any(cancelled)
