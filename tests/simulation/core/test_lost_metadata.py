"""Damage in the metadata log is a loss: nothing goes on by older metadata, unless an operator accepts that."""

import pytest

from support.clusters.cluster_world import ClusterWorld
from support.sizes import every
from tautolog.core.channel import TRY_MS
from tautolog.core.configs.definitions import Resource
from tautolog.core.confirmed_metadata import PAUSED, QUIET_MS
from tautolog.core.controller.recovery import ClusterRecovery, NotRecoverable
from tautolog.core.log.recovery.folder import INVALID
from tautolog.core.quorum import losses, notes
from tautolog.core.quorum.committed import SAVE_MS
from tautolog.core.quorum.log import MetadataLog
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.records.batch import HEADER_SIZE, batches
from tautolog.protocol.records.record import build
from tautolog.sim import requests

pytestmark = pytest.mark.slow

SEGMENT = f"{METADATA_FOLDER}/{0:020d}.log"
COMMAND = "tautolog recover '/my data' --accept-data-loss"
FIRST, SECOND = {"max.message.bytes": "2000000"}, {"retention.ms": "-1"}


class Ledger(ClusterWorld):
    """The topic has one record that is a month old. A broker that is `behind` is down while the topic gets its two configs."""

    def __init__(self, brokers, behind=None, changes=(FIRST, SECOND)):
        settings = {"log_retention_check_interval_ms": 500, "log_initial_task_delay_ms": 0, "log_dirs": "/my data"}
        super().__init__(1, brokers, default_replication_factor=brokers, min_insync_replicas=1, **settings)
        self.start()
        self.create("ledger")
        if behind:
            self.processes[behind].kill()
            self.run(4000)
        for change in changes:
            self.configure(change)
        old = bytearray(build([(None, b"3 apples")], timestamp=self.instant().wall_ms - 30 * 86_400_000))
        assert self.ask(self.leader("ledger", 0), requests.produce("ledger", old), 9)
        self.run(1000)

    def configure(self, change):
        assert not self.ask(1, requests.alter_configs("ledger", change)).responses[0].error_code

    def set_paused(self, value, broker=""):
        body = requests.alter_configs(broker, {PAUSED: value}, Resource.BROKER)
        assert not self.ask(1, body).responses[0].error_code

    def start_offsets(self):
        return {process.broker.replicas.get("ledger", 0).log.start_offset for process in self.processes.values()}

    def content(self, node_id, path=SEGMENT):
        disk = self.processes[node_id].disk
        return bytes(disk.read(path, 0, disk.size(path)))

    def batch_with(self, node_id, text):
        at = self.content(node_id).index(text)
        return next(batch for batch in batches(self.content(node_id)) if at < batch.position + batch.size)

    def damage(self, node_id, text=b"2000000"):
        self.processes[node_id].kill()
        self.processes[node_id].disk.rot(SEGMENT, self.content(node_id).index(text))

    def remove_folder(self, node_id):
        process = self.processes[node_id]
        process.kill()
        for name in process.disk.list(METADATA_FOLDER):
            process.disk.remove(f"{METADATA_FOLDER}/{name}")

    def copy_folder(self, node_id):
        paths = [f"{METADATA_FOLDER}/{name}" for name in self.processes[node_id].disk.list(METADATA_FOLDER)]
        return {path: self.content(node_id, path) for path in paths}

    def restore_folder(self, node_id, copy):
        self.remove_folder(node_id)
        disk = self.processes[node_id].disk
        for path, content in copy.items():
            (disk.append if path.endswith((".log", "index")) else disk.replace)(path, content)

    def write_snapshot(self, node_id, *, keeps_log=True, batch_records=1000):
        """Return its path. The first segment stays unless a second one has begun."""
        broker = self.processes[node_id].broker
        broker.limits = broker.limits._replace(snapshot_batch_records=batch_records)
        if not keeps_log:
            self.begin_segment(node_id)
        self.act(node_id, lambda _: broker.quorum.write_snapshot_now())
        self.run(500)
        assert bool(self.processes[node_id].disk.size(SEGMENT)) == keeps_log
        return broker.quorum.log.snapshot.path

    def begin_segment(self, node_id):
        self.act(node_id, lambda broker: broker.quorum.log.files.local.roll(broker.now))

    def has_on_disk(self, node_id, text, suffix=""):
        disk = self.processes[node_id].disk
        paths = [folder + name for folder in disk.list("") if "/" in folder for name in disk.list(folder[:-1])]
        return any(text in self.content(node_id, path) for path in paths if path.endswith(suffix))

    def problems(self, node_id):
        return {problem.kind: problem for problem in self.processes[node_id].broker.problems.now()}

    def recovery(self, node_id):
        for process in self.processes.values():
            process.kill()
        process = self.processes[node_id]
        return ClusterRecovery(Runtime(process.disk, self.stream), node_id, process.directory_id, [])

    def serves_with(self, configs, *kinds):
        """Whether all brokers come to serve with these configs, with only these problems, and keep the record."""
        assert self.run(30_000, lambda: all(process.ready for process in self.processes.values())), self.reports
        self.run(3000)
        return all(
            process.broker.image.topics["ledger"].configs == configs
            and process.broker.replicas.get("ledger", 0).log.start_offset == 0
            and tuple(self.problems(node_id)) == kinds
            for node_id, process in self.processes.items()
        )


