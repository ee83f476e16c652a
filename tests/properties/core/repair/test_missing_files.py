"""Each subset of a log's files goes missing, and returns in each way. The night tries all, and other runs a sample."""

from contextlib import contextmanager
from itertools import combinations, product
from random import Random

import pytest

from support.clusters.missing_files import DERIVED, LOGS, Files, Trial, errors, give_up, values_from
from support.clusters.modelled_cluster import ModelledCluster
from support.sizes import every, seeds, size, sweep
from tautolog.core.log.corruption import aside
from tautolog.protocol.records.control import ControlType


def subsets(items):
    return [chosen for count in range(len(items) + 1) for chosen in combinations(items, count)]


KINDS = subsets(DERIVED)
SEGMENTS = subsets(range(4))
PLANS = "at once", "oldest first", "newest first", "with the derived files", "never"


def carry_out(trial, plan, numbers):
    if plan == "never":
        trial.follow_advice()
        return
    if plan == "with the derived files":
        trial.put_everything_back()
    elif plan == "at once":
        trial.put_back(numbers)
    else:
        for number in sorted(numbers, reverse=plan == "newest first"):
            trial.put_back([number])
    trial.check_retries()


@contextmanager
def noting(**case):
    """Name the case of a loop in its failure."""
    try:
        yield
    except Exception as error:
        error.add_note(f"in the case {case}")
        raise


def names(kinds):
    return "+".join(kinds) or "none"


def sample(cases, key, count):
    """All cases at night, and otherwise a few that differ from test to test."""
    return size(Random(key).sample(cases, count), cases)


def test_later_segments_stay_in_the_log_while_a_segment_and_the_checkpoint_are_missing():
    trial = Trial("plain")
    trial.remove(["checkpoint"], [1])
    assert trial.world.consume(trial.twin.bases[2], committed=False) == (list(range(10, 19)), None)
    assert "offsets 6 to 9" in errors(trial.world)[0]
    carry_out(trial, "at once", [1])


@pytest.mark.slow
@sweep(each=["log", "kinds"])
@pytest.mark.parametrize("kinds", KINDS, ids=names)
@pytest.mark.parametrize("log", LOGS)
def test_sole_replica_ends_as_its_twin(log, kinds):
    cases = [
        (numbers, plan, cleanly)
        for numbers, plan, cleanly in product(SEGMENTS, PLANS, [True, False])
        if len(numbers) > 1 or not plan.endswith("first")
    ]
    for numbers, plan, cleanly in sample(cases, f"{log} {kinds}", 2):
        with noting(numbers=numbers, plan=plan, cleanly=cleanly):
            trial = Trial(log)
            trial.remove(kinds, numbers, cleanly=cleanly)
            carry_out(trial, plan, numbers)


@pytest.mark.slow
@sweep()
@pytest.mark.parametrize("kinds", every(3, KINDS), ids=names)
@pytest.mark.parametrize("log", LOGS)
def test_replica_gets_its_files_from_the_others(log, kinds):
    for numbers, cleanly in sample(list(product(SEGMENTS, [True, False])), f"{log} {kinds}", 1):
        with noting(numbers=numbers, cleanly=cleanly):
            trial = Trial(log, brokers=3)
            trial.remove(kinds, numbers, cleanly=cleanly)
            trial.check_retries()


@pytest.mark.slow
@sweep(each=["log"])
@pytest.mark.parametrize("kinds", KINDS, ids=names)
@pytest.mark.parametrize("log", LOGS)
def test_derived_files_that_are_lost_in_two_steps_change_nothing(log, kinds):
    for later_kinds in sample(KINDS, f"{log} {kinds}", 1):
        with noting(later_kinds=later_kinds):
            trial = Trial(log)
            trial.remove(kinds, [])
            trial.remove(later_kinds, [])
            trial.check_retries()


def test_deleted_producer_outlasts_a_hole_that_begins_before_the_start_offset():
    trial = Trial("trimmed")
    trial.remove([], [0, 2, 3])
    carry_out(trial, "oldest first", [0, 2, 3])


