"""A cleaned log that must give up committed records is whole or empty, whatever interrupts it."""

from contextlib import suppress

import pytest

from support.sizes import seeds
from support.storage.logs import FOLDER, PowerGone, Seeded, TryLog, at, everything
from tautolog.core.log.corruption import aside
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch
from tautolog.core.runtime.ports import StorageError

pytestmark = pytest.mark.slow

SETTINGS = {"cleanup_policy": ("compact",), "segment_bytes": 100}


@pytest.fixture(scope="module")
def cleaned():
    tried = TryLog(**SETTINGS)
    for sequence, key in enumerate((b"a", b"b", b"b", b"c")):
        tried.append((key, b"v"), producer_id=7, producer_epoch=0, base_sequence=sequence)
    tried.checkpoint()
    while tried.compact(at(2000)):
        pass
    aside.describe(
        tried.disk, "aside", 2, 4, aside.Reason("as in `truncate_and_set_aside`, the folder is durable first")
    )
    tried.close()
    assert offsets(tried) == [0, 2, 3]
    return lambda: TryLog(tried.disk.copy(), **SETTINGS)


def offsets(tried):
    return [record.offset for _, _, record in everything(tried.log)]


def offsets_in_all_files(disk):
    paths = [path for path in disk.files() if path.endswith(".log")]
    return {batch.base_offset for path in paths for _, batch, _ in aside.intact(disk, path, 0)}


def empty(tried):
    tried.log.truncate(2, into="aside")
    tried.settle()


def start(tried):
    watch = Watch()
    watch.sets_aside = True
    tried.disk.close()
    tried.waiting.clear()
    tried.log = Log(tried.storage, FOLDER, tried.config, tried.report, tried.waiting.append, watch=watch)
    tried.log.open(tried.now)


def completes(tried, calls, act):
    tried.storage.left, done = calls, False
    with suppress(PowerGone):
        act(tried)
        done = True
    tried.storage.left = None
    return done


def check_keeps_new_record(tried):
    tried.append((b"new", b"v"), epoch=1)
    tried.disk.sync_all()
    before = everything(tried.log)
    tried.disk.power_cut()
    assert everything(tried.reopen()) == before


@pytest.mark.quick("empty-kill")
@pytest.mark.parametrize("seed", ["kill", *seeds(2, 50)])
@pytest.mark.parametrize("act", [empty, start])
def test_crash_at_each_point(cleaned, act, seed):
    for calls in range(100):
        tried = cleaned()
        if act is start:
            tried.log.truncate(2, into="aside")
        done = completes(tried, calls, act)
        if seed != "kill":
            tried.disk.power_cut(Seeded(100 * seed + calls))
        start(tried)
        state = offsets(tried), list(tried.log.producers.producers)
        assert state == ([], []) or (state == ([0, 2, 3], [7]) and not done), calls
        assert offsets_in_all_files(tried.disk) >= {0, 2, 3}, calls
        check_keeps_new_record(tried)
        if done:
            return
    pytest.fail("it does not end")


@pytest.mark.quick("replace-0")
@pytest.mark.parametrize(("operation", "after"), [("rename", 1), ("remove", 2), ("replace", 0)])
def test_next_append_continues_after_an_error_of_the_disk(cleaned, operation, after):
    tried, ended = cleaned(), []
    tried.log.truncate(2, lambda: ended.append(True), into="aside")
    tried.disk.sync_all()
    tried.disk.fail(operation, after=after)
    tried.settle()
    assert (ended, offsets(tried)) == ([True], [])
    with pytest.raises(StorageError):
        tried.append((b"early", b"v"))
    tried.settle()
    assert offsets_in_all_files(tried.disk) >= {0, 2, 3}
    check_keeps_new_record(tried)


def test_refused_checkpoint_leaves_the_whole_log(cleaned):
    tried = cleaned()
    tried.disk.fail("replace", "*log-checkpoint*")
    with pytest.raises(StorageError):
        empty(tried)
    tried.checkpoint()
    check_keeps_new_record(tried)
    assert offsets(tried) == [0, 2, 3, 4]
