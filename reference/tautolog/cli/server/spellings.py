"""Turns broker configs as compose files and Testcontainers spell them into those that the broker knows."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from tautolog.common import values
from tautolog.core.configs import definitions

_OLD_AUTHORIZERS: Final = ("kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer")
"""Those of Kafka with ZooKeeper. They have the same rules and configs as their successor."""
_LISTS: Final = ("listeners", "advertised.listeners", "listener.security.protocol.map", "controller.listener.names")


def config(name: str, text: str, warn: Callable[[str], None]) -> str:
    """Return the value for the broker. Raises `ValueError`.

    >>> config("listeners", "A://:1,,B://:2, ", print)
    'A://:1,B://:2'
    """
    if name == "authorizer.class.name" and text.strip() in _OLD_AUTHORIZERS:
        return definitions.STANDARD_AUTHORIZER
    if name == "super.users" and re.search(r"[^;\s]\s+User:|User:\s", text):
        warn(f"super.users={text} has a name with a space; for two users, write User:alice;User:bob")
    if name == "super.users" and re.search(r"(?:^|;)\s*(?!User:)(?i:user):", text):
        warn(f"super.users={text} has a principal that matches nobody, because its type must be spelled User")
    definition = definitions.broker().get(definitions.base_name(name))
    if name in _LISTS or (definition is not None and definition.type == "list" and not name.endswith(".rules")):
        text = ",".join(entry for entry in text.split(",") if entry.strip()) or text
    return values.config(name, text)


def unquoted(text: str) -> str:
    """Remove the quotes that Compose keeps in `- NAME="VALUE"`, and Docker in an `--env-file`.

    >>> unquoted('"a b"'), unquoted('"a","b"')
    ('a b', '"a","b"')
    """
    quoted = re.fullmatch(r"""\s*(?:"([^"]*)"|'([^']*)')\s*""", text)
    return quoted[1] or quoted[2] or "" if quoted else text
