"""Consumers that read records which are only in the object store."""

import pytest

from support.tiered.tiered_cluster import MIB, TIERED, TOPIC, TieredCluster, fetch_request, offsets_of, value_of
from tautolog.core.configs.definitions import Resource
from tautolog.core.partition.fetch import reads
from tautolog.core.remote import cache, keys
from tautolog.core.runtime.store_calls import Get
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import records

pytestmark = pytest.mark.slow


def with_history(count=13, brokers=1, **settings):
    world = TieredCluster(brokers, **settings).create_tiered()
    world.write(count)
    return world.only_remote(count - 1)


def with_large_segments(**settings):
    """Two remote segments with 120 batches each, and 20 batches in a chunk."""
    world = TieredCluster(**settings).create_tiered({"internal.segment.bytes": str(120 * 400)})
    for _ in range(241):
        world.append([(None, bytes(160))] * 2)
    return world.only_remote(480)


@pytest.mark.parametrize("version", [4, 7, 12])
def test_consumer_reads_from_each_offset(version):
    world = with_history()
    for offset in range(13):
        assert world.consume(offset, version=version) == list(range(offset, 13))
    data = world.fetch(4, version=version)
    assert (data.log_start_offset, data.high_watermark) == (0, 13)
    assert next(iter(records(data.records))).value == value_of(4)


def test_limits_cut_a_chunk_between_its_batches():
    world = with_large_segments()
    size = len(world.fetch(0, limit=1).records)
    assert offsets_of(world.fetch(5, limit=1)) == [4, 5]
    assert offsets_of(world.fetch(5, limit=3 * size - 1)) == [4, 5, 6, 7]
    assert offsets_of(world.fetch(5, max_bytes=3 * size)) == [4, 5, 6, 7, 8, 9]
    for limit in (size, 7 * size, MIB):
        assert world.consume(3, limit=limit) == list(range(3, 482))


def test_chunks_are_read_ahead_and_only_once():
    world = with_large_segments()
    first = offsets_of(world.fetch(0))
    world.run(100)
    began_ms = world.now_ms
    assert len(offsets_of(world.fetch(first[-1] + 1))) == 240 - len(first)
    assert world.now_ms - began_ms < 3
    world.consume()
    assert len({get for _, get in world.gets}) == len(world.gets)


def test_only_the_first_batch_of_a_fetch_may_exceed_its_limit():
    world = with_history()
    world.try_create({}, "plain")
    world.append([(None, b"x")], "plain")
    world.fetch(0)
    answer = world.ask(1, fetch_request({"plain": 0, TOPIC: 0}, limit=100), 12)
    assert [offsets_of(topic.partitions[0]) for topic in answer.responses] == [[0], []]


def test_remote_records_do_not_wait_for_min_bytes():
    world = with_history()
    began_ms = world.now_ms
    assert offsets_of(world.fetch(0, min_bytes=MIB, max_wait_ms=5000))
    assert world.now_ms - began_ms < 100


def test_slow_store_delays_no_local_records_and_still_serves():
    world = with_history()
    world.try_create({}, "plain")
    world.append([(None, b"x")], "plain")
    world.store_delay_ms, began_ms = 3000, world.now_ms
    answer = world.ask(1, fetch_request({TOPIC: 0, "plain": 0}), 12)
    assert [offsets_of(topic.partitions[0]) for topic in answer.responses] == [[], [0]]
    world.after(20, lambda: world.produce(1, "plain", 0, b"y"))
    answer = world.ask(1, fetch_request({TOPIC: 0, "plain": 1}), 12)
    assert offsets_of(answer.responses[1].partitions[0]) == [1]
    assert world.now_ms - began_ms < 100
    assert world.consume() == list(range(13))


@pytest.mark.parametrize(("max_wait_ms", "expected_ms"), [(0, 200), (700, 700)])
def test_fetch_waits_for_the_store_as_configured(max_wait_ms, expected_ms):
    world = with_history(remote_fetch_max_wait_ms=200)
    world.store_delay_ms, began_ms = 5000, world.now_ms
    data = world.fetch(0, max_wait_ms=max_wait_ms)
    assert (data.error_code, offsets_of(data)) == (0, [])
    assert expected_ms <= world.now_ms - began_ms < expected_ms + 20


