import pytest

from support.broker.small_broker import START, SmallBroker, batch
from support.broker.whole_broker import WholeBroker
from support.storage.logs import Seeded
from tautolog.core.log.checkpoints import manifest
from tautolog.core.log.log import Log
from tautolog.core.metadata.image import Topic
from tautolog.core.partition.storage.folders import Folders, folder_of
from tautolog.core.runtime.ports import Instant, StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.record import records
from tautolog.sim.disk import SimDisk

HOUR_MS = 3_600_000


def noted(storage):
    """The notes in the files of the manifest."""
    notes, _ = manifest.read(storage.list(""), lambda name: storage.read(name, 0, storage.size(name)))
    return {folder: note for folder, note in notes.items() if note != manifest.Note()}


def restarted(broker, *topics):
    """A new broker on the same disk. Its controller knows `topics` from the start."""
    return SmallBroker(broker.storage, topics=topics)


def test_partitions_are_found_by_topic_and_index():
    broker = SmallBroker()
    broker.controller.add("orders", 3)
    assert [partition.index for partition in broker.replicas.of_topic("orders")] == [0, 1, 2]
    assert broker.replicas.get("orders", 2) is broker.replicas.of_topic("orders")[2]
    assert broker.replicas.get("orders", 3) is broker.replicas.get("missing", 0) is None
    assert broker.replicas.of_topic("missing") == []


def test_empty_partition_writes_no_files():
    broker = SmallBroker()
    broker.controller.add("orders", 100)
    assert broker.storage.list("") == []


def test_records_survive_a_restart():
    broker = SmallBroker()
    topic = broker.controller.add("orders", 2)
    broker.produce("orders", batch(3))
    again = restarted(broker, topic)
    partition = again.replicas.get("orders", 0)
    assert (partition.high_watermark, partition.log_end_offset, partition.topic_id) == (3, 3, topic.topic_id)
    assert again.produce("orders", batch()).base_offset == 3


def test_restart_uses_the_new_leader_epoch():
    broker = SmallBroker()
    topic = broker.controller.add("orders")
    broker.produce("orders", batch(3))
    topic.partitions[0].leader_epoch = 1
    partition = restarted(broker, topic).replicas.get("orders", 0)
    assert partition.leader_epoch == 1
    assert partition.log.local.end_offset_for_epoch(0) == (0, 3)
    assert partition.log.local.end_offset_for_epoch(1) == (1, 3)


def test_changed_config_applies_to_the_next_append():
    broker = SmallBroker()
    broker.controller.add("orders", 2)
    broker.controller.change("orders", max_message_bytes=10)
    for index in (0, 1):
        assert broker.produce("orders", batch(), index=index).error_code == ErrorCode.MESSAGE_TOO_LARGE


def names(broker, topic):
    return [partition.log.folder + "/" for partition in broker.replicas.of_topic(topic)]


class TestDeletion:
    def test_recreated_topic_is_empty(self):
        broker = SmallBroker()
        broker.controller.add("orders", 2)
        broker.controller.add("others")
        for topic in ("orders", "others"):
            broker.produce(topic, batch())
        broker.controller.drop("orders")
        assert broker.produce("orders", batch()).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        broker.controller.add("orders")
        assert broker.produce("orders", batch()).base_offset == 0
        broker.wait(1000)
        assert broker.storage.list("") == sorted(names(broker, "orders") + names(broker, "others"))

    def test_files_are_deleted_in_small_steps(self):
        broker = SmallBroker()
        broker.controller.add("orders", segment_bytes=len(batch()))
        for _ in range(400):
            broker.produce("orders", batch())
        broker.controller.drop("orders")
        (folder,) = broker.storage.list("")
        left = []
        while broker.storage.list(""):
            left.append(len(broker.storage.list(folder.rstrip("/"))))
            broker.wait(1)
        assert sorted(set(left)) == [102, 252, 400]

    def test_deletion_continues_after_a_restart(self):
        broker = SmallBroker()
        broker.controller.add("orders")
        broker.produce("orders", batch())
        broker.controller.drop("orders")
        assert broker.storage.list("") != []
        again = restarted(broker)
        again.wait(10)
        assert (again.storage.list(""), again.reports()) == ([], [])

    def test_failed_deletion_is_reported_and_repeated_after_a_restart(self):
        broker = SmallBroker()
        broker.controller.add("orders")
        broker.produce("orders", batch())
        broker.storage.fail("remove")
        broker.controller.drop("orders")
        broker.wait(100)
        assert "orders-0" in broker.reports()[0]
        restarted(broker).wait(100)
        assert broker.storage.list("") == []

    @pytest.mark.parametrize("seed", range(10))
    def test_recreated_topic_has_no_old_records_after_a_power_cut(self, seed):
        broker = SmallBroker()
        broker.controller.add("orders")
        broker.produce("orders", batch(5))
        broker.storage.sync_all()
        broker.controller.drop("orders")
        topic = broker.controller.add("orders")
        broker.produce("orders", batch())
        broker.storage.power_cut(Seeded(seed))
        assert restarted(broker, topic).replicas.get("orders", 0).log_end_offset <= 1


