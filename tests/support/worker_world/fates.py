"""Messages for handlers, each with what the documentation says must become of it."""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum, auto
from typing import Final, NamedTuple

from support.draws import Draws
from support.worker_world.kafka import GROUP, PARTITIONS
from support.worker_world.scenario import DEAD, SOURCE, Headers
from tautolog.protocol.records.record import Record

EXPIRES_AFTER_MS: Final = 600_000
ID: Final = "tautolog.id"
OWN_ID: Final = "order"
"""The header that the function `id=` reads."""
UNREADABLE, UNAVAILABLE = b"unreadable", b"unavailable"
"""The beginnings of values at which the application's code fails: always, and the first time."""
_KEYS: Final = (b"a", b"b", b"c", b"", None)
_EXPIRES_AT: Final = "tautolog.expires_at"


class Fate(Enum):
    """The end of a message."""

    SUCCEEDS = auto()
    FAILS = auto()
    """It runs, and becomes a dead letter."""
    UNFIT = auto()
    """It becomes a dead letter without a run."""
    SKIPPED = auto()


class Plan(NamedTuple):
    """A message whose first `failures` attempts fail in the way `how`. Of the messages with one `identity`, only one has an effect."""

    identity: int
    partition: int
    record: Record
    fate: Fate = Fate.SUCCEEDS
    failures: int = 0
    how: str = "error"
    id: bytes | None = None


class Features(NamedTuple):
    """What the worker of a test has. With `shares_ids`, the copies of a message may be in different partitions."""

    retries: int
    ways_to_fail: list[str]
    expires: bool
    decodes: bool
    has_ids: bool
    has_own_ids: bool
    shares_ids: bool


