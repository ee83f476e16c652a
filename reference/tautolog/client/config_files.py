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
_OF_CLUSTER: Final = re.compile(r"(?i:security[._-]protocol|bootstrap[._-]servers|metadata[._-]broker[._-]list)")
_SWALLOWED: Final = re.compile(rf"({_OF_CLUSTER.pattern})[\s=:]")
_SWALLOWED_OPTION: Final = re.compile(r"((?:ssl|sasl)\.[a-z.]+)\s*=")
_CONTINUED: Final = re.compile(r"\n[ \t]*([a-z]+(?:\.[a-z0-9_]+)+|listeners|acks)[ \t]*=")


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

    settings: dict[str, str] = {}
    above: dict[str, str] = {}  # the configs of the sections before this one
    number = 1
    try:
        for entry in javaproperties.parse(text.replace("\n\ufeff", "\n")):  # `cat` leaves a BOM for each file
            line = entry.source.strip()
            if line.lower() in _SECTIONS:
                above = dict(settings)
            elif isinstance(entry, javaproperties.KeyValue):
                # Java takes any line as a config. The message does not quote the line, because it may have a password.
                if not _NAME.fullmatch(entry.key) or (not re.search(r"[=:]", line) and "." not in entry.key):
                    raise InvalidInput(f"{where}, line {number}: expected NAME=VALUE")
                settings[entry.key] = entry.value if line[-1] == entry.source_stripped[-1] else entry.value.rstrip()
                cause = _hidden(entry.key, entry.value, line)
                if _OF_CLUSTER.fullmatch(entry.key) and above.get(entry.key) not in {None, settings[entry.key]}:
                    cause = f"{entry.key} has another value in a section above: use a file with one of them"
                if cause:
                    raise InvalidInput(f"{where}, line {number}: {cause}")
            number += entry.source.count("\n")
    except javaproperties.InvalidUEscapeError:
        raise InvalidInput(
            f"{where}, line {number}: \\u needs four hexadecimal digits; write a backslash as \\\\"
        ) from None
    return settings


def _hidden(key: str, value: str, source: str) -> str | None:
    """Say why a config has become a part of this value. Java would lose it in silence, even if it asks for security."""
    if key.lower() in {"export", "set"}:
        return f"this is shell syntax: write NAME=VALUE without {key}, with Kafka's name of the config"
    found = _SWALLOWED.search(value)
    if key.endswith("jaas.config"):  # up to the last semicolon, a login module has options that look like configs
        value, source = (text.rpartition(";")[2] if ";" in text else "" for text in (value, source))
    if continued := _CONTINUED.search(source):
        return f"the backslash at the end makes {continued[1]} a part of {key}: write a backslash as \\\\"
    if found := found or _SWALLOWED_OPTION.search(value):
        return f"{found[1]} is a part of the value of {key}: write each config on its own line"
    return None


def _flat(name: str, value: object) -> dict[str, str]:
    """Join the names of TOML's tables with dots: `[log] dirs = "/a"` sets `log.dirs`."""
    if isinstance(value, dict):
        inner = (_flat(f"{name}.{key}" if name else key, one) for key, one in value.items())
        return {key: text for settings in inner for key, text in settings.items()}
    if isinstance(value, list):
        return {name: ",".join(map(str, value))}
    return {name: str(value).lower() if isinstance(value, bool) else str(value)}
