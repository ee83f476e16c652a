"""Decides which waiting job a free task gets.

1. A topic at one of its limits (`limits.py`) is left out, so its jobs wait here and occupy no task.
2. The highest priority comes first, but the lower ones get their `SHARE`.
3. Within a priority, the topic with the fewest running jobs comes first, and among those the one that has waited
   longest. Equal turns would not do: the jobs of a slow handler would soon occupy all tasks.
4. Within a topic, `waiting.py` decides.

A job arrives only when the one before it with its key is finished (`keys.py`), so no rule here can reorder a key.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from tautolog.worker.group.assigned import Job
from tautolog.worker.handling.limits import HandlerLimit
from tautolog.worker.handling.waiting import WaitingJobs
from tautolog.worker.subscription import Subscription

SHARE = 10
"""While urgent jobs wait, the lower priorities get one start of so many, and each at most this part of the tasks.

A share of the starts alone would not do: slow handlers of a low priority would soon occupy all tasks.
"""


class _Priority:
    """The topics of one priority. `ready` has those with a job that may start, in the order of their turns."""

    def __init__(self) -> None:
        self.ready: dict[_Topic, None] = {}
        self.running = 0
        self.last_start = 0


class _Topic:
    """The waiting jobs of one handler, and the number of its running ones."""

    def __init__(self, subscription: Subscription, priority: _Priority, tasks: int, clock: Callable[[], float]) -> None:
        self.priority = priority
        limits = (subscription.concurrency_limit, subscription.rate_limit)
        self.limits: list[HandlerLimit] = [limit for limit in limits if limit]
        if subscription.concurrency_limit:
            tasks = min(tasks, subscription.concurrency_limit.count)
        self.jobs = WaitingJobs(tasks, clock)
        self.running = 0


class Scheduler:
    """The waiting jobs for `tasks` tasks. Call `ended` for each job that it has given out.

    It calls `wake` when a limit lets a job start.
    """

    def __init__(
        self, subscriptions: Collection[Subscription], tasks: int, wake: Callable[[], None], clock: Callable[[], float]
    ) -> None:
        numbers = sorted({subscription.priority for subscription in subscriptions}, reverse=True)
        priorities = {number: _Priority() for number in numbers}
        self._priorities = list(priorities.values())
        self._topics = {
            subscription.topic: _Topic(subscription, priorities[subscription.priority], tasks, clock)
            for subscription in subscriptions
        }
        self._concurrency_limits = [
            subscription.concurrency_limit for subscription in subscriptions if subscription.concurrency_limit
        ]
        self._wake = wake
        self._max_lower_running = max(1, tasks // SHARE)
        self._starts = 0
        self._urgent_starts = 0
        for topic in self._topics.values():
            for limit in topic.limits:  # the scheduler of an earlier membership starts no handler any more
                limit.changed = partial(self._check_limits, topic)

    @staticmethod
    def is_needed(subscriptions: Collection[Subscription]) -> bool:
        """Whether the order differs from that of one `WaitingJobs`, which is quicker."""
        has_limit = any(subscription.concurrency_limit or subscription.rate_limit for subscription in subscriptions)
        return has_limit or len(subscriptions) > 1

    @property
    def has_next(self) -> bool:
        """Whether a job may start."""
        for priority in self._priorities:  # noqa: SIM110  # a generator would cost each message three times as much
            if priority.ready:
                return True
        return False

    @property
    def busiest_handler(self) -> float:
        """The greatest share of its `concurrency=` or `processes=` that a handler uses."""
        return max([limit.used_share for limit in self._concurrency_limits]) if self._concurrency_limits else 0.0

    def append(self, job: Job) -> None:
        topic = self._topics[job.partition.subscription.topic]
        is_first = not topic.jobs.has_next
        topic.jobs.append(job)
        if is_first:
            if topic.limits:
                self._check_limits(topic)
            else:
                topic.priority.ready[topic] = None

    def popleft(self) -> Job:
        """Take the job that starts next."""
        priority = self._priorities[0] if len(self._priorities) == 1 else self._next_priority()
        topic = None
        for other in priority.ready:
            if topic is None or other.running < topic.running:
                topic = other
                if not topic.running:  # so the search passes no more topics than there are tasks
                    break
        assert topic is not None
        job = topic.jobs.popleft()
        topic.running += 1
        priority.running += 1
        del priority.ready[topic]
        if topic.limits:
            for limit in topic.limits:
                limit.begin(job)
            self._check_limits(topic)
        elif topic.jobs.has_next:
            priority.ready[topic] = None
        return job

    def ended(self, job: Job) -> None:
        """Record that the job does not occupy its task any more."""
        topic = self._topics[job.partition.subscription.topic]
        topic.jobs.ended(job)
        topic.running -= 1
        topic.priority.running -= 1
        for limit in topic.limits:
            limit.end(job)

    def drop_revoked(self) -> None:
        """Forget the jobs of revoked partitions."""
        for topic in self._topics.values():
            topic.jobs.drop_revoked()
            self._check_limits(topic)

    def _next_priority(self) -> _Priority:
        """The most urgent one, or else the lower one that has waited longest for its share."""
        chosen, *lower = (priority for priority in self._priorities if priority.ready)
        self._urgent_starts = self._urgent_starts + 1 if lower else 0
        if self._urgent_starts >= SHARE:
            owed = [priority for priority in lower if priority.running < self._max_lower_running]
            if owed:
                chosen = min(owed, key=lambda priority: priority.last_start)
                self._urgent_starts = 0
        self._starts += 1
        chosen.last_start = self._starts
        return chosen

    def _check_limits(self, topic: _Topic) -> None:
        if topic.jobs.has_next and all(limit.allows_start() for limit in topic.limits):
            topic.priority.ready[topic] = None
            self._wake()
        else:
            topic.priority.ready.pop(topic, None)
