"""Histories of LiMo and PolyLin: `# @object atomic-queue`, then `[1] call add(5)`, `[1] return`, `[2] return empty`.

The object is `queue`, `stack`, `set` or `register`, in any case and with or without `atomic-`. Another object is refused. Without
`@object`, `push` or `pop` mean a stack, `read` or `write` a register, `insert` a set, and anything else a queue. The results `empty`,
`-1`, `null`, `nil` and `none` mean that there was no value, unless the history also adds that value.
"""

from __future__ import annotations

import re

from tautolog_checkers.history.events import INVOKE, OK, Event, History
from tautolog_checkers.history.problems import LOOK, HistoryError, Problems, short, utf8

LINE = re.compile(r"\[\s*(\d{1,18})\s*\]\s*(call|return)\b\s*(.*)\Z")
CALL = re.compile(r"(\w++)(?:\s*+\(\s*+(-?\w*+)\s*+\)|\s++(-?\w++))?\Z")
RESULT = re.compile(r"-?\w*\Z")
OBJECT = re.compile(r"#[ \t]*+@(?i:object)\b:?(.*)")
FUNCTIONS = {
    "queue": dict.fromkeys(("add", "enq", "enqueue", "push", "offer"), "enqueue")
    | dict.fromkeys(("remove", "deq", "dequeue", "pop", "poll"), "dequeue"),
    "stack": dict.fromkeys(("add", "push", "enq"), "push") | dict.fromkeys(("remove", "pop", "deq"), "pop"),
    "set": {"add": "add", "insert": "add", "remove": "remove"},
    "register": {"read": "read", "write": "write"},
}
TAKES = ("dequeue", "pop", "read")
"""The functions that have a result and no argument."""
EMPTY = ("empty", "-1", "null", "nil", "none")
"""Results that mean that there was no value, unless the history also adds such a value."""
DONE = ("", "empty", "null", "nil", "none", "true", "ok", "void")
"""Results of the other functions."""


def read_polylin(data: bytes, problems: Problems) -> History:
    """Read such a file. The object that it names gives the model of the history."""
    events: list[Event] = []
    text = utf8(data, problems)
    kind = _named(text, problems.file) or _evident(text)
    functions = FUNCTIONS[kind]
    pending: dict[int, Event] = {}
    for line, raw in enumerate(text.split("\n"), 1):
        if not line & LOOK and problems.look is not None:
            problems.look()
        stripped = raw.strip()
        if not stripped or stripped.startswith("#"):
            continue
        match = LINE.match(stripped)
        if match is None:
            problems.report(line, "[N] call F(V) or [N] return V", stripped)
            continue
        process, verb, rest = int(match[1]), match[2], match[3]
        if verb == "call":
            call = CALL.match(rest)
            f = functions.get(call[1].lower()) if call is not None else None
            if call is None or f is None:
                problems.report(line, f"one of {', '.join(functions)} of a {kind}", rest)
                continue
            argument = _value(call[2] or call[3])
            if f in TAKES and argument is not None:
                problems.report(line, f"{call[1]} without an argument", rest)
                continue
            pending[process] = Event(len(events), process, INVOKE, f, argument, None, None, line)
            events.append(pending[process])
            continue
        called = pending.pop(process, None)
        if called is None:
            problems.report(line, f"a call by process {process} before its return", stripped)
        elif rest and not RESULT.match(rest):
            problems.report(line, "one value after return", rest)
        elif called.f not in TAKES and rest.lower() not in DONE and _value(rest) != called.value:
            problems.report(line, f"no result of {called.f}, or true", rest)
        else:
            events.append(Event(len(events), process, OK, called.f, _value(rest), None, None, line))
    added = {event.value for event in events if event.type == INVOKE}
    empty = {value for value in {event.value for event in events} - added if str(value).lower() in EMPTY}
    for event in events:
        if event.value in empty:
            event.value = None
    history = History(events, problems, "polylin")
    history.model = kind
    return history


def _named(text: str, file: str) -> str | None:
    """The object that the file names. A lenient reader refuses another one, too, because a guess gives a wrong verdict."""
    kind = None
    for match in OBJECT.finditer(text):
        name = re.sub(r"^atomic[-_ ]?", "", match[1].strip().lower())
        if name not in FUNCTIONS or kind not in {None, name}:
            expected = f"only the object {kind}" if kind else f"one of the objects {', '.join(FUNCTIONS)}"
            raise HistoryError(file, text.count("\n", 0, match.start()) + 1, expected, short(match[1].strip()))
        kind = name
    return kind


def _evident(text: str) -> str:
    """The object of a file that names none, by its functions. `add` and `remove` alone are LiMo's words for a queue."""
    called = {name.lower() for name in re.findall(r"\]\s*call\s+(\w+)", text)}
    for kind, signs in (("stack", {"push", "pop"}), ("register", {"read", "write"}), ("set", {"insert"})):
        if called & signs:
            return kind
    return "queue"


def _value(text: str | None) -> object:
    if not text:
        return None
    try:
        return int(text)
    except ValueError:
        return text
