"""The timers of one node. They run in a fixed order. This module has no clock: the caller passes the time."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from enum import Enum
from typing import TypeAlias

from tautolog.core.runtime.limits import SHIPPED, NodeLimits

Action: TypeAlias = Callable[[], None]


class TimerName(Enum):
    """The work that a timer starts. A timer needs a name if its owner does not keep it, and a check must know that it is set."""

    METADATA_FETCH = "the next fetch of the metadata"
    REFUSED_CALL = "the failure of a call that may not leave this node"
    METADATA_READ = "the next read of committed metadata"
    MAINTENANCE = "retention or the checkpoints"
    LAGGING_FOLLOWERS = "the search for lagging followers"
    OFFSET_EXPIRY = "the expiry of offsets"
    TRANSACTIONAL_ID_EXPIRY = "the expiry of transactional ids"
    REVOCATION = "the removal of a member that does not revoke its partitions"
    BACKLOG = "the next attempt of a backlog"
    SHARE_WRITE = "the next write of a share-partition"
    REPAIR = "the next attempt of a repair"
    SCRUBBING = "the background check of logs"


class Timer:
    """One timer. Cancelling takes constant time, because the entry stays in the heap until its deadline.

    `subject` tells timers with the same `name` apart.
    """

    __slots__ = ("action", "deadline_ms", "name", "subject")

    def __init__(self, deadline_ms: int, action: Action, name: TimerName | None, subject: object) -> None:
        self.deadline_ms = deadline_ms
        self.action: Action | None = action
        self.name = name
        self.subject = subject

    def cancel(self) -> None:
        """Prevent the action from running."""
        self.action = None


def is_set(timer: Timer | None) -> bool:
    """Whether a timer exists, and has neither run nor been cancelled."""
    return timer is not None and timer.action is not None


class Timers:
    """A heap of timers. Timers with the same deadline run in the order in which they were set."""

    __slots__ = ("_earliest_ms", "_heap", "_sequence", "limits")

    def __init__(self, limits: NodeLimits = SHIPPED) -> None:
        self.limits = limits
        self._heap: list[tuple[int, int, Timer]] = []
        self._sequence = 0
        self._earliest_ms: int | None = None

    def at(self, deadline_ms: int, action: Action, name: TimerName | None = None, subject: object = None) -> Timer:
        """Run `action` in the first step at or after `deadline_ms` on the monotonic clock.

        A timer that another timer sets waits for the next millisecond. Else a periodic timer whose config is 0 would never let the
        step end.
        """
        if self._earliest_ms is not None and deadline_ms < self._earliest_ms:
            deadline_ms = self._earliest_ms
        timer = Timer(deadline_ms, action, name, subject)
        self._sequence += 1
        heapq.heappush(self._heap, (deadline_ms, self._sequence, timer))
        return timer

    @property
    def count(self) -> int:
        """The number of all timers that were ever set."""
        return self._sequence

    def pending(self, name: TimerName, subject: object = None) -> list[Timer]:
        """The timers with this name that are set, for this subject or for any. This looks at all timers."""
        named = (timer for _, _, timer in self._heap if timer.name is name and timer.action is not None)
        return [timer for timer in named if subject is None or timer.subject is subject]

    def next_deadline(self) -> int | None:
        """The earliest deadline of a timer that is not cancelled, or None."""
        heap = self._heap
        while heap and heap[0][2].action is None:
            heapq.heappop(heap)
        return heap[0][0] if heap else None

    def due(self, monotonic_ms: int) -> Iterator[Action]:
        """Yield the actions that are due. Each is removed just before it runs, so an action may set or cancel other timers."""
        heap = self._heap
        left = self.limits.timers_at_once
        self._earliest_ms = monotonic_ms + 1
        try:
            while left and heap and heap[0][0] <= monotonic_ms:
                timer = heapq.heappop(heap)[2]
                action, timer.action = timer.action, None
                if action is not None:
                    left -= 1
                    yield action
        finally:
            self._earliest_ms = None
