"""The lines of the audit log: one for each refused login or request, and with `audit.changes` for each change.

A line has the event, and then `name=value` pairs. Clients choose most values, so unusual values are quoted as in JSON, and long ones
are cut. A client cannot forge a line or a field.

>>> line("denied", Peer(1, "/10.0.0.7", principal="User:alice"), resource="Group:a b")
'denied principal=User:alice host=10.0.0.7 listener=PLAINTEXT resource="Group:a b"'

The core writes a line with the effect `Report(AUDIT, text)`, the server with `say(AUDIT, text)`. The log level does not hide it.
"""

from __future__ import annotations

import json
import re
from typing import Final

from tautolog.core.runtime.node import Peer

AUDIT: Final = "audit"
"""The log level of the audit lines."""

CHANGES: Final = "audit.changes"

_LONGEST: Final = 300


def line(event: str, peer: Peer, **details: str) -> str:
    """Return the line for an event of this peer."""
    fields = {"principal": peer.principal, "host": peer.host.removeprefix("/"), "listener": peer.listener} | details
    return " ".join([event, *(f"{name}={_quoted(value)}" for name, value in fields.items())])


def _quoted(value: str) -> str:
    if len(value) > _LONGEST:
        value = value[:_LONGEST] + "..."
    return value if re.fullmatch(r"[\w.:*@/-]+", value, re.ASCII) else json.dumps(value)
