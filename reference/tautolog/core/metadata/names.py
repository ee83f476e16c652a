"""The rules for topic names. They are Kafka's rules, so they agree with the checks of the clients."""

from __future__ import annotations

import re
from typing import Final

OFFSETS_TOPIC: Final = "__consumer_offsets"
TRANSACTIONS_TOPIC: Final = "__transaction_state"
SHARE_STATE_TOPIC: Final = "__share_group_state"
METADATA_TOPIC: Final = "__cluster_metadata"
"""The name of the metadata log. Clients cannot see or create this topic."""

INTERNAL: Final = frozenset([OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC])
INTERNAL_REPLICAS: Final = 3
"""The default number of replicas of an internal topic, if the cluster has that many brokers."""
MAX_LENGTH: Final = 249
"""The maximum length of a file name, 255 bytes, without the dash and the five digits of the partition."""
RULE: Final = f"use 1 to {MAX_LENGTH} ASCII letters, digits, '.', '_' and '-'"

_LEGAL = re.compile(r"[a-zA-Z0-9._-]+")


def problem(name: str) -> str | None:
    """Return a sentence about what is wrong with this name, or None."""
    if not name:
        return "Topic name is invalid: the empty string is not allowed"
    if name in {".", ".."}:
        return f"Topic name is invalid: '{name}' is not allowed"
    if len(name) > MAX_LENGTH:
        return f"Topic name is invalid: the length of '{name}' is longer than the max allowed length {MAX_LENGTH}"
    if not _LEGAL.fullmatch(name):
        return (
            f"Topic name is invalid: '{name}' contains one or more characters other than "
            "ASCII alphanumerics, '.', '_' and '-'"
        )
    return None


def collision_key(name: str) -> str:
    """Return a key that is equal for names that differ only in `.` and `_`. Metrics cannot distinguish them."""
    return name.replace(".", "_")
