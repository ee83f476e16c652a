"""The drill of the queue of the jobs.

* Each job is given out once. Without `processes=`, those of a topic keep their order.
* The most urgent job comes first, but while lower priorities wait and have no task, they get one of ten starts, in turn.
* A topic with `processes=` never has more jobs under way than processes, and leaves none of them idle.
"""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace
from typing import Any, Final

from support.drills.expecting import expect, fail
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.worker.handling.queues import queue_for

_same = partial(expect, guarantee=Guarantee.PROGRESS)
_JOBS: Final = 30
_SHARE: Final = 10


def drill_priorities(stream: Stream) -> None:
    """Raises `CheckFailed`."""
    _shares(stream.pick([[5, 0], [0, -1, 7], [2, 1, 0]]))
    _processes(stream)


def _filled(topics: list[Any], tasks: int) -> Any:
    queue: Any = queue_for(topics, tasks)
    for number in range(_JOBS):
        for topic in topics:
            queue.append(SimpleNamespace(partition=SimpleNamespace(subscription=topic), number=number))
    return queue


def _shares(priorities: list[int]) -> None:
    topics = [SimpleNamespace(topic=str(one), priority=one, processes=None) for one in priorities]
    for lower_ones_end in (True, False):
        queue, starts = _filled(topics, _SHARE), list[int]()
        for _ in range(_JOBS):
            job = queue.popleft()
            priority = job.partition.subscription.priority
            _same(f"the next job of priority {priority}", job.number, starts.count(priority))
            starts.append(priority)
            if lower_ones_end or priority == max(priorities):
                queue.ended(job)
        lower = [one for one in starts if one != max(priorities)]
        count = _JOBS // _SHARE if lower_ones_end else len(priorities) - 1  # each may occupy one of ten tasks
        if len(lower) != count or len(set(lower)) != len(priorities) - 1:
            fail(f"the priorities {priorities} get the starts {starts}", Guarantee.PROGRESS)


def _processes(stream: Stream) -> None:
    pooled = SimpleNamespace(topic="pooled", priority=stream.below(2), processes=stream.between(1, 3))
    queue = _filled([pooled, SimpleNamespace(topic="plain", priority=0, processes=None)], 2 * _JOBS)
    running: list[Any] = []
    for ended in range(_JOBS):
        while queue:
            job = queue.popleft()
            if job.partition.subscription is pooled:
                running.append(job)
            else:
                queue.ended(job)
        _same("the number of the jobs in a pool", len(running), min(pooled.processes, _JOBS - ended))
        queue.ended(running.pop(stream.below(len(running))))
