"""Two of three nodes are restored and take writes, so two leaders write in one epoch. Then the third is recovered."""

import json
import re
from functools import partial

import pytest

from support.broker.stepper import WALL_MS
from support.clusters.missing_files import errors
from support.clusters.modelled_cluster import WITH_STORE, ModelledCluster
from support.sizes import seeds, size, sweep
from support.storage.logs import compact_some
from tautolog.client import health
from tautolog.client.admin import stopping
from tautolog.client.reading.own_problems import Reported
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.segment import MAX_OFFSET
from tautolog.core.partition.follower import fetcher
from tautolog.core.quorum import notes
from tautolog.core.repair import comparing, copies, lone_records
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.net.monitor.health import why_not_ready
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.records.control import ControlType
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim import requests

COMPACTED = {"log_cleanup_policy": "compact", "log_cleaner_enable": "false", "log_cleaner_min_cleanable_ratio": 0}


class Histories(ModelledCluster):
    def __init__(self, seed=1, **settings):
        self.requests_for_copies = 0
        self.slow_follower = None
        """Each fetch of this node takes a second to leave."""
        super().__init__(seed, **settings)

    def carry(self, sender, call):
        self.requests_for_copies += call.channel == copies.CHANNEL
        if call.channel == fetcher.CHANNEL and sender.node_id == self.slow_follower:
            sender.later(1000, partial(super().carry, sender, call))
        else:
            super().carry(sender, call)

    def kinds(self, node_id):
        return super().kinds(node_id) - {"removals-paused"}  # as after each recovery

    def write_all(self, *batches):
        """Each text is a batch of records `key=value` and tombstones `key=`. Equal texts give equal bytes."""
        for words in batches:
            pairs = [
                (key.encode(), value.encode() or None) for key, value in (word.split("=") for word in words.split())
            ]
            self.send_batch(build(pairs, timestamp=WALL_MS))
        self.run(600)

    def stop_all(self):
        for process in list(self.up.values()):
            process.stop()

    def start_only(self, *node_ids):
        for node_id in node_ids:
            self.processes[node_id].start()
        assert self.run(60_000, lambda: self.partition is not None and len(self.partition.isr) == len(self.up))

    def split(self, forgotten, restored):
        """Node 3 gets the batches `forgotten`, and the others get `restored` at the same offsets, in the same epoch."""
        self.write_all("a=0 b=0", "c=0")
        self.stop_all()
        backup = {node_id: self.processes[node_id].disk.directory() for node_id in (1, 2)}
        self.start_only(1, 2)
        self.start_only(3)
        self.write_all(*forgotten)
        epoch = self.partition.leader_epoch
        for _ in range(100):  # the order of the stops and starts can add an election
            self.stop_all()
            for node_id, directory in backup.items():
                self.processes[node_id].disk.exchange(directory)
            self.start_only(1, 2)
            if self.partition.leader_epoch == epoch:
                break
        self.write_all(*restored)
        assert self.partition.leader_epoch == epoch
        return self

    def recover(self, survivor=3):
        self.stop_all()
        process = self.processes[survivor]
        runtime = Runtime(process.disk, self.stream)
        runtime.now = self.instant()
        ClusterRecovery(runtime, survivor, process.directory_id, [], kept_data=True, restored=True).write()
        process.disk.close()
        for process in self.processes.values():
            process.start()
        assert self.run(60_000, lambda: self.partition is not None and all(map(self.has_log, self.processes)))
        return self

    def has_log(self, node_id):
        return self.processes[node_id].broker.replicas.get("t", 0) is not None

    def compact(self, node_id):
        self.roll(node_id)
        log = self.log(node_id)
        for _ in range(40):
            self.act(node_id, lambda broker: compact_some(log, broker.now))
            self.run(5)
        assert log.local.cleaned_to

    def words(self, node_id):
        log = self.log(node_id)
        return [_word(record) for record in log.reader.records(log.start_offset)]

    def table(self, node_id):
        """The last value of each key."""
        values = dict(word.split("=") for word in self.words(node_id))
        return {key: value for key, value in values.items() if value}

    def all_kinds(self):
        return set().union(*map(self.kinds, self.processes))

    def reported(self):
        """The problems of the running brokers, as a client gets them."""
        return [
            Reported(node_id, **problem)
            for node_id, process in self.up.items()
            for problem in json.loads(process.broker.problems.as_json())
        ]

    @property
    def passes_health(self):
        """Whether no broker reports a problem that fails `cluster health`."""
        return health.is_healthy(health.of_reported(self.reported()))

    def check_that_restarts_are_not_held_up(self):
        """Neither `ok-to-stop` nor a readiness probe depends on the comparison."""
        assert not [
            *stopping.of_certificates(self.reported(), self.up),
            *stopping.of_missing_files(self.reported(), self.up),
        ]
        assert not any(why_not_ready(process.broker) for process in self.up.values())

    def follow_advice(self, node_id):
        """Copy the partition as `replicas-may-differ` says."""
        (problem,) = (p for p in self.processes[node_id].broker.problems.now() if p.kind == "replicas-may-differ")
        folder = re.search(r"move the folder (\S+) out of its data directory", problem.advice)[1]
        disk = self.processes[node_id].disk

        def move_folder():
            for name in disk.list(folder):
                disk.remove(f"{folder}/{name}")
            disk.remove(folder)
            disk.sync_all()

        self.restart(node_id, meanwhile=move_folder)
        self.run(2 * comparing.MAX_PAUSE_MS)

    def set_aside(self, node_id):
        disk = self.processes[node_id].disk
        stored = (found for entry in aside.entries(disk) for found in aside.batches(disk, entry))
        return [_word(record) for batch, chunk in stored for record in batch_records(chunk, batch)]

    def check_agreement(self, written):
        """All replicas have the same records, and health names each other one as set aside."""
        self.run(5000)
        assert len(self.partition.isr) == 3
        assert self.words(1) == self.words(2) == self.words(3)
        kept = {word for node_id in self.processes for word in (*self.words(node_id), *self.set_aside(node_id))}
        assert kept >= {word for words in written for word in words.split()}
        assert set().union(*map(self.kinds, self.processes)) == {"records-set-aside"}


