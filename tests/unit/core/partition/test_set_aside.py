"""Records that a replica gives up stay in files, until an operator discards them or the log has them again."""

import pytest

from support.broker.permissions import GuardedBroker, creating, peer_of
from support.broker.small_broker import SmallBroker, batch
from support.clusters.damaged_cluster import DamagedCluster
from support.storage.logs import Seeded
from support.tiered.tiered_cluster import TOPIC, TieredCluster
from tautolog.core.log.corruption import aside
from tautolog.core.log.corruption.aside import Reason
from tautolog.core.metadata.image import MOST_DELETED_TOPICS, Image
from tautolog.core.metadata.records import RemoveTopicRecord, TopicRecord
from tautolog.core.partition.losses.set_aside_truncation import truncate_and_set_aside
from tautolog.net.monitor.metrics import Metrics
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.discard_set_aside import DiscardSetAsideRequest
from tautolog.protocol.messages.list_set_aside import ListSetAsideRequest
from tautolog.protocol.messages.read_set_aside import ReadSetAsideRequest
from tautolog.protocol.records.batch import batches
from tautolog.sim import requests

pytestmark = pytest.mark.slow

REASON = Reason("a test says so")


def aside_offsets(disk, entries=None):
    with disk.without_faults():
        entries = aside.entries(disk) if entries is None else entries
        return sorted({one.base_offset for entry in entries for one, _ in aside.batches(disk, entry)})


def kinds(broker):
    return [problem.kind for problem in broker.problems.now()]


class Cutting:
    """A log with twelve batches in three segments."""

    def __init__(self):
        self.broker = SmallBroker()
        self.topic = self.broker.controller.add("orders", segment_bytes=4 * len(batch()))
        for _ in range(12):
            self.broker.produce("orders", batch())
        self.disk, self.partition, self.ended = self.broker.storage, self.broker.replicas.get("orders", 0), []
        self.disk.sync_all()

    def cut(self, offset):
        truncate_and_set_aside(
            self.broker, self.partition, offset, REASON, lambda: self.ended.append(self.partition.log_end_offset)
        )

    def one_sync(self):
        """Run what waits for the next sync, and leave its writes unsynced."""
        marks = [effect.mark for effect in self.broker.outbox if hasattr(effect, "mark")]
        self.broker.outbox.clear()
        self.disk.sync_all()
        for mark in marks:
            mark()
        return bool(marks)

    def finish(self):
        while self.one_sync():
            pass
        self.broker.wait(10)


