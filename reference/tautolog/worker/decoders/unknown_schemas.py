"""Decides how long messages wait for a schema that their registry does not know.

A follower or a mirror of a registry learns of a new schema a little later than the producer, so its first records must
wait. But bytes that only look like an id must not block their key for long. So when one message has waited `MAX_WAITS`
times, the id counts as missing, and no later message waits for it. The registry is still asked for these.

Waits are counted, and not timed, because the test client repeats an attempt at once.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from tautolog.worker.message import Message

MAX_WAITS: Final = 30
"""Each takes a second."""
_MAX_IDS: Final = 1000


class UnknownSchemas:
    """The unknown ids of one topic."""

    def __init__(self) -> None:
        self._waits: dict[int | str, Counter[str] | None] = {}
        """How often each message has waited for an id, or None if the id counts as missing."""

    def should_wait(self, schema_id: int | str, message: Message) -> bool:
        """Note that the registry lacks the schema of this message, and return whether it gets more time."""
        if schema_id not in self._waits and len(self._waits) >= _MAX_IDS:
            del self._waits[next(iter(self._waits))]
        waits = self._waits.setdefault(schema_id, Counter())
        if waits is None:
            return False
        waits[message.place] += 1
        if waits[message.place] > MAX_WAITS:
            self._waits[schema_id] = None
            return False
        return True
