"""The leader uploads complete segments, and each replica deletes its own when the metadata has them."""

import pytest

from support.broker.stepper import WALL_MS
from support.tiered.tiered_cluster import TOPIC, TieredCluster, value_of
from tautolog.common.steps import finish
from tautolog.core.disk_state import DiskProblem, DiskProblemKind
from tautolog.core.log.producers.aborted import Aborted
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.remote import keys, tiering, uploads
from tautolog.core.remote.objects import PartitionDescription, decode_published, decode_state
from tautolog.core.runtime.node import StoreCall
from tautolog.core.runtime.store_calls import Put
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.control import ControlType, EndMarker

pytestmark = pytest.mark.slow


def test_all_replicas_keep_only_the_tail():
    world = TieredCluster(3).create_tiered({"remote.storage.enable": "true", "local.retention.bytes": "1"})
    world.write(20)
    world.uploaded(18)
    assert world.remote_values() == [value_of(number) for number in range(18)]
    assert world.partition.remote.segments[0].parts > 1
    assert [(one.log_start_offset, one.log.start_offset, one.log.end_offset) for one in world.replicas] == [
        (0, 18, 20)
    ] * 3
    assert world.broker.tiering.lag_bytes() == 0


def test_bucket_describes_the_partition():
    world = TieredCluster().create_tiered()
    world.write(7)
    world.uploaded(6)
    assert world.alter({"retention.ms": "-1"})[0] == 0
    world.run(100)
    data, segments = world.store.data, world.partition.remote.segments
    assert [decode_published(data[keys.published_key(world.folder, one)]) for one in segments] == segments
    states = [decode_state(content) for key, content in data.items() if keys.state_of(key) is not None]
    assert states == [PartitionDescription(TOPIC, 1, 1, world.broker.image.topics[TOPIC].configs, 0, 0, 6)]


def test_nothing_is_deleted_while_the_store_is_down():
    world = TieredCluster(3).create_tiered()
    world.store.fails = lambda _request: True
    world.write(10)
    world.run(3000)
    assert [one.log.start_offset for one in world.replicas] == [0, 0, 0]
    assert len(world.acknowledged[TOPIC, 0]) == 10
    assert world.broker.tiering.lag_bytes() > 0
    world.store.fails = lambda _request: False
    world.uploaded(9)
    assert world.uploads() == world.published()
    assert world.run(10_000, lambda: min(one.log.start_offset for one in world.replicas) >= 9)


def test_new_leader_uploads_the_rest_of_its_own_segment():
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "-2"})
    world.write(1)
    old = world.processes[world.leader(TOPIC, 0)]
    for one in world.replicas:
        if not one.leads:
            one.log.local.roll(old.instant())
    world.write(4)
    world.uploaded(3)
    old.kill()
    assert world.run(9000, lambda: world.leader(TOPIC, 0) not in {old.node_id, -1})
    world.run(100)
    world.write(3)
    world.uploaded(7)
    assert [(one.base_offset, one.end_offset) for one in world.partition.remote.segments] == [(0, 3), (3, 4), (4, 7)]
    assert world.remote_values() == [value_of(number) for number in range(7)]
    assert [world.partition.remote.epoch_at(offset) for offset in (4, 5)] == [0, 1]


def in_transaction(world, producer_id):
    leader = world.processes[world.leader(TOPIC, 0)]
    leader.step(lambda now: world.partition.append_internal([(None, value_of(0))], now, (producer_id, 0)))


def end(world, producer_id, kind):
    def write(now):
        world.partition.end_transaction(producer_id, 0, EndMarker(kind, 0), now, new_epoch=False, without=frozenset())

    world.processes[world.leader(TOPIC, 0)].step(write)


def test_upload_waits_for_the_end_of_a_transaction():
    world = TieredCluster().create_tiered()
    in_transaction(world, 7)
    world.write(9)
    world.run(2000)
    assert not world.uploads()
    end(world, 7, ControlType.ABORT)
    world.uploaded(9)
    for segment in world.partition.remote.segments:
        assert world.index_of(segment).aborted == [Aborted(7, 0, 10)]
        producers = ProducerStates()
        assert producers.load(world.store.data[keys.index_key(world.folder, segment)][segment.index_bytes :])
        assert producers.producers[7].current_txn_first_offset == 0


