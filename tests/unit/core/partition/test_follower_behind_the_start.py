"""A follower whose log ends exactly where the leader's begins has records that nobody can compare any more."""

from support.cluster_world import ClusterWorld
from tautolog.core.records.record import build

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