class TestCut:
    @pytest.mark.parametrize("offset", [0, 4, 6, 11])
    def test_keeps_the_records_and_names_them_also_after_a_restart(self, offset):
        world = Cutting()
        world.cut(offset)
        assert world.partition.truncating
        world.finish()
        assert (world.ended, world.partition.truncating) == ([offset], False)
        assert aside_offsets(world.disk) == list(range(offset, 12))
        again = SmallBroker(world.disk, topics=[world.topic])
        for broker in (world.broker, again):
            (problem,) = broker.problems.now()
            assert (problem.kind, problem.partitions) == ("records-set-aside", [("orders", 0)])
            assert f"orders:0 with offsets {offset} to 11: a test says so" in problem.text

    @pytest.mark.parametrize("syncs", range(5))
    @pytest.mark.parametrize("offset", [0, 2, 6])
    def test_no_power_cut_loses_a_record(self, syncs, offset):
        for seed in range(12):
            world = Cutting()
            world.cut(offset)
            for _ in range(syncs):
                world.one_sync()
            world.disk.power_cut(Seeded(seed))
            again = SmallBroker(world.disk, topics=[world.topic])
            again.wait(10)
            kept = [one.base_offset for one, _ in again.replicas.get("orders", 0).log.reader.batches(0)]
            assert {*kept, *aside_offsets(world.disk, again.replicas.aside.entries.values())} == set(range(12)), seed

    def test_log_begins_again_if_the_cleaner_has_read_the_records(self):
        world = Cutting()
        world.broker.controller.change("orders", cleanup_policy="compact")
        world.partition.log.checkpoints.begin()
        world.finish()
        world.cut(6)
        world.finish()
        assert (world.ended, aside_offsets(world.disk)) == ([0], list(range(6, 12)))

    @pytest.mark.quick
    def test_full_disk_cuts_nothing(self):
        world = Cutting()
        world.broker.wait(1000)
        before = world.disk.list("")
        world.disk.fail("append", "*.copying")
        world.cut(6)
        world.finish()
        world.broker.wait(5000)
        assert (world.ended, world.disk.list(""), kinds(world.broker)) == ([12], before, [])

    def test_new_leader_epoch_cancels_it(self):
        world = Cutting()
        before = world.disk.list("")
        world.cut(6)
        world.one_sync()
        world.partition.leader_epoch += 1
        world.finish()
        assert (world.ended, world.disk.list(""), kinds(world.broker)) == ([12], before, [])

    @pytest.mark.quick("0-1")
    @pytest.mark.parametrize("removed", [1, 2])
    @pytest.mark.parametrize("wait_ms", [0, 6000])
    def test_files_that_are_removed_by_hand_are_named_as_lost(self, removed, wait_ms):
        world = Cutting()
        world.cut(6)
        world.finish()
        (entry,) = aside.entries(world.disk)
        for path in aside.files(world.disk, entry.folder)[:removed]:
            world.disk.remove(path)
        world.broker.wait(wait_ms)
        assert wait_ms or world.broker.replicas.aside.read(entry, 2 - removed, 0).damaged
        (problem,) = world.broker.problems.now()
        assert problem.text.startswith("has lost records of orders:0")
        world.broker.replicas.aside.discard(entry.folder)
        assert kinds(world.broker) == []

    @pytest.mark.quick
    def test_entry_outlives_its_description_and_its_topic(self):
        world = Cutting()
        world.cut(6)
        world.finish()
        world.broker.controller.drop("orders")
        world.broker.wait(100)
        (entry,) = aside.entries(world.disk)
        world.disk.remove(f"{entry.folder}/{aside.DESCRIPTION}")
        (problem,) = SmallBroker(world.disk).problems.now()
        assert (problem.kind, aside_offsets(world.disk)) == ("records-set-aside", list(range(6, 12)))

    def test_other_records_at_the_same_offsets_do_not_release_it(self):
        world = Cutting()
        world.cut(6)
        world.finish()
        for _ in range(8):
            world.broker.produce("orders", batch(2))
        world.broker.wait(2000)
        world.finish()
        assert kinds(world.broker) == ["records-set-aside"]


def entries(world, node_id):
    found = world.processes[node_id].broker.replicas.aside.entries.values()
    return [(entry.first_offset, entry.end_offset, entry.acknowledged) for entry in found]


def folders(world, node_id):
    return [name for name in world.processes[node_id].disk.list("") if name.startswith("t-")]


def delete(world, node_id, before):
    world.run(5000, lambda: world.log(node_id).high_watermark >= before)
    world.act(node_id, lambda broker: broker.replicas.get("t", 0).delete_records(before))
    assert world.log(node_id).start_offset == before


