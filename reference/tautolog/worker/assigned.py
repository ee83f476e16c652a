"""A partition that a worker owns, and the jobs for its messages."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from aiokafka import TopicPartition

from tautolog.worker.keys import KeyOrder
from tautolog.worker.message import Message, Outbox, Record, names
from tautolog.worker.offsets import Offsets
from tautolog.worker.store import DeadLetter, Known, Partition
from tautolog.worker.store.resume import MARK
from tautolog.worker.subscription import Subscription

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
        attempt: The number of the next run, from 1.
        together: Whether the handler gets a batch as a whole, or its messages one by one.
        letter: Set if an earlier worker decided to dead-letter the message, and perhaps crashed before it was written.

    """

    __slots__ = ("attempt", "key", "letter", "messages", "partition", "together")

    def __init__(
        self,
        partition: Assigned,
        key: bytes | None,
        messages: list[Message],
        attempt: int = 1,
        letter: DeadLetter | None = None,
    ) -> None:
        self.partition = partition
        self.key = key
        self.messages = messages
        self.attempt = attempt
        self.together = True
        self.letter = letter

    def __str__(self) -> str:
        return names(self.messages)


class Assigned:
    """A partition that the group has assigned to this worker.

    Attributes:
        place: Topic and number.
        log: The same for the store, with the topic's id.
        subscription: The topic's handler and settings.
        offsets: The finished offsets, and the offset to commit.
        committed: The last committed offset.
        held: The leases that the worker needs for every write to the store.
        attempts: The failed runs of each message by offset, since the last save.
        records: With the guarantee "transactional": the records of finished messages by offset, until they are written.
        skipped: The number of fetched messages that an earlier worker had finished.
        revoked: The partition is revoked: no job may start.
        lost: Another worker already owns the partition: nothing may be saved.
        idle: Set when the partition is revoked and no job runs.

    """

    def __init__(
        self,
        place: TopicPartition,
        log: Partition,
        subscription: Subscription,
        start: int,
        known: Known,
        held: Mapping[str, int],
        mark: str = MARK,
    ) -> None:
        self.place = place
        self.log = log
        self.subscription = subscription
        self.offsets = Offsets(start)
        self.committed = start
        self.held = held
        self.mark = mark
        self.outbox_bytes = 0
        self.attempts: dict[int, int] = {}
        self.records: dict[int, list[Record]] = {}
        self.skipped = 0
        self.revoked = False
        self.lost = False
        self.idle = asyncio.Event()
        self._running = 0
        self._keys: KeyOrder[Job] = KeyOrder()
        self._known = known
        ends = [offsets.stop for offsets in known.finished] + [offset + 1 for offset in (*known.attempts, *known.dead)]
        self._known_until = max(ends, default=0)  # the store knows nothing of later offsets

    def __str__(self) -> str:
        return f"{self.place.topic}-{self.place.partition}"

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
        if not self._running:
            self.idle.set()

    def has_room(self, in_flight: int) -> bool:
        """Whether more messages may be fetched."""
        waiting = max(self.offsets.unfinished, len(self.records))
        return not self.revoked and waiting < in_flight and self.offsets.span < MAX_SPAN

    def finish_with(self, message: Message, outbox: Outbox) -> None:
        """Keep the records that the run of this message has sent."""
        if outbox.records:
            self.records[message.offset] = outbox.records
            self.outbox_bytes += sum(record.size for record in outbox.records)

    def take_records(self, end: int) -> list[tuple[int, Record]]:
        """Remove the records of the messages below this offset. Return them with the offsets of their messages, in this order."""
        offsets = sorted(offset for offset in self.records if offset < end)
        taken = [(offset, record) for offset in offsets for record in self.records.pop(offset)]
        self.outbox_bytes -= sum(record.size for _, record in taken)
        return taken

    def accept(self, records: Sequence[Any]) -> list[Job]:
        """Create jobs for fetched records. Return the jobs that may run now."""
        log = str(self.log)
        messages = [
            Message(r.topic, r.partition, r.offset, r.key, r.value, r.headers, r.timestamp, log) for r in records
        ]
        return self.accept_messages(messages)

    def accept_unreadable(self, message: Message, reason: str) -> list[Job]:
        """Make a dead letter of a record batch that cannot be decoded. `message` stands for it."""
        self._known.dead[message.offset] = DeadLetter(self.subscription.dead_letter, 0, reason)
        if self._known.is_finished(message.offset):
            del self._known.dead[message.offset]
        self._known_until = max(self._known_until, message.offset + 1)
        return self.accept_messages([message])

    def accept_messages(self, messages: list[Message]) -> list[Job]:
        """Create jobs for fetched messages. Return the jobs that may run now."""
        self.offsets.take([message.offset for message in messages])
        jobs: list[Job] = []
        if messages[0].offset < self._known_until:
            messages, jobs = self._resume(messages)
        batch = self.subscription.batch
        if batch is None:
            jobs += [Job(self, message.key, [message]) for message in messages]
        else:
            jobs += [Job(self, BATCH_KEY, messages[at : at + batch]) for at in range(0, len(messages), batch)]
        return [job for job in jobs if self._keys.start(job.key, job)]

    def finish(self, job: Job) -> Job | None:
        """Record that the job needs no more runs. Return the next job with its key, if one waits."""
        return self._keys.finish(job.key)

    def _resume(self, messages: list[Message]) -> tuple[list[Message], list[Job]]:
        """Skip messages that an earlier worker finished, and create jobs for those that it had begun.

        Return the new messages and the jobs.
        """
        known = self._known
        finished = {message.offset for message in messages if known.is_finished(message.offset)}
        self.offsets.finish(finished)
        self.skipped += len(finished)
        left, jobs = [], []
        for message in messages:
            offset = message.offset
            if offset in known.dead or offset in known.attempts:
                key = message.key if self.subscription.batch is None else BATCH_KEY
                jobs.append(Job(self, key, [message], known.attempts.get(offset, 0) + 1, known.dead.get(offset)))
            elif offset not in finished:
                left.append(message)
        return left, jobs