@pytest.mark.parametrize("end", ["stop", "kill", "power_off"])
def test_only_voter_refuses_to_start_until_an_operator_accepts_the_loss(end):
    world = Ledger(1)
    process = world.processes[1]
    getattr(process, end)()
    world.damage(1)
    for _ in range(2):  # the second start finds a log without damage
        with pytest.raises(StorageError, match=COMMAND):
            process.start()
        process.kill()
    assert world.has_on_disk(1, b"3 apples")
    assert world.has_on_disk(1, b"retention.ms", INVALID)

    recovery = world.recovery(1)
    assert recovery.lost_changes == 1
    recovery.write()
    process.start()
    assert world.serves_with(SECOND, "removals-paused")


@pytest.mark.parametrize("is_corrected", [True, False])
@pytest.mark.parametrize("brokers", [1, 3])
def test_removals_wait_until_an_operator_has_checked_the_configs(brokers, is_corrected):
    world = Ledger(brokers)
    world.set_paused("false", broker="1")
    world.run(1000)
    for node_id in world.processes:
        world.damage(node_id, b"retention.ms")
    world.recovery(1).write()
    for _ in range(2):  # the second start is an ordinary restart
        for process in world.processes.values():
            process.kill()
        assert world.start().serves_with(FIRST, "removals-paused")
    world.run(QUIET_MS)
    assert world.problems(1)["removals-paused"].advice.endswith(": tautolog cluster config log.removals.paused=false")
    if is_corrected:
        world.configure(SECOND)
    world.set_paused("false")
    assert not world.problems(1)
    world.run(2 * TRY_MS)
    assert world.start_offsets() == {0 if is_corrected else 1}


@pytest.mark.parametrize("starts_without", [False, True], ids=["at once", "after a start without the folder"])
@pytest.mark.parametrize("brokers", [1, 3])
def test_copy_of_the_metadata_folder_from_before_a_config_is_a_loss(brokers, starts_without):
    def assert_loss():
        if brokers == 1:
            with pytest.raises(StorageError, match=COMMAND):
                world.processes[1].start()
        else:
            world.processes[1].start()
            assert "metadata-lost" in world.problems(1)

    world = Ledger(brokers, changes=[SECOND])
    copy, rule = world.copy_folder(1), {"retention.bytes": "1000000000"}
    world.configure(rule)
    world.run(1000)
    for process in world.processes.values():
        process.kill()
    if starts_without:
        world.remove_folder(1)
        assert_loss()
    world.restore_folder(1, copy)
    assert_loss()
    if brokers == 1:
        world.recovery(1).write()
        assert world.start().serves_with(SECOND, "removals-paused")
    else:
        world.processes[1].kill()
        assert world.start().serves_with(rule | SECOND)


def test_copy_of_a_running_node_starts_if_no_record_could_expire_by_an_outdated_config():
    world = Ledger(1, changes=[SECOND])
    copy = world.copy_folder(1)
    world.configure(FIRST)
    assert not world.ask(1, requests.create_topic("totals", 1, {"cleanup.policy": "compact"})).topics[0].error_code
    world.run(1000)
    world.restore_folder(1, copy)
    assert world.start().serves_with(SECOND)


