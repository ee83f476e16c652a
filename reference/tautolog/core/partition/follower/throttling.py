"""The follower's side of a replication throttle (`throttles.py` has the rate).

While the rate is exceeded, the throttled partitions leave the fetch session, so that the other partitions are not delayed. Only a
replica that lags and is not in the ISR is ever held.
"""

from __future__ import annotations

from collections.abc import Mapping

import attrs

from tautolog.core.errors import require
from tautolog.core.partition.follower.session import FetchState, SessionChanges
from tautolog.core.partition.throttles import Throttle
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action, Timer, is_set
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.REPLICATION


@attrs.define(eq=False)
class ThrottledPartitions:
    """The lagging partitions of one fetcher. `resumed` is called when a partition has returned to the session."""

    _runtime: Runtime
    throttle: Throttle
    _followed: Mapping[TopicIdPartition, FetchState]
    _session: SessionChanges
    _resumed: Action
    lagging: dict[TopicIdPartition, None] = attrs.Factory(dict)
    """The partitions that may lack committed records. The one that got records last is at the end, so they take turns."""
    held: dict[TopicIdPartition, None] = attrs.Factory(dict)
    has_turn: bool = False
    """Whether the next fetch ignores the throttle. All fetchers share one rate, so another one could otherwise always be first."""
    _timer: Timer | None = None

    def hold_back(self) -> None:
        """Before a fetch: take the partitions that must wait out of the session."""
        session = self._session
        if not self.has_turn and self.throttle.wait_ms():
            for key in list(filter(self._is_throttled, self.lagging)):
                del self.lagging[key]
                self.held[key] = session.forgotten[key] = None
        if self.held:
            session.changed = {key: None for key in session.changed if key not in self.held}
            self._schedule_release()

    def resume(self, key: TopicIdPartition) -> None:
        """Return a partition to the session, if it is held."""
        if key in self.held:
            self.lagging[key] = self.held.pop(key)
            self._session.add(key)
            self._resumed()

    def forget(self, key: TopicIdPartition) -> None:
        """The partition has left the fetcher."""
        self.lagging.pop(key, None)
        self.held.pop(key, None)

    def _is_throttled(self, key: TopicIdPartition) -> bool:
        partition = self._followed[key].partition
        return partition.node_id not in partition.isr and self.throttle.covers(partition)

    def _schedule_release(self) -> None:
        if self.held and not is_set(self._timer):
            self._timer = self._runtime.after(self.throttle.wait_ms(), self._release)

    def _release(self) -> None:
        has_room = not self.throttle.wait_ms()
        self.has_turn = self.has_turn or (has_room and bool(self.held))
        for key in list(self.held):
            if has_room or not self._is_throttled(key):
                self.resume(key)
        self._schedule_release()

    def check_invariants(self) -> None:
        """No partition is held for ever."""
        require({*self.lagging, *self.held} <= self._followed.keys(), "only followed partitions are throttled")
        require(not self.held or is_set(self._timer), "a timer releases the throttled partitions")
