"""`Worker.send`: makes a record of its arguments, and gives it to the current attempt or to Kafka.

All work that decides whether a record is sent happens in the call, and none in the `await`. So a plain function can send, and a
forgotten `await` loses nothing. `docs/how-to/send-from-a-worker.md` describes the guarantees.

Outside of handlers, `run` and `asyncio.run` wait for the records that nobody awaits, and may then write one twice.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import time
from bisect import insort
from collections.abc import AsyncIterator, Callable, Container, Coroutine, Generator, Iterable, Mapping, Sequence
from contextvars import Context, ContextVar
from datetime import datetime, timedelta
from functools import partial
from hashlib import blake2b
from typing import Any, ClassVar, NamedTuple
from weakref import WeakValueDictionary

from tautolog.worker.dead_letters import ID_HEADER, ID_TOPIC_HEADER, REDRIVEN_HEADER, fingerprint, reason
from tautolog.worker.errors import SendError
from tautolog.worker.message import CURRENT_ATTEMPT, DELIVER_AT, FailedWrites, Message, Outbox, Record, checked_record
from tautolog.worker.sending import background
from tautolog.worker.sending.delivering import Sender
from tautolog.worker.store.outbox import Entry, Row
from tautolog.worker.telemetry import tracing

log = logging.getLogger("tautolog.worker")

AFTER_COMMIT: ContextVar[AfterCommit | None] = ContextVar("tautolog.worker.after_commit", default=None)
"""Set in a function of Django's `on_commit`."""
CRASH_LOSES_CALLBACK = (
    "a function of transaction.on_commit runs after its message is finished, so a crash can lose its record for "
    "%s; call worker.send in the handler itself, where the record is sent if and only if the transaction commits"
)

LONGEST_DELAY = 1000 * 365 * 86400.0
BURST_RECORDS = 500
OUTLIVED = (
    "the attempt of the handler that started this task or thread has ended, so its message cannot wait for this record: "
    "wait for the task in the handler, or create it with context=contextvars.Context()"
)
NOT_OF_ATTEMPT = (
    "with processes=, only the handler's own thread can send, and only with the worker that has the handler "
    "when its module is imported"
)

Answer = asyncio.Future[BaseException | None]
GivenHeaders = Mapping[str, bytes | str | None] | Iterable[tuple[str, bytes | str | None]]


class AfterCommit(NamedTuple):
    """Where the records of a worker go after the commit of a message.

    `save` returns when the outbox has the record. `can_save` says whether the caller may wait for that.
    """

    outgoing: Outgoing
    save: Callable[[Record], None]
    can_save: Callable[[], bool]


def record_of(
    topic: str,
    value: object,
    key: bytes | str | None,
    headers: GivenHeaders,
    delay: float | timedelta | None,
    now: float,
    partition: int | None = None,
    timestamp: int | datetime | None = None,
) -> Record:
    """The record for the arguments of `Worker.send`, at the time `now` in milliseconds. Raises `TypeError` and `ValueError`."""
    given = headers.items() if isinstance(headers, Mapping) else headers
    pairs = [(name, content.encode() if isinstance(content, str) else content) for name, content in given]
    if delay is not None:
        seconds: object = delay.total_seconds() if isinstance(delay, timedelta) else delay
        if not isinstance(seconds, int | float) or not -math.inf < seconds < LONGEST_DELAY:
            raise ValueError(f"delay={delay!r}: give a number of seconds or a timedelta")
        due_ms = math.ceil(now + max(seconds, 0) * 1000)
        pairs = [*(one for one in pairs if one[0] != DELIVER_AT), (DELIVER_AT, b"%d" % due_ms)]
    record = checked_record(topic, value, key, pairs, partition)
    record.fields["timestamp_ms"] = int(now) if timestamp is None else _milliseconds(timestamp)
    return record


def _milliseconds(timestamp: int | datetime) -> int:
    is_aware = isinstance(timestamp, datetime) and timestamp.utcoffset() is not None
    number = round(timestamp.timestamp() * 1e6) // 1000 if isinstance(timestamp, datetime) and is_aware else timestamp
    if type(number) is not int or not 0 <= number < 1 << 63:
        raise ValueError(f"timestamp={timestamp!r}: give whole milliseconds since 1970, or a datetime with a time zone")
    return number


