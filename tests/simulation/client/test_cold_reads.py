"""A response without records is no gap: each reader gets all records from a broker whose page cache is cold."""

import pytest

from tautolog.client import sending
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.reading import search
from tautolog.client.reading.fetching import TopicReader
from tautolog.client.records import NewRecord
from tautolog.console import records
from tautolog.sim.page_cache import PageCache
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())
PARTITIONS = 4
RECORDS = 40
PLACES = [(index, offset) for index in range(PARTITIONS) for offset in range(RECORDS)]


def cold_topic(world, cold_percent):
    """Return a cluster with the records at `PLACES` in small batches, and the page cache of its broker."""
    kafka = world.kafka(1, {"t": PARTITIONS})
    cluster = Cluster(kafka.bootstrap, {})
    with sending.sender(cluster) as sender:
        for offset in range(RECORDS):
            for index in range(PARTITIONS):
                sender.send("t", NewRecord(b"key-%d" % (offset % 2), bytes(3000), [], index))
            sender.finish()
    cache = PageCache(kafka._world.choices.stream("page-cache"), cold_percent, read_ms=10)
    kafka._world.machine(kafka.brokers[0].name).disk.system.page_cache = cache
    return cluster, cache


@pytest.mark.parametrize("start", ["latest", "earliest"])
@calm
def test_console_finds_each_match_in_several_partitions(world, monkeypatch, start):
    monkeypatch.setattr(search, "PARTITION_BYTES", 10_000)
    cluster, _ = cold_topic(world, 50)
    found, left = [], None
    while left != []:
        page = records.search(cluster, None, {"topic": "t", "key": "key-1", "start": start, "left": left})
        assert page["problems"] == []
        found += [(record["partition"], record["offset"]) for record in page["records"]]
        left = page["left"]
    assert sorted(found) == [(index, offset) for index, offset in PLACES if offset % 2]


@calm
def test_commands_read_each_record_and_see_no_compaction(world):
    cluster, _ = cold_topic(world, 50)
    with connect(cluster) as link:
        ends = dict.fromkeys(range(PARTITIONS), RECORDS)
        reader = TopicReader(link, "t", ends, committed=True, unreadable=pytest.fail)
        assert sorted((record.partition, record.offset) for record in reader.read(dict.fromkeys(ends, 0))) == PLACES
    assert reader.compacted == set()


@calm
def test_record_is_not_missing_while_the_disk_is_slow(world):
    cluster, cache = cold_topic(world, 100)
    delays_ms = [6000]  # longer than the broker holds a fetch back
    cache.fixed_ms = lambda _path: delays_ms.pop() if delays_ms else 1
    with connect(cluster, CHANGE_MS) as link:
        assert [record.offset for record in search.whole(link, "t", [(0, 7), (0, RECORDS)])] == [7]
    assert not delays_ms


@calm
def test_search_without_any_batch_fails(world, monkeypatch):
    monkeypatch.setattr(search, "STALL_SECONDS", 4)
    cluster, cache = cold_topic(world, 100)
    cache.fixed_ms = lambda _path: 8000
    with connect(cluster, CHANGE_MS) as link, pytest.raises(Failed, match="t:0 returned no record at offset 8 for 4 s"):
        search.Search(link, search.Query("t")).page()
