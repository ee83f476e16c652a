"""Makes the choices of a run. Most defects need two things at once, so it counts pairs as well as single choices."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from random import Random
from typing import Final, TypeAlias

Choices: TypeAlias = dict[str, int]
"""By the path of a field: the index of a usual value, or -1 - the index of an unusual one. The index 0 is left out."""
Choice: TypeAlias = tuple[str, int]
ANYWHERE: Final = "anywhere"
"""A part of each context, with which a choice itself is counted."""


def site_of(path: str) -> str:
    """The choice of a field in any item of any list.

    >>> site_of("topics.1.partitions.0.fetch_offset#0")
    'fetch_offset#0'
    """
    return path.rpartition(".")[2]


def by_site(choices: Mapping[str, int]) -> frozenset[Choice]:
    """The choices without their places in lists."""
    return frozenset((site_of(path), index) for path, index in choices.items())


class Chooser:
    """The counts of one run. The same seed and the same calls give the same choices."""

    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)  # noqa: S311  # not for secrets
        self._counts: Counter[Hashable] = Counter()
        self._avoided: dict[str, list[frozenset[Choice]]] = {}

    def usual(self, site: Hashable, options: int, context: Sequence[Hashable]) -> int:
        """One of two random indexes: the one that was less often drawn together with the rarest part of the context."""
        counts = self._counts
        best = int(self.chance.random() * options)
        rival = int(self.chance.random() * options)
        if rival != best:
            of_best = min(counts.get((site, best, part), 0) for part in context)
            if min(counts.get((site, rival, part), 0) for part in context) < of_best:
                best = rival
        for part in context:
            counts[site, best, part] += 1
        return best

    def rarest(self, options: Sequence[tuple[Hashable, int]], context: Sequence[Hashable]) -> int:
        """The index of the option that was least often drawn in this context, relative to its weight."""
        counts = self._counts

        def score(index: int) -> float:
            option, weight = options[index]
            return (sum(counts.get((option, part), 0) for part in context) + 2 * self.chance.random()) / weight

        best = min(range(len(options)), key=score)
        for part in context:
            counts[options[best][0], part] += 1
        return best

    def is_new(self, option: Hashable) -> bool:
        """Whether `rarest` has chosen an option less than twice in the context `ANYWHERE`."""
        return self._counts.get((option, ANYWHERE), 0) < 2

    def avoid(self, api: str, choices: Iterable[Choice]) -> None:
        """Draw no more requests of this API that have all these choices."""
        avoided = self._avoided.setdefault(api, [])
        if (combination := frozenset(choices)) and combination not in avoided:
            avoided.append(combination)

    def is_avoided(self, api: str, choices: Mapping[str, int]) -> bool:
        """Whether these choices have a combination that was to be avoided."""
        if api not in self._avoided:
            return False
        made = by_site(choices)
        return any(combination <= made for combination in self._avoided[api])