class TestStart:
    """The batches have two records each, and segments begin at the offsets 8 and 16."""

    @pytest.fixture
    def alone(self):
        world = DamagedCluster(brokers=1, min_insync_replicas=1)
        world.fill()
        return world

    @pytest.mark.quick
    def test_batches_behind_damage_are_set_aside(self, alone):
        alone.flip(1, 4)
        alone.restart(1, cleanly=False)
        alone.run(100)
        assert (alone.log(1).end_offset, entries(alone, 1)) == (4, [(4, 24, True)])
        assert aside_offsets(alone.processes[1].disk) == list(range(6, 24, 2))
        families = {one.name: one.rows for one in Metrics(alone.processes[1].broker, None, None)._health()}
        why = "at a start, a batch before them was damaged; offsets 4 to 5 are damaged, and cannot be saved"
        assert families["tautolog_set_aside_ranges"] == [("t", 0, "offsets 4 to 23", why, "error", 1)]

    @pytest.mark.parametrize("offset", [6, 8])
    @pytest.mark.parametrize(("byte", "data"), [(5, b"\1"), (8, b"\x80"), (9, b"\1"), (0, b"U" * 99), (0, bytes(99))])
    def test_damaged_header_is_not_taken_for_a_shortened_file(self, alone, offset, byte, data):
        alone.run(3000)
        path, position, _ = alone.place(1, offset)
        alone.restart(1, cleanly=False, meanwhile=lambda: alone.put(1, path, position + byte, data))
        alone.run(3000)
        assert "lost" not in " ".join(alone.problems(1))
        assert entries(alone, 1) == [(offset, 24, True)]
        assert alone.processes[1].broker.replicas.get("t", 0).leads

    def test_unsynced_segments_behind_a_missing_one_are_set_aside(self, alone):
        path, disk = alone.place(1, 8)[0], alone.processes[1].disk
        alone.restart(1, cleanly=False, meanwhile=lambda: disk.remove(path))
        alone.run(100)
        assert (entries(alone, 1), aside_offsets(disk)) == ([(16, 24, True)], list(range(16, 24, 2)))

    @pytest.mark.parametrize(
        ("kept_bytes", "flips"), [(None, False), (0, False), (30, False), (70, False), (None, True)]
    )
    def test_synced_records_that_no_file_has_are_lost_and_not_set_aside(self, kept_bytes, flips):
        """The gap ends beyond the synced end, so it is no hole."""
        alone = DamagedCluster(brokers=1, min_insync_replicas=1)
        for number in range(12):
            alone.write((b"k", b"v" * 700), (b"l", b"x"))
            if number in {3, 7}:
                alone.roll(1)
            if number == 5:
                alone.run(3000)
        assert 8 < alone.log(1).manifest_entry.note.synced_end < 16
        path, disk = alone.place(1, 8)[0], alone.processes[1].disk
        if flips:
            alone.flip(1, 4)
        alone.processes[1].kill()
        disk.remove(path) if kept_bytes is None else disk.truncate(path, kept_bytes)
        alone.processes[1].start()
        alone.run(3000)
        broker = alone.processes[1].broker
        texts = {problem.kind: problem.text for problem in broker.problems.now()}
        assert "offsets 8 to 15 are missing from these files" in texts["records-set-aside"]
        assert entries(alone, 1) == [(4 if flips else 16, 24, True)]
        broker.replicas.aside.discard(*broker.replicas.aside.entries)
        alone.run(1000)
        assert (kinds(broker), broker.replicas.get("t", 0).leads) == (["replica-lost"], False)

    def test_segments_behind_a_first_one_that_a_power_cut_may_have_taken_are_set_aside(self, alone):
        path, disk = alone.place(1, 0)[0], alone.processes[1].disk
        disk.remove(path)
        disk.sync_all()
        alone.restart(1, cleanly=False, meanwhile=alone.processes[1].power_off)
        alone.run(100)
        assert aside_offsets(disk) == list(range(8, 24, 2))

    def test_log_that_begins_later_is_served_if_only_its_segments_are_left(self, alone):
        disk, folder = alone.processes[1].disk, alone.log(1).folder
        delete(alone, 1, 8)
        alone.run(1000)
        alone.restart(
            1, meanwhile=lambda: [disk.remove(f"{folder}/{name}") for name in disk.list(folder) if name[-4:] != ".log"]
        )
        alone.run(1000)
        assert (alone.fetch(8), entries(alone, 1)) == ((0, list(range(8, 16))), [])
        assert alone.write((b"k", b"next")) == 24
        assert kinds(alone.processes[1].broker) == [], "the manifest shows that the first ones were deleted"

    def test_damaged_offset_hides_no_batch(self, alone):
        alone.flip(1, 4, byte=7, mask=8)
        alone.restart(1, cleanly=False)
        alone.run(100)
        assert aside_offsets(alone.processes[1].disk) == list(range(4, 24, 2))

    def test_last_batch_with_a_negative_offset_is_kept(self, alone):
        path, position, size = alone.place(1, 22)
        disk = alone.processes[1].disk
        payload = bytes(disk.read(path, position + 8, size - 8))
        alone.flip(1, 22, byte=0, mask=128)
        alone.restart(1, cleanly=False)
        alone.run(100)
        assert entries(alone, 1) == [(22, 24, True)]
        assert any(payload in content for content in disk.files().values())

    def test_hole_in_synced_records_is_not_taken_for_a_power_cut(self, alone):
        alone.restart(1, cleanly=False)
        alone.run(1000)
        path, position = alone.place(1, 20)[:2]
        alone.processes[1].disk.spoil(path, position + 20, bytes(40), 20)
        alone.restart(1, cleanly=False, meanwhile=alone.processes[1].power_off)
        alone.run(100)
        assert kinds(alone.processes[1].broker) == ["records-set-aside"]

    def closed_after_a_power_cut(self, alone, tear):
        """The start after the power cut cannot open the log, and becomes ready without it."""
        process, folder = alone.processes[1], alone.log(1).folder
        process.disk.sync_all()
        process.power_off()
        tear(process.disk)
        process.disk.fail("read", f"{folder}/*", times=10**6)
        alone.restart(1, cleanly=False)
        assert list(process.broker.replicas.failures) == [("t", 0)]
        return process.disk

    @pytest.mark.parametrize("cleanly", [True, False])
    def test_power_cut_explains_a_torn_log_that_only_a_later_start_opens(self, alone, cleanly):
        path, position = alone.place(1, 4)[:2]
        disk = self.closed_after_a_power_cut(alone, lambda disk: disk.truncate(path, position + 12))
        alone.restart(1, cleanly=cleanly)
        alone.restart(1, cleanly=cleanly, meanwhile=disk.heal)
        alone.run(100)
        assert entries(alone, 1) == [(8, 24, False)]

    def test_power_cut_explains_a_missing_first_segment_that_only_a_later_start_finds(self, alone):
        path = alone.place(1, 0)[0]
        disk = self.closed_after_a_power_cut(alone, lambda disk: disk.remove(path))
        alone.restart(1, meanwhile=disk.heal)
        alone.run(100)
        assert (alone.log(1).end_offset, entries(alone, 1)) == (0, [(8, 24, False)])

    def test_power_cut_explains_no_damage_after_the_log_was_open_again(self, alone):
        path, position = alone.place(1, 4)[:2]
        disk = self.closed_after_a_power_cut(alone, lambda _disk: None)
        disk.heal()
        assert alone.run(10_000, lambda: not alone.processes[1].broker.replicas.failures)
        alone.run(300)
        alone.restart(1, cleanly=False, meanwhile=lambda: disk.spoil(path, position + 20, bytes(40), 4))
        alone.run(100)
        assert entries(alone, 1) == [(4, 24, True)]

    def test_uncommitted_records_behind_damage_are_only_a_warning(self):
        world = DamagedCluster()
        world.fill()
        world.cut |= {(world.first, world.second), (world.first, world.third)}
        world.produce(world.first, "t", 0, b"never copied", acks=1)
        assert world.run(100, lambda: world.log(world.first).end_offset == 25)
        world.flip(world.first, 4)
        world.restart(world.first, cleanly=False, meanwhile=lambda: (world.run(5000), world.cut.clear()))
        world.run(3000)
        assert entries(world, world.first) == [(4, 25, False)]

    @pytest.mark.parametrize("offset", [6, 20, 22])
    def test_offset_that_damage_has_raised_does_not_pass_for_a_longer_log(self, offset):
        """The batch is the last one of a segment, one in the middle, or the last one of the log."""
        world = DamagedCluster()
        world.fill()
        intact = world.stored(world.first)
        world.flip(world.first, offset, byte=6, mask=128)
        for process in world.processes.values():
            process.kill()
        for process in world.processes.values():
            process.start()
        world.run(6000)
        assert [world.stored(node_id) for node_id in world.processes] == [intact] * 3

    @pytest.mark.quick
    def test_torn_last_batch_needs_no_operator(self, alone):
        alone.flip(1, 22)
        alone.restart(1, cleanly=False)
        alone.run(100)
        assert (alone.log(1).end_offset, entries(alone, 1)) == (22, [])

    def test_hole_after_a_power_cut_is_only_a_warning(self, alone):
        path, position = alone.place(1, 20)[:2]
        alone.processes[1].disk.spoil(path, position + 20, bytes(40), 20)
        alone.restart(1, cleanly=False, meanwhile=alone.processes[1].power_off)
        alone.run(100)
        assert kinds(alone.processes[1].broker) == ["unacknowledged-set-aside"]

    def test_log_stays_uncut_while_the_disk_refuses_the_copy(self, alone):
        disk = alone.processes[1].disk
        alone.flip(1, 4)
        disk.fail("append", "*.copying", times=1000)
        alone.restart(1, cleanly=False)
        assert (alone.processes[1].broker.replicas.get("t", 0), len(folders(alone, 1))) == (None, 1)
        disk.heal()
        alone.run(6000)
        assert aside_offsets(disk) == list(range(6, 24, 2))

    def test_records_that_the_leader_sends_again_are_released(self):
        world = DamagedCluster()
        world.fill()
        world.flip(world.second, 4)
        world.restart(world.second, cleanly=False)
        assert world.run(5000, lambda: entries(world, world.second))
        assert world.run(5000, lambda: len(folders(world, world.second)) == 1)
        assert (world.problems(world.second), world.stored(world.second)) == ([], world.stored(world.first))

    @pytest.mark.parametrize("start", [10, 24])
    def test_records_that_the_leader_has_deleted_meanwhile_are_released(self, start):
        world = DamagedCluster()
        world.fill()
        world.flip(world.second, 4)
        world.restart(world.second, cleanly=False, meanwhile=lambda: delete(world, world.first, start))
        assert world.run(5000, lambda: entries(world, world.second))
        assert world.run(5000, lambda: len(folders(world, world.second)) == 1)
        assert world.problems(world.second) == []

    @pytest.mark.quick
    def test_records_that_the_leader_has_compacted_meanwhile_are_released(self):
        world = DamagedCluster(log_cleanup_policy="compact", log_cleaner_backoff_ms=2000)
        world.fill()
        world.flip(world.second, 4)
        size = world.log(world.first).size_bytes

        def compacting():
            assert world.run(10_000, lambda: world.log(world.first).size_bytes < size)

        world.restart(world.second, cleanly=False, meanwhile=compacting)
        assert world.run(5000, lambda: entries(world, world.second))
        assert world.run(5000, lambda: len(folders(world, world.second)) == 1)

    @pytest.mark.parametrize("brokers", [1, 3])
    def test_last_copy_stays_when_other_records_at_its_offsets_are_deleted(self, brokers):
        world = DamagedCluster(brokers=brokers, min_insync_replicas=1)
        world.fill()
        for node_id, process in world.processes.items():
            world.flip(node_id, 4)
            process.kill()
        for process in world.processes.values():
            process.start()
        world.run(5000)
        world.fill()
        delete(world, world.leader("t", 0), 28)
        for node_id in world.processes:
            world.run(2000)
            assert entries(world, node_id) == [(4, 24, True)]
            world.restart(node_id)
            world.run(2000)
            assert entries(world, node_id) == [(4, 24, True)]

    def test_records_of_a_former_only_replica_stay_although_no_election_has_passed_them_over(self):
        world = DamagedCluster(min_insync_replicas=1)
        move(world, world.first)
        world.run(1000)
        for _ in range(4):
            world.write((b"k", b"old"))
        world.flip(world.first, 1)
        world.restart(world.first, cleanly=False)
        world.run(2000)
        move(world, world.first, world.second)
        world.run(1000)
        for _ in range(4):
            world.write((b"k", b"new"))
        delete(world, world.first, 5)
        world.restart(world.first)
        world.run(2000)
        assert entries(world, world.first) == [(1, 4, True)]

    def test_replica_without_its_segments_copies_them_again(self):
        world = DamagedCluster()
        world.fill()
        world.run(1000)
        disk, paths = world.processes[world.second].disk, [one.log_path for one in world.log(world.second).segments]
        world.restart(world.second, meanwhile=lambda: [disk.remove(path) for path in paths])
        world.run(3000)
        assert (world.log(world.second).start_offset, world.stored(world.second)) == (0, world.stored(world.first))

    @pytest.mark.quick
    def test_missing_segment_of_a_compacted_log_is_repaired(self):
        world = DamagedCluster(log_cleanup_policy="compact", log_cleaner_enable="false")
        world.fill()
        world.run(1000)
        disk, path = world.processes[world.second].disk, world.place(world.second, 8)[0]
        world.restart(world.second, meanwhile=lambda: disk.remove(path))
        world.run(5000)
        assert (world.problems(world.second), world.stored(world.second)) == ([], world.stored(world.first))


