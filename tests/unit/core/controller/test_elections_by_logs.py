"""Older copies of a directory and empty disks do not make a cluster cut committed records. Nodes 1 to 3 have the replicas."""

import pytest

from support.clusters.one_partition import OTHER, SESSION_MS, World, without_start_epochs
from support.sizes import sweep
from tautolog.core.channel import ControllerChannel
from tautolog.core.controller.by_logs import ByLogs
from tautolog.core.controller.disks import handed_over
from tautolog.core.controller.last_followers import LastFollowers
from tautolog.core.log.log import Log
from tautolog.core.log.segments.segment import LOG, file_name
from tautolog.core.log.truncation.tail import TailTruncation
from tautolog.core.metadata import disks
from tautolog.core.metadata.doubts import NO_DOUBTS
from tautolog.core.partition.follower.fetcher import Fetcher
from tautolog.core.partition.losses import manifest_writer
from tautolog.core.partition.losses.manifest_writer import PAUSE_MS, ManifestWriter
from tautolog.core.partition.storage.log_manager import OPEN_AGAIN_MS
from tautolog.core.replication.elections import Rules
from tautolog.core.runtime.node import Failure, FailureKind
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tautolog.sim import requests
from tautolog.sim.stepped.cluster import SteppedProcess

pytestmark = pytest.mark.slow


def numbers(last):
    return list(range(1, last + 1))


def with_older_copy(*, end=World.stop, **options):
    """Ten records are acknowledged. Broker 3 has stopped last, and its directory is a copy with the first two."""
    world = World(**options)
    world.write(2)
    older = world.copy(3)
    world.write(8)
    world.run(PAUSE_MS)
    end(world, 1, 2, 3)
    world.processes[3].replace_disk(older)
    return world


@sweep()
@pytest.mark.parametrize("end", [World.stop, World.kill])
@pytest.mark.parametrize("least", [1, 2])
@pytest.mark.parametrize("order", [(3, 1, 2), (1, 3, 2), (1, 2, 3)])
def test_older_copy_is_not_elected(order, least, end):
    world = with_older_copy(end=end, min_insync_replicas=least)
    world.restart(*order)
    assert world.state.leader in {1, 2}, "the election does not wait when all replicas have reported"
    world.in_sync(1, 2, 3)
    assert [(world.values(node), world.set_aside(node), world.problems(node)) for node in order] == [
        (numbers(10), [], [])
    ] * 3


def test_older_copy_cuts_the_other_replicas_without_the_protections():
    world = with_older_copy(without=frozenset({Protection.ELECT_BY_LOGS, Protection.FOLLOWER_KEEPS_COMMITTED}))
    world.restart(3, 1, 2)
    world.in_sync(1, 2, 3)
    assert [(world.values(node), world.set_aside(node)) for node in (1, 2, 3)] == [(numbers(2), [])] * 3


def with_short_leader(**options):
    world = with_older_copy(**options)
    world.restart(3)
    world.run(SESSION_MS - 500)
    assert world.state.leader == -1
    assert world.run(1500, lambda: world.state.leader == 3), "the wait for the others is limited"
    world.run(100)
    return world


@pytest.mark.parametrize("end", [World.stop, World.kill])
@pytest.mark.parametrize("least", [1, 2])  # with 1, the short leader commits its whole log
def test_short_leader_loses_its_leadership(end, least):
    world = with_short_leader(end=end, min_insync_replicas=least)
    world.restart(1)
    world.in_sync(1, 3)
    assert world.state.leader == 1
    assert [(world.values(node), world.set_aside(node)) for node in (1, 3)] == [(numbers(10), [])] * 2
    assert any("t-0: broker 1 has records up to offset 9 that the leader 3 lacks" in line for line in world.reports)


def test_follower_disputes_a_leader_whose_election_seemed_clean():
    world = with_older_copy(without=frozenset({Protection.ELECT_BY_LOGS}))
    world.restart(3)
    assert world.state.leader == 3
    world.restart(1, 2)
    world.in_sync(1, 2, 3)
    assert [world.values(node) for node in (1, 2, 3)] == [numbers(10)] * 3


def test_committed_records_win_against_uncommitted_ones_of_a_newer_epoch():
    world = with_short_leader()
    world.produce(3, "t", 0, b"99", acks=1)
    world.run(100)
    world.restart(1)
    world.in_sync(1, 3)
    assert [world.values(node) for node in (1, 3)] == [numbers(10)] * 2
    assert (world.set_aside(1), world.set_aside(3)) == ([], [(2, 3)])


@pytest.mark.parametrize("end", [World.stop, World.kill])
def test_newer_commit_wins_and_the_older_records_are_set_aside(end):
    world = with_short_leader(end=end, min_insync_replicas=1)
    world.acknowledged.clear()
    world.write(1)
    epoch = world.state.leader_epoch
    world.restart(1)
    world.in_sync(1, 3)
    assert (world.values(1), world.set_aside(1), world.problems(1)) == ([1, 2, 11], [(2, 10)], ["records-set-aside"])
    assert world.state.leader_epoch == epoch, "a leader that has won is not interrupted"


@pytest.mark.parametrize(("start", "kept"), [(10, [(9, 10), (2, 9)]), (12, [(2, 10)])])
def test_records_are_set_aside_if_the_short_leader_has_deleted_their_offsets(start, kept):
    world = with_short_leader(end=World.kill, min_insync_replicas=1)
    world.acknowledged.clear()
    world.write(11)
    world.processes[3].broker.replicas.get("t", 0).delete_records(start)
    world.restart(1)
    world.in_sync(1, 3)
    assert (world.values(1), world.set_aside(1)) == (world.values(3), kept)


def test_follower_whose_log_begins_behind_the_end_of_the_leader_gets_in_sync():
    world = World(min_insync_replicas=1)
    world.write(2)
    world.kill(3)
    world.write(8)
    world.processes[1].broker.replicas.get("t", 0).delete_records(5)
    world.stop(2, 1)
    world.restart(3)
    world.give_up()
    world.restart(1)
    world.in_sync(1, 3)
    assert (world.values(1), world.set_aside(1)) == (numbers(2), [(5, 10)])