def add_ids(records: Sequence[Record], group: str, causes: Sequence[Message]) -> list[Record]:
    """Give each record an id that is the same when a later attempt of these messages sends the same record.

    The id depends on the content, because an attempt that sends something else may be the one whose effect is committed. An id that the
    handler has chosen stays. One that it has only copied from its message does not. Return the records that have got one.
    """
    first, last = causes[0], causes[-1]
    start = f"{first.id}\0{fingerprint(first)}"
    end = start if last is first else f"{last.id}\0{fingerprint(last)}"
    cause = f"{group}\0{first.topic}\0{start}\0{end}".encode(errors="surrogatepass")
    copied = [content for message in causes for name, content in message.headers if name == ID_HEADER]
    counts: dict[str, int] = {}
    named = []
    for record in records:
        fields = record.fields
        if headers := fields["headers"]:
            if any(name == ID_HEADER and content not in copied for name, content in headers):
                continue
            headers = [header for header in headers if header[0] not in {ID_HEADER, ID_TOPIC_HEADER, REDRIVEN_HEADER}]
        topic = record.topic.encode()
        digest = blake2b(digest_size=16)
        for part in (cause, topic, fields["key"], fields["value"]):
            digest.update(b"-" if part is None else b"%d:%b" % (len(part), part))
        text = digest.hexdigest()
        count = counts[text] = counts.get(text, 0) + 1
        fields["headers"] = [*headers, (ID_HEADER, f"{text}-{count}".encode()), (ID_TOPIC_HEADER, topic)]
        named.append(record)
    return named


def reuse_ids(records: Sequence[Record], failed: FailedWrites) -> None:
    """Give records from `add_ids` the ids that equal ones had in a write that has failed, and take these out of `failed`.

    Kafka refuses one record of a batch, and has already written others. The batch is then halved, and each half would
    send those again with ids of its own. Of several equal records, the last id is taken first, because a new owner that
    retries the rest of the batch counts from the first.
    """
    for record in records:
        if ids := failed.get(_content(record)):
            record.fields["headers"][-2] = (ID_HEADER, ids.pop())


def note_failed_write(records: Sequence[Record], failed: FailedWrites) -> None:
    """Keep the ids of records from `add_ids` for `reuse_ids`."""
    for record in records:
        _, given = record.fields["headers"][-2]
        insort(failed.setdefault(_content(record), []), given, key=lambda text: int(text.rpartition(b"-")[2]))


def _content(record: Record) -> tuple[str, bytes | None, bytes | None]:
    return record.topic, record.fields["key"], record.fields["value"]


def remove_copied_ids(records: Sequence[Record], own_topic: str, causes: Sequence[Message]) -> None:
    """For "transactional": a record that carries an id back to the topic of this id would be skipped there as a repetition."""
    if not records:
        return
    of_ids = {content for one in causes for name, content in one.headers if name == ID_TOPIC_HEADER}
    for record in records:
        if record.topic == own_topic or (of_ids and record.topic.encode() in of_ids):
            record.fields["headers"] = [one for one in record.fields["headers"] if one[0] != ID_HEADER]


class Sent(Coroutine[Any, Any, None]):
    """The result of `Worker.send`. It works wherever a coroutine does, but nobody has to await it."""

    __slots__ = ("_answer", "_steps", "awaited", "forgotten")

    def __init__(self, answer: Answer | None = None) -> None:
        self.awaited = False
        self.forgotten = True  # nobody has begun to wait, so nobody would get an error
        self._answer = answer
        self._steps = self._wait()

    def _wait(self) -> Generator[Any, Any, None]:
        if self._answer is not None:
            self.awaited, self.forgotten = True, False
            try:
                error = yield from asyncio.shield(self._answer).__await__()
            except asyncio.CancelledError:
                self.awaited = False
                raise
            if error is not None:
                raise error.with_traceback(None) if isinstance(error, SendError) else error  # many calls may share it

    def __await__(self) -> Generator[Any, Any, None]:
        return self._wait()

    def send(self, value: Any) -> Any:
        """A step of the coroutine."""
        return self._steps.send(value)

    def throw(self, *error: Any) -> Any:
        """A step of the coroutine."""
        return self._steps.throw(*error)

    def close(self) -> None:
        """Stop waiting. The record is still sent."""
        self._steps.close()


