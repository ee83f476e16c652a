"""The interface of all stores. A store has the state that survives a worker and that the workers of a group share.

A store belongs to one consumer group. It has the finished messages, the number of failed attempts of others, the
leases, the reports of the workers, and *facts* (`facts.py`). The committed offset in Kafka decides where a group
continues. `group/resume.py` compares the two.

Each call takes many messages, because a worker saves a few times a second, not for each message. Every call is atomic. If a process
crashes between two calls, its unsaved messages are processed again.
"""

from __future__ import annotations

import json
import math
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from enum import IntEnum
from hashlib import blake2b
from types import TracebackType
from typing import Any, NamedTuple, Self, TypedDict

from attrs import Factory, asdict, define, field, fields_dict, frozen

from tautolog.worker.errors import Reject, StoreError
from tautolog.worker.message import DeadLetter
from tautolog.worker.store.outbox import Entry, StoredOutbox
from tautolog.worker.store.ranges import contains, insert, union, without

KEEP_IDS_SECONDS = 14 * 86_400
"""The minimum time for which ids are kept. A message or a dead letter should not be sent again later."""
OF_ANOTHER_ATTEMPT = (
    "this is the transaction of another message, which a pool or a variable has kept: "
    "use message.transaction, or an engine of tautolog.worker.sqlalchemy"
)


class StoreUnavailable(StoreError):  # noqa: N818  # it is a state, not an error of the caller
    """The store does not answer now. Nothing is lost: wait, and repeat the call."""


class LeaseLost(StoreError):  # noqa: N818  # same
    """Another worker has taken over a lease. This call has saved nothing."""


class RolledBack(StoreError):  # noqa: N818  # same
    """The database has ended a transaction with `error`, such as a deadlock. Nothing is written, and another attempt may succeed.

    `repeats` is set if the attempt itself is a likely cause. It says how often it may be repeated before it counts as failed.
    """

    def __init__(self, error: Exception, repeats: int | None = None) -> None:
        super().__init__(str(error))
        self.repeats = repeats
        self.error = error


class IdsTaken(StoreError):  # noqa: N818  # same
    """A transaction has not begun, because the messages with these `ids` are finished. Without any, another attempt has one of its ids."""

    def __init__(self, ids: Collection[str] = ()) -> None:
        super().__init__("another attempt has the id of this message")
        self.ids = ids


class PartlyRefused(Reject):
    """Redis has committed a transaction without some of its commands. It undoes nothing, so the handler must not run again.

    `refused` and `executed` have the index of each message whose `transaction` got such a command. A handler may also use the
    `transaction` of one message for its whole batch. Then the commands can belong to any message.
    """

    def __init__(self, text: str, refused: Collection[int], executed: Collection[int]) -> None:
        super().__init__(text)
        self._refused = refused
        self._executed = executed
        self._traceable = len({*refused, *executed}) > 1

    def concerns(self, message: int) -> bool:
        """Whether a command of this message may have been refused."""
        return message in self._refused if self._traceable else bool(self._refused)

    def has_executed(self, message: int) -> bool:
        """Whether a command of this message may have been executed."""
        return message in self._executed if self._traceable else bool(self._executed)


class Partition(NamedTuple):
    """The id of a partition. It contains the topic id, so a topic that is deleted and created again has no stored state."""

    topic_id: str
    number: int

    def __str__(self) -> str:
        return f"{self.topic_id}:{self.number}"


class PlacedId(str):
    """An automatic id with the place of the record that has had its effect, so that a reset can forget it.

    It is stored and looked up like any other id. Beside that, a store keeps an index from places to ids.

    Attributes:
        log: The partition of the record, as `str` or `of_own_ids` names it. That of a delayed message is its source.
        offset: Its offset there.

    """

    __slots__ = ("log", "offset")
    log: str
    offset: int


def placed(key: str, log: str, offset: int) -> PlacedId:
    """Give an id its place."""
    result = PlacedId(key)
    result.log = log
    result.offset = offset
    return result


