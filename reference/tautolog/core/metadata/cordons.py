"""Which brokers get no new replicas, because `cordoned.log.dirs` names their data directory (KIP-1066).

A broker has one directory, so a value that names any directory cordons the whole broker. The controller knows a value that was set at
run time from the metadata. A value of the start comes as a feature in the registration.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.configs.definitions import Resource, trim
from tautolog.core.metadata.image import Image

CONFIG: Final = "cordoned.log.dirs"
FEATURE: Final = "tautolog.cordoned"
ALL: Final = "*"


def entries(text: str) -> list[str]:
    """The directories in a value of the config."""
    return [entry for entry in map(trim, text.split(",")) if entry]


def problem(text: str, *directories: str) -> str | None:
    """Return why a broker cannot get this value, or None. `directories` are the names of its data directory."""
    known = {name.rstrip("/") for name in (ALL, *directories)}
    other = next((entry for entry in entries(text) if entry.rstrip("/") not in known), None)
    if other is None:
        return None
    if not directories:
        return f"{CONFIG} names {other}, which only that broker can check: send the change to it, or write {ALL}"
    return f"{CONFIG} names {other}, but the data directory is {directories[0]}: write that, or {ALL}"


def is_cordoned(image: Image, node_id: int) -> bool:
    """Whether a registered broker gets no new replicas."""
    text = image.configs.get((Resource.BROKER, str(node_id)), {}).get(CONFIG)
    if text is not None:
        return bool(entries(text))
    return image.brokers[node_id].has(FEATURE)
