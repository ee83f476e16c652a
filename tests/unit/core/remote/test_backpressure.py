"""Records that wait for their upload do not fill the disk."""

import pytest

from support.broker.stepper import WALL_MS
from support.tiered.tiered_cluster import TOPIC, TieredCluster, value_of
from tautolog.core.remote.backpressure import LATE_MS
from tautolog.core.runtime.node import Mute
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow

BATCH = bytes(build([(None, value_of(0))], timestamp=WALL_MS))
RATE = 2000
SLOW = {"remote_log_manager_copy_max_bytes_per_second": RATE, "remote_log_manager_copy_quota_window_num": 1}


def send(world, topic=TOPIC):
    """Return the error and the throttle time."""
    body = requests.produce(topic, BATCH, timeout_ms=3000)
    answer = world.ask(1, body, 9)
    return answer.responses[0].partition_responses[0].error_code, answer.throttle_time_ms


def produce_for(world, milliseconds):
    """Write as fast as the broker permits. Return the accepted bytes."""
    end_ms, accepted = world.now_ms + milliseconds, 0
    while world.now_ms < end_ms:
        error, wait_ms = send(world)
        accepted += 0 if error else len(BATCH)
        world.run(max(wait_ms, 30))
    return accepted


def backlogs(world):
    return [(one.kind, one.partitions) for one in world.broker.problems.now() if "backlog" in one.kind]


def with_disk(world, size):
    """Only the records of the tiered topic take room. Return a function for the free bytes."""

    def free():
        return size - world.partition.log.size_bytes

    def measure():
        world.broker.disk.space = size, free()
        world.after(1000, measure)

    measure()
    return free


def test_producers_are_throttled_to_the_rate_of_the_uploads():
    world = TieredCluster(remote_upload_backlog_bytes=5000, **SLOW).create_tiered()
    world.create("plain")
    world.write(40, pause_ms=5)
    assert backlogs(world) == [("remote-backlog", [(TOPIC, 0)])]
    assert send(world, "plain") == (0, 0)
    accepted = produce_for(world, 30_000)
    assert world.broker.tiering.lag_bytes() < 16_000
    assert world.run(9000, lambda: world.broker.tiering.lag_bytes() < 4000)
    assert backlogs(world) == [("remote-backlog", [(TOPIC, 0)])]  # also below the limit
    assert 0.7 * 30 * RATE < accepted < 30 * RATE
    assert world.run(20_000, lambda: not backlogs(world))
    assert send(world) == (0, 0)


def test_producer_that_ignores_the_throttle_is_not_served(monkeypatch):
    world, mutes = TieredCluster(remote_upload_backlog_bytes=1000, **SLOW).create_tiered(), []
    conclude = world.broker.receive

    def receive(*arguments):
        conclude(*arguments)
        mutes.extend(one.milliseconds for one in world.broker.outbox if isinstance(one, Mute))

    monkeypatch.setattr(world.broker, "receive", receive)
    waits = [wait_ms for _ in range(60) if (wait_ms := send(world)[1])]
    assert mutes == waits != []


def test_segments_that_a_config_delays_are_no_backlog():
    world = TieredCluster(remote_upload_backlog_bytes=1000)
    world.create_tiered({"local.retention.bytes": "-2", "remote.copy.lag.ms": "600000"})
    assert {send(world) for _ in range(40)} == {(0, 0)}
    assert backlogs(world) == []


def test_outage_fills_most_of_the_disk_and_then_only_tiered_topics_are_refused():
    world = TieredCluster().create_tiered({"local.retention.bytes": "-2"})
    world.create("plain")
    free = with_disk(world, 80_000)
    world.write(31)
    world.uploaded(30)
    world.store.fails = lambda _request: True
    produce_for(world, 12_000)
    assert 8000 < free() < 12_000
    assert world.partition.log.start_offset == 0  # nothing shows that the store still has the uploaded records
    assert (send(world), send(world, "plain")) == ((ErrorCode.KAFKA_STORAGE_ERROR, 0), (0, 0))
    assert backlogs(world) == [("remote-backlog-full", [(TOPIC, 0)])]
    world.store.fails = lambda _request: False
    assert world.run(20_000, lambda: not world.broker.problems.now())
    assert send(world) == (0, 0)


def test_outage_does_not_fill_the_smaller_disk_of_a_follower():
    world = TieredCluster(3, replica_lag_time_max_ms=2000).create_tiered()
    world.create("plain")
    small = next(replica for replica in world.replicas if not replica.leads)
    broker = world.processes[small.node_id].broker

    def measure():
        broker.disk.space = 40_000, 40_000 - small.log.size_bytes
        world.after(1000, measure)

    measure()
    world.store.fails = lambda _request: True
    world.write(150)
    world.run(5000)
    assert 35_000 < small.log.size_bytes < 40_000
    assert world.partition.high_watermark == 150
    assert [one.partitions for one in broker.problems.now() if one.kind == "remote-backlog-full"] == [[(TOPIC, 0)]]
    world.produce(world.leader("plain", 0), "plain", 0, b"goes on")
    assert world.run(500, lambda: broker.replicas.get("plain", 0).log.end_offset == 1)
    world.store.fails = lambda _request: False
    assert world.run(30_000, lambda: len(world.partition.isr) == 3 and not broker.problems.now())


@pytest.mark.quick
def test_outage_does_not_throttle_while_the_disk_has_room():
    world = TieredCluster(remote_upload_backlog_bytes=1000).create_tiered()
    world.store.fails = lambda _request: True
    world.write(4)
    world.run(7000)
    assert {send(world) for _ in range(40)} == {(0, 0)}
    assert backlogs(world) == [("remote-backlog", [(TOPIC, 0)])]


@pytest.mark.parametrize("tiered_later", [False, True])
def test_short_disk_only_throttles_while_the_uploads_move(tiered_later):
    world = TieredCluster(**SLOW).create_tiered({"remote.storage.enable": str(not tiered_later)})
    free = with_disk(world, 200_000)
    if tiered_later:
        world.write(560, pause_ms=5)
        assert world.alter({"remote.storage.enable": "true"})[0] == 0
        world.claimed()
    for _ in range(300 if tiered_later else 1000):
        error, wait_ms = send(world)
        assert (error, free() > 12_000) == (0, True)
        world.run(max(wait_ms, 30))


def test_small_backlog_that_an_open_transaction_holds_is_reported_late():
    world = TieredCluster(remote_log_manager_task_interval_ms=30_000, remote_upload_backlog_bytes=1000).create_tiered()
    world.processes[1].step(lambda now: world.partition.append_internal([(None, b"open")], now, (7, 0)))
    assert {send(world) for _ in range(20)} == {(0, 0)}
    assert not world.run(LATE_MS - 5000, lambda: backlogs(world))
    assert world.run(10_000, lambda: backlogs(world))
