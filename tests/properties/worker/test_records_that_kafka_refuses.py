"""Records that Kafka does not take. The messages of partition 0 send to a topic with a problem, or become dead letters.

* A record that Kafka will never take makes a dead letter of its own message, and of no other.
* A problem that passes loses nothing. Without a transaction, a missing or denied topic costs retries, and a missing leader does not.
* Meanwhile the other partition goes on, and no offset is committed before its records.
* With "transactional", each record is written once, a dead letter has none, and the producers of earlier owners are fenced.
* A dead letter has the largest form that its topic takes. While it waits, its handler does not run again.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

import pytest

from support.draws import drawn
from support.sizes import size, sweep
from support.worker_world.kafka import GROUP
from support.worker_world.model_cluster import SIZE
from support.worker_world.scenario import DEAD, SOURCE, Scenario, named
from tautolog.protocol.errors import ErrorCode
from tautolog.worker import Message, Reject, Worker

pytestmark = pytest.mark.slow

_TARGET, _HEALTHY = "invoices", "audit"
_MOST_BYTES: Final = 1500
_PROBLEMS: Final = ("large", "missing", "letters", "no leader", "crowded", "denied", "no key", "no letters", "unknown")
_BLOCKING: Final = frozenset(("missing", "no leader", "denied", "no letters"))


class Refusals(Scenario):
    """Each message sends its number to `_HEALTHY`, and in partition 0 also its value to `_TARGET`."""

    has_faults = False

    def __init__(self, draws, variant, kafka):
        self._problem, self._is_transactional = variant[0], variant[1] == "transactional"
        super().__init__(draws, variant, kafka)
        self.store, self._batch, self._group = (
            "model",
            draws.choose("batch", [None, None, 3]),
            draws.choose("group", [GROUP, "web-shop"]),
        )
        self.settings |= {"guarantee": "transactional" if self._is_transactional else "at-least-once", "concurrency": 2}
        self.settings["kafka"]["request_timeout_ms"] = 4000
        costs_retries = not self._is_transactional and self._problem in {"missing", "denied"}
        self._lasts = costs_retries and draws.choose("the problem lasts", [False, False, True])
        self._retries = 100 if costs_retries and not self._lasts else draws.below(2)
        self._dead: dict[int, bytes | None] = {}
        """The messages that must become dead letters, each with the parts that its letter lacks."""
        self._runs = Counter[int]()

    def worker(self) -> Worker:
        worker = Worker(self._group, **self.settings)

        @worker.on(SOURCE, batch=self._batch, retries=self._retries, first_delay=0.2, longest_delay=0.5)
        async def handle(given: Any) -> None:
            messages: list[Message] = given if self._batch else [given]
            for message in messages:
                number = int(message.value or b"")
                await worker.send(_HEALTHY, b"%d" % number, key=message.key and message.key[:1])
                if not message.partition:
                    await worker.send(_TARGET, message.value, key=message.key)
                if "letters" in self._problem and number in self._dead:
                    self._runs[number] += len(messages) == 1
                    raise Reject("never")

        return worker

    def script(self) -> None:
        draws, cluster, problem = self.draws, self.model.cluster, self._problem
        self._begin_problem()
        suffix = f":{len(self._group)}" if "-" in self._group else ""
        earlier = cluster.fence(f"{self._group}-{SOURCE}-0{suffix}")
        self.start()
        self._send_affected()
        for _ in range(2):
            self.pass_time(draws.pick([0, 300, 1200]))
            healthy = [self.send(1, b"z", []) for _ in range(2)]
            if problem in _BLOCKING:
                self.wait(lambda numbers=healthy: self._waiting(numbers), 2500)
        if problem in _BLOCKING and not self._lasts:
            self.pass_time(draws.pick([1500, 5000]))
            if problem == "missing":
                self.expect(
                    "the set of the messages with a record", {self.sent[n][0] for n in self._numbers(_HEALTHY)}, {1}
                )
            self._end_problem()
        if not self._lasts:
            self.send(0, b"a", [])
        self.wait(self.uncommitted, 30_000 if self._lasts else 8000)
        if self._is_transactional and not earlier.is_fenced:
            self.broken("the producer of an earlier owner of a partition can still commit")
        self.stop(self.hosts[0])

    def _begin_problem(self) -> None:
        cluster, problem = self.model.cluster, self._problem
        self.kafka.create(_HEALTHY)
        self.kafka.create(DEAD, {SIZE: str(_MOST_BYTES)} if problem == "letters" else None)
        cluster.topics[DEAD].denies_writes = problem == "no letters"
        if problem != "missing":
            cluster.create(_TARGET, 1, {"cleanup.policy": "compact", SIZE: str(_MOST_BYTES)})
            cluster.topics[_TARGET].denies_writes = problem == "denied"
        if problem == "no leader":
            cluster.elect(_TARGET, 0, -1)
        if problem == "unknown":
            cluster.errors[_TARGET] = [ErrorCode.UNKNOWN_SERVER_ERROR] * self.draws.between(1, 3)

    def _end_problem(self) -> None:
        cluster = self.model.cluster
        self.draws.step("the problem ends")
        if self._problem == "missing":
            self.kafka.create(_TARGET)
        cluster.topics[DEAD].denies_writes = cluster.topics[_TARGET].denies_writes = False
        cluster.elect(_TARGET, 0)

    def _send_affected(self) -> None:
        draws, problem = self.draws, self._problem
        count = 3 if self._lasts else 6
        odd = {draws.below(count) for _ in range(4 if "letters" in problem else 2)}
        for number in range(count):
            key: bytes | None = draws.pick([b"a", b"b", b"c"])
            padding, omitted = _MOST_BYTES // 2 if problem == "crowded" else draws.below(40), None
            if number in odd and problem == "letters":
                key, padding, omitted = draws.pick(
                    [(key, 0, None), (key, _MOST_BYTES, b"value"), (b"k" * _MOST_BYTES, 0, b"key,value,headers")]
                )
            elif number in odd and problem in {"large", "no key"}:
                key, padding = (key, _MOST_BYTES) if problem == "large" else (None, 0)
            if self._lasts or (number in odd and problem in {"large", "no key", "letters", "no letters"}):
                self._dead[number] = omitted
            self.send(0, key, [], padding)

    def _numbers(self, topic: str) -> list[int]:
        return [int(record.value or b"") for record in self.kafka.records(topic)]

    def _waiting(self, numbers: list[int]) -> list[str]:
        return [f"message {one} waits for the other partition" for one in numbers if one not in self.finished()]

    def look(self) -> None:
        numbers = {(partition, record.offset): number for number, (partition, record) in self.sent.items()}
        dead = []
        for letter in self.kafka.records(DEAD):
            headers = dict(letter.headers)
            place = int(headers["__dlq.errors.partition"] or b""), int(headers["__dlq.errors.offset"] or b"")
            dead.append(number := numbers[place])
            if number not in self._dead:
                self.broken(f"message {number} is a dead letter: {headers['__dlq.errors.message']!r}")
            omitted = self._dead.get(number)
            self.expect(f"what dead letter {number} lacks", headers.get("tautolog.omitted"), omitted)
            kept = slice(2, 2 + (omitted in {None, b"value"}) + (omitted is None))
            self.expect(f"the content of dead letter {number}", letter[kept], self.sent[number][1][kept])
        healthy, target, finished = self._numbers(_HEALTHY), self._numbers(_TARGET), self.finished()
        for number, (partition, _) in self.sent.items():
            found = dead.count(number), healthy.count(number), target.count(number)
            wanted = (1, 0, 0) if number in self._dead else (0, 1, 1 - partition)
            what = f"the numbers of the dead letters and records of message {number}"
            if self._is_transactional:
                self.expect(what, found, wanted if number in finished else (0, 0, 0))
            elif number in finished and any(one < least for one, least in zip(found, wanted, strict=True)):
                self.broken(f"{what} are {found}, but its offset is committed")
        for key in (b"a", b"b", b"c"):
            firsts = [one for one in dict.fromkeys(target) if self.sent[one][1].key == key]
            if not self._batch or self._is_transactional:  # a batch that is split sends its records again
                self.expect(f"the order of the records with the key {key!r}", firsts, sorted(firsts))
        if self._problem == "no letters" and not self._batch:
            self.expect(
                "the list of the dead letters that run again", [n for n, runs in self._runs.items() if runs > 1], []
            )


@pytest.mark.quick(
    "large-transactional",
    "letters-at-least-once",
    "missing-transactional",
    "no leader-at-least-once",
    "unknown-transactional",
)
@sweep()
@pytest.mark.parametrize(
    "variant", [(one, it) for one in _PROBLEMS for it in ("transactional", "at-least-once")], ids=named
)
@drawn(size(3, 30))
def test_refused_record_loses_no_message_and_holds_back_only_its_partition(variant, draws):
    Refusals.check(draws, variant)
