"""Events and histories. The vocabulary is Jepsen's.

An *operation* is an invocation and, unless its process crashed, one completion by the same process: `ok` (it happened),
`fail` (it did not happen) or `info` (unknown). Events of `nemesis`, `broker-1` and similar processes describe the
system. They are not operations.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Any, TypeAlias

from tautolog_checkers.history.problems import Problems

INVOKE, OK, FAIL, INFO = "invoke", "ok", "fail", "info"
TYPES = {name: name for name in (INVOKE, OK, FAIL, INFO)}
"""The four types. The mapping returns the same string object for each, which saves memory."""

FIELDS = ("index", "time", "process", "type", "f", "value")
LANES = ("nemesis", "broker", "controller", "network", "disk", "cluster")
"""Processes whose names begin like this are not clients."""
CLIENT_NAME = f"a client whose name does not begin with {', '.join(LANES)} (these name parts of the system)"

_CARRY_VALUE = {
    OK: frozenset({"read", "get", "dequeue", "pop"}),
    INVOKE: frozenset({"write", "put", "add", "remove", "increment", "decrement"}),
}
"""The events in which a missing value would pass as null."""
_VALUE_NAME = re.compile(
    r":?(?:v|val|values?|res|results?|ret|retval|return(?:ed)?|response|reply|out|output|data|input|args?|argument"
    r"|amount|delta|element|item|payload|\w+[-_]?value)",
    re.IGNORECASE,
)

Key: TypeAlias = Any
"""A history can have many objects: partitions, registers, queues. A key names one of them. It is any hashable value."""


class Event:
    """One event of a history.

    Args:
        index: the number of the event. It is unique and names the event in witnesses and certificates.
        process: a number or a name for a client; "nemesis", "broker-1" and similar names for others.
        type: "invoke", "ok", "fail" or "info".
        f: the function: "send", "poll", "read", "write", "enqueue", …
        value: the argument or the result of the function.
        time: nanoseconds, or None.
        extra: all other fields.
        line: the line in the file, or 0. Not part of equality.

    """

    __slots__ = ("extra", "f", "index", "line", "process", "time", "type", "value")

    def __init__(
        self,
        index: int,
        process: Any,
        type: str,  # noqa: A002  # the field's own word
        f: str,
        value: Any = None,
        time: int | None = None,
        extra: dict[str, Any] | None = None,
        line: int = 0,
    ) -> None:
        self.index = index
        self.process = process
        self.type = type
        self.f = f
        self.value = value
        self.time = time
        self.extra = extra
        self.line = line

    def fields(self) -> dict[str, Any]:
        """The event as a mapping, with the fields in the order of JSON Lines."""
        fields: dict[str, Any] = {"index": self.index}
        if self.time is not None:
            fields["time"] = self.time
        fields |= {"process": self.process, "type": self.type, "f": self.f, "value": self.value}
        if self.extra:
            fields |= self.extra
        return fields

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Event) and self.fields() == other.fields()

    def __hash__(self) -> int:
        return hash((self.index, self.type, self.f))

    def __repr__(self) -> str:
        return f"Event({self.fields()!r})"


class History:
    """The events of a history in their order, and the file from which they came."""

    __slots__ = ("events", "format", "model", "problems")

    def __init__(self, events: list[Event], problems: Problems | None = None, format: str = "events") -> None:  # noqa: A002  # the command line's word
        self.events = events
        self.problems = problems or Problems()
        self.format = format
        self.model: str | None = None

    def __iter__(self) -> Iterator[Event]:
        return iter(self.events)

    def __len__(self) -> int:
        return len(self.events)

    def with_events(self, events: list[Event]) -> History:
        """A history from the same file, with other events."""
        other = History(events, self.problems, self.format)
        other.model = self.model
        return other


def is_client(process: Any) -> bool:
    """Return whether a process is a client, and not a part of the system."""
    return not isinstance(process, str) or not process.startswith(LANES)


def acts_as_client(event: Event, functions: Container[str] | None) -> bool:
    """Return whether an event of the system looks like a part of an operation with one of `functions` (None: any).

    To leave it out could hide a violation. Jepsen's own `nemesis` is no client whatever it does, and a part of the
    system can crash or close just as a client can.
    """
    return (
        event.type != INFO
        and event.process != "nemesis"
        and event.f not in {"crash", "close"}
        and (functions is None or event.f in functions)
    )


def make_event(fields: Any, number: int, line: int, problems: Problems) -> Event | None:
    """Make an event from a mapping. Returns None if it is malformed and the reader is lenient.

    Args:
        fields: `process`, `type` and `f` are required. `index` is by default `number`; `value` and `time` are None.
        number: how many events came before.
        line: the line for error messages.
        problems: where malformed fields are reported.

    """
    if not isinstance(fields, Mapping):
        problems.refuse(line, "an object with process, type and f", fields)
        return None
    kind = fields.get("type")
    kind = TYPES.get(kind) if isinstance(kind, str) else None
    if kind is None:
        _refuse(problems, line, 'a "type" of invoke, ok, fail or info', fields, "type")
        return None
    f = fields.get("f")
    if not isinstance(f, str):
        _refuse(problems, line, 'a function name in "f"', fields, "f")
        return None
    process = fields.get("process")
    if not isinstance(process, int | str) or isinstance(process, bool):
        _refuse(problems, line, 'a number or a name in "process"', fields, "process")
        return None
    index = fields.get("index", number)
    if not isinstance(index, int) or isinstance(index, bool) or index < 0:
        problems.refuse(line, 'a number of at least 0 in "index"', index)
        return None
    time = fields.get("time")
    if time is not None and (not isinstance(time, int) or isinstance(time, bool)):
        problems.refuse(line, 'a whole number of nanoseconds in "time"', time)
        return None
    extra = None
    if len(fields) > 3 and any(name not in FIELDS for name in fields):
        extra = {name: value for name, value in fields.items() if name not in FIELDS}
        if "value" not in fields and f in _CARRY_VALUE.get(kind, ()) and is_client(process):
            other = next((name for name in extra if _VALUE_NAME.fullmatch(str(name))), None)
            if other is not None:
                problems.report(line, f'the value of the {f} in a field "value", also if it is null', f'only "{other}"')
                return None
    return Event(index, process, kind, f, fields.get("value"), time, extra, line)


def _refuse(problems: Problems, line: int, expected: str, fields: Mapping[str, Any], name: str) -> None:
    if name in fields:
        problems.refuse(line, expected, fields[name])
    else:
        problems.report(line, expected, "nothing")


def distinct(events: list[Event], problems: Problems) -> list[Event]:
    """Remove events whose index occurred before, and report them."""
    last = -1
    for event in events:
        if event.index <= last:
            break
        last = event.index
    else:
        return events
    seen: set[int] = set()
    kept = []
    for event in events:
        if event.index in seen:
            problems.report(
                event.line, "an index that no earlier event has (leave it out in files that you join)", str(event.index)
            )
            continue
        seen.add(event.index)
        kept.append(event)
    return kept


def as_history(events: History | Iterable[Event | Mapping[str, Any]], problems: Problems | None = None) -> History:
    """Make a history from a `History`, from events, or from mappings with the fields of an event."""
    if isinstance(events, History):
        return events
    problems = problems or Problems()
    made = []
    for number, item in enumerate(events):
        event = item if isinstance(item, Event) else make_event(item, number, number + 1, problems)
        if event is not None:
            made.append(event)
    return History(distinct(made, problems), problems)
