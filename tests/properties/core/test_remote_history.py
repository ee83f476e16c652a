"""Random crashes and unclean elections of a tiered partition. Its published records never change, and each replica knows its producers."""

import random

import pytest

from support.broker.stepper import WALL_MS
from support.sizes import seeds
from support.tiered.tiered_cluster import TieredCluster, value_of
from tautolog.core.log.producers.states import ProducerStates
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.protocol.records.record import build


class World(TieredCluster):
    """Two of five brokers have the partition, so that the quorum survives both."""

    def __init__(self, seed):
        super().__init__(5, seed, default_replication_factor=2, broker_session_timeout_ms=1500)
        self.create_tiered({"unclean.leader.election.enable": "true"})
        self.holders = [self.processes[node_id] for node_id in self.partition.replicas]
        self.random = random.Random(seed)
        self.seen = {}

    @property
    def replicas(self):
        return [one for one in super().replicas if one is not None]

    def as_leader(self, action):
        for partition in [one for one in self.replicas if one.leads]:
            process = self.processes[partition.node_id]

            def step(now, process=process, partition=partition):
                process.broker.now = now
                action(partition, now)
                partition.announce()

            process.step(step)
        self.run(self.random.randrange(30))

    def append_next(self, partition, now):
        """Producers with an odd id use transactions. A few ids are rare, so that their last records are remote."""
        producer_id = self.random.choice([1, 1, 1, 2, 2, 2, 3, 3, self.random.randrange(4, 30, 2)])
        known = partition.log.producers.producers.get(producer_id)
        header = {
            "producer_id": producer_id,
            "producer_epoch": 0,
            "base_sequence": known.last_sequence + 1 if known else 0,
        }
        self.sent += 1
        partition.append(
            build([(None, value_of(self.sent))], timestamp=WALL_MS, transactional=producer_id % 2 == 1, **header), now
        )

    def end_transactions(self, partition, now):
        for known in partition.log.producers.open_below(2**62):
            # A coordinator decides once, so each leader gets the same marker.
            marker = EndMarker([ControlType.ABORT, ControlType.COMMIT][known.current_txn_first_offset % 2], 0)
            partition.end_transaction(known.producer_id, 0, marker, now, new_epoch=False, without=frozenset())

    def disturb(self):
        process, down = self.random.choice(self.holders), self.random.random() < 0.15
        self.store.fails = lambda _request: down
        if process.up:
            self.random.choice([process.kill, process.power_off])()
        else:
            process.start()
        self.run(self.random.choice([5, 60, 300, 2500, 2500]))

    def history(self):
        """Return all batches, as a consumer gets them."""
        found, offset = [], 0
        while offset < self.partition.high_watermark:
            data = self.fetch(offset)
            assert data.error_code == 0
            for batch in batches(data.records):
                assert batch.base_offset == offset
                found.append((batch, data.records))
                offset = batch.next_offset
        return found

    def note_published(self):
        for segment in (segment for one in self.replicas for segment in one.remote.segments):
            assert self.seen.setdefault(segment.base_offset, segment) == segment


def summary(states):
    """A snapshot does not keep the timestamp of each batch."""
    return {
        key: ([batch[:4] for batch in one.batches], one.current_txn_first_offset)
        for key, one in states.producers.items()
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(1, 20))
def test_replicas_agree_with_the_history(seed):
    world = World(seed)
    for _ in range(16):
        for _ in range(world.random.randrange(12)):
            world.as_leader(world.append_next if world.random.random() < 0.8 else world.end_transactions)
        world.note_published()
        world.disturb()
    world.store.fails = lambda _request: False
    for process in world.holders:
        if not process.up:
            process.start()
    assert world.run(60_000, lambda: [len(one.isr) for one in world.replicas] == [2, 2]), world.reports[-10:]
    world.as_leader(world.end_transactions)
    world.run(8000)
    world.note_published()
    expected = ProducerStates()
    history = world.history()
    for batch, data in history:
        expected.observe(batch, data)
    for replica in world.replicas:
        assert replica.log.end_offset == len(history)
        assert summary(replica.log.producers) == summary(expected)
    visible = [batch.base_offset for batch, _ in history if not batch.is_control and not expected.was_aborted(batch)]
    for process in world.holders:
        assert world.consume(committed=True, node_id=process.node_id) == visible