def test_newest_snapshot_restores_the_producers_when_a_lost_end_returns():
    trial = Trial("tiered")
    files = trial.files
    files.restart()  # a clean stop writes a snapshot at the end
    files.restart(lambda: files.take(files.ending_with(".snapshot")[:-1]))
    trial.remove([], [0, 3])
    trial.world.run(5000)  # the log gives up the hole, because the store has those records
    files.restart()
    carry_out(trial, "at once", [0, 3])


def test_snapshot_from_before_a_give_up_does_not_hide_an_abort():
    world = ModelledCluster(1, 1)
    files = Files(world)
    with_deleted_batch(world, 9)
    world.roll(1)
    files.restart()
    for producer_id in (10, 11, 12):
        world.append(b"k", producer_id)
    files.restart()
    backup = files.copy(files.ending_with(".snapshot"))
    files.restart(lambda: files.take([files.segment(5)]))
    give_up(world)
    del world.written[5:]
    world.transaction(ControlType.ABORT)
    world.append(b"k")
    world.run(1500)
    served = world.consume(2, committed=True)
    files.restart(lambda: files.put(backup), cleanly=False)
    assert world.consume(2, committed=True) == served


def test_snapshot_from_before_a_give_up_does_not_make_a_lost_batch_a_duplicate():
    world = ModelledCluster(1, 1)
    files = Files(world)
    world.append(b"k")
    world.roll(1)
    files.restart()
    batch = world.written[world.append(b"k", 9)]
    for _ in range(5):
        world.append(b"k", 10)
    files.restart()
    backup = files.copy(files.ending_with(".snapshot"))
    files.restart(lambda: files.take([files.segment(1)]))
    give_up(world)
    del world.written[1:]
    world.append(b"k")
    world.roll(1)
    world.append(b"k")
    world.delete_before(2)
    files.restart(lambda: files.put(backup))
    assert world.send_batch(batch.data) == 3


def test_producer_goes_on_if_its_last_batch_is_corrupt_and_below_the_start_offset():
    world = ModelledCluster(1, 1)
    files = Files(world)
    for _ in range(2):
        world.append(b"k", 9)
        world.append(b"k")
        world.append(b"k")
        world.roll(1)
    world.delete_before(5)
    world.append(b"k")
    world.roll(1)
    world.append(b"k", 10)
    files.restart()
    corrupt = bytearray(files.copy([files.segment(3)])[files.segment(3)])
    corrupt[65] ^= 0xFF
    away = files.copy([files.segment(7)])
    files.restart(lambda: (files.take(away), files.put({files.segment(3): bytes(corrupt)}, overwrites=True)))
    world.run(2000)
    files.restart(lambda: files.put(away))
    assert world.append(b"k", 9) == 8


def test_replica_without_segments_and_checkpoint_keeps_the_deleted_producer_of_its_snapshots():
    trial = Trial("plain", brokers=3)
    trial.remove(["checkpoint"], [0, 1, 2, 3])
    trial.check_retries()


def with_deleted_batch(world, producer_id, **options):
    """Write a batch into a first segment that is then deleted, and return the batch."""
    world.append(b"k", producer_id, **options)
    world.append(b"k")
    world.roll(1)
    for _ in range(3):
        world.append(b"k")
    world.delete_before(2)
    return world.written[0]


def test_given_up_log_does_not_reopen_a_transaction_of_its_old_snapshots():
    world = ModelledCluster(1, 1)
    with_deleted_batch(world, 1, transactional=True)
    world.end(1, ControlType.COMMIT)
    world.run(1500)
    files = Files(world)
    files.restart(lambda: files.take(files.ending_with(".log", "log-checkpoint")), cleanly=False)
    give_up(world)
    assert not world.log(1).producers.open_below(world.log(1).end_offset)


