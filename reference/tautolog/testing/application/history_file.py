"""Stores a history as JSON Lines: the settings, and then one line for each entry, whose `type` is the name of its class.

The first line also has the number of `entries`, because the beginning of a history that is violated may hold.

The file has no environment variables, no commands, and none of the bytes that the service exchanges with its dependencies. It does have
the input and the results. Each password in them gets a mask of its own, because equal masks could turn two results into duplicates.
"""

from __future__ import annotations

import json
import os
import re
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import cache
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Final, Literal, TypeVar, Union, get_args, get_origin, get_type_hints

import attrs

from tautolog.testing.application.check import NotProcessed
from tautolog.testing.application.equality.lines import Line
from tautolog.testing.application.history import CheckSettings, Entry, History
from tautolog.testing.application.passwords import Passwords
from tautolog_files import MAX_LONG_LINE, UnreadableError, lines, parse_json

FORMAT: Final = "tautolog test"
VERSION: Final = 1
_TYPES: Final = {re.sub(r"\B([A-Z])", r"-\1", kind.__name__).lower(): kind for kind in get_args(Entry)}
_NAMES: Final = {kind: name for name, kind in _TYPES.items()}
_OWN_WORDS: Final = frozenset({"kind", "moment", "moments", "goal", "errors", "allow", "require"})
"""The fields that have no text of the user. They are not masked, even if a password is one of their words."""
_REQUIRED: Final = attrs.NOTHING
Hide = Callable[[str], str]


@cache
def _fields(kind: Any) -> dict[str, tuple[Any, Any]]:
    """Return the type and the default of each field of an attrs class or a named tuple."""
    hints = get_type_hints(kind)
    if not attrs.has(kind):
        return {name: (hints[name], kind._field_defaults.get(name, _REQUIRED)) for name in kind._fields}
    defaults: dict[str, Any] = {field.name: field.default for field in attrs.fields(kind)}
    return {
        name: (hints[name], default.factory() if hasattr(default, "factory") else default)
        for name, default in defaults.items()
    }


def _encoded(value: Any, hide: Hide) -> Any:
    if isinstance(value, str | bytes):
        return hide(value if isinstance(value, str) else value.decode(errors="surrogateescape"))
    if isinstance(value, Line):  # a field may be a password because of its name
        fields = [[hide(path), hide(f"{path}={text}").removeprefix(f"{hide(path)}=")] for path, text in value.fields]
        return {"place": hide(value.place), "fields": fields, "text": hide(value.text)}
    if attrs.has(type(value)) or hasattr(value, "_fields"):
        kind: Any = type(value)
        given = ((name, getattr(value, name), default) for name, (_, default) in _fields(kind).items())
        return {
            name: _encoded(part, str if name in _OWN_WORDS else hide)
            for name, part, default in given
            if (tuple(part) if isinstance(part, list) else part) != default
        }
    if isinstance(value, Mapping):
        return {key: _encoded(part, hide) for key, part in value.items()}
    return [_encoded(part, hide) for part in value] if isinstance(value, Sequence) else value


def _decoded(data: Any, hint: Any, element: Any = None) -> Any:
    """Return the value of the type `hint`, or raise `ValueError`. `element` stands for the variable of a generic class."""
    hint = element if isinstance(hint, TypeVar) else hint
    origin, arguments = get_origin(hint) or hint, get_args(hint)
    if origin in {Union, UnionType}:
        return None if data is None and NoneType in arguments else _decoded(data, arguments[0])
    if (type(data) is origin and origin in {str, int, bool}) or (origin is Literal and data in arguments):
        return data
    if origin is float and type(data) in {int, float} and abs(data) < 1e15:
        return data
    if origin is bytes and isinstance(data, str):
        return data.encode(errors="surrogateescape")
    if origin in {Sequence, tuple, Mapping} and isinstance(data, dict if origin is Mapping else list):
        return _collection(data, origin, arguments, element)
    if isinstance(data, dict) and (attrs.has(origin) or hasattr(origin, "_fields")):
        return _object(data, origin, *arguments)
    raise ValueError(f"{json.dumps(data):.60} is no valid {getattr(origin, '__name__', 'value')}")


