"""Checks linearizability event by event, while a history is written. Programs of the first release use it.

The events up to the first open operation are searched once. Those after it are searched again at each completion, with the open
operations as unknown ones. A history stays violated once a prefix of it is.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import Any, cast

import attrs

from tautolog_checkers.history.events import CLIENT_NAME, FAIL, INVOKE, OK, Event, acts_as_client, is_client
from tautolog_checkers.history.jsonl import dump_event, read_lines
from tautolog_checkers.history.problems import Problems
from tautolog_checkers.linearizability.configurations import ConfigurationSearch, Pending
from tautolog_checkers.linearizability.models.base import Model, ShapeError, State
from tautolog_checkers.linearizability.operations import FOREVER, ILLEGAL, UNKNOWN, UNSEEN, Op
from tautolog_checkers.verdict import Outcome

OPEN, ENDED, ABSENT = "open", "ended", "absent"
WORDS = {"UNKNOWN": UNKNOWN, "UNSEEN": UNSEEN, "ILLEGAL": ILLEGAL}
WIDTH = 24
"""In a checkpoint, the number of bits that count the used unknown operations of one kind."""


class Stream:
    """A checker of one history that is still growing.

    Args:
        model: the object, or one of many that `Model.partition` tells apart.
        initial: the first state; the model's own by default.

    Attributes:
        violation: the object, and the index of the operation whose end violated the history; None while it holds.

    """

    def __init__(self, model: Model, initial: State | None = None) -> None:
        self._model = model
        self._initial = initial
        self._objects: dict[Any, _Object] = {}
        self._begun: dict[Any, tuple[Event, Op, Any]] = {}
        self._position = 0
        self.violation: tuple[Any, int] | None = None

    @property
    def outcome(self) -> Outcome:
        """The verdict on the events so far."""
        return Outcome.HOLDS if self.violation is None else Outcome.VIOLATED

    def feed(self, event: Event) -> Outcome:
        """Take one event, and return the verdict so far.

        Raises:
            ShapeError: the model does not know the function or the value, or the event does not fit the open operations.

        """
        self._position += 1
        if not is_client(event.process):
            if acts_as_client(event, self._model.functions or None):
                raise ShapeError(CLIENT_NAME, f"{event.f} by {event.process}")
        elif self.violation is None:
            (self._begin if event.type == INVOKE else self._end)(event, self._position - 1)
        return self.outcome

    def _begin(self, event: Event, position: int) -> None:
        model = self._model
        if model.functions and event.f not in model.functions:
            raise ShapeError(f"one of {', '.join(model.functions)} ({model.name})", event.f)
        argument, _ = model.decode(event.f, event.value, None, returned=False)
        key = model.partition(event)
        if key not in self._objects:
            self._objects[key] = _Object(_Search.of(model, self._initial))
        found = self._objects[key]
        if event.index in found.states:
            raise ShapeError("an index that no earlier event has", event.index)
        if before := self._begun.get(event.process):
            self._objects[before[2]].states[before[1].index] = ENDED
        op = Op(event.index, event.f, argument, UNKNOWN, position, FOREVER)
        self._begun[event.process] = (event, op, key)
        found.states[op.index] = OPEN
        found.buffer.append((False, op))

    def _end(self, event: Event, position: int) -> None:
        if event.process not in self._begun:
            raise ShapeError(f"an invocation by process {event.process} before its completion", event.f)
        invoked, op, key = self._begun[event.process]
        if invoked.f != event.f:
            raise ShapeError(f"the completion of {invoked.f!r} by process {event.process}", event.f)
        del self._begun[event.process]
        found = self._objects[key]
        observed = (event.extra or {}).get("failed") == "observed" and self._model.failed(event.f)
        if event.type == OK or (event.type == FAIL and observed):
            result = event.value if event.type == OK else False
            op.argument, op.result = self._model.decode(invoked.f, invoked.value, result, returned=True)
            op.ret = position
            found.buffer.append((True, op))
        found.states[op.index] = ABSENT if event.type == FAIL and not observed else ENDED
        if not found.holds():
            self.violation = (key, op.index)

    def checkpoint(self) -> dict[str, Any]:
        """All that `resume` needs, as JSON. The states of the model must be tuples, frozensets, numbers and strings."""
        return {
            "position": self._position,
            "violation": self.violation and [_plain(self.violation[0]), self.violation[1]],
            "initial": _plain(self._initial),
            "objects": [
                {
                    "key": _plain(key),
                    "search": found.search.save(),
                    "buffer": [[returns, _plain_op(op)] for returns, op in found.buffer],
                    "states": [list(entry) for entry in found.states.items()],
                }
                for key, found in self._objects.items()
            ],
            "begun": [[dump_event(event), _plain(key)] for event, _, key in self._begun.values()],
        }

    @classmethod
    def resume(cls, model: Model, kept: dict[str, Any]) -> Stream:
        """Continue from a checkpoint."""
        stream = cls(model, _value(kept["initial"]))
        stream._position = kept["position"]
        if kept["violation"] is not None:
            stream.violation = (_value(kept["violation"][0]), kept["violation"][1])
        for entry in kept["objects"]:
            ops = {plain[0]: _op(plain) for _, plain in entry["buffer"]}
            buffer = [(returns, ops[plain[0]]) for returns, plain in entry["buffer"]]
            search = _Search.of(model)
            search.load(entry["search"])
            stream._objects[_value(entry["key"])] = _Object(search, buffer, dict(entry["states"]))
            for line, key in kept["begun"]:
                if key == entry["key"]:
                    (event,) = read_lines(line.encode(), Problems())
                    stream._begun[event.process] = (event, ops[event.index], _value(key))
        return stream


@attrs.define
class _Object:
    """The search of one object up to its first open operation, and the calls and returns from there on."""

    search: _Search
    buffer: list[tuple[bool, Op]] = attrs.field(factory=list)
    states: dict[int, str] = attrs.field(factory=dict)

    def holds(self) -> bool:
        search, settled = self.search, 0
        for returns, op in self.buffer:
            state = self.states.get(op.index, ENDED)
            if state == OPEN and search is self.search:
                search = search.fork()
            if state != ABSENT and not search.take(op, returns=returns):
                return False
            if search is self.search:
                settled += 1
                if returns or not op.known:
                    self.states.pop(op.index, None)
        del self.buffer[:settled]
        return True


@attrs.frozen
class _Unreduced:
    """A model that merges no states, because the operations to come are not known."""

    model: Model

    def observed(self, _: Sequence[Op]) -> None:
        return None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.model, name)


class _Search(ConfigurationSearch):
    """A search that can be copied and saved."""

    @classmethod
    def of(cls, model: Model, initial: State | None = None) -> _Search:
        return cls(cast("Model", _Unreduced(model)), (), initial)

    def take(self, op: Op, *, returns: bool) -> bool:
        if returns:
            return self.ret(op)
        if op.known or not self._model.readonly(op):
            self.call(op if op.known else op.forget())  # a copy, because an open operation gets its result later
        return True

    def fork(self) -> _Search:
        other = copy(self)
        other._pending, other._free_bits = dict(self._pending), list(self._free_bits)  # noqa: SLF001  # same class
        other._unknown = list(self._unknown)  # noqa: SLF001  # same class
        other._kinds = {key: copy(kind) for key, kind in self._kinds.items()}  # noqa: SLF001  # same class
        return other

    def save(self) -> dict[str, Any]:
        kinds = [kind.bits for kind in self._kinds.values()]
        return {
            "configurations": [
                [
                    _plain(self.transitions.states[state]),
                    done,
                    effective,
                    sum((spent & bits).bit_count() << (WIDTH * number) for number, bits in enumerate(kinds)),
                ]
                for state, done, effective, spent in sorted(self.configurations)
            ],
            "pending": [[one.bit, _plain_op(one.op)] for one in self._pending.values()],
            "free": [bit.bit_length() - 1 for bit in self._free_bits],
            "kinds": [[_plain_op(self._unknown[bits.bit_length() - 1]), bits.bit_count()] for bits in kinds],
        }

    def load(self, kept: dict[str, Any]) -> None:
        model, firsts = self._model, []
        for plain, count in kept["kinds"]:
            firsts.append(len(self._unknown))
            for _ in range(count):
                self.call(_op(plain))
        for bit, plain in kept["pending"]:
            op = _op(plain)
            row = self.transitions.row(op)
            self._pending[op.index] = Pending(op, bit, row, model.readonly(op), model.blind(op))
        self._free_bits = [1 << slot for slot in kept["free"]]
        self.configurations = set()
        for state, done, effective, counts in kept["configurations"]:
            used = [(counts >> (WIDTH * number)) % (1 << WIDTH) for number in range(len(firsts))]
            spent = sum(((1 << count) - 1) << first for count, first in zip(used, firsts, strict=True))
            self.configurations.add((self.transitions.number_of(_value(state)), done, effective, spent))


def _plain(value: Any) -> Any:
    """A state, an argument or a result as JSON."""
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, tuple):
        return {"tuple": list(map(_plain, value))}
    if isinstance(value, frozenset):
        return {"set": sorted(map(_plain, value), key=repr)}
    if value in WORDS.values():
        return {"word": repr(value)}
    raise TypeError(f"cannot save a state of type {type(value).__name__}; use tuples, frozensets, numbers and strings")


def _value(plain: Any) -> Any:
    if not isinstance(plain, dict):
        return plain
    if "word" in plain:
        return WORDS[plain["word"]]
    return tuple(map(_value, plain["tuple"])) if "tuple" in plain else frozenset(map(_value, plain["set"]))


def _plain_op(op: Op) -> list[Any]:
    return [op.index, op.f, _plain(op.argument), _plain(op.result), op.call, op.ret]


def _op(plain: list[Any]) -> Op:
    return Op(*map(_value, plain))
