"""Parses JSON and TOML, with a limit for nesting."""

from __future__ import annotations

import json
import re
import tomllib
from collections.abc import Iterable, Iterator
from typing import Any

from tautolog_files.errors import UnreadableError, size_text
from tautolog_files.paths import Source, name_of
from tautolog_files.text import MAX_FILE, MAX_LINE, read_text

MAX_DEPTH = 100
"""Levels of nesting. The code that handles a value recurses, so this is well below Python's limit."""

_TOO_DEEP = f"it is nested deeper than the limit of {MAX_DEPTH} levels"
_TOO_LARGE = "its values need more memory than this process may use"
_KEY = r"""(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')"""
_LONG_KEY = re.compile(rf"(?:^|[\[{{,])[ \t]*+(?:{_KEY}[ \t]*+\.[ \t]*+){{{MAX_DEPTH + 1}}}", re.MULTILINE)


def parse_json(text: str, name: str = "", line: int = 1, **options: Any) -> Any:
    """Parse JSON that begins in `line` of the file `name`. `options` are those of `json.loads`.

    >>> parse_json("[1,", "a.json")
    Traceback (most recent call last):
    tautolog_files.errors.UnreadableError: a.json, line 1: not valid JSON: Expecting value at column 4
    """
    try:
        value = json.loads(text, **options)
    except json.JSONDecodeError as error:
        cause = f"not valid JSON: {error.msg.removesuffix(' at')} at column {error.colno}"
        raise UnreadableError(name, cause, line + error.lineno - 1) from None
    except RecursionError:
        raise UnreadableError(name, _TOO_DEEP, line) from None
    except MemoryError:
        raise UnreadableError(name, _TOO_LARGE, line) from None
    except ValueError as error:  # Python limits the digits of an integer
        raise UnreadableError(name, str(error).partition(";")[0], line) from None
    if len(text) > 2 * MAX_DEPTH and text.count("[") + text.count("{") > MAX_DEPTH and _too_deep(value):
        raise UnreadableError(name, _TOO_DEEP, line)
    return value


def parse_toml(text: str, name: str = "") -> dict[str, Any]:
    """Parse the TOML of the file `name`."""
    if _LONG_KEY.search(text):  # the parser needs quadratic time and memory for a.b.c...
        raise UnreadableError(name, _TOO_DEEP)
    try:
        value = tomllib.loads(text)
    except RecursionError:
        raise UnreadableError(name, _TOO_DEEP) from None
    except MemoryError:
        raise UnreadableError(name, _TOO_LARGE) from None
    except ValueError as error:
        raise UnreadableError(name, f"not valid TOML: {error}") from None
    if _too_deep(value):
        raise UnreadableError(name, _TOO_DEEP)
    return value


def read_json(source: Source, *, limit: int = MAX_FILE, **options: Any) -> Any:
    """Read a small JSON file."""
    return parse_json(read_text(source, limit=limit), name_of(source), **options)


def read_toml(source: Source) -> dict[str, Any]:
    """Read a small TOML file."""
    return parse_toml(read_text(source), name_of(source))


def json_objects(lines: Iterable[tuple[int, str]], name: str, limit: int = MAX_LINE) -> Iterator[tuple[int, str]]:
    r"""Pass on the numbered lines of JSON Lines, but join an object that `jq` has indented over several lines.

    >>> list(json_objects(enumerate(["{", '  "a": 1', "}", "{}"], 1), "a.jsonl"))
    [(1, '{\n  "a": 1\n}'), (4, '{}')]
    """
    first, size = 0, 0
    parts: list[str] = []
    for number, line in lines:
        if parts:
            closes = line.startswith("}")
            if closes or line[:1] in {"", " ", "\t"}:
                parts.append(line)
                size += len(line) + 1
                if size > limit:
                    cause = f"the object is longer than the limit of {size_text(limit)}"
                    raise UnreadableError(name, f"{cause}: check that this file is in JSON Lines format", first)
                if not closes:
                    continue
            yield first, "\n".join(parts)
            parts = []
            if closes:
                continue
        if line.rstrip() == "{":
            first, size, parts = number, 0, [line]
        else:
            yield number, line
    if parts:
        yield first, "\n".join(parts)


def _too_deep(value: object) -> bool:
    level = [value]
    for _ in range(MAX_DEPTH + 1):
        containers = [item for item in level if isinstance(item, dict | list | tuple)]
        if not containers:
            return False
        level = [child for item in containers for child in (item.values() if isinstance(item, dict) else item)]
    return True
