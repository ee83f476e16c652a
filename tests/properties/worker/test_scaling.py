"""A backlog that more workers would clear gets them, any other backlog does not, and an idle group shrinks.

`tests/simulation/worker/test_long_jobs.py` shows that the jobs of real workers outlive these changes.
"""

from __future__ import annotations

import math

import pytest

from support.draws import drawn
from support.sizes import size
from support.worker_world.scaled_group import STOP_SECONDS, Partition, ScaledGroup, in_ranges, in_turn, shuffled
from tautolog.worker.monitoring.health import RunningJob, Vitals
from tautolog.worker.store import WorkerStatus
from tautolog.worker.supervising.autoscaler import Autoscaler


def orders(*loads, job_seconds=0.2):
    return [Partition(f"orders-{number}", job_seconds, load) for number, load in enumerate(loads)]


def fewest_workers(partitions, assignor, least, utilization):
    """The smallest group in which no worker is above this utilization, or else one worker for each partition."""
    for workers in range(least, len(partitions)):
        if all(sum(partition.load for partition in owned) <= utilization for owned in assignor(partitions, workers)):
            return workers
    return max(least, len(partitions))


@pytest.mark.slow
@drawn(size(10, 100))
def test_backlog_gets_its_workers_and_an_idle_group_shrinks(draws):
    partitions = []
    for topic in draws.choose("topics", [["orders"], ["mails", "orders"]]):
        job_seconds = draws.choose("job seconds", [0.3, 2.5, 10, 45, 120])
        for number in range(1 + draws.below(6)):
            load = draws.choose("load", [0.6, 0, 0.05, 0.3, 0.75])
            partitions.append(Partition(f"{topic}-{number}", job_seconds, load))
    assignor = draws.choose("assignor", [in_turn, in_ranges, shuffled])
    least, frozen = draws.choose("least", [1, 2, 3]), draws.choose("frozen", [0, 1, 2])
    # The policy cannot predict other assignors, so it may need a worker for each partition.
    needed = fewest_workers(partitions, assignor, least, 0.8 if assignor is in_turn else -1)
    most = needed + frozen + draws.choose("spare processes", [0, 1, 5])
    group = ScaledGroup(partitions, least, most, concurrency=draws.choose("concurrency", [1, 4]), assignor=assignor)
    longest_job = math.ceil(max(partition.job_seconds for partition in partitions))

    for _ in range(frozen):
        group.run(draws.choose("seconds until a freeze", [1, 10, 50]))
        process = draws.pick(group.processes)
        process.frozen_at = min(process.frozen_at, group.now)
    group.run(500 + 10 * longest_job)
    assert group.longest_wait() <= 15 + 3 * longest_job, "the group keeps up"
    assert max(group.sizes) <= min(most, max(least, len(partitions)) + frozen)

    for partition in partitions:
        partition.load = 0
    for process in group.processes:
        process.frozen_at = math.inf
    group.run(150 + 4 * longest_job)
    assert (group.sizes[-1], min(group.sizes), group.longest_wait()) == (least, least, 0)
    assert group.oldest_at_removal <= STOP_SECONDS


@pytest.mark.slow
@drawn(size(8, 40))
def test_steady_load_settles_on_few_workers(draws):
    partitions = orders(*(draws.choose("load", [0.3, 0, 0.05, 0.6, 0.75]) for _ in range(1 + draws.below(12))))
    assignor = draws.choose("assignor", [in_turn, in_ranges, shuffled])
    group = ScaledGroup(partitions, 1, 12, assignor=assignor)
    group.run(900)
    assert len(set(group.sizes[-200:])) == 1
    if assignor is in_turn:
        assert group.sizes[-1] <= fewest_workers(partitions, assignor, 1, 0.65)


def test_two_busy_partitions_of_one_worker_are_separated():
    group = ScaledGroup(orders(0, 0.75, 0, 0.75, 0), 2, 5)
    group.run(60)
    assert (group.sizes[15], group.sizes[-1], group.longest_wait()) == (3, 3, 0)


def test_frozen_process_is_reported_and_the_others_scale(caplog):
    group = ScaledGroup(orders(0, 0, 0, 0, 0), 2, 5)
    group.run(10)
    group.processes[0].frozen_at = group.now
    group.run(14)
    assert group.sizes[-1] == 3
    for partition in group.partitions:
        partition.load = 0.5
    group.run(35)
    assert group.sizes[-1] == 5
    assert caplog.text.count("worker process 1 does not respond") == 1


def test_workers_are_added_before_the_first_long_job_ends():
    group = ScaledGroup(orders(0, 0, 0, job_seconds=600), 1, 5, concurrency=1)
    for partition in group.partitions:
        partition.arrived = 2
        partition.waiting += [0, 0]
    group.run(90)
    assert group.sizes[-1] == 3


def test_hot_partition_is_reported_and_gets_no_useless_workers(caplog):
    group = ScaledGroup(orders(3, 0, 0, 0), 1, 4)
    group.run(120)
    assert max(group.sizes) == 1
    assert caplog.text.count("in orders-0 faster") == 1


def test_messages_that_wait_for_a_dependency_add_no_worker():
    group = ScaledGroup(orders(0.85, 2, 2), 1, 3)
    for partition in group.partitions[1:]:
        partition.is_runnable = False
    group.run(120)
    assert max(group.sizes) == 1


@pytest.mark.parametrize(("cpu", "workers"), [(0.05, 1), (1.0, 2)])
def test_backlog_beside_free_handlers_adds_a_worker_only_if_cpu_time_is_the_limit(cpu, workers):
    """Each partition runs one job at a time, as with `batch=` or a single key."""
    autoscaler, ends = Autoscaler(1, 5, STOP_SECONDS), {"orders-0": 10**6, "orders-1": 10**6}
    running, decisions = tuple(RunningJob(partition, 1, 0.0) for partition in ends), []
    for second in range(10):
        lag = {partition: end - 10 * second for partition, end in ends.items()}
        status = WorkerStatus("only", busy=2 / 16, lag=lag, ends=ends, uptime=second)
        decisions.append(autoscaler.decide(second, [Vitals("only", status, lag, None, cpu=cpu, running=running)], 0))
    assert max(decisions) == workers


def test_overloaded_group_shrinks_only_if_fewer_workers_stay_better():
    """Partitions 0 and 4 share one of four workers, but not one of three. The others may only pause for a new owner."""
    group = ScaledGroup(orders(0.3, 0.75, 0.75, 0.75, 0.3), 1, 4)
    group.run(100)
    for partition, load in zip(group.partitions, (0.75, 0, 0, 0, 0.75), strict=True):
        partition.load = load
    group.run(150)
    assert set(group.sizes[99:150]) == {4}
    assert (group.sizes[-1], group.longest_wait()) == (3, 0)