def test_deleted_records_are_not_set_aside_after_a_restart_of_all():
    world = World()
    world.write(2)
    world.kill(3)
    world.write(8)
    world.processes[1].broker.replicas.get("t", 0).delete_records(10)
    world.stop(2, 1)
    world.restart(1, 2, 3)
    world.in_sync(1, 2, 3)
    assert (world.values(3), world.set_aside(3)) == ([], [])


def test_former_leader_that_was_behind_keeps_its_tail_with_a_warning():
    world = with_uncommitted_tail()
    world.kill(2)
    assert world.state.leader == 3
    world.kill(3)
    world.restart(1, 2, 3)
    world.in_sync(1, 2, 3)
    assert (world.values(1), world.problems(1)) == (numbers(3), ["unacknowledged-set-aside"])


def with_uncommitted_tail():
    """Broker 1 is down, with a record that was never committed. Broker 2 leads, and has committed another one there."""
    world = World()
    world.write(2)
    world.cut |= {(1, 2), (1, 3)}
    world.produce(1, "t", 0, b"99", acks=1)
    world.run(50)
    world.kill(1)
    world.cut.clear()
    assert world.state.leader == 2
    world.write(1)
    return world


def test_uncommitted_records_are_cut_after_a_clean_failover_and_later_restarts():
    world = with_uncommitted_tail()
    world.kill(3, 2, power=True)
    world.restart(1, 2, 3)
    world.in_sync(1, 2, 3)
    assert [(world.values(node), world.problems(node)) for node in (1, 2, 3)] == [(numbers(3), [])] * 3


@pytest.mark.quick("True-3-True")
@pytest.mark.parametrize(("uncommitted", "power"), [(1, True), (3, True), (3, False)])
@pytest.mark.parametrize("old_format", [False, True])
def test_deposed_leader_is_not_elected_over_a_log_whose_records_have_expired(
    uncommitted, power, old_format, monkeypatch
):
    if old_format:
        without_start_epochs(monkeypatch)
    world = World((1, 2), min_insync_replicas=1, log_retention_check_interval_ms=200)
    world.write(2)
    world.separate(1, 2)
    for _ in range(uncommitted):
        world.produce(1, "t", 0, b"99", acks=1)
    world.run(50)
    assert world.values(1) == [1, 2] + [99] * uncommitted
    world.kill(1)
    world.cut.clear()
    world.write(1)
    world.ask(OTHER, requests.alter_configs("t", {"retention.ms": "1"}), 1)
    assert world.run(60_000, lambda: not world.values(2))
    world.ask(OTHER, requests.alter_configs("t", {"retention.ms": "-1"}), 1)  # or it would hide the uncommitted record
    world.run(600)
    world.kill(2, power=power)

    world.restart(1, 2)
    world.in_sync(1, 2)
    world.write(1)
    beyond_the_winner = ["unacknowledged-set-aside"] if old_format and uncommitted > 1 else []
    assert [(world.values(node), world.problems(node)) for node in (1, 2)] == [([4], beyond_the_winner), ([4], [])]


def with_late_leader(end, meanwhile=lambda _: None, *, synced=True, unsynced_before=(), synced_after=None):
    """All replicas end while the leader has a record that nobody has copied. It returns when the others have committed another one."""
    world = World(unclean_recovery_timeout_ms=SESSION_MS, synced=synced)
    if unsynced_before:
        world.synced = False
        for node_id in unsynced_before:
            world.processes[node_id].stop()
            world.restart(node_id)
            world.in_sync(1, 2, 3)
        assert world.state.leader == 1
    world.synced = synced if synced_after is None else synced_after
    world.write(2)
    world.run(2000)
    world.cut |= {(1, 2), (1, 3)}
    world.produce(1, "t", 0, b"99", acks=1)
    world.run(50)
    for node_id in (OTHER, 1, 2, 3):
        world.processes[node_id].disk.sync_all()
        end(world.processes[node_id])
    world.cut.clear()
    meanwhile(world.processes[1].disk)
    world.restart(OTHER, 2, 3)
    assert world.run(5 * SESSION_MS, lambda: sorted(world.state.isr) == [2, 3])
    world.run(100)
    world.acknowledged.clear()
    world.write(1)
    world.restart(1)
    world.in_sync(1, 2, 3)
    assert (world.values(1), world.set_aside(1)) == (numbers(3), [(2, 3)])
    return world


@pytest.mark.parametrize(
    ("end", "synced"), [(SteppedProcess.kill, True), (SteppedProcess.kill, False), (SteppedProcess.power_off, True)]
)
def test_uncommitted_tail_of_a_leader_that_misses_the_election_needs_no_operator(end, synced):
    assert with_late_leader(end, synced=synced).problems(1) == ["unacknowledged-set-aside"]


def test_tail_may_be_acknowledged_if_the_power_cut_has_taken_unsynced_records():
    assert with_late_leader(SteppedProcess.power_off, synced=False).problems(1) == ["records-set-aside"]


@pytest.mark.parametrize(
    ("modes", "kind"),
    [
        pytest.param({"synced": False, "synced_after": True}, "records-set-aside", id="all sync only after the cut"),
        pytest.param({"unsynced_before": (2, 3)}, "records-set-aside", id="only the leader has synced"),
        pytest.param({"synced_after": False}, "unacknowledged-set-aside", id="all sync only before the cut"),
    ],
)
def test_modes_of_the_replicas_before_the_power_cut_decide_whether_the_tail_may_be_acknowledged(modes, kind):
    assert with_late_leader(SteppedProcess.power_off, **modes).problems(1) == [kind]


def manifest_of(disk):
    (name,) = (name for name in disk.list("") if name.startswith("manifest-"))
    return name


@pytest.mark.parametrize(
    "spoil", [lambda disk: disk.remove(manifest_of(disk)), lambda disk: disk.rot(manifest_of(disk), 20, 1)]
)
def test_tail_may_be_acknowledged_if_the_notes_of_the_commits_are_lost(spoil):
    assert with_late_leader(SteppedProcess.kill, spoil).problems(1) == ["records-set-aside"]


