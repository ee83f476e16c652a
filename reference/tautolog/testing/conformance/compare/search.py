"""Draws examples for some time, repeats each new difference, and shrinks it.

One thread draws, so a seed gives the same examples until a difference parts the states. Other threads play them,
because an example mostly waits for the target.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from typing import Any, Final

from tautolog.testing.conformance.compare.allowed import Allowed
from tautolog.testing.conformance.compare.comparison import QUICK, REPEATS, BrokerComparison
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.drawing.choices import Chooser, by_site
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.findings import RepeatedDifference
from tautolog.testing.conformance.compare.playing import Played
from tautolog.testing.conformance.compare.requests import Values, errors_of, find
from tautolog.testing.conformance.compare.script import Script
from tautolog.testing.conformance.compare.shrinking import Shrinker
from tautolog.testing.conformance.compare.sides.client import AT_LEADER

AT_ONCE: Final = 10
_SHRINKERS: Final = 3
_MIN_SHRINKING_SECONDS: Final = 30
_TURN_SECONDS: Final = 0.1


class Search:
    """One run. Its attributes are valid at any time, also after an exception."""

    def __init__(
        self, comparison: BrokerComparison, seed: int, is_known: Callable[[str], bool] = lambda _: False
    ) -> None:
        self.comparison = comparison
        self.findings: dict[str, RepeatedDifference] = {}
        self.allowed: Counter[Allowed] = Counter()
        """The number of examples in which each entry was needed."""
        self.sightings: Counter[str] = Counter()
        """The number of examples with each difference, also if it has not returned."""
        self.counts = Counter({"examples": 0, "requests": 0, "ended early": 0})
        self.exercised: set[tuple[str, int]] = set()
        self.playing: list[Script] = []
        """The examples that have begun and not ended."""
        self.phase = "comparing"
        self._is_known = is_known
        self._denied: set[str] = set()
        self._served: set[str] = set()
        self._chooser = Chooser(seed)
        self._pool = ThreadPoolExecutor(2 * AT_ONCE + _SHRINKERS, "tautolog-compare")
        self._tasks: dict[Future[Any], Callable[[Any], None]] = {}
        self.repeating: set[str] = set()
        """The differences whose repeats have not ended."""
        self._repeats = 0
        self._shrinkers: dict[RepeatedDifference, Shrinker] = {}

    @property
    def not_permitted(self) -> list[str]:
        """The APIs that have lacked a permission, and have never succeeded. That fails no broker, and tests none."""
        return sorted(self._denied - self._served)

    def run(self, seconds: float, on_turn: Callable[[], None], max_examples: int | None = None) -> None:
        """Search for this time, finish the repeats, and shrink. Raises `UnusableKafkaError`.

        The shrinking gets half of this time, but at least 30 seconds.
        `on_turn` is called several times a second, and may raise. The examples then still clean up.
        """
        end = time.monotonic() + seconds
        drawn = 0
        try:
            while time.monotonic() < end and drawn != max_examples:
                has_room = len(self.playing) < AT_ONCE and self._repeats < AT_ONCE
                if has_room:
                    self._begin(self.comparison.draw(self._chooser))
                    drawn += 1
                self._turn(0 if has_room else _TURN_SECONDS, on_turn)
            while self.playing or self._repeats:
                self._turn(_TURN_SECONDS, on_turn)
            self.phase = "shrinking"
            end = time.monotonic() + max(_MIN_SHRINKING_SECONDS, seconds / 2)
            self._turn(0, on_turn)
            while self._tasks and time.monotonic() < end:
                self._turn(_TURN_SECONDS, on_turn)
        finally:
            self.comparison.stopping.set()
            self._pool.shutdown()
            self.comparison.stopping.clear()
            for finding, shrinker in self._shrinkers.items():
                finding.played = shrinker.best
            self._note_corruptions()

    def keep_topics(self, on_turn: Callable[[], None]) -> None:
        """Play each new failure once more, and leave its topics and groups for a look. `on_turn` is as for `run`."""
        self.phase = "keeping the topics of the failures"
        failures = [finding for finding in self.findings.values() if finding.kind != Kind.MINOR]
        pool = ThreadPoolExecutor(AT_ONCE, "tautolog-compare")
        tasks = [pool.submit(finding.keep, self.comparison) for finding in failures if not self._is_known(finding.name)]
        try:
            while wait(tasks, _TURN_SECONDS).not_done:
                on_turn()
        finally:
            self.comparison.stopping.set()
            pool.shutdown(cancel_futures=True)
            self.comparison.stopping.clear()
        for task in tasks:
            task.result()

    def _submit(self, task: Callable[[], Any], then: Callable[[Any], None]) -> None:
        self._tasks[self._pool.submit(task)] = then

    def _turn(self, seconds: float, on_turn: Callable[[], None]) -> None:
        on_turn()
        for future in wait(self._tasks, seconds, FIRST_COMPLETED).done:
            self._tasks.pop(future)(future.result())
        self._note_corruptions()
        waiting = [finding for finding in self.findings.values() if self._needs_shrinking(finding)]
        waiting.sort(key=lambda finding: finding.rank if self.phase == "shrinking" else (-finding.examples,))
        for finding in waiting[: _SHRINKERS - len(self._shrinkers)]:
            shrinker = self._shrinkers[finding] = Shrinker(self.comparison, finding.played, finding.name, self.findings)
            self._submit(shrinker.run, partial(self._shrunk, finding))

    def _note_corruptions(self) -> None:
        for name, played in self.comparison.corruptions.copy().items():
            if self._is_news(played, name):
                self.findings[name] = RepeatedDifference(name, played, max(1, self.sightings[name]))

    def _needs_shrinking(self, finding: RepeatedDifference) -> bool:
        """The search learns what to avoid from one that parts the states. The others can wait until its end."""
        if finding.is_shrunk or finding in self._shrinkers or finding.kind == Kind.MINOR:
            return False
        if self.phase == "comparing":
            return finding.seen.difference.parts_states
        return not self._is_known(finding.name)

    def _begin(self, script: Script) -> None:
        self.playing.append(script)
        self._submit(partial(self.comparison.play, script, QUICK, self.findings), self._played)

    def _played(self, played: Played) -> None:
        self.playing = [script for script in self.playing if script is not played.script]
        self.counts.update({"examples": 1, "requests": len(played.responses)})
        sent = played.script.exchanges[: played.sent]
        self.exercised |= {(exchange.request.api, exchange.request.version) for exchange in sent}
        for index, response in played.responses.items():
            request, errors = sent[index].request, errors_of(response)
            if self.comparison.layout.may_deny and any(error.endswith("AUTHORIZATION_FAILED") for error in errors):
                self._denied.add(request.title)
            elif not errors and _has_a_result(request.api, response):
                self._served.add(request.title)
        self.allowed.update({seen.allowed for seen in played.observations if seen.allowed})
        if played.parted_by is not None:
            self.counts["ended early"] += 1
            self._avoid(played, played.parted_by.difference.name)
        new = []
        corruptions = {seen.difference.name for seen in played.observations if seen.difference.is_corruption}
        for name in dict.fromkeys(seen.difference.name for seen in played.observations if not seen.allowed):
            self.sightings[name] += 1
            if name in self.findings:
                self.findings[name].examples += 1
            # One that has not returned gets fewer and fewer new chances.
            is_due = self.sightings[name] < 5 or self.sightings[name].bit_count() == 1
            if is_due and name not in self.repeating | corruptions and self._is_news(played, name):
                new.append(name)
        if new:
            self.repeating.update(new)
            self._repeats += 1
            self._submit(partial(self._repeat, played, new), partial(self._repeated, new))

    def _is_news(self, played: Played, name: str) -> bool:
        """A difference beside an error is minor, and the same one can still fail the run elsewhere."""
        seen = played.first(name)
        assert seen is not None
        return name not in self.findings or self.findings[name].kind == Kind.MINOR != seen.difference.kind

    def _repeat(self, played: Played, names: list[str]) -> tuple[Played, list[str]]:
        for pace in REPEATS:
            if names:
                parts = [played.script.until(seen.exchange) for name in names if (seen := played.first(name))]
                played = self.comparison.play(max(parts, key=lambda part: len(part.steps)), pace, self.findings)
                names = [name for name in names if played.first(name)]
        return played, names

    def _repeated(self, tried: list[str], result: tuple[Played, list[str]]) -> None:
        self._repeats -= 1
        self.repeating.difference_update(tried)
        played, names = result
        for name in names:
            if self._is_news(played, name):
                self.findings[name] = RepeatedDifference(name, played, self.sightings[name])

    def _shrunk(self, finding: RepeatedDifference, _: None) -> None:
        finding.played = self._shrinkers.pop(finding).best
        finding.is_shrunk = True
        for other in self.findings.values():  # the same few requests often show several differences
            is_open = not other.is_shrunk and other not in self._shrinkers and other.kind != Kind.MINOR
            if is_open and finding.shows(other.name):
                other.played = finding.played
                other.is_shrunk = True
        if finding.played.parted_by is not None:
            self._avoid(finding.played, finding.played.parted_by.difference.name)

    def _avoid(self, played: Played, name: str) -> None:
        """Stop drawing what has parted the states here. The shrunk run says which choices of the step matter."""
        finding = self.findings.get(name)
        seen = played.first(name)
        if finding is None or not finding.is_shrunk or seen is None:
            return
        number = played.script.exchanges[seen.exchange].step
        step = played.script.steps[number]
        shrunk = finding.played.script.steps[finding.played.script.exchanges[finding.seen.exchange].step]
        assert isinstance(step, DrawnStep)
        assert isinstance(shrunk, DrawnStep)
        sites = {site for site, _ in by_site(shrunk.choices or {})}
        choices = {choice for choice in by_site(step.choices or {}) if choice[0] in sites}
        if choices or step.client != "founder":
            self._chooser.avoid(step.api, choices or played.script.situations[number].items())


def _has_a_result(api: str, response: Values) -> bool:
    """A request that names nothing needs no permission, and its response has no item with an error code."""
    has_items = bool(list(find(list(response.values()), "error_code")))
    return has_items or ("error_code" in response and api not in AT_LEADER)
