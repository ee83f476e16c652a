"""Leaves a partition out of a follower's fetches while its held records wait for a sync (`produce/flushes.py`).

The offset of a fetch tells the leader that these records are durable, so it must wait. The other partitions continue, because their
producers would otherwise wait for the disk of this follower, too.

A follower has one fetch in flight, and only the next one can acknowledge the records. So these fetches let the leader wait only for a
fraction of the time that the sync has taken so far.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from functools import partial
from typing import Final

import attrs

from tautolog.core.partition.follower.session import FetchStage, FetchState, SessionChanges
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.REPLICATION

POSTPONE_MS: Final = 5
"""How long a fetch that has nothing else to acknowledge waits for a sync. On a fast disk, that saves every second fetch."""
SHORTEST_WAIT_MS: Final = 2


@attrs.define(eq=False)
class FlushingPartitions:
    """The partitions of one fetcher that wait for a sync. `start` starts the fetch loop, unless it is running."""

    _runtime: Runtime
    _followed: Mapping[TopicIdPartition, FetchState]
    _session: SessionChanges
    _throttled: Container[TopicIdPartition]
    _start: Action
    since_ms: dict[TopicIdPartition, int] = attrs.Factory(dict)
    """When each partition began to wait, in that order."""
    _postponed: Timer | None = None

    def hold_back(self) -> bool:
        """Before a fetch: take the partitions with held records out of the session. Return whether the fetch is postponed."""
        if self._postponed is not None:
            self._postponed.cancel()
            self._postponed = None
        session, has_new = self._session, False
        for key in list(session.changed):
            state = self._followed[key]
            if state.partition.flushing and state.stage is not FetchStage.SYNCING:
                session.remove(key)
                if key not in self.since_ms:
                    self._runtime.sync_folder(state.partition.log.folder, partial(self._synced, key, state))
                    self.since_ms[key], has_new = self._runtime.now.monotonic_ms, True
        if has_new and not session.changed:
            self._postponed = self._runtime.after(POSTPONE_MS, self._start)
        return self._postponed is not None

    def limit_wait_ms(self, wait_ms: int) -> int:
        """Return how long the leader may hold the next fetch, which is `wait_ms` if no partition waits."""
        if not self.since_ms:
            return wait_ms
        waited_ms = self._runtime.now.monotonic_ms - next(reversed(self.since_ms.values()))
        return min(wait_ms, max(waited_ms // 4, SHORTEST_WAIT_MS))

    def forget(self, key: TopicIdPartition) -> None:
        """The partition has left the fetcher, or has a new leader epoch."""
        self.since_ms.pop(key, None)

    def _synced(self, key: TopicIdPartition, state: FetchState) -> None:
        if self._followed.get(key) is state:
            del self.since_ms[key]
            if key not in self._throttled:
                self._session.add(key)
                self._start()
