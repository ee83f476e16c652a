"""The drill of the slots: tasks use the store within their limit, and a topic that is refused or silent keeps no other one out."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

import attrs

from support.drills.expecting import expect, fail
from support.runtime import FakeRuntime
from tautolog.core.remote import slots, tasks
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import StoreFailure
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_ANSWER_MS: Final = 40
_TIMEOUT_MS: Final = 30_000


@attrs.define(eq=False)
class _Job:
    """A task with some requests. Those of the topic `sick` fail or get no answer, until the store works again."""

    slot: slots.Slot
    left: int
    valid: bool = True
    ended: int = 0
    failed_ms: int | None = None
    pause_ms: int = 0
    """The least time between that failure and the next attempt."""


class SlotDrill:
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._runtime = FakeRuntime(stream, {})
        self._most = stream.pick([1, 2, 4])
        self._slots = slots.Slots(self._runtime, self._most)
        self._trouble = stream.pick(["none", "refused", "silent"])
        self._was_silent = self._trouble == "silent"
        self._jobs: list[_Job] = []
        self._asking: list[_Job] = []
        self._topics: list[str] = []
        """Those of the tasks, in the order in which they have got their first slots."""

    def run(self) -> None:
        """Raises `CheckFailed`."""
        stream, runtime = self._stream, self._runtime
        sick = [self._begin("sick") for _ in range(stream.pick([1, 6, 20]))]
        for _ in range(3):
            runtime.run(stream.pick([0, 50, 2500, 12_000]))
            healthy = [self._begin(stream.pick(["a", "a", "b"])) for _ in range(stream.between(1, 8))]
            runtime.run(stream.below(60))
            cancelled = stream.pick(healthy + sick)
            cancelled.valid = False
            limit_ms = 3 * _ANSWER_MS * (2 * len(healthy) + 4) + 2 * slots.SILENT_MS * self._was_silent
            runtime.run(limit_ms + 3 * _ANSWER_MS * len(sick))
            if not all(job.ended for job in healthy):
                fail(f"a task waits for its slot, while another topic is {self._trouble}", Guarantee.PROGRESS)
        self._trouble = "none"
        runtime.run(4 * _TIMEOUT_MS)
        expect("how often each task has ended", {job.ended for job in self._jobs}, {1}, Guarantee.PROGRESS)
        expect("the weight of the failing tasks, when all have ended,", self._slots.failing, 0, Guarantee.PROGRESS)
        self._take_turns()
        self._pass_stuck_tasks()
        self._recover()

    def _take_turns(self) -> None:
        """Also shows that no slot is lost."""
        self._was_silent, self._topics = False, []
        for topic in ["a"] * (self._most + 4) + ["b"] * 2:
            self._begin(topic)
        self._runtime.run(0)
        expect("the number of tasks that begin at once", len(self._topics), self._most, Guarantee.LIMITS)
        self._runtime.run(2000)
        expect("the order of the topics", "".join(self._topics[self._most :]), "ababaa", Guarantee.PROGRESS)

    def _pass_stuck_tasks(self) -> None:
        """One more task of a silent topic begins after `STUCK_MS`, and the next one only after twice that time."""
        self._trouble, self._was_silent, self._topics = "silent", True, []
        for _ in range(self._most + 2):
            self._begin("sick")
        for duration_ms, more in ((slots.STUCK_MS - 100, 0), (1200, 1), (slots.STUCK_MS + 2000, 1)):
            self._runtime.run(duration_ms)
            expect("the number of stuck tasks", len(self._topics), self._most + more, Guarantee.PROGRESS)

    def _recover(self) -> None:
        """A success makes the next pause short again, a needless wake-up shortens none, and a task with a bug still ends."""
        runtime, times = FakeRuntime(self._stream, {}), list[int]()

        def work() -> Work:
            for _ in range(2):
                yield from task.backing_off()
                times.append(runtime.now_ms - began_ms)
                task.succeeded()
            raise ArithmeticError

        task, began_ms = tasks.Task(runtime, "a task", lambda: True, lambda: times.append(-1)), runtime.now_ms
        task.start(work())
        runtime.after(10, task.wake)
        with suppress(ArithmeticError):
            runtime.run(1000)
        runtime.run(_TIMEOUT_MS)
        expect(
            "the times of a task's tries, and its end",
            times,
            [tasks.FIRST_BACKOFF_MS, 2 * tasks.FIRST_BACKOFF_MS, -1],
            Guarantee.PROGRESS,
        )

    def _begin(self, topic: str) -> _Job:
        job = _Job(slots.Slot(self._slots, topic), self._stream.between(1, 3))

        def ended() -> None:
            job.ended += 1
            job.slot.leave()

        def work() -> Work:
            yield from task.taking_slot()
            self._topics.append(topic)
            while job.left:
                yield from task.success(partial(self._ask, job))
                job.left -= 1

        task = tasks.Task(self._runtime, topic, lambda: job.valid, ended, job.slot)
        task.start(work())
        self._jobs.append(job)
        return job

    def _ask(self, job: _Job, then: Callable[[StoreFailure | None], None]) -> None:
        runtime, trouble = self._runtime, self._trouble if job.slot.topic == "sick" else "none"
        self._asking.append(job)
        most = (self._most + max(self._most // 2, 1)) * (slots.OVERDRAFT if self._was_silent else 1)
        if len(self._asking) > most or not job.slot.held or not job.valid:
            fail(f"a task uses the store without the right to, beside {len(self._asking) - 1} others", Guarantee.LIMITS)
        if job.failed_ms is not None and runtime.now_ms - job.failed_ms < job.pause_ms:
            fail(f"a task tries again after less than {job.pause_ms} ms", Guarantee.LIMITS)

        def answer() -> None:
            self._asking.remove(job)
            job.failed_ms = None if trouble == "none" else runtime.now_ms
            job.pause_ms = min(2 * job.pause_ms or tasks.FIRST_BACKOFF_MS, tasks.LONGEST_BACKOFF_MS)
            job.pause_ms *= trouble != "none"
            then(None if trouble == "none" else StoreFailure(trouble))

        runtime.after(_TIMEOUT_MS if trouble == "silent" else self._stream.between(1, _ANSWER_MS), answer)
