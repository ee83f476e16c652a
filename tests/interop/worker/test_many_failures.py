"""A save grows no faster than the state of its partition, also when every second message waits for a retry.

The tests count steps, which do not depend on the speed of the machine.
"""

from __future__ import annotations

import json
import sys

import attrs
import pytest

from tautolog.worker.store import DeadLetter, Known, Note, Partition, Progress
from tautolog.worker.store.redis import SAVE, _arguments

ORDERS = Partition("t1", 0)
LETTER = DeadLetter("dead", 1, "why")
COUNTING = """function(script, progress)
  local steps = 0
  KEYS, ARGV, redis = {''}, {progress, 1}, {call = function() return {} end}
  cjson = {encode = tostring, decode = function(value) return type(value) == 'table' and value or {} end}
  debug.sethook(function() steps = steps + 1 end, '', 100)
  loadstring(script)()
  debug.sethook()
  return steps
end"""
"""Runs a script beside an empty Redis, and counts its instructions in hundreds."""


def half_failed(count):
    """Of twice this number of messages, those with an even offset have failed."""
    failed = range(0, 2 * count, 2)
    return Progress(
        finished={ORDERS: [range(offset + 1, offset + 2) for offset in reversed(failed)]},
        attempts={ORDERS: dict.fromkeys(failed, 1)},
        notes={ORDERS: dict.fromkeys(failed, Note(due=1.5))},
    )


def quarter_reopened(count):
    offsets = list(range(2 * count - 1, 0, -4))
    return Progress(dead={ORDERS: dict.fromkeys(offsets, LETTER)}, reopened={ORDERS: offsets})


@pytest.mark.parametrize("stores", ["memory", "sqlite", "redis", "postgresql"], indirect=True)
def test_thousands_of_waiting_retries_are_stored_exactly(stores, run):
    count = 4000

    async def scenario():
        async with stores.another() as store:
            await store.save(half_failed(count))
            await store.save(quarter_reopened(count))
            await store.save(Progress(finished={ORDERS: [range(at, at + 1) for at in range(0, 2 * count, 4)]}))
            return (await store.load([ORDERS]))[ORDERS]

    waiting = range(2, 2 * count, 4)
    assert run(scenario()) == Known(
        [range(start, start + 2) for start in range(0, 2 * count, 4)],
        dict.fromkeys(waiting, 1),
        dict.fromkeys(range(3, 2 * count, 4), LETTER),
        dict.fromkeys(waiting, Note(due=1.5)),
    )


def assert_no_quadratic_growth(steps_of):
    assert steps_of(400) < 6 * steps_of(100)


def test_steps_of_a_save_in_memory_or_sqlite_are_not_quadratic():
    def steps_of(count):
        known, changes, steps = Known(), [half_failed(count), quarter_reopened(count)], 0

        def trace(*_):
            nonlocal steps
            steps += 1
            return trace

        before = sys.gettrace()
        sys.settrace(trace)
        try:
            for progress in changes:
                known.add(progress, ORDERS)
        finally:
            sys.settrace(before)
        return steps

    assert_no_quadratic_growth(steps_of)


def test_steps_of_the_script_for_redis_are_not_quadratic():
    """Redis has no hooks, so the script runs in a Lua of the same version."""
    lua = pytest.importorskip("lupa.lua51").LuaRuntime()

    def steps_of(count):
        progress = attrs.evolve(half_failed(count), reopened=quarter_reopened(count).reopened)
        document, _ = _arguments(progress, {}, {})
        return lua.eval(COUNTING)(SAVE, lua.table_from(json.loads(document), recursive=True))

    assert_no_quadratic_growth(steps_of)
