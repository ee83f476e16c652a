"""A replica that has compacted differently repairs a log, and no deleted key or aborted record returns."""

import random

import pytest

from support.clusters.damaged_cluster import DamagedCluster
from support.sizes import seeds
from support.storage.logs import compact_some
from tautolog.core.repair.copies import RepairSource
from tautolog.core.repair.repairs import Repairs
from tautolog.protocol.records.control import ControlType, EndMarker
from tautolog.protocol.records.record import batch_records

pytestmark = pytest.mark.slow

COMPACTED = {
    "log_cleanup_policy": "compact",
    "log_cleaner_enable": "false",  # each test says who cleans
    "log_cleaner_delete_retention_ms": 0,
    "log_cleaner_min_cleanable_ratio": 0,
    "brokers": 2,
}


def clean(world, node_id):
    """Write one more batch, and let one replica clean all before it."""
    world.write((b"filler", b""))
    world.run(520)
    world.roll(node_id)
    for _ in range(2):
        world.act(node_id, lambda broker: compact_some(world.log(node_id), broker.now))
        while world.log(node_id).compaction.awaits_sync:
            world.run(5)
            world.act(node_id, lambda broker: compact_some(world.log(node_id), broker.now))


def table(world, node_id):
    """What a consumer of committed records builds. Each transaction in the log must have its marker."""
    log, values, unmarked = world.log(node_id), {}, set()
    for batch, chunk in log.reader.batches(0):
        if batch.is_control:
            unmarked.discard(batch.producer_id)
            continue
        if batch.is_transactional:
            unmarked.add(batch.producer_id)
        if not log.producers.was_aborted(batch):
            values |= {
                bytes(record.key): record.value and bytes(record.value) for record in batch_records(chunk, batch)
            }
    assert not unmarked
    return {key: value for key, value in values.items() if value}


def destroy(world, node_id, offset):
    path, position, size = world.place(node_id, offset)
    world.put(node_id, path, position, bytes(size))
    world.act(node_id, lambda _: world.log(node_id).integrity.suspect(offset))
    assert world.run(100, lambda: world.problems(node_id))


def repaired(world, node_id):
    return world.run(5000, lambda: not world.problems(node_id) and not world.log(node_id).repair.in_progress)


def test_damaged_tombstone_that_the_other_replica_has_removed():
    world = DamagedCluster(**COMPACTED)
    world.write((b"a", b"old"), (b"b", b"stays"))
    world.roll(world.first)
    tombstone = world.write((b"a", None))
    for _ in range(3):
        clean(world, world.second)
    assert next(world.log(world.second).reader.records(1 + 1)).offset > tombstone
    destroy(world, world.first, tombstone)
    assert repaired(world, world.first)
    assert table(world, world.first) == {b"b": b"stays"}


def test_other_replica_has_a_value_whose_tombstone_is_gone_here():
    world = DamagedCluster(**COMPACTED)
    world.write((b"a", b"old"), (b"b", b"stays"))
    world.write((b"a", None))
    world.write((b"c", b"later"))
    world.write((b"d", b"last"))
    for _ in range(3):
        clean(world, world.first)
    world.write((b"a2", b"x"))
    destroy(world, world.first, 0)
    assert repaired(world, world.first)
    assert table(world, world.first) == {b"b": b"stays", b"c": b"later", b"d": b"last", b"a2": b"x"}


def test_equal_size_does_not_prove_that_a_cleaned_batch_is_the_same():
    world = DamagedCluster(**COMPACTED)
    # The cleaner removes 17 bytes, and the delete horizon makes each of the 17 other records one byte longer.
    others = {b"%d" % number: b"stays" for number in range(17)}
    world.write((b"a", b"1"), (b"b", None), *others.items())
    world.write((b"c", b"later"))
    world.write((b"a", None))
    for _ in range(3):
        clean(world, world.first)
    assert world.place(world.first, 0)[2] == world.place(world.second, 0)[2]
    destroy(world, world.first, 0)
    assert repaired(world, world.first)
    assert table(world, world.first) == others | {b"c": b"later"}


def test_batch_with_another_delete_horizon_is_not_written_in_place():
    world = DamagedCluster(**COMPACTED | {"log_cleaner_delete_retention_ms": 86_400_000})
    world.write((b"a", None), (b"b", b"stays"))
    clean(world, world.first)
    clean(world, world.second)
    world.act(world.first, lambda _: world.log(world.first).compaction.clean_again_from(0))
    destroy(world, world.first, 0)
    assert repaired(world, world.first)
    assert not world.log(world.first).repair.overwritten_bytes
    assert table(world, world.first) == {b"b": b"stays"}


