"""Nodes of another founding, second processes with one id, and voters with older copies are refused before they do harm."""

import re
from pathlib import Path

import pytest

from support.clusters.sim_lab import Lab, files, kinds, restart_with
from support.sizes import matrix, sweep
from tautolog.core.broker import Broker
from tautolog.core.metadata import displaced, founding
from tautolog.core.metadata.records import ConfigRecord
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.protections import Protection
from tautolog.net.disk.directory import sync_folder
from tautolog.net.disk.system import missing_folders, write_file
from tautolog.net.monitor.health import why_not_ready
from tautolog.sim import directories
from tautolog.sim.disk import ROOT

pytestmark = pytest.mark.slow

LOGS = "*/*.log"


def foundings(lab):
    return {one.node.founding_id for one in lab.cluster.processes}


def create(lab, *names):
    for name in names:
        lab.admin("create_topic", name, 1, {})
    lab.run(1000)


# foundings


@sweep()
@pytest.mark.parametrize("discovery", [False, True])
@pytest.mark.parametrize("mounted", [1, 2])
def test_nodes_of_two_foundings_refuse_each_other(mounted, discovery):
    with Lab(3, discovery=discovery) as lab:
        lab.write(5)
        first = foundings(lab)
        disks = restart_with(dict.fromkeys(lab.brokers))
        assert lab.until(lab.is_healthy)
        create(lab, "made", "by", "clients")
        assert len(first | foundings(lab)) == 2
        real, other = lab.brokers[0], lab.brokers[2]
        restart_with({one: disks[one] for one in lab.brokers[:mounted]})
        lab.run(15_000)
        assert not any(b"clients" in content for content in files(real).values())
        assert not any(b"orders" in content for content in files(other).values())
        for one in real, other:
            assert "other-founding" in kinds(one)
            assert lab.said(one, "separately bootstrapped")
        restart_with({one: disks[one] for one in lab.brokers[mounted:]})
        assert lab.until(lab.is_healthy)
        assert (foundings(lab), len(lab.read_all())) == (first, 5)


@pytest.mark.parametrize("without", [[], [Protection.FOUNDING_IDENTITY]])
def test_node_of_another_founding_changes_no_file(without):
    with Lab(3, without=without) as lab:
        disks = restart_with(dict.fromkeys(lab.brokers))
        for _ in range(3):  # so that the second founding has a later epoch
            assert lab.until(lab.is_healthy)
            restart_with({lab.controller: lab.controller.disk.directory()})
        assert lab.until(lab.is_healthy)
        real = lab.brokers[0]
        directories.put(real.machine, disks[real])
        before = files(real, "*/*.log") | files(real, "*/quorum-state") | files(real, "*/broker-epoch")
        real.start()
        lab.run(10_000)
        assert (before.items() <= files(real).items()) == (not without)


def test_brokers_refuse_a_controller_that_has_started_without_its_disk():
    with Lab(2, controller="controller") as lab:
        lab.write(5)
        controller = lab.controller
        before = [files(one, LOGS) for one in lab.brokers]
        disk = restart_with({controller: None})
        lab.run(10_000)
        assert [files(one, LOGS) for one in lab.brokers] == before
        assert not controller.node.image.brokers
        assert all("other-founding" in kinds(one) for one in lab.cluster.processes)
        restart_with(disk)
        assert lab.until(lab.is_healthy)


def founded(lab):
    """Start a new cluster, and stop the time when its first controller has just drawn an id. Return both."""
    for one in lab.brokers:
        one.start()
    assert lab.world.run_for(10_000, lambda: lab.controller is not None)
    return lab.controller, founding.of(lab.controller.node.controller.image)


@pytest.mark.parametrize("delay_ms", [0, 1, 2, 5])
def test_power_cut_during_the_founding_needs_no_operator(delay_ms):
    with Lab(3, started=False) as lab:
        founded(lab)
        lab.run(delay_ms)
        for one in lab.brokers:
            one.machine.power_off()
            one.machine.power_on()
        assert lab.until(lab.is_healthy)
        assert len(foundings(lab) - {""}) == 1


