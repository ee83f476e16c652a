"""The folders that a log leaves if its process is killed, or its power fails, at each step of a change.

This module also runs with the code of a release. With that release's packages and `tests/` on the path,
`python -m support.storage.interrupted_logs tests/fixtures/releases/COMMIT/interrupted-logs.json.xz` stores its folders.
"""

import json
import lzma
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from support.storage.logs import FOLDER, PowerGone, Seeded, TryLog, at
from tautolog.common.steps import finish
from tautolog.core.log.log import Log
from tautolog.core.log.watch import Watch

END = 12
"""Before a change, the log has three segments of four records. Each value is the offset of its record."""


class Change(NamedTuple):
    """After a recovery, the log must have one of the `outcomes`, which are pairs of a start and an end offset."""

    start_offset: int
    act: Callable[[TryLog], None]
    outcomes: set[tuple[int, int]]


def recover(tried, folder=FOLDER):
    """Open the log as that of a partition."""
    watch = Watch()
    watch.sets_aside = True
    tried.log = Log(tried.storage, folder, tried.config, tried.report, tried.waiting.append, watch=watch)
    finish(tried.log.opening(tried.now))


def _restart_at(offset):
    return lambda tried: tried.log.restarts.restart_at(offset, lambda: None, start_epoch=1)


def _expire_and_restart(tried):
    finish(tried.log.retention.retaining(at(1 << 40)))
    _restart_at(10)(tried)


def _restart_and_stop(tried):
    _restart_at(10)(tried)
    tried.waiting.clear()
    tried.close()


def _recover_without_segments(tried):
    """The files come back afterwards, even if the recovery or the clean stop is interrupted."""
    files = {f"{FOLDER}/{name}": tried.content(f"{FOLDER}/{name}") for name in tried.names(".log")}
    for path in files:
        tried.disk.remove(path)
    try:
        recover(tried)
        tried.close()
    finally:
        for path, content in files.items():
            tried.disk.append(path, content)
        tried.disk.sync_all()


CHANGES = {
    "deletion": Change(2, lambda tried: tried.delete_before(9), {(2, END), (9, END)}),
    "retention": Change(2, lambda tried: tried.retain(at(1 << 40)), {(2, END), (END, END)}),
    "truncation": Change(2, lambda tried: tried.truncate(6), {(2, 6), (2, 8), (2, END)}),
    "truncation to the start": Change(9, lambda tried: tried.truncate(9), {(9, 9), (9, END)}),
    "restart after the end": Change(2, _restart_at(20), {(2, END), (20, 20)}),
    "restart below the start": Change(END, _restart_at(10), {(END, END), (10, 10)}),
    "restart in an expired segment": Change(2, _expire_and_restart, {(2, END), (END, END), (10, 10)}),
    "restart and stop": Change(END, _restart_and_stop, {(END, END), (10, 10)}),
    "recovery without segments": Change(2, _recover_without_segments, {(2, END)}),
}


def folders(name, power_cuts):
    """Return the distinct folders after a "kill" and after a "power cut". Each maps names to contents in hex."""
    change, before = CHANGES[name], TryLog()
    for offset in range(END):
        if offset in {4, 8}:
            before.log.local.roll(before.now)
        before.append(b"%d" % offset, producer_id=7, producer_epoch=0, base_sequence=offset)
    before.delete_before(change.start_offset)
    before.close()
    result = {"kill": [], "power cut": []}
    for calls in range(100):
        tried = TryLog(before.disk.copy())
        tried.storage.left, is_done = calls, False
        with suppress(PowerGone):
            change.act(tried)
            tried.settle()
            is_done = True
        disks = [("power cut", tried.disk.after_power_cut(FOLDER, Seeded(seed + calls))) for seed in power_cuts]
        for end, disk in [("kill", tried.disk), *disks]:
            disk.close()
            paths = {file: f"{FOLDER}/{file}" for file in disk.list(FOLDER)}
            folder = {file: bytes(disk.read(path, 0, disk.size(path))).hex() for file, path in paths.items()}
            if folder not in result[end]:
                result[end].append(folder)
        if is_done:
            return result
    raise AssertionError(f"the {name} does not end")


if __name__ == "__main__":
    stored = {name: folders(name, range(0, 800, 100)) for name in CHANGES}
    Path(sys.argv[1]).write_bytes(lzma.compress(json.dumps(stored).encode()))
