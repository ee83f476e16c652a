"""Makes an example as small as possible while it still shows its difference: fewer steps, and then plainer ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeVar

from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.drawing.choices import Choices
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.playing import Observation, Pace, Played
from tautolog.testing.conformance.compare.requests import Request, errors_of, is_read, role_of

_Item = TypeVar("_Item")
_PACE: Final = Pace(pause=0.002, retries=0.5, response=1.5)
_MAX_TRIES: Final = 150


def remove_parts(items: Sequence[_Item], works: Callable[[list[_Item]], bool]) -> list[_Item]:
    """Leave out all items, then halves, and so on down to single ones, as long as the rest `works`.

    >>> remove_parts(range(9), lambda rest: {2, 7} <= set(rest))
    [2, 7]
    """
    kept = list(items)
    size = len(kept)
    while size:
        for end in range(len(kept), 0, -size):
            if works(rest := kept[: max(0, end - size)] + kept[end:]):
                kept = rest
        size = min(size // 2, len(kept))
    return kept


class Shrinker:
    """`best` is the smallest run so far that shows the difference with this `name`."""

    def __init__(self, comparison: BrokerComparison, played: Played, name: str, known: Iterable[str]) -> None:
        self.best = played
        self._comparison = comparison
        self._name = name
        self._others = set(known) - {name}
        self._tries = 0

    @property
    def _seen(self) -> Observation:
        seen = self.best.first(self._name)
        assert seen is not None
        return seen

    @property
    def _steps(self) -> list[DrawnStep | Request]:
        return self.best.script.until(self._seen.exchange).steps

    def run(self) -> None:
        """Shrink until nothing more can go, or until the comparison stops."""
        original = self.best
        self._shrink()
        may_be_a_race = self.best is not original and not self._seen.difference.is_corruption
        if may_be_a_race and not self._comparison.stopping.is_set():
            # At the quick pace of the tries, a race can look like the difference.
            _, returned = self._comparison.confirm(self.best, [self._name], self._others)
            if not returned and not self._comparison.stopping.is_set():
                self.best = original

    def _shrink(self) -> None:
        steps = self._steps
        changes = [step for step in steps[:-1] if not is_read(step.api) or role_of(step.client) == "session"]
        self._try([*changes, steps[-1]])
        self._try([*map(_plain, self._steps[:-1]), self._steps[-1]])
        for client in dict.fromkeys(step.client for step in self._steps[1:-1]):
            steps = self._steps
            self._try([step for step in steps[:-1] if step.client != client] + steps[-1:])
        self._remove_steps()
        before = self._steps
        self._remove_choices()
        if self._steps != before:
            self._remove_steps()
        remove_parts(list(self.best.script.traits.items()), lambda traits: self._try(self._steps, dict(traits)))

    def _remove_steps(self) -> None:
        first, *others = self._steps
        if others:
            kept = remove_parts(others[:-1], lambda rest: self._try([first, *rest, others[-1]]))
            self._try([*kept, others[-1]])

    def _remove_choices(self) -> None:
        steps = self._steps
        choices = [
            (number, path, index)
            for number, step in enumerate(steps)
            if isinstance(step, DrawnStep)
            for path, index in (step.choices or {}).items()
        ]

        def works(kept: list[tuple[int, str, int]]) -> bool:
            plain = list(map(_plain, steps))
            for number, path, index in kept:
                plain[number].choices[path] = index  # type: ignore[union-attr,index]  # only a drawn step has choices
            return self._try(plain)

        remove_parts(choices, works)

    def _try(self, steps: list[DrawnStep | Request], traits: Choices | None = None) -> bool:
        traits = self.best.script.traits if traits is None else traits
        if steps == self._steps and traits == self.best.script.traits:
            return True
        if self._tries >= _MAX_TRIES or self._comparison.stopping.is_set():
            return False
        self._tries += 1
        script = self._comparison.rehearse(steps, traits)
        wanted = self._seen.difference
        error = wanted.expected if wanted.kind in {Kind.ACCEPTED, Kind.OTHER_ERROR} and wanted.path else "NONE"
        candidates = [exchange.expected for exchange in script.exchanges if exchange.request.api == wanted.request.api]
        if not any(error == "NONE" or error in errors_of(expected) for expected in candidates):
            return False  # the target need not be asked
        played = self._comparison.play(script, _PACE, self._others)
        seen = played.first(self._name)
        if seen is None or (seen.difference.kind == Kind.MINOR and wanted.kind != Kind.MINOR):
            return False
        if wanted.is_corruption and not seen.difference.is_corruption:
            return False
        self.best = played
        return True


def _plain(step: DrawnStep | Request) -> DrawnStep | Request:
    return step._replace(choices={}) if isinstance(step, DrawnStep) else step