def test_deleted_producer_outlasts_a_lost_end_if_the_start_has_moved_into_a_hole():
    world = ModelledCluster(1, 1)
    batch = with_deleted_batch(world, 9)
    for producer_id in (10, 11):
        world.roll(1)
        world.append(b"k", producer_id)
    world.run(1500)
    files = Files(world)
    files.restart(lambda: files.take([files.segment(2)]), cleanly=False)
    for producer_id in (12, 13, 14):  # each restart writes a snapshot that has the gap, and removes an older one
        world.append(b"k", producer_id)
        files.restart()
    world.delete_before(4)
    world.run(1500)
    files.restart(lambda: files.take([files.segment(6)]), cleanly=False)
    give_up(world)
    assert world.send_batch(batch.data) == batch.offset


def test_compacted_log_keeps_its_start_if_it_loses_its_epochs_and_later_its_checkpoint():
    trial = Trial("compacted")
    trial.remove(["epochs"], [])
    trial.remove(["checkpoint"], [])
    assert trial.world.log(1).start_offset == 0


@pytest.mark.slow
@sweep(each=["log"])
@pytest.mark.parametrize("seed", seeds(4, 60))
@pytest.mark.parametrize("log", LOGS)
def test_segments_go_and_return_in_several_steps(log, seed):
    random = Random(seed)
    trial = Trial(log)
    for _ in range(3):
        # The last segment gets the new records, so it can go only once.
        numbers = [number for number in random.choice(SEGMENTS) if number < 3 or not trial.new_offsets]
        trial.remove(random.choice(KINDS), numbers, cleanly=random.choice([True, False]))
        trial.put_back(random.choice(SEGMENTS))
    carry_out(trial, "at once", range(4))


@pytest.mark.parametrize("length", [0, 40, 100, 138], ids=["empty", "in a header", "in a batch", "after a batch"])
def test_shortened_segment_is_a_hole_until_its_original_returns(length):
    trial = Trial("plain")
    files = trial.files
    path = files.segment(trial.twin.bases[1])
    original = files.copy([path])
    files.restart(lambda: [files.disk.truncate(path, length), files.take(files.ending_with("log-checkpoint"))])
    trial.check(must_heal=False)
    assert trial.new_offsets
    files.restart(lambda: files.put(original, overwrites=True))
    trial.check(must_heal=True)
    trial.check_retries()


def test_snapshots_of_a_lost_end_are_durably_gone_before_other_records_get_their_offsets():
    trial = Trial("plain")
    world, files = trial.world, trial.files
    trial.remove([], [2, 3])
    newest = f"{files.folder}/{trial.end_offset:020}.snapshot"
    assert newest in files.ending_with(".snapshot")
    give_up(world)
    world.processes[1].power_off()
    assert newest not in files.ending_with(".snapshot")


# files of another history


class TwoHistories:
    """A sole replica has given up its records from `border` on, and has new ones there. `backup` has the old files."""

    def __init__(self, random, new_count, rolls, *, rolls_alike=False):
        self.world = world = ModelledCluster(1, 1)
        self.files = files = Files(world)
        self._write(b"old", 16, rolls if rolls_alike else lambda offset: offset % 4 == 3)
        files.restart()
        self.backup = files.copy(files.ending_with(".log", *DERIVED.values()))
        self.border = random.choice([4, 8, 12])
        files.restart(lambda: files.take(self.from_offset(self.border)))
        give_up(world)
        if rolls_alike:
            world.roll(1)
        self._write(b"new", new_count, rolls)
        self.end_offset = self.border + new_count

    def _write(self, value, count, rolls):
        for _ in range(count):
            if rolls(self.world.write((b"k", value))):
                self.world.roll(1)
        self.world.run(1000)

    def from_offset(self, offset):
        return [path for path in self.files.ending_with(".log") if path >= self.files.segment(offset)]

    def old_segments(self):
        return {path: content for path, content in self.backup.items() if path.endswith(".log")}

    def served(self):
        offsets = range(self.world.log(1).end_offset if self.world.partition else 0)
        return {offset: value for first in offsets for offset, value in values_from(self.world, first).items()}

    def check(self):
        for offset, value in self.served().items():
            assert value == (b"old" if offset < self.border else b"new"), offset


@pytest.mark.slow
@sweep()
@pytest.mark.parametrize("first_seed", seeds(2, 10))
def test_records_that_were_given_up_never_take_the_place_of_new_ones(first_seed):
    for seed in range(100 * first_seed, 100 * first_seed + size(8, 100)):
        with noting(seed=seed):
            lose_and_mix_histories(Random(seed))


