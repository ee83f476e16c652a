"""The parts of an assigned partition (`assigned.py`). Each is the state of one module for this partition, and names that owner.

They do no I/O. They end with the partition, so no owner keeps a table of partitions that a rebalance would have to clean.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Generic, TypeVar

import attrs

from tautolog.worker.attempt import Revocable
from tautolog.worker.message import Record
from tautolog.worker.partition.commit_metadata import CommitFormat
from tautolog.worker.store import Note, Partition, Progress, Running

AnyJob = TypeVar("AnyJob")
WHOLE_SAVE_SECONDS = 60.0
"""With transactions, a save begins at offset 0 this often, so that it fills the gap of one that the store has lost."""


@attrs.define
class Commit:
    """The last commit.

    `group/saving.py` owns it, and leaves `offset` to `sending/transactions.py` if the worker has transactions.

    Attributes:
        offset: The committed offset.
        format: Gives the commits their metadata.
        stored: With transactions: the last committed offset that the store was given.
        stored_epoch: The last leader epoch that the store was given.
        last_saved: The last range that the store has saved, or an empty one. A restore that loses any loses this one.
        allowed: The worker has the partition in the present generation of its group. Transactions do not need this.

    """

    offset: int
    format: CommitFormat
    stored: int
    stored_epoch: int
    last_saved: range = range(0)
    allowed: bool = True
    _whole_at: float = attrs.field(default=-math.inf, init=False)

    def unstored(self, *, has_finished: bool, has_new_epoch: bool) -> list[range]:
        """With transactions: the committed offsets for the next save. The first save of an epoch begins at 0.

        Most saves have only the new offsets, because PostgreSQL reads the deleted attempts in a range until VACUUM.
        A slow or paused transaction is committed after the save that has seen its messages finish.

        A later save needs a new commit. Otherwise a worker that was frozen while an operator reset the group would
        store its old offsets again, and the next owner would skip these messages.
        """
        is_first = has_new_epoch or self._whole_at == -math.inf
        if self.stored >= self.offset and not (is_first and has_finished):
            return []
        start = self.stored
        now = asyncio.get_running_loop().time()
        if is_first or now - self._whole_at >= WHOLE_SAVE_SECONDS:
            start = 0
            self._whole_at = now
        self.stored = self.offset
        return [range(start, self.offset)] if start < self.offset else []


@attrs.define
class UnsavedAttempts:
    """What the store must learn about unfinished messages.

    Attempts add to it, and each save takes all of it (`group/saving.py`).

    Attributes:
        attempts: The number of failed attempts, by offset.
        notes: The notes, by offset.

    """

    attempts: dict[int, int] = attrs.Factory(dict)
    notes: dict[int, Note] = attrs.Factory(dict)

    def move_to(self, progress: Progress, log: Partition) -> None:
        """Put everything into `progress`, and forget it."""
        if self.attempts:
            progress.attempts[log], self.attempts = self.attempts, {}
        if self.notes:
            progress.notes[log], self.notes = self.notes, {}


@attrs.define
class CrashFlags:
    """The search for a message that ends the process. `handling/crashes.py` owns it, and explains it.

    Attributes:
        crashed: The worker before this one did not give the partition back.
        opened: The store knows that this worker runs handlers for the partition.
        interrupted: The end of the event loop has cancelled a job. A handler can cause this, so it counts as a crash.
        careful: Even the first attempt of a message needs `Crashes.watch`.
        watched_until: The time until which attempts are flagged, from the first attempt on.
        prolonged: A long attempt has moved that time.
        flagged: The flags of the attempts that have not ended.
        urgent: The notes that attempts wait for.
        saving: The lock for their write.
        count_standstills: Returns the number of long pauses of the process so far (`group/standstills.py`).

    """

    crashed: bool
    opened: bool = False
    interrupted: bool = False
    careful: bool = True
    watched_until: float | None = None
    prolonged: bool = False
    flagged: dict[int, Note] = attrs.Factory(dict)
    urgent: dict[int, Note] = attrs.Factory(dict)
    saving: asyncio.Lock = attrs.Factory(asyncio.Lock)
    count_standstills: Callable[[], int] = lambda: 0

    def withdraw(self) -> dict[int, Note]:
        """Remove the flags, and return the notes that say that these attempts have not caused a crash."""
        notes = {offset: flag._replace(running=Running.NO) for offset, flag in self.flagged.items()}
        self.flagged.clear()
        return notes

    def may_close(self) -> bool:
        """Whether the store has the partition as open, and the next owner need not continue the search."""
        if not self.opened or self.interrupted:
            return False
        return asyncio.get_running_loop().time() >= (self.watched_until or 0.0)


@attrs.define
class Blocked:
    """A job that waits for a dependency. `handling/outages.py` owns it.

    Attributes:
        since: The time of day at which it began to wait.
        reason: Its last error, or that of the job that made it wait.
        failures: The number of its attempts that have failed in this wait.
        is_admitted: Its next attempt is not held back.

    """

    since: float
    reason: str
    failures: int = 0
    is_admitted: bool = False


@attrs.define
class JobWait:
    """Why and how long a job holds up its key, from its first wait to its end. `assigned.py` owns it.

    Attributes:
        offset: That of its first message. A handler may change the message itself.
        since, until: The times of the event loop at which its first wait began, and at which its last one ends.
        reason: The error of its last attempt, if this worker has made one.
        turns: How often it has had a task, and has not finished.
        is_dead_letter: It has ended as a dead letter, for `reason`.

    """

    offset: int
    since: float
    until: float
    reason: str = ""
    turns: int = 0
    is_dead_letter: bool = False


@attrs.define
class GivenUp:
    """An operator's decision that the messages of a key below `end` are dead letters. `group/key_actions.py` owns it.

    Attributes:
        end: The end of the partition when the command began.
        letters: The number of these dead letters so far.
        last: The offset of the last one.
        is_passed: A later message of the key has had its turn, so all of these are finished.

    """

    end: int
    letters: int = 0
    last: int = -1
    is_passed: bool = False


class ActiveJobs(Generic[AnyJob]):
    """The jobs that run, or wait for their next attempt. `handling/runners.py` owns it.

    Attributes:
        running: The number of jobs that run.
        abandoned: The worker has cancelled running jobs.
        transactions: The transactions that running handlers have.
        slow_writes: The number of attempts or transactions whose records Kafka has not taken for long.
        held_back: The jobs that wait for the end of these attempts, or of the rebalance.
        blocked: The jobs that wait for a dependency, also during their further attempts. The oldest comes first.

    """

    def __init__(self) -> None:
        self.running = 0
        self.abandoned = False
        self.transactions: dict[AnyJob, Revocable | None] = {}
        self.slow_writes = 0
        self.held_back: list[AnyJob] = []
        self.blocked: dict[AnyJob, Blocked] = {}
        self._timers: dict[AnyJob, asyncio.TimerHandle] = {}
        self._idle = asyncio.Event()

    @property
    def waiting(self) -> Collection[AnyJob]:
        """The jobs that wait for the time of their next attempt."""
        return self._timers

    def begin(self) -> None:
        """Count a job that starts."""
        self.running += 1

    def end(self) -> None:
        """Count a job that ends."""
        self.running -= 1
        if not self.running:
            self._idle.set()

    async def wait_until_idle(self) -> None:
        """Wait for the end of the running jobs of a partition that starts no others."""
        if self.running:
            self._idle.clear()
            await self._idle.wait()

    def let_go(self, run: Callable[[AnyJob], None]) -> None:
        """Call `run` with the jobs that were held back."""
        held_back, self.held_back = self.held_back, []
        for job in held_back:
            run(job)

    def run_at(self, due: float, job: AnyJob, run: Callable[[AnyJob], None]) -> None:
        """Call `run` at this time of the event loop, unless `cancel_timers` comes first."""

        def start() -> None:
            del self._timers[job]
            run(job)

        loop = asyncio.get_running_loop()
        self._timers[job] = loop.call_later(max(0.0, due - loop.time()), start)

    def run_now(self, job: AnyJob, run: Callable[[AnyJob], None]) -> None:
        """End the wait of `run_at`, unless it has ended already."""
        if timer := self._timers.pop(job, None):
            timer.cancel()
            run(job)

    def cancel_timers(self) -> None:
        """Forget the jobs that wait for their next attempt."""
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()

    def abandon(self, jobs: Iterable[AnyJob]) -> None:
        """Take their transactions from the handlers of these jobs."""
        self.abandoned = True
        for job in jobs:
            if (transaction := self.transactions.get(job)) is not None:
                transaction.revoke()


class UncommittedRecords:
    """The records of finished messages, until a transaction of Kafka has them. `sending/transactions.py` owns it.

    Attributes:
        size: Their bytes.
        before_commit: The hook of `delay/`, which gets the records of each transaction.

    """

    def __init__(self) -> None:
        self.size = 0
        self.before_commit: Callable[[Sequence[tuple[int, Record]]], None] | None = None
        self._by_offset: dict[int, list[Record]] = {}

    def __len__(self) -> int:
        """Return the number of attempts that have records here."""
        return len(self._by_offset)

    def add(self, offsets: Sequence[int], records: list[Record]) -> None:
        """Keep the records that the attempt of these messages has sent."""
        if records:
            if offsets[1:]:
                records = [one if one.batch else one._replace(batch=offsets) for one in records]
            self._by_offset[offsets[-1]] = records
            self.size += sum(record.size for record in records)

    def take(self, end: int) -> list[tuple[int, Record]]:
        """Remove the records of the messages below this offset. Return them with the offsets of their messages, in this order."""
        offsets = sorted(offset for offset in self._by_offset if offset < end)
        taken = [(offset, record) for offset in offsets for record in self._by_offset.pop(offset)]
        self.size -= sum(record.size for _, record in taken)
        return taken

    def put_back(self, taken: Sequence[tuple[int, Record]]) -> None:
        """Undo `take` after a transaction was aborted."""
        for offset, record in taken:
            self._by_offset.setdefault(offset, []).append(record)
            self.size += record.size
