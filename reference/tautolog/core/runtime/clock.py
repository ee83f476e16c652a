"""Decides whether this node may act on its time of day.

A clock that is a month ahead for three seconds makes each record, offset and tombstone look expired. So nothing expires while

* more than half of the known clocks of the cluster are not near this one,
* the time of day has just jumped against the monotonic clock, and no steady clock of another node confirms it,
* this node has started long after it last ran, which counts as such a jump (`tautolog.core.last_time`), or
* this node has just started, and has not yet compared its clock with that of another node.

The last three doubts end after `clock.settle.ms`, because a laptop that has slept and a node without peers have a right
clock, too.

A clock that is behind deletes later: what it stamps looks old to the next leader. So such a node uses the time of the others (`read`). A
clock that is ahead is never set back, because it may be the only one that has noticed a sleep, and a late stamp only delays an expiry.

A clock is stored as its *offset*: its time of day minus the monotonic time of this node. So an old comparison shows a new jump at once.

Share groups need no such doubt, because they use only the monotonic clock.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from enum import Enum
from typing import Final, NamedTuple

from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.problems import OwnProblem

MAX_DIFFERENCE: Final = "clock.max.difference.ms"
SETTLE: Final = "clock.settle.ms"
QUIET_START_MS: Final = 10_000
"""For this time after the start, a missing comparison of the clocks is not reported as a problem."""
LONG_GAP_MS: Final = 3_600_000
"""A start that comes this much later than the last known time counts as a jump. A wrong time zone is at least as far
off, and a usual restart is much shorter."""
BEFORE_ALL_MS: Final = -(2**63)
"""A time of day at which nothing has expired."""


class Doubt(Enum):
    """The reason why nothing expires."""

    DIFFERS = "differs"
    JUMPED = "jumped"
    NOT_COMPARED = "not compared"


class _Other(NamedTuple):
    offset_ms: int
    steady: bool
    heard_ms: int


class Clock:
    """The time of day of one node. `now()` is the last result of `read`. Before `start`, there is no doubt about it."""

    def __init__(self, now: Callable[[], Instant]) -> None:
        self._now = now
        self.held = False
        """Whether another part of the node has a reason to let nothing expire."""
        self._max_difference_ms, self._settle_ms = 2**65, 0
        self._own = Instant(0, 0)
        self._started_ms = self._steady_offset_ms = 0
        self._jump: tuple[int, int] | None = None
        """The new offset, and the monotonic time since which it holds."""
        self._started_after_gap = False
        """Whether the jump that is in doubt has come before the start."""
        self._others: dict[int, _Other] = {}
        self._has_peers = False
        self._corrected = False
        """Whether this step has got the time of the other nodes. The step keeps that time, also if the node learns that
        its own clock is right."""
        self._agreed_offset_ms = self._least_offset_ms = BEFORE_ALL_MS

    def start(self, now: Instant, *, max_difference_ms: int, settle_ms: int, last_ms: int | None = None) -> None:
        """Begin to watch the clock. `last_ms` is the last time of day that is known from before this start."""
        self._max_difference_ms, self._settle_ms = max_difference_ms, settle_ms
        self._own, self._started_ms = now, now.monotonic_ms
        self._steady_offset_ms = self._offset_ms
        if last_ms is not None and now.wall_ms - last_ms > LONG_GAP_MS:
            self._steady_offset_ms = last_ms - now.monotonic_ms
            self._started_after_gap = True
        self._agree()

    def read(self, now: Instant) -> Instant:
        """Take the clocks of the machine at the begin of a step, and return the time for this step."""
        self._own = now
        self._corrected = now[1] - now[0] < self._least_offset_ms
        if not self._corrected:
            return now
        return Instant(now.monotonic_ms, now.monotonic_ms + self._agreed_offset_ms)

    # for each expiry

    @property
    def may_expire(self) -> bool:
        """Whether anything may be deleted because of its age, in this step."""
        is_behind = self._corrected or self._offset_ms < self._least_offset_ms
        return not self.held and not is_behind and self.doubt is None

    @property
    def expiry_ms(self) -> int:
        """The time of day against which ages are measured for a deletion."""
        return self._now().wall_ms if self.may_expire else BEFORE_ALL_MS

    @property
    def doubt(self) -> Doubt | None:
        """Why the time of day is not to be trusted."""
        near = [other for other in self._others.values() if self._is_near(other.offset_ms)]
        if 2 * len(near) < len(self._others):  # with this clock, they are no majority
            return Doubt.DIFFERS
        if not self.steady and not any(other.steady for other in near):
            return Doubt.JUMPED
        if self._has_peers and not self._others and self.running_ms < self._settle_ms:
            return Doubt.NOT_COMPARED
        return None

    # for the comparison with other nodes

    @property
    def machine_ms(self) -> int:
        """The time of day of this machine, without a correction."""
        return self._own.wall_ms

    @property
    def running_ms(self) -> int:
        """The time since `start`."""
        return self._own.monotonic_ms - self._started_ms

    @property
    def steady(self) -> bool:
        """Whether the time of day has kept pace with the monotonic clock."""
        return not self._settle_ms or self._is_near(self._steady_offset_ms)

    @property
    def expected_ms(self) -> int:
        """The time of day without the jump that is in doubt."""
        return self._own.monotonic_ms + self._steady_offset_ms

    def expect(self, peers: Collection[int]) -> None:
        """Only the clocks of these nodes count from now on."""
        self._has_peers = bool(peers)
        newest_ms = max((other.heard_ms for node_id, other in self._others.items() if node_id in peers), default=0)
        # A node that has been silent for long must not outvote those that answer. But the last answers are better than none.
        self._others = {
            node_id: other
            for node_id, other in self._others.items()
            if node_id in peers and other.heard_ms >= newest_ms - max(self._settle_ms, QUIET_START_MS)
        }

    def compare(self, node_id: int, wall_ms: int, *, steady: bool) -> None:
        """Another node has just told its time of day."""
        now_ms = self._own.monotonic_ms
        self._others[node_id] = _Other(wall_ms - now_ms, steady, now_ms)
        self._agree()

    def settle(self) -> None:
        """Accept a jump that others confirm, or that has lasted. Call this every few seconds."""
        now_ms = self._own.monotonic_ms
        if self._jump is None or not self._is_near(self._jump[0]):
            self._jump = self._offset_ms, now_ms
        if self.steady or self.doubt is None or now_ms - self._jump[1] >= self._settle_ms:
            self._steady_offset_ms, self._jump = self._offset_ms, None
            self._started_after_gap = False
        self._agree()

    @property
    def _offset_ms(self) -> int:
        return self._own.wall_ms - self._own.monotonic_ms

    def _is_near(self, offset_ms: int) -> bool:
        return abs(offset_ms - self._offset_ms) <= self._max_difference_ms

    def _agree(self) -> None:
        """The time of the cluster is that of the middle steady clock. Of two, it is the later one."""
        offsets = sorted([self._steady_offset_ms, *(one.offset_ms for one in self._others.values() if one.steady)])
        self._agreed_offset_ms = offsets[len(offsets) // 2]
        alone = len(offsets) == 1 and not self._settle_ms
        self._least_offset_ms = BEFORE_ALL_MS if alone else self._agreed_offset_ms - self._max_difference_ms

    def problems(self) -> Iterator[OwnProblem]:
        """Say why nothing expires."""
        doubt, wait = self.doubt, f"No action is needed if the clock is correct: expiry resumes after {SETTLE}."
        if doubt is Doubt.DIFFERS:
            far = {node: one.offset_ms for node, one in self._others.items() if not self._is_near(one.offset_ms)}
            node_id = min(far)
            text = f"has a clock that is {_distance(self._offset_ms - far[node_id])} that of node {node_id}"
            advice = (
                f"Synchronize the clocks of the nodes, for example with NTP. If node {node_id} is stopped, start it."
            )
            yield OwnProblem("clock-differs", f"{text}, so it has suspended all expiry", advice)
        elif doubt is Doubt.JUMPED:
            distance = _distance(self._offset_ms - self._steady_offset_ms)
            text = f"has a clock that has jumped {distance} the expected time"
            if self._started_after_gap:
                text = f"has started with a clock that is {distance} its last known activity"
            yield OwnProblem("clock-unconfirmed", f"{text}, so it has suspended all expiry", wait)
        elif doubt is Doubt.NOT_COMPARED and self.running_ms > QUIET_START_MS:
            text = "could not compare its clock with another node's, so it has suspended all expiry"
            yield OwnProblem("clock-unconfirmed", text, wait)


def _distance(difference_ms: int) -> str:
    return f"{abs(difference_ms) // 1000} s {'ahead of' if difference_ms > 0 else 'behind'}"