def test_id_that_was_never_committed_does_not_count():
    with Lab(3, started=False) as lab:
        first, drawn = founded(lab)
        lab.world.isolate(first.host)
        others = [one for one in lab.brokers if one is not first]
        for other in others:
            other.machine.power_off()
        lab.run(100)
        first.machine.power_off()
        assert any(drawn.encode() in content for content in files(first, LOGS).values())
        for other in others:
            other.machine.power_on()
        lab.world.rejoin(first.host)
        assert lab.until(lambda: lab.controller is not None and lab.controller.is_serving)
        first.machine.power_on()
        assert lab.until(lab.is_healthy)
        assert len(foundings(lab)) == 1
        assert drawn not in foundings(lab)


@pytest.mark.quick("True")
@pytest.mark.parametrize("discovery", [False, True])
def test_careful_node_starts_with_an_empty_directory_only_on_purpose(discovery):
    def permit(process):
        system = process.disk.system
        for folder in missing_folders(system, str(ROOT)):
            system.mkdir(folder)
            sync_folder(Path(folder).parent, system)
        write_file(system, f"{ROOT}/new-node", b"")

    with Lab(3, {"log.dirs.refuse.empty": "true"}, started=False, discovery=discovery) as lab:
        for one in lab.brokers:
            permit(one)
            one.start()
        assert lab.until(lab.is_healthy)
        third = lab.brokers[2]
        assert not files(third, "new-node")
        restart_with({third: None})
        lab.run(5000)
        assert not files(third)
        assert lab.said(third, "mount its disk, or for a new node or a new disk, create the file")
        permit(third)
        assert lab.until(lab.is_healthy)


def of_an_older_release(monkeypatch, settings=()):
    """A cluster whose controller has written no id."""
    with monkeypatch.context() as patch:
        patch.setattr(founding, "record", lambda *_: ConfigRecord(displaced.RESOURCE, "nothing", "nothing", None))
        return Lab(3, settings)


def test_cluster_of_an_older_release_gets_an_id_in_a_rolling_restart(monkeypatch):
    with of_an_older_release(monkeypatch) as lab:
        assert foundings(lab) == {founding.OLDER}
        for one in lab.brokers:
            one.stop()
            one.start()
            lab.run(3000)
            assert lab.until(lab.is_healthy)
        (found,) = foundings(lab)
        assert found.startswith("upgraded-")
        assert not any(lab.said(one, "separately bootstrapped") for one in lab.brokers)


@pytest.mark.parametrize(("snapshot_bytes", "kind"), [(20 << 20, "metadata-conflict"), (1, "other-founding")])
def test_disk_of_an_older_release_does_not_join_a_second_founding(snapshot_bytes, kind, monkeypatch):
    settings = {"metadata.log.max.record.bytes.between.snapshots": str(snapshot_bytes)}
    with of_an_older_release(monkeypatch, settings) as lab:
        disks = restart_with(dict.fromkeys(lab.brokers))
        assert lab.until(lab.is_healthy)
        create(lab, *(f"of-clients-{number}" for number in range(10)))
        real = next(one for one in lab.brokers if one is not lab.controller)
        directories.put(real.machine, disks[real])
        directories.remove(real.machine, "*/committed*")
        real.start()
        lab.run(10_000)
        assert not any(b"clients" in content for content in files(real).values())
        assert kind in kinds(real)


def test_damaged_file_of_the_founding_is_written_again():
    with Lab(3) as lab:
        broker, path = lab.follower, "__cluster_metadata-0/founding"
        good = directories.read(broker.machine, path)
        directories.rewrite(broker.machine, path, b"??" + good[2:])
        broker.start()
        assert lab.until(lab.is_healthy)
        assert directories.read(broker.machine, path) == good


# two processes with one id