class Planner:
    """Draws the messages for one worker."""

    def __init__(self, draws: Draws, features: Features) -> None:
        self._draws = draws
        self._features = features
        self._identities = 0
        self._with_ids: list[Plan] = []

    def next_plans(self, now_ms: int) -> list[Plan]:
        """One message, or two that belong together."""
        draws, features = self._draws, self._features
        kind = draws.pick(["plain", "failing", "failing", "times", "value", *["ids"] * 3 * features.has_ids])
        plan = self._new(now_ms, _KEYS[:-1] if kind == "ids" else _KEYS)
        if kind == "failing":
            return [self._failing(plan)]
        if kind == "times":
            return [self._with_times(plan, now_ms)]
        if kind == "value" and features.decodes:
            start, fate = draws.pick([(UNREADABLE, Fate.UNFIT), (UNAVAILABLE, Fate.SUCCEEDS)])
            return [plan._replace(record=plan.record._replace(value=b"%b %d" % (start, plan.identity)), fate=fate)]
        return list(self._sharing_an_id(plan, now_ms)) if kind == "ids" else [plan]

    def _new(self, now_ms: int, keys: tuple[bytes | None, ...]) -> Plan:
        self._identities += 1
        headers: Headers = self._draws.some([("source", b"shop"), ("none", None)], 300_000)
        record = Record(0, now_ms, self._draws.pick(keys), b"value %d" % self._identities, headers)
        return Plan(self._identities, self._draws.below(PARTITIONS), record)

    def _failing(self, plan: Plan) -> Plan:
        retries, how = self._features.retries, self._draws.pick(self._features.ways_to_fail)
        failures = retries + 1 if how in {"reject", "command"} else self._draws.between(1, retries + 1)
        return plan._replace(fate=Fate.FAILS if failures > retries else Fate.SUCCEEDS, failures=failures, how=how)

    def _with_times(self, plan: Plan, now_ms: int) -> Plan:
        past, future, old_ms = b"%d" % now_ms, b"%d" % (now_ms + 3_600_000), now_ms - EXPIRES_AFTER_MS
        first_sent, too_old = ("tautolog.timestamp", b"%d" % old_ms), self._features.expires
        cases: list[tuple[Headers, int, bool]] = [
            ([(_EXPIRES_AT, past)], now_ms, True),
            ([(_EXPIRES_AT, past), (_EXPIRES_AT, future)], now_ms, False),
            ([(_EXPIRES_AT, self._draws.pick([b"tomorrow", b"2100-01-01T00:00", b"60", None]))], now_ms, True),
            ([(_EXPIRES_AT, past), ("__dlq.errors.topic", b"payments")], now_ms, False),  # a dead letter for us
            ([(_EXPIRES_AT, past), ("__dlq.errors.topic", SOURCE.encode())], now_ms, True),
            ([("tautolog.deliver_at", future)], now_ms, True),
            ([], old_ms, too_old),
            ([], now_ms - EXPIRES_AFTER_MS // 2, False),
            ([first_sent], now_ms, False),
            ([first_sent, ("tautolog.redriven", f"{DEAD}:0:0".encode())], now_ms, too_old),
        ]
        headers, timestamp, is_unfit = self._draws.pick(cases)
        plan = plan._replace(record=plan.record._replace(timestamp=timestamp))
        return _with(plan, headers)._replace(fate=Fate.UNFIT if is_unfit else Fate.SUCCEEDS)

    def _sharing_an_id(self, plan: Plan, now_ms: int) -> Iterator[Plan]:
        draws, features, text = self._draws, self._features, b"id-%d" % plan.identity
        ours, second = (f"{ID}.topic", SOURCE.encode()), self._new(now_ms, _KEYS)
        is_own = features.has_own_ids and draws.below(2)
        bare, plan = plan, _with(plan, [(OWN_ID, text)] if is_own else [(ID, text), *draws.some([ours], 700_000)])
        plan = plan._replace(id=text)
        kind = draws.pick(["copy", "copy", "late copy", "after a dead letter", "no copy", "foreign"])
        if kind == "late copy" and self._with_ids:
            yield draws.pick(self._with_ids)
        elif kind in {"copy", "late copy"}:
            self._with_ids.append(plan := plan._replace(failures=draws.below(2)))
            yield plan
            if is_own and features.shares_ids:
                record = second.record._replace(headers=plan.record.headers)
                yield plan._replace(partition=second.partition, record=record)
            else:
                yield plan
        elif kind == "after a dead letter":
            yield plan._replace(fate=Fate.FAILS, failures=features.retries + 1, how="reject")
            yield plan._replace(identity=second.identity)
        elif kind == "no copy" and is_own:
            yield _with(bare, [(OWN_ID, b"")])
            yield _with(second, [(OWN_ID, b"")])
        elif kind == "no copy":  # an application has copied the headers to another record
            yield plan
            yield plan._replace(identity=second.identity, record=plan.record._replace(value=second.record.value))
        elif is_own:
            yield _with(bare, [(OWN_ID, UNREADABLE)])._replace(fate=Fate.UNFIT)
        elif draws.below(2):
            plan = _with(bare, [(ID, text), (draws.pick([f"{ID}.topic", "__dlq.errors.topic"]), b"payments")])
            yield from (plan, plan._replace(identity=second.identity))
        else:
            for_group = "tautolog.redriven.group"
            yield _with(bare, [(ID, text), ours, (for_group, b"other")])._replace(fate=Fate.SKIPPED)
            yield _with(second, draws.pick([[ours, (for_group, GROUP.encode())], [(for_group, b"other")]]))


def _with(plan: Plan, headers: Headers) -> Plan:
    return plan._replace(record=plan.record._replace(headers=[*plan.record.headers, *headers]))


def next_attempts(attempt: int, messages: int, *, is_final: bool, is_asked: bool) -> tuple[int, ...]:
    """The numbers that a message's next run can have after a failed run with so many messages.

    The halves of a batch keep its number. `is_final` means `Reject` or the last attempt, and `is_asked` a `Retry`
    with a time.
    """
    if attempt == 1:  # halving begins the second
        return (2,)
    if messages > 1 and is_final:
        return (attempt,)
    if messages == 1 or is_asked:
        return (attempt + 1,)
    return attempt, attempt + 1
