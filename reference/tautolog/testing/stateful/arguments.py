"""Checks the arguments of the calls of a `Cluster`, which come from a test or from the file of a replay."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any, Final, cast

from tautolog.testing.fixtures.brokers import as_text

_NAME: Final = re.compile(r"[A-Za-z0-9][\w.-]{0,99}", re.ASCII)
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


class ArgumentError(ValueError):
    """A call of a `Cluster` has a wrong argument. It has had no effect."""


class SignatureError(TypeError):
    """A call of a `Cluster` lacks an argument, or has an unknown one."""


def require(condition: object, problem: str) -> None:
    """Raise `ArgumentError` unless the condition holds."""
    __tracebackhide__ = True
    if not condition:
        raise ArgumentError(problem)


def require_name(kind: str, name: object) -> None:
    """Require a name that each Kafka accepts for a topic, a group or a client."""
    __tracebackhide__ = True
    require(
        isinstance(name, str) and _NAME.fullmatch(name),
        f"{kind}={name!r}: a name has up to 100 letters, digits, '.', '_' and '-', and begins with a letter or a digit",
    )


def require_among(kind: str, value: object, known: Collection[Any]) -> None:
    """Require one of the known values, and list them in the error."""
    __tracebackhide__ = True
    require(
        value in list(known), f"there is no {kind} {value!r}; this cluster has {', '.join(map(str, known)) or 'none'}"
    )


def topic_config(config: object) -> dict[str, str]:
    """The configs of a topic, as texts."""
    __tracebackhide__ = True
    require(isinstance(config, dict) and None not in config.values(), f"config={config!r}: expected names and values")
    return as_text(cast("dict[str, object]", config))


def is_text(value: object) -> bool:
    """Whether it is a string that UTF-8 can encode."""
    return isinstance(value, str) and not _SURROGATE.search(value)


def header_pairs(headers: Any) -> list[tuple[str, str | None]]:
    """The headers of a record, from a dict or from pairs."""
    __tracebackhide__ = True
    pairs = list(map(list, headers.items())) if isinstance(headers, dict) else headers or []
    problem = f"headers={headers!r}: expected names, each with a text or None"
    require(isinstance(pairs, list) and all(isinstance(pair, list) and len(pair) == 2 for pair in pairs), problem)
    require(all(is_text(name) and (value is None or is_text(value)) for name, value in pairs), problem)
    return [(name, value) for name, value in pairs]
