"""`Cluster.outlast` requires the work that does not need a failed broker, or a sync of a slow disk."""

import pytest

from support.sizes import size, sweep
from tautolog.core.partition.follower.flushing import FlushingPartitions
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka
from tautolog.testing.stateful.brokers import simulator
from tautolog.testing.stateful.checks import progress

pytestmark = pytest.mark.slow
SENDS = "sends beside a slow disk"


def checked(brokers=3, **options):
    return Cluster(SimulatedKafka(brokers, check_invariants=True, **options))


def finding(cluster):
    cause = cluster._finish(None).cause
    return "holds" if cause is None else f"{cause.name}: {cause.text}"


def work(cluster, unit):
    return cluster._session.model.violations.work["stalled", unit]


@pytest.mark.parametrize("fault", size(["isolate"], progress.OUTAGES))
def test_work_goes_on_without_the_controller(fault):
    cluster = checked()
    assert cluster.outlast(fault, "controller").ok
    assert work(cluster, "calls during an outage") == 3 + 2 + 1 + 1
    assert finding(cluster) == "holds"


def test_work_is_not_owed_if_its_coordinator_needs_the_failed_broker():
    cluster = checked(config={"transaction.state.log.min.isr": 3, "offsets.topic.replication.factor": 1})
    assert cluster.outlast("kill", 1).ok
    assert 3 + 1 <= work(cluster, "calls during an outage") <= 3 + 1 + 1
    assert finding(cluster) == "holds"


def test_records_that_stay_invisible_until_the_fault_ends_are_found(lie, monkeypatch):
    monkeypatch.setattr(progress, "CLIENTS_MS", 0)
    cluster = checked()

    def hide(part, request):
        if cluster._session.nemesis.active and request.client_id == "reader":
            part.error_code = ErrorCode.OFFSET_NOT_AVAILABLE

    lie(keys.FETCH, hide)
    assert not cluster.outlast("stop", 2).ok
    found = finding(cluster)
    assert found.startswith("stalled: a new consumer cannot read to the end within 12 s (progress-")
    assert "although only broker 2 has had a fault (stop at " in found


@sweep()
@pytest.mark.parametrize(("brokers", "fsync"), [(3, "interval"), (3, "always"), (1, "interval")])
def test_plain_sends_do_not_wait_for_a_slow_disk(brokers, fsync):
    cluster = checked(brokers, fsync=fsync)
    assert any(cluster.outlast("disk-slow", broker).ok and work(cluster, SENDS) for broker in cluster.brokers)
    assert work(cluster, SENDS) > 10
    assert finding(cluster) == "holds"


def test_send_may_wait_for_room_in_a_tiny_queue_that_a_transaction_has_filled(monkeypatch):
    monkeypatch.setattr(simulator, "small_limits", lambda _: {"record_bytes": 1})
    cluster = checked(1, fsync="interval", small_limits=True)
    cluster.start_workload()
    cluster.wait(1000)
    assert cluster.outlast("disk-slow", 1).ok
    assert finding(cluster) == "holds"


def test_follower_that_fetches_nothing_while_one_partition_syncs_is_found(monkeypatch):
    hold_back = FlushingPartitions.hold_back
    monkeypatch.setattr(FlushingPartitions, "hold_back", lambda self: hold_back(self) or bool(self.since_ms))
    cluster = checked(fsync="interval")
    assert not cluster.outlast("disk-slow", 1).ok
    assert "needs no sync of the slow disk, but has waited for" in finding(cluster)


@pytest.mark.parametrize(
    ("target", "arguments", "complaint"),
    [
        (SimulatedKafka(1), ("disk-slow", 1), "needs SimulatedKafka\\(check_invariants=True\\)"),
        (SimulatedKafka(1, check_invariants=True), ("kill", 1), "kill needs three brokers"),
        (SimulatedKafka(1, check_invariants=True), ("cut-off", 1), "lasting fault"),
        (SimulatedKafka(1, check_invariants=True), ("disk-slow", "all"), "broker"),
    ],
)
def test_wrong_arguments_are_named(target, arguments, complaint):
    with Cluster(target) as cluster, pytest.raises(ValueError, match=complaint):
        cluster.outlast(*arguments)


def test_machine_lets_only_the_faults_last_that_a_subclass_has_kept():
    class Mine(KafkaMachine):
        kill = slow_down = None

    target = SimulatedKafka(check_invariants=True)
    assert {*KafkaMachine()._rule_options.lasting_faults()} == {*progress.FAULTS}
    assert {*Mine(target)._rule_options.lasting_faults()} == {*progress.FAULTS} - {"kill", "disk-slow"}
    assert not Mine(SimulatedKafka(check_invariants=False))._rule_options.lasting_faults()


def test_cluster_is_not_healed_while_a_broker_still_shuts_down():
    """Until its shutdown is approved, a broker looks healthy to clients. Its restart would be a second fault."""
    cluster = checked()
    cluster.fault("stop", "controller")
    assert cluster.heal().ok
    assert all(broker.is_serving for broker in cluster._session.transport._cluster.brokers)
    assert finding(cluster) == "holds"
