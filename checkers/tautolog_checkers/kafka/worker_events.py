"""Reads the operations of workers and groups: commits, assignments, processing and effects.

* `commit`: {key: offset}, with "group", "generation", and in transactions "producer-id" and "epoch".
* `committed`: null → {key: offset}, with "group"; null or -1 if nothing was committed.
* `assigned`: [key, …], with "group", "generation" and "member": the partitions that a member owns afterwards.
* `process` and `dead-letter`: [key, offset] or [key, offset, value], with "group" and "order-key".
* `effect`: the id of a change outside of Kafka.
* `share-fetch`: {key: [[offset, value, delivery count], …]}, with "group", "broker" and "delivery-limit".
* `share-acknowledge`: {key: [[offset, answer], …]}, with "group" and "broker".

Sends can have "producer-id", "epoch" and "sequence". Polls can have "last-stable-offset" and "high-watermark".
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog_checkers.history.events import Event
from tautolog_checkers.history.operations import Operation
from tautolog_checkers.history.results import is_acknowledgement
from tautolog_checkers.history.values import freeze

NEVER = 1 << 62
"""The position of a completion that is missing."""

SHARE = ("share-fetch", "share-acknowledge")
WORKER = ("commit", "committed", "assigned", "process", "dead-letter", "effect", *SHARE)
_ANSWERS = ("accept", "release", "reject", "renew")


class WorkerEvent:
    """One operation of a worker.

    Attributes:
        f: its function.
        index, process, type: the index of its invocation, its client, and the type of its completion.
        call, ret: its positions in the history.
        entries: (key, offset) pairs. For `assigned` and in share groups the offset is None, for `effect` the key is the id.
        records: in share groups, each row of the value, with its key in front.
        group, generation, order_key, broker, delivery_limit: fields of the events, or None.
        member: the member of the group; by default the process.
        producer, epoch: of the transaction, or None.

    """

    __slots__ = (
        "broker", "call", "delivery_limit", "entries", "epoch", "f", "generation", "group", "index", "member", "order_key",
        "process", "producer", "records", "ret", "type",
    )  # fmt: skip

    def __init__(self, operation: Operation, key_of: Callable[[Any], Any]) -> None:
        invoked, completed = operation.invoked, operation.completed
        event = invoked if completed is None or completed.value is None else completed
        fields = {**(invoked.extra or {}), **(event.extra or {})}
        self.f = invoked.f
        self.index = invoked.index
        self.process = invoked.process
        self.type = operation.type
        self.call = operation.call
        self.ret = NEVER if operation.ret is None or self.type == "info" else operation.ret
        self.group = freeze(fields.get("group"))
        self.generation = number_of(fields.get("generation"))
        self.member = fields.get("member", self.process)
        self.producer, self.epoch = producer_of(fields)
        self.order_key = freeze(fields.get("order-key"))
        self.broker = fields.get("broker")
        self.delivery_limit = number_of(fields.get("delivery-limit"))
        self.records = _records(event, key_of) if self.f in SHARE else ()
        self.entries = _effect(operation) if self.f == "effect" else _entries(event, key_of)


def producer_of(fields: dict[str, Any]) -> tuple[Any, int | None]:
    """The producer id, or else the transactional id, and the epoch. An id of -1 is None."""
    told = fields.get("producer-id")
    if told is None or told == -1:
        told = fields.get("transactional-id")
    return freeze(told), number_of(fields.get("epoch"))


def number_of(value: Any) -> int | None:
    """The value, if it is a whole number of at least 0; else None. -1 means that there is no group or producer.

    Digits in quotes count, because JavaScript writes large numbers so, and without the number its check would be left out in silence.
    """
    if isinstance(value, str) and value.isascii() and value.isdecimal() and len(value) < 20:
        return int(value)
    return value if type(value) is int and value >= 0 else None


def _records(event: Event, key_of: Callable[[Any], Any]) -> tuple[tuple[Any, ...], ...]:
    """The rows of an operation of a share group. Raises `ValueError` with the expected shape."""
    fetch = event.f == "share-fetch"

    def valid(row: Any) -> bool:
        if not isinstance(row, list | tuple) or len(row) != (3 if fetch else 2) or type(row[0]) is not int:
            return False
        return type(row[2]) is int if fetch else row[1] in _ANSWERS

    if not isinstance(event.value, dict) or not all(
        isinstance(rows, list | tuple) and all(map(valid, rows)) for rows in event.value.values()
    ):
        raise ValueError(f"{{key: [[offset, {'value, delivery count' if fetch else '|'.join(_ANSWERS)}], …]}}")
    return tuple((key_of(key), *map(freeze, row)) for key, rows in event.value.items() for row in rows)


def _effect(operation: Operation) -> list[tuple[Any, int | None]]:
    """The id of an effect. It is in the completion, unless that only says "OK"."""
    completed = operation.completed
    if completed is None or is_acknowledgement(completed.value):
        return [(freeze(operation.invoked.value), None)]
    return [(freeze(completed.value), None)]


def _entries(event: Event, key_of: Callable[[Any], Any]) -> list[tuple[Any, int | None]]:
    """The (key, offset) pairs of a value.

    Raises:
        ValueError: the value has another shape. The message says what was expected.

    """
    f, value = event.f, event.value
    if f in SHARE:
        return [(key_of(key), None) for key in value]
    if f == "assigned":
        if not isinstance(value, list | tuple):
            raise ValueError("a list of keys")
        return [(key_of(key), None) for key in value]
    if f in {"commit", "committed"}:
        if value is None:
            return []
        known = isinstance(value, dict) and all(offset is None or type(offset) is int for offset in value.values())
        if not known:
            raise ValueError("{key: offset}")
        return [(key_of(key), -1 if offset is None else offset) for key, offset in value.items()]
    if not isinstance(value, list | tuple) or len(value) not in {2, 3} or type(value[1]) is not int:
        raise ValueError("[key, offset] or [key, offset, value]")
    return [(key_of(value[0]), value[1])]