def test_cleaner_finds_damage_and_continues_after_the_repair():
    world = DamagedCluster(**COMPACTED | {"log_cleaner_enable": "true", "log_cleaner_backoff_ms": 1000})
    for value in (b"1", b"2", b"3"):
        world.write((b"a", value))
    world.flip(world.first, 0, 5)  # with its higher offset, the first value would replace the others
    world.roll(world.first)
    assert world.run(9000, lambda: world.log(world.first).local.cleaned_to == 3)
    assert world.said("a log is repaired")
    assert [record.value for record in world.log(world.first).reader.records(0)] == [b"3"]


def transaction(world, producer_id, pairs, end):
    """Append a transaction without a coordinator."""

    def append(broker):
        partition = broker.replicas.get("t", 0)
        partition.append_internal(pairs, broker.now, (producer_id, 0))
        partition.end_transaction(producer_id, 0, EndMarker(end, 0), broker.now, new_epoch=False, without=frozenset())

    world.act(world.leader("t", 0), append)
    world.run(20)


def test_committed_records_stay_if_their_marker_is_damaged_too():
    world = DamagedCluster(**COMPACTED)

    def act(action):
        world.act(world.leader("t", 0), lambda broker: action(broker.replicas.get("t", 0), broker.now))
        world.run(20)

    act(lambda partition, now: partition.append_internal([(b"a", b"old"), (b"b", b"stays")], now, (1, 0)))
    world.roll(world.first)
    marker = EndMarker(ControlType.COMMIT, 0)
    act(lambda partition, now: partition.end_transaction(1, 0, marker, now, new_epoch=False, without=frozenset()))
    world.write((b"a", b"new"))
    log = world.log(world.first)
    log.local.config = log.config._replace(segment_bytes=100)  # so that the cleaner does not join the segments
    clean(world, world.first)
    places = {offset: world.place(world.first, offset) for offset in (0, 2)}
    for path, position, size in places.values():
        world.put(world.first, path, position, bytes(size))
    world.act(world.first, lambda _: [log.integrity.suspect(offset) for offset in places])
    assert world.run(100, lambda: world.problems(world.first))
    assert repaired(world, world.first)
    assert table(world, world.first) == {b"a": b"new", b"b": b"stays"}


@pytest.mark.quick
def test_batch_is_not_replaced_by_an_equal_one_in_the_gap_before_it():
    world = DamagedCluster(**COMPACTED)

    def append_twice(broker):
        for _ in range(2):
            broker.replicas.get("t", 0).append_internal([(b"a", b"same")], broker.now)

    world.act(world.leader("t", 0), append_twice)
    clean(world, world.first)
    world.flip(world.first, 1, 65)
    world.act(world.first, lambda _: world.log(world.first).integrity.suspect(1))
    assert world.run(100, lambda: world.problems(world.first))
    assert repaired(world, world.first)
    assert 1 in [record.offset for record in world.log(world.first).reader.records(0)]


@pytest.mark.parametrize("seed", seeds(1, 20))
def test_random_histories_keep_their_values(seed):
    rng = random.Random(seed)
    world, expected = DamagedCluster(seed, **COMPACTED), {}
    for number in range(25):
        pairs = [
            (rng.choice(b"abcde").to_bytes(), rng.choice([None, b"%d" % number])) for _ in range(rng.randint(1, 3))
        ]
        end = rng.choice([None, None, None, ControlType.COMMIT, ControlType.ABORT])
        if end is None:
            world.write(*pairs)
        else:
            transaction(world, rng.randint(1, 2), pairs, end)
        if end is not ControlType.ABORT:
            expected |= dict(pairs)
        if rng.random() < 0.35:
            clean(world, rng.choice([world.first, world.second]) if seed % 3 else world.first)
    expected = {key: value for key, value in expected.items() if value}
    victim = rng.choice([world.first, world.second])
    process = world.processes[victim]
    world.restart(victim)  # for a checkpoint: a start cuts the log at damage behind the recovery point
    world.run(1000)
    destroy(world, victim, rng.choice([batch.base_offset for batch, _ in world.log(victim).reader.batches(0)]))
    if seed % 2:
        world.run(rng.randrange(10, 60))
        world.restart(victim, cleanly=False)
        world.run(100)
    assert repaired(world, victim)
    assert table(world, victim) == expected
    for _ in range(3):
        clean(world, victim)
    assert table(world, victim) == expected
    # a scan of all segments must find no gap between them
    end_offset, checkpoint = world.log(victim).end_offset, f"{world.log(victim).folder}/log-checkpoint"
    world.reports.clear()
    world.restart(victim, meanwhile=lambda: process.disk.remove(checkpoint))
    assert not world.said("truncated at position")
    assert (world.log(victim).end_offset, table(world, victim)) == (end_offset, expected)


