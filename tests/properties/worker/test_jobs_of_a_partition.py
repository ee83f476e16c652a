"""The jobs of one partition, without Kafka: each way in which a run, its commit or its dead letter can end, also in a batch.

* Each message gets one effect or one dead letter, and a copy gets none. Only then it is finished. The store knows a letter first.
* A handler gets its messages unchanged, in the order of their keys, and not before their time. Only a failed run counts as an attempt.
* A new owner continues exactly where the last one has stopped. A handler that was cancelled has no effect, even if it returns.
* At rest no state and no lease of an id is left, and exactly `concurrency` handlers can run.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from contextvars import copy_context
from types import SimpleNamespace
from typing import Any, Final

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError
from attrs import define, evolve

from support.draws import drawn
from support.sizes import size
from support.worker_world.fates import next_attempts
from support.worker_world.kafka import GROUP
from support.worker_world.model_store import Database, ModelStore, ModelTransaction
from support.worker_world.part import PartScenario
from support.worker_world.scenario import SOURCE, named
from tautolog.worker import Message, Reject, Retry, SendError
from tautolog.worker.group.saving import Saver
from tautolog.worker.handling.crashes import WATCH_SECONDS
from tautolog.worker.handling.ids import Ids
from tautolog.worker.handling.processing import REPEATS, Processor
from tautolog.worker.handling.runners import Runners
from tautolog.worker.message import DeadLetter, Origin
from tautolog.worker.partition.assigned import Assigned
from tautolog.worker.partition.leases import Leases
from tautolog.worker.steps import NotNow, Proceed
from tautolog.worker.store import (
    Known,
    LeaseLost,
    Note,
    Partition,
    PartlyRefused,
    Progress,
    RolledBack,
    Running,
    StoreError,
    StoreUnavailable,
)
from tautolog.worker.store.base import IdsTaken
from tautolog.worker.store.retrying import RetryingStore
from tautolog.worker.telemetry.counters import Counters
from tautolog.worker.worker import options_of

pytestmark = pytest.mark.slow

_KINDS: Final = (
    "plain",
    "plain",
    "copy",
    "fails",
    "asks",
    "hopeless",
    "rejected",
    "expired",
    "expired",
    "early",
    "not now",
)
_IN_STORE: Final = ("rolled back", "unanswered", "id lost", "refused", "partly refused")
_DEAD: Final = frozenset(("hopeless", "rejected", "expired", "refused", "partly refused", "deadlock"))
_TASKS: Final = 3
_PAUSE_MS: Final = 400


@define
class _Case:
    """A message and its past. A copy has the number of its original as its value."""

    kind: str
    key: bytes | None
    value: int
    headers: tuple[tuple[str, bytes], ...]
    not_before_ms: int
    obstacles: int
    """So often the store, a step or the dead-letter topic still refuses it."""
    failures: int = 0
    letters: int = 0
    attempt: int = 0
    """That of its last run."""
    attempts: tuple[int, ...] = (1,)
    """The numbers that its next run can have."""


class _Store(ModelStore):
    """Ends a transaction as the kinds of its messages say, in the ways of PostgreSQL and Redis."""

    def __init__(self, database: Database, cases: list[_Case], note_failure: Callable[[list[_Case]], None]) -> None:
        super().__init__(database, GROUP)
        self._cases = cases
        self._note_failure = note_failure
        self.leased: dict[str, int] = {}

    async def lease(self, names: Iterable[str], owner: str, seconds: float, *, force: bool = False) -> dict[str, int]:
        granted = await super().lease(names, owner, seconds, force=force)
        self.leased |= granted
        return granted

    @asynccontextmanager
    async def transaction(self, progress: Progress, held: Mapping[str, int]) -> AsyncIterator[ModelTransaction]:
        if self.claims_ids and (taken := await self.seen(progress.ids)):
            raise IdsTaken(sorted(taken)[:1])
        async with super().transaction(progress, held) as transaction:
            yield transaction
            cases = [self._cases[number] for number in transaction.effects]
            for case in cases:
                if case.kind in {"rolled back", "unanswered"} and case.obstacles:
                    case.obstacles -= 1
                    raise (
                        RolledBack(OSError("a deadlock"))
                        if case.kind == "rolled back"
                        else StoreUnavailable("no answer")
                    )
                if case.kind == "id lost" and case.obstacles:
                    case.obstacles -= 1
                    raise LeaseLost("another worker has the lease on an id")
                if case.kind == "deadlock":
                    case.obstacles = (case.obstacles + 1) % (REPEATS + 1)
                    if not case.obstacles:
                        self._note_failure([case])
                    raise RolledBack(OSError("a deadlock"))
            if any(case.kind == "refused" for case in cases):
                self._note_failure(cases)
                raise StoreError("a constraint fails at the commit")
            refused = [at for at, case in enumerate(cases) if case.kind == "partly refused"]
            transaction.effects = [case.value for case in cases if case.kind != "partly refused"]
        if refused:
            raise PartlyRefused("a wrong type", refused, [at for at in range(len(cases)) if at not in refused])


class Jobs(PartScenario):
    """It stands for the consumer and the producer of dead letters, too."""

    def __init__(self, draws, variant, kafka):
        super().__init__(draws, variant, kafka)
        self._name, self._batch = self.variant
        self._ids = draws.choose("ids", ["header", "header", "function", *["origin"] * (self._name != "at-least-once")])
        self._expires_after = draws.choose("expires_after", [None, 3600])
        self._retries = draws.choose("retries", [1, 2, 3])
        self._database, self._counters = self.model.database, Counters()
        self._cases: list[_Case] = []
        self._timestamps: dict[int, int] = {}
        """By value, because a copy of a delayed message has the timestamp of its original."""
        self._log = Partition("first", 0)
        self._committed = self._hanging = self._losses = 0

    async def main(self) -> None:
        draws, processor = self.draws, self._assemble()
        async with asyncio.TaskGroup() as tasks:
            self._runners.start(tasks, processor.process)
            await self._open()
            for _ in range(3):
                kinds = draws.some(_KINDS + _IN_STORE * (self._name == "inbox"), 350_000)
                for _ in range(7):
                    self._add(draws.pick([*kinds, "plain"]))
                self._fetch()
                await asyncio.sleep(draws.pick([0.01, 0.3, 3]))
                await self._saver.save([self._partition])
                if draws.happens(330_000):
                    await self._release(60, late=0)
                    await self._open()
            await self._rest()
            await self._copies_at_once()
            with self.raising("a record that is sent after the end of its run", SendError):
                self._context.run(self._worker.send, SOURCE, b"late").close()
            await self._suspect()
            await self._hang()
            if self._name == "inbox":
                await self._lose_lease()
            self._runners.stop()

    def _assemble(self) -> Processor:
        self.settings["guarantee"] = self._name
        worker, store = self.worker(), _Store(self._database, self._cases, self._note_failure)
        self._store, self._worker = store, worker
        store.claims_ids = bool(self.draws.below(2))
        own_id = (lambda message: dict(message.headers).get("order")) if self._ids == "function" else None
        worker.on(
            SOURCE,
            retries=self._retries,
            batch=self._batch,
            id=own_id,
            first_delay=0.1,
            delayed=True,
            expires_after=self._expires_after,
        )(self._handle)
        self._subscription = evolve(worker.subscriptions[SOURCE], outer=(self._step,) * (self.draws.below(3) == 0))
        guarantee, retrying = options_of(worker).guarantee, RetryingStore(store)
        self._leases = Leases(retrying, "owner") if guarantee.leases else None
        self._runners = Runners(_TASKS, retrying.available)
        substitute: Any = SimpleNamespace(send=self._send_letter, commit=self._commit)
        self._saver = Saver(retrying, substitute, None, None, self._lost)
        return Processor(
            store=retrying,
            ids=Ids(retrying, self._leases),
            dead_letters=substitute,
            group=GROUP,
            outgoing=worker.outgoing,
            guarantee=guarantee,
            threads=substitute,
            run=self._runners.put,
            lost=self._lost,
            counters=self._counters,
            history=None,
        )

    def _lost(self, _partition: Assigned) -> None:
        self._losses += 1

    def _add(self, kind: str) -> None:
        draws, number = self.draws, len(self._cases)
        originals = [one for one in self._cases if one.kind == "plain" and one.key is not None]
        if kind == "copy" and originals:
            self._cases.append(evolve(draws.pick(originals[-2:]), kind=kind))
            return
        kind, due_ms = (
            "plain" if kind == "copy" else kind,
            self.wall_ms + draws.pick([20, 1500]) if kind == "early" else 0,
        )
        headers = {
            "plain": (("tautolog.id" if self._ids == "header" else "order", b"%d" % number),),
            "expired": (("tautolog.expires_at", b"%d" % (self.wall_ms - 1)),),
            "early": (("tautolog.deliver_at", b"%d" % due_ms),),
        }
        if self._expires_after:  # its timestamp says it
            del headers["expired"]
        self._cases.append(
            _Case(kind, draws.pick([b"a", b"b", b"", None]), number, headers.get(kind, ()), due_ms, draws.below(3))
        )

    async def _open(self) -> None:
        self.draws.step("the worker gets the partition")
        held = await self._leases.take([str(self._log)]) if self._leases else {}
        self._partition = Assigned(
            TopicPartition(SOURCE, 0), self._log, self._subscription, self._committed, await self._known(), held
        )
        self._fetch()

    async def _known(self) -> Known:
        return (await self._database.memory.load([self._log]))[self._log]

    def _fetch(self) -> None:
        messages, first = [], self._partition.offsets.next
        for offset, case in enumerate(self._cases[first:], first):
            self.draws.step(
                f"message {offset} is fetched: {case.kind}, key {case.key}, {case.obstacles} refusals to come"
            )
            timestamp = self._timestamps.setdefault(case.value, self.wall_ms)
            messages.append(Message(SOURCE, 0, offset, case.key, b"%d" % case.value, case.headers, timestamp))
            messages[-1].timestamp -= 3_600_001 * (case.kind == "expired")
            messages[-1].origin = Origin("topic", case.value) if self._ids == "origin" else None
        self._partition.offsets.weigh({one.offset: 100 + one.offset for one in messages})
        for job in self._partition.accept_messages(messages) if messages else ():
            self._runners.put(job)

    async def _release(self, seconds: float, *, late: int) -> None:
        self.draws.step(f"the worker gives up the partition within {seconds} s")
        self.expect(
            "the number of cancelled handlers", len(await self._runners.drain([self._partition], seconds)), late
        )
        await self._saver.save([self._partition])
        known = await self._known()
        if known.open or any(note.running for note in known.notes.values()):
            self.broken(f"a clean stop looks like a crash: {known}")

    async def _rest(self) -> None:
        partition, end = self._partition, len(self._cases)
        await self.becomes("the first unfinished offset", lambda: partition.offsets.committable, end, 120_000)
        await self._release(60, late=0)
        left = (
            partition.pending,
            partition.offsets.unfinished_bytes,
            partition.jobs.transactions,
            partition.flags.flagged,
        )
        self.expect("the state of a finished partition", left, ({}, 0, {}, {}))
        self.expect(
            "its committed offset and its stored state",
            (self._committed, await self._known()),
            (end, Known([range(end)])),
        )
        self.expect("the number of lost partitions", self._losses, 0)
        names = [name for name in self._store.leased if name != str(self._log)]
        self.expect("the list of the free ids", list(await self._database.memory.lease(names, "other", 0)), names)
        counted = self._counters.finished[SOURCE], self._counters.dead_letters[SOURCE]
        self.expect("the counters", counted, (len(self._database.effects), sum(one.letters for one in self._cases)))

    async def _copies_at_once(self) -> None:
        """Without a key, only their id keeps them apart. Before them, a commit that never succeeds must use up its retries."""
        if self._name == "inbox" and not self._batch:
            self._cases.append(_Case("deadlock", None, len(self._cases), (), 0, 0))
        self._add("plain")
        self._cases[-1].key = None
        self._cases += [evolve(self._cases[-1], kind="copy") for _ in range(2)]
        if not self._store.claims_ids:  # an earlier release has stored the id itself
            await self._store.save(Progress(ids=["old"]))
            self._cases.append(evolve(self._cases[-1], headers=(("tautolog.id", b"old"),)))
        await self._open()
        await self._rest()

    async def _suspect(self) -> None:
        """A message that has run during a crash runs alone at once, and is no suspect after a run that it has survived."""
        number, log = len(self._cases), self._log
        self._cases.append(_Case("suspect", None, number, (), 0, 0))
        self._add("fails")
        await self._store.save(Progress(notes={log: {number: Note(running=Running.WITH_OTHERS)}}, open={log: True}))
        await self._open()
        await self.until(lambda: ["a message has not run after a crash"] * (not self._cases[-1].failures), 300)
        await self._runners.drain([self._partition], 60)
        await self._saver.save([self._partition])
        known = await self._known()
        flags = {offset: note for offset, note in known.notes.items() if note.running or note.crashes}
        self.expect("the flags after their runs, and whether the search goes on", (flags, known.open), ({}, True))
        await self._open()
        await asyncio.sleep(WATCH_SECONDS + 1)
        await self._rest()

    async def _lose_lease(self) -> None:
        for case in self._cases[-_TASKS - 1 :]:
            case.kind = "taken over"
        effects = list(self._database.effects)
        await self._open()
        await asyncio.sleep(0.1)
        self.expect(
            "the effects after the loss of the lease, and whether it is noticed",
            (self._database.effects, self._losses > 0),
            (effects, True),
        )

    async def _hang(self) -> None:
        """These messages are of another topic, so the ids of the first one do not count."""
        self._log, count = Partition("second", 0), 1 if self._batch else _TASKS
        headers = [one.headers for one in self._cases if one.kind == "plain"][: _TASKS + 1]
        for one in [*headers, *[()] * (_TASKS + 1 - len(headers))]:
            self._cases.append(_Case("hangs", None, len(self._cases), one, 0, 0))
        for _ in range(2):
            await self._open()
            await asyncio.sleep(0.1)
            self.expect("the number of handlers that run at once", self._hanging, count)
            await self._release(0.1, late=count)
            await asyncio.sleep(0.1)
            self.expect("the offsets that cancelled handlers finish", self._partition.offsets.unfinished, _TASKS + 1)

    async def _step(self, messages: list[Message], proceed: Proceed) -> None:
        for case in (self._cases[one.offset] for one in messages):
            if case.kind == "not now" and case.obstacles and case.failures:
                case.obstacles -= 1
                raise NotNow("a registry does not answer", 0.05)
        await proceed()

    async def _handle(self, given: Any) -> None:
        messages: list[Message] = given if self._batch else [given]
        numbers, attempt = [one.offset for one in messages], messages[0].attempt
        for message in messages:
            self._check_run(message, numbers)
            message.key, message.value = b"changed", b"changed"
        kinds = {self._cases[one].kind for one in numbers}
        self._context = copy_context()
        if "hangs" in kinds:
            self._hanging += 1
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            self._hanging -= 1
            return
        if "taken over" in kinds:
            await self._database.memory.lease([str(self._log)], "other", 60, force=True)
        await asyncio.sleep(self.draws.noise.pick([0, 0.02]))
        if "suspect" in kinds:
            self.expect("the flags of a suspect", (await self._known()).notes, {numbers[0]: Note(0, 2, Running.ALONE)})
        error: Exception | None = None
        if "rejected" in kinds:
            error = Reject("never")
        elif "asks" in kinds and attempt == 1:
            error = Retry(after=_PAUSE_MS / 1000)
        elif "hopeless" in kinds or (kinds & {"fails", "not now"} and attempt <= self._retries):
            error = OSError("the run fails")
        if error is None:
            (messages[0].transaction or self._database).effects.extend(numbers)
            return
        self._note_failure([self._cases[number] for number in numbers], error)
        raise error

    def _note_failure(self, run: list[_Case], error: Exception | None = None) -> None:
        messages = len(run)
        if self._batch:  # it may also have copies, which its handler does not see
            messages += sum(case.kind == "copy" for case in self._cases)
        for case in run:
            is_final = case.attempt > self._retries or isinstance(error, Reject)
            case.failures += 1
            case.attempts = next_attempts(case.attempt, messages, is_final=is_final, is_asked=isinstance(error, Retry))
            case.not_before_ms = self.wall_ms + (_PAUSE_MS - 5) * isinstance(error, Retry)

    def _check_run(self, message: Message, batch: list[int]) -> None:
        number, case = message.offset, self._cases[message.offset]
        self.expect(f"the content of message {number}", (message.key, message.value), (case.key, b"%d" % case.value))
        if message.attempt not in case.attempts:
            self.broken(f"message {number} has attempt {message.attempt}: {case}")
        case.attempt = message.attempt
        case.attempts = (message.attempt,)
        is_over = case.kind in {"copy", "expired"} or self._is_done(number) or case.attempt > self._retries + 1
        if is_over or self.wall_ms < case.not_before_ms:
            self.broken(f"message {number} runs, although it must not now: {case}")
        for other, its in enumerate(self._cases[:number] if case.key is not None else ()):
            if its.key == case.key and its.value not in batch and not self._is_done(other):
                self.broken(f"message {number} runs before the end of message {other}, which has its key")

    def _is_done(self, number: int) -> bool:
        case = self._cases[number]
        return bool(case.letters) or case.value in self._database.effects

    async def _send_letter(self, message: Message, letter: DeadLetter, _in_pass: str) -> None:
        """Stand for `DeadLetters.send`."""
        number, case = message.offset, self._cases[message.offset]
        self.expect(f"the stored dead letter of message {number}", (await self._known()).dead.get(number), letter)
        self.expect(f"the content of dead letter {number}", (message.key, message.value), (case.key, b"%d" % number))
        has_retries = case.kind in {"hopeless", "refused"} and case.attempt <= self._retries
        if case.kind not in _DEAD or self._is_done(number) or has_retries:
            self.broken(f"message {number} becomes a dead letter: {case}")
        await asyncio.sleep(self.draws.noise.pick([0, 0, 0, 0.01, 1.1]))
        if case.obstacles:
            case.obstacles -= 1
            raise KafkaError("the dead-letter topic has no leader")
        case.letters += 1

    async def _commit(self, offsets: Mapping[TopicPartition, Any]) -> None:
        """Stand for the commit of the consumer."""
        ((self._committed, _),), known = offsets.values(), await self._known()
        for number in range(len(self._cases)):
            if number < self._committed and not known.is_finished(number):
                self.broken(f"the offset of message {number} is committed before the store has it")
            # Redis finishes a refused message in its transaction, and the worker takes that back.
            is_final = number < self._committed or self._cases[number].kind != "partly refused"
            if is_final and known.is_finished(number) and not self._is_done(number):
                self.broken(f"message {number} is finished without an effect or a dead letter")


@pytest.mark.quick("at-least-once-3", "inbox-4")
@pytest.mark.parametrize(
    "variant", [(name, batch) for name in ("inbox", "at-least-once", "lease") for batch in (None, 3, 4)], ids=named
)
@drawn(size(4, 100))
def test_each_message_gets_one_effect_or_one_dead_letter(variant, draws):
    Jobs.check(draws, variant)
