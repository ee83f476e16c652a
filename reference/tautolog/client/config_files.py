"""Reads files with configs, for brokers and for clients: Java's properties, or TOML."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from tautolog.client.errors import InvalidInput
from tautolog_files import UnreadableError, read_text, read_toml, suffix_of

_NAME: Final = re.compile(r"[\w.${}/*@-]+")
_SECTIONS: Final = ("[default]", "[kafka]", "[client]", "[producer]", "[consumer]")
"""The parts of an INI file for one cluster. Other names may stand for several clusters, whose configs must not be mixed."""


def read_settings(path: Path | None, option: str = "--config") -> dict[str, str]:
    """Read the configs of a file: TOML if its name ends in `.toml`, else the format of Kafka's server.properties."""
    if path is None:
        return {}
    try:
        if suffix_of(path) == ".toml":
            return _flat("", read_toml(path))
        return read_properties(f"{option} {path}", read_text(path, latin1=True))
    except UnreadableError as error:
        raise InvalidInput(f"{option} {error}") from None


def read_properties(where: str, text: str) -> dict[str, str]:
    r"""Read lines `NAME=VALUE`, `NAME: VALUE` or `NAME VALUE`. As in Kafka, spaces at the end of a line are no part of the value.

    >>> read_properties("f", "# mine\nnum.partitions 3 \nlog.dirs: /a\n")
    {'num.partitions': '3', 'log.dirs': '/a'}
    """
    import javaproperties

    settings, number = {}, 1
    try:
        for entry in javaproperties.parse(text.replace("\n\ufeff", "\n")):  # `cat` leaves a BOM for each file
            line = entry.source.strip()
            if isinstance(entry, javaproperties.KeyValue) and line.lower() not in _SECTIONS:
                # Java takes any line as a config. The message does not quote the line, because it may have a password.
                if not _NAME.fullmatch(entry.key) or (not re.search(r"[=:]", line) and "." not in entry.key):
                    raise InvalidInput(f"{where}, line {number}: expected NAME=VALUE")
                settings[entry.key] = entry.value if line[-1] == entry.source_stripped[-1] else entry.value.rstrip()
            number += entry.source.count("\n")
    except javaproperties.InvalidUEscapeError:
        raise InvalidInput(
            f"{where}, line {number}: \\u needs four hexadecimal digits; write a backslash as \\\\"
        ) from None
    return settings


def _flat(name: str, value: object) -> dict[str, str]:
    """Join the names of TOML's tables with dots: `[log] dirs = "/a"` sets `log.dirs`."""
    if isinstance(value, dict):
        inner = (_flat(f"{name}.{key}" if name else key, one) for key, one in value.items())
        return {key: text for settings in inner for key, text in settings.items()}
    if isinstance(value, list):
        return {name: ",".join(map(str, value))}
    return {name: str(value).lower() if isinstance(value, bool) else str(value)}