def test_segment_ends_early_after_many_aborted_transactions(monkeypatch):
    monkeypatch.setattr(uploads, "MOST_ABORTED", 2)
    world = TieredCluster().create_tiered({"internal.segment.bytes": "2400"})
    for producer_id in range(7):
        in_transaction(world, producer_id)
        end(world, producer_id, ControlType.ABORT)
    world.uploaded(12)
    assert [len(world.index_of(one).aborted) for one in world.partition.remote.segments] == [2, 2, 2]


@pytest.mark.parametrize("config", ["local.retention.ms", "segment.ms"])
def test_idle_segment_is_uploaded(config):
    world = TieredCluster(remote_log_manager_task_interval_ms=100).create_tiered({config: "2000"})
    world.write(1)
    world.run(1900)
    assert not world.uploads()
    world.uploaded(1, 300)
    assert (world.partition.log_start_offset, world.partition.log.size_bytes) == (0, 0)


def test_local_retention_keeps_copies():
    world = TieredCluster().create_tiered({"local.retention.bytes": "1500", "local.retention.ms": "60000"})
    world.write(13)
    world.uploaded(12)
    assert world.partition.log.start_offset == 6
    world.run(61_000)
    assert world.partition.log.start_offset == 13


def test_copies_keep_to_their_rate():
    world = TieredCluster(
        remote_log_manager_copy_max_bytes_per_second=1000,
        remote_log_manager_copy_quota_window_num=2,
        remote_log_manager_copy_quota_window_size_seconds=3,
    ).create_tiered()
    world.write(4)
    world.run(20_000)  # saves the bytes of one window
    copies = world.broker.tiering.copies
    before = copies.copied_bytes
    world.write(60, pause_ms=1)
    world.run(4000)
    assert 9000 < copies.copied_bytes - before < 11_000


def test_copy_lag_delays_the_upload():
    world = TieredCluster().create_tiered(
        {"local.retention.bytes": "-2", "remote.copy.lag.ms": "5000", "remote.copy.lag.bytes": "1500"}
    )
    world.write(10)
    world.run(1000)
    assert world.partition.remote.end_offset == 3
    world.uploaded(9, 5000)


def test_disabled_copy_keeps_both_parts():
    world = TieredCluster().create_tiered()
    world.write(4)
    world.uploaded(3)
    assert world.alter({"remote.log.copy.disable": "true", "local.retention.bytes": "-2"})[0] == 0
    world.write(9)
    world.run(2000)
    assert (world.partition.log.start_offset, world.partition.remote.end_offset) == (3, 3)
    assert world.alter({"remote.log.copy.disable": "false"})[0] == 0
    world.uploaded(12)


def test_existing_topic_is_uploaded_from_its_start():
    world = TieredCluster().create_tiered({"remote.storage.enable": "false"})
    world.write(10)
    assert world.delete_records(4) == (0, 4)
    assert world.alter({"remote.storage.enable": "true"})[0] == 0
    world.uploaded(9)
    assert world.partition.log_start_offset == 4
    assert world.remote_values() == [value_of(number) for number in range(4, 9)]


@pytest.mark.quick
def test_damaged_batch_is_not_uploaded():
    world = TieredCluster().create_tiered()
    world.write(3)
    world.processes[1].disk.overwrite(world.partition.log.segments[0].log_path, 900, b"x")
    world.write(4)
    world.run(8000)
    assert not any(b"x" in content for key, content in world.store.data.items() if key.endswith(".data"))
    assert (world.partition.remote.segments, world.partition.log.start_offset) == ([], 0)


def is_upload(request):
    return isinstance(request, Put) and keys.upload_of(request.key) is not None


