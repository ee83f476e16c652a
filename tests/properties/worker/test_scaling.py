"""Simulates the scaling policy with partitions that get messages and workers that process them."""

from __future__ import annotations

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tautolog.client.scaling import ADD_ABOVE, Load, Policy, ServiceRate, hot_partitions

SERVICE_RATE = 100.0
STEP = 5.0


class Group:
    """Workers that share the partitions. A large partition does not stop the small ones of the same worker."""

    def __init__(self, arrival_rates, lag):
        self.arrival_rates = arrival_rates
        self.lag = [float(lag)] * len(arrival_rates)

    def loads(self):
        return [Load(rate, int(lag)) for rate, lag in zip(self.arrival_rates, self.lag, strict=True)]

    def work(self, workers):
        for worker in range(workers):
            left = SERVICE_RATE * STEP
            for place in sorted(range(worker, len(self.lag), workers), key=self.lag.__getitem__):
                waiting = self.lag[place] + self.arrival_rates[place] * STEP
                done = min(waiting, left)
                left -= done
                self.lag[place] = waiting - done


def play(policy, group, seconds, workers=1):
    """The number of workers after each step."""
    numbers = []
    for step in range(int(seconds / STEP)):
        workers = policy.decide(step * STEP, workers, group.loads(), SERVICE_RATE)
        group.work(workers)
        numbers.append(workers)
    return numbers


def busiest(demands, workers):
    return max(sum(demands[worker::workers]) for worker in range(workers))


loads = st.lists(st.floats(0, 85), min_size=1, max_size=12)


@pytest.mark.slow
@given(loads, st.integers(0, 20_000), st.integers(1, 12))
def test_workers_catch_up_in_time_and_their_number_becomes_stable(arrival_rates, lag, most):
    policy = Policy(1, most)
    demands = [rate + lag / policy.catch_up_seconds for rate in arrival_rates]
    enough = [n for n in range(1, min(most, len(demands)) + 1) if busiest(demands, n) <= SERVICE_RATE * ADD_ABOVE]
    assume(enough)
    group = Group(arrival_rates, lag)
    numbers = play(policy, group, policy.catch_up_seconds + STEP)
    assert max(group.lag) <= max(arrival_rates) * STEP, "it has caught up"
    numbers += play(Policy(1, most), group, 600, numbers[-1])
    assert max(numbers) <= enough[0] + 1, "at most one more than it takes"
    assert len(set(numbers[-60:])) == 1, "no flapping"


@pytest.mark.slow
@given(loads, st.integers(0, 10**6), st.integers(1, 4), st.integers(4, 12), st.integers(1, 12))
def test_number_of_workers_respects_limits_and_partitions(arrival_rates, lag, least, most, workers):
    numbers = play(Policy(least, most), Group(arrival_rates, lag), 300, workers)
    assert least <= min(numbers)
    assert numbers[-1] <= max(least, min(most, len(arrival_rates)))


def test_hot_partition_does_not_add_useless_workers():
    group = Group([500.0, 1.0, 1.0, 1.0], 0)
    assert max(play(Policy(1, 4), group, 600)) <= 2
    assert hot_partitions({"a": Load(500.0, 0), "b": Load(1.0, 9)}, SERVICE_RATE) == ["a"]


def test_number_of_workers_is_unchanged_without_a_measured_rate():
    assert Policy(1, 9).decide(0, 3, [Load(1000, 1000)] * 9, None) == 3


def test_service_rate_is_learned_from_busy_workers():
    rate = ServiceRate()
    rate.observe(10, 0.1, behind=False)
    assert rate.value == 100, "in a tenth of the time it finished a tenth"
    rate.observe(40, 0.9, behind=False)
    assert rate.value == 100, "with little to do a worker shows only what it does at least"
    for _ in range(20):
        rate.observe(50, 1.0, behind=True)
    assert round(rate.value) == 50
