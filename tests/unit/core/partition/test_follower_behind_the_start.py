"""Followers whose logs end where that of the leader begins, or before it. Nobody can compare their records any more."""

from support.clusters.cluster_world import ClusterWorld
from tautolog.protocol.records.record import build

PRODUCER = 7


def returns_after_a_deletion(*, committed):
    """The first leader appends a batch of a producer and ends. The next one deletes all records. Return the first one's replica."""
    world = ClusterWorld(1).start()
    world.create("orders")
    first = world.processes[world.leader("orders", 0)]
    partition = first.broker.replicas.get("orders", 0)
    partition.append(
        build(
            [(None, b"one")], timestamp=world.instant().wall_ms, producer_id=PRODUCER, producer_epoch=0, base_sequence=0
        ),
        world.instant(),
    )
    if committed:
        partition.announce()
        assert world.run(2000, lambda: partition.high_watermark == 1)
        partition.log.prepare_close()
        partition.log.close()
    first.kill()
    assert world.run(20_000, lambda: world.leader("orders", 0) not in {-1, first.node_id})
    world.run(1000)
    if not committed:
        world.produce(world.leader("orders", 0), "orders", 0, b"another")
    leader = world.processes[world.leader("orders", 0)].broker.replicas.get("orders", 0)
    assert world.run(2000, lambda: leader.high_watermark == 1)
    assert not leader.delete_records(1)
    first.start()
    assert world.run(20_000, lambda: first.node_id in leader.isr)
    return first.broker.replicas.get("orders", 0)


def test_follower_forgets_a_batch_that_was_never_committed():
    log = returns_after_a_deletion(committed=False).log
    assert (log.start_offset, log.end_offset) == (1, 1)
    assert PRODUCER not in log.producers.producers


def test_follower_keeps_the_producers_of_committed_batches():
    log = returns_after_a_deletion(committed=True).log
    assert (log.start_offset, log.end_offset) == (1, 1)
    assert PRODUCER in log.producers.producers


def test_follower_gets_no_gap_when_a_deletion_passes_the_position_in_its_session():
    """The follower does not name a position that has not changed. A gap could hide the marker of a transaction."""
    world = ClusterWorld(1, replica_lag_time_max_ms=1000, broker_session_timeout_ms=60_000).start()
    world.create("orders")
    leader_id = world.leader("orders", 0)
    leader, paused = world.processes[leader_id].broker.replicas.get("orders", 0), world.processes[leader_id % 3 + 1]
    leader.log.local.config = leader.log.config._replace(segment_bytes=100)
    world.produce(leader_id, "orders", 0, b"first")
    world.run(1000)
    paused.paused = True
    world.run(1000)  # its waiting fetch gets an empty answer
    world.produce(leader_id, "orders", 0, b"deleted")
    world.produce(leader_id, "orders", 0, b"kept")
    assert world.run(5000, lambda: leader.high_watermark == 3)
    assert not leader.delete_records(2)
    log, gaps = paused.broker.replicas.get("orders", 0).log, []
    append = log.append

    def appending(data, batches, now):
        gaps.append(batches[0].base_offset - log.end_offset)
        append(data, batches, now)

    log.append = appending
    paused.resume()
    assert world.run(5000, lambda: paused.node_id in leader.isr)
    assert (gaps, log.start_offset, log.end_offset) == ([0], 2, 3)
