"""The order in which free tasks get the jobs of topics with `priority=` and `processes=`."""

from __future__ import annotations

from collections import Counter, namedtuple
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from tautolog.worker.handling.queues import queue_for

Topic = namedtuple("Topic", "topic priority processes", defaults=[0, None])  # noqa: PYI024  # a stand-in


def filled(topics, tasks, jobs=200):
    queue = queue_for(topics, tasks)
    for topic in topics:
        for number in range(jobs):
            queue.append(SimpleNamespace(partition=SimpleNamespace(subscription=topic), number=number))
    return queue


def name(job):
    return job.partition.subscription.topic


def test_lower_priorities_share_a_tenth_of_the_starts():
    queue, started = filled([Topic("bulk", -1), Topic("normal"), Topic("urgent", 5)], tasks=4), []
    for _ in range(100):
        started.append(name(job := queue.popleft()))
        queue.ended(job)
    assert started[:9] == ["urgent"] * 9
    assert Counter(started) == {"urgent": 90, "normal": 5, "bulk": 5}


def test_slow_jobs_of_a_low_priority_get_a_tenth_of_the_tasks():
    queue, slow = filled([Topic("slow"), Topic("urgent", 1)], tasks=30), 0
    for _ in range(200):
        if name(job := queue.popleft()) == "slow":
            slow += 1
        else:
            queue.ended(job)
    assert slow == 3


def test_jobs_that_wait_for_a_process_occupy_no_task():
    queue = filled([Topic("images", processes=2), Topic("mails")], tasks=16, jobs=4)
    jobs = [queue.popleft() for _ in range(len(queue))]
    assert Counter(map(name, jobs)) == {"images": 2, "mails": 4}
    queue.ended(jobs[0])
    assert [(name(job), job.number) for job in [queue.popleft() for _ in range(len(queue))]] == [("images", 2)]


@given(processes=st.integers(1, 3), priority=st.integers(0, 1), data=st.data())
def test_pool_has_neither_more_jobs_than_processes_nor_an_idle_process(processes, priority, data):
    queue, running = filled([Topic("images", priority, processes), Topic("mails")], tasks=60, jobs=12), []
    for left in range(12, 0, -1):
        while queue:
            job = queue.popleft()
            (running.append if name(job) == "images" else queue.ended)(job)
        assert len(running) == min(processes, left)
        queue.ended(running.pop(data.draw(st.integers(0, len(running) - 1), "the job that ends")))