class TestFolders:
    def test_folder_without_topic_is_reported_and_kept(self):
        broker = SmallBroker()
        topic = broker.controller.add("orders", 2)
        broker.controller.add("gone-for-good")
        for name, index in (("orders", 0), ("orders", 1), ("gone-for-good", 0)):
            broker.produce(name, batch(), index=index)
        broker.storage.replace("__cluster_metadata-0/kept", b"")
        before = broker.storage.list("")
        smaller = Topic("orders", topic.topic_id, topic.partitions[:1], {}, internal=False)
        again = restarted(broker, smaller)
        again.wait(10)
        assert {*before} <= {*again.storage.list("")}
        named = [(problem.kind, *problem.partitions) for problem in again.problems.now()]
        assert named == [("records-set-aside", ("gone-for-good", 0)), ("records-set-aside", ("orders", 1))]
        corrected = restarted(broker, topic)
        assert corrected.replicas.get("orders", 1).log_end_offset == 1

    def test_discarded_folder_is_not_missed(self):
        broker = SmallBroker()
        broker.controller.add("orders")
        broker.produce("orders", batch())
        broker.replicas.close()
        again = SmallBroker(broker.storage)
        again.wait(10)
        (folder,) = again.replicas.aside.entries
        assert again.replicas.watch.manifest.of(folder).synced_end == 1
        again.replicas.aside.discard(folder)
        assert noted(again.storage) == {}

    def test_many_folders_without_topic_are_counted(self):
        broker = SmallBroker()
        broker.controller.add("orders", 25)
        for index in range(25):
            broker.produce("orders", batch(), index=index)
        again = SmallBroker(broker.storage)
        again.wait(10)
        assert [len(problem.partitions) for problem in again.problems.now()] == [1] * 10 + [15]

    def test_start_finishes_the_deletion_of_a_topic(self, monkeypatch):
        def folders():
            return [name for name in world.disk.list("") if name.startswith("orders-")]

        world = WholeBroker()
        world.controller.create_topic("orders", 3, {})
        for partition in world.broker.replicas.of_topic("orders"):
            partition.append(batch(), world.now(), None)
        with monkeypatch.context() as crashed:
            crashed.setattr(Folders, "delete", lambda *_: None)
            world.controller.delete_topic("orders")
        world.controller.create_topic("orders", 1, {})
        log = (new := world.broker.replicas.get("orders", 0)).log
        new.append(batch(), world.now(), None)
        assert len(folders()) == 4
        world.restart()
        for _ in range(30):
            world.broker.wake(world.now())
        assert folders() == [f"{log.folder}/"]

    def test_folder_names_of_long_topic_names_are_short_enough(self):
        folders = {folder_of("a" * 249, bytes([number]) * 16, 10_000 + number) for number in range(3)}
        assert len(folders) == 3
        assert {len(folder) for folder in folders} == {248}

    def test_folders_of_an_earlier_version_are_renamed(self):
        broker = SmallBroker()
        topic = broker.controller.add("orders", 2)
        broker.produce("orders", batch(3), index=1)
        broker.storage.rename(names(broker, "orders")[1].rstrip("/"), "orders-1")
        again = restarted(broker, topic)
        assert again.storage.list("") == names(broker, "orders")[1:]
        assert again.replicas.get("orders", 1).log_end_offset == 3
        again.storage.power_cut()
        assert again.storage.list("") == names(broker, "orders")[1:]

    def test_old_folders_without_topic_are_renamed_to_stray(self):
        broker = SmallBroker()
        for content in (b"1", b"2", b"3"):
            broker.storage.append("gone-0/x", content)
            broker = restarted(broker)
            assert len(broker.reports()) == 1
        assert broker.storage.list("") == ["gone-0-stray/", "gone-0-stray2/", "gone-0-stray3/"]
        kept = [bytes(broker.storage.read(f"{folder}x", 0, 1)) for folder in broker.storage.list("")]
        assert kept == [b"1", b"2", b"3"]