def _word(record):
    return f"{record.key.decode()}={(record.value or b'').decode()}"


SAME = [f"s={number}" for number in range(6)]
SPLITS = {
    "same length": (["d=1", "e=1"], ["d=2", "e=2"]),
    "restored log is longer": (["d=1"], ["d=2", "e=2"]),
    "restored log is shorter": (["d=1", "e=1"], ["d=2"]),
    "other borders": (["d=1", "e=1"], ["d=2 e=2 f=2"]),
    "one batch amid equal ones": ([*SAME, "d=1", *SAME], [*SAME, "d=2", *SAME]),
}


@pytest.mark.parametrize("seed", seeds(1, 20))
@pytest.mark.parametrize("split", SPLITS)
def test_replicas_agree_again_and_the_losing_records_are_set_aside(split, seed, monkeypatch):
    monkeypatch.setattr(comparing, "MOST_BYTES", 200)
    forgotten, restored = SPLITS[split]
    world = Histories(seed).split(forgotten, restored).recover()
    world.write_all("n=1")
    world.check_agreement([*forgotten, *restored, "n=1"])
    assert world.words(1)[:3] + world.words(1)[-1:] == ["a=0", "b=0", "c=0", "n=1"]
    assert not any("c=0" in world.set_aside(node_id) for node_id in world.processes)


@pytest.mark.parametrize("compacted", [(1, 2), (3,), (1, 2, 3)], ids=str)
def test_difference_is_found_in_what_compaction_has_left(compacted):
    world = Histories(**COMPACTED).split(["x=0 d=1", "x=1"], ["x=0 d=2", "x=1"])
    world.holds_repairs = True
    world.recover().write_all("n=1")
    for node_id in compacted:
        world.compact(node_id)
    world.holds_repairs = False
    world.run(20_000)
    assert len({next(word for word in world.words(node_id) if word[0] == "d") for node_id in world.processes}) == 1
    assert {"d=1", "d=2"} <= {*world.words(1), *world.set_aside(1), *world.set_aside(3)}
    assert errors(world)