def test_session_reads_all_partitions_in_turn():
    world = TieredCluster()
    positions = dict.fromkeys(["a", "b", "c"], 0)
    for topic in positions:
        world.try_create(TIERED, topic)
        for number in range(10):
            world.append([(None, value_of(number))], topic)
    world.run(2000)
    assert all(world.processes[1].broker.replicas.get(topic, 0).log.start_offset == 9 for topic in positions)
    changed, session_id, order = positions, 0, []
    for epoch in range(30):
        answer = world.ask(1, fetch_request(changed, max_bytes=1, session_id=session_id, session_epoch=epoch), 12)
        session_id, read = answer.session_id, {one.topic: offsets_of(one.partitions[0]) for one in answer.responses}
        changed = {topic: offsets[-1] + 1 for topic, offsets in read.items() if offsets}
        order += changed
        world.run(50)
    assert sorted(order) == sorted("abc" * 10)
    assert set(order[:6]) == {"a", "b", "c"}


@pytest.mark.quick
def test_aborted_transactions_span_segments_and_the_local_log():
    world = TieredCluster().create_tiered()
    kept = []
    for sequence in range(5):
        world.send_as(1, sequence, transactional=True)
        kept.append(world.send_as(2, sequence, transactional=True))
    world.end_transaction(2, commit=True)
    world.end_transaction(1, commit=False)
    kept.append(world.send_as(1, 5, transactional=True))
    world.end_transaction(1, commit=True)
    for sequence in range(6, 11):
        last = world.send_as(1, sequence, transactional=True)
    world.end_transaction(1, commit=False)
    world.only_remote(last - 2)
    assert world.partition.log.start_offset <= last
    for offset in range(last):
        assert world.consume(offset, committed=True) == [one for one in kept if one >= offset]
    assert len(world.consume()) == 16


def test_follower_serves_remote_records():
    world = with_history(brokers=3)
    follower = world.leader(TOPIC, 0) % 3 + 1
    world.run(1000)  # it learns the last high watermark
    assert world.consume(node_id=follower) == list(range(13))
    assert world.fetch(0, follower, version=10).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_deleted_offsets_are_out_of_range():
    world = with_history()
    assert world.delete_records(4) == (0, 4)
    assert world.fetch(3).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert world.consume(4) == list(range(4, 13))


def remove(data, key):
    del data[key]


def flip(data, key):
    data[key] = data[key][:7] + bytes([data[key][7] ^ 1]) + data[key][8:]  # a batch's own checksum does not cover it


def shorten(data, key):
    data[key] = data[key][:30]


@pytest.mark.quick("False-remove", "False-flip")
@pytest.mark.parametrize("spoil", [remove, flip, shorten])
@pytest.mark.parametrize("index", [False, True])
def test_damaged_object_is_an_error_until_it_is_restored(spoil, index):
    world = with_history(remote_log_manager_task_interval_ms=600_000)
    segment = world.partition.remote.segments[1]
    key = keys.index_key(world.folder, segment) if index else keys.part_key(world.folder, segment, 0)
    intact = world.store.data[key]
    spoil(world.store.data, key)
    assert offsets_of(world.fetch(0))[0] == 0
    data = world.fetch(segment.base_offset)
    assert (data.error_code, offsets_of(data)) == (ErrorCode.KAFKA_STORAGE_ERROR, [])
    assert world.consume(segment.end_offset)[-1] == 12
    world.run(6000)
    assert any(key in text for text in world.problems())
    assert len([line for line in world.reports if key in line]) == 1
    world.store.data[key] = intact
    world.run(31_000)
    assert not any(key in text for text in world.problems())
    assert world.consume() == list(range(13))


