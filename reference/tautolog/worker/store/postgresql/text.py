"""Values as SQL. The store sends several statements as one text, and such a text takes no parameters."""

from __future__ import annotations

import json
from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b

LONGEST_NAME = 400
"""A longer name is stored as a hash, because an entry of an index has at most 2,704 bytes."""


@lru_cache(1024)
def stored(name: str) -> str:
    r"""A name as every database can store it: short, in ASCII, and without NUL. Different names stay different.

    >>> print(stored("Zoë\0"))
    Zo\u00eb\u0000
    """
    text = json.dumps(name)[1:-1]
    return text if len(text) <= LONGEST_NAME else f'"{blake2b(text.encode(), digest_size=16).hexdigest()}'


def literal(text: str) -> str:
    """ASCII text. It does not depend on the settings of the session."""
    return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def binary(data: bytes | None) -> str:
    """Bytes, or NULL."""
    return "NULL" if data is None else f"E'\\\\x{data.hex()}'"


def texts(names: Iterable[str]) -> str:
    """An array. As a literal, it costs the server less than `ARRAY[...]`."""
    return literal("{" + ",".join(map(_element, names)) + "}")


@lru_cache(1024)
def _element(name: str) -> str:
    return json.dumps(stored(name))  # an array escapes quotes and backslashes as JSON does


def numbers(values: Iterable[int]) -> str:
    """An array."""
    return "'{" + ",".join([f"{number:d}" for number in values]) + "}'"