def of_own_ids(partition: Partition | str) -> str:
    """The `log` of the ids that are made from the place itself. They end with their record, in a truncation."""
    return f"{partition}:own"


class Running(IntEnum):
    """Whether a message ran when its note was written, and whether other handlers of the process could run, too."""

    NO = 0
    WITH_OTHERS = 1
    ALONE = 2


class Note(NamedTuple):
    """What the next owner must know about an unfinished message, besides its failed attempts.

    Attributes:
        due: the time of the next attempt, in seconds since 1970, or 0.
        crashes: the number of processes that ended during its earlier attempts.
        running: a value of `Running`.

    """

    due: float = 0.0
    crashes: int = 0
    running: int = Running.NO


@define
class Progress:
    """The changes since the last save.

    Attributes:
        finished: the finished offsets of each partition, as ranges. A range may cover offsets without a message (transaction
            markers, compacted records), so the first range should start at the end of the last save.
        ids: the ids of finished messages that have one: ids from the user, and automatic ones, which are `PlacedId`s.
        attempts: how often each message has failed, by offset.
        dead: the messages that will be written to a dead-letter topic, by offset. After that, the offset is finished.
        notes: the new notes of messages, by offset.
        open: True when a worker begins to run handlers for a partition, False when it has ended them.
        reopened: offsets that are no longer finished, because Redis has refused a command of their transaction.
        ready: for `Store.transaction`, the `time.monotonic()` from which on the transaction could have begun.
        sent: for `Store.transaction`, the records for the outbox. The block may still add some.
        epochs: the leader epoch in which all offsets of a partition are valid: the stored ones, and those of these changes. The store
            keeps the highest epoch, because two saves of a worker may overtake each other.
        replaced: for `Store.save`, the partitions whose state is deleted before the changes are added.
        unfenced: for `Store.save`, no lease protects these changes, so they may come from an expelled worker that has read lost
            records. The store ignores `finished` for a partition if it has a later epoch.
        moved: for `Store.save`, the partitions whose inline attempts and notes these changes replace.
        facts: for `Store.save`, the new values of facts.
        forgotten: for `Store.save`, an offset for the `log` of some `PlacedId`s. The ids from there on are deleted. A
            server deletes them in several steps, each under the leases, before it saves the rest.
        expected: for `Store.save` of PostgreSQL, offsets that must be finished already. If they are not, the store was
            restored, and the save raises `LeaseLost`.

    """

    finished: dict[Partition, list[range]] = Factory(dict)
    ids: list[str] = Factory(list)
    attempts: dict[Partition, dict[int, int]] = Factory(dict)
    dead: dict[Partition, dict[int, DeadLetter]] = Factory(dict)
    notes: dict[Partition, dict[int, Note]] = Factory(dict)
    open: dict[Partition, bool] = Factory(dict)
    reopened: dict[Partition, list[int]] = Factory(dict)
    ready: float = math.inf
    sent: list[Entry] = Factory(list)
    epochs: dict[Partition, int] = Factory(dict)
    replaced: list[Partition] = Factory(list)
    unfenced: bool = False
    moved: list[Partition] = Factory(list)
    facts: dict[str, str] = Factory(dict)
    forgotten: dict[str, int] = Factory(dict)
    expected: dict[Partition, list[range]] = Factory(dict)

    def replace(self, partition: Partition, known: Known) -> None:
        """Add the changes after which the store has exactly this state for a partition."""
        self.finished[partition] = known.finished
        self.attempts[partition] = known.attempts
        self.dead[partition] = known.dead
        self.notes[partition] = known.notes
        self.open[partition] = known.open
        self.epochs[partition] = known.epoch
        self.replaced.append(partition)

    def partitions(self) -> set[Partition]:
        """The partitions with changes."""
        by_offset = *self.finished, *self.attempts, *self.dead, *self.notes, *self.reopened
        return {*by_offset, *self.open, *self.epochs, *self.replaced, *self.moved}


