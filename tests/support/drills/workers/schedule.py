"""The drill of the schedule: a message of any delay hops through the levels in few steps, arrives in its tick, and comes back unchanged.

It runs from the millisecond at which it is due, and until the one before its expiry.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect, fail
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.scheduler import EPOCH_WALL_MS
from tautolog.worker import Message
from tautolog.worker.delay import envelope, schedule
from tautolog.worker.delay.schedule import LEVELS, TICK_MS
from tautolog.worker.handling import times
from tautolog.worker.handling.steps import NotNow, Unfit

_same = partial(expect, guarantee=Guarantee.DELAYS)
_TEN_YEARS_MS: Final = 3653 * 86_400_000


def drill_schedule(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    for _ in range(12):
        now_ms = EPOCH_WALL_MS + stream.pick([0, 1, TICK_MS - 1, stream.below(10**9)])
        delay_ms = (TICK_MS << stream.below(29)) + stream.pick([-TICK_MS - 1, -TICK_MS, -1, 0, 1])
        due_ms = now_ms + stream.pick([delay_ms, stream.below(delay_ms + 2)])
        _hops(now_ms, due_ms)
        _envelopes(stream, due_ms)
        _header(stream, due_ms)
        _limits(stream)


def _hops(now_ms: int, due_ms: int) -> None:
    last_tick = (due_ms + TICK_MS - 1) // TICK_MS
    for at_ms in (last_tick * TICK_MS - 1, last_tick * TICK_MS):
        _same(f"whether {due_ms} is due at {at_ms}", schedule.is_due(due_ms, at_ms), at_ms >= last_tick * TICK_MS)
    while (left := last_tick - now_ms // TICK_MS) > 0:
        level = max(one for one in LEVELS if 2 ** (one - 1) <= left)
        tick = now_ms // TICK_MS + 2 ** (level - 1)
        _same(f"the next wait for {due_ms} at {now_ms}", schedule.next_wait(due_ms, now_ms), (level, tick))
        moments = now_ms - 2 * TICK_MS, now_ms - TICK_MS, now_ms, tick * TICK_MS - 1, tick * TICK_MS
        if (kept := [tick in schedule.kept_ticks(level, one) for one in moments]) != [False, True, True, True, False]:
            fail(f"level {level} keeps the tick {tick} at the times {moments}: {kept}", Guarantee.DELAYS)
        now_ms = tick * TICK_MS
    _same("the wait of a message that is due", schedule.next_wait(due_ms, now_ms), (LEVELS[0], last_tick))


def _envelopes(stream: Stream, due_ms: int) -> None:
    values, wrapped = [None, b"", b"\xff\xff\xff\xff", b"text"], []
    for _ in range(2):
        headers: Any = tuple((stream.pick(["", "é", "\udcff"]), stream.pick(values)) for _ in range(stream.below(3)))
        its_due_ms, partition, offset = (
            due_ms + stream.below(2),
            stream.pick([0, 1, 300]),
            stream.pick([0, 255, 1 << 40]),
        )
        fields = stream.pick(values), stream.pick(values), headers, stream.pick([-1, due_ms])
        key = envelope.leaving(
            envelope.wrap(Message("orders", partition, offset, *fields), "id", its_due_ms),
            tick := stream.below(1 << 34),
        )
        _same("the times of an envelope", envelope.times(key), (tick, its_due_ms, partition))
        back = envelope.unwrap(Message("due", 0, 5, key, fields[1], (), 1), "orders")
        found = back and (back.partition, back.original_offset, back.key, back.value, back.headers, back.timestamp)
        _same("a message from the due topic", found, (partition, offset, *fields))
        wrapped.append((key[envelope.ORDER], (its_due_ms, partition, offset)))
    _same("the order of two envelopes", wrapped[0][0] < wrapped[1][0], wrapped[0][1] < wrapped[1][1])


def _header(stream: Stream, due_ms: int) -> None:
    """A part of a millisecond counts as a whole one, because a message must not be early."""
    microseconds, zone = stream.pick([0, 1, 999]), timezone(timedelta(minutes=stream.pick([0, 60, -330])))
    moment = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=due_ms, microseconds=microseconds)
    for text in (f"{due_ms}.{microseconds:03}", moment.astimezone(zone).isoformat()):
        _same(
            f"the time of the header {text}", times.parse(times.DELIVER_AT, text.encode()), due_ms + bool(microseconds)
        )


def _limits(stream: Stream) -> None:
    """Each time of a batch is at its limit, or a millisecond beside it."""
    now_ms, messages, unfit, is_early = EPOCH_WALL_MS, [], [], False
    for offset in range(2):
        due = stream.pick([None, -1000, -999, 0, 1, 1, _TEN_YEARS_MS, _TEN_YEARS_MS + 1])
        expires, age = stream.pick([None, None, None, 0, 1, 2]), stream.pick([0, 999, 1000])
        named = (
            (times.DELIVER_AT, due and -5000),
            (times.DELIVER_AT, due),
            (times.EXPIRES_AT, expires),
        )  # the last one counts
        headers = tuple((name, b"%d" % (now_ms + ahead)) for name, ahead in named if ahead is not None)
        messages.append(Message("orders", 0, offset, headers=headers, timestamp=now_ms - age))
        begins = max(-age, due) if due is not None else -age
        is_early |= begins > 0
        if not -1000 < begins <= _TEN_YEARS_MS or (expires is not None and expires <= max(0, begins)):
            unfit.append(offset)
    subscription: Any = SimpleNamespace(delayed=True, expires_after=1)
    found: object = "they run"
    try:
        times.Times(lambda: now_ms).check(subscription, messages)
    except Unfit as error:
        found = [one.offset for one in error.reasons]
    except NotNow as error:
        found = "they wait" if 0 < error.seconds <= 1 else "they wait without a look at the clock"
    what = f"the decision at {now_ms} about {[(one.timestamp, one.headers) for one in messages]}"
    _same(what, found, unfit or ("they wait" if is_early else "they run"))
