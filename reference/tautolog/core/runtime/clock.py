"""Decides whether this node may act on its time of day.

A clock that is a month ahead for three seconds makes each record, offset and tombstone look expired. So nothing expires while

* more than half of the known clocks of the cluster are not near this one,
* the time of day has just jumped against the monotonic clock, and no steady clock of another node confirms it,
* this node has started long after it last ran, which counts as such a jump (`tautolog.core.last_time`), or
* this node has just started, and has not yet compared its clock with that of another node.

The last three doubts end after `clock.settle.ms`, because a laptop that has slept and a node without peers have a right
clock, too. But a node remembers each jump of over three days, and leaves it out of all ages (`jumps.py`), until

* the clock is set back again,
* an operator confirms the date (`CONFIRMED`), or
* another node with the same time had watched its own clock for days, and knows no jump of its own in that period.

So nodes that share a machine do not confirm each other. A node that is newer than a jump cannot judge it, and adopts it
from the others. With `clock.settle.ms=0`, a node believes each jump at once.

A clock that is behind deletes later: what it stamps looks old to the next leader. So such a node uses the time of the others (`read`). A
clock that is ahead is never set back, because it may be the only one that has noticed a sleep, and a late stamp only delays an expiry.

A clock is stored as its *offset*: its time of day minus the monotonic time of this node. So an old comparison shows a new jump at once.

Share groups need no such doubt, because they use only the monotonic clock.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple

from tautolog.core.runtime.jumps import BEFORE_ALL_MS, LONG_JUMP_MS, Expiry, Jump, Jumps, after_step_back, bounded
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.problems import OwnProblem

MAX_DIFFERENCE: Final = "clock.max.difference.ms"
SETTLE: Final = "clock.settle.ms"
CONFIRMED: Final = "clock.confirmed.ms"
"""The cluster's time of day when an operator last confirmed its date."""
EACH_DATE: Final = -1
"""With this value of `CONFIRMED`, a jump needs no confirmation."""
QUIET_START_MS: Final = 10_000
"""For this time after the start, a missing comparison of the clocks is not reported as a problem."""
LONG_GAP_MS: Final = 3_600_000
"""A start that comes this much later than the last known time counts as a jump. A wrong time zone is at least as far
off, and a usual restart is much shorter."""


class Doubt(Enum):
    """The reason why nothing expires."""

    DIFFERS = "differs"
    JUMPED = "jumped"
    NOT_COMPARED = "not compared"


class ExpiryCheck(Enum):
    """A periodic check that removes what has expired."""

    LOGS = auto()
    OFFSETS = auto()
    TRANSACTIONAL_IDS = auto()


class ClockHistory(NamedTuple):
    """A node has watched its clock from `since_ms` to `last_ms`, and has these unconfirmed jumps."""

    since_ms: int
    last_ms: int
    jumps: Jumps = ()

    def confirms(self, jump: Jump) -> bool:
        """Whether this node has seen the time pass that another node has skipped."""
        return _has_watched(self.since_ms, jump) and all(own.end_ms <= jump.start_ms for own in self.jumps)


class _Other(NamedTuple):
    offset_ms: int
    steady: bool
    heard_ms: int
    history: ClockHistory