def test_notes_of_the_commits_stay_small_and_complete(monkeypatch):
    monkeypatch.setattr("tautolog.core.log.checkpoints.manifest.SPARE_BYTES", 0)
    world = World(partitions=2)
    for _ in range(20):
        world.write(1)
        world.run(PAUSE_MS)
    world.run(2 * PAUSE_MS)
    disk = world.processes[1].disk
    assert disk.size(manifest_of(disk)) < 800
    world.kill(1)
    world.restart(1)
    assert [one.log.manifest_entry.note[:2] for one in world.processes[1].broker.replicas.of_topic("t")] == [
        (0, 20),
        (0, 0),
    ]


def with_stale_replica(**options):
    """Broker 2 has two of ten records, and then the others lose their power."""
    world = World(**options)
    world.write(2)
    world.kill(2)
    world.write(8)
    world.kill(3, 1, power=True)
    return world


@pytest.mark.parametrize("least", [1, 2])
def test_complete_replica_leads_if_the_last_leader_has_a_new_disk(least):
    world = with_stale_replica(min_insync_replicas=least)
    mounted = world.processes[1].replace_disk()
    world.restart(2, 3, 1)
    assert world.state.leader == 3
    world.processes[1].replace_disk(mounted)
    world.restart(1)
    world.in_sync(1, 2, 3)
    assert [(world.values(node), world.problems(node)) for node in (1, 2, 3)] == [(numbers(10), [])] * 3


def test_stale_replica_waits_although_another_stale_one_is_away():
    world = World(min_insync_replicas=1)
    world.write(2)
    world.kill(3, 2)
    world.write(8)
    world.kill(1)
    world.restart(3)
    assert not world.run(3 * SESSION_MS, lambda: world.state.leader >= 0)
    world.restart(1)
    world.in_sync(1, 3)
    assert world.values(3) == numbers(10)


def test_broker_with_a_bad_disk_hands_over_only_to_in_sync_replicas():
    world = World((1, 3, 2))
    world.kill(3)
    world.write(2)
    world.cut.add((1, 3))
    world.restart(3)
    image = world.processes[OTHER].broker.image.copy()
    assert (image.brokers[3].active, world.state.isr) == (True, [1, 2])
    image.apply(disks.marked(image.brokers[1], offline=True))
    rules = Rules(lambda node_id: image.brokers[node_id].active, min_isr=1)
    assert [(change.leader, change.isr) for change in handed_over(image, lambda _: rules)] == [(2, [2])]


def test_stale_replica_waits_for_one_that_should_be_complete():
    world = with_stale_replica(unclean_recovery_timeout_ms=5000)
    world.restart(2)
    assert not world.run(12_000, lambda: world.state.leader > 0)
    world.restart(3)
    assert not world.run(4500, lambda: world.state.leader > 0), "the crash may have taken records that broker 1 has"
    assert world.run(1500, lambda: world.state.leader == 3)


@pytest.mark.parametrize("returns", [True, False])
def test_election_after_a_lost_log_waits_long_for_a_replica_that_was_less_behind(returns):
    world = World(min_insync_replicas=1, unclean_recovery_timeout_ms=4 * SESSION_MS)
    for node_id, in_sync in ((2, (1, 3)), (3, (1,))):
        world.write(2)
        world.stop(node_id)
        world.in_sync(*in_sync)
    world.write(2)
    world.kill(1)
    world.processes[1].replace_disk()
    world.restart(1, 2)
    assert not world.run(2 * SESSION_MS, lambda: world.state.leader > 0)
    if returns:
        world.restart(3)
    assert world.run(3 * SESSION_MS, lambda: world.state.leader > 0)
    assert world.values(world.state.leader) == numbers(4 if returns else 2)


def test_unclean_election_takes_the_most_complete_replica_and_is_not_disputed():
    world = World(min_insync_replicas=1)
    for node_id in (2, 3, 1):
        world.write(2)
        world.stop(node_id)
    world.restart(2, 3)
    world.give_up()
    assert world.state.leader == 3
    world.restart(1)
    world.in_sync(1, 2, 3)
    assert (world.state.leader, world.values(1), world.set_aside(1)) == (3, numbers(4), [(4, 6)])


def test_eligible_replica_that_has_not_restarted_leads_without_a_wait():
    world = World()
    world.write(2)
    world.kill(2)
    world.processes[3].paused = True
    assert world.run(2 * SESSION_MS, lambda: world.state.isr == [1])
    world.kill(1)
    world.processes[3].resume()
    assert world.run(500, lambda: world.state.leader == 3)
    assert world.state.doubts == NO_DOUBTS


def test_next_controller_gets_the_reports_again():
    world = with_older_copy(voters=(4, 5, 6))
    world.restart(1, 2)
    epoch = world.controller().broker.quorum.epoch
    world.controller().step(lambda _: world.controller().broker.quorum.resign())
    assert world.run(10_000, lambda: world.controller() and world.controller().broker.quorum.epoch > epoch)
    world.run(600)
    world.restart(3)
    assert world.state.leader in {1, 2}


def test_next_controller_gets_the_first_partitions_first(monkeypatch):
    """Else each broker goes on at another place, and a controller that soon changes again has no partition with all reports."""
    world = World(partitions=12, voters=(4, 5, 6))
    world.kill(1, 2, 3)
    epoch, report, heard = world.controller().broker.quorum.epoch, ByLogs.report, {}

    def noting(by_logs, body):
        quorum = by_logs._controller.quorum
        heard.setdefault(quorum.epoch, []).extend(log.partition_index for log in body.logs)
        if quorum.epoch == epoch and len(heard[epoch]) >= 4:
            return ErrorCode.NOT_CONTROLLER
        return report(by_logs, body)

    monkeypatch.setattr(ByLogs, "report", noting)
    monkeypatch.setattr("tautolog.core.partition.losses.log_reports.AT_ONCE", 1)
    world.processes[1].start()
    assert world.run(10_000, lambda: len(heard.get(epoch, ())) >= 4)
    world.controller().step(lambda _: world.controller().broker.quorum.resign())
    assert world.run(10_000, lambda: max(heard) > epoch and len(set(heard[max(heard)])) == 12)
    assert heard[max(heard)][1:4] == heard[epoch][:3]


def test_many_partitions_are_reported_in_several_requests():
    world = World(partitions=450)
    world.run(1000)
    world.kill(1, 2, 3)
    world.restart(1, 2, 3)
    assert all(one.leader > 0 for one in world.processes[OTHER].broker.image.topics["t"].partitions)