@pytest.mark.parametrize("rule", [{"cleanup.policy": "compact"}, {"message.timestamp.type": "LogAppendTime"}])
def test_refusal_of_a_copy_from_before_a_change_of_retention_names_this_cause(rule):
    world = Ledger(1)
    copy = world.copy_folder(1)
    world.configure(rule)
    world.run(1000)
    world.restore_folder(1, copy)
    with pytest.raises(StorageError, match=f"outdated value.*copy of a running broker.*{COMMAND}"):
        world.processes[1].start()


def test_missing_folder_is_a_loss_also_if_no_retention_has_changed():
    world = Ledger(1, changes=[FIRST])
    world.remove_folder(1)
    with pytest.raises(StorageError, match=COMMAND):
        world.processes[1].start()
    world.recovery(1).write()
    world.start().run(3000)
    world.create("orders")


def test_copy_of_a_running_node_starts_if_no_config_has_changed_meanwhile():
    world = Ledger(1)
    copy, quorum = world.copy_folder(1), world.processes[1].broker.quorum
    required = quorum.log.losses.required
    assert world.run(120_000, lambda: quorum.log.losses.required > required)
    world.run(1000)
    world.restore_folder(1, copy)
    assert world.start().serves_with(FIRST | SECOND)


def test_only_voter_without_its_folder_begins_again_after_a_recovery():
    world = Ledger(1)
    world.remove_folder(1)
    with pytest.raises(StorageError, match=COMMAND):
        world.processes[1].start()
    world.recovery(1).write()
    world.start().run(3000)
    world.create("orders")
    assert world.has_on_disk(1, b"3 apples")


def test_recovery_without_lost_nodes_needs_a_loss():
    with pytest.raises(NotRecoverable, match="intact"):
        Ledger(1).recovery(1)


@pytest.mark.quick
def test_recovery_names_the_partitions_whose_creation_is_lost():
    world = Ledger(1)
    process, added_at = world.processes[1], len(world.content(1))
    assert not world.ask(1, requests.create_partitions("ledger", 2)).results[0].error_code
    world.run(1000)
    pears = bytearray(build([(None, b"5 pears")], timestamp=world.instant().wall_ms))
    assert world.ask(1, requests.produce("ledger", pears, 1), 9)
    process.stop()
    process.disk.rot(SEGMENT, added_at + HEADER_SIZE)
    recovery = accept_as_advised(world)
    assert (recovery.unknown_topics, recovery.unknown_partitions) == ([], [("ledger", 1)])
    assert "records-set-aside" in world.problems(1)
    assert world.has_on_disk(1, b"5 pears")


def test_recovery_skips_the_changes_that_need_a_lost_one():
    world = Ledger(1)
    world.damage(1, b"ledger")
    recovery = world.recovery(1)
    assert recovery.unknown_topics == ["ledger"]
    recovery.write()
    world.start().run(3000)
    assert "ledger" not in world.image.topics
    assert world.has_on_disk(1, b"3 apples")


@pytest.mark.parametrize("notes_its_end", [True, False], ids=["this release", "older release"])
def test_voter_with_a_loss_neither_leads_nor_elects_one_that_lacks_the_changes(notes_its_end):
    world = Ledger(3, behind=3)
    world.processes[1].kill()
    world.damage(2)
    if not notes_its_end:
        world.processes[2].disk.remove(f"{METADATA_FOLDER}/{losses.FILE}")
        world.processes[2].disk.remove(losses.OUTER_FILE)
    world.processes[2].start()
    world.processes[3].start()
    assert not world.run(15_000, world.controller)
    assert world.problems(2)["metadata-lost"].advice.endswith(COMMAND)
    world.processes[1].start()
    assert world.serves_with(FIRST | SECOND)


def test_intact_voter_leads_with_the_votes_of_damaged_ones_which_can_lead_again_later():
    world = Ledger(3)
    world.processes[1].kill()
    for node_id in (2, 3):
        world.damage(node_id)
    world.start()
    assert world.controller().node_id == 1
    assert world.serves_with(FIRST | SECOND)
    world.processes[1].kill()
    assert world.run(10_000, world.controller)


def test_voter_with_a_loss_finds_a_leader_that_has_known_it_before():
    world = Ledger(3)
    follower = next(process for process in world.processes.values() if process is not world.controller())
    world.damage(follower.node_id)
    follower.start()
    assert world.serves_with(FIRST | SECOND)


