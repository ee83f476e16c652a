"""Stores the configs that the entries of `--topic` had at a node's last start.

If a topic's own value differs from its entry, only this note tells which of the two an operator has changed last.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from tautolog.core.quorum import notes
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.runtime import Runtime

FILE: Final = "topic-entries"


class LastEntries:
    """The note of one node. Without one, no entry counts as changed, so that a new node can join an old cluster."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._noted: dict[str, Mapping[str, str]] = {}
        with suppress(StorageError):  # like a damaged note
            self._noted = json.loads(notes.load(runtime.small_files, FILE) or "{}")

    def is_changed(self, topic: str, name: str, value: str) -> bool:
        """Whether the entry of a topic has got this config since the note was written."""
        return bool(self._noted) and self._noted.get(topic, {}).get(name) != value

    def note(self, entries: Mapping[str, Mapping[str, str]]) -> None:
        """Store the configs of these topics' entries, and keep those of the others."""
        if (noted := self._noted | dict(entries)) == self._noted:
            return
        try:
            notes.save(self._runtime.small_files, FILE, json.dumps(noted))
        except StorageError as error:  # a broker with a full disk must start, so that its operator can make room
            self._runtime.report("warning", f"the topics' entries could not be saved for the next start: {error}")