@pytest.mark.quick
def test_leader_does_not_reuse_the_epochs_of_a_replica_that_is_away():
    world = World((1, 2), min_insync_replicas=1)
    world.write(2)
    world.kill(2, 1)
    older = {node_id: world.copy(node_id) for node_id in (1, OTHER)}
    world.restart(1, 2)
    world.in_sync(1, 2)
    world.write(2)
    world.kill(1, 2, 3, OTHER)
    for node_id, copy in older.items():
        world.processes[node_id].replace_disk(copy)
    world.restart(OTHER, 1)
    assert world.run(2 * SESSION_MS, lambda: world.state.leader == 1)
    world.run(100)
    world.acknowledged.clear()
    world.write(3)
    log = world.processes[2].disk.copy("t-0@" + world.processes[1].broker.replicas.get("t", 0).log.folder[4:])
    world.processes[2].replace_disk((log, world.processes[2].directory_id))
    world.restart(2)
    world.in_sync(1, 2)
    assert (world.values(2), world.set_aside(2)) == ([1, 2, 5, 6, 7], [(2, 4)])


def with_new_disk(replicas=(1,), **options):
    world = World(replicas, **options)
    world.write(3)
    world.kill(*replicas)
    disks = [world.processes[node_id].replace_disk() for node_id in replicas]
    world.restart(*replicas)
    world.run(2 * SESSION_MS)
    return world, disks


@pytest.mark.quick("replicas1-false")
@pytest.mark.parametrize("unclean", ["false", "true"])
@pytest.mark.parametrize("replicas", [(1,), (1, 2, 3)])
def test_partition_waits_for_its_old_disks(replicas, unclean):
    world, disks = with_new_disk(replicas, unclean_leader_election_enable=unclean)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])
    world.processes[1].replace_disk()
    world.restart(1)
    assert world.state.leader == -1, "a third disk is not the old one"
    world.processes[1].replace_disk(disks[0])
    world.restart(1)
    world.in_sync(*replicas)
    assert [world.values(node) for node in replicas] == [numbers(3)] * len(replicas)
    assert world.problems(1) == ["records-maybe-lost"] * (len(replicas) > 1), "the others were in sync for longer"


def test_only_replica_begins_again_without_the_protection():
    world, _ = with_new_disk(without=frozenset({Protection.ONLY_REPLICA_WAITS}))
    assert (world.state.leader, world.values(1)) == (1, [])


def test_operator_gives_up_the_only_replica():
    world, disks = with_new_disk()
    world.give_up()
    assert (world.state.leader, world.problems(1)) == (1, [])
    world.acknowledged.clear()
    world.write(1)
    world.processes[1].replace_disk(disks[0])
    world.restart(1)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"]), "now the other disk has records, too"


@pytest.mark.quick
def test_unregistered_broker_with_the_only_replica_needs_its_old_disk():
    world = World((1,))
    world.write(1)
    disk = world.processes[1].replace_disk()
    world.run(100)
    assert not world.ask(OTHER, UnregisterBrokerRequest(1), 0).error_code
    world.restart(1)
    assert world.state.leader == -1
    world.processes[1].replace_disk(disk)
    world.restart(1)
    assert (world.state.leader, world.values(1)) == (1, [1])


@pytest.mark.quick
def test_broker_that_registers_again_gets_in_sync_on_an_idle_partition():
    world = World((1, 3))
    world.write(2)
    world.run(1000)
    assert not world.ask(OTHER, UnregisterBrokerRequest(3), 0).error_code
    assert world.state.isr == [1]
    world.in_sync(1, 3)


def change_files(world, node_id, change):
    """Call `change(disk, path)` for the only segment of a broker that is down. Return a function that puts the file back."""
    disk = world.processes[node_id].disk
    (folder,) = (name.rstrip("/") for name in disk.list("") if name.startswith("t-0@"))
    path = file_name(folder, 0, LOG)
    content = bytes(disk.read(path, 0, disk.size(path)))
    change(disk, path)
    disk.sync_all()
    world.processes[node_id].kept_data = False

    def put_back():
        disk.remove(path)
        disk.append(path, content)
        disk.sync_all()

    return put_back


def shorten(disk, path):
    disk.truncate(path, disk.size(path) // 2)


def remove(disk, path):
    disk.remove(path)


def flip_last_value(disk, path):
    disk.rot(path, disk.size(path) - 2, 0x40)


def remove_and_damage_checkpoint(disk, path):
    disk.remove(path)
    disk.rot(f"{path.partition('/')[0]}/log-checkpoint", 12, 1)


LOSSES = [
    (World.stop, shorten, 2),
    (World.stop, remove, 0),
    (World.kill, flip_last_value, 3),
    (lambda world, node_id: world.kill(node_id, power=True), flip_last_value, 3),
]


def with_shorter_only_replica(end, change):
    world = World((1,))
    world.write(4)
    world.run(3 * PAUSE_MS)
    end(world, 1)
    put_back = change_files(world, 1, change)
    for _ in range(2):
        world.restart(1)
        world.run(SESSION_MS)
        assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])
        world.stop(1)
    return world, put_back


@pytest.mark.parametrize(("end", "change"), [one[:2] for one in LOSSES])
def test_only_replica_waits_for_the_records_that_it_has_lost(end, change):
    world, put_back = with_shorter_only_replica(end, change)
    put_back()
    world.restart(1)
    assert (world.state.leader, world.values(1), world.problems(1)) == (1, numbers(4), [])


@pytest.mark.parametrize(("end", "change", "left"), [*LOSSES, (World.stop, remove_and_damage_checkpoint, 0)])
def test_operator_gives_up_the_end_of_the_only_replica(end, change, left):
    world, _ = with_shorter_only_replica(end, change)
    world.restart(1)
    world.give_up()
    world.stop(1)
    world.restart(1)
    assert (world.state.leader, world.values(1), world.problems(1)) == (1, numbers(left), [])


