"""A fault between two looks of a check causes no false alarm, and excuses only what it can cause."""

import pytest

from tautolog.core.groups.offsets import Offsets
from tautolog.core.transactions.coordinator import TransactionCoordinator
from tautolog.core.transactions.transaction import State
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def one_broker(**config):
    cluster = Cluster(SimulatedKafka(1, config=config, check_invariants=True))
    return cluster, cluster._session.transport.world.processes["broker-1"]


@pytest.mark.quick("clock-ahead")
@pytest.mark.parametrize("fault", ["clock-behind", "clock-ahead"])
def test_clock_fault_that_has_ended_excuses_no_lost_offset(monkeypatch, fault):
    cluster = Cluster(SimulatedKafka(1, config={"offsets.retention.minutes": 1}))
    cluster.create_topic("orders")
    cluster.fault(fault, 1, for_ms=100)
    cluster.wait(200)
    cluster.start_producer("shop")
    cluster.start_consumer("member", "billing", ["orders"], timeout_ms=9000)
    cluster.send("shop", "orders")
    cluster.poll("member")
    assert cluster.commit("member").ok
    with monkeypatch.context() as patches:
        patches.setattr(Offsets, "fetch", lambda *_: None)
        cluster.wait(2000)
        assert cluster.committed("billing", "orders").value is None
    with pytest.raises(AssertionError, match="lost-commit"):
        cluster.assert_holds()


def test_clock_fault_that_has_ended_excuses_no_early_abort(monkeypatch):
    write = TransactionCoordinator._write

    def with_a_short_timer(self, transaction):
        if transaction.state is State.ONGOING:
            self._runtime.after(500, lambda: self._time_out(transaction))
        return write(self, transaction)

    monkeypatch.setattr(TransactionCoordinator, "_write", with_a_short_timer)
    cluster, _ = one_broker()
    cluster.create_topic("orders")
    cluster.fault("clock-ahead", 1, for_ms=100)
    cluster.start_producer("payer", transactional_id="id")
    cluster.wait(200)
    cluster.send("payer", "orders")
    with pytest.raises(AssertionError, match=r"is aborted after 50\d ms"):
        cluster.wait(1000)


@pytest.mark.slow
def test_transaction_that_is_loaded_while_the_clock_is_ahead_may_be_aborted():
    with one_broker()[0] as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("payer", transactional_id="id")
        cluster.send("payer", "orders")
        cluster.fault("kill", 1, for_ms=300)
        cluster.wait(300)
        cluster.fault("clock-ahead", 1, for_ms=300)
        cluster.wait(15_000)
        assert not cluster.commit_transaction("payer").ok


@pytest.mark.slow
def test_clock_may_jump_during_each_run_of_retention():
    cluster, process = one_broker(**{"log.initial.task.delay.ms": 50})  # between two looks
    with cluster:
        cluster.create_topic("orders", config={"retention.ms": 500, "segment.ms": 1})
        cluster.start_producer("shop")
        for _ in range(2):
            cluster.send("shop", "orders")
            cluster.wait(5)
        log = process.node.replicas.get("orders", 0).log
        for _ in range(8):
            cluster.wait((48 - process.instant().monotonic_ms) % 1000)
            cluster.fault("clock-behind", 1, for_ms=10)
            for _ in range(9):
                cluster.wait(10)
                cluster.leader("orders")  # a broker reads its clock only in a step
        assert log.start_offset == 0


@pytest.mark.slow
def test_disk_may_be_full_during_each_probe():
    cluster, process = one_broker(**{"disk.stall.timeout.ms": 1000})
    with cluster:
        disk = process.disk
        space = disk.system.space

        def full_for_a_moment(folder):
            disk.capacity = disk.used_bytes
            measured = space(folder)
            disk.capacity = None
            return measured

        disk.system.space = full_for_a_moment
        cluster.wait(30_000)
        assert process.node.disk.problem is not None
        disk.system.space = space


def test_short_pauses_are_no_time_for_work():
    cluster, _ = one_broker()
    with cluster:
        node = cluster._session.transport._observer.nodes[1]
        before_ms = node.running_ms
        for _ in range(10):
            cluster.fault("pause", 1, for_ms=250)
            cluster.wait(255)
        assert node.running_ms - before_ms < 400


def test_hold_that_begins_during_a_lasting_fault_excuses_stalled_work():
    with Cluster(SimulatedKafka(1, fsync="interval", check_invariants=True)) as cluster:
        cluster.outlast("disk-slow", 1)
        cluster.hold("Produce", after_ms=1500, for_ms=900)
        assert cluster.outlast("disk-slow", 1).error == "work has stalled"


def test_rule_steps_a_clock_back_between_the_decision_and_the_completion_of_a_transaction(monkeypatch):
    """`clock-behind` cannot do that, because the broker corrects a clock that is so far off."""
    complete, steps_ms = TransactionCoordinator._complete, []

    def completing(self, transaction):
        steps_ms.append(self._runtime.now.wall_ms - transaction.updated_ms)
        complete(self, transaction)

    monkeypatch.setattr(TransactionCoordinator, "_complete", completing)
    machine = KafkaMachine()
    machine.start(0, "narrow transactions")
    for aim in machine._rule_options.writes_of_coordinators():
        machine.operate_into_a_step_of_a_clock(aim, 400, ["transactor-1", "transactor-2"] * 3)
        machine.cluster.heal()
    machine.teardown()
    assert min(steps_ms) < -1000
