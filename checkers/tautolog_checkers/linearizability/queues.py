"""Decides FIFO queues in O(n log n), if each value is enqueued at most once and every dequeue returned.

Such a history is linearizable exactly if it has none of these patterns (Bouajjani, Emmi, Enea and Hamza):

* A value is dequeued that nobody enqueued, or twice, or before its enqueue began.
* One value was enqueued after another one, and dequeued before it.
* A dequeue found the queue empty, although some value was in it at every instant between its call and its return.

An enqueue that never returned counts only if its value was dequeued.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

from tautolog_checkers.linearizability.conflicts import Answer, Conflict, Inapplicable
from tautolog_checkers.linearizability.models.queue import EMPTY, PUTS
from tautolog_checkers.linearizability.operations import FOREVER, UNKNOWN, Op, quoted

NAME = "queue patterns, O(n log n)"
_BEFORE = -1


def check_queue(ops: Sequence[Op], initial: tuple[object, ...] = ()) -> Answer:
    """Check a queue. The operations are in the order of their calls."""
    enqueued: dict[object, Op] = {}
    for number, value in enumerate(initial):
        if value in enqueued:
            return Inapplicable("the queue holds a value twice at first")
        start = _BEFORE - 2 * (len(initial) - number)
        enqueued[value] = Op(number - len(initial), "enqueue", value, None, start, start + 1)
    dequeued: dict[object, Op] = {}
    empties: list[Op] = []
    for op in ops:
        if op.f in PUTS:
            if op.argument in enqueued:
                return Inapplicable("a value is enqueued twice")
            enqueued[op.argument] = op
        elif op.result is UNKNOWN:
            return Inapplicable("a dequeue never returned")
        elif op.result == EMPTY:
            empties.append(op)
        elif op.result in dequeued:
            return _dequeued_twice(ops, initial, dequeued[op.result], op)
        else:
            dequeued[op.result] = op
    get = dequeued.get
    pairs = [(putting, taking) for value, putting in enqueued.items() if (taking := get(value)) is not None]
    if len(pairs) < len(dequeued):
        strange = next(taking for value, taking in dequeued.items() if value not in enqueued)
        return Conflict(f"{quoted(strange.result)} was dequeued and never enqueued", (strange,))
    left: list[Op] = []
    if len(pairs) < len(enqueued):
        left = [putting for value, putting in enqueued.items() if value not in dequeued and putting.ret < FOREVER]
    sure = sorted([(putting.ret, taking.call) for putting, taking in pairs if putting.ret < FOREVER])
    conflict = _order(pairs, sure) or _left_behind(pairs, left)
    return conflict or (_check_empty(pairs, sure, left, empties) if empties else None)


def _dequeued_twice(ops: Sequence[Op], initial: tuple[object, ...], first: Op, second: Op) -> Answer:
    """Handle a value that was dequeued twice. It is a conflict, unless the value was also enqueued twice."""
    if initial.count(second.result) + sum(op.f in PUTS and op.argument == second.result for op in ops) > 1:
        return Inapplicable("a value is enqueued twice")
    return Conflict(f"{quoted(second.result)} was dequeued twice", (first, second))


Pairs = list[tuple[Op, Op]]
"""(Enqueue, dequeue) of each value that was dequeued, in the order in which the enqueues began."""


def _order(pairs: Pairs, sure: list[tuple[int, int]]) -> Conflict | None:
    """Find a value that was dequeued before its enqueue began, or two values that were dequeued in the wrong order."""
    ends = [end for end, _ in sure]
    ends.append(FOREVER)
    latest = list(accumulate([call for _, call in sure], max, initial=-FOREVER))
    at = 0
    for putting, taking in pairs:
        call, ret = putting.call, taking.ret
        if ret < call:
            return Conflict(f"{quoted(taking.result)} was dequeued before it was enqueued", (taking, putting))
        while ends[at] < call:
            at += 1
        if latest[at] > ret:
            first = next(pair for pair in pairs if pair[0].ret < call and pair[1].call > ret)
            return _out_of_order(*first, putting, taking)
    return None


def _left_behind(pairs: Pairs, left: list[Op]) -> Conflict | None:
    """Find a value that was never dequeued, although a later value was."""
    if not left or not pairs:
        return None
    first = min(left, key=lambda putting: putting.ret)
    putting, taking = pairs[-1]
    return _out_of_order(first, None, putting, taking) if putting.call > first.ret else None


def _out_of_order(first: Op, first_taking: Op | None, second: Op, taking: Op) -> Conflict:
    when = "before it" if first_taking is not None else "although it never was"
    reason = f"{quoted(first.argument)} was enqueued before {quoted(second.argument)}, and {quoted(second.argument)} was dequeued {when}"
    ops = (first, first_taking, second, taking)
    return Conflict(reason, tuple(op for op in ops if op is not None and op.index >= 0))


def _check_empty(pairs: Pairs, sure: list[tuple[int, int]], left: list[Op], empties: list[Op]) -> Conflict | None:
    """Find a dequeue that found the queue empty while some value was in it all the time."""
    stays = [stay for stay in sure if stay[0] < stay[1]]
    if left:
        stays = sorted(stays + [(putting.ret, FOREVER) for putting in left])
    starts: list[int] = []
    ends: list[int] = []
    reached = -FOREVER
    for start, end in stays:
        if start < reached:
            if end > reached:
                ends[-1] = reached = end
        else:
            starts.append(start)
            ends.append(end)
            reached = end
    for op in empties:
        number = bisect_left(starts, op.call) - 1
        if number >= 0 and ends[number] > op.ret:
            inside = [
                (putting.ret, taking.call, putting, taking) for putting, taking in pairs if putting.ret < taking.call
            ]
            everything = inside + [(putting.ret, FOREVER, putting, None) for putting in left]
            return _covered(op, sorted(everything, key=lambda stay: stay[0]))
    return None


def _covered(op: Op, inside: list[tuple[int, int, Op, Op | None]]) -> Conflict:
    """Select a few values that were in the queue, one after the other, from the call to the return."""
    cover: list[tuple[Op, Op | None]] = []
    reached, number = op.call, 0
    while reached < op.ret:
        best, owner = reached, None
        while number < len(inside) and inside[number][0] < reached:
            if inside[number][1] > best:
                best, owner = inside[number][1], inside[number][2:]
            number += 1
        if owner is None:
            break
        cover.append(owner)
        reached = best
    names = ", ".join(quoted(putting.argument) for putting, _ in cover[:3])
    shown = [op] + [found for pair in cover for found in pair if found is not None]
    return Conflict(
        f"operation {op.index} saw the queue empty, while it held {names}",
        tuple(found for found in shown if found.index >= 0),
    )