@sweep()
@pytest.mark.parametrize("copied", [0, 1])
@pytest.mark.parametrize(
    ("options", "index"), matrix([{}, {"discovery": True}, {"controller": "controller"}], [2, 0]), ids=str
)
def test_second_process_is_refused_and_does_not_take_over(copied, options, index):
    with Lab(3, **options) as lab:
        lab.write(5)
        first = lab.brokers[index]
        epoch = first.node.lifecycle.epoch
        lab.fault("clone", first.name, for_ms=40_000, amount=copied)
        second = lab.world.processes[f"{first.name}-clone"]
        lab.run(3000)
        assert first.node.lifecycle.epoch == epoch
        assert kinds(first) == kinds(second) == {"duplicate-node-id"}
        assert lab.said(first, f"has the same node.id as the process at {second.host}:9093")
        assert lab.said(second, f"the process at {first.host}:9093 had this node.id first")
        first.kill()
        lab.run(15_000)
        assert not second.is_serving
        first.start()
        assert lab.until(lambda: first.is_serving and kinds(first) == {"duplicate-node-id"}, 10_000)
        assert lab.until(lab.is_healthy)  # when the fault has stopped the second one
        assert len(lab.read_all()) == 5


@pytest.fixture
def clones_keep_their_address(monkeypatch):
    """A clone names the address of its original, as with `controller.quorum.voters` or copied advertised listeners."""

    def make(*arguments, node_endpoint, **options):
        host, port = node_endpoint
        return Broker(*arguments, node_endpoint=(host.removesuffix("-clone"), port), **options)

    monkeypatch.setattr("support.clusters.sim_lab.Broker", make)


@pytest.mark.usefixtures("clones_keep_their_address")
def test_advice_never_stops_the_original_of_a_clone():
    with Lab(3) as lab:
        first = lab.brokers[2]
        lab.fault("clone", first.name, for_ms=40_000, amount=1)
        second = lab.world.processes[f"{first.name}-clone"]
        lab.run(3000)
        (problem,) = first.node.problems.now()
        assert problem.kind == "duplicate-node-id"
        assert f"Stop the process that connects from {second.host}," in problem.advice
        assert f"at {first.host}:9093" not in problem.text + problem.advice


@pytest.mark.quick
@pytest.mark.usefixtures("clones_keep_their_address")
def test_clone_of_another_founding_is_not_taken_for_the_original():
    with Lab(3) as lab:
        first = lab.brokers[2]
        lab.fault("clone", first.name, for_ms=40_000, amount=1)
        second = lab.world.processes[f"{first.name}-clone"]
        assert lab.until(lambda: second.node is not None and second.node.founding_id, 1000)
        second.node.founding_id = "another"
        lab.run(3000)
        for broker in lab.brokers:
            (problem,) = (problem for problem in broker.node.problems.now() if problem.kind == "other-founding")
            assert f"rejects node 3 that connects from {second.host}," in problem.text


def test_without_the_protection_the_second_process_takes_over():
    with Lab(3, without=[Protection.ONE_NODE_FOR_EACH_ID]) as lab:
        lab.fault("clone", "broker-3", for_ms=40_000)
        lab.run(3000)
        lab.brokers[2].kill()
        assert lab.until(lambda: lab.world.processes["broker-3-clone"].is_serving, 15_000)


@pytest.mark.quick
def test_second_process_replaces_the_first_after_its_restart():
    with Lab(3) as lab:
        lab.fault("clone", "broker-3", for_ms=100_000)
        lab.run(3000)
        second = lab.world.processes["broker-3-clone"]
        lab.brokers[2].kill()
        second.kill()
        second.start()
        assert lab.until(lambda: second.is_serving and not kinds(second), 15_000)


# voters with older copies


def restore_two_voters(lab):
    """Give the voters 1 and 2 copies from before the topic `newer`."""
    copies = {one: one.disk.directory() for one in lab.brokers[:2]}
    create(lab, "newer")
    restart_with(copies)