@pytest.mark.parametrize(
    ("targets", "is_down", "gives_up"), [([1, 2], False, False), ([2], True, False), ([2], False, True)]
)
def test_move_does_not_end_the_wait_of_an_only_replica(targets, is_down, gives_up):
    world = World((1,), log_flush_offset_checkpoint_interval_ms=500)
    world.write(2)
    older = world.copy(1)
    world.write(2)
    assert world.run(2000, lambda: world.state.doubts.synced_end == 4)
    world.kill(1)
    newer = world.processes[1].replace_disk(older)
    if not is_down:
        world.restart(1)
    world.ask(OTHER, requests.reassign("t", 0, targets, timeout_ms=5000), 0)
    if is_down:
        world.restart(1)
    world.run(1000)
    assert (world.state.leader, world.problems(1), world.problems(2)) == (-1, ["replica-lost"], [])
    if gives_up:
        world.give_up()
    else:
        world.processes[1].replace_disk(newer)
        world.restart(1)
    world.in_sync(*targets)
    assert (world.values(2), world.problems(1) + world.problems(2)) == (numbers(2 if gives_up else 4), [])


def test_lost_end_is_remembered_until_the_controller_knows_it():
    world = World((1,))
    world.write(4)
    world.stop(1)
    change_files(world, 1, remove)
    process = world.processes[1]
    process.start()
    process.broker.replicas.replication.reports.send = lambda _: None
    assert world.run(5000, lambda: process.broker.replicas.get("t", 0))
    world.kill(1, power=True)
    world.restart(1)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])


@pytest.mark.parametrize("zeros", [0, 40])
def test_only_replica_with_a_torn_write_needs_no_operator(zeros):
    world = World((1,))
    world.write(4)
    world.kill(1, power=True)

    def tear(disk, path):
        first = bytes(disk.read(path, 0, disk.size(path) // 4))
        disk.append(path, first[:-40] + bytes(zeros))

    change_files(world, 1, tear)
    world.restart(1)
    assert (world.state.leader, world.values(1), world.problems(1)) == (1, numbers(4), [])


def test_power_cut_that_takes_unsynced_records_of_the_only_replica_needs_no_operator():
    world = World((1,), synced=False, log_flush_offset_checkpoint_interval_ms=1000)
    world.write(2)
    assert world.run(2000, lambda: world.state.doubts.synced_end == 2)
    world.write(2)
    world.kill(1, power=True)
    world.restart(1)
    assert (world.state.leader, world.values(1)[:2], world.problems(1)) == (1, numbers(2), [])


def test_only_replica_goes_on_if_its_start_has_set_the_synced_records_aside():
    world = World((1,))
    world.write(4)
    world.kill(1)
    world.restart(1)
    assert world.run(2000, lambda: world.state.doubts.synced_end == 4)
    world.run(3 * PAUSE_MS)
    world.kill(1)
    change_files(world, 1, lambda disk, path: disk.rot(path, disk.size(path) // 2 - 2, 1))
    for _ in range(2):
        world.restart(1)
        world.run(500)
        assert (world.state.leader, world.problems(1)) == (1, ["records-set-aside"])
        world.kill(1)


def flip_third_value(disk, path):
    disk.rot(path, disk.size(path) * 3 // 4 - 2, 1)


def with_damaged_eligible_replica(change):
    """Broker 1 has two of four committed records, and broker 3 is away. Broker 2 is eligible, and only its start finds the damage."""
    world = World(min_insync_replicas=2)
    world.write(2)
    world.stop(1)
    world.write(2)
    world.kill(2, 3)
    change_files(world, 2, change)
    world.processes[2].kept_data = True
    return world


@pytest.mark.parametrize("starts", [1, 2])
@pytest.mark.parametrize("change", [flip_last_value, flip_third_value])
def test_eligible_replica_that_its_start_has_cut_waits_for_a_complete_one(change, starts):
    world = with_damaged_eligible_replica(change)
    for _ in range(starts - 1):  # the next start no longer finds the damage, and the controller has not heard of it
        process = world.processes[2]
        process.start()
        process.broker.replicas.replication.reports.send = lambda _: None
        assert world.run(5000, lambda process=process: process.broker.replicas.get("t", 0))
        world.kill(2)
    world.restart(2, 1)
    world.run(SESSION_MS + 1500)
    assert (world.state.leader, 2 in world.state.elr, "replica-lost" in world.problems(2)) == (-1, True, True)
    world.restart(3)
    world.in_sync(1, 2, 3)
    assert world.run(10_000, lambda: not world.problems(2))
    assert [(world.values(node), world.problems(node)) for node in (1, 2, 3)] == [(numbers(4), [])] * 3


def test_operator_gives_up_the_records_that_an_eligible_replica_has_set_aside():
    world = with_damaged_eligible_replica(flip_third_value)
    world.restart(2, 1)
    world.give_up()
    world.in_sync(1, 2)
    world.stop(1, 2)
    world.restart(2, 1)
    world.in_sync(1, 2)
    assert (world.values(2), world.set_aside(2), world.problems(2)) == (numbers(2), [(2, 4)], ["records-set-aside"])


@pytest.mark.parametrize("unclean", [False, True])
def test_cut_replica_waits_for_those_that_are_away_although_they_were_behind(unclean):
    world = World(min_insync_replicas=1, unclean_leader_election_enable=unclean, unclean_recovery_timeout_ms=SESSION_MS)
    world.write(4)
    world.kill(2, 3, 1)
    change_files(world, 1, flip_third_value)
    world.processes[1].kept_data = True
    world.restart(1)
    world.run(SESSION_MS + 1500)
    assert world.state.leader == -1
    world.restart(2)
    world.in_sync(1, 2)
    assert (world.values(1), world.values(2)) == (numbers(4), numbers(4))


def refuse_opening(patch):
    opening = Log.opening

    def refuse(log, *arguments, **options):
        if log.folder.startswith("t-0@"):
            raise StorageError("Permission denied")
        return opening(log, *arguments, **options)

    patch.setattr(Log, "opening", refuse)


def open_late(world, monkeypatch):
    """Broker 1 starts, and is elected before it can open its log."""
    with monkeypatch.context() as patch:
        refuse_opening(patch)
        world.restart(1)
        assert (world.state.leader, world.problems(1)) == (1, ["log-not-open"])
    world.run(OPEN_AGAIN_MS + 500)


@pytest.mark.quick("True")
@pytest.mark.parametrize("older_copy", [False, True])
def test_only_replica_whose_log_opens_late_does_not_lead_with_a_loss(older_copy, monkeypatch):
    world = World((1,), log_flush_offset_checkpoint_interval_ms=500 if older_copy else 60_000)
    world.write(3)
    older = world.copy(1)
    world.write(1)
    world.run(1500)
    world.kill(1)
    world.processes[1].replace_disk(older) if older_copy else change_files(world, 1, flip_last_value)
    open_late(world, monkeypatch)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])
    world.give_up()
    assert world.processes[1].broker.replicas.get("t", 0).leads
    assert (world.values(1), world.problems(1)) == (numbers(3), [])


def test_only_replica_whose_log_opens_before_it_hears_of_its_election_does_not_lead_with_a_loss(monkeypatch):
    world = World((1,))
    world.write(4)
    world.run(3 * PAUSE_MS)
    world.kill(1)
    change_files(world, 1, flip_last_value)
    with monkeypatch.context() as patch:
        refuse_opening(patch)
        world.processes[1].start()
        assert world.run(10_000, lambda: world.state.leader == 1)
        world.separate(1)
    world.run(OPEN_AGAIN_MS + 500)
    world.cut.clear()
    world.run(2 * SESSION_MS)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])


def refuse_reports(world, monkeypatch):
    send = ControllerChannel.send

    def refuse(self, key, versions, body, then, **options):
        if key == api_keys.REPORT_LOGS:
            world.processes[1].broker.after(1, lambda: then(Failure(FailureKind.TIMED_OUT)))
        else:
            send(self, key, versions, body, then, **options)

    monkeypatch.setattr(ControllerChannel, "send", refuse)


def test_only_replica_whose_whole_log_opens_late_keeps_its_leadership(monkeypatch):
    world = World((1,))
    world.write(3)
    world.kill(1)
    open_late(world, monkeypatch)
    world.write(1)
    assert (world.values(1), world.problems(1), world.state.doubts.elections) == (numbers(4), [], [])


def reload(world, node_id):
    process = world.processes[node_id]
    process.run(lambda: process.broker.replicas.reload(process.broker.replicas.get("t", 0)))
    world.run(500)


@pytest.mark.quick
def test_only_replica_stops_leading_at_each_loss_that_a_reload_finds():
    world = World((1,))
    for _ in range(2):
        world.write(2)
        change_files(world, 1, flip_last_value)
        reload(world, 1)
        assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])
        world.give_up()
        world.acknowledged.clear()