class TestFailingDisk:
    def test_failed_appends_are_refused_until_the_disk_works(self, monkeypatch):
        broker = SmallBroker()
        broker.controller.add("orders")
        broker.produce("orders", batch())

        def fails(*_):
            raise StorageError("no room")

        with monkeypatch.context() as broken:
            broken.setattr(broker.storage, "append", fails)
            for _ in range(3):
                answer = broker.produce("orders", batch())
                assert (answer.error_code, answer.base_offset) == (ErrorCode.KAFKA_STORAGE_ERROR, -1)
            assert len(broker.reports()) == 1
            assert broker.fetch([("orders", 0, 0)]).responses[0].partitions[0].high_watermark == 1
            with pytest.raises(StorageError):
                broker.replicas.get("orders", 0).append_internal([(b"k", b"v")], broker.now)
        assert broker.produce("orders", batch()).base_offset == 1
        assert "again" in broker.reports()[0]

    def test_failed_append_does_not_store_its_sequence(self, monkeypatch):
        broker = SmallBroker()
        broker.controller.add("orders")

        def fails(*_):
            raise StorageError("no room")

        def data():
            return batch(producer_id=1, producer_epoch=0, base_sequence=0)

        with monkeypatch.context() as broken:
            broken.setattr(broker.storage, "append", fails)
            assert broker.produce("orders", data()).error_code == ErrorCode.KAFKA_STORAGE_ERROR
        assert broker.produce("orders", data()).base_offset == 0


def test_internal_appends_complete_waiting_fetches():
    broker = SmallBroker()
    broker.controller.add("orders")
    partition = broker.replicas.get("orders", 0)
    assert broker.fetch([("orders", 0, 0)], max_wait_ms=500, token="it") is None
    assert partition.append_internal([(b"a", b"1"), (b"b", None)], broker.now) == 0
    ((_, answer),) = broker.answers()
    found = list(records(answer.responses[0].partitions[0].records))
    assert [(record.offset, record.key, record.value) for record in found] == [(0, b"a", b"1"), (1, b"b", None)]
    assert found[0].timestamp == START.wall_ms


