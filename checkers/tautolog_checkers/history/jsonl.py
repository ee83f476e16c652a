"""JSON Lines: one event in each line.

Values that only EDN has (see `edn`) are written as objects with one special name: `{"#edn/set": […]}`, `{"#edn/tag":
[tag, value]}` and, for a map whose keys are not strings, `{"#edn/map": [[key, value], …]}`. In polls, numbers as keys
are written as strings. The difference between vectors and lists, and between keywords and strings, is not kept.

Empty lines are ignored. A line that is not JSON, not an object or not an event is reported with its number.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import IO, Any

from tautolog_checkers.gc_pause import gc_paused
from tautolog_checkers.history.edn_values import Tagged, hashable
from tautolog_checkers.history.events import FIELDS, TYPES, Event, History, distinct, make_event
from tautolog_checkers.history.loading import load
from tautolog_checkers.history.problems import DEPTH, LOOK, MARK, Problems, lines, refuse_deep
from tautolog_checkers.history.values import DECODER, LONG_NUMBER, LongNumber, is_steps, real
from tautolog_files import json_objects

_scan: Callable[[str, int], tuple[Any, int]] = DECODER.scan_once  # type: ignore[attr-defined]  # the C scanner, without a call around it
_FIELD_COUNT = len(FIELDS)


def read_jsonl(path: str | Path, *, lenient: bool = False) -> History:
    """Read a file. A compressed file is unpacked.

    Raises:
        HistoryError: a line is malformed, and `lenient` is not set.
        OSError: the file cannot be read.

    """
    return read_lines(load(path), Problems(str(path), lenient=lenient))


def read_lines(data: bytes, problems: Problems) -> History:
    """Read a whole document."""
    events: list[Event] = []
    with gc_paused():
        for line, raw in _objects(data.removeprefix(MARK.encode())):
            if not line & LOOK and problems.look is not None:
                problems.look()
            if raw and not raw.isspace():
                fields = _parse(raw, line, problems)
                if fields is not None:
                    event = _event(fields, len(events), line, problems)
                    if event is not None:
                        events.append(event)
    return History(distinct(events, problems), problems, "jsonl")


def _objects(data: bytes) -> Iterable[tuple[int, bytes]]:
    """The text of each event, with the number of its first line."""
    numbered = enumerate(lines(data), 1)
    if b"\n}" not in data:  # no object is indented over several lines
        return numbered
    texts = ((line, raw.decode(errors="surrogateescape")) for line, raw in numbered)
    return ((line, text.encode(errors="surrogateescape")) for line, text in json_objects(texts, "", len(data)))


def _parse(raw: bytes, line: int, problems: Problems) -> Any:
    """Parse one line. Returns None if it is malformed."""
    try:
        text = raw.decode()
        fields, end = _scan(text, 0)
        if end == len(text) or not text[end:].strip():
            refuse_deep(fields, len(text))
            if '"#edn/' in text:
                fields = _restored(fields)
            if fields is not None:
                return fields
            found = "null"
        else:
            found = f"more after it at column {end + 1}"
    except (StopIteration, json.JSONDecodeError):
        return _parse_slowly(text, line, problems)
    except RecursionError:
        found = f"one nested more than {DEPTH} deep"
    except UnicodeDecodeError as error:
        found = f"no UTF-8: byte {raw[error.start]:#04x} at column {error.start + 1}"
    except ValueError:  # a number of more digits than Python reads
        found = "one with a number of too many digits"
    problems.report(line, "a JSON object", found)
    return None


def _parse_slowly(text: str, line: int, problems: Problems) -> Any:
    """Parse a line that does not begin with JSON: it may begin with blanks.

    Other errors are reported with their column.
    """
    if text[:1].isspace():
        return _parse(text.strip().encode(errors="surrogatepass"), line, problems)
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        problems.report(line + error.lineno - 1, "a JSON object", f"{error.msg.lower()} at column {error.colno}")
    return None


def _event(fields: Any, number: int, line: int, problems: Problems) -> Event | None:
    """Make an event. Events with exactly the six usual fields take a fast path."""
    try:
        kind = TYPES[fields["type"]]
        index, time, process, f = fields["index"], fields["time"], fields["process"], fields["f"]
        if (
            len(fields) == _FIELD_COUNT
            and type(index) is int
            and index >= 0
            and type(time) is int
            and type(process) in {int, str}
            and type(f) is str
        ):
            return Event(index, process, kind, f, fields["value"], time, None, line)
    except (KeyError, TypeError):
        pass
    return make_event(fields, number, line, problems)


def write_jsonl(events: Iterable[Event], target: str | Path | IO[str]) -> int:
    """Write one event in each line, and return the number of events."""
    if not isinstance(target, str | Path):
        return _write(events, target)
    with Path(target).open("w", encoding="utf-8", errors="backslashreplace", newline="\n") as file:
        return _write(events, file)


def dump_event(event: Event) -> str:
    """The line of one event, without the line break."""
    fields = event.fields()
    if is_steps(event.value):
        fields["value"] = [_plain_step(step) for step in event.value]
    return json.dumps(_plain(fields), ensure_ascii=False, separators=(",", ":"))


SET, TAG, MAP = "#edn/set", "#edn/tag", "#edn/map"
_REAL = re.compile(r"-?[0-9]+(?:\.[0-9]+)?(?:E[+-][0-9]+)?")


def _plain(value: Any) -> Any:
    """Convert a value to JSON's types."""
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if isinstance(value, list | tuple):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        if all(isinstance(key, str) for key in value):
            return {key: _plain(item) for key, item in value.items()}
        return {MAP: [[_plain(key), _plain(item)] for key, item in value.items()]}
    if isinstance(value, set | frozenset):
        return {SET: sorted(map(_plain, value), key=repr)}
    if kind is LongNumber:
        return {LONG_NUMBER: value.digits}
    if isinstance(value, Tagged):
        return {TAG: [value.tag, _plain(value.value)]}
    return value


def _plain_step(step: Any) -> Any:
    """Convert a step of a send or a poll. The keys of a poll become strings, if numbers can be restored from them."""
    if step[0] == "poll" and len(step) > 1 and isinstance(step[1], dict):
        names = {str(key) for key in step[1] if isinstance(key, str) or type(key) is int}
        if len(names) == len(step[1]):
            return [step[0], {str(key): pairs for key, pairs in step[1].items()}, *step[2:]]
    return step


def _restored(value: Any) -> Any:
    """Restore a value from JSON. This is the inverse of `_plain`."""
    if isinstance(value, list):
        return [_restored(item) for item in value]
    if not isinstance(value, dict):
        return value
    restored = {name: _restored(item) for name, item in value.items()}
    if len(restored) == 1:
        ((name, inner),) = restored.items()
        if name == SET and isinstance(inner, list):
            return frozenset(map(hashable, inner))
        if name == LONG_NUMBER and isinstance(inner, str) and _REAL.fullmatch(inner):
            return real(inner)
        if name == TAG and isinstance(inner, list) and len(inner) == 2 and isinstance(inner[0], str):
            return Tagged(*inner)
        if name == MAP and isinstance(inner, list) and all(isinstance(pair, list) and len(pair) == 2 for pair in inner):
            return {hashable(key): item for key, item in inner}
    return restored


def _write(events: Iterable[Event], file: IO[str]) -> int:
    count = 0
    for event in events:
        file.write(dump_event(event) + "\n")
        count += 1
    return count