def test_only_replica_stops_leading_if_a_reload_ends_before_the_synced_end():
    world = World((1,))
    world.write(4)
    process = world.processes[1]
    process.run(lambda: process.broker.replicas.synced_ends.before_stop(lambda: None))
    assert world.run(1000, lambda: process.broker.replicas.get("t", 0).doubts.synced_end == 4)
    change_files(world, 1, shorten)
    reload(world, 1)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])


@pytest.mark.parametrize("late", [False, True])
def test_only_replica_stops_leading_if_a_reload_ends_before_the_high_watermark(late, monkeypatch):
    world = World((1,))
    world.write(4)
    put_back = change_files(world, 1, shorten)
    with monkeypatch.context() as patch:
        if late:
            refuse_opening(patch)
        reload(world, 1)
    world.run(OPEN_AGAIN_MS)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])
    world.kill(1)
    put_back()
    world.restart(1)
    world.in_sync(1)
    assert (world.values(1), world.problems(1)) == (numbers(4), [])


@pytest.mark.quick
def test_only_replica_goes_on_without_the_records_that_a_reload_sets_aside():
    world = World((1,))
    world.write(4)
    change_files(world, 1, flip_third_value)
    world.acknowledged.clear()
    reload(world, 1)
    assert (world.state.leader, world.set_aside(1), world.state.doubts.lost) == (1, [(2, 4)], [])


def test_interrupted_truncation_of_committed_records_is_no_loss(monkeypatch):
    monkeypatch.setattr(
        ManifestWriter, "_take_ends", lambda *_: None
    )  # or the truncation would wait for its announcement
    world = World((1, 2))
    world.write(4)
    world.run(600)
    world.separate(2)
    process = world.processes[2]
    partition = process.broker.replicas.get("t", 0)

    def interrupt():
        with monkeypatch.context() as patch:
            patch.setattr(TailTruncation, "roll_back_state", lambda *_: 1 / 0)
            with pytest.raises(ZeroDivisionError):
                partition.log.truncate(2)
        assert (partition.high_watermark, partition.log_end_offset) == (4, 2)
        process.broker.replicas.reload(partition)

    process.run(interrupt)
    assert (partition.log_end_offset, partition.log.manifest_entry.note.former_end) == (2, 0)


@pytest.mark.parametrize("change", [flip_last_value, shorten])
def test_in_sync_follower_does_not_lead_with_a_loss_that_a_reload_has_found(change):
    world = World((1, 2), min_insync_replicas=1)
    world.write(4)
    world.run(600)  # the follower learns the high watermark
    change_files(world, 2, change)
    world.processes[1].kill()
    reload(world, 2)
    world.run(SESSION_MS + 1500)
    assert (world.state.leader, world.problems(2)) == (-1, ["replica-lost"])
    world.restart(1)
    world.in_sync(1, 2)
    assert (world.values(1), world.values(2)) == (numbers(4), numbers(4))


@pytest.mark.parametrize("change", [flip_last_value, flip_third_value, shorten])
def test_follower_takes_over_from_a_leader_that_loses_its_end_in_a_reload(change):
    world = World()
    world.write(4)
    change_files(world, 1, change)
    reload(world, 1)
    assert world.state.leader in {2, 3}
    world.write(1)
    world.in_sync(1, 2, 3)
    assert [world.values(node) for node in (1, 2, 3)] == [numbers(5)] * 3
    assert world.state.doubts == NO_DOUBTS


def lose_uncommitted_record(world):
    """Leader 1 appends a record that no follower gets, and a reload does not find it."""
    process = world.processes[1]
    partition = process.broker.replicas.get("t", 0)

    def lose():
        size = partition.log.size_bytes
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(type(partition), "announce", lambda _: None)
            partition.append_internal([(None, b"0")], world.instant())
        change_files(world, 1, lambda disk, path: disk.truncate(path, size))
        process.broker.replicas.reload(partition)

    process.run(lose)
    world.run(500)


