"""Plays the saved requests of a difference again, and leaves out those that it does not need."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Final

from tautolog.testing.conformance.compare.comparison import REPEATS, BrokerComparison
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.findings import RepeatedDifference
from tautolog.testing.conformance.compare.playing import Played
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.shrinking import Shrinker
from tautolog.testing.stateful.brokers.unusable import MissingApiError

_TURN_SECONDS: Final = 0.1


class DifferenceReplay:
    """Its attributes are valid at any time. Raises `UnusableKafkaError`."""

    def __init__(self, comparison: BrokerComparison, name: str, requests: Sequence[Request]) -> None:
        for request in requests:
            if request.version not in comparison.offer.versions.get(request.api, ()):
                raise MissingApiError(
                    f"the saved requests need {request.title} v{request.version}, which this Kafka lacks"
                )
        self.finding: RepeatedDifference | None = None
        self.tries = self.returned = 0
        self.others: Counter[str] = Counter()
        """The failing differences of the tries in which the saved one has not returned."""
        self._comparison = comparison
        self._name = name
        self._script = comparison.rehearse(requests)

    def run(self, tries: int, seconds: float, on_turn: Callable[[], None], *, keep: bool = False) -> None:
        """Try so many times, and shrink for `seconds`. `on_turn` is as for `Search.run`."""
        self._supervise(lambda: self._try(tries), float("inf"), on_turn)
        if self.finding is not None and seconds:
            shrinker = Shrinker(self._comparison, self.finding.played, self._name, {self._name})
            self._supervise(shrinker.run, seconds, on_turn)
            self.finding = RepeatedDifference(self._name, shrinker.best, is_shrunk=True)
        if self.finding is not None and keep:
            self.finding.keep(self._comparison)

    def _try(self, tries: int) -> None:
        for _ in range(tries):
            played = self._comparison.play(self._script, REPEATS[0])
            runs = self._confirmed(played)
            if self._comparison.stopping.is_set():
                return
            self.tries += 1
            if self._name in runs:
                self.returned += 1
                self.finding = RepeatedDifference(self._name, runs[self._name])
            elif runs:
                self.others[next(iter(runs))] += 1

    def _confirmed(self, played: Played) -> dict[str, Played]:
        """The saved difference and the failing ones, as far as the search would count them, each with its run."""
        unlisted = [seen.difference for seen in played.observations if not seen.allowed]
        counting = [other for other in unlisted if other.kind != Kind.MINOR or other.name == self._name]
        runs = {difference.name: played for difference in counting if difference.is_corruption}
        if self._name not in runs:
            suspects = dict.fromkeys(difference.name for difference in counting if difference.name not in runs)
            again, returned = self._comparison.confirm(played, suspects)
            runs |= dict.fromkeys(returned, again)
        return runs

    def _supervise(self, task: Callable[[], None], seconds: float, on_turn: Callable[[], None]) -> None:
        end = time.monotonic() + seconds
        with ThreadPoolExecutor(1, "tautolog-compare") as pool:
            future = pool.submit(task)
            try:
                while not wait([future], _TURN_SECONDS).done and time.monotonic() < end:
                    on_turn()
            finally:
                self._comparison.stopping.set()
        self._comparison.stopping.clear()
        future.result()
