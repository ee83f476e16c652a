"""The environment of each package of a node: time, timers, random numbers, the disk and the outbox.

The packages of the core get a `Runtime` and do not know the whole broker. A package can wait for a timer, for the
outcome of a call, or for a sync. It passes a function, and the runtime calls it in a later step, never inside the
call that passed it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from tautolog.core.configs.loggers import Loggers
from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.clock import Clock
from tautolog.core.runtime.disk_reads import DiskReads
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import (
    Address,
    Answer,
    Call,
    Contained,
    Durable,
    Effect,
    Failure,
    FailureKind,
    Outcome,
    Peer,
    Reply,
    Report,
    StoreCall,
    Synced,
    Token,
)
from tautolog.core.runtime.ports import Chance, Extent, Instant, NewerDataError, Storage, SyncFailed
from tautolog.core.runtime.problems import Problems
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.queues import AnswerQueue, RecordQueue
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Slices
from tautolog.core.runtime.small_files import SmallFiles
from tautolog.core.runtime.store_calls import StoreOutcome, StoreRequest
from tautolog.core.runtime.timers import Action, Timer, TimerName, Timers
from tautolog.core.runtime.traffic import Traffic
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message

Then: TypeAlias = Callable[[Outcome], None]

REFUSAL_MS: Final = 100
"""A refused request between nodes fails after this time, because many senders repeat it at once."""


class LocalToken:
    """The token of a request that this node sends to itself. `after` must be durable before `then` gets the answer."""

    __slots__ = ("after", "then", "version")

    def __init__(self, version: int, then: Then, after: Durable = Durable.NOTHING) -> None:
        self.version = version
        self.then = then
        self.after = after


class EditingToken(NamedTuple):
    """Wraps the token of a request. `edit` changes the answer before it is sent."""

    token: Token
    edit: Callable[[Message], None]


class Runtime:
    """The environment of one node.

    If the disk refuses a call, `storage` raises `StorageError`. `without` names the protections that a simulation
    has switched off. `reached` collects the rare situations that happen.
    """

    def __init__(
        self,
        storage: Storage,
        chance: Chance,
        without: frozenset[Protection] = frozenset(),
        reached: set[Situation] | None = None,
        limits: NodeLimits = SHIPPED,
    ) -> None:
        self.without = without
        self.limits = limits
        self.syncs_always = False
        """`--fsync always`, in this process. It says nothing about other nodes, or about an earlier process."""
        self.syncs_at_intervals = False
        """`--fsync interval`. Only then must the core order the syncs of different logs (`tautolog.core.partition.produce.flushes`)."""
        self.reached: set[Situation] = set() if reached is None else reached
        self.storage = storage
        self.small_files = SmallFiles(storage)
        self.chance = chance
        self.now = Instant(0, 0)
        self.clock = Clock(lambda: self.now)
        """Each deletion because of an age must ask it."""
        self.founding_id = ""
        self.forbids: Callable[[Address, str], str] = lambda _to, _channel: ""
        """Why no request may leave on a channel. `tautolog.core.identity` sets this and `founding_id`."""
        self.timers = Timers(limits)
        self.outbox: list[Effect] = []
        self.disk_reads = DiskReads(storage, lambda read: self.outbox.append(read))  # noqa: PLW0108  # a check may replace the list
        self.slices = Slices(self.timers, lambda: self.now, self.contain, self.recover, self.disk_reads)
        self.kept_records = RecordQueue(limits)
        """The server serves no Produce request of a connection that has too many here."""
        self.kept_answers = AnswerQueue(limits.answer_bytes)
        """The answers that have not left yet. This queue limits the size of each fetch, and the server tells it when an
        answer has left."""
        self.loggers = Loggers()
        self.problems = Problems()
        self.traffic: defaultdict[bytes, Traffic] | None = None
        """The totals of each topic id, if the server wants metrics."""
        self._calls: dict[int, Then] = {}
        self._store_calls: dict[int, Callable[[StoreOutcome], None]] = {}
        self._last_call = 0

    def after(self, delay_ms: int, action: Action, name: TimerName | None = None, subject: object = None) -> Timer:
        """Run `action` once, `delay_ms` from now."""
        return self.timers.at(self.now.monotonic_ms + delay_ms, action, name, subject)

    def reply(self, token: Token, message: Message | ErrorCode | None, after: Durable = Durable.DATA) -> None:
        """Answer a request that is still open. None ends the request without an answer (`acks=0`)."""
        while type(token) is EditingToken:
            if isinstance(message, Message):
                token.edit(message)
            token = token.token
        if type(token) is LocalToken:
            assert message is not None
            self.outbox.append(Synced(partial(token.then, Answer(token.version, message)), token.after, forced=False))
        else:
            self.outbox.append(Reply(token, message, after))

    def report(self, level: str, text: str) -> None:
        """Write one line to the log, if the level of the root logger permits it."""
        if self.loggers.says(level):
            self.outbox.append(Report(level, text))

    def contain(self, what: str, error: Exception) -> None:
        """Report an exception that `what` has raised, and continue. The caller then mends what may be half changed.

        A failed sync, a broken invariant of replicated state and the data of a newer program are raised again, because a node that
        continued after them could acknowledge records that it does not have.
        """
        if isinstance(error, (SyncFailed, InvariantBroken, NewerDataError)):
            raise error
        self.outbox.append(Contained(what, error))

    def recover(self, what: str, error: Exception) -> None:
        """Contain an exception that has ended a step, and load the state again that the step may have left half changed."""
        self.contain(what, error)

    def when_durable(self, action: Action, after: Durable = Durable.METADATA, *, forced: bool = True) -> None:
        """Run `action` when all data written so far is durable: the whole disk, or only the metadata folder.

        If it is not `forced`, data is as durable as `--fsync` requires.
        """
        self.outbox.append(Synced(action, after, forced))

    def sync_folder(self, folder: str, then: Action) -> None:
        """Sync all that was written so far to one log, whatever `--fsync` says. This is cheaper than a sync of the whole disk."""
        self.outbox.append(Synced(then, Durable.DATA, folder=folder))

    def when_synced(self, action: Action) -> None:
        """Run `action` when all records written so far are durable. This causes no sync, so with `--fsync never` it may take minutes."""
        self.outbox.append(Synced(action, Durable.DATA, patient=True))

    def call(
        self,
        to: Address,
        channel: str,
        key: int,
        versions: tuple[int, int],
        body: Message,
        then: Then,
        *,
        timeout_ms: int,
        after: Durable = Durable.DATA,
        client: Peer | None = None,
        progress: Action | None = None,
    ) -> None:
        """Send a request to another node. `then` gets the outcome; see `tautolog.core.runtime.node.Call`."""
        if why := self.forbids(to, channel):
            self.after(REFUSAL_MS, partial(then, Failure(FailureKind.UNREACHABLE, why)), TimerName.REFUSED_CALL)
            return
        number = self._last_call = self._last_call + 1
        self._calls[number] = then
        self.outbox.append(
            Call(number, to, channel, key, versions, body, timeout_ms, after, client, progress, self.founding_id)
        )

    def call_store(self, request: StoreRequest, then: Callable[[StoreOutcome], None], timeout_ms: int) -> None:
        """Send a request to the object store. `tautolog.core.remote.port` has a method for each kind."""
        self._last_call += 1
        self._store_calls[self._last_call] = then
        self.outbox.append(StoreCall(self._last_call, request, timeout_ms))

    # called by the server

    def durable(self, now: Instant, mark: Action) -> None:
        """The data that a `Synced` effect waited for is durable."""
        self.now = self.clock.read(now)
        try:
            mark()
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.recover("the work after a sync", error)

    def answered(self, now: Instant, number: int, outcome: Answer | Failure) -> None:
        """A call has its outcome."""
        self.now = self.clock.read(now)
        try:
            self._calls.pop(number)(outcome)
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.recover("the work after the answer of another node", error)

    def store_answered(self, now: Instant, number: int, outcome: StoreOutcome) -> None:
        """A call to the object store has its outcome."""
        self.now = self.clock.read(now)
        try:
            self._store_calls.pop(number)(outcome)
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.recover("the work after an answer of the object store", error)

    def disk_answered(self, now: Instant, extent: Extent, timed_out: bool) -> None:  # noqa: FBT001  # a step has no keywords
        """Continue the work that has waited for a `DiskRead`.

        The storage now has the bytes or the error of that read, unless the file has changed.
        """
        self.now = self.clock.read(now)
        for action in self.disk_reads.end(extent, timed_out=timed_out):
            try:
                action()
            except Exception as error:  # noqa: BLE001  # a failure stays where it happened
                self.recover("the work after a read from the disk", error)

    def wake(self, now: Instant) -> None:
        """Run all timers that have expired."""
        self.now = self.clock.read(now)
        for action in self.timers.due(now.monotonic_ms):
            try:
                action()
            except Exception as error:  # noqa: BLE001  # a failure stays where it happened
                self.recover("a timer", error)

    def next_wake(self) -> int | None:
        """Return when to call `wake` next, in `monotonic_ms`."""
        return self.timers.next_deadline()