def test_leader_that_has_lost_only_uncommitted_records_leads_again_in_a_later_epoch():
    world = World((1, 2), min_insync_replicas=1)
    world.write(3)
    lose_uncommitted_record(world)
    assert world.state.leader == 2
    world.in_sync(1, 2)
    world.kill(2)
    world.in_sync(1)
    world.write(1)
    assert (world.state.leader, world.values(1), world.problems(1)) == (1, numbers(4), [])


def test_leader_with_a_shorter_log_does_not_go_on_in_its_epoch_if_the_controller_takes_no_reports(monkeypatch):
    world = World()
    world.write(3)
    refuse_reports(world, monkeypatch)
    lose_uncommitted_record(world)
    epoch = world.state.leader_epoch
    world.kill(3)
    world.in_sync(1, 2)
    assert (world.state.leader, world.state.leader_epoch) == (1, epoch)
    assert not world.processes[1].broker.replicas.get("t", 0).leads


def test_only_replica_remembers_the_loss_of_a_reload_while_it_is_fenced():
    world = World((1,))
    world.write(4)
    world.separate(1)
    change_files(world, 1, flip_last_value)
    reload(world, 1)
    assert world.run(2 * SESSION_MS, lambda: world.state.leader == -1)
    world.cut.clear()
    world.run(2 * SESSION_MS)
    assert (world.state.leader, world.problems(1)) == (-1, ["replica-lost"])
    world.give_up()
    assert world.processes[1].broker.replicas.get("t", 0).leads


def test_follower_that_has_not_heard_that_it_is_in_sync_remembers_the_loss_of_a_reload():
    world = World((1, 2), min_insync_replicas=1)
    world.kill(2)
    world.in_sync(1)
    world.write(4)
    world.processes[2].start()
    assert world.run(10_000, lambda: 2 in world.state.isr)
    assert 2 not in world.processes[2].broker.replicas.get("t", 0).isr
    world.processes[1].kill()
    change_files(world, 2, flip_last_value)
    reload(world, 2)
    world.run(SESSION_MS + 1500)
    assert (world.state.leader, world.problems(2)) == (-1, ["replica-lost"])
    world.restart(1)
    world.in_sync(1, 2)
    assert (world.values(1), world.values(2)) == (numbers(4), numbers(4))


@pytest.mark.quick
def test_follower_that_has_lost_only_uncommitted_records_leads_after_a_move_to_it(monkeypatch):
    world = World((2, 1))
    world.write(3)
    world.run(600)
    process = world.processes[2]
    process.broker.replicas.get("t", 0).append_internal([(None, b"4")], world.instant())
    world.kill(2)
    change_files(world, 2, flip_last_value)
    with monkeypatch.context() as patch:  # so one change makes it in sync and the leader
        patch.setattr(Fetcher, "follow", lambda *_, **__: None)
        world.restart(2)
        world.ask(OTHER, requests.reassign("t", 0, [2], timeout_ms=5000), 0)
    process.run(process.broker.replicas.replication.reload)
    world.run(SESSION_MS)
    assert (world.state.replicas, world.state.leader, world.values(2), world.problems(2)) == ([2], 2, numbers(3), [])


def with_last_replica_ahead(least=1):
    world = World(min_insync_replicas=least)
    world.write(2)
    world.stop(3, 2)
    world.write(4 if least == 1 else 0)
    world.stop(1)
    return world


def problems_of_all(world):
    world.in_sync(1, 2, 3)
    return [kind for node_id in (1, 2, 3) for kind in world.problems(node_id)]


@pytest.mark.parametrize(
    ("change", "kind"), [(None, "records-maybe-lost"), (shorten, "records-lost"), (remove, "records-lost")]
)
def test_loss_of_the_last_in_sync_replica_is_named_until_an_operator_accepts_it(change, kind):
    world = with_last_replica_ahead()
    change_files(world, 1, change) if change else world.processes[1].replace_disk()
    world.restart(2, 3, 1)
    assert problems_of_all(world) == [kind]
    world.kill(1, 2, 3)
    world.restart(1, 2, 3)
    assert problems_of_all(world) == [kind]
    leader = world.state.leader, world.state.leader_epoch
    world.give_up()
    assert (problems_of_all(world), (world.state.leader, world.state.leader_epoch)) == ([], leader)


def test_loss_names_the_absent_replica_that_may_have_the_records():
    world = World(min_insync_replicas=1, unclean_recovery_timeout_ms=SESSION_MS)
    for node_id in (3, 2, 1):
        world.write(2)
        world.stop(node_id)
    change_files(world, 1, remove)
    world.restart(3, 1)
    world.run(2 * SESSION_MS)
    (problem,) = world.processes[3].broker.problems.now()
    assert (problem.kind, "gone" in problem.text) == ("records-lost", False)
    assert "they may have the records: 2;" in problem.advice
    world.restart(2)
    assert (problems_of_all(world), world.values(3)) == (["records-lost"], numbers(4)), "only broker 1 had the last two"


@pytest.mark.parametrize("change", [None, shorten])
def test_no_loss_is_named_if_another_replica_was_eligible(change):
    world = with_last_replica_ahead(least=2)
    change_files(world, 1, change) if change else world.processes[1].replace_disk()
    world.restart(2, 3, 1)
    assert (problems_of_all(world), world.values(1)) == ([], numbers(2))


def test_tail_of_a_follower_may_be_acknowledged_in_an_epoch_without_records():
    """Broker 2 has never led, and the winner's last record is newer than its own. That does not prove that its own was not committed."""

    def lead(*order):
        world.ask(OTHER, requests.reassign("t", 0, list(order)), 0)
        world.ask(OTHER, ElectLeadersRequest(0, None), 2)
        world.run(100)
        assert world.state.leader == order[0]

    world = World(min_insync_replicas=3)
    world.write(2)
    world.cut |= {(1, 3), (2, 3), (3, 1), (3, 2)}
    world.produce(1, "t", 0, b"3", acks=1)
    world.run(100)
    lead(3, 1, 2)
    world.produce(3, "t", 0, b"99", acks=1)
    world.run(100)
    older = world.copy(3)
    lead(1, 2, 3)
    world.cut.clear()
    assert world.run(5000, lambda: world.processes[1].broker.replicas.get("t", 0).high_watermark == 3)
    world.kill(2, 3, 1)
    world.acknowledged.clear()
    world.processes[3].replace_disk(older)
    world.restart(2, 3)
    world.in_sync(2, 3)
    assert (world.values(2), world.set_aside(2), world.problems(2)) == ([1, 2, 99], [(2, 3)], ["records-set-aside"])