@pytest.mark.parametrize("seed", range(4))
def test_running_voter_with_the_newest_metadata_leads_the_restored_ones(seed):
    with Lab(3, seed=seed) as lab:
        restore_two_voters(lab)
        assert lab.until(lambda: all(one.is_serving and "newer" in one.node.image.topics for one in lab.brokers))


def give_up_metadata(process, adviser):
    """Do to `process` what the last step in the advice of `adviser` says."""
    advice = next(one.advice for one in adviser.node.problems.now() if one.kind == "metadata-conflict")
    folder = re.search(r"move only the folder (\S+) out", advice)
    directories.remove(process.machine, folder[1]) if folder else directories.put(process.machine, None)
    process.start()


@pytest.mark.quick("older-True")
@pytest.mark.parametrize(("kept", "discovery"), [("older", False), ("older", True), ("newer", False)])
def test_advice_for_a_conflict_keeps_the_records(kept, discovery):
    """One voter is restored, and another one is only behind. The third has the last copy of five records."""
    with Lab(3, configs={"min.insync.replicas": "2"}, discovery=discovery) as lab:
        first, second, third = lab.brokers
        lab.write(5)
        copy = first.disk.directory()
        second.kill()
        lab.write(5)
        third.kill()
        newest = restart_with({first: copy})
        second.start()
        assert lab.until(lambda: first.is_serving and second.is_serving, 30_000)
        third.start()
        assert lab.until(lambda: third.node and "metadata-conflict" in kinds(third))
        if kept == "newer":
            restart_with(newest)
            lab.run(5000)
        give_up_metadata(second if kept == "newer" else third, third)
        assert lab.until(lab.is_healthy, 30_000)
        assert len(lab.read_all()) == 10


@sweep(each=["advice"])
@pytest.mark.parametrize("advice", ["newest disks", "no metadata"])
@pytest.mark.parametrize("snapshot_bytes", [20 << 20, 1])
def test_voter_keeps_committed_metadata_that_a_restored_majority_lacks(advice, snapshot_bytes):
    with Lab(3, {"metadata.log.max.record.bytes.between.snapshots": str(snapshot_bytes)}) as lab:
        copies = {one: one.disk.directory() for one in lab.brokers[:2]}
        create(lab, *(f"newer-{number}" for number in range(20)))
        third = lab.brokers[2]
        third.kill()
        newest = restart_with(copies)
        assert lab.until(lambda: lab.brokers[0].is_serving)
        before = files(third, LOGS) | files(third, "*.checkpoint")
        third.start()
        lab.run(10_000)
        assert files(third, LOGS) | files(third, "*.checkpoint") == before
        for one in lab.brokers:
            assert "metadata-conflict" in kinds(one)
            assert lab.said(one, "lacks metadata from offset")
            assert not one.node.clock.may_expire
        restart_with(newest) if advice == "newest disks" else give_up_metadata(third, third)
        assert lab.until(lambda: not any("metadata-conflict" in kinds(one) for one in lab.brokers if one.node))
        assert lab.until(lab.cluster.is_ready)
        assert ("newer-19" in third.node.image.topics) == (advice == "newest disks")


@pytest.mark.parametrize("snapshot_bytes", [20 << 20, 1])
@pytest.mark.parametrize("new_epoch", [False, True])
def test_restored_majority_is_refused_also_when_its_log_has_become_longer(new_epoch, snapshot_bytes, monkeypatch):
    """With `new_epoch`, both sides have an epoch with the same number, and other records in it."""
    monkeypatch.setattr(NodeLimits, "metadata_segment_bytes", 200)  # so that a snapshot replaces records
    with Lab(3, {"metadata.log.max.record.bytes.between.snapshots": str(snapshot_bytes)}) as lab:
        copies = {one: one.disk.directory() for one in lab.brokers[:2]}
        third = lab.brokers[2]
        restart_with({one: one.disk.directory() for one in lab.brokers if new_epoch})
        assert lab.until(lab.is_healthy)
        create(lab, "newer")
        epoch, end_offset = third.node.quorum.committed.position
        third.kill()
        restart_with(copies)
        assert lab.until(lambda: lab.brokers[0].is_serving)
        for number in range(end_offset):
            lab.admin("alter_config", "orders", {"retention.bytes": str(10**9 + number)})
        assert lab.controller.node.quorum.epoch == epoch + (not new_epoch)
        before = files(third, LOGS)
        third.start()
        lab.run(5000)
        assert (kinds(third), files(third, LOGS)) == ({"metadata-conflict"}, before)


