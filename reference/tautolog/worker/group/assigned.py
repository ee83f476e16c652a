"""A partition that a worker owns, and the jobs for its messages."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import groupby

from aiokafka import TopicPartition

from tautolog.worker.group.offsets import Offsets
from tautolog.worker.handling.handler_task import HandlerTask
from tautolog.worker.handling.keys import KeyOrder
from tautolog.worker.handling.retries import FIRST_RUN, Pending, resumed
from tautolog.worker.message import Message, Record, names
from tautolog.worker.store import DeadLetter, Form, Known, Note, Partition, Progress, Revocable, Running
from tautolog.worker.store.resume import MARK
from tautolog.worker.subscription import Subscription

log = logging.getLogger("tautolog.worker")

MAX_SPAN = 100_000
"""The maximum number of messages after the first unfinished one. The worker must remember which of them are finished."""
BATCH_KEY = b""
"""The key of every batch. The batches of a partition run one after another, because two batches may contain the same key."""


class Job:
    """The argument of a handler: a message, or a batch of one partition.

    Attributes:
        partition: The partition of the messages.
        key: Jobs of a partition with the same key run one after another.
        messages: The unfinished messages.
        together: Whether the handler gets a batch as a whole, or its messages one by one.
        ready: The `time.monotonic()` since which it waits for nothing but a free task.
        runner: The task that runs it.

    """

    __slots__ = ("key", "messages", "partition", "ready", "runner", "together")
    ready: float
    runner: HandlerTask

    def __init__(self, partition: Assigned, key: bytes | None, messages: list[Message]) -> None:
        self.partition = partition
        self.key = key
        self.messages = messages
        self.together = True

    def __str__(self) -> str:
        return names(self.messages)


class Assigned:
    """A partition that the group has assigned to this worker.

    Attributes:
        partition: Topic and number.
        log: The same for the store, with the topic's id.
        subscription: The topic's handler and settings.
        offsets: The finished offsets, and the offset to commit.
        committed: The last committed offset.
        stored: With the guarantee "transactional": the last committed offset that the store was given.
        held: The leases that the worker needs for every write to the store.
        token: The fencing token of its lease, if it has one.
        mark: The metadata of its committed offsets.
        pending: What comes next for the unfinished messages that have run before, by offset.
        attempts, notes: The failed runs and the notes of messages by offset, since the last save.
        records: With the guarantee "transactional": the records of finished messages by offset, until they are written.
        outbox_bytes: The size of these records.
        transactions: The transactions that running handlers have.
        skipped: The number of fetched messages that an earlier worker had finished.
        revoked: The partition is revoked: no job may start.
        lost: Another worker already owns the partition: nothing may be saved.
        idle: Set when the partition is revoked and no job runs.
        abandoned: The worker has cancelled the running jobs.
        crashed: The worker before this one did not give the partition back. The next attributes belong to `crashes.py`, too.
        opened: The store knows that this worker runs handlers for the partition.
        interrupted: The end of the event loop has cancelled a job. A handler can cause this, so it counts as a crash.
        careful: Even the first run of a message needs `Crashes.watch`.
        watched_until: The time until which runs are marked, from the first run on.
        marked: The marks of the runs that have not ended.
        sort_out, before_commit: The hooks of `delay/`: for fetched messages, and for the records of a transaction.
        slow_writes, held_back: The runs whose records Kafka has not taken for long, and the jobs that wait for their end.
        urgent, saving: The notes that runs wait for, and the lock for their write.

    """

    def __init__(
        self,
        partition: TopicPartition,
        log: Partition,
        subscription: Subscription,
        start: int,
        known: Known,
        held: Mapping[str, int],
        mark: str = MARK,
    ) -> None:
        self.topic_partition = partition
        self.log = log
        self.subscription = subscription
        self.offsets = Offsets(start)
        self.committed = self.stored = start
        self.held = held
        self.mark = mark
        self.outbox_bytes = 0
        self.token = next(iter(held.values()), None)
        self.pending: dict[int, Pending] = {}
        self.attempts: dict[int, int] = {}
        self.notes: dict[int, Note] = {}
        self.transactions: dict[Job, Revocable | None] = {}
        self.records: dict[int, list[Record]] = {}
        self.skipped = 0
        self.revoked = False
        self.lost = False
        self.idle = asyncio.Event()
        self.abandoned = False
        self.crashed = known.open
        self.opened = False
        self.interrupted = False
        self.careful = True
        self.watched_until: float | None = None
        self.marked: dict[int, Note] = {}
        self.urgent: dict[int, Note] = {}
        self.saving = asyncio.Lock()
        self.slow_writes = 0
        self.held_back: list[Job] = []
        self.sort_out: Callable[[Assigned, list[Message]], list[Message]] | None = None
        self.before_commit: Callable[[Sequence[tuple[int, Record]]], None] | None = None
        self._timers: dict[Job, asyncio.TimerHandle] = {}
        self._running = 0
        self._keys: KeyOrder[Job] = KeyOrder()
        self._known = known
        ends = [offsets.stop for offsets in known.finished]
        ends += [offset + 1 for offset in (*known.attempts, *known.dead, *known.notes)]
        self._known_until = max(ends, default=0)  # the store knows nothing of later offsets

    def __str__(self) -> str:
        return f"{self.topic_partition.topic}-{self.topic_partition.partition}"

    def begin(self) -> None:
        """Count a job that starts."""
        self._running += 1

    def end(self) -> None:
        """Count a job that ends."""
        self._running -= 1
        if self.revoked and not self._running:
            self.idle.set()

    def revoke(self) -> None:
        """Let no job start any more."""
        self.revoked = True
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        if not self._running:
            self.idle.set()

    def abandon(self) -> None:
        """Give up the running jobs. Their handlers may continue, but can no longer write, and have not caused a crash."""
        self.revoke()
        self.abandoned = True
        for transaction in self.transactions.values():
            if transaction is not None:
                transaction.revoke()
        self.notes |= {offset: mark._replace(running=Running.NO) for offset, mark in self.marked.items()}
        self.marked.clear()

    def run_later(self, job: Job, run: Callable[[Job], None]) -> None:
        """Call `run` when the first message of the job is due that does not wait for another one with its key."""
        first: dict[object, float] = {}
        for message in job.messages:
            due = self.pending.get(message.offset, FIRST_RUN).due
            first.setdefault(message.offset if message.key is None else message.key, due)

        def start() -> None:
            del self._timers[job]
            run(job)

        if not self.revoked:
            loop = asyncio.get_running_loop()
            self._timers[job] = loop.call_later(max(0.0, min(first.values()) - loop.time()), start)

    def move_runs(self, progress: Progress) -> None:
        """Move the news about runs to `progress`."""
        if self.attempts:
            progress.attempts[self.log], self.attempts = self.attempts, {}
        if self.notes:
            progress.notes[self.log], self.notes = self.notes, {}

    def ends_cleanly(self) -> bool:
        """Whether the store should now learn that no handler of the partition runs, and that the next owner need not watch."""
        if not self.opened or self.lost or self.interrupted or not (self.idle.is_set() or self.abandoned):
            return False
        return asyncio.get_running_loop().time() >= (self.watched_until or 0.0)

    def has_room(self, in_flight: int) -> bool:
        """Whether more messages may be fetched."""
        waiting = max(self.offsets.unfinished, len(self.records))
        return not self.revoked and waiting < in_flight and self.offsets.span < MAX_SPAN

    def finish_messages(self, offsets: Collection[int]) -> None:
        """Record that these messages are finished, perhaps after several runs."""
        self.offsets.finish(offsets)
        for offset in offsets:
            self.pending.pop(offset, None)

    def finish_with(self, offsets: Sequence[int], records: list[Record]) -> None:
        """Keep the records that the run of these messages has sent."""
        if records:
            if offsets[1:]:
                records = [one if one.batch else one._replace(batch=offsets) for one in records]
            self.records[offsets[-1]] = records
            self.outbox_bytes += sum(record.size for record in records)

    def take_records(self, end: int) -> list[tuple[int, Record]]:
        """Remove the records of the messages below this offset. Return them with the offsets of their messages, in this order."""
        offsets = sorted(offset for offset in self.records if offset < end)
        taken = [(offset, record) for offset in offsets for record in self.records.pop(offset)]
        self.outbox_bytes -= sum(record.size for _, record in taken)
        return taken

    def put_back(self, taken: Sequence[tuple[int, Record]]) -> None:
        """Undo `take_records` after a transaction was aborted."""
        for offset, record in taken:
            self.records.setdefault(offset, []).append(record)
            self.outbox_bytes += record.size

    def accept_unreadable(self, message: Message, reason: str) -> list[Job]:
        """Make a dead letter of a record batch that cannot be decoded. `message` stands for it."""
        self._known.dead[message.offset] = DeadLetter(self.subscription.dead_letter, 0, reason, Form.PLACE_ONLY)
        self._known_until = max(self._known_until, message.offset + 1)
        return self.accept_messages([message])

    def accept_messages(self, messages: list[Message]) -> list[Job]:
        """Create jobs for fetched messages. Return the jobs that may run now."""
        self.offsets.take([message.offset for message in messages])
        known = messages[0].offset < self._known_until
        if known:
            messages = self._resume(messages)
        if self.sort_out:
            messages = self.sort_out(self, messages)
        jobs = self._jobs_of_begun(messages) if known or (self.sort_out and self.pending) else self._jobs(messages)
        return [job for job in jobs if self._keys.start(job.key, job)]

    def refuse(self, message: Message, reason: str) -> None:
        """In `sort_out`: let the job of this message write a dead letter."""
        log.error("%s is a dead letter: %s", names([message]), reason)
        self.pending[message.offset] = Pending(letter=DeadLetter(self.subscription.dead_letter, 0, reason))

    def finish(self, job: Job) -> Job | None:
        """Record that the job needs no more runs. Return the next job with its key, if one waits."""
        return self._keys.finish(job.key)

    def _jobs(self, messages: list[Message]) -> list[Job]:
        batch = self.subscription.batch
        if batch is None:
            return [Job(self, message.key, [message]) for message in messages]
        return [Job(self, BATCH_KEY, messages[at : at + batch]) for at in range(0, len(messages), batch)]

    def _resume(self, messages: list[Message]) -> list[Message]:
        """Leave out the messages that an earlier worker has finished, and note what follows for those that it had begun."""
        finished = {message.offset for message in messages if self._known.is_finished(message.offset)}
        self.offsets.finish(finished)
        self.skipped += len(finished)
        left = [message for message in messages if message.offset not in finished]
        self.pending |= {message.offset: pending for message in left if (pending := self._pending_of(message.offset))}
        return left

    def _jobs_of_begun(self, messages: list[Message]) -> list[Job]:
        """Messages for which something is pending run singly, in their place in the order."""
        jobs = []
        for was_begun, group in groupby(messages, lambda message: message.offset in self.pending):
            for job in self._jobs(list(group)):
                job.together = not was_begun
                jobs.append(job)
        return jobs

    def _pending_of(self, offset: int) -> Pending | None:
        known, subscription = self._known, self.subscription
        if offset in known.dead:
            return Pending(letter=known.dead[offset])
        failed, note = known.attempts.get(offset, 0), known.notes.get(offset, Note())
        if not failed and note == Note():
            return None
        due = asyncio.get_running_loop().time() + note.due - time.time() if note.due else 0.0
        return resumed(failed, note, subscription.policy.retries, subscription.dead_letter, due)
