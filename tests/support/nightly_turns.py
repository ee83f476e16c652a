"""Decides which test has the next turn of a night. It reads no clock, so a test can play many nights at once.

The searches get a third of the time of all jobs. The other tests wait in one queue, which each night continues.
"""

import os
import random
from collections import Counter

SEARCH_SHARE = 1 / 3
USUAL_TURN_S = 60


class Queue:
    """The names of the tests in the order of their next turns, kept in a file. New names come first, shuffled."""

    def __init__(self, path, names):
        self._path = path
        saved = path.read_text("utf-8", "replace").splitlines() if path.exists() else []
        new = [name for name in names if name not in saved]
        self.names = random.sample(new, len(new)) + [name for name in dict.fromkeys(saved) if name in names]
        self._save()

    def move_to_end(self, name):
        self.names.remove(name)
        self.names.append(name)
        self._save()

    def _save(self):
        """Each change is saved at once, because a night may be killed."""
        self._path.parent.mkdir(parents=True, exist_ok=True)
        draft = self._path.with_name(f"{self._path.name}.{os.getpid()}")  # nights of two clones share the queue
        draft.write_text("".join(f"{name}\n" for name in self.names), "utf-8")
        draft.replace(self._path)


class Turns:
    """The turns of one night of `seconds`. The queue may have more tests than `tests`; those keep their places."""

    def __init__(self, tests, queue, seconds):
        self._searches = [test for test in tests if test.search]
        self._others = {test.name: test for test in tests if not test.search}
        self._queue = queue
        self._seconds = seconds
        self._running = Counter()
        self._spent_s = Counter()

    def begin(self, left_s):
        """Return the test for a free job, or None if none fits into the remaining time."""
        waiting = (self._others[name] for name in self._queue.names if name in self._others)
        fitting = [test for test in waiting if 60 * test.minutes <= left_s]
        if self._searches and (not fitting or self._are_searches_behind()):
            test = min(self._searches, key=self._charged_s)
        elif fitting:
            test = min(fitting, key=self._running.__getitem__)
        else:
            return None
        self._running[test] += 1
        return test

    def end(self, test, seconds, *, was_stopped):
        """A stopped test keeps its place, unless it has had most of the night. Otherwise it could block each night."""
        self._running[test] -= 1
        self._spent_s[test] += seconds
        if not test.search and (not was_stopped or seconds > self._seconds * (1 - SEARCH_SHARE)):
            self._queue.move_to_end(test.name)

    def search_share(self):
        """The part of the time of all ended turns that the searches have had."""
        return sum(self._spent_s[test] for test in self._searches) / (self._spent_s.total() or 1)

    def _are_searches_behind(self):
        searches_s = sum(map(self._charged_s, self._searches))
        return searches_s < SEARCH_SHARE * (searches_s + sum(map(self._charged_s, self._others.values())))

    def _charged_s(self, test):
        """A running turn counts with its declared time, so the searches run beside a long test, not after it."""
        return self._spent_s[test] + self._running[test] * (60 * test.minutes or USUAL_TURN_S)