@define
class Known:
    """The stored state of one partition. `finished` is sorted; the dictionaries are only for unfinished offsets.

    `epoch` is the leader epoch in which these offsets are valid, or -1 for progress that was stored without one.

    `inline` has the offsets whose attempts or notes are still to be moved into rows (`layout.py`).
    """

    finished: list[range] = Factory(list)
    attempts: dict[int, int] = Factory(dict)
    dead: dict[int, DeadLetter] = Factory(dict)
    notes: dict[int, Note] = Factory(dict)
    open: bool = False
    epoch: int = -1
    inline: set[int] = field(factory=set, eq=False, repr=False)

    @property
    def end(self) -> int:
        """The offset after the last message that was finished or begun."""
        begun = [*(offset for offset, count in self.attempts.items() if count), *self.dead, *self.notes]
        return max(self.finished[-1].stop if self.finished else 0, max(begun, default=-1) + 1)

    @property
    def has_progress(self) -> bool:
        """Whether a worker has saved anything, if only that it has begun at offset 0 (`group/resume.py`)."""
        return bool(self.finished or self.attempts or self.dead or self.notes)

    def below(self, end: int, epoch: int) -> Known:
        """The state of the offsets below `end`, which are valid in this epoch."""
        return Known(
            [range(offsets.start, min(offsets.stop, end)) for offsets in self.finished if offsets.start < end],
            {offset: count for offset, count in self.attempts.items() if offset < end},
            {offset: letter for offset, letter in self.dead.items() if offset < end},
            {offset: note for offset, note in self.notes.items() if offset < end},
            self.open,
            epoch,
        )

    def moving(self, partition: Partition) -> Progress:
        """The changes that move the inline attempts and notes into rows, so that later saves need not rewrite them."""
        offsets = sorted({0, *self.inline})
        return Progress(
            attempts={partition: {offset: self.attempts[offset] for offset in offsets if offset in self.attempts}},
            notes={partition: {offset: self.notes[offset] for offset in offsets if offset in self.notes}},
            moved=[partition],
        )

    def is_finished(self, offset: int) -> bool:
        """Whether the message at this offset needs no more work."""
        return contains(self.finished, offset)

    def add(self, progress: Progress, partition: Partition) -> None:
        """Add the changes in this partition."""
        epoch = progress.epochs.get(partition, -1)
        reopened = progress.reopened.get(partition, ())
        finished = []
        if not (progress.unfenced and 0 <= epoch < self.epoch):
            finished = without(union((), progress.finished.get(partition, ())), reopened)
        if reopened:
            self.finished = without(self.finished, reopened)
        insert(self.finished, finished)
        self._add_entries(self.attempts, progress.attempts.get(partition, {}), finished)
        self._add_entries(self.dead, progress.dead.get(partition, {}), finished)
        self._add_entries(self.notes, progress.notes.get(partition, {}), finished)
        self.open = progress.open.get(partition, self.open)
        self.epoch = max(self.epoch, epoch)

    def _add_entries(self, entries: dict[int, Any], new: Mapping[int, Any], finished: Iterable[range]) -> None:
        _drop(entries, finished)
        for offset, entry in new.items():
            if entry == Note() or self.is_finished(offset):
                entries.pop(offset, None)
            else:
                entries[offset] = entry


class ScheduleStatus(TypedDict):
    """A schedule, its last and its next tick in seconds since 1970, and the reason why it may be late."""

    name: str
    last: float | None
    next: float
    problem: str | None


