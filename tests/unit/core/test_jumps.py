"""The list of unconfirmed jumps stays short, and makes no timestamp older."""

from tautolog.core.runtime.jumps import MAX_JUMPS, Expiry, Jump, after_step_back, bounded

DAY_MS = 86_400_000


def test_joined_jumps_make_no_timestamp_older():
    jumps = tuple(Jump(10 * number * DAY_MS, 4 * DAY_MS) for number in range(1, 2 * MAX_JUMPS))
    now_ms = jumps[-1].end_ms
    exact, joined = Expiry(now_ms, jumps), Expiry(now_ms, bounded(reversed(jumps)))
    assert len(joined.jumps) == MAX_JUMPS
    assert joined.age_ms(0) == exact.age_ms(0)
    assert all(joined.age_ms(timestamp) <= exact.age_ms(timestamp) for timestamp in range(0, now_ms, DAY_MS))


def test_step_back_undoes_the_newest_jumps_first():
    jumps = Jump(100 * DAY_MS, 50 * DAY_MS), Jump(120 * DAY_MS, 10 * DAY_MS)
    assert after_step_back(jumps, 9 * DAY_MS) == jumps[:1]
    assert after_step_back(jumps, 30 * DAY_MS) == (Jump(80 * DAY_MS, 30 * DAY_MS),)
    assert after_step_back(jumps, 1000 * DAY_MS) == ()
