"""Replaces the log of a follower with an empty one that begins with a snapshot (Raft's InstallSnapshot).

A follower restarts at its leader's start in two situations:

* **Its log ends before that start.** The leader has deleted the records between.
* **The epochs prove that its deleted records were not the leader's**, as after an unclean election. The leader has
  other records at those offsets. If the follower kept its start, it would join the ISR without them, and as the next
  leader it would make all replicas delete them. Without such a proof a follower keeps its start, because that may be
  the result of an acknowledged DeleteRecords. If the leader has lost those records by accident, the follower disputes
  the election before it restarts (`TruncationGuard`).

A follower whose log only starts before the leader's needs no restart. It deletes the records between, and joins the ISR
after that. The winner of an election by the logs also deletes records, if another replica reports a leader's deletion
that the winner has missed (`elections_by_logs.missed_start`).

The producers are durable before the checkpoint that names them. So a crash leaves the old log, or the whole snapshot.
That costs a log with producers two more fsyncs, for the file and its folder. All logs that restart together wait for
the same sync.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import attrs

from tautolog.common.steps import FILE, Steps
from tautolog.core.errors import require
from tautolog.core.log.log import Log
from tautolog.core.log.producers.states import ProducerStates
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.REPLICATION


def decoding(snapshot: bytes) -> Steps[ProducerStates]:
    """Return the states in a `producer_snapshot`. It is empty if the leader has no producers."""
    producers = ProducerStates()
    if snapshot and not (yield from producers.loading(snapshot)):
        raise RecordsError("the producer snapshot of the leader is damaged")
    return producers


@attrs.define(eq=False)
class LogRestart:
    """One restart, during which the partition is `truncating`.

    It is cancelled as soon as `is_wanted` returns False. Otherwise `ended` gets None, or the error that has stopped it.
    """

    _runtime: Runtime
    _partition: Partition
    _offset: int
    _start_epoch: int
    _is_wanted: Callable[[], bool]
    _ended: Callable[[Exception | None], None]
    _log: Log = attrs.Factory(lambda self: self._partition.log, takes_self=True)

    def begin(self, producers: Steps[ProducerStates]) -> None:
        """Compute the `producers` in slices, save them, and then restart the log."""
        self._partition.truncating = True
        self._run(self._preparing(producers))

    def _run(self, work: Work) -> None:
        def running() -> Work:
            try:
                yield from work
            except (StorageError, RecordsError) as error:
                self._end(error)
            except Exception as error:
                self._end(error)
                raise

        self._runtime.slices.urgent.start(f"the restart of {self._log.folder}", running())

    def _preparing(self, computing: Steps[ProducerStates]) -> Work:
        producers = yield from computing
        yield from producers.encoding()
        if producers.producers and self._is_wanted():
            self._check_log()
            self._log.restarts.prepare(self._offset, producers)
            self._runtime.sync_folder(self._log.folder, partial(self._run, self._restarting(producers)))
            yield 2 * FILE
        else:
            yield from self._restarting(producers)

    def _restarting(self, producers: ProducerStates) -> Work:
        self._check_log()
        restarts = self._log.restarts
        if not self._is_wanted():
            with suppress(StorageError):
                restarts.cancel(self._offset)
            self._end()
            return
        require(not self._partition.leads, "a leader never truncates its log", self._partition)
        if self._offset > self._log.end_offset:  # no offset is reused, so an append need not wait for a sync
            restarts.restart_ahead(self._offset, producers, self._start_epoch)
            self._end()
        else:
            restarts.restart_at(self._offset, self._end, producers, self._start_epoch)
        yield 3 * FILE

    def _check_log(self) -> None:
        if self._log.local.abandoned:
            raise StorageError("the log was closed during its restart")

    def _end(self, error: Exception | None = None) -> None:
        self._partition.truncating = False
        if self._is_wanted():
            self._ended(error)