@frozen
class WorkerStatus:
    """The report of a worker, about once a second.

    Attributes:
        worker: its name: host and process id.
        doing: a short text for the operator, such as "running 12 handlers".
        rate: finished messages per second since the last report.
        busy: the share of its capacity that it used in this time, from 0 to 1.
        lag: the unfinished messages of each partition that is assigned to it, by name, such as "orders-0".
        ends: the end offsets of these partitions.
        finished, retries, dead_letters: totals since it started.
        uptime: seconds since it started.
        deleted: the total of offsets that retention deleted before they were read.
        waiting: the number of delayed messages by topic. One worker of the group reports each topic.
        waits: what a partition waits for, by its name.
        schedules: the state of each schedule that it owns, by the name of its partition.

    """

    worker: str
    doing: str = "starting"
    rate: float = 0.0
    busy: float = 0.0
    lag: dict[str, int] = Factory(dict)
    ends: dict[str, int] = Factory(dict)
    finished: int = 0
    retries: int = 0
    dead_letters: int = 0
    uptime: float = 0.0
    deleted: int = 0
    waiting: dict[str, int] = Factory(dict)
    waits: dict[str, str] = Factory(dict)
    schedules: dict[str, ScheduleStatus] = Factory(dict)

    def stored(self) -> str:
        """The report as JSON."""
        return json.dumps(asdict(self))

    @classmethod
    def from_stored(cls, text: str | bytes) -> WorkerStatus:
        """Read the result of `stored`. Fields of a later version are left out."""
        return cls(**{name: value for name, value in json.loads(text).items() if name in fields_dict(cls)})


class Store(ABC):
    """The store of one group. Use it in `async with`, which opens and closes it.

    Attributes:
        outbox: The outbox of an open store, or None if it has none.
        keeps_places: Whether it can forget a `PlacedId`. PostgreSQL cannot until its tables are upgraded.
        claims_ids: Whether `transaction` itself raises `IdsTaken`, so that its ids need neither `seen` nor leases.
        exchanges_ids: Whether `exchange_ids` needs only one round trip, and no sync.
        connections: The number of calls that can run at the same time, or None if there is no limit.

    """

    outbox: StoredOutbox | None = None
    keeps_places = True
    claims_ids = False
    exchanges_ids = False
    connections: int | None = None

    def __init__(self, group: str) -> None:
        self.group = group

    @abstractmethod
    async def open(self) -> None:
        """Connect, and create missing tables. Raises `StoreError` if the store cannot keep its guarantees."""

    @abstractmethod
    async def close(self) -> None:
        """Close the connections. The saved state stays."""

    @abstractmethod
    async def load(self, partitions: Collection[Partition]) -> dict[Partition, Known]:
        """Return the state of each of these partitions, for their new owner."""

    async def is_finished(self, partition: Partition, offset: int) -> bool:
        """Whether the message at this offset is finished."""
        return (await self.load([partition]))[partition].is_finished(offset)

    @abstractmethod
    async def has_ids_from(self, log: str, offset: int) -> bool:
        """Whether a `PlacedId` of this log has this offset or a later one."""

    @abstractmethod
    async def seen(self, ids: Collection[str]) -> set[str]:
        """Return the ids whose messages are finished."""

    async def exchange_ids(self, finished: list[str], held: Mapping[str, int], wanted: list[str]) -> set[str]:
        """`save` the `finished` ids under these leases, and return what `seen` then says of the `wanted` ones."""
        if finished:
            await self.save(Progress(ids=finished), held)
        return await self.seen(wanted) if wanted else set()

    @abstractmethod
    async def save(self, progress: Progress, held: Mapping[str, int] | None = None) -> None:
        """Save progress. Raises `LeaseLost`, and saves nothing, if another worker has taken over one of the leases `held`.

        Call this before you commit offsets to Kafka. It makes the progress and all earlier transactions durable.
        """

    @abstractmethod
    def transaction(self, progress: Progress, held: Mapping[str, int]) -> AbstractAsyncContextManager[Any]:
        """Write effects and progress in one transaction. If the block raises an exception, nothing is written.

        The block gets the transaction of the store (a connection, or a Redis `MULTI` pipeline) and writes its effects in
        it. When the block ends, the progress is added and the transaction is committed. If another worker has taken over one of the
        leases, nothing is written and `LeaseLost` is raised. After the block, the transaction refuses every write.

        An exception after the end of the block does not prove that the commit has failed, unless it is `LeaseLost` or
        `RolledBack`. But the commit is no longer under way then, so `is_finished` has the result.
        """

    @abstractmethod
    async def lease(self, names: Iterable[str], owner: str, seconds: float, *, force: bool = False) -> dict[str, int]:
        """Take or renew leases that are free, expired, or held by this owner. Return the fencing token of each granted lease.

        Each new token is greater than all earlier ones. An owner that renews its lease in time keeps its token. With a new token,
        another owner may have held the lease in between. `force` also takes leases that another owner holds.
        """

    async def reserve(self, owners: Mapping[str, str], seconds: float) -> set[str]:
        """Like `lease`, with an owner for each name and without fencing tokens. Return the names that other owners hold.

        A store with round trips or syncs does this in one call, because a batch has hundreds of names.
        """
        return {name for name, owner in owners.items() if not await self.lease([name], owner, seconds)}

    @abstractmethod
    async def release(self, held: Mapping[str, int]) -> None:
        """Release the leases that still have these tokens."""

    @abstractmethod
    async def record(self, name: str, value: str) -> None:
        """Keep a fact, unless the store has one with this name. Both texts must be ASCII."""

    @abstractmethod
    async def facts(self, names: Collection[str]) -> dict[str, str]:
        """Return the values of those facts that are recorded."""

    @abstractmethod
    async def report(self, status: WorkerStatus, seconds: float = 10.0) -> None:
        """Store the report of a worker. It expires after `seconds`. This and `workers` never wait for a `transaction`."""

    @abstractmethod
    async def workers(self) -> list[WorkerStatus]:
        """Return the latest reports of the group's workers, in the order of their names."""

    async def _has_transaction(self, progress: Progress) -> bool:
        """Whether the transaction with this progress is committed. It is atomic, so one of its offsets tells."""
        for partition, finished in progress.finished.items():
            for offsets in finished:
                return await self.is_finished(partition, offsets.start)
        return True

    def has_lost(self, partition: Partition) -> bool:  # noqa: ARG002  # for subclasses
        """Whether the store knows that it has lost writes of this partition since this worker has opened it."""
        return False

    def owed_saves(self) -> Collection[Partition]:
        """The partitions with a `transaction` whose effects are executed, but whose progress the store still refuses.

        If such a call is cancelled, or its lease ends, the next owner repeats the effects.
        """
        return ()

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