class TestMaintenance:
    def test_retention_deletes_old_segments(self):
        broker = SmallBroker()
        broker.controller.add("orders", retention_ms=HOUR_MS, segment_bytes=len(batch()))
        for _ in range(3):
            broker.produce("orders", batch())
        broker.wait(HOUR_MS - 300_000)
        assert broker.replicas.get("orders", 0).log_start_offset == 0
        broker.wait(600_000)
        assert broker.replicas.get("orders", 0).log_start_offset > 0
        assert broker.fetch([("orders", 0, 0)]).responses[0].partitions[0].error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    def test_compaction_removes_old_values(self):
        broker = SmallBroker(settings={"log.cleaner.backoff.ms": "1000"})
        broker.controller.add("names", cleanup_policy=("compact",), segment_bytes=200, min_cleanable_dirty_ratio=0.0)
        for _ in range(20):
            broker.produce("names", batch(key=b"same"))
        partition = broker.replicas.get("names", 0)
        before = partition.log.size_bytes
        broker.wait(5_000)
        assert partition.log.size_bytes < before
        assert partition.log_end_offset == 20

    def test_disabled_cleaner_compacts_nothing(self):
        broker = SmallBroker(settings={"log.cleaner.backoff.ms": "1000", "log.cleaner.enable": "false"})
        broker.controller.add("names", cleanup_policy=("compact",), segment_bytes=200, min_cleanable_dirty_ratio=0.0)
        for _ in range(20):
            broker.produce("names", batch(key=b"same"))
        before = broker.replicas.get("names", 0).log.size_bytes
        broker.wait(5_000)
        assert broker.replicas.get("names", 0).log.size_bytes == before

    def test_changed_logs_get_a_checkpoint_every_minute(self):
        broker = SmallBroker()
        broker.controller.add("orders", 3)
        for index in (0, 1):
            broker.produce("orders", batch(size=100), index=index)
        broker.wait(61_000)
        assert [partition.log.checkpoints.recovery_point for partition in broker.replicas.of_topic("orders")] == [
            1,
            1,
            0,
        ]

    def test_sole_replica_gets_the_checkpoint_of_a_long_recovery_when_it_leads(self):
        """Otherwise a broker that crashes within each minute scans the same batches at each start."""
        broker = SmallBroker()
        topic = broker.controller.add("orders")
        for _ in range(200):
            broker.produce("orders", batch())
        broker.controller.elect("orders", -1)
        again = restarted(broker, broker.controller.by_id[topic.topic_id])
        again.wait(50)
        checkpoints = again.replicas.get("orders", 0).log.checkpoints
        assert (checkpoints.awaits_commit, checkpoints.recovery_point) == (True, 0)
        again.controller.elect("orders", again.node_id)
        again.wait(50)
        assert checkpoints.recovery_point == 200

    @pytest.mark.slow
    def test_maintenance_continues_after_disk_errors(self, monkeypatch):
        broker = SmallBroker(settings={"log.cleaner.backoff.ms": "1000"})
        broker.controller.add("orders", retention_ms=1000, segment_bytes=len(batch()))
        broker.controller.add("names", cleanup_policy=("compact",), segment_bytes=200, min_cleanable_dirty_ratio=0.0)
        for _ in range(20):
            broker.produce("orders", batch())
            broker.produce("names", batch(key=b"same"))

        def fails(*_):
            raise StorageError("no such luck")

        with monkeypatch.context() as broken:
            for name in ("remove", "replace", "append"):
                broken.setattr(broker.storage, name, fails)
            broker.wait(400_000)
        assert {report.partition(":")[0].partition(" ")[0].partition("@")[0] for report in broker.reports()} >= {
            "orders-0",
            "names-0",
        }
        size = broker.replicas.get("names", 0).log.size_bytes
        broker.wait(400_000)
        assert broker.replicas.get("orders", 0).log_start_offset > 0
        assert broker.replicas.get("names", 0).log.size_bytes < size

    def test_start_after_a_clean_stop_scans_nothing(self):
        broker = SmallBroker()
        topic = broker.controller.add("orders")
        broker.produce("orders", batch(3))
        broker.replicas.close()
        broker.storage.sync_all()
        broker.storage.power_cut()
        partition = restarted(broker, topic).replicas.get("orders", 0)
        assert (partition.log.checkpoints.unscanned, partition.high_watermark) == (0, 3)


def test_offsets_of_lost_unsynced_records_are_used_again():
    disk = SimDisk()
    broker = SmallBroker(disk)
    topic = broker.controller.add("orders")
    broker.produce("orders", batch(2))
    disk.sync_all()
    broker.produce("orders", batch(2))
    disk.power_cut()
    topic.partitions[0].leader_epoch = 1
    again = restarted(broker, topic)
    base = again.produce("orders", batch()).base_offset
    assert base in {2, 4}
    assert again.replicas.get("orders", 0).log.local.end_offset_for_epoch(0) == (0, base)


def test_wall_clock_may_go_back():
    broker = SmallBroker()
    broker.controller.add("orders", message_timestamp_type="LogAppendTime")
    broker.produce("orders", batch())
    broker.now = Instant(broker.now.monotonic_ms + 1, START.wall_ms - HOUR_MS)
    answer = broker.produce("orders", batch())
    assert (answer.base_offset, answer.log_append_time_ms) == (1, START.wall_ms - HOUR_MS)


def test_log_that_cannot_be_opened_is_retried(monkeypatch):
    def refuse(*_, **__):
        raise StorageError("orders-0 cannot be read")

    world = WholeBroker()
    with monkeypatch.context() as broken:
        broken.setattr(Log, "opening", refuse)
        world.controller.create_topic("orders", 1, {})
        assert world.broker.replicas.get("orders", 0) is None
    world.monotonic_ms += 5000
    world.broker.wake(world.now())
    assert world.broker.replicas.get("orders", 0).leads