def lose_and_mix_histories(random):
    same_rolls = random.random() < 0.5  # then the old files also have the sizes of the new ones
    log = TwoHistories(
        random, random.randrange(1, 18), lambda offset: offset % 4 == 3 if same_rolls else random.random() < 0.35
    )
    files = log.files
    moved = {}

    def put_old_files():
        files.put({path: content for path, content in log.old_segments().items() if random.random() < 0.6})

    def lose():
        files.take(files.ending_with(*(ending for ending in DERIVED.values() if random.random() < 0.35)))
        moved.update(files.take([path for path in files.ending_with(".log") if random.random() < 0.5]))
        if random.random() < 0.5:
            put_old_files()

    files.restart(lose, cleanly=random.choice([True, False]))
    log.check()
    files.restart(put_old_files)
    log.check()
    files.restart(lambda: files.put(moved, overwrites=True))
    log.check()
    assert len(log.served()) == log.end_offset


@pytest.mark.parametrize("cleanly", [True, False])
def test_name_of_a_file_that_is_set_aside_is_not_taken_for_the_end_of_the_log(cleanly):
    log = TwoHistories(Random(1), 1, lambda _offset: False)
    files, moved = log.files, {}
    last_old_file = files.segment(12)
    assert log.end_offset < 12

    def mix():
        moved.update(files.take(files.ending_with(".log")))
        files.take(files.ending_with("log-checkpoint"))
        files.put({last_old_file: log.backup[last_old_file]})

    files.restart(mix, cleanly=cleanly)
    files.restart(lambda: files.put(moved))
    log.check()
    assert len(log.served()) == log.end_offset


@pytest.mark.parametrize("new_count", [2, 20], ids=["longer", "shorter"])
def test_old_copy_of_the_whole_folder_serves_no_record_that_was_given_up(new_count):
    log = TwoHistories(Random(1), new_count, lambda _offset: False)
    files = log.files
    files.restart(lambda: [files.take(files.ending_with("")), files.put(log.backup)])
    assert log.world.partition is None
    assert log.world.log(1).end_offset == log.border
    (entry,) = aside.entries(files.disk)
    assert (entry.first_offset, entry.acknowledged) == (log.border, True)


def test_checkpoint_from_before_give_up_truncates_no_new_record():
    world = ModelledCluster(1, 1)
    files = Files(world)
    world.write((b"k", b"old" * 30))
    files.restart()
    old_checkpoint = files.copy(files.ending_with("log-checkpoint"))
    files.restart(lambda: files.take(files.ending_with("")))
    give_up(world)
    for _ in range(5):
        world.write((b"k", b"new"))
    world.run(1000)
    files.restart(lambda: files.put(old_checkpoint, overwrites=True), cleanly=False)
    assert (errors(world), values_from(world, 0)) == ([], dict.fromkeys(range(5), b"new"))


def test_old_segment_is_noticed_after_the_first_new_records_are_deleted():
    log = TwoHistories(Random(1), 12, lambda offset: offset % 4 == 3)
    files, path = log.files, log.files.segment(log.border + 4)
    log.world.delete_before(log.border + 1)
    log.world.write((b"k", b"new"))
    files.restart(lambda: files.put({path: log.backup[path]}, overwrites=True))
    assert not values_from(log.world, log.border + 4)
    assert len(aside.entries(files.disk)) == 1


def test_records_that_were_given_up_return_as_long_as_no_new_record_has_their_offsets():
    log = TwoHistories(Random(1), 0, lambda _offset: False)
    files = log.files
    files.restart(lambda: files.put(log.old_segments()))
    assert log.world.write((b"k", b"old")) == 16
    log.world.run(1000)
    files.restart(lambda: files.take(files.ending_with(*DERIVED.values())), cleanly=False)
    assert (log.served(), errors(log.world)) == (dict.fromkeys(range(17), b"old"), [])