def _collection(data: Any, origin: Any, arguments: tuple[Any, ...], element: Any) -> Any:
    if origin is Mapping:
        return {arguments[0](key): _decoded(part, arguments[1], element) for key, part in data.items()}
    if origin is Sequence:
        return [_decoded(part, arguments[0]) for part in data]
    hints = arguments[:1] * len(data) if arguments[-1] is ... else arguments
    return tuple(_decoded(part, hint) for part, hint in zip(data, hints, strict=True))


def _object(data: dict[str, Any], kind: Any, element: Any = None) -> Any:
    fields = _fields(kind)
    if unknown := sorted(data.keys() - fields.keys()):
        raise ValueError(f"the field {unknown[0]!r} is unknown")
    if missing := [name for name, (_, default) in fields.items() if default is _REQUIRED and name not in data]:
        raise ValueError(f"the field {missing[0]!r} is missing")
    return kind(**{name: _decoded(part, fields[name][0], element) for name, part in data.items()})


def write(path: Path, history: History, passwords: Passwords) -> None:
    """Store a history."""
    hide = cache(passwords.distinct_masks())
    with path.open("w", encoding="utf-8") as file:
        header = {"format": FORMAT, "version": VERSION, "entries": len(history.entries)}
        print(json.dumps(header | _encoded(history.settings, hide)), file=file)
        for entry in history.entries:
            print(json.dumps({"type": _NAMES[type(entry)], **_encoded(entry, hide)}), file=file)


def is_history(path: Path) -> bool:
    """Whether a file begins as a history of a test does. A pipe is none, because it can be read only once."""
    if not path.is_file():
        return False
    try:
        with closing(lines(path)) as numbered:
            return bool(re.match(rf'\s*\{{\s*"format"\s*:\s*"{FORMAT}"', next(numbered, (0, ""))[1]))
    except (UnreadableError, OSError):
        return False


def read(path: Path) -> History:
    """Return a stored history, or raise `UnreadableError`."""
    history: History | None = None
    expected = 0
    for number, text in lines(path, limit=MAX_LONG_LINE):
        if not text.strip():
            continue
        data = parse_json(text, str(path), number)
        try:
            if not isinstance(data, dict):
                raise ValueError("expected a JSON object")  # noqa: TRY004, TRY301  # it gets the line as the others do
            if history is None:
                expected = _decoded(data.pop("entries", 0), int)
                history = History(_settings(data), [])
            else:
                history.entries.append(_entry(data))
        except ValueError as error:
            raise UnreadableError(str(path), str(error), number) from None
    if history is None:
        raise UnreadableError(str(path), "the file is empty")
    if len(history.entries) < expected:
        raise UnreadableError(
            str(path), f"the file is truncated: it has {len(history.entries)} of {expected} entries, so copy it again"
        )
    return history


def _settings(data: dict[str, Any]) -> CheckSettings:
    if (data.pop("format", None), data.pop("version", None)) != (FORMAT, VERSION):
        raise ValueError(f"this release reads only version {VERSION} of the histories of `{FORMAT}`")
    data.pop("tolerates_doubts", None)  # older histories have it, but a record without a result never holds
    settings: CheckSettings = _object(data, CheckSettings)
    if settings.view is None and len(settings.topics) != 1:
        raise ValueError("the check by ids needs one topic")
    return settings


def _entry(data: dict[str, Any]) -> Entry:
    name = data.pop("type", None)
    if not isinstance(name, str) or name not in _TYPES:
        raise ValueError(f"there is no type {name!r:.40}; choose from {', '.join(_TYPES)}")
    entry: Entry = _object(data, _TYPES[name])
    return entry


def add_files(error: NotProcessed, history: History, passwords: Passwords, folder: Path | None, *more: str) -> None:
    """Mask a failure, save its history and its picture in `folder`, and add their paths and `more` to its message."""
    found = []
    if error.story is not None:
        error.story = error.story.masked(passwords.hide)
        picture = _new_file("story-", ".html", folder)
        picture.write_text(error.story.picture(), encoding="utf-8")
        found.append(f"Picture:       {picture}")
    error.history_path = _new_file("history-", ".jsonl", folder)
    write(error.history_path, history, passwords)
    found.append(f"History:       {error.history_path}")
    error.args = ("\n".join([passwords.hide(error.args[0]), *found, *more]),)


def _new_file(prefix: str, suffix: str, folder: Path | None) -> Path:
    descriptor, path = tempfile.mkstemp(suffix, prefix, folder)
    os.close(descriptor)
    return Path(path)
