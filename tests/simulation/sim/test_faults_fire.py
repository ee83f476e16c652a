"""Tests the effect of each fault on a real broker and on clients, during the fault and after it."""

import socket
from collections import Counter

import pytest

from support.clusters.sim_lab import BROKER, Lab
from support.tiered.store_user import OneBroker
from tautolog.core.runtime.ports import StorageError
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import directories
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.consumer import Revoked, Trouble
from tautolog.sim.cluster import Cluster
from tautolog.sim.faults import FAULTS, Fault, apply
from tautolog.sim.process import State
from tautolog.sim.world import World

PRODUCER = "producer-1"
TESTED = set()


def covers(*kinds):
    TESTED.update(kinds)
    return lambda test: test


@pytest.fixture
def lab():
    return Lab()


def timed(lab, producer, value=b"x", limit_ms=60_000):
    began = lab.now_ms
    delivery = lab.sent(producer, value, limit_ms)
    return delivery, lab.now_ms - began


# network


@covers("latency")
def test_latency_delays_answers_until_the_fault_ends(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("latency", PRODUCER, BROKER, for_ms=5000, amount=300)
    delivery, took_ms = timed(lab, producer)
    assert (delivery.outcome, took_ms > 600) == ("ok", True)
    lab.run(6000)
    assert timed(lab, producer)[1] < 50


@covers("loss")
def test_packet_loss_causes_a_retransmission_delay(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("loss", PRODUCER, BROKER, for_ms=20_000, amount=500_000)
    took = [timed(lab, producer)[1] for _ in range(10)]
    assert max(took) >= 200
    assert lab.world.network.link(PRODUCER, BROKER).lost > 0
    lab.run(20_000)
    assert timed(lab, producer)[1] < 50


@covers("cut")
def test_partition_affects_only_its_two_machines(lab):
    producer, other = lab.producer(), lab.producer("producer-2")
    lab.sent(producer, b"warm up")
    lab.fault("cut", PRODUCER, BROKER, for_ms=3000)
    assert lab.sent(producer, b"held", limit_ms=2500) is None
    assert lab.sent(other, b"passes", limit_ms=500).outcome == "ok"
    lab.run(3000)
    assert [delivery.outcome for delivery in producer.node.take()] == ["ok"]


@covers("cut-one-way")
def test_one_way_partition_delivers_the_request_and_delays_the_answer(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("cut-one-way", BROKER, PRODUCER, for_ms=1500)
    assert lab.sent(producer, b"written", limit_ms=1000) is None
    assert lab.read_all() == [b"warm up", b"written"]
    lab.run(2000)
    assert [delivery.offset for delivery in producer.node.take()] == [1]


@covers("cut-off")
def test_isolation_affects_all_clients(lab):
    producers = [lab.producer(f"producer-{number}") for number in (1, 2)]
    lab.fault("cut-off", BROKER, for_ms=2000)
    assert [lab.sent(producer, b"x", limit_ms=800) for producer in producers] == [None, None]
    lab.run(5000)
    assert [producer.node.take()[0].outcome for producer in producers] == ["ok", "ok"]


@covers("clog")
def test_clogged_link_delays_data_without_loss(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("clog", PRODUCER, BROKER, for_ms=1500)
    delivery, took_ms = timed(lab, producer)
    assert (delivery.outcome, 1400 < took_ms < 1700) == ("ok", True)


@covers("stall")
def test_stall_holds_the_open_connections_but_not_new_ones(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("stall", PRODUCER, BROKER, for_ms=60_000, amount=9)
    delivery, took_ms = timed(lab, producer)
    assert (delivery.outcome, 2000 < took_ms < 5000) == ("ok", True)  # after its request timeout


@covers("slow-link")
def test_delay_of_a_slow_link_depends_on_the_size(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("slow-link", PRODUCER, BROKER, for_ms=60_000, amount=10_000)
    assert timed(lab, producer, b"." * 10_000)[1] > 1000
    assert timed(lab, producer, b".")[1] < 500


@covers("reset")
def test_clients_reconnect_after_a_reset(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    before = lab.world.network.between(PRODUCER, BROKER)
    lab.send(producer, b"under way")
    lab.fault("reset", PRODUCER, BROKER)
    lab.run(2000)
    after = lab.world.network.between(PRODUCER, BROKER)
    assert before
    assert not set(before) & set(after)
    assert [delivery.outcome for delivery in producer.node.take()] == ["ok"]
    assert lab.read_all() == [b"warm up", b"under way"]


# processes


@covers("kill")
@pytest.mark.parametrize("fsync", list(Fsync))
def test_killed_broker_keeps_its_disk(fsync):
    lab = Lab(fsync=fsync)
    producer = lab.producer()
    lab.sent(producer, b"kept")
    node = lab.broker.node
    lab.fault("kill", BROKER, for_ms=1000)
    assert (lab.broker.state, lab.broker.node) == (State.DOWN, None)
    delivery, took_ms = timed(lab, producer, b"after")
    assert lab.broker.node is not node
    assert (delivery.outcome, delivery.offset, took_ms > 900) == ("ok", 1, True)
    assert lab.read_all() == [b"kept", b"after"]


@pytest.mark.slow
@covers("power-off")
@pytest.mark.parametrize(("fsync", "kept"), [(Fsync.ALWAYS, True), (Fsync.NEVER, False)])
def test_synced_records_survive_a_power_cut(fsync, kept):
    lost = 0
    for seed in range(5):
        lab = Lab(fsync=fsync, seed=seed)
        producer = lab.producer()
        lab.sent(producer, b"acknowledged")
        lab.fault("power-off", BROKER, for_ms=500)
        lab.run(5000)
        lost += lab.read_all() != [b"acknowledged"]
    assert (lost == 0) is kept


@covers("power-off")
def test_power_cut_leaves_connections_half_open(lab):
    producer = lab.producer(request_timeout_ms=4000)
    lab.sent(producer, b"warm up")
    lab.fault("power-off", BROKER, for_ms=1000)
    lab.run(500)
    assert lab.world.network.between(PRODUCER, BROKER)  # the producer got no event
    lab.run(1000)
    assert lab.world.network.between(PRODUCER, BROKER)  # only the producer knows this connection now
    delivery, took_ms = timed(lab, producer)
    assert (delivery.outcome, took_ms < 1000) == ("ok", True)  # its next request got a reset


@covers("stop")
def test_graceful_stop_syncs_all_data(lab):
    producer = lab.producer()
    lab.sent(producer, b"kept")
    lab.fault("stop", BROKER, for_ms=500)
    assert lab.until(lambda: lab.broker.state is State.DOWN, 400)
    assert not lab.broker.disk.dirty
    lab.run(3000)
    assert lab.sent(producer, b"after").offset == 1
    assert lab.read_all() == [b"kept", b"after"]


@covers("pause")
def test_paused_broker_answers_after_the_pause(lab):
    producer = lab.producer(request_timeout_ms=10_000)
    lab.sent(producer, b"warm up")
    lab.fault("pause", BROKER, for_ms=3000)
    delivery, took_ms = timed(lab, producer)
    assert (delivery.outcome, 2900 < took_ms < 3200) == ("ok", True)


@covers("wipe")
def test_wiped_broker_restarts_without_data(lab):
    producer = lab.producer()
    lab.sent(producer, b"gone")
    lab.fault("wipe", BROKER, for_ms=100)
    lab.run(1000)
    assert "orders" not in lab.broker.node.image.topics


@covers("kill")
def test_client_can_crash_at_any_step(lab):
    for number in range(12):
        producer = lab.producer(f"producer-{number}")
        lab.send(producer, b"%d" % number)
        for _ in range(number):
            lab.world.scheduler.step()
        lab.fault("kill", producer.host, for_ms=60_000)
        assert producer.node is None
    lab.run(3000)
    values = lab.read_all()
    assert len(values) == len(set(values)) < 12


@covers("pause")
def test_paused_member_is_fenced_after_it_resumes():
    lab = Lab(1, {"group.min.session.timeout.ms": "1000"})
    options = {"group_id": "g", "session_timeout_ms": 1500, "heartbeat_interval_ms": 300}
    first, second = lab.consumer("member-1", **options), lab.consumer("member-2", **options)

    def poll_all():
        for member in (first, second):
            member.act(lambda now, member=member: member.node.poll(now))

    for member in (first, second):
        member.act(lambda now, member=member: member.node.subscribe(now, ["orders"]))
    lab.until(lambda: poll_all() or first.node.positions or second.node.positions)
    holder, other = (first, second) if first.node.positions else (second, first)
    lab.fault("pause", holder.host, for_ms=6000)
    assert lab.until(lambda: other.act(other.node.poll) or other.node.positions, 5500)
    assert holder.node.positions  # it still has its partitions
    holder.node.take_events()
    events = []
    lab.until(lambda: events.extend(holder.node.take_events()) or events, 9000)
    assert isinstance(events[0], Revoked)
    assert events[0].lost


# clocks


@covers("clock-drift")
def test_fast_clock_shortens_timeouts(lab):
    plain, fast = lab.producer("producer-1", linger_ms=1000), lab.producer("producer-2", linger_ms=1000)
    lab.fault("clock-drift", "producer-2", for_ms=60_000, amount=200_000)
    assert 1000 <= timed(lab, plain)[1] < 1100
    assert 830 <= timed(lab, fast)[1] < 930


@covers("clock-forward", "clock-back")
@pytest.mark.parametrize(("kind", "amount"), [("clock-forward", 90_000), ("clock-back", -90_000)])
def test_clock_step_changes_the_wall_clock_of_one_machine(lab, kind, amount):
    producer = lab.producer()
    lab.fault(kind, PRODUCER, amount=amount)
    lab.sent(producer, b"stamped")
    reader = lab.consumer()
    reader.act(lambda now: reader.node.assign(now, [("orders", 0)]))
    got = []
    lab.until(lambda: reader.act(lambda now: got.extend(reader.node.poll(now))) or got)
    assert abs(got[0].timestamp_ms - lab.broker.instant().wall_ms - amount) < 1000
    assert abs(producer.instant().monotonic_ms - lab.broker.instant().monotonic_ms) < 5


# disks


@covers("disk-slow")
def test_slow_disk_delays_answers_that_wait_for_a_sync(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    lab.fault("disk-slow", BROKER, for_ms=5000, amount=300)
    assert 300 <= timed(lab, producer)[1] < 700
    lab.run(5000)
    assert timed(lab, producer)[1] < 50


@covers("disk-stall")
def test_stalled_disk_delays_answers_until_it_continues(lab):
    producer = lab.producer(request_timeout_ms=9000)
    lab.sent(producer, b"warm up")
    lab.fault("disk-stall", BROKER, for_ms=4000)
    delivery, took_ms = timed(lab, producer)
    assert (delivery.outcome, 3900 < took_ms < 4300) == ("ok", True)


@covers("fill-disk")
def test_broker_continues_after_a_full_disk_without_a_restart(lab):
    producer = lab.producer(idempotent=False, retries=0)
    lab.sent(producer, b"warm up")
    lab.fault("fill-disk", BROKER, for_ms=3000, amount=10)
    refused = lab.sent(producer, b"no room")
    assert (refused.outcome, refused.reason) == ("fail", "KAFKA_STORAGE_ERROR")
    lab.run(3000)
    assert lab.sent(producer, b"room").offset == 1
    assert (lab.read_all(), lab.broker.runs) == ([b"warm up", b"room"], 1)


@covers("write-error")
def test_write_error_refuses_the_record_and_is_undone(lab):
    producer = lab.producer(idempotent=False, retries=0)
    lab.sent(producer, b"warm up")
    lab.fault("write-error", BROKER, for_ms=3000, amount=1)
    assert lab.sent(producer, b"refused").outcome == "fail"
    assert lab.sent(producer, b"next").offset == 1
    assert lab.read_all() == [b"warm up", b"next"]


@covers("coordinator-write-error")
def test_coordinator_write_error_refuses_commits_and_no_records(lab):
    producer = lab.producer()
    lab.sent(producer, b"warm up")
    coordinator = group_coordinator(lab)
    lab.fault("coordinator-write-error", BROKER, for_ms=1000, amount=100)
    lab.fault("read-error", BROKER, for_ms=0)  # its end must not end the other fault
    assert lab.sent(producer, b"passes").outcome == "ok"
    assert coordinator.journal.write("group", [(b"key", None)]) is ErrorCode.COORDINATOR_NOT_AVAILABLE
    lab.run(1000)
    assert coordinator.journal.write("group", [(b"key", None)]) is ErrorCode.NONE


def group_coordinator(lab):
    consumer = lab.consumer(group_id="group")
    consumer.act(consumer.node.subscribe, ["orders"])
    coordinator = lab.broker.node.groups
    for _ in range(100):
        consumer.act(consumer.node.poll)
        lab.run(50)
    return coordinator


@covers("reload")
def test_reload_builds_the_groups_again_in_the_same_process(lab):
    coordinator = group_coordinator(lab)
    before = coordinator.groups["group"]
    lab.fault("reload", BROKER)
    lab.run(10)
    assert (coordinator.groups["group"] is before, lab.broker.runs) == (False, 1)


@covers("read-error")
def test_read_error_delays_the_consumer(lab):
    producer = lab.producer()
    lab.sent(producer, b"there")
    lab.fault("kill", BROKER, for_ms=100)
    lab.run(2000)
    lab.fault("read-error", BROKER, for_ms=3000, amount=3)
    assert lab.read_all() == [b"there"]
    assert any("cannot be read" in text for _, _, text in lab.reports)


@covers("fail-sync")
def test_failed_sync_stops_the_broker_before_it_answers(lab):
    producer = lab.producer(idempotent=False, retries=0)
    lab.sent(producer, b"warm up")
    lab.fault("fail-sync", BROKER, for_ms=100)
    unknown = lab.sent(producer, b"never answered")
    assert unknown.outcome == "info"
    assert any("a sync failed" in text for _, _, text in lab.reports)
    assert lab.until(lambda: lab.broker.runs == 2 and lab.broker.state is State.RUNNING)
    assert lab.sent(producer, b"after").outcome == "ok"
    assert lab.read_all() in ([b"warm up", b"after"], [b"warm up", b"never answered", b"after"])


def sync_fails_with_a_pending_answer(lab, producer):
    lab.fault("fail-sync", BROKER, for_ms=100)
    assert lab.sent(producer, b"never answered").outcome == "info"


def sync_fails_at_a_graceful_stop(lab, producer):
    lab.send(producer, b"never answered")
    while not lab.broker.disk.dirty:
        lab.world.scheduler.step()
    lab.fault("fail-sync", BROKER, for_ms=100)
    lab.broker.stop()
    assert lab.until(producer.node.take)
    assert lab.until(lambda: lab.broker.state is State.DOWN)


@covers("fail-sync")
@pytest.mark.parametrize("sync_fails", [sync_fails_with_a_pending_answer, sync_fails_at_a_graceful_stop])
def test_restarted_broker_does_not_return_data_of_a_failed_sync(lab, sync_fails):
    producer = lab.producer(idempotent=False, retries=0)
    lab.sent(producer, b"warm up")
    sync_fails(lab, producer)
    assert (lab.broker.state, lab.broker.runs) == (State.DOWN, 1)
    lab.fault("kill", BROKER, for_ms=1)  # the broker is down already; the end of the fault starts it
    lab.run(2)
    assert (lab.broker.state, lab.broker.runs) == (State.RUNNING, 2)
    assert lab.sent(producer, b"after").outcome == "ok"
    lab.fault("power-off", BROKER, for_ms=50)
    lab.run(100)
    assert lab.broker.state is State.RUNNING
    assert lab.read_all() == [b"warm up", b"after"]


def check_that_no_damaged_batch_is_read(lab, good):
    values = lab.read_all(limit_ms=1000)
    assert set(values) <= set(good)
    return values


@covers("bit-rot")
def test_checksum_detects_bit_rot(lab):
    producer = lab.producer()
    lab.sent(producer, b"." * 4000)
    disk = lab.broker.disk
    lengths = [disk.size(f"{folder}{name}") for folder in disk.list("") for name in disk.list(folder[:-1])
               if name.endswith(".log") and folder < "orders"]  # fmt: skip
    lab.fault("bit-rot", BROKER, amount=sum(lengths) + 2000)
    assert check_that_no_damaged_batch_is_read(lab, [b"." * 4000]) == []
    assert any(isinstance(event, Trouble) and "checksum" in event.text for event in lab.troubles)


@covers("damaged-segment")
def test_old_batch_changes_and_is_not_served(lab):
    lab.sent(lab.producer(), b"." * 4000)
    lab.fault("stop", BROKER, for_ms=100)
    lab.run(3000)
    lab.fault("damaged-segment", BROKER, amount=600)
    lab.run(10)
    assert len(lab.broker.disk.unrepaired) == 1
    assert check_that_no_damaged_batch_is_read(lab, [b"." * 4000]) == []
    assert [problem.kind for problem in lab.broker.node.problems.now()] == ["damaged-segment"]


@covers("damaged-metadata")
def test_only_voter_with_damaged_metadata_does_not_start(lab):
    lab.run(5000)
    lab.fault("stop", BROKER, for_ms=1000)
    lab.run(500)
    lab.fault("damaged-metadata", BROKER, for_ms=10, amount=600)
    lab.run(2000)
    assert not lab.broker.is_serving
    assert any("--accept-data-loss" in text for _, _, text in lab.reports)


@covers("bit-rot-on-read")
def test_temporary_bit_rot_is_detected_and_read_again(lab):
    producer = lab.producer()
    lab.sent(producer, b"." * 4000)
    lab.fault("kill", BROKER, for_ms=100)
    lab.run(2000)
    lab.fault("bit-rot-on-read", BROKER, for_ms=3000, amount=1)
    values = lab.read_all()
    assert values == [b"." * 4000]


@covers("misdirected-write")
def test_misdirected_write_is_never_read_as_a_record(lab):
    producer = lab.producer()
    lab.sent(producer, b"first")
    lab.fault("misdirected-write", BROKER, for_ms=3000, amount=1)
    lab.sent(producer, b"second", limit_ms=2000)
    values = check_that_no_damaged_batch_is_read(lab, [b"first", b"second"])
    assert values != [b"first", b"second"]


@covers("truncate-error", "remove-error", "rename-error")
@pytest.mark.parametrize(("operation", "arguments"), [("truncate", [1]), ("remove", []), ("rename", ["new/b"])])
def test_error_of_one_operation_ends_with_the_fault(lab, operation, arguments):
    disk = lab.broker.disk
    disk.append("new/a", b"data")
    lab.fault(f"{operation}-error", BROKER, for_ms=10, amount=5)
    with pytest.raises(StorageError):
        getattr(disk, operation)("new/a", *arguments)
    lab.run(20)
    getattr(disk, operation)("new/a", *arguments)
    assert disk.size("new/a") < 4


@covers("log-read-error")
def test_read_error_meets_only_partitions_and_ends_after_its_amount(lab):
    disk = lab.broker.disk
    for path in ("new-0@id/a", "new/a"):
        disk.append(path, b"data")
    lab.fault("log-read-error", BROKER, for_ms=1000, amount=1)
    assert disk.read("new/a", 0, 4) == b"data"
    with pytest.raises(StorageError):
        disk.read("new-0@id/a", 0, 4)
    assert disk.read("new-0@id/a", 0, 4) == b"data"


@covers("remove-voter", "add-voter")
def test_change_of_the_voters_is_known_to_all_controllers():
    world = World(Seeded(1))
    cluster = Cluster(world, ["a", "b", "c"], {})
    cluster.start()
    assert world.now_ms < 60_000
    brokers = cluster.brokers
    apply(world, Fault(0, "remove-voter", ("b",)))
    world.run_for(2000)
    assert [broker.node.quorum.voters.ids for broker in brokers] == [[1, 3]] * 3
    apply(world, Fault(0, "add-voter", ("b",)))
    world.run_for(2000)
    assert [broker.node.quorum.voters.ids for broker in brokers] == [[1, 2, 3]] * 3


# data directories


def stored(lab):
    """The values in the segments on the disk of the broker."""
    machine = lab.world.machine(BROKER)
    data = b"".join(directories.read(machine, path) for path in directories.files(machine, "*@*/*.log"))
    return [value for value in (b"older", b"newer") if value in data]


def contents(lab):
    machine = lab.world.machine(BROKER)
    return {path: directories.read(machine, path) for path in directories.files(machine)}


@covers("clock-jump")
def test_clock_that_has_jumped_is_set_right_at_the_end(lab):
    process = lab.world.processes[BROKER]
    before = process.instant().wall_ms
    lab.fault("clock-jump", BROKER, for_ms=100, amount=-(10**9))
    assert process.instant().wall_ms == before - 10**9
    lab.run(200)
    assert process.instant().wall_ms == before + 200


@covers("copy-directory", "restore-directory")
def test_restored_directory_lacks_the_newer_records_and_the_machine_has_not_restarted(lab):
    producer, system = lab.producer(), lab.world.machine(BROKER).disk.system
    lab.sent(producer, b"older")
    lab.fault("copy-directory", BROKER)
    lab.sent(producer, b"newer")
    boot = system.boot_id()
    lab.fault("restore-directory", BROKER, for_ms=100)
    assert (stored(lab), system.boot_id(), lab.world.processes[BROKER].state) == ([b"older"], boot, State.DOWN)
    lab.run(200)
    assert lab.world.processes[BROKER].state is State.RUNNING


@covers("merge-directory")
def test_merged_directory_has_its_own_files_and_those_that_only_the_copy_has(lab):
    disk = lab.world.machine(BROKER).disk
    disk.append("older", b"file")
    lab.fault("copy-directory", BROKER)
    disk.remove("older")
    lab.sent(lab.producer(), b"newer")
    lab.fault("merge-directory", BROKER, for_ms=100)
    assert (stored(lab), disk.files()["older"]) == ([b"newer"], b"file")


@covers("unmounted-disk")
def test_unmounted_disk_returns_with_its_records(lab):
    disk = lab.world.machine(BROKER).disk
    lab.sent(lab.producer(), b"older")
    lab.fault("unmounted-disk", BROKER, for_ms=1000)
    lab.run(500)
    assert (stored(lab), disk.number, lab.world.processes[BROKER].is_serving) == ([], 2, True)
    lab.run(1000)
    assert (stored(lab), disk.number, lab.world.processes[BROKER].is_serving) == ([b"older"], 1, True)


@covers("missing-file", "missing-folder", "shortened-file", "damaged-file")
@pytest.mark.parametrize("kind", ["missing-file", "missing-folder", "shortened-file", "damaged-file"])
def test_fault_of_a_file_changes_only_its_choice(lab, kind):
    lab.sent(lab.producer(), b"older")
    before = contents(lab)
    lab.fault(kind, BROKER, for_ms=100, amount=1)
    after = contents(lab)
    changed = [path for path in before if before[path] != after.get(path)]
    assert len({path.partition("/")[0] for path in changed}) == 1
    assert len(changed) == 1 or kind == "missing-folder"
    assert (changed[0] in after) is not kind.startswith("missing")


@covers("moved-segments")
def test_moved_segments_return_without_the_derived_files(lab):
    producer, process = lab.producer(), lab.world.processes[BROKER]
    for value in (b"older", b"newer", b"last"):
        lab.sent(producer, value)
        log = next(partition.log for partition in process.node.replicas.partitions.values() if partition.log.segments)
        log.local.config = log.config._replace(segment_bytes=100)
    lab.fault("stop", BROKER, for_ms=300)
    lab.run(1000)
    lab.fault("moved-segments", BROKER, for_ms=1000, amount=0b10)
    assert not [path for path in contents(lab) if path.endswith(".snapshot") and "@" in path]
    lab.run(500)
    assert stored(lab) == [b"older"]
    lab.run(1000)
    assert (stored(lab), process.node.problems.now()) == ([b"older", b"newer"], [])


@covers("clone")
def test_clone_runs_with_the_same_node_id_until_the_end(lab):
    lab.sent(lab.producer(), b"older")
    lab.fault("clone", BROKER, for_ms=1000, amount=1)
    twin, original = lab.world.processes[f"{BROKER}-clone"], lab.world.processes[BROKER].node
    assert (twin.node.node_id, twin.node.quorum.directory_id) == (original.node_id, original.quorum.directory_id)
    lab.run(3000)
    assert twin.state is State.DOWN


@covers("dns-slow", "dns-down")
@pytest.mark.parametrize("kind", ["dns-slow", "dns-down"])
def test_two_slow_lookups_keep_other_names_waiting(lab, kind):
    lab.producer()
    loop, began_ms, ends = lab.world.processes[BROKER].loop, lab.now_ms, []

    async def look_up(host):
        try:
            await loop.getaddrinfo(host, 9092)
        except socket.gaierror as error:
            ends.append((host, round(lab.now_ms - began_ms, -2), error.errno))
        else:
            ends.append((host, round(lab.now_ms - began_ms, -2), None))

    lab.fault(kind, BROKER, for_ms=500, amount=1000)
    for host in (BROKER, PRODUCER, BROKER, PRODUCER, BROKER):
        loop.create_task(look_up(host))
    lab.run(1500)
    slow = BROKER, 1000, socket.EAI_AGAIN if kind == "dns-down" else None
    assert Counter(ends) == Counter([(PRODUCER, 0, None), slow, slow, (PRODUCER, 1000, None), (BROKER, 1000, None)])


@pytest.mark.parametrize("kind", ["dns-slow", "dns-down"])
@pytest.mark.parametrize("delay_ms", [1, 4000])
def test_failover_needs_no_dns(kind, delay_ms):
    with World(Seeded(1)) as world:
        cluster = Cluster(world, 3)
        cluster.start([])
        world.run_for(3000)
        dead, *others = sorted(cluster.brokers, key=lambda broker: broker.node.quorum.leader is None)
        for broker in cluster.brokers:
            apply(world, Fault(0, kind, (broker.host,), amount=delay_ms, lasting=True))
        dead.kill()
        node_id = cluster.brokers.index(dead) + 1
        world.run_for(2000)
        assert all(broker.node.image.brokers[node_id].fenced for broker in others)


STORE_FAULTS = {
    # kind: amount, the text of the failure, whether the object is stored by then, and whether it is stored later
    "store-down": (0, "refuses", False, False),
    "store-silent": (0, "no response", False, False),
    "store-slow": (20_000, "no response", False, True),
    "store-errors": (100, "refuses", False, False),
    "store-lost-answers": (100, "no response", True, True),
    "store-late-writes": (20_000, "has ended", False, True),
}


@covers(*STORE_FAULTS)
@pytest.mark.parametrize("kind", STORE_FAULTS)
def test_fault_of_the_store_fails_an_upload_until_it_ends(kind):
    amount, text, at_once, later = STORE_FAULTS[kind]
    with World(Seeded(1)) as world:
        broker = OneBroker(world)
        apply(world, Fault(0, kind, ("broker-1",), 1000, amount))
        assert text in broker.call("put", "key", b"", timeout_ms=100).text
        assert ("key" in world.store.data) is at_once
        world.run_for(20_000)
        assert ("key" in world.store.data) is later
        assert broker.call("put", "other", b"", timeout_ms=100) is None


def test_every_fault_is_tested():
    assert set(FAULTS) == TESTED