class _Burst:
    """The records for one topic from one pass of the event loop. They share a delivery, which costs much more than a record.

    Each record still has its own answer.
    """

    def __init__(self, topic: str, seconds: float) -> None:
        self.topic = topic
        self.seconds = seconds
        self.deadline = asyncio.get_running_loop().time() + seconds
        self._sealed = False
        self._waiting: dict[int, tuple[Record, Answer, Sent, Any]] = {}
        """By the identity of the record, because two may be equal. The last part is its span."""

    @property
    def has_room(self) -> bool:
        return not self._sealed and len(self._waiting) < BURST_RECORDS

    def add(self, record: Record) -> Sent:
        answer: Answer = asyncio.get_running_loop().create_future()
        sent = Sent(answer)
        self._waiting[id(record)] = record, answer, sent, tracing.begin_record("send", record.topic, record.fields)
        return sent

    def seal(self) -> list[Record]:
        """Take no more records, and return those that there are."""
        self._sealed = True
        return [record for record, *_ in self._waiting.values()]

    def settle(self, record: Record, error: BaseException | None) -> None:
        if id(record) in self._waiting:  # an acknowledgement may come after the timeout
            self._answer([record], error)

    def end(self, error: BaseException | None) -> None:
        self._answer(self.seal(), error)

    def interrupt(self) -> bool:
        """End the wait of those who wait. Return whether other records are left."""
        waited_for = [record for record, _, sent, _ in self._waiting.values() if not sent.forgotten]
        self._answer(waited_for, asyncio.CancelledError())
        return bool(self._waiting)

    def _answer(self, records: list[Record], error: BaseException | None) -> None:
        unheard = 0
        for record in records:
            _, answer, sent, span = self._waiting.pop(id(record))
            answer.set_result(error)
            unheard += not sent.awaited
            if span:
                if error is not None:
                    tracing.mark_failed(span, error, reason(error))
                span.end()
        if records and isinstance(error, asyncio.CancelledError):
            _report(
                f"a record for topic {self.topic} may be lost: the event loop ended before Kafka's response; await worker.send before the loop ends",
                len(records),
            )
        elif unheard and error is not None:
            _report(f"worker.send has failed, and nobody awaits it: {error}", unheard)


def _report(problem: str, records: int) -> None:
    log.error("%s%s", problem, f"; the same holds for {records - 1} more" if records > 1 else "")


class _InLoop:
    """The sender of one event loop, and the records that it writes for callers outside of handlers."""

    def __init__(self, sender: Sender) -> None:
        self.sender = sender
        self.writing: set[asyncio.Task[None]] = set()
        self.closing_task: asyncio.Task[None]
        self._bursts: dict[str, _Burst] = {}
        self._open: dict[_Burst, None] = {}  # the bursts with unanswered records, in the order of the calls
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def start(self, record: Record, seconds: float) -> Sent:
        burst = self._bursts.get(record.topic)
        if burst is None or not burst.has_room:
            burst = self._bursts[record.topic] = _Burst(record.topic, seconds)
            self._begin(burst)
        return burst.add(record)

    async def end(self, new_sender: Callable[[], Sender]) -> None:
        """Close the connections. If the end of the loop has cancelled the write of records that nobody awaits, write them now."""
        try:
            if self.writing:
                await asyncio.wait(self.writing)
            await self.sender.close()
            if self._open:
                self.sender = new_sender()  # the tasks of the old producer were cancelled, too
                for burst in list(self._open):
                    self._begin(burst)
                await asyncio.wait(self.writing)
                await self.sender.close()
        finally:
            for burst in self._open:
                burst.end(asyncio.CancelledError())

    def _begin(self, burst: _Burst) -> None:
        task = asyncio.ensure_future(self._write(burst))
        self._open[burst] = None
        self.writing.add(task)
        task.add_done_callback(partial(self._ended, burst))

    async def _write(self, burst: _Burst) -> None:
        turn = self._turns.setdefault(burst.topic, asyncio.Lock())
        try:
            async with asyncio.timeout_at(burst.deadline):
                await self.sender.deliver(burst.seal(), turn, burst.settle)
        except TimeoutError:
            raise SendError(
                f"a record for topic {burst.topic} was not acknowledged within {burst.seconds:g} s, "
                f"and may still be written: {self.sender.problem}"
            ) from None

    def _ended(self, burst: _Burst, task: asyncio.Task[None]) -> None:
        self.writing.discard(task)
        if self._bursts.get(burst.topic) is burst:
            del self._bursts[burst.topic]
        if not task.cancelled():
            burst.end(task.exception())
        elif burst.interrupt():
            return
        del self._open[burst]