def test_segment_that_is_removed_during_a_read_is_no_damage():
    world = with_history()
    del world.store.data[keys.index_key(world.folder, world.partition.remote.segments[0])]
    world.store_delay_ms, answers = 300, []
    world.send(1, fetch_request({TOPIC: 0}), 12, answers.append)
    world.run(10)
    assert world.delete_records(6) == (0, 6)
    world.run(10_000)
    assert answers[0].responses[0].partitions[0].error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert not world.problems()
    assert world.broker.replicas.remote_reads.damage.found == 0


def test_store_that_is_down_fails_only_old_reads():
    world = with_history()
    world.store.fails = lambda request: isinstance(request, Get)
    for _ in range(20):
        assert world.fetch(0).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    assert len(world.gets) == 1
    assert world.consume(12) == [12]
    world.store.fails = lambda _request: False
    world.run(cache.FAILED_MS + 10)
    assert world.consume() == list(range(13))


@pytest.mark.parametrize("size", [1, 30_000])
def test_many_readers_advance_with_a_small_cache(size):
    """Each reader is away while its range arrives, and the store is slower than its fetches."""
    world = with_large_segments(remote_read_cache_bytes=size, remote_fetch_max_wait_ms=10)
    world.store_delay_ms, remote = 100, world.broker.replicas.remote_reads
    positions, sizes = {first: first for first in range(0, 400, 40)}, []
    for _ in range(600):
        for first in list(positions):
            if read := offsets_of(world.fetch(positions[first], max_wait_ms=0)):
                positions[first] = read[-1] + 1
            if positions[first] >= first + 80:
                del positions[first]
            sizes.append(remote.cache.size)
    assert not positions
    assert max(sizes) <= size + 15_000  # one chunk, and its index
    assert len(world.gets) <= 4 * 20
    world.run(2 * cache.IDLE_MS + 1000)
    assert remote.cache.size == 0


@pytest.mark.parametrize("threads", [1, 3])
def test_reads_at_once_are_limited(threads):
    world = with_history(19, remote_log_reader_threads=threads)
    world.store_delay_ms = 400
    for offset in range(0, 18, 3):
        world.send(1, fetch_request({TOPIC: offset}), 12, lambda _: None)
    world.run(300)
    assert len(world.gets) == threads


def test_reads_keep_to_their_rate():
    def duration_ms(idle_ms, **settings):
        world = with_large_segments(remote_log_manager_fetch_max_bytes_per_second=10_000, **settings)
        world.fetch(0)
        world.run(idle_ms)
        began_ms = world.now_ms
        assert world.consume() == list(range(482))
        return world.now_ms - began_ms

    assert 8000 < duration_ms(0) < 10_000
    assert duration_ms(20_000) < 500
    windows = {"remote_log_manager_fetch_quota_window_num": 2, "remote_log_manager_fetch_quota_window_size_seconds": 2}
    assert 3000 < duration_ms(20_000, **windows) < 5000


def test_higher_rate_helps_at_once():
    world = with_history(remote_log_manager_fetch_max_bytes_per_second=1)
    assert not offsets_of(world.fetch(0))
    world.configure(Resource.BROKER, "", {"remote.log.manager.fetch.max.bytes.per.second": MIB})
    assert offsets_of(world.fetch(0, max_wait_ms=1000))


def test_wide_fetch_asks_the_store_for_some_partitions_at_a_time(monkeypatch):
    monkeypatch.setattr(reads, "MOST_LOADING", 2)
    world = TieredCluster()
    positions = dict.fromkeys("abcde", 0)
    for topic in positions:
        world.try_create(TIERED, topic)
        for number in range(4):
            world.append([(None, value_of(number))], topic)
    world.run(2000)
    world.gets.clear()
    world.store_delay_ms = 400
    world.send(1, fetch_request(positions), 12, lambda _: None)
    world.run(300)
    assert len(world.gets) == 2
    for _ in range(20):
        answer = world.ask(1, fetch_request(positions), 12)
        positions |= {one.topic: read[-1] + 1 for one in answer.responses if (read := offsets_of(one.partitions[0]))}
    assert positions == dict.fromkeys("abcde", 4)