@pytest.mark.parametrize("new_batches", [1, 4])
@pytest.mark.parametrize("lost", [(), ("checkpoint", "epochs")], ids=["epochs", "neighbours"])
def test_older_epochs_show_another_history_without_the_manifest(lost, new_batches):
    """The file before the old one has `new_batches`."""
    log = TwoHistories(Random(1), 12, lambda offset: offset % 4 == 3 or offset == 3 + new_batches, rolls_alike=True)
    files = log.files
    path = files.segment(log.border + new_batches)
    moved = {}

    def lose():
        moved.update(files.take([path]))
        files.take(files.ending_with(*(DERIVED[kind] for kind in lost)))

    def return_old_file():
        files.take([name for name in files.disk.list("") if name.startswith("manifest-")])
        files.put({path: log.backup[path]})

    files.restart(lose)
    files.restart(return_old_file)
    log.check()
    files.restart(lambda: files.put(moved))
    assert len(log.served()) == log.end_offset


# corruption that resembles another history


def test_flipped_bit_in_the_file_of_the_epochs_sets_no_segment_aside():
    log = TwoHistories(Random(5), 8, lambda offset: offset % 4 == 3)
    files = log.files
    files.restart()
    (path,) = files.ending_with(DERIVED["epochs"])
    position = files.copy([path])[path].index(b" 12\n") + 1
    files.restart(lambda: files.disk.rot(path, position, 1))  # the new epoch seems to begin at offset 02
    files.restart()
    assert not list(aside.entries(files.disk))
    assert len(log.served()) == log.end_offset


def test_flipped_bit_in_the_last_offset_of_a_segment_does_not_set_it_aside():
    trial = Trial("plain")
    world, files = trial.world, trial.files
    first, second, *_ = trial.twin.bases
    world.flip(1, second - 1, byte=2)
    world.flip(1, first)
    world.run(120_000)  # reads check the batches again
    assert world.consume(first, committed=False) == ([], first)
    assert world.run(1000, lambda: errors(world))  # the next start compares the epochs of this damaged file
    files.restart()
    assert not list(aside.entries(files.disk))
    assert world.fetch(first + 1)[1][0] == first + 1


def test_file_of_the_epochs_alone_sets_no_segment_with_one_batch_aside():
    """The scrubber reports such a batch, because no second batch of its file confirms its epoch."""
    world = ModelledCluster(1, 1, log_scrub_bytes_per_second=1 << 20, log_scrub_interval_ms=500)
    files = Files(world)
    for offset in range(8):
        if offset == 6:
            files.restart()
        world.append()
        world.roll(1)
    files.restart()
    (path,) = files.ending_with(DERIVED["epochs"])
    position = files.copy([path])[path].index(b" 6\n") + 1
    files.restart(lambda: files.disk.rot(path, position, 4))  # the new epoch seems to begin at offset 2
    assert world.run(10_000, lambda: errors(world))
    files.restart()
    assert not list(aside.entries(files.disk))


@pytest.mark.parametrize("offset", [0, 1])
def test_flipped_bit_that_raises_the_epoch_of_a_single_batch_does_not_set_its_file_aside(offset):
    world = ModelledCluster(1, 1, log_scrub_bytes_per_second=1 << 20, log_scrub_interval_ms=500)
    files = Files(world)
    for _ in range(5):
        world.append()
        world.roll(1)
    world.flip(1, offset, byte=13)
    world.flip(1, 3)
    assert world.run(10_000, lambda: errors(world))  # the next start compares the epochs of the damaged files
    world.run(10_000)
    files.restart()
    assert not list(aside.entries(files.disk))


def test_flipped_bit_in_the_epoch_of_a_single_batch_does_not_set_the_file_before_it_aside():
    world = ModelledCluster(1, 1)
    files, moved = Files(world), {}
    files.restart()
    for offset in range(6):
        world.append()
        if offset >= 2:
            world.roll(1)
    world.run(1500)
    files.restart(lambda: moved.update(files.take([files.segment(0)])))
    epoch = world.written[3].epoch
    world.flip(1, 3, byte=15, mask=epoch & -epoch)
    files.restart(lambda: files.put(moved))
    assert not list(aside.entries(files.disk))
