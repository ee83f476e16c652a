"""A step whose time of day comes from other clocks lets nothing expire."""

from tautolog.core.runtime.clock import Clock, ClockHistory
from tautolog.core.runtime.jumps import BEFORE_ALL_MS
from tautolog.core.runtime.ports import Instant

RIGHT_MS, AHEAD_MS = 1_700_000_000_000, 10_800_000


def test_step_that_accepts_a_jump_back_does_not_expire_by_the_time_before_it():
    now = Instant(0, RIGHT_MS + AHEAD_MS)
    clock = Clock(lambda: now)
    clock.start(now, max_difference_ms=60_000, settle_ms=600_000)
    clock.expect([2])
    clock.compare(2, ClockHistory(0, RIGHT_MS), steady=True)
    now = clock.read(Instant(1000, RIGHT_MS + 1000))
    clock.settle()
    assert clock.expiry_ms == BEFORE_ALL_MS
    now = clock.read(Instant(1001, RIGHT_MS + 1001))
    assert clock.expiry_ms == RIGHT_MS + 1001
