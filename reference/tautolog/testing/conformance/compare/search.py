"""Draws examples, repeats each new difference, and shrinks it.

One thread draws, and other threads play, because an example mostly waits for the target. Their results are taken in
the order of the examples, so that timing does not decide which differences are repeated.

A search for some time learns to avoid the requests that part the states, so its examples depend on when it has found
what. A search with a number of examples learns nothing: the seed and the target's offer decide all its requests.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from functools import partial
from typing import Any, Final

import attrs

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
_MAX_UNREACHED: Final = 3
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
        self.endings: Counter[str] = Counter()
        """The number of examples that each difference has ended early."""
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
        self._due: list[tuple[Played, list[str]]] = []
        """The differences that are to be repeated, each as soon as no other repeat of its name runs."""
        self._results: dict[int, Played] = {}
        """The examples that have ended before an earlier one, by their numbers."""
        self._unreached: Counter[str] = Counter()
        """How often a repeat has ended before the request of each difference."""
        self._learns = True
        self._shrinkers: dict[RepeatedDifference, Shrinker] = {}

    @property
    def not_permitted(self) -> list[str]:
        """The APIs that have lacked a permission, and have never succeeded. That fails no broker, and tests none."""
        return sorted(self._denied - self._served)

    def run(self, seconds: float, on_turn: Callable[[], None], max_examples: int | None = None) -> None:
        """Search for this time or number of examples, finish the repeats, and shrink. Raises `UnusableKafkaError`.

        The shrinking gets half as much time as the examples, but at least 30 seconds.
        `on_turn` is called several times a second, and may raise. The examples then still clean up.
        """
        self._learns = self.comparison.reuses_ids = max_examples is None
        start = time.monotonic()
        drawn = 0
        try:
            while time.monotonic() < start + seconds and drawn != max_examples:
                has_room = len(self.playing) < AT_ONCE and self._repeats < AT_ONCE
                if has_room:
                    self._begin(drawn, self.comparison.draw(self._chooser))
                    drawn += 1
                self._turn(0 if has_room else _TURN_SECONDS, on_turn)
            seconds = min(seconds, time.monotonic() - start)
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
        self._begin_repeats()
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
            return self._learns and finding.seen.difference.parts_states
        return not self._is_known(finding.name)

    def _begin(self, number: int, script: Script) -> None:
        self.playing.append(script)
        self._submit(partial(self._play, script), partial(self._ended, number))

    def _play(self, script: Script) -> Played:
        """Without learning, a race must not end an example, because the next run would find more in its rest."""
        if self._learns:
            return self.comparison.play(script, QUICK, self.findings)
        played = self.comparison.play(script, QUICK)
        if played.parted_by is None:
            return played
        rests = {script.last_barrier_before(played.parted_by.exchange)}
        again = self.comparison.play(script, REPEATS[0]._replace(rests_after=rests))
        return attrs.evolve(again, race=played.parted_by) if again.sent > played.sent else played

    def _ended(self, number: int, played: Played) -> None:
        self.playing = [script for script in self.playing if script is not played.script]
        self._results[number] = played
        while self.counts["examples"] in self._results:
            self._take(self._results.pop(self.counts["examples"]))

    def _take(self, played: Played) -> None:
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
        if not played.is_complete:
            self.counts["ended early"] += 1
        if played.parted_by is not None:
            self.endings[played.parted_by.difference.name] += 1
            self._avoid(played, played.parted_by.difference.name)
        if played.race is not None and not played.race.allowed and played.first(played.race.difference.name) is None:
            self.sightings[played.race.difference.name] += 1
        new = []
        corruptions = {seen.difference.name for seen in played.observations if seen.difference.is_corruption}
        for name in dict.fromkeys(seen.difference.name for seen in played.observations if not seen.allowed):
            self.sightings[name] += 1
            if name in self.findings:
                self.findings[name].examples += 1
            # One that has not returned gets fewer and fewer new chances.
            is_due = self.sightings[name] < 5 or self.sightings[name].bit_count() == 1
            if is_due and name not in corruptions:
                new.append(name)
        self._due.append((played, new))

    def _begin_repeats(self) -> None:
        later = []
        for played, names in self._due:
            new = [name for name in names if self._is_news(played, name)]
            if blocked := [name for name in new if name in self.repeating]:
                later.append((played, blocked))
            if ready := [name for name in new if name not in blocked]:
                self.repeating.update(ready)
                self._repeats += 1
                known = self.findings if self._learns else [name for name in self.findings if played.first(name)]
                repeat = partial(self.comparison.repeat, played, ready, known)
                self._submit(repeat, partial(self._repeated, played, ready))
        self._due = later

    def _is_news(self, played: Played, name: str) -> bool:
        """A difference beside an error is minor, and the same one can still fail the run elsewhere."""
        seen = played.first(name)
        assert seen is not None
        return name not in self.findings or self.findings[name].kind == Kind.MINOR != seen.difference.kind

    def _repeated(self, original: Played, tried: list[str], result: tuple[Played, list[str]]) -> None:
        self._repeats -= 1
        self.repeating.difference_update(tried)
        played, names = result
        for name in names:
            if self._is_news(played, name):
                self.findings[name] = RepeatedDifference(name, played, self.sightings[name])
        others = [name for name in tried if name not in names]
        if names and played.is_out_of_time:  # the waits for these have kept it from reaching the others
            self._due.append((original, others))
        elif not self._learns:  # no further example may show them, and the next run must not find them as new ones
            unreached = [name for name in others if (seen := original.first(name)) and seen.exchange >= played.sent]
            self._unreached.update(unreached)
            self._due.append((original, [name for name in unreached if self._unreached[name] < _MAX_UNREACHED]))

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
        if not self._learns or finding is None or not finding.is_shrunk or seen is None:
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