HIDDEN = {
    "a key": (["gone=1"], ["x=0", "x=1"]),
    "a key amid others": (["x=0", "gone=1", "x=1"], ["x=0", "x=7", "x=1"]),
    "a later value": (["x=0", "a=1", "x=1"], ["x=0", "x=7", "x=1"]),
    "a tombstone": (["x=0", "a=", "x=1"], ["x=0", "x=7", "x=1"]),
    "a part of a batch": (["x=0 gone=1 y=0", "x=1"], ["x=0 x=7 y=0", "x=1"]),
}


@sweep(each=["hidden", "leader", "max_keys"])
@pytest.mark.parametrize("max_keys", [1, lone_records.MAX_KEYS])
@pytest.mark.parametrize("leader", [1, 3])
@pytest.mark.parametrize("hidden", HIDDEN)
def test_difference_is_found_although_one_replica_has_compacted_its_record_away(hidden, leader, max_keys, monkeypatch):
    monkeypatch.setattr(comparing, "MOST_BYTES", 200)
    monkeypatch.setattr(lone_records, "MAX_KEYS", max_keys)
    world = Histories(**COMPACTED).split(*HIDDEN[hidden])
    world.holds_repairs = True
    world.recover().elect(leader)
    world.write_all("n=1")
    world.compact(1)
    world.compact(2)
    wanted = world.table(leader)
    assert world.table(1) != world.table(3)
    words = {node_id: world.words(node_id) for node_id in world.processes}
    world.holds_repairs = False
    world.run(30_000)
    assert [world.table(node_id) for node_id in world.processes] == [wanted] * 3
    assert world.all_kinds() == {"records-set-aside"}
    for node_id in world.processes:
        assert {*world.words(node_id), *world.set_aside(node_id)} >= set(words[node_id])


def test_progress_of_the_last_release_does_not_count_for_a_compacted_log():
    world = Histories(**COMPACTED).split(*HIDDEN["a key"])
    world.holds_repairs = True
    world.recover().elect(1)
    world.compact(1)
    progress = json.dumps([world.partition.remote.unknown_below_epoch, {"1": MAX_OFFSET}])
    notes.save(world.processes[3].disk, comparing.PROGRESS_FILE, progress, world.log(3).folder)
    world.holds_repairs = False
    world.run(30_000)
    assert "gone" not in world.table(3)


def test_record_that_is_compacted_with_its_explanation_during_the_comparison_is_no_difference(monkeypatch):
    monkeypatch.setattr(comparing, "MOST_BYTES", 1)
    world = Histories(**COMPACTED)
    world.write_all("a=0", "k=0", "b=0", "k=1", "c=0")
    world.holds_repairs = True
    world.recover().elect(1)
    world.compact(1)
    explaining = lone_records.LoneRecords.explaining

    def pausing(lone, piece):
        world.holds_repairs = True
        monkeypatch.setattr(lone_records.LoneRecords, "explaining", explaining)
        return explaining(lone, piece)

    monkeypatch.setattr(lone_records.LoneRecords, "explaining", pausing)
    world.holds_repairs = False
    assert world.run(30_000, lambda: world.holds_repairs)
    world.write_all("k=2")
    for node_id in world.processes:
        world.compact(node_id)
    world.holds_repairs = False
    world.run(30_000)
    assert not world.all_kinds()