def ask_to_stop(world, node_id):
    """The broker goes on with its heartbeats, like one that still waits for the hand-over of another partition."""
    epoch = world.processes[node_id].broker.lifecycle.epoch
    body = BrokerHeartbeatRequest(node_id, epoch, epoch, want_shut_down=True)
    world.act(OTHER, lambda broker: broker.brokers.heartbeat(body, None))
    world.run(100)


def test_last_in_sync_replica_that_stops_leads_until_an_eligible_one_has_caught_up():
    world = World()
    world.write(2)
    world.stop(3, 2)
    ask_to_stop(world, 1)
    world.restart(2)
    assert world.run(1000, lambda: world.state.leader == 2), world.state


def test_election_waits_for_an_in_sync_replica_that_stops():
    world = World(min_insync_replicas=1)
    world.write(2)
    world.stop(3, 2)
    world.write(3)
    ask_to_stop(world, 1)
    world.restart(2)
    assert world.run(1000, lambda: world.state.leader == 2)
    world.kill(2)
    assert (world.state.leader, world.state.isr) == (-1, [1])
    world.restart(3)
    world.run(SESSION_MS + 1000)
    assert world.state.leader == -1, f"the leader has only {world.values(3)}"
    world.stop(1)
    world.restart(1, 2)
    world.in_sync(1, 2, 3)
    assert world.values(3) == numbers(5)


def after_power_cut_without_its_last_leader(least, voters):
    """All replicas were in sync when their power failed. The controller takes broker 3 out last, and that one never returns."""
    world = World(min_insync_replicas=least, unclean_recovery_timeout_ms=5000, voters=voters)
    world.write(3)
    for node_id in (1, 2, 3):
        world.processes[node_id].power_off(silent=True)
    world.restart(1, 2)
    return world


@pytest.mark.parametrize("voters", [(OTHER,), (1, 2, OTHER)], ids=["controller stays", "controller is elected"])
@pytest.mark.parametrize("least", [1, 2])
def test_complete_replica_leads_after_a_power_cut_although_one_machine_never_returns(least, voters):
    world = after_power_cut_without_its_last_leader(least, voters)
    assert not world.run(4500, lambda: world.state.leader in {1, 2})
    assert world.run(2 * SESSION_MS, lambda: world.state.leader in {1, 2})
    assert world.values(world.state.leader) == numbers(3)


def test_next_controller_knows_that_the_last_leader_has_never_been_alone():
    world = after_power_cut_without_its_last_leader(1, (OTHER,))
    world.kill(OTHER)
    world.restart(OTHER)
    assert world.run(5000 + 2 * SESSION_MS, lambda: world.state.leader in {1, 2})


@pytest.mark.parametrize("controller_restarts", [False, True])
def test_replica_is_not_elected_if_the_last_leader_has_gone_on_without_it(controller_restarts):
    world = World((1, 2), min_insync_replicas=1, unclean_recovery_timeout_ms=1000)
    world.write(2)
    world.processes[2].kill()
    if controller_restarts:
        world.processes[1].paused = True
        assert world.run(1000, lambda: world.state.doubts.crashed == [2])
        world.kill(OTHER)
        world.restart(OTHER)
        world.processes[1].resume()
    world.run(1000)
    world.write(2)
    world.kill(1)
    world.restart(2)
    assert not world.run(3 * SESSION_MS, lambda: world.state.leader >= 0)


def test_leader_commits_nothing_alone_while_its_last_follower_may_be_elected(monkeypatch):
    world = World((1, 2), min_insync_replicas=1)
    world.write(2)
    with monkeypatch.context() as patch:
        patch.setattr(LastFollowers, "settle", lambda _: None)  # as if the leader's next fetch did not arrive
        world.kill(2)
        assert (world.state.isr, world.state.doubts.crashed) == ([1], [2])
        world.produce(1, "t", 0, b"3")
        assert not world.run(300, lambda: len(world.acknowledged["t", 0]) == 3)
    assert world.run(300, lambda: len(world.acknowledged["t", 0]) == 3)
    assert not world.state.doubts.crashed


def test_crashed_replica_no_longer_counts_as_complete_if_its_leader_may_commit_alone():
    world = World((1, 2), min_insync_replicas=2)
    world.write(2)
    world.kill(2, power=True)
    world.processes[1].paused = True
    world.restart(2)
    world.kill(2)
    world.processes[1].resume()
    assert (world.state.isr, world.state.doubts.crashed) == ([1], [2])
    change = AlterConfigsResource(2, "t", [AlterableConfig("min.insync.replicas", 0, "1")])
    assert not world.ask(OTHER, IncrementalAlterConfigsRequest([change]), 1).responses[0].error_code
    world.run(100)
    world.write(1)
    assert not world.state.doubts.crashed


def test_leader_that_cannot_commit_shows_what_was_committed_before_a_power_cut():
    world = World(min_insync_replicas=3, unclean_recovery_timeout_ms=1000)
    world.write(3)
    world.run(2500)
    for node_id in (1, 2, 3):
        world.processes[node_id].power_off(silent=True)
    world.restart(1, 2)
    assert world.run(1000 + 2 * SESSION_MS, lambda: world.state.leader in {1, 2})
    world.run(100)
    assert world.processes[world.state.leader].broker.replicas.get("t", 0).high_watermark == 3


def test_each_of_many_busy_logs_is_noted_within_a_second(monkeypatch):
    monkeypatch.setattr(manifest_writer, "AT_ONCE", 2)
    world = World((1, 2), partitions=21)
    for index in range(21):
        world.produce(1, "t", index, b"1")
    world.run(1000)
    found = [one.log.manifest_entry.note for one in world.processes[1].broker.replicas.of_topic("t")]
    assert {(note.synced_end, note.led_end) for note in found} == {(1, 1)}
