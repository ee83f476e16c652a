"""Runs the seeds of `assert_survives`: a load, one fault after the other, and the check between them.

The load follows the results. It keeps a few records waiting, so a fast program is busy when a fault strikes, and a slow one gets no
backlog. A seed kills the program at each moment that it has, so a bug in one of these windows does not depend on the seed.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tautolog.testing.application.check import Unfinished
from tautolog.testing.application.comparison import id_of, ids_of
from tautolog.testing.application.load import Load
from tautolog.testing.application.real import POLL_S, SETTLE_S, Watcher
from tautolog.testing.last_read import Record

MOST_AT_ONCE: Final = 24
"""The most records between two looks, unless the topic has more partitions."""
MOMENT_S: Final = 7.0
"""How long a fault waits for its moment while the program makes progress, unless the timeout is longer. Most clients commit every 5 s."""
COMMITS: Final = frozenset({"before_commit", "after_commit"})
FAILURES: Final = 5
"""After so many ends in a row that no fault has caused, waiting for a program makes no sense."""


class Planned(NamedTuple):
    """A fault of a seed. `share` is from 0 to 1; it chooses the time after a fetch, and the instance for a rebalance."""

    fault: str
    moment: str
    share: float


def plan(seed: int, faults: Sequence[str], moments: Sequence[str]) -> list[Planned]:
    """Return the faults of a seed: the first kind at each moment, and each other kind in the work and at one more moment.

    The first kind strikes the work three times, because the windows inside of a handler are not visible in the protocol.

    >>> [one[:2] for one in plan(1, ["kill", "pause"], ["after_commit"])]
    [('pause', 'after_commit'), ('kill', 'after_commit')]
    """
    chance = random.Random(seed)  # noqa: S311  # no secret
    work = [moment for moment in moments if moment == "after_fetch"]
    others = [moment for moment in moments if moment != "after_fetch"]
    pairs = [(faults[0], moment) for moment in others + 3 * work]
    for fault in faults[1:]:
        pairs += [(fault, moment) for moment in work + chance.sample(others, min(1, len(others)))]
    chance.shuffle(pairs)
    return [Planned(*pair, chance.random()) for pair in pairs]


def require_working(state: dict[str, Any]) -> None:
    """Raise `Unfinished` if the program ends again and again."""
    __tracebackhide__ = True
    if state["failures"] >= FAILURES and not state["striking"]:
        raise Unfinished(f"the program has ended {FAILURES} times in a row without a fault: its output may say why")


class Survival:
    """The seeds of one program. `control` sends a command for this program to the supervisor."""

    def __init__(self, control: Callable[..., Any], watcher: Watcher, load: Load, timeout_s: float) -> None:
        self.struck: Counter[tuple[str, str]] = Counter()
        """How often each fault has struck at each moment."""
        self.records = 0
        self._control = control
        self._watcher = watcher
        self._check = watcher.check
        self._load = load
        self._timeout_s = timeout_s
        self._sent: list[Record] = []
        self._compared = 0
        """How many of them the last comparison had. While the results cannot be read, no more are sent."""
        self._state: dict[str, Any] = {}
        self._moment_s = max(MOMENT_S, timeout_s)
        self._missed: set[str] = set()
        """The moments for which a fault has waited in vain. No other fault waits for them."""

    def begin(self, partitions: int, earlier: Callable[[], list[Record]]) -> None:
        """Wait until the program reads the topic, since a new group may begin at its end. Note which ids are from earlier."""
        __tracebackhide__ = True
        check, deadline = self._check, time.monotonic() + self._timeout_s
        self._refresh()
        while len(reads := self._starts()) < partitions:
            if time.monotonic() > deadline:
                what = f"only {len(reads)} of the {partitions} partitions of" if reads else "nothing from"
                raise Unfinished(
                    f"the program has fetched {what} {check.topic} in {self._timeout_s:g} s. {self._advice()}"
                )
            time.sleep(POLL_S)
            self._refresh()
        check.ignored |= {name for record in earlier() if (name := id_of(record, check.how)) is not None}
        check.ignored |= set(ids_of(self._first_results(), check.how))

    def _advice(self) -> str:
        if self._state["failures"]:
            return "It has ended by itself: its output may say why."
        if others := sorted({topic for topic, *_ in self._state["reads"]} - {self._check.topic}):
            return f"It reads {', '.join(others)}."
        if "in_rebalance" in self._state["seen"]:
            return "It has joined a group. Does it subscribe to a topic with exactly this name?"
        return "Does it use the address in KAFKA_BOOTSTRAP_SERVERS, without TLS?"

    def _starts(self) -> dict[int, int]:
        """Where the present reader of each partition has begun."""
        return {number: offset for topic, number, offset in self._state["reads"] if topic == self._check.topic}

    def _first_results(self) -> Any:
        """A program may create its table with the first result, so an error that lasts means that there are none."""
        __tracebackhide__ = True
        deadline = time.monotonic() + SETTLE_S
        while time.monotonic() < deadline:
            try:
                return self._watcher.results()
            except FileNotFoundError:
                break
            except Exception as error:  # noqa: BLE001  # the check raises it, now or after the timeout
                self._check.failed_to_read(time.monotonic(), error)
                time.sleep(POLL_S)
        return []

    def run(self, seed: int, faults: Sequence[str], moments: Sequence[str]) -> None:
        """Run one seed, or raise `NotProcessed`."""
        __tracebackhide__ = True
        self._check.excuse(time.monotonic())
        self._until_progress()
        before = self.struck.total()
        try:
            for planned in plan(seed, faults, [moment for moment in moments if self._may_come(moment)]):
                if self._may_come(planned.moment) and self._strike(planned):
                    self.struck[planned[:2]] += 1
                    self._until_progress()
        finally:
            self._control("arm")
        if self.struck.total() == before:
            raise Unfinished(f"no fault has struck, because the program had none of the moments {', '.join(moments)}")
        self._send(self._load.round)  # a later record of each key shows a loss at once
        while not self._look():
            self._watcher.wait()
        self._check.ignored |= self._check.comparison.records.keys()
        self._sent = []

    def _may_come(self, moment: str) -> bool:
        """A member of a group may commit only every few seconds. The other moments have come with the first results, or never will."""
        seen = self._state["seen"]
        return moment not in self._missed and (moment in seen or (moment in COMMITS and "in_rebalance" in seen))

    def warnings(self) -> list[str]:
        """Say in which ways the seeds that have passed prove less than the user expects."""
        found = []
        if missed := sorted(self._missed - {moment for _, moment in self.struck}):
            found.append(
                f"{', '.join(missed)} did not come within {self._moment_s:g} s, so no fault has struck there. If that is rare "
                "in this program, choose a longer timeout. If it never happens, choose the other moments."
            )
        if unused := self._state["unused"]:
            found.append(
                f"{unused} of the instances never had a connection to Kafka beside the others. "
                "Do the instances need the same port or file?"
            )
        return found

    def _strike(self, planned: Planned) -> bool:
        """Keep the program busy until the fault has struck and has ended. Return False if its moment did not come."""
        __tracebackhide__ = True
        struck, deadline = self._state["struck"], time.monotonic() + self._moment_s
        processed = self._check.comparison.processed
        self._control("arm", planned.fault, planned.moment, self._check.topic, planned.share)
        while self._refresh()["struck"] == struck:
            if self._state["striking"]:  # a paused program may hold the lock of its results
                deadline = time.monotonic() + self._moment_s
                time.sleep(POLL_S)
                self._check.excuse(time.monotonic())
            elif time.monotonic() > deadline and self._check.comparison.processed > processed + self._load.round:
                self._control("arm")
                if not self._refresh()["striking"] and self._state["struck"] == struck:
                    self._missed |= COMMITS if planned.moment in COMMITS else {planned.moment}
                    return False
            else:
                self._work()
        self._check.excuse(time.monotonic())
        return True

    def _until_progress(self) -> None:
        """Wait for the result of a new record. It is sent in any case, because all records that wait may be lost."""
        __tracebackhide__ = True
        first = len(self._sent)
        self._send(self._load.round)
        while all(id_of(one, self._check.how) not in self._check.comparison.counts for one in self._sent[first:]):
            self._work()
        self._refresh()

    def _work(self) -> None:
        __tracebackhide__ = True
        before = self._check.comparison.processed
        self._look()
        found, starts = self._check.comparison, self._starts()
        missing = (found.records[name][-1] for name in found.missing)
        waiting = sum(one.offset >= starts[one.partition] and not found.later_of_partition(one) for one in missing)
        wanted = max(self._load.round, min(3 * (found.processed - before), MOST_AT_ONCE))
        if waiting < wanted and len(self._sent) == self._compared:
            self._send(wanted - waiting)
        self._watcher.wait()

    def _look(self) -> bool:
        __tracebackhide__ = True
        self._refresh()
        return self._watcher.look(self._hand_over)

    def _hand_over(self) -> list[Record]:
        self._compared = len(self._sent)
        return self._sent

    def _refresh(self) -> dict[str, Any]:
        __tracebackhide__ = True
        self._state = self._control("state")
        require_working(self._state)
        return self._state

    def _send(self, number: int) -> list[Record]:
        __tracebackhide__ = True
        sent = self._load.send(number, self._check)
        self._sent += sent
        self.records += number
        return sent