def test_health_says_how_to_copy_records_that_the_leader_has_left_to_the_store():
    world = Histories(**WITH_STORE).split(["d=1"], ["d=2"])
    world.holds_repairs = True
    world.recover().elect(1)
    world.roll(1, 2)
    world.write_all("n=1")
    world.upload()
    assert world.run(60_000, lambda: world.partition.remote.end_offset == 4)
    world.upload(enabled=False)
    for node_id in (1, 2):
        world.act(node_id, lambda _, node_id=node_id: world.log(node_id).retention.delete_before(4))
    world.holds_repairs = False
    world.run(20_000)
    assert "d=1" in world.words(3)
    assert world.all_kinds() == world.kinds(3) == {"replicas-may-differ"}
    world.restart(3)
    assert world.run(20_000, lambda: world.kinds(3) == {"replicas-may-differ"})
    assert not world.passes_health
    world.follow_advice(3)
    assert (world.words(3), len(world.partition.isr), world.all_kinds()) == (["n=1"], 3, set())


def with_lone_record_and_no_compaction():
    """Node 1 leads, and only node 3 has the key `gone`."""
    world = Histories(**COMPACTED).split(*HIDDEN["a key"])
    world.holds_repairs = True
    world.recover().elect(1)
    world.compact(1)
    world.compact(2)
    world.ask(1, requests.alter_configs("t", {"cleanup.policy": "delete"}), 1)
    world.run(1000)
    world.holds_repairs = False
    world.run(20_000)
    assert "gone" in world.table(3)
    return world


def test_health_fails_until_a_record_that_one_replica_lacks_without_compaction_is_copied():
    world = with_lone_record_and_no_compaction()
    assert world.all_kinds() == world.kinds(3) == {"replicas-may-differ"}
    assert not world.passes_health
    world.check_that_restarts_are_not_held_up()
    world.follow_advice(3)
    assert (world.words(3), len(world.partition.isr), world.all_kinds()) == (world.words(1), 3, set())
    assert world.passes_health


def test_advice_ends_the_doubts_of_all_replicas_after_the_one_with_a_lone_record_has_become_the_leader():
    world = with_lone_record_and_no_compaction()
    world.elect(3)
    world.run(20_000)
    advice = {report.node_id: report.advice for report in world.reported() if report.kind == "replicas-may-differ"}
    assert [advice[node_id].startswith("First copy it on each follower") for node_id in (1, 2, 3)] == [
        False,
        False,
        True,
    ]
    for node_id in (1, 2, 3):
        world.follow_advice(node_id)
    for node_id in world.processes:
        world.elect(node_id)
        world.run(1000)
        assert world.passes_health
        assert "gone" in world.table(node_id)


def test_doubt_outlasts_an_earlier_agreement_with_a_replica_that_was_copied_since():
    world = with_lone_record_and_no_compaction()
    world.elect(3)
    world.run(20_000)
    world.follow_advice(1)
    world.restart(1)  # it now stores that it agrees with node 3
    world.run(5000)
    world.elect(2)
    world.follow_advice(3)
    world.restart(2)
    world.elect(3)
    world.run(20_000)
    assert ["gone" in world.table(node_id) for node_id in (1, 2, 3)] == [True, False, False]
    assert world.kinds(1) == {"replicas-may-differ"}
    world.follow_advice(1)
    world.follow_advice(3)
    assert world.passes_health


@pytest.mark.parametrize("max_keys", [1, lone_records.MAX_KEYS])
def test_replicas_that_differ_only_by_their_compaction_raise_no_alarm(max_keys, monkeypatch):
    monkeypatch.setattr(lone_records, "MAX_KEYS", max_keys)
    world = Histories(**COMPACTED)
    world.transaction(ControlType.ABORT)
    world.transaction(ControlType.COMMIT)
    world.write((b"k", b"old"), (b"gone", b"old"), (b"stays", b"old"))
    world.write((b"k", b"new"), (b"gone", None))
    world.run(1000)
    world.compact(world.first)
    world.write_all("stays=new")
    world.compact(world.second)
    assert len({world.stored(node_id) for node_id in world.processes}) == 3
    world.recover()
    for node_id in world.processes:
        world.elect(node_id)
        world.run(comparing.MAX_PAUSE_MS)
        assert not set().union(*map(world.kinds, world.processes))
    assert world.requests_for_copies