def move(world, *replicas, topic="t"):
    body = requests.reassign(topic, 0, [*replicas], timeout_ms=5000)
    assert world.ask(replicas[0], body, 0).responses[0].partitions[0].error_code == 0


class TestMove:
    @pytest.fixture
    def world(self):
        world = DamagedCluster(min_insync_replicas=1)
        world.fill()
        world.run(1000)
        return world

    @pytest.mark.parametrize("away", [False, True])
    def test_folder_goes_when_the_leader_has_its_records(self, world, away):
        def moving():
            move(world, world.first, world.second)
            world.run(5000)

        world.restart(world.third, meanwhile=moving) if away else moving()
        world.run(500)
        assert (folders(world, world.third), world.problems(world.third)) == ([], [])

    def test_folders_stay_until_the_only_replica_has_read_its_log_without_damage(self, world):
        intact = world.stored(world.first)
        world.flip(world.first, 10)
        move(world, world.first)
        world.run(1000)
        assert folders(world, world.second) == folders(world, world.third) != []
        assert "has a damaged log" in world.problems(world.first)[0]
        move(world, world.first, world.second)
        assert world.run(5000, lambda: not folders(world, world.third))
        assert world.stored(world.first) == intact
        move(world, world.first)
        assert world.run(1000, lambda: not folders(world, world.second))

    @pytest.mark.quick
    def test_folder_stays_while_the_leader_cannot_repair_its_log(self, world):
        world.flip(world.first, 10)
        world.flip(world.second, 10)
        world.processes[world.third].stop()
        world.fetch(10)
        move(world, world.first, world.second)
        world.processes[world.third].start()
        world.run(2000)
        assert folders(world, world.third)

    @pytest.mark.parametrize("written_again", [0, 12])
    def test_folder_stays_if_the_target_is_short(self, world, written_again):
        def moving():
            move(world, world.first)
            world.run(5000)
            world.flip(world.first, 8)
            world.restart(world.first, cleanly=False)
            world.run(4000)
            for _ in range(written_again):
                world.write((b"other", b""), (b"records", b""))

        world.restart(world.third, meanwhile=moving)
        world.run(500)
        assert entries(world, world.third) == [(8, 24, True)]
        third = world.processes[world.third]
        (entry,) = third.broker.replicas.aside.entries.values()
        assert aside_offsets(third.disk, [entry]) == list(range(8, 24, 2))
        body = DiscardSetAsideRequest("t", entry.folder, 8, 24)
        assert world.ask(world.third, body, 0).error_code == 0
        world.run(100)
        assert (folders(world, world.third), world.problems(world.third)) == ([], [])

    @pytest.mark.parametrize("replicas", [1, 2])
    def test_records_above_a_stored_high_watermark_count_if_the_others_may_have_lost_them(self, world, replicas):
        others = [world.first, world.second][:replicas]

        def moving():
            world.run(5000)
            move(world, *others)
            world.run(1000)
            for node_id in others:
                world.flip(node_id, 8)
                world.processes[node_id].power_off()
            for node_id in others:
                world.processes[node_id].start()
            world.run(15_000)

        world.restart(world.third, cleanly=False, meanwhile=moving)
        world.run(500)
        assert entries(world, world.third) == [(8, 24, True)]

    @pytest.mark.parametrize("replicas", [1, 2])
    def test_uncommitted_tail_of_a_former_leader_is_only_a_warning_after_crashes(self, world, replicas):
        others = [world.second, world.third][:replicas]
        world.cut |= {(world.first, world.second), (world.first, world.third)}
        world.produce(world.first, "t", 0, b"never copied", acks=1)
        assert world.run(100, lambda: world.log(world.first).end_offset == 25)

        def moving():
            world.cut.clear()
            world.run(5000)
            move(world, *others)
            world.run(1000)
            for node_id in others:
                world.processes[node_id].power_off()
            for node_id in others:
                world.processes[node_id].start()
            world.run(15_000)

        world.restart(world.first, cleanly=False, meanwhile=moving)
        world.run(500)
        assert entries(world, world.first) == [(24, 25, False)]

    @pytest.mark.parametrize(("away", "others"), [(True, 1), (False, 1), (False, 2)])
    def test_move_back_does_not_cut_what_the_only_replica_has_lost(self, world, away, others):
        targets = [world.first, world.second][:others]

        def moving():
            self.forget_commits(world)
            self.lose_as_only_replica(world)
            world.run(3000)
            if away:
                move(world, world.first, world.third)

        world.restart(world.third, cleanly=False, meanwhile=moving)
        for replicas in [] if away else [targets, [*targets, world.third]]:
            world.run(1000)
            move(world, *replicas)
        world.run(2000)
        assert entries(world, world.third) == [(8, 24, True)]
        assert aside_offsets(world.processes[world.third].disk) == list(range(8, 24, 2))
        assert world.stored(world.third) == world.stored(world.first)

    def test_replica_that_is_moved_back_brings_back_what_it_knows_to_be_committed(self, world):
        def moving():
            self.lose_as_only_replica(world)
            move(world, world.first, world.third)

        world.restart(world.third, cleanly=False, meanwhile=moving)
        world.run(3000)
        assert [world.log(node_id).end_offset for node_id in (world.first, world.third)] == [24, 24]

    def forget_commits(self, world):
        """As if the third broker had ended right after the commits."""
        disk = world.processes[world.third].disk
        for name in disk.list(""):
            if name.startswith("manifest-"):
                disk.remove(name)

    def lose_as_only_replica(self, world):
        world.run(5000)
        move(world, world.first)
        world.run(1000)
        world.flip(world.first, 8)
        world.restart(world.first, cleanly=False)
        world.run(1000)

    def test_move_back_to_a_partition_that_has_grown_keeps_the_lost_records_with_a_warning(self, world):
        def moving():
            self.forget_commits(world)
            self.lose_as_only_replica(world)
            move(world, world.first, world.second)
            world.run(1000)
            move(world, world.first, world.second, world.third)

        world.restart(world.third, cleanly=False, meanwhile=moving)
        world.run(1000)
        assert entries(world, world.third) == [(8, 24, False)]
        assert world.stored(world.third) == world.stored(world.first)

    @pytest.mark.quick("24")
    @pytest.mark.parametrize("start", [24, 26])
    def test_move_back_keeps_lacked_records_whose_offsets_the_leader_has_deleted(self, world, start):
        world.restart(world.third, cleanly=False, meanwhile=lambda: self.lose_as_only_replica(world))
        world.run(500)
        for _ in range(10):
            world.write((b"other", b""), (b"records", b""))
        world.ask(world.first, requests.delete_records("t", start, timeout_ms=5000), 2)
        move(world, world.first, world.third)
        world.run(1000)
        kept = [(8, 24, True)] if start > 24 else [(22, 24, True), (8, 22, True)]  # a truncation, and then a restart
        assert (entries(world, world.third), world.log(world.third).end_offset) == (kept, 28)

    @pytest.mark.parametrize("loses", [False, True])
    def test_move_back_keeps_the_records_that_differ_from_the_remote_ones(self, loses):
        world = TieredCluster(3).create_tiered()
        first = world.leader(TOPIC, 0)
        only, former = world.processes[first], world.processes[other := first % 3 + 1]
        world.write(1)
        older = only.disk.copy(), only.directory_id
        world.write(1)
        former.kill()
        world.run(5000)
        move(world, first, topic=TOPIC)
        world.acknowledged.clear()
        only.replace_disk(older) if loses else only.kill()
        only.start()
        assert world.run(20_000, lambda: only.ready and world.leader(TOPIC, 0) == first)
        world.write(7)
        assert world.run(10_000, lambda: world.partition.log.start_offset > 2)
        move(world, first, other, topic=TOPIC)
        former.start()
        assert world.run(10_000, lambda: other in world.partition.isr)
        assert entries(world, other) == [(1, 2, True)] * loses

    def test_gap_in_the_folder_of_a_compacted_topic_is_no_damage(self):
        world = DamagedCluster(min_insync_replicas=1, log_cleanup_policy="compact", log_cleaner_enable="false")
        world.fill(4)
        world.run(1000)
        disk, (path, position, size) = world.processes[world.third].disk, world.place(world.third, 4)
        last = bytes(disk.read(path, position + size, 1 << 20))

        def moving():
            disk.truncate(path, position)  # as if it had copied a leader whose cleaner has removed that batch
            disk.append(path, last)
            move(world, world.first, world.second)
            world.run(5000)

        world.restart(world.third, cleanly=False, meanwhile=moving)
        world.run(500)
        assert (folders(world, world.third), world.problems(world.third)) == ([], [])

    def test_running_replica_keeps_its_folder_until_the_leader_answers(self, world):
        third = world.processes[world.third]
        carry, world.carry = world.carry, lambda sender, call: None if call.key == 23 else carry(sender, call)
        move(world, world.first, world.second)
        world.run(1000)
        assert (third.broker.replicas.get("t", 0), len(folders(world, world.third))) == (None, 1)
        move(world, world.first, world.second, world.third)
        world.run(1000)
        assert (world.stored(world.third), third.broker.replicas.logs.former_replicas.folders) == (
            world.stored(world.first),
            {},
        )