class Clock:
    """The time of day of one node. `now()` is the last result of `read`. Before `start`, there is no doubt about it."""

    def __init__(self, now: Callable[[], Instant]) -> None:
        self._now = now
        self.held = False
        """Whether another part of the node has a reason to let nothing expire."""
        self._max_difference_ms, self._settle_ms = 2**65, 0
        self._own = Instant(0, 0)
        self._started_ms = self._steady_offset_ms = 0
        self._steady_ms = 0
        """The monotonic time at which `_steady_offset_ms` was last seen."""
        self._since_ms = 0
        self._long_jumps: Jumps = ()
        self._confirmed_ms = BEFORE_ALL_MS
        self._holds: dict[ExpiryCheck, tuple[int, int]] = {}
        """When each check has last kept something because of a jump, and when that expires, in monotonic time."""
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

    def start(
        self, now: Instant, *, max_difference_ms: int, settle_ms: int, history: ClockHistory | None = None
    ) -> None:
        """Begin to watch the clock. `history` is what the node knows from before this start."""
        self._since_ms, last_ms, self._long_jumps = history or ClockHistory(now.wall_ms, now.wall_ms)
        self._max_difference_ms, self._settle_ms = max_difference_ms, settle_ms
        self._own, self._started_ms = now, now.monotonic_ms
        self._steady_offset_ms = self._offset_ms
        self._steady_ms = now.monotonic_ms
        self._note_step_back(last_ms - now.wall_ms)
        if now.wall_ms - last_ms > LONG_GAP_MS:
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
        """The time of day for an expiry that loses nothing, such as that of a local copy. Others use `expiry`."""
        return self._now().wall_ms if self.may_expire else BEFORE_ALL_MS

    def expiry(self, check: ExpiryCheck) -> Expiry:
        """Return the measure of ages for a deletion."""
        return Expiry(self.expiry_ms, self.jumps, partial(self._note_hold, check))

    @property
    def jumps(self) -> Jumps:
        """The unconfirmed long jumps, with the one that is still in doubt."""
        length_ms = self._offset_ms - self._steady_offset_ms
        if length_ms <= LONG_JUMP_MS or self.steady:
            return self._long_jumps
        return bounded([*self._long_jumps, Jump(self._steady_ms + self._offset_ms, length_ms)])

    def holds_back(self, check: ExpiryCheck, *, within_ms: int) -> bool:
        """Whether a check has recently kept something because of a jump, which has not expired since."""
        if check not in self._holds or not self._long_jumps:
            return False
        noted_ms, until_ms = self._holds[check]
        return self._own.monotonic_ms < min(noted_ms + within_ms, until_ms)

    def _note_hold(self, check: ExpiryCheck, remaining_ms: int) -> None:
        now_ms = self._own.monotonic_ms
        _, until_ms = self._holds.get(check, (0, now_ms))
        self._holds[check] = now_ms, max(until_ms, now_ms + remaining_ms)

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
    def history(self) -> ClockHistory:
        """What the next start must know. It leaves out the jump that is in doubt, so that start notices it again."""
        return ClockHistory(self._since_ms, self._own.monotonic_ms + self._steady_offset_ms, self._long_jumps)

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

    def compare(self, node_id: int, history: ClockHistory, *, steady: bool) -> None:
        """Another node has just told its history, which ends with its time of day."""
        now_ms = self._own.monotonic_ms
        self._others[node_id] = _Other(history.last_ms - now_ms, steady, now_ms, history)
        self._agree()
        self._review_jumps()

    def settle(self, confirmed_ms: int = BEFORE_ALL_MS) -> None:
        """Accept a jump that others confirm, or that has lasted. Call this every few seconds, with `CONFIRMED`."""
        now_ms = self._own.monotonic_ms
        self._confirmed_ms = confirmed_ms
        if self._jump is None or not self._is_near(self._jump[0]):
            self._jump = self._offset_ms, now_ms
        if self.steady or self.doubt is None or now_ms - self._jump[1] >= self._settle_ms:
            self._long_jumps = self.jumps
            self._note_step_back(self._steady_offset_ms - self._offset_ms)
            self._steady_offset_ms, self._jump = self._offset_ms, None
            self._steady_ms = now_ms
            self._started_after_gap = False
        self._agree()
        self._review_jumps()

    def _note_step_back(self, back_ms: int) -> None:
        if back_ms > self._max_difference_ms:
            self._long_jumps = after_step_back(self._long_jumps, back_ms)
            self._since_ms = min(self._since_ms, self._own.wall_ms)

    def _review_jumps(self) -> None:
        """Adopt the jumps that are older than this node, and forget the confirmed ones."""
        if not self.steady:
            return  # the stored jumps belong to the time before this one
        near = [other for other in self._others.values() if self._is_near(other.offset_ms)]
        jumps = list(self._long_jumps)
        for jump in (jump for other in near for jump in other.history.jumps):
            if not _has_watched(self._since_ms, jump) and not any(map(jump.overlaps, jumps)):
                jumps.append(jump)
        if jumps and self.doubt is None:
            witnesses = [other.history for other in near if other.steady]
            jumps = [jump for jump in jumps if not any(witness.confirms(jump) for witness in witnesses)]
        self._long_jumps = bounded(jump for jump in jumps if not self._has_operator_confirmed(jump))
        if not self._long_jumps:
            self._holds.clear()

    def _has_operator_confirmed(self, jump: Jump) -> bool:
        if self._confirmed_ms == EACH_DATE:
            return True
        # A confirmation from the future was that of a wrong date, and must not cover the jumps until then.
        return jump.end_ms <= self._confirmed_ms <= self._own.wall_ms + self._max_difference_ms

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


def _has_watched(since_ms: int, jump: Jump) -> bool:
    """Whether a node is old enough to judge a jump. Days suffice, because no node is as old as a jump from 1970."""
    return since_ms <= jump.end_ms - LONG_JUMP_MS


def _distance(difference_ms: int) -> str:
    return f"{abs(difference_ms) // 1000} s {'ahead of' if difference_ms > 0 else 'behind'}"
