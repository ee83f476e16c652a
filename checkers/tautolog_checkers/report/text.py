"""Describes operations in a few words."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from tautolog_checkers.history.events import Event
from tautolog_checkers.history.operations import Operation
from tautolog_checkers.history.order import LINES
from tautolog_checkers.history.results import ANSWERING
from tautolog_checkers.verdict import Verdict

FEW = 3
"""Up to how many records of a partition are listed one by one."""


def operation_text(operation: Operation, limit: int = 160, key: Any = None, offsets: Sequence[int] = ()) -> str:
    """Describe one operation: `write 1`, `read → 2`, `send x: a at 0`, `poll x: 4 records at 0…3`.

    Args:
        operation: the operation.
        limit: the greatest number of characters.
        key: the partition that matters. Of the others only the number is given.
        offsets: the offsets in it that matter. If there are any, other partitions are left out.

    """
    invoked, completed = operation.invoked, operation.completed
    asked, told = invoked.value, None if completed is None else completed.value
    if invoked.f in {"send", "poll", "txn"}:
        steps = _steps(asked if told is None else told, {str(key): offsets})
        if steps is not None:
            empty = f"{invoked.f} → nothing" if operation.ok else invoked.f
            return shortened(_about(steps, key, alone=bool(offsets)) or empty, limit)
    if asked is None and told is not None:
        return shortened(f"{invoked.f} → {text_of(told)}", limit)
    words = invoked.f if asked is None else f"{invoked.f} {text_of(asked)}"
    if told is None and operation.ok and invoked.f in ANSWERING:
        return shortened(f"{words} → null", limit)
    return shortened(words if told is None or told == asked else f"{words} → {text_of(told)}", limit)


def remarks(verdict: Verdict) -> list[str]:
    """What the check has taken for granted, and how to say otherwise."""
    lines = [verdict.advice] if verdict.advice else []
    if verdict.order != LINES:
        lines.append(f"ordered by {verdict.order}, which contradicts the lines; --ignore-times keeps their order")
    return lines


def event_text(event: Event, limit: int = 80) -> str:
    """Describe an event of the system: `kill broker-1`."""
    if event.value is None:
        return event.f
    value = event.value
    if isinstance(value, dict):  # the simulator's faults have a target, and the reports of its brokers have a text
        value = value.get("target") or value.get("text") or value
    names = value if isinstance(value, list) else [value]
    return f"{event.f} {cut(', '.join(name if isinstance(name, str) else text_of(name) for name in names), limit)}"


def text_of(value: Any) -> str:
    """A value as JSON without blanks."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), default=str)


def shortened(text: str, limit: int) -> str:
    """Shorten a text to `limit` characters."""
    return text if len(text) <= limit else text[: limit - 1] + "…"


def cut(text: str, limit: int) -> str:
    """Shorten a text to about `limit` bytes of a page, including escapes."""
    if len(text) * 6 <= limit:
        return text
    weight = len(text_of(text).encode(errors="replace")) + 5 * text.count("<") - 2
    if weight <= limit:
        return text
    data = text.encode(errors="replace")
    return data[: max(1, len(data) * limit // weight - 1)].decode(errors="ignore") + "…"


def abridged(text: str, limit: int = 280) -> str:
    """Shorten a sentence to `limit` characters. Its beginning and its end are kept."""
    return text if len(text) <= limit else f"{text[: limit * 3 // 4]} … {text[3 - limit // 4 :]}"


def _about(steps: list[tuple[str, str]], key: Any, *, alone: bool) -> str:
    wanted = [words for name, words in steps if name == str(key)]
    others = 0 if alone else len({name for name, _ in steps if name != str(key)})
    if not wanted:
        return "; ".join(words for _, words in steps)
    return "; ".join(wanted) + (f" (and {others} other partition{'s' * (others > 1)})" if others else "")


def _steps(value: Any, wanted: dict[str, Sequence[int]]) -> list[tuple[str, str]] | None:
    """The steps of a send, poll or txn as (partition, text). Returns None for any other value."""
    words: list[tuple[str, str]] = []
    if not isinstance(value, list | tuple):
        return None
    sent: dict[str, list[Any]] = {}
    for step in value:
        if not isinstance(step, list | tuple) or not step:
            return None
        if step[0] == "send" and len(step) == 3:
            pair = step[2] if isinstance(step[2], list | tuple) else (None, step[2])
            sent.setdefault(str(step[1]), []).append(pair)
        elif step[0] == "poll":
            words += _describe_sends(sent, wanted)
            polled = step[1] if len(step) > 1 and isinstance(step[1], dict) else {}
            words += [
                (str(key), f"poll {key}: {_polled(pairs, wanted.get(str(key), ()))}")
                for key, pairs in polled.items()
                if pairs
            ]
    return words + _describe_sends(sent, wanted)


def _describe_sends(sent: dict[str, list[Any]], wanted: dict[str, Sequence[int]]) -> list[tuple[str, str]]:
    words = [(key, f"send {key}: {_chosen(pairs, wanted.get(key, ()))}") for key, pairs in sent.items()]
    sent.clear()
    return words


def _polled(pairs: Any, offsets: Sequence[int]) -> str:
    """The records of a poll. If it has none of the offsets that matter, this is said."""
    missing = offsets and not any(pair[0] in offsets for pair in pairs)
    return _chosen(pairs, offsets) + (f", but nothing at {offsets[0]}" if missing else "")


def _chosen(pairs: Any, offsets: Sequence[int]) -> str:
    """The records at these offsets, and the number of the others."""
    chosen = [pair for pair in pairs if pair[0] in offsets]
    if not chosen or len(pairs) <= FEW:
        return _records(pairs)
    return _records(chosen) + (f" (among {len(pairs)} records)" if len(chosen) < len(pairs) else "")


def _records(pairs: Any) -> str:
    """The records of one partition: a few by value and offset, many by the first and the last offset."""
    if len(pairs) <= FEW:
        return ", ".join(
            text_of(value) + ("" if offset is None else f" at {offset}") for offset, value in (tuple(p) for p in pairs)
        )
    known = [pair[0] for pair in pairs if pair[0] is not None]
    where = f" at {min(known)}…{max(known)}" if known else ""
    return f"{len(pairs)} records{where}"