class TestUnknownTopic:
    def test_snapshot_without_the_topic_does_not_delete_it(self):
        world = Cutting()
        metadata = world.broker.metadata
        for _ in metadata.restoring([], metadata.end_offset + 1):
            pass
        world.broker.wait(100)
        assert aside_offsets(world.disk, world.broker.replicas.aside.entries.values()) == list(range(12))

    def test_snapshot_remembers_the_last_deletions(self):
        image, restored = Image(), Image()
        for number in range(MOST_DELETED_TOPICS + 1):
            image.apply(TopicRecord("deleted", number.to_bytes(16)))
            image.apply(RemoveTopicRecord(number.to_bytes(16)))
        image.apply(TopicRecord("deleted", b"x" * 16))
        for record in image.records():
            restored.apply(record)
        expected = [number.to_bytes(16) for number in range(1, MOST_DELETED_TOPICS + 1)]
        assert list(restored.deleted_topics) == list(image.copy().deleted_topics) == expected


@pytest.mark.quick
def test_requests_need_permissions_on_the_topic_of_the_folder():
    world, folder = GuardedBroker(), f"secret-0@{'A' * 22}-aside1"
    world.disk.append(f"{folder}/{0:020d}.log", batch())
    aside.describe(world.disk, folder, 0, 1, REASON)
    world.broker.replicas.aside.found(folder)

    def ask(body):
        world.send(peer_of("anna"), body, 0)
        return world.receive()

    def allow(text):
        world.ask(creating(f"allow anna {text}"), 3)

    read, discard = ReadSetAsideRequest("secret", folder), DiscardSetAsideRequest("secret", folder, 0, 1)
    assert ask(ListSetAsideRequest()).error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    allow("describe cluster"), allow("all topic open")
    assert ask(ListSetAsideRequest()).entries == []
    assert ask(read).error_code == ask(discard).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    for body in (ReadSetAsideRequest("open", folder), DiscardSetAsideRequest("open", folder, 0, 1)):
        assert ask(body).error_code == ErrorCode.RESOURCE_NOT_FOUND
    allow("read topic secret")
    assert [one.folder for one in ask(ListSetAsideRequest()).entries] == [folder]
    assert len(list(batches(ask(read).batches))) == 1
    assert ask(discard).error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    allow("delete topic secret")
    assert ask(DiscardSetAsideRequest("secret", folder, 0, 2)).error_code == ErrorCode.RESOURCE_NOT_FOUND
    assert (ask(discard).error_code, kinds(world.broker)) == (0, [])
