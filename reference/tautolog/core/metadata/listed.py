"""The brokers in the Metadata answers to clients: unfenced brokers, and for a short time brokers that were just fenced.

After the crash of a leader, clients request metadata to find the new leader. If the answer does not contain the old leader,
librdkafka removes this broker and its partitions, and finds the new leader up to 1.5 seconds later. So the old leader stays in the
list until clients use the new one.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.runtime.runtime import Runtime

STAY_MS: Final = 3000


class Listed:
    """The ids of the brokers in this list."""

    def __init__(self, runtime: Runtime, metadata: Metadata) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._ids: dict[int, None] = {}

    def __contains__(self, node_id: int) -> bool:
        return node_id in self._ids

    def changed(self, changes: Changes) -> None:
        """A broker was fenced, unfenced or removed."""
        for node_id in changes.brokers:
            broker = self._metadata.image.brokers.get(node_id)
            if broker is not None and not broker.fenced:
                self._ids[node_id] = None
            elif broker is None or broker.in_controlled_shutdown:
                self._ids.pop(node_id, None)  # clients already use other leaders before a clean stop
            elif node_id in self._ids:
                self._runtime.after(STAY_MS, partial(self._drop, node_id))

    def _drop(self, node_id: int) -> None:
        broker = self._metadata.image.brokers.get(node_id)
        if broker is None or broker.fenced:
            self._ids.pop(node_id, None)
