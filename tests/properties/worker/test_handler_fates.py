"""A worker finishes each message as its guarantee and its handler say.

Each message has a plan (`support.worker_world.fates`), and each run sends records with its own number, which are its effect.

* A message ends as its plan says: with one effect, as one dead letter that has its content, or skipped. Only then its offset is committed.
* Only a crash repeats an effect, and not with "inbox" or "transactional". A run that has failed or timed out has no effect.
* The messages of a key run in order, each as it was fetched. Without faults, nothing else delays one.
* Attempts count from 1 and survive a clean stop. A retry waits as long as its policy or its `Retry` says.
* A record has the same id in each run of its message, and no other record has it.
* The lifespan surrounds all runs of its worker.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, Final

import pytest
from attrs import define

from support.draws import drawn
from support.sizes import size, sweep
from support.worker_world import fates
from support.worker_world.fates import Fate, Features, Plan, Planner, next_attempts
from support.worker_world.kafka import GROUP, PARTITIONS
from support.worker_world.scenario import DEAD, SOURCE, Scenario
from tautolog.protocol.records.record import Record
from tautolog.worker import Message, Reject, Retry, Worker

pytestmark = pytest.mark.slow

_EFFECTS: Final = "effects"
_PARTS: Final = 2
"""The equal records of each message in a run."""
_FIRST_DELAY_MS, _LONGEST_DELAY_MS, _AFTER_MS, _TIMEOUT_MS = 200, 500, 700, 300
_SLACK_MS: Final = 150
_VARIANTS: Final = (
    ("at-least-once", "model", None),
    ("inbox", "model", "kill"),
    ("transactional", "model", "stop"),
    ("lease", "model", None),
    ("inbox", "sqlite", None),
    ("at-least-once", "model", "stop"),
    ("transactional", "model", "kill"),
    ("inbox", "model", "store"),
    ("at-least-once", "model", "kafka"),
    ("inbox", "redis", None),
    ("transactional", "model", None),
    ("lease", "model", "kill"),
    ("inbox", "model", "stop"),
    ("at-least-once", "sqlite", "kill"),
    ("inbox", "model", "pause"),
    ("transactional", "model", "kafka"),
    ("at-least-once", "model", "store"),
    ("transactional", "model", "pause"),
    ("inbox", "model", None),
)


@define
class _Progress:
    """The past of one message. Its next run begins between the two times."""

    latest_ms: int
    earliest_ms: int = 0
    attempt: int = 1
    attempts: tuple[int, ...] = (1,)
    """The numbers that its next run can have."""
    asked_to_wait: bool = False


@define
class _Life:
    """The state of the lifespan of one worker."""

    runs: int = 0
    has_ended: bool = False


class Handlers(Scenario):
    """One kind of fault. It has two crashes at most, because the third may be blamed on a message."""

    def __init__(self, draws, variant, kafka):
        name, store, self._fault = variant
        super().__init__(draws, variant, kafka)
        self.store, self.has_faults = store, bool(self._fault)
        self._name, self._batch = name, draws.choose("batch", [None, None, 4])
        self._is_plain = draws.choose("handler", [*["async"] * 4, "plain"]) == "plain"
        self._hosts = 1 if store == "sqlite" else draws.between(1, 2)
        self._has_timeout = not self._is_plain and self._fault != "pause" and draws.choose("timeout", [False, True])
        self._has_middleware = draws.choose("middleware", [False, False, True])
        ways = ["error", "retry", "reject", "group", "exit", *["hang", "deaf"] * self._has_timeout]
        ways += ["cancel"] * (not self._is_plain) + ["command"] * 3 * (self.store == "redis" and not self._batch)
        has_ids = bool(draws.below(3))
        self._features = Features(
            retries=draws.between(1, 3),
            ways_to_fail=ways,
            expires=bool(draws.below(2)),
            decodes=bool(draws.below(2)),
            has_ids=has_ids,
            has_own_ids=has_ids and name != "transactional" and bool(draws.below(2)),
            shares_ids=self._hosts == 1 or name != "at-least-once",
        )
        self.draws.detail(self._features)
        self.settings |= {"guarantee": name, "concurrency": draws.pick([2, 24]), "lifespan": self._lifespan}
        self._may_crash = self._fault in {"kill", "pause"}
        self._plans: list[Plan] = []
        self._numbers: dict[tuple[int, int], int] = {}
        self._progress: list[_Progress] = []
        self._runs: list[bool] = []
        """Whether each run has succeeded."""
        self._settled: set[int] = set()
        """The identities that need no more runs."""
        self._undecodable: set[bytes] = set()
        self._lives: list[_Life] = []

    # the application

    def worker(self) -> Worker:
        worker, features = super().worker(), self._features

        def plain(given: Any) -> None:
            messages = given if self._batch else [given]
            with self._running(worker, messages) as how:
                _fail(how, messages)

        async def waiting(given: Any) -> None:
            messages, began_ms = given if self._batch else [given], self.world.now_ms
            with self._running(worker, messages) as how:
                await asyncio.sleep(self.draws.noise.pick([0, 0.005, 0.08]))
                if how in {"hang", "deaf"}:
                    try:
                        await asyncio.sleep(2 * _TIMEOUT_MS / 1000)
                    except asyncio.CancelledError:
                        if abs(self.world.now_ms - began_ms - _TIMEOUT_MS) > 5 and not self.has_faults:
                            self.broken(f"a timeout of {_TIMEOUT_MS} ms ends after {self.world.now_ms - began_ms} ms")
                        if how == "deaf":
                            return
                        raise
                    self.broken("a handler is not cancelled at its timeout")
                if how == "cancel" and (task := asyncio.current_task()):
                    task.cancel()
                    await asyncio.sleep(0)
                _fail(how, messages)

        worker.on(
            SOURCE,
            retries=features.retries,
            batch=self._batch,
            id=_own_id if features.has_own_ids else None,
            decode=self._decode if features.decodes else None,
            timeout=_TIMEOUT_MS / 1000 if self._has_timeout else None,
            first_delay=_FIRST_DELAY_MS / 1000,
            longest_delay=_LONGEST_DELAY_MS / 1000,
            expires_after=fates.EXPIRES_AFTER_MS / 1000 if features.expires else None,
        )(plain if self._is_plain else waiting)
        for name in ("outer", "inner") * self._has_middleware:
            worker.middleware(_middleware(name))
        return worker

    @contextlib.asynccontextmanager
    async def _lifespan(self, _worker: Worker) -> AsyncIterator[dict[str, _Life]]:
        self._lives.append(life := _Life())
        yield {"life": life}
        life.has_ended = True
        self.expect("the number of running handlers at the end of the lifespan", life.runs, 0)

    def _decode(self, value: bytes) -> bytes:
        if value.startswith(fates.UNREADABLE):
            raise ValueError("this value never fits")
        if value.startswith(fates.UNAVAILABLE) and value not in self._undecodable:
            self._undecodable.add(value)
            raise Retry(after=0.02)
        return value.upper()

    @contextlib.contextmanager
    def _running(self, worker: Worker, messages: list[Message]) -> Iterator[str | None]:
        """Check the beginning of a run, send its records, and note its end. Yield the way in which it must fail, or None."""
        numbers = [self._numbers[one.partition, one.offset] for one in messages]
        run, life, attempt = len(self._runs), messages[0].state.life, messages[0].attempt
        self._runs.append(False)
        for number, message in zip(numbers, messages, strict=True):
            self._check_run(number, message, numbers)
            for part in range(_PARTS):
                mark = b"%d %d %d" % (run, number, part)
                headers, transaction = [*message.headers, ("run", mark)], None if part else message.transaction
                worker.send(_EFFECTS, b"done", key=message.key, headers=headers, transaction=transaction).close()
        if self.store == "sqlite" and self._name == "inbox":
            messages[0].transaction.execute("SAVEPOINT undone")
            worker.send(_EFFECTS, b"undone", headers={"run": b"-1 0 0"}).close()
            messages[0].transaction.execute("ROLLBACK TO undone")
        life.runs += 1
        if len(messages) > (self._batch or 1) or (life.runs > self.settings["concurrency"] and not self.has_faults):
            self.broken(f"{life.runs} handlers run at once, the last one with {len(messages)} messages")
        how = next((self._plans[one].how for one in numbers if attempt <= self._plans[one].failures), None)
        is_killed = False
        try:
            yield how
        except BaseException as error:
            is_killed = isinstance(error, GeneratorExit) or how is None  # or its partition was taken over
            raise
        finally:
            life.runs -= 1
            if not is_killed:
                self._runs[run] = how is None
                self._note_end(numbers, attempt, how)

    def _check_run(self, number: int, message: Message, batch: list[int]) -> None:
        plan, progress, now_ms = self._plans[number], self._progress[number], self.world.now_ms
        found = message.timestamp, message.key, message.value, list(message.headers)
        self.expect(f"message {number} in its handler", found, plan.record[1:])
        if self._features.decodes:
            self.expect(f"the data of message {number}", message.data, (plan.record.value or b"").upper())
        if plan.id and plan.id.decode() not in message.id:
            self.broken(f"message {number} has the id {message.id}, and not {plan.id!r}")
        if self._has_middleware and number == batch[0]:
            self.expect("the order of the middleware", vars(message).pop("steps", None), ["outer", "inner"])
        if plan.fate in {Fate.UNFIT, Fate.SKIPPED} or message.state.life.has_ended:
            self.broken(f"message {number} runs, although it must not: {plan.record}")
        if self._name == "lease" and message.token is None:
            self.broken(f"message {number} runs without a fencing token")
        ids = {self._plans[one].id for one in batch} - {None}  # a batch has only the first of its messages with an id
        for other in self._same_key(number):
            if (
                other < number
                and other not in batch
                and self._plans[other].id not in ids
                and not self._is_settled(other)
            ):
                self.broken(f"message {number} runs before the end of message {other}, which has its key")
        may_repeat = self._may_crash or (self.has_faults and self._name in {"inbox", "transactional"})
        if plan.identity in self._settled and not may_repeat and not (self._batch and plan.fate is Fate.FAILS):
            self.broken(f"message {number} runs, although it or a copy of it is finished")
        if message.attempt > self._features.retries + 1:
            self.broken(f"message {number} has attempt {message.attempt}, with {self._features.retries} retries")
        # A batch can fail without a call for some of its messages, if they are copies or if the function for the ids fails.
        if self._fault in {None, "stop"} and not (self._batch and self._features.has_ids):
            if message.attempt not in progress.attempts:
                self.broken(f"message {number} has attempt {message.attempt}, and none of {progress.attempts}")
            is_retry = message.attempt > progress.attempt
            if is_retry and now_ms < progress.earliest_ms - 5 and (progress.asked_to_wait or not self.has_faults):
                self.broken(f"message {number} is retried {progress.earliest_ms - now_ms} ms early")
        is_free = not (self.has_faults or self._batch or self._features.has_ids or self.store == "sqlite")
        if is_free and self.settings["concurrency"] > 2 and now_ms > progress.latest_ms + _SLACK_MS:
            self.broken(f"message {number} runs {now_ms - progress.latest_ms} ms late, without a fault")

    def _note_end(self, numbers: list[int], attempt: int, how: str | None) -> None:
        longest_ms = min(_FIRST_DELAY_MS << attempt - 1, _LONGEST_DELAY_MS)
        delays_ms = {"retry": (_AFTER_MS, _AFTER_MS), "reject": (0, 0), "group": (longest_ms // 2, longest_ms)}
        least_ms, most_ms = delays_ms.get(how or "reject", delays_ms["group"])
        is_final = how in {"reject", "command"} or attempt > self._features.retries
        is_last = len(numbers) == 1 and is_final
        for number in numbers:
            for other in self._same_key(number):
                self._progress[other].latest_ms = self.world.now_ms
            progress = self._progress[number]
            progress.earliest_ms, progress.latest_ms = self.world.now_ms + least_ms, self.world.now_ms + most_ms
            progress.attempt = attempt
            progress.attempts = (
                (attempt,)
                if how is None
                else next_attempts(attempt, len(numbers), is_final=is_final, is_asked=how == "retry")
            )
            progress.asked_to_wait = how == "retry"
            if how is None or is_last:
                self._settled.add(self._plans[number].identity)

    def _same_key(self, number: int) -> list[int]:
        partition, key = self._plans[number].partition, self._plans[number].record.key
        found = (at for at, one in enumerate(self._plans) if one.partition == partition and one.record.key == key)
        return [] if key is None else list(found)

    def _is_settled(self, number: int) -> bool:
        return self._plans[number].fate in {Fate.UNFIT, Fate.SKIPPED} or self._plans[number].identity in self._settled

    # the test

    def script(self) -> None:
        draws, planner = self.draws, Planner(self.draws, self._features)
        self.kafka.create(_EFFECTS)
        for _ in range(self._hosts):
            self.start()
        self.pass_time(200)
        for turn in range(3):
            for plan in (plan for _ in range(draws.between(3, 6)) for plan in planner.next_plans(self.wall_ms)):
                number = self.produce(plan.partition, plan.record)
                self._numbers[plan.partition, self.sent[number][1].offset] = number
                if plan.failures:
                    draws.detail(f"its first {plan.failures} attempts fail: {plan.how}")
                self._plans.append(plan)
                self._progress.append(_Progress(self.world.now_ms))
            if self._fault and turn < 2:
                self.strike([_EFFECTS, DEAD], [self._fault])
            self.pass_time(draws.below(500))
        self.wait(lambda: self.uncommitted() + self._unfinished(list(self.sent), sent=True), 40_000)
        for host in self.hosts:
            self.wait(lambda: ["a worker has not started again"] * any(one.awaits_start for one in self.hosts), 0)
            self.stop(host)
        if not self.has_faults:
            self.expect(
                "the list of the lifespans that have not ended", [one for one in self._lives if not one.has_ended], []
            )

    def _marks(self) -> list[tuple[tuple[int, ...], Record]]:
        """Each record of the effects, with its run, its message and its part."""
        records = self.kafka.records(_EFFECTS)
        return [(tuple(map(int, (dict(one.headers)["run"] or b"").split())), one) for one in records]

    def _letters(self) -> list[tuple[int, Record]]:
        found = []
        for partition in range(PARTITIONS):
            for letter in self.kafka.records(DEAD, partition):
                found += [(self._numbers[partition, int(dict(letter.headers)["__dlq.errors.offset"] or b"")], letter)]
        return found

    def _unfinished(self, numbers: list[int], *, sent: bool) -> list[str]:
        """Without `sent`, the records of a message may still be in the outbox."""
        parts = {(self._plans[number].identity, part) for (_, number, part), _ in self._marks()}
        dead, found = {number for number, _ in self._letters()}, []
        for number in numbers:
            identity, _, _, fate, *_ = self._plans[number]
            if fate in {Fate.FAILS, Fate.UNFIT} and number not in dead:
                found.append(f"message {number} is no dead letter")
            elif fate is Fate.SUCCEEDS and (
                any((identity, part) not in parts for part in range(_PARTS)) if sent else identity not in self._settled
            ):
                found.append(f"message {number} has no effect")
        return found

    def look(self) -> None:
        self._look_at_letters()
        self._look_at_effects()
        for text in self._unfinished(self.finished(), sent=self._name != "inbox"):
            self.broken(f"{text}, but its offset is committed")

    def _look_at_effects(self) -> None:
        marks, is_transactional = self._marks(), self._name == "transactional"
        if (is_transactional or not self.has_faults) and len({mark for mark, _ in marks}) < len(marks):
            self.broken("a record of a handler is written twice")
        firsts: dict[int, tuple[int, int]] = {}
        ids: dict[tuple[int, int], bytes | None] = {}
        owners: dict[bytes | None, tuple[int, int]] = {}
        for (run, number, part), record in marks:
            identity, text = self._plans[number].identity, dict(record.headers).get(fates.ID)
            if run < 0 or not self._runs[run]:
                self.broken(f"message {number} has an effect of a run that has failed or was rolled back")
            is_once = is_transactional or self._name == "inbox" or not self._may_crash
            if firsts.setdefault(identity, (run, number)) != (run, number) and is_once:
                self.broken(f"message {number} has a second effect, or a copy of it has one")
            if not is_transactional and not (self._batch and self.has_faults):
                self.expect("the id of a repeated record", text, ids.setdefault((number, part), text))
                if text is None or owners.setdefault(text, (identity, part)) != (identity, part):
                    self.broken(f"a record of message {number} has the id {text!r}, so its receiver may skip it")

    def _look_at_letters(self) -> None:
        letters = self._letters()
        if self._name == "transactional" or self._fault in {None, "stop", "store"}:
            twice = [number for number, count in Counter(number for number, _ in letters).items() if count > 1]
            self.expect("the list of the messages with two dead letters", twice, [])
        for number, letter in letters:
            plan, headers = self._plans[number], dict(letter.headers)
            if plan.fate not in {Fate.FAILS, Fate.UNFIT} or not self._is_settled(number):
                self.broken(f"message {number} is a dead letter, and should run: {headers['__dlq.errors.message']!r}")
            self.expect(f"the content of dead letter {number}", letter[2:4], plan.record[2:4])
            wanted = {name: value for name, value in plan.record.headers if not name.startswith(("tautolog", "__"))}
            wanted |= {"__dlq.errors.topic": SOURCE.encode(), "__dlq.errors.group": GROUP.encode()}
            if plan.fate is Fate.FAILS and plan.how not in {"reject", "command"}:
                wanted["__dlq.errors.delivery.count"] = b"%d" % (self._features.retries + 1)
            if (own := dict(plan.record.headers)).get(fates.ID):
                wanted[fates.ID] = own[fates.ID]
            if self._features.expires:  # a redrive must not make it young again
                redriven = "tautolog.redriven" in own
                wanted["tautolog.timestamp"] = own["tautolog.timestamp"] if redriven else b"%d" % plan.record.timestamp
            self.expect(f"the headers of dead letter {number}", {name: headers.get(name) for name in wanted}, wanted)


def _fail(how: str | None, messages: list[Message]) -> None:
    """End a run. It changes its messages first, which neither a retry nor a dead letter may show."""
    if how == "command":  # Redis finds this mistake only when it executes the transaction
        messages[0].transaction.incrby("count", "text")
        return
    for message in messages:
        message.key, message.value, message.headers = b"changed", b"changed", ()
    errors: dict[str | None, BaseException] = {
        "error": OSError("the run fails"),
        "retry": Retry(after=_AFTER_MS / 1000),
        "reject": ExceptionGroup("of tasks", [Reject("never")]) if messages[0].offset % 2 else Reject("never"),
        "group": ExceptionGroup("of tasks", [Reject("never"), OSError("the run fails")]),
        "exit": SystemExit(1),
    }
    if how in errors:
        raise errors[how]


def _own_id(message: Message) -> bytes | None:
    if (found := dict(message.headers).get(fates.OWN_ID)) == fates.UNREADABLE:
        raise KeyError(fates.OWN_ID)
    return found


def _middleware(name: str) -> Callable[[list[Message], Callable[[], Awaitable[None]]], Awaitable[None]]:
    async def around(messages: list[Message], call_next: Callable[[], Awaitable[None]]) -> None:
        vars(messages[0]).setdefault("steps", []).append(name)
        with contextlib.suppress(TimeoutError):  # the run has failed nevertheless
            await call_next()

    return around


@pytest.mark.quick(
    "at-least-once-sqlite-kill",
    "inbox-model-store",
    "transactional-model-None",
    "at-least-once-model-store",
    "lease-model-None",
)
@sweep(each=["guarantee", "store"])
@pytest.mark.parametrize(("guarantee", "store", "fault"), _VARIANTS)
@drawn(size(3, 30))
def test_message_ends_as_its_plan_says(guarantee, store, fault, draws):
    Handlers.check(draws, (guarantee, store, fault))