def test_cluster_without_an_intact_voter_removes_nothing_and_goes_on_after_one_command():
    world = Ledger(3)
    for node_id in world.processes:
        world.damage(node_id)
    for process in world.processes.values():
        process.start()
    assert not world.run(15_000, world.controller)
    assert all(world.has_on_disk(node_id, b"3 apples") for node_id in world.processes)
    assert world.said(COMMAND)
    world.recovery(2).write()
    world.start()
    assert world.serves_with(SECOND, "removals-paused")
    assert len(world.controller().broker.quorum.voters) == 3


def opened(disk, *, kept_data):
    log = MetadataLog(Runtime(disk, None), Voters([]))
    log.losses.kept_data = kept_data
    log.open()
    return log


@pytest.mark.parametrize("text", [b"2000000", b"retention.ms"], ids=["middle", "last"])
def test_each_flipped_bit_of_a_header_is_a_loss_also_after_a_power_cut(text):
    world = Ledger(1)
    world.processes[1].power_off()
    position, whole = world.batch_with(1, text).position, opened(world.processes[1].disk.copy(), kept_data=False)
    for bit in every(3, range(8 * HEADER_SIZE)):
        disk = world.processes[1].disk.copy()
        disk.rot(SEGMENT, position + bit // 8, 1 << bit % 8)
        log = opened(disk, kept_data=False)
        assert log.has_loss, bit
        assert log.losses.required == whole.position, bit


def test_shortened_or_missing_log_is_a_loss():
    world = Ledger(1)
    world.processes[1].power_off()
    shortened, missing = (world.processes[1].disk.copy() for _ in range(2))
    shortened.truncate(SEGMENT, world.batch_with(1, b"retention.ms").position)
    missing.remove(SEGMENT)
    assert opened(shortened, kept_data=False).has_loss
    assert opened(missing, kept_data=False).has_loss


@pytest.mark.parametrize("kept_data", [False, True], ids=["power cut", "no power cut"])
def test_invalid_batch_beyond_the_required_end_is_a_loss_only_without_a_power_cut(kept_data):
    world = Ledger(1)
    world.configure({"segment.ms": "123456"})
    world.configure({"segment.bytes": "7654321"})
    world.damage(1, b"123456")
    log = opened(world.processes[1].disk, kept_data=kept_data)
    assert log.has_loss == kept_data
    assert world.has_on_disk(1, b"7654321", INVALID)


def test_power_cut_that_leaves_the_file_committed_beyond_the_log_needs_no_operator():
    world = Ledger(3)
    slow = next(process for process in world.processes.values() if process is not world.controller())
    slow.sync_ms = lambda: 10 * SAVE_MS
    world.configure({"segment.ms": "123456"})
    world.run(50)
    world.act(slow.node_id, lambda broker: broker.quorum.advance_high_watermark(broker.quorum.log.end_offset))
    world.run(2 * SAVE_MS)
    slow.kill()
    slow.disk.truncate(SEGMENT, world.batch_with(slow.node_id, b"123456").position)
    for kept_data in (False, True):  # the second start follows a kill
        log = opened(slow.disk, kept_data=kept_data)
        assert int(notes.load(slow.disk, losses.COMMITTED).split()[1]) > log.end_offset
        assert not log.has_loss


def test_damage_that_a_snapshot_replaces_loses_nothing():
    world = Ledger(1, changes=[FIRST, SECOND])
    world.act(1, lambda broker: broker.quorum.write_snapshot_now())
    world.run(500)
    world.configure({"segment.ms": "123456"})
    world.processes[1].stop()
    world.damage(1)
    world.start()
    assert world.serves_with(FIRST | SECOND | {"segment.ms": "123456"})


@pytest.mark.parametrize("noted", ["before the damage", "at the snapshot"])
def test_damage_that_a_snapshot_replaces_keeps_the_later_batches_also_after_a_power_cut(noted):
    world = Ledger(1, changes=[FIRST])
    process = world.processes[1]
    world.write_snapshot(1)
    snapshot = process.broker.quorum.log.snapshot
    world.configure(SECOND)
    end = process.broker.quorum.log.end_offset
    world.damage(1)
    process.disk.remove(losses.OUTER_FILE)
    notes.save(process.disk, losses.FILE, f"{snapshot.epoch} {snapshot.offset if noted == 'at the snapshot' else 1} 1")
    log = opened(process.disk, kept_data=False)
    assert (log.end_offset, log.losses.required.offset, log.has_loss) == (end, end, False)


def test_batch_whose_damaged_offset_is_that_of_the_snapshot_does_not_continue_it():
    world = Ledger(1, changes=[SECOND])
    process = world.processes[1]
    world.write_snapshot(1)
    snapshot = process.broker.quorum.log.snapshot
    world.configure(FIRST)
    process.kill()
    damaged = world.batch_with(1, b"retention.ms")
    process.disk.rot(SEGMENT, damaged.position + 7, damaged.base_offset ^ snapshot.offset)
    assert world.start().serves_with(FIRST | SECOND)


def test_voter_without_partitions_notices_that_its_folder_is_gone():
    world = Ledger(3)
    world.remove_folder(2)
    disk = world.processes[2].disk
    for folder in [name for name in disk.list("") if "@" in name]:
        for name in disk.list(folder[:-1]):
            disk.remove(folder + name)
    world.processes[2].start()
    assert world.processes[2].broker.quorum.log.losses.required == losses.UNKNOWN


@pytest.mark.quick
def test_recovered_voter_that_had_lost_its_folder_leads_alone():
    world = Ledger(3)
    world.processes[1].kill()
    notes.save(world.processes[1].disk, losses.FILE, "-1 0 3")  # it has copied the log, but does not know that yet
    world.recovery(1).write()
    world.processes[1].start()
    assert world.run(15_000, world.controller)


@pytest.mark.parametrize("lasts", [True, False])
def test_wrong_bit_in_the_required_end_hides_no_loss(lasts):
    world = Ledger(1)
    disk, path = world.processes[1].disk, f"{METADATA_FOLDER}/{losses.FILE}"
    world.damage(1)
    disk.remove(losses.OUTER_FILE)
    if lasts:
        disk.rot(path, 0)
    else:
        disk.remove(f"{METADATA_FOLDER}/{losses.COMMITTED}")
        disk.rot_reads(f"*{losses.FILE}")
    assert opened(disk, kept_data=False).has_loss


def test_only_voter_goes_on_without_any_of_its_metadata():
    world = Ledger(1)
    world.processes[1].kill()
    world.processes[1].disk.remove(SEGMENT)
    recovery = world.recovery(1)
    assert recovery.lost_changes == recovery.position.offset
    recovery.write()
    world.start().run(3000)
    world.create("orders")
    assert world.has_on_disk(1, b"3 apples")


def test_recovery_shows_which_voter_has_lost_least():
    world = Ledger(3)
    for node_id in world.processes:
        world.damage(node_id)
    world.processes[2].disk.truncate(SEGMENT, world.batch_with(2, b"retention.ms").position)
    world.processes[3].disk.remove(SEGMENT)
    assert [world.recovery(node_id).lost_changes for node_id in (1, 2)] == [1, 2]
    with pytest.raises(NotRecoverable, match="another node"):
        world.recovery(3)


def test_serving_broker_reports_the_loss_of_a_node_that_takes_no_clients():
    world = Ledger(3)
    follower = max(node_id for node_id, process in world.processes.items() if process is not world.controller())
    serving = min(world.processes.keys() - {follower})
    world.damage(follower)
    process = world.processes[follower]
    process.sync_ms = lambda: 8000  # so it does not fetch yet
    process.start()
    assert world.run(7000, lambda: "metadata-lost" in world.problems(serving))
    assert f"node {follower} has lost" in world.problems(serving)["metadata-lost"].text
    process.sync_ms = lambda: 1
    world.run(10_000)
    assert world.serves_with(FIRST | SECOND)


def test_voter_without_its_folder_elects_no_voter_that_lacks_the_changes():
    world = Ledger(3, behind=3)
    world.processes[1].kill()
    world.remove_folder(2)
    world.processes[3].start()
    for _ in range(2):  # the second start finds a folder
        world.processes[2].kill()
        world.processes[2].start()
        assert not world.run(6000, world.controller)
    assert "metadata-lost" in world.problems(2)
    world.processes[1].start()
    assert world.serves_with(FIRST | SECOND)


def test_intact_voter_leads_with_the_votes_of_two_without_their_folders():
    world = Ledger(3)
    world.processes[1].kill()
    for node_id in (2, 3):
        world.remove_folder(node_id)
    world.start()
    assert world.serves_with(FIRST | SECOND)


def test_voter_without_its_folder_copies_it_while_another_voter_is_down():
    world = Ledger(3)
    first, second = (process for process in world.processes.values() if process is not world.controller())
    world.remove_folder(first.node_id)
    first.start()
    second.kill()
    assert world.run(10_000, lambda: first.ready and not first.broker.quorum.log.has_loss)


def test_voters_that_all_lack_their_folders_begin_again_and_keep_the_records():
    world = Ledger(3)
    for node_id in world.processes:
        world.remove_folder(node_id)
    world.start().run(3000)
    assert all(world.has_on_disk(node_id, b"3 apples") for node_id in world.processes)


def accept_as_advised(world):
    """The only voter refuses to start, and its command lets it start."""
    process = world.processes[1]
    with pytest.raises(StorageError, match=COMMAND):
        process.start()
    recovery = world.recovery(1)
    recovery.write()
    world.start().run(3000)
    world.create("orders")
    assert world.has_on_disk(1, b"3 apples")
    return recovery


@pytest.mark.quick
def test_recovery_replaces_a_damaged_snapshot_by_the_segments_that_are_still_there():
    world = Ledger(1, changes=[SECOND])
    path, process = world.write_snapshot(1), world.processes[1]
    world.configure(FIRST)
    process.stop()
    process.disk.rot(path, world.content(1, path).index(b"ledger"))
    assert accept_as_advised(world).lost_changes == 0
    assert world.serves_with(FIRST | SECOND, "removals-paused")


@pytest.mark.quick
def test_recovery_uses_the_other_batches_of_a_damaged_snapshot():
    world = Ledger(1)
    path, process = world.write_snapshot(1, keeps_log=False, batch_records=1), world.processes[1]
    process.stop()
    intact, known = (process.disk.copy(), process.directory_id), []
    for batch in list(batches(world.content(1, path))):
        process.replace_disk((intact[0].copy(), intact[1]))
        process.disk.rot(path, batch.position + batch.size - 1)
        recovery = accept_as_advised(world)
        assert recovery.lost_changes
        known.append("ledger" in world.image.topics)
        assert recovery.unknown_topics == ["ledger"] * (not known[-1])
        assert world.start_offsets() == {0} if known[-1] else "records-set-aside" in world.problems(1)
    assert known.count(False) == 2, "only the records of the topic and of its partition are necessary"


@pytest.mark.quick("False", "True")
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_recovery_goes_on_without_the_first_segment(has_snapshot):
    world = Ledger(1, changes=[SECOND])
    if has_snapshot:
        world.write_snapshot(1)
    world.configure({"segment.ms": "123456"})
    world.begin_segment(1)
    world.configure(FIRST)
    world.processes[1].stop()
    world.processes[1].disk.remove(SEGMENT)
    recovery = accept_as_advised(world)
    if has_snapshot:
        assert recovery.lost_changes == 1
        assert world.serves_with(FIRST | SECOND, "removals-paused")
    else:
        assert recovery.unknown_topics == ["ledger"]


def test_voter_with_a_damaged_snapshot_copies_the_metadata_after_its_advice():
    world = Ledger(3)
    path, process = world.write_snapshot(2), world.processes[2]
    process.kill()
    process.disk.rot(path, 100)
    with pytest.raises(StorageError, match=f"move only the folder {METADATA_FOLDER} out"):
        process.start()
    world.remove_folder(2)
    process.start()
    assert world.serves_with(FIRST | SECOND)


@pytest.mark.quick("middle")
@pytest.mark.parametrize(
    "moved", [slice(3), slice(2, 3), slice(1, 2), slice(1)], ids=["all", "last", "middle", "first"]
)
def test_only_voter_loses_nothing_if_moved_segments_are_copied_back(moved):
    world = Ledger(1, changes=[SECOND])
    for change in ({"max.message.bytes": "3000000"}, FIRST):
        world.begin_segment(1)
        world.configure(change)
    world.run(1000)
    process = world.processes[1]
    process.stop()
    files = sorted(item for item in world.copy_folder(1).items() if item[0].endswith(".log"))[moved]
    for path, _ in files:
        process.disk.remove(path)
    with pytest.raises(StorageError, match="were moved, copy them back"):
        process.start()
    process.kill()
    for path, content in files:
        process.disk.append(path, content)
    if moved == slice(1, 2):  # the failed start has set the last segment aside
        assert accept_as_advised(world).lost_changes == 0
        assert world.serves_with(FIRST | SECOND, "removals-paused")
    else:
        process.start()
        assert world.serves_with(FIRST | SECOND)
