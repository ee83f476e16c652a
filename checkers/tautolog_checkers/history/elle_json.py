"""elle-cli's JSON: one array of objects with the fields of JSON Lines."""

from __future__ import annotations

import re
from typing import Any

from tautolog_checkers.history.events import Event, History, distinct, make_event
from tautolog_checkers.history.problems import DEPTH, LOOK, Problems, refuse_deep, utf8
from tautolog_checkers.history.values import DECODER

_BLANKS = re.compile(r"[ \t\r\n]*")
_NEXT = re.compile(r"\n[\s,]*(?=\{)")
"""After a malformed element, reading continues at the next line that begins an object."""


def read_elle_json(data: bytes, problems: Problems) -> History:
    """Read the array element by element, so that an error can name its line."""
    text = utf8(data, problems)
    events: list[Event] = []
    position = _skip(text, 0) + 1
    if text[position - 1 : position] != "[":
        problems.report(text.count("\n", 0, position) + 1, "an array", text[position - 1 : position + 39] or "nothing")
        return History(events, problems, "elle-json")
    line, counted = 1, 0
    while True:
        position = _skip(text, position)
        line += text.count("\n", counted, position)
        counted = position
        if text[position : position + 1] == "]":
            rest = _skip(text, position + 1)
            if rest < len(text):
                problems.report(
                    line + text.count("\n", position, rest), "nothing after the array", text[rest : rest + 40]
                )
            break
        try:
            fields, after = DECODER.raw_decode(text, position)
            refuse_deep(fields, after - position)
            position = after
        except (ValueError, RecursionError) as error:
            problems.report(line, "an object or the end of the array", _found(error, text[position : position + 40]))
            following = _NEXT.search(text, position + 1)
            if following is None:
                break
            position = following.end()
            continue
        if not len(events) & LOOK and problems.look is not None:
            problems.look()
        event = make_event(fields, len(events), line, problems)
        if event is not None:
            events.append(event)
        position = _skip(text, position)
        if text[position : position + 1] == ",":
            position += 1
    return History(distinct(events, problems), problems, "elle-json")


def _skip(text: str, position: int) -> int:
    return _BLANKS.match(text, position).end()  # type: ignore[union-attr]  # it matches the empty text, too


def _found(error: Exception, text: str) -> Any:
    if isinstance(error, RecursionError):
        return f"a value nested more than {DEPTH} deep"
    return text or "the end of the file"