def _drop(entries: dict[int, Any], ranges: Iterable[range]) -> None:
    """Delete the entries of these offsets. A range may be far longer than the dictionary, or far shorter."""
    for offsets in ranges:
        candidates = offsets if len(offsets) < len(entries) else [offset for offset in entries if offset in offsets]
        for offset in candidates:
            entries.pop(offset, None)


def token_at(seconds: float) -> int:
    """The fencing token that a store's counter leaps to at this Unix time, in case it has returned to an older state.

    It counts units of 10 µs since 2020. No store grants tokens that fast, so it exceeds all that are lost. And it has
    at most 14 digits until 2051, which is all that the scripts of 0.14 can write in Redis.

    >>> token_at(1_577_836_801.5)
    150000
    """
    return int((seconds - 1_577_836_800) * 100_000)


def hash_of(one: str) -> int:
    """The 64-bit hash that a store keeps for an id.

    If the store has 10 million ids, the hash of one new id in 1,800,000,000,000 is equal to one of them.
    A hash takes about 11 bytes in Redis and 8 in SQLite. With "lease" and "inbox", a delayed message without an id of
    its own takes three.
    """
    return int.from_bytes(blake2b(one.encode(errors="surrogatepass"), digest_size=8).digest())


def refuse_later_version(name: str, found: int, known: int) -> None:
    """Raise `StoreError` if a later version of Tautolog has changed a store so that this one cannot use it."""
    if found != known:
        raise StoreError(f"{name} has tables of version {found}, and this worker knows {known}: upgrade Tautolog")
