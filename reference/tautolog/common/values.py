"""Reads values as people type them: `~/data`, `7d`, `1GB`, `PLAINTEXT://host:9092`. Wrong ones raise `ValueError`.

This module imports nothing of Tautolog, so each package can use it.
"""

from __future__ import annotations

import os
import re
from fractions import Fraction
from typing import Final

_MILLISECONDS: Final = {
    name: size
    for size, names in {
        1: "ms milli millis millisecond milliseconds",
        1000: "s sec secs second seconds",
        60_000: "m min mins minute minutes",
        3_600_000: "h hr hrs hour hours",
        86_400_000: "d day days",
        604_800_000: "w week weeks",
    }.items()
    for name in names.split()
}
_BYTES: Final = {"b": 1, "byte": 1, "bytes": 1} | {
    letter + end: 1024**power for power, letter in enumerate("kmgt", 1) for end in ("", "b", "i", "ib")
}
"""All are powers of 1024, as in Kafka's documentation and in the options of the JVM."""
_PART: Final = r"(\d{1,20}(?:\.\d{1,20})?) ?([A-Za-z]+) ?"
_ADDRESS: Final = re.compile(r"(?:([\w+.-]+)://)?(\[[^\]]+\]|[^/\s]+?)(?::(\d{1,5}))?/?", re.ASCII)


def path(text: str) -> str:
    """Replace `~` by the home folder. A path that exists as it is written stays, because it may have the user's data."""
    return text if os.path.lexists(text) else os.path.expanduser(text)  # noqa: PTH111  # Path would normalise the text, and fails for an unknown user


def has_unit(text: str) -> bool:
    """Whether the text is a number with a unit, or several of them."""
    return re.fullmatch(f"(?:{_PART})+", text.strip()) is not None


def is_unit(word: str) -> bool:
    """Whether the word is a unit of time or of size."""
    return word.lower() in _MILLISECONDS or word.lower() in _BYTES


def amount(text: str, unit: str) -> Fraction:
    """Return a duration or a size with a unit as a number of `unit`, which is one of time, or `bytes`, or `MB`.

    >>> int(amount("7d", "ms")), int(amount("1h30m", "minutes")), int(amount("1.5 GB", "MB"))
    (604800000, 90, 1536)
    """
    of_time = unit in _MILLISECONDS
    units = _MILLISECONDS if of_time else _BYTES
    parts = re.findall(_PART, text) if has_unit(text) else []
    if not parts or any(name.lower() not in units or (of_time and name == "M") for _, name in parts):  # M may be months
        known = "ms, s, m, h, d or w" if of_time else "B, KB, MB, GB or TB"
        raise ValueError(f"write a number of {unit}, or a number with {known}")
    return Fraction(sum(Fraction(number) * units[name.lower()] for number, name in parts), units[unit.lower()])


def config(name: str, text: str) -> str:
    """Return the value of a config as Kafka wants it. The name tells whether it is a duration, a size or a path.

    >>> config("retention.ms", "7d"), config("log.retention.hours", "2d"), config("segment.bytes", "1GB"), config("a.b", "7d")
    ('604800000', '48', '1073741824', '7d')
    """
    words = re.split(r"[._]", name)
    if words[-1] in {"location", "dir", "dirs"} or name == "audit.log":
        return path(text)
    if words[-1] in {"size", "memory"} or {"byte", "bytes"} & {*words} or name.endswith(".throttled.rate"):
        unit = "bytes"
    elif words[-1] in _MILLISECONDS:
        unit = words[-1]
    else:
        return text
    if not has_unit(text):
        return text
    try:
        number = amount(text, unit)
    except ValueError as error:
        raise ValueError(f"{name}={text}: {error}") from None
    if number.denominator != 1 and unit != "bytes":
        raise ValueError(f"{name}={text}: this is not a whole number of {unit}")
    return str(round(number))


def brokers(text: str, protocol: str) -> list[tuple[str, int]]:
    """Read a list of brokers for a client with this `security.protocol`. The default port is 9092.

    The name of a listener before an address is left out, as in Kafka's clients, unless it asks for security that the client lacks.

    >>> brokers("PLAINTEXT://a:1, [::1]:2 b", "PLAINTEXT")
    [('a', 1), ('::1', 2), ('b', 9092)]
    """
    addresses = []
    for entry in text.replace(",", " ").split():
        found = _ADDRESS.fullmatch(entry)
        listener, host, port = found.groups("") if found else ("", "", "")
        if (
            not host
            or not 0 < int(port or 9092) < 65536
            or host.count(":") == 1
            or (":" in host and not port and host[0] != "[")
        ):
            raise ValueError(f"{entry!r}: write HOST:PORT")
        asked = listener.upper().replace("TLS", "SSL")
        if any(part in asked and part not in protocol for part in ("SSL", "SASL")):
            raise ValueError(f"{entry!r} asks for {listener}, but security.protocol is {protocol}: set this config")
        addresses.append((host.strip("[]"), int(port or 9092)))
    if not addresses:
        raise ValueError("is empty: give HOST:PORT")
    return addresses


def plain_address(text: str) -> str:
    """Leave out a beginning that adds nothing to `HOST:PORT`.

    >>> plain_address("PLAINTEXT://a:1"), plain_address("http://a:1/"), plain_address("SSL://a:1")
    ('a:1', 'a:1', 'SSL://a:1')
    """
    return re.sub(r"(?i)^(?:plaintext|http|tcp)://|/$", "", text.strip())
