"""Decides whether a leader may tell a former replica that it has its records. That one then deletes its folder (`partition/losses/former_replicas.py`).

The epochs and the end of a log say nothing about its bytes, and the deleted folders may have had the last good copy:

* The records may be only in the page cache, because the leader has just copied them. So it first syncs. The removal of a replica begins a
  leader epoch, so one sync in this epoch covers all that the former replica has.
* If a move only removes replicas, nobody reads the log that stays. So a leader with known damage confirms nothing, and a leader without
  an in-sync follower first reads its whole log.

The former replica asks again until then. A leader with an in-sync follower does not read its log, so the last good copy
is lost if all remaining replicas have undetected corruption in the same record.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

from tautolog.common.steps import ENTRY, Steps
from tautolog.core.log.corruption.survey import surveying
from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work

VALID_MS: Final = 60_000
"""How long the result of a check is valid. A broker with very many former replicas needs seconds until it asks about
the same replica again."""
_PIECE: Final = 1 << 20


class Confirmations:
    """The checks of one broker. It reads one log at a time."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._waiting: dict[tuple[Log, int], None] = {}
        """The logs that wait for their check, each with the leader epoch, as in `_checked`, so that each move has its
        own check."""
        self._checked: set[tuple[Log, int]] = set()
        self._synced: dict[tuple[Log, int], bool] = {}
        """False while the sync runs."""
        self._job: Job | None = None

    def may_confirm(self, partition: Partition) -> bool:
        """Whether other copies of this log may go. If that needs a sync or a check, this call begins it."""
        key = partition.log, partition.leader_epoch
        if _is_suspect(partition.log):
            return False
        durable, intact = self._is_durable(key), len(partition.isr) > 1 or self._is_checked(key)
        return durable and intact

    def _is_durable(self, key: tuple[Log, int]) -> bool:
        if key not in self._synced:
            self._synced[key] = False
            self._runtime.when_durable(partial(self._has_synced, key), Durable.DATA)
        return self._synced[key]

    def _has_synced(self, key: tuple[Log, int]) -> None:
        def forget() -> None:
            del self._synced[key]

        self._synced[key] = True
        self._runtime.after(VALID_MS, forget)

    def _is_checked(self, key: tuple[Log, int]) -> bool:
        if key in self._checked:
            return True
        self._waiting[key] = None
        if self._job is None or not self._job.running:
            self._job = self._runtime.slices.start("the check of logs after a move", self._work(), self._waiting.clear)
        return key in self._checked

    def _work(self) -> Work:
        while self._waiting:
            key = next(iter(self._waiting))
            yield ENTRY
            with suppress(StorageError):  # the next request tries again
                if (yield from _checking(key[0])):
                    self._remember(key)
            del self._waiting[key]

    def _remember(self, key: tuple[Log, int]) -> None:
        self._checked.add(key)
        self._runtime.after(VALID_MS, lambda: self._checked.discard(key))


def _is_suspect(log: Log) -> bool:
    return bool(log.integrity.unrepaired or log.integrity.suspicions or log.repair.in_progress or log.epochs.guesses)


def _checking(log: Log) -> Steps[bool]:
    """Return whether the log is intact up to its present end. Damage begins a repair."""
    offset, end_offset = 0, log.end_offset
    while (offset := max(offset, log.start_offset)) < min(end_offset, log.end_offset):
        if not log.segments or _is_suspect(log):  # a log that was closed has no segments
            return False
        version, steps = log.version, surveying(log.integrity, offset, _PIECE)
        try:
            while log.version == version and not log.repair.in_progress:
                yield next(steps)
        except StopIteration as end:
            offset = end.value.next_offset
        if log.integrity.unrepaired:
            log.local.watch.suspected(log.folder)
    return not _is_suspect(log)