@pytest.mark.quick("t-0:2-3")
@pytest.mark.parametrize("named", ["t-0:2-3", "t-0:2-2"])
def test_operator_gives_up_only_the_named_range(named):
    world = DamagedCluster(brokers=1, min_insync_replicas=1, log_damage_discard=f"other-0:2-3,{named}")
    world.write((b"a", b"stays"))
    transaction(world, 1, [(b"a", b"aborted")], ControlType.ABORT)  # its marker has offset 2
    world.write((b"b", b"lost"))
    transaction(world, 1, [(b"c", b"later")], ControlType.COMMIT)
    for offset in (2, 3):
        world.flip(1, offset)
    world.act(1, lambda _: world.log(1).integrity.suspect(2))
    world.run(1000)
    if named == "t-0:2-2":
        assert world.processes[1].broker.problems.now()[0].advice.endswith("log.damage.discard+=t-0:2-3")
        return
    assert world.said("no longer part of their log")
    world.restart(1, cleanly=False)
    assert not world.problems(1)
    assert table(world, 1) == {b"a": b"stays", b"c": b"later"}


def test_second_damage_after_a_new_copy():
    world = DamagedCluster(**COMPACTED)
    world.write((b"a", b"stays"), (b"b", b"old"))
    world.write((b"b", b"older"), (b"c", b"old"))
    world.roll(world.first)
    world.write((b"b", None), (b"c", None))
    for node_id in world.processes:
        world.log(node_id).local.config = world.log(node_id).config._replace(
            segment_bytes=100
        )  # no segments are joined
    for _ in range(3):
        clean(world, world.first)
    for offset in (3, 0):
        destroy(world, world.first, offset)
        assert repaired(world, world.first), world.problems(world.first)
    assert table(world, world.first) == {b"a": b"stays"}


def test_tombstone_counts_although_its_transaction_is_left_out():
    world = DamagedCluster(**COMPACTED)

    def append(broker):
        partition = broker.replicas.get("t", 0)
        partition.append_internal([(b"a", b"old")], broker.now)
        partition.append_internal([(b"a", None)], broker.now, (1, 0))
        for key in (b"b", b"c"):  # the second one separates the marker from the damage
            partition.append_internal([(key, b"stays")], broker.now)

    world.act(world.leader("t", 0), append)
    for _ in range(6):
        transaction(world, 1, [(b"d", b"3")], ControlType.COMMIT)
        clean(world, world.first)
    assert world.log(world.first).reader.batch_at(4).base_offset > 5
    destroy(world, world.first, 2)
    assert repaired(world, world.first)
    assert table(world, world.first) == {b"b": b"stays", b"c": b"stays", b"d": b"3"}


def test_copies_of_two_replicas_keep_each_transaction_whole(monkeypatch):
    world = DamagedCluster(**COMPACTED | {"brokers": 3})
    own, cleaned, whole = world.processes
    world.write((b"a", b"stays"))
    transaction(world, 1, [(b"b", b"old")], ControlType.COMMIT)  # its marker has offset 2
    world.roll(own)
    for _ in range(6):
        transaction(world, 1, [(b"b", b"new")], ControlType.COMMIT)
        clean(world, cleaned)
    for offset, source in ((2, cleaned), (0, whole)):
        monkeypatch.setattr(Repairs, "_others", lambda *_, source=source: [source])
        destroy(world, own, offset)
        assert repaired(world, own)
        assert table(world, own) == {b"a": b"stays", b"b": b"new"}, offset


@pytest.mark.quick
def test_copy_is_not_used_if_the_other_cleaner_has_run_meanwhile(monkeypatch):
    world = DamagedCluster(**COMPACTED)
    world.write((b"a", b"old"), (b"b", b"stays"))
    world.write((b"a", None))
    clean(world, world.first)
    fetching, held = RepairSource.fetching, []

    def slowly(source, offset, *rest):
        """The old value comes from before the other cleaner, and all later batches from after it."""
        copies = yield from fetching(source, offset, *rest)
        if not rest and offset == 0 and len(held) < 2:
            yield held.append
        return copies[:1]

    monkeypatch.setattr(RepairSource, "fetching", slowly)
    destroy(world, world.first, 0)
    assert world.run(1000, lambda: held)
    world.act(world.first, lambda _: held[0]())
    assert world.run(1000, lambda: held[1:])
    for _ in range(3):
        clean(world, world.second)
    world.act(world.first, lambda _: held[1]())
    assert repaired(world, world.first)
    assert table(world, world.first) == {b"b": b"stays"}
