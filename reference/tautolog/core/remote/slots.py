"""Limits how many tasks of a broker use the object store at once, so that no stuck task keeps the others out.

Suppose that the store refuses one topic, or never answers for it. If its tasks kept their slots, no other topic would be uploaded, and
the disk would fill. So:

* A task whose request has failed leaves its slot for the pause. It tries again in other slots, which only such tasks use.
* A task that has had no answer for `SILENT_MS` takes no room from other topics.
* If no task has had an answer for `STUCK_MS`, one more may begin, also of the same topic. That time doubles with each such task,
  because the link may only be slow, and then each further task slows all.

Topics take turns. A task may hold memory, so at most `OVERDRAFT` times the usual number run in any case.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action, Timer

SILENT_MS: Final = 2000
STUCK_MS: Final = 10_000
OVERDRAFT: Final = 4
_MOST_DOUBLINGS: Final = 3
RETRY_MS: Final = 20
"""On average, tasks that fail for long try again at most this often for each unit of their weight."""


class Slots:
    """Room for tasks whose weights add up to `most`, and half as much for those that try again."""

    def __init__(self, runtime: Runtime, most: int) -> None:
        self.runtime = runtime
        self.first_tries = _Lane(runtime, most)
        self.retries = _Lane(runtime, max(most // 2, 1))
        self.failing = 0
        """The weight of the tasks that have failed for long."""


class Slot:
    """The place of one task of `topic`."""

    def __init__(self, slots: Slots, topic: str, weight: int = 1) -> None:
        self.topic = topic
        self.weight = weight
        self.answered_ms = 0
        self._slots = slots
        self._lane: _Lane | None = None
        self._fails = False

    @property
    def held(self) -> bool:
        """Whether the task may use the store."""
        return self._lane is not None and self in self._lane.holders

    def ask(self, then: Action, *, retry: bool) -> None:
        """Get the slot now, or call `then` in the later step in which it is `held`."""
        self.leave()
        self._lane = self._slots.retries if retry else self._slots.first_tries
        self._lane.add(self, then)

    def answered(self) -> None:
        """The task makes progress."""
        self.answered_ms = self._slots.runtime.now.monotonic_ms

    def longer_pause_ms(self) -> int:
        """The task has failed for long. Return a further pause, so that a thousand such tasks do not read and send their parts all the time."""
        self.leave()
        others, self._fails = self._slots.failing, True
        self._slots.failing += self.weight
        return others * RETRY_MS

    def leave(self) -> None:
        """Give the slot back, or wait for it no longer."""
        self._slots.failing -= self._fails * self.weight
        self._fails = False
        lane, self._lane = self._lane, None
        if lane is not None:
            lane.remove(self)


class _Lane:
    def __init__(self, runtime: Runtime, most: int) -> None:
        self.holders: dict[Slot, None] = {}
        self._runtime = runtime
        self._most = most
        self._used = 0
        self._waiting: dict[str, dict[Slot, Action]] = {}  # by topic, in the order of their turns
        self._timer: Timer | None = None

    def add(self, slot: Slot, then: Action) -> None:
        if not self._waiting and self._used < self._most:
            self._give(slot)
        else:
            self._waiting.setdefault(slot.topic, {})[slot] = then
            self._admit()

    def remove(self, slot: Slot) -> None:
        if slot in self.holders:
            del self.holders[slot]
            self._used -= slot.weight
            self._admit()
        else:
            del self._waiting[slot.topic][slot]
            if not self._waiting[slot.topic]:
                del self._waiting[slot.topic]

    def _give(self, slot: Slot) -> None:
        self.holders[slot] = None
        self._used += slot.weight
        slot.answered()

    def _admit(self) -> None:
        while (topic := self._next_topic()) is not None:
            waiting = self._waiting.pop(topic)
            slot = next(iter(waiting))
            self._give(slot)
            self._runtime.after(0, waiting.pop(slot))
            if waiting:
                self._waiting[topic] = waiting
        if self._waiting and (self._timer is None or self._timer.action is None):
            self._timer = self._runtime.after(SILENT_MS // 2, self._admit)

    def _next_topic(self) -> str | None:
        if self._used < self._most:
            return next(iter(self._waiting), None)
        now_ms = self._runtime.now.monotonic_ms
        working = sum(one.weight for one in self.holders if now_ms - one.answered_ms < SILENT_MS)
        if working >= self._most or self._used >= OVERDRAFT * self._most:
            return None
        for topic in self._waiting:  # only a topic with a silent holder is passed, so this loop is short
            silent = [one for one in self.holders if one.topic == topic and now_ms - one.answered_ms >= SILENT_MS]
            if not silent:
                return topic
            fits = working + sum(one.weight for one in silent) < self._most
            stuck_ms = STUCK_MS << min(max(self._used - self._most, 0) // silent[0].weight, _MOST_DOUBLINGS)
            all_stuck = all(now_ms - one.answered_ms >= stuck_ms for one in self.holders if one.topic == topic)
            if (fits or all_stuck) and self._used < (OVERDRAFT - 1) * self._most:  # the rest is for other topics
                return topic
        return None
