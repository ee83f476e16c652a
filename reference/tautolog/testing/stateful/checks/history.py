"""The history of a `Cluster`, in the format of the checkers.

The lines are written at the end, for two reasons. The invocation of a transaction lists all its records, which are not known when it
begins. And the checkers expect every record to stay, so they must not get the topics that a later step has shortened.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from math import inf
from typing import Any

import attrs

from tautolog.history.events import event, line
from tautolog.protocol.topic_partition import TopicPartition

Part = tuple[TopicPartition, Any]


@attrs.define(eq=False)
class Operation:
    """`parts` has for each partition the result of a send, a polled record, an offset, or None."""

    process: int
    function: str
    parts: list[Part]
    fields: dict[str, Any]
    index: int
    """The index of the operation's invocation in the history."""


def key_of(place: TopicPartition) -> str:
    """The name of a partition in a history."""
    return f"{place[0]}-{place[1]}"


class ClusterHistory:
    """The operations of all clients, and the events of the run."""

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.clients: list[str] = []
        """The client of each process."""
        self.sends: dict[int, Operation] = {}
        """The operation of each record, by its number."""
        self._now_ns = now_ns
        self._events: list[tuple[int, str, Operation | dict[str, Any]]] = []
        self._idle: dict[str, list[int]] = {}
        self._closed_at: float = inf

    def close(self) -> None:
        """Leave out all later operations, because the checkers expect none after the last read."""
        self._closed_at = len(self._events)

    def new_process(self, client: str) -> int:
        """A process for operations whose order matters, such as the polls of one consumer."""
        self.clients.append(client)
        return len(self.clients) - 1

    def begin(self, client: str, function: str, parts: Iterable[Part] = (), **fields: Any) -> Operation:
        """Begin an operation in a process of the client that has no open one."""
        idle = self._idle.setdefault(client, [])
        process = idle.pop() if idle else self.new_process(client)
        operation = Operation(process, function, list(parts), fields, len(self._events))
        self._events.append((self._now_ns(), "invoke", operation))
        return operation

    def end(self, operation: Operation, kind: str) -> None:
        """End an operation with `ok`, `fail` or `info`. After `info` it may still take effect, so its process stays busy."""
        self._events.append((self._now_ns(), kind, operation))
        if kind != "info":
            self._idle[self.clients[operation.process]].append(operation.process)

    def whole(self, process: int, function: str, parts: Iterable[Part], **fields: Any) -> None:
        """Add an operation that begins and succeeds at once."""
        operation = Operation(process, function, list(parts), fields, len(self._events))
        self._events += [(self._now_ns(), kind, operation) for kind in ("invoke", "ok")]

    def note(self, process: str, function: str, value: Any, **fields: Any) -> None:
        """Add an event of the system."""
        self._events.append((self._now_ns(), "info", event(self._now_ns(), process, "info", function, value) | fields))

    def note_last_read(self, process: int, markers: Mapping[TopicPartition, list[int]]) -> None:
        """This process has read everything, and has passed transaction markers at these offsets."""
        operation = Operation(process, "final-read", list(markers.items()), {}, len(self._events))
        self._events.append((self._now_ns(), "info", operation))

    def last_of(self, indexes: Collection[int]) -> tuple[int, str] | None:
        """The time and the client of the last event of the operations whose invocations have these indexes."""
        for time_ns, _, entry in reversed(self._events):
            if isinstance(entry, Operation) and entry.index in indexes:
                return time_ns, self.clients[entry.process]
        return None

    def appendix(self, notes: Mapping[str, Any]) -> bytes:
        """Events of the cluster that follow the `lines` in a file. They are not a part of the run or of its digest."""
        return b"".join(
            line({"index": index, **event(self._events[-1][0], "cluster", "info", function, value)})
            for index, (function, value) in enumerate(notes.items(), len(self._events))
        )

    def lines(self, without_topics: Collection[str] = ()) -> bytes:
        """The history as JSON Lines. An event has the same index, whichever topics are left out."""
        lines = []
        for index, (time_ns, kind, entry) in enumerate(self._events):
            if isinstance(entry, dict):
                lines.append(line({"index": index, **entry}))
                continue
            parts = [(key_of(place), part) for place, part in entry.parts if place[0] not in without_topics]
            if entry.function == "final-read":
                value = {"process": entry.process, "markers": dict(parts)}
                lines.append(line({"index": index, **event(time_ns, "cluster", kind, entry.function, value)}))
            elif index < self._closed_at and (parts or entry.function in {"assigned", "poll"}):
                value = _value(entry.function, kind, parts)
                lines.append(
                    line({"index": index, **event(time_ns, entry.process, kind, entry.function, value), **entry.fields})
                )
        return b"".join(lines)


def _value(function: str, kind: str, parts: list[tuple[str, Any]]) -> Any:
    match function:
        case "send" | "txn":
            records = [(key, result.value) for key, result in parts]
            return [
                [
                    "send",
                    key,
                    record.number if kind == "invoke" or record.offset is None else [record.offset, record.number],
                ]
                for key, record in records
            ]
        case "poll":
            polled: dict[str, list[list[int]]] = {}
            for key, record in parts:
                polled.setdefault(key, []).append([record.offset, record.number])
            return [["poll"]] if kind == "invoke" else [["poll", polled]]
        case "process":
            return list(parts[0])
        case "commit":
            return dict(parts)
        case "committed":
            return dict(parts) if kind == "ok" else None
        case _:
            return [key for key, _ in parts]
