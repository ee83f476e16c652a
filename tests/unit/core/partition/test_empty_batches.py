"""The cleaner keeps a batch without records at the end of each segment. No response may consist of those, except at the end of the log."""

import pytest

from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, fetch_request, offsets_of, value_of
from tautolog.core.partition.fetch import reads
from tautolog.protocol.records.batch import batches

KEYS = b"abzczzzzzzzzdzze"
KEPT = [0, 1, 3, 12, 14, 15]


def compacted():
    """Each segment has three records. The cleaner runs once, so it joins no segments."""
    world = TieredCluster(log_cleaner_backoff_ms=2000)
    cleaned = {"cleanup.policy": "compact", "internal.segment.bytes": "1024", "min.cleanable.dirty.ratio": "0"}
    world.try_create(cleaned)
    for offset, key in enumerate(KEYS):
        world.append([(bytes([key]), value_of(offset))])
    assert world.run(5000, lambda: world.partition.log.local.cleaned_to >= len(KEYS) - 1)
    assert [batch.base_offset for batch, _ in world.partition.log.reader.batches(0) if not batch.record_count] == [
        2,
        5,
        8,
        11,
    ]
    return world


@pytest.mark.parametrize("limit", [1, 100, 1 << 20])
@pytest.mark.parametrize("tiered", [False, True])
def test_each_response_has_the_next_record(tiered, limit):
    world = compacted()
    if tiered:
        assert world.alter(TIERED | {"cleanup.policy": "delete"})[0] == 0
        world.claimed().only_remote(15)
    for offset in [*range(len(KEYS)), *reversed(range(len(KEYS)))]:
        assert offsets_of(world.fetch(offset, limit=limit))[:1] == [next(one for one in KEPT if one >= offset)]


def test_partition_without_room_for_its_record_gets_no_empty_batch():
    world = compacted()
    world.try_create({}, "plain")
    world.append([(None, b"x")], "plain")
    answer = world.ask(1, fetch_request({"plain": 0, TOPIC: 4}, limit=200), 12)
    assert [bool(topic.partitions[0].records) for topic in answer.responses] == [True, False]


def test_long_row_of_empty_batches_takes_several_steps(monkeypatch):
    world = compacted()
    monkeypatch.setattr(reads, "MOST_EMPTY_READS", 2)
    assert not world.fetch(4, max_wait_ms=0).records
    assert offsets_of(world.fetch(4, max_wait_ms=0))[0] == 12


def test_last_empty_batch_moves_the_consumer_to_its_end():
    partition = compacted().partition
    records, _ = reads._next_records(partition, None, 4, 1 << 20, 12, at_least_one=True, committed=True, connection=1)
    assert [(batch.next_offset, batch.record_count) for batch in batches(records)] == [(12, 0)]
