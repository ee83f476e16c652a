"""With `--fsync always`, a response waits for the syncs that it depends on, and for no others."""

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.one_partition import OTHER, World
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.records.record import build, records
from tautolog.sim import requests

SYNC_MS = 400
QUICK_MS = 50


class SlowDisks(World):
    """Node 1 leads the partitions 0 and 1 of `t`. Each has one durable record."""

    def __init__(self, replicas, slow):
        super().__init__(replicas, partitions=2)
        for index in range(2):
            self.send_record(b"old", index)
        self.run(1000)
        for node_id in slow:
            self._slow_down(self.processes[node_id])

    @staticmethod
    def _slow_down(process):
        """Only the syncs of the data become slow, so that the node still follows the metadata."""
        end_sync = process.end_sync

        def end_late(series, sync):
            is_slow = sync is not None and series is process._durability._data
            process.later(SYNC_MS if is_slow else 0, lambda: end_sync(series, sync))

        process.end_sync = end_late

    def send_record(self, value, index=0, acks=-1):
        """Return a list that gets the result."""
        results = []
        body = requests.produce("t", build([(None, value)], timestamp=WALL_MS), index, acks=acks, timeout_ms=5000)
        self.send(1, body, 9, lambda response: results.append(response.responses[0].partition_responses[0]))
        return results

    def read(self, index, wait_ms=QUICK_MS, node_id=1, **fields):
        """Return the values of a partition, or None if the response takes longer."""
        response = self.ask(node_id, requests.fetch("t", 0, index, **fields), 12, wait_ms)
        return response and [bytes(record.value) for record in records(response.responses[0].partitions[0].records)]


def test_leader_and_followers_sync_at_the_same_time():
    world = SlowDisks((1, 2, 3), slow=(1, 2, 3))
    results = world.send_record(b"new")
    assert not world.run(SYNC_MS, lambda: results)
    assert world.run(QUICK_MS, lambda: results)
    assert results[0].base_offset == 1


@pytest.mark.parametrize("acks", [1, -1])
def test_record_that_only_the_followers_have_synced_is_neither_acknowledged_nor_read(acks):
    world = SlowDisks((1, 2, 3), slow=[1])
    results = world.send_record(b"new", acks=acks)
    world.run(QUICK_MS)
    assert world.replica(2).log_end_offset == world.replica(3).log_end_offset == 2
    assert world.read(0) == world.read(0, node_id=2) == [b"old"]
    assert not results
    assert world.run(SYNC_MS, lambda: results)
    assert world.read(0) == [b"old", b"new"]


def test_acknowledgement_does_not_wait_for_the_sync_of_a_later_record():
    world = SlowDisks((1, 2, 3), slow=[1])
    first = world.send_record(b"first")
    world.run(QUICK_MS)
    second = world.send_record(b"second", index=1)
    assert world.run(SYNC_MS, lambda: first)
    assert not second


@pytest.mark.parametrize("replicas", [[1], [1, 2, 3]])
@pytest.mark.parametrize("fields", [{}, {"min_bytes": 1}], ids=["long path", "short path"])
def test_metadata_and_the_reader_of_an_idle_partition_do_not_wait_for_another_log(replicas, fields):
    world = SlowDisks(replicas, slow=[1])
    results = world.send_record(b"new")
    world.run(5)
    assert world.ask(1, MetadataRequest(topics=None), 12, QUICK_MS)
    assert world.read(1, **fields) == [b"old"]
    assert world.ask(1, requests.fetch("t", 1, 1, **fields), 12, QUICK_MS)
    assert not results


@pytest.mark.parametrize("offset", [0, 1], ids=["behind", "caught up"])
def test_reader_of_a_sole_replica_waits_for_the_sync_of_its_records(offset):
    world = SlowDisks([1], slow=[1])
    world.send_record(b"new")
    world.run(5)
    responses = []
    world.send(1, requests.fetch("t", offset, 0, min_bytes=1), 12, responses.append)
    assert not world.run(SYNC_MS - QUICK_MS, lambda: responses)
    assert world.run(2 * QUICK_MS, lambda: responses)
    assert responses[0].responses[0].partitions[0].high_watermark == 2


def test_sole_replica_that_gets_a_follower_still_hides_its_unsynced_record():
    world = SlowDisks([1], slow=[1])
    world.send_record(b"new")
    world.run(5)
    assert not world.ask(OTHER, requests.reassign("t", 0, [1, 2]), 0, QUICK_MS).error_code
    assert world.run(QUICK_MS, lambda: world.replica(1).in_sync is not None)
    assert world.read(0) is None


def test_new_follower_of_a_sole_replica_commits_only_what_its_leader_has_synced():
    world = SlowDisks([1], slow=[1])
    world.send_record(b"new")
    world.run(5)
    assert not world.ask(OTHER, requests.reassign("t", 0, [1, 2]), 0, QUICK_MS).error_code
    world.run(3 * QUICK_MS)
    assert world.replica(2).high_watermark < 2
    assert world.run(SYNC_MS, lambda: world.replica(2).high_watermark == 2)
