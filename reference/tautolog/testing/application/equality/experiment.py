"""Chooses the runs with faults of the comparison, and shrinks a difference. The `rules` give the verdict on each run.

By default, a run gets 37 records or 45 requests. It needs at least 10 requests, because the first opens the
connections, and the last 8 follow a restart.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import Final

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import ERRORS
from tautolog.testing.application.check import Interrupted, NotProcessed
from tautolog.testing.application.equality.finding import Found
from tautolog.testing.application.equality.items import Item
from tautolog.testing.application.equality.rules import EqualityCheck, halves
from tautolog.testing.application.equality.task import CHUNK, RESERVE, TIMER_S, Task
from tautolog.testing.application.real import Deadline
from tautolog.testing.application.repeats import Repeats
from tautolog.testing.application.schedule import possible, runs_of

SIZE: Final = 37
"""The default number of records, which is enough for the faults of a run. The number is prime, so that a program which
waits for full batches is noticed at once."""
MIN_REQUESTS: Final = RESERVE + 2
BUSY_TRIES: Final = 3
MOST_BUSY: Final = 3000
"""The most records that keep a program busy until its timer commits."""
SHRINK_S: Final = 25.0
"""The time limit of the search for a smaller difference."""


class Experiment:
    """The seeds of one program. `size` is the number of records in a run, if the user has chosen it.

    Each of the `outages`, with the pairs among them, has a run of its own, at the end of the first seed. So has each of
    the `repeats`, and the `last_outage`, which is asked after all other runs of that seed.
    """

    def __init__(
        self,
        check: EqualityCheck,
        size: int | None,
        deadline: Deadline,
        outages: Sequence[Fault] = (),
        repeats: Repeats | None = None,
        last_outage: Callable[[], Sequence[Fault]] = tuple,
    ) -> None:
        self.check = check
        self.coverage = check.coverage
        self._baseline, self._source, self._deadline = check.baseline, check.source, deadline
        self._size = size or check.source.size or SIZE + RESERVE * (not check.source.topics)
        self._outages, self._repeats = outages, repeats or Repeats()
        self._last_outage = last_outage
        self._seeds = 0

    def begin(self, places: Collection[str]) -> None:
        """Make the first runs without faults."""
        __tracebackhide__ = True
        self.check.begin(places, self._size)

    def run(self, seed: int, kinds: Sequence[str], moments: Sequence[str]) -> None:
        """Run one seed, or raise `NotProcessed`."""
        __tracebackhide__ = True
        if not self._source.topics and len(self.check.items) < MIN_REQUESTS:
            raise Interrupted(
                f"no fault was injected, because --records {len(self.check.items)} leaves no request for a fault: the "
                f"first one opens the connections, and the last {RESERVE} follow the restart. "
                f"Give at least {MIN_REQUESTS}, or leave that option out."
            )
        planned = runs_of(seed, kinds, moments, self._baseline.state, is_first=not self._seeds)
        outages = [] if self._seeds else possible(self._outages, self._baseline.state)
        runs = [*self._tasks(planned), *(Task("", self.check.items, [outage]) for outage in outages)]
        self._seeds += 1
        before, number = len(self.coverage.faults), 0
        lacks_last_outage = bool(outages)
        while runs:
            number += 1
            task = runs.pop(0)._replace(name=f"seed {seed}, run {number}", checks_invariants=True)
            found = self.check.compare(task)
            struck, left = found.outcome.struck, found.outcome.left
            self.coverage.records += len(task.items)
            self.coverage.faults += struck
            if left == list(task.faults) and not struck:
                self.coverage.miss(left.pop(0), "in a whole run")
            if left:
                runs.append(task._replace(faults=left))
            runs[:0] = self._decide(found)
            if repeat := self._repeats.take():
                runs.insert(0, Task("", self.check.items, [repeat]))
            if lacks_last_outage and not runs:
                lacks_last_outage = False
                runs = [Task("", self.check.items, [outage]) for outage in self._last_outage()]
        self.coverage.require_no_doubts()
        self.coverage.require_faults(before, kinds, moments)

    def _decide(self, found: Found) -> list[Task]:
        """Raise a violation, or return the runs that are needed to decide."""
        __tracebackhide__ = True
        decision = self.check.decide(found)
        if not isinstance(decision, Found):
            if self._seeds == 1 and self.check.may_hide_a_loss(found):
                return [found.task._replace(faults=[fault]) for fault in dict.fromkeys(found.outcome.struck)]
            return decision
        if any(fault.lasts_s or fault.is_pair for fault in found.outcome.struck):
            raise self.check.failure(decision, decision)  # each smaller run would need the whole outage
        self._deadline.say(
            f"violated: the results differ in {found.task.name}\n{decision.difference.words()}\n"
            f"Looking for a smaller example, for at most {SHRINK_S:g} s."
        )
        with self._deadline.at_most(SHRINK_S):
            example = self._shrunk(decision)
        raise self.check.failure(example, decision)

    def _tasks(self, runs: list[list[Fault]]) -> Iterator[Task]:
        """A commit by a timer must find the program in a handler, so that fault has a run with a long backlog.

        It is injected several times, because the timer can fire in the last instant of a handler. A kill after an error stays
        in the run of that error, because it is meant for the failed record.
        """
        baseline = self._baseline
        for faults in runs:
            may_split = baseline.has_timer and faults[0].kind not in ERRORS
            busy = [fault for fault in faults if may_split and fault[:2] == ("kill", "after_commit")]
            if others := [fault for fault in faults if fault not in busy]:
                yield Task("", self.check.items, others, explores=not self._seeds)
            if busy:
                size = min(MOST_BUSY, round(BUSY_TRIES * TIMER_S / max(baseline.work_s, 0.001)))
                items = self._source.first(max(size, len(self.check.items)))
                yield Task("", items, busy * BUSY_TRIES, chunk=max(CHUNK, -(-len(items) // BUSY_TRIES)))

    def _shrunk(self, found: Found) -> Found:
        """Find one fault and few records that differ too. A program runs in real time, so this may stop before."""
        is_smaller = True
        while is_smaller:
            is_smaller = False
            for items, faults in self._smaller(found):
                if self._deadline.is_over:
                    return found
                with suppress(NotProcessed):  # what is already found counts
                    task = found.task._replace(
                        name="a smaller run", items=items, faults=faults, checks_invariants=False
                    )
                    if smaller := self.check.smaller_example(found, task):
                        found, is_smaller = smaller, len(items) == len(found.task.items)
                        break
        return found

    def _smaller(self, found: Found) -> Iterator[tuple[Sequence[Item], Sequence[Fault]]]:
        items, faults = found.task.items, found.outcome.struck
        sizes = (2, 6) if self._source.topics else (MIN_REQUESTS,)
        can_be_few = not self._baseline.batch and found.task.chunk == CHUNK
        few = [items[:size] for size in sizes if can_be_few and size < len(items)]
        if len(faults) > 1:
            likely = [found.outcome.fed[one.number] for one in found.suspects() if one.number in found.outcome.fed]
            yield from ((some, [one]) for one in likely[:1] if one in faults for some in [*few[:1], items])
            yield from ((items, half) for half in halves(faults))
        else:
            yield from ((some, faults) for some in few)