@pytest.mark.parametrize("how", ["deleted", "tiered"])
def test_replicas_that_begin_at_other_offsets_are_compared_where_both_have_records(how):
    world = Histories(**WITH_STORE)
    world.write_all("old=0", "old=1")
    world.roll(*world.processes)
    if how == "tiered":
        world.upload()
        assert world.run(60_000, lambda: world.partition.remote.end_offset == 2)
        world.upload(enabled=False)
        world.act(3, lambda _: world.log(3).retention.delete_before(2))
    else:
        world.delete_before(1)
    world.split(["d=1"], ["d=2"]).recover().run(5000)
    assert world.words(1)[-4:] == world.words(2)[-4:] == world.words(3)[-4:]
    assert {"d=1", "d=2"} == {world.words(1)[-1], *world.set_aside(1), *world.set_aside(3)}


def test_uncommitted_tail_of_a_former_leader_is_no_difference():
    world = Histories()
    world.write_all("a=0")
    world.write_all("b=0")
    deposed = world.partition
    world.separate(deposed.node_id)
    world.act(deposed.node_id, lambda broker: deposed.append(bytearray(build([(b"c", b"1")], timestamp=0)), broker.now))
    assert world.run(30_000, lambda: world.partition not in {None, deposed})
    world.write_all("c=2")
    world.stop_all()
    world.cut.clear()
    world.slow_follower = deposed.node_id  # so its comparison comes before its truncation
    world.recover(next(node_id for node_id in world.processes if node_id != deposed.node_id))
    assert world.run(30_000, lambda: not errors(world))
    assert [world.words(node_id) for node_id in world.processes] == [["a=0", "b=0", "c=2"]] * 3
    assert not world.said("has other records")


def test_all_records_are_compared_once_for_each_leader_and_never_without_a_recovery(monkeypatch):
    monkeypatch.setattr(comparing, "MOST_BYTES", 1)
    world = Histories()
    world.write_all(*["a=0"] * 30)
    world.restart(world.second)
    world.run(1000)
    assert world.requests_for_copies == 0
    world.recover().run(1000)
    assert world.requests_for_copies >= 2 * 30
    world.requests_for_copies = 0
    world.restart(next(node_id for node_id in world.processes if node_id != world.partition.node_id))
    world.run(1000)
    assert world.requests_for_copies == 1  # the sample


@pytest.mark.parametrize("seed", seeds(2, 20))
def test_health_passes_at_no_step_between_the_recovery_and_the_end_of_a_difference(seed, monkeypatch):
    """The ISR must not be the only evidence, because `cluster health` reads it again after the brokers' problems."""
    monkeypatch.setattr(comparing, "MOST_BYTES", 1)
    world = Histories(seed).split(*SPLITS["one batch amid equal ones"])
    world.stop_all()
    verdicts = set()

    def check_health(_):
        if len(world.up) == 3 and not any(why_not_ready(process.broker) for process in world.up.values()):
            verdicts.add(world.passes_health)

    world.on_step = check_health
    world.recover().run(5000)
    assert verdicts == {False}
    assert world.all_kinds() == {"records-set-aside"}


def test_health_is_unknown_until_the_comparison_has_ended():
    world = Histories()
    world.write_all("a=0")
    world.holds_repairs = True
    world.recover()
    assert not world.run(2 * comparing.MAX_PAUSE_MS, lambda: world.passes_health)
    assert world.all_kinds() == {"replicas-not-compared"}
    assert {report.severity for report in world.reported()} == {health.Severity.UNKNOWN, health.Severity.WARNING}
    world.check_that_restarts_are_not_held_up()
    world.holds_repairs = False
    assert world.run(2 * comparing.MAX_PAUSE_MS, lambda: world.passes_health)