@pytest.mark.parametrize("longer", ["own log", "log of the others"])
def test_registration_with_a_restored_majority_opens_no_partition_and_is_repeated(longer, monkeypatch):
    """The answer to the registration comes before the fetch that shows the conflict. Its offset is one of another history."""
    with Lab(3, {"metadata.log.max.record.bytes.between.snapshots": "1"}) as lab:
        copies = {one: one.disk.directory() for one in lab.brokers[:2]}
        third = lab.brokers[2]
        create(lab, *(f"newer-{number}" for number in range(20 if longer == "own log" else 1)))
        third.kill()
        newest = restart_with(copies)
        assert lab.until(lambda: lab.brokers[0].is_serving)
        create(lab, *(f"other-{number}" for number in range(1 if longer == "own log" else 40)))
        with monkeypatch.context() as patch:
            patch.setattr(Quorum, "refuse_leader", lambda *_: None)
            third.start()
            assert lab.until(lambda: third.node and third.node.lifecycle.epoch >= 0)
        lab.run(3000)
        assert (third.node.lifecycle.epoch < third.node.metadata.end_offset) == (longer == "own log")
        assert (kinds(third), third.is_serving, third.node.metadata.loaded) == ({"metadata-conflict"}, False, False)
        restart_with(newest)
        assert lab.until(lambda: third.is_serving and lab.is_healthy(), 30_000)


@pytest.mark.quick
def test_running_broker_keeps_its_topics_when_its_only_controller_is_restored():
    with Lab(2, controller="controller") as lab:
        controller = lab.controller
        copy = controller.disk.directory()
        create(lab, "newer")
        newest = restart_with({controller: copy})
        lab.run(10_000)
        for one in lab.brokers:
            assert kinds(one) == {"metadata-conflict"}
            assert one.node.replicas.get("newer", 0)
            assert "does not follow the controller" in why_not_ready(one.node)
        restart_with(newest)
        assert lab.until(lab.is_healthy)


def test_restored_voters_say_why_they_elect_nobody():
    with Lab(3) as lab:
        third = lab.brokers[2]
        third.node.quorum.start_election = lambda: None
        restore_two_voters(lab)
        lab.run(10_000)
        assert lab.controller is None
        assert lab.said(lab.brokers[0], "it lacks committed metadata of the node at broker-3:9093")
        assert kinds(third) == {"metadata-conflict"}
        give_up_metadata(third, lab.brokers[0])
        assert lab.until(lab.cluster.is_ready)


def test_node_says_that_committed_metadata_is_missing_from_its_files():
    with Lab(1) as lab:
        (only,) = lab.brokers
        lab.write(1)
        only.kill()
        only.start()
        assert lab.until(lab.is_healthy)
        assert not lab.said(only, "has lost")
        directories.remove(only.machine, LOGS)
        only.start()
        assert lab.until(lambda: lab.said(only, "has lost its metadata log from offset 0"), 5000)


def test_controller_warns_of_an_older_copy_with_an_only_replica():
    with Lab(3, {"default.replication.factor": "1"}) as lab:
        owner = lab.leader
        copy = owner.disk.directory()
        restart_with({owner: copy})
        assert lab.until(lambda: owner.is_serving and lab.is_healthy())
        lab.write(1)
        assert not any(lab.said(one, "older copy") for one in lab.brokers)
        restart_with({owner: copy})
        assert lab.until(lambda: any(lab.said(one, "older copy, orders-0 ") for one in lab.brokers), 20_000)