class Outgoing:
    """The records that one `Worker` sends. It connects with the first record, from any thread and any event loop.

    `new_sender` is called once in each event loop. `timeout` returns the seconds that a caller outside of handlers waits.
    `clock_ms` returns the time from which delays count.
    By `group` and `topics`, a process of `handling/pool.py` recognises its own copy of the worker.
    A test client sets `in_test`, which gets a database of Django and the record that is about to be inserted there. It also
    sets `relay_in_test`, which gets the topic and the row of a record that `once` has committed.
    """

    only_in_runs: ClassVar[bool] = False
    """Set in a child process of `handling/pool.py`.

    Such a process does not know the cluster, which the command line may have chosen.
    """

    def __init__(
        self,
        new_sender: Callable[[], Sender],
        timeout: Callable[[], float],
        clock_ms: Callable[[], float] = lambda: time.time() * 1000,
    ) -> None:
        self.clock_ms = clock_ms
        self._new_sender = new_sender
        self._timeout = timeout
        self.group = ""
        self.in_test: Callable[[Any, Entry], None] | None = None
        self.relay_in_test: Callable[[str, Row], None] | None = None
        self.topics: Container[str] = ()
        self._loops: dict[asyncio.AbstractEventLoop, _InLoop] = {}

    def send(self, record: Record, *, explicit: bool = False) -> Sent:
        """Add the record to the current attempt. Outside of attempts, begin to write it; without an event loop, wait for the answer."""
        outbox = CURRENT_ATTEMPT.get()
        if outbox is not None and outbox.is_for(self):
            if not outbox.add(record, explicit=explicit):
                raise SendError(OUTLIVED)
            return Sent()
        if self.only_in_runs:
            raise SendError(NOT_OF_ATTEMPT)
        if (after_commit := AFTER_COMMIT.get()) is not None:
            log.warning(CRASH_LOSES_CALLBACK, record.topic)
            if after_commit.outgoing is self and after_commit.can_save():  # another worker may have another cluster
                Outbox().trace(record)
                after_commit.save(record)
                return Sent()
        if not background.caller_is_in_loop():
            background.wait_for(self._write(record))
            return Sent()
        return self._here().start(record, self._timeout())

    async def deliver(self, records: Sequence[Record]) -> None:
        """Write the records of an attempt, however long Kafka is away. Raises `SendError`."""
        await self._here().sender.deliver(records)

    @contextlib.asynccontextmanager
    async def closing(self) -> AsyncIterator[None]:
        """After the block, wait for the records that are under way in this event loop, and close its connections."""
        loop = asyncio.get_running_loop()
        try:
            yield
        finally:
            if here := self._loops.pop(loop, None):
                try:
                    await here.end(self._new_sender)
                finally:
                    here.closing_task.cancel()

    def discard(self) -> None:
        """End the tasks of `_keep` in all event loops. Nothing else refers to them, so they would be collected unfinished."""
        for loop, here in list(self._loops.items()):
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(here.closing_task.cancel)

    async def _write(self, record: Record) -> None:
        await self._here().start(record, self._timeout())

    def _here(self) -> _InLoop:
        loop = asyncio.get_running_loop()
        if (here := self._loops.get(loop)) is None:
            for closed in [one for one in list(self._loops) if one.is_closed()]:
                self._loops.pop(closed, None)
            here = self._loops[loop] = _InLoop(self._new_sender())
            keeping = self._keep(loop, here)
            keeping.send(None)  # into its `try`, because `sys.exit` cancels a new task before its first step
            here.closing_task = loop.create_task(keeping, context=Context())
        return here

    async def _keep(self, loop: asyncio.AbstractEventLoop, here: _InLoop) -> None:
        """End the work of a program that never calls `run`: `asyncio.run` cancels this task at its end, and waits for it."""
        try:
            await asyncio.sleep(0)
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if self._loops.get(loop) is here:
                del self._loops[loop]
                await here.end(self._new_sender)
            else:  # `closing` has taken it, and may have been interrupted
                await here.sender.close()
            raise


if hasattr(os, "register_at_fork"):
    # A child of a handler would add its records to a copy of the attempt, which nobody writes.
    os.register_at_fork(after_in_child=lambda: CURRENT_ATTEMPT.set(None))