def test_no_step_of_a_cluster_without_a_recovery_waits_for_a_comparison():
    world = Histories()
    world.write_all("a=0")
    kinds = set()
    world.on_step = lambda _: kinds.update(report.kind for report in world.reported())
    for node_id in world.processes:
        world.restart(node_id)
        world.elect(node_id)
    assert "replicas-not-compared" not in kinds


def with_undiscovered_difference(seed=1):
    """Node 1 leads, all are in sync and have a new record, and node 3 has not compared its log yet."""
    world = Histories(seed).split(["d=1"], ["d=2"])
    world.holds_repairs = True
    world.recover().elect(1)
    world.write_all("n=1")
    assert world.run(5000, lambda: len(world.partition.isr) == 3)
    world.holds_repairs = False
    return world


def test_health_says_which_of_the_records_that_are_set_aside_must_not_be_sent_again():
    world = with_undiscovered_difference()
    world.run(20_000)
    assert world.set_aside(3) == ["d=1", "n=1"]
    assert "only those that the topic lacks; it has all from offset 4 on" in " ".join(world.problems(3))


def test_health_says_that_the_leader_may_have_older_records_that_are_set_aside_too():
    world = Histories(**COMPACTED).split(*HIDDEN["a key"])
    world.holds_repairs = True
    world.recover().elect(1)
    world.compact(1)
    world.holds_repairs = False
    world.run(30_000)
    assert world.set_aside(3) == ["gone=1", "x=1"]
    assert "x=1" in world.words(1)
    assert "it may have some of these records too, so send again only those that the topic lacks" in " ".join(
        world.problems(3)
    )


def test_health_fails_and_nothing_is_truncated_while_the_records_cannot_be_set_aside(monkeypatch):
    world = with_undiscovered_difference()

    def refusing(*_):
        raise StorageError("No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(aside, "describe", refusing)
        assert world.run(20_000, lambda: "replicas-differ" in world.kinds(3))
        assert not world.run(20_000, lambda: "replicas-differ" not in world.kinds(3))
        assert "d=1" in world.words(3)
    world.run(5000)
    world.check_agreement(["d=1", "d=2", "n=1"])


@sweep(each=["fault"])
@pytest.mark.parametrize("fault", ["leader is killed", "follower loses power"])
@pytest.mark.parametrize("steps", size(range(0, 16, 3), range(20)))
def test_fault_while_an_in_sync_replica_gives_up_its_records_loses_no_newer_one(fault, steps):
    world = with_undiscovered_difference()
    assert world.run(20_000, lambda: "replicas-differ" in world.kinds(3))
    world.slow_follower = 3
    world.run(steps)
    if fault == "leader is killed":
        world.processes[1].kill()
        victim = 1
    else:
        world.processes[3].power_off()
        victim = 3
    world.write_all("n=2")
    world.slow_follower = None
    world.start_only(victim)
    world.check_agreement(["d=1", "d=2"])
    assert world.words(3)[-2:] == ["n=1", "n=2"]


@sweep()
@pytest.mark.parametrize("steps", size(range(0, 16, 3), range(20)))
def test_replica_that_gives_up_its_records_does_not_lead_without_the_newer_ones(steps):
    world = with_undiscovered_difference()
    world.ask(1, requests.reassign("t", 0, [3, 1, 2]), 0)
    assert world.run(20_000, lambda: "replicas-differ" in world.kinds(3))
    world.slow_follower = 3
    replica, led_with = world.processes[3].broker.replicas.get("t", 0), set()
    world.on_step = lambda _: replica.leads and led_with.add(replica.log.end_offset)
    world.act(3, lambda broker: broker.metadata.repeat(replica.topic_id, 0))  # as for any change of the partition
    world.run(steps)
    assert not world.ask(3, ElectLeadersRequest(0, None), 2).replica_election_results[0].partition_result[0].error_code
    world.slow_follower = None
    world.run(1000)
    assert led_with <= {world.partition.log_end_offset}
    world.write_all("n=2")
    world.check_agreement(["d=1", "d=2"])
    assert world.words(3)[-2:] == ["n=1", "n=2"]
