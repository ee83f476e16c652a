"""The window follows the speed of a broker that acknowledges `per_trip` jobs in each round trip, first come first served."""

from __future__ import annotations

from collections import deque

import pytest

from tautolog.worker.handling.runners import SLOW_WRITE_SECONDS
from tautolog.worker.handling.write_window import MAX_BYTES, WriteWindow

PLACES, SIZE = 16, 10_000


def waits(per_trip, trip_seconds, trips=300):
    """The seconds that each job has waited for its acknowledgement. The worker has a backlog, and its handlers are quick."""
    window, queue, free, seconds = WriteWindow(), deque(), PLACES, []
    for trip in range(trips):
        while free:
            is_in_window = window.enter(SIZE)
            free -= not is_in_window
            queue.append((trip, is_in_window))
        assert (len(queue) - PLACES) * SIZE <= MAX_BYTES
        for _ in range(min(per_trip, len(queue))):
            began, is_in_window = queue.popleft()
            seconds.append((trip + 1 - began) * trip_seconds)
            window.acknowledged(SIZE, seconds[-1])
            if is_in_window:
                window.leave(SIZE)
            else:
                free += 1
    return seconds


@pytest.mark.parametrize(("per_trip", "trip_seconds"), [(1, 0.02), (16, 0.02), (16, 0.25), (100, 0.1), (5000, 0.02)])
def test_broker_is_kept_busy_and_no_write_becomes_slow(per_trip, trip_seconds):
    seconds = waits(per_trip, trip_seconds)
    assert max(seconds) < SLOW_WRITE_SECONDS
    assert len(seconds) >= 0.9 * 300 * min(per_trip, MAX_BYTES // SIZE)


def test_light_traffic_opens_no_large_window():
    window = WriteWindow()
    for _ in range(1000):
        is_in_window = window.enter(SIZE)
        window.acknowledged(SIZE, 0.01)
        if is_in_window:
            window.leave(SIZE)
    assert sum(window.enter(SIZE) for _ in range(100)) <= 2