def test_failed_put_is_repeated_with_the_same_bytes():
    world = TieredCluster().create_tiered()
    puts = []
    world.store.fails = lambda request: is_upload(request) and (puts.append(request) or len(puts) < 5)
    world.write(4)
    world.uploaded(3)
    assert len(puts) == len(set(puts)) + 4
    assert len(set(puts)) == len({put.key for put in puts})


def test_snapshot_has_the_remote_segments():
    world = TieredCluster().create_tiered({"internal.segment.bytes": "400"})
    world.write(53, pause_ms=1)
    world.uploaded(52)
    world.delete_records(1)
    restored = Metadata()
    finish(restored.restoring(list(world.broker.metadata.snapshot()), 1))
    assert restored.image.partition(TOPIC, 0).remote == world.partition.remote
    assert (len(world.partition.remote.segments), world.partition.remote.segments[0].newest_ms) == (51, WALL_MS)


@pytest.mark.quick
def test_full_disk_gives_up_only_its_copies():
    world = TieredCluster().create_tiered({"local.retention.bytes": "-2"})
    world.write(7)
    world.uploaded(6)
    world.store.fails = lambda request: isinstance(request, Put)
    world.write(6)
    world.processes[1].step(lambda _now: world.broker.disk.change(DiskProblem(DiskProblemKind.FULL, "it is full")))
    world.run(50)
    assert (world.partition.log_start_offset, world.partition.log.start_offset) == (0, 6)


@pytest.mark.parametrize(("segment_bytes", "uploaded"), [("4096", 2), ("1048576", 0)])
def test_full_disk_uploads_the_active_segment_unless_it_is_tiny(segment_bytes, uploaded):
    world = TieredCluster().create_tiered({"internal.segment.bytes": segment_bytes})
    world.write(2)
    world.processes[1].step(lambda _now: world.broker.disk.change(DiskProblem(DiskProblemKind.FULL, "it is full")))
    world.run(1000)
    assert (world.partition.log.start_offset, len(world.remote_values())) == (uploaded, uploaded)


def test_default_segment_holds_the_largest_batch():
    world = TieredCluster()
    world.try_create({"remote.storage.enable": "true", "local.retention.bytes": "0", "max.message.bytes": "40000000"})
    assert world.partition.log.config.segment_bytes == 40_000_000


def test_deletion_does_not_read_the_segments_for_their_producers(monkeypatch):
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "1"})
    in_transaction(world, 7)
    end(world, 7, ControlType.COMMIT)
    monkeypatch.delattr("tautolog.core.log.checkpoints.writer.replay_producers")
    world.write(9)
    world.uploaded(9)
    assert world.run(2000, lambda: all(one.log.start_offset >= 9 for one in world.replicas))


def test_follower_with_another_history_deletes_nothing():
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "-2"})
    world.write(7)
    world.uploaded(6)
    follower = next(one for one in world.replicas if not one.leads)
    assert tiering._deletable_below(follower) == 6
    follower.log.epochs.assign(1, 5)
    assert tiering._deletable_below(follower) == -1


@pytest.mark.quick
def test_refused_segment_is_reported_once_and_stays_on_the_disk(monkeypatch):
    world = TieredCluster().create_tiered()
    with monkeypatch.context() as refusing:
        refusing.setattr("tautolog.core.controller.remote_logs.altered", lambda *_: ErrorCode.UNSUPPORTED_VERSION)
        world.write(4)
        world.run(20_000)
    assert sum("waits for the controller: UNSUPPORTED_VERSION" in line for line in world.reports) == 1
    assert world.partition.log.start_offset == 0
    world.uploaded(3)


@pytest.mark.quick
def test_store_that_never_answers_holds_only_a_few_parts():
    """Retention ends each upload after a moment, but its puts keep their memory."""
    world = TieredCluster().create_tiered({"retention.bytes": "1500"})
    process, puts = world.processes[1], []
    carry_out = process.carry_out
    process.carry_out = lambda effect: (puts.append if isinstance(effect, StoreCall) else carry_out)(effect)
    world.write(60)
    assert world.partition.log_start_offset > 50
    assert sum(is_upload(call.request) for call in puts) <= uploads.OPEN_PUTS
