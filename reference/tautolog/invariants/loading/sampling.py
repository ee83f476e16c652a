"""Chooses what to load next, so that the checks take a small and repeatable share of a run."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import Final, NamedTuple

UNCHANGED_LOOKS: Final = 30
"""An unchanged state is loaded again after so many looks, because a write that is missing leaves no trace in the log."""


class Candidate(NamedTuple):
    """Something to check. `check` returns its cost, in about microseconds.

    `version` changes with the state. `shape` changes only with rare events, such as a truncation, and then the candidate goes first.
    """

    name: Hashable
    version: object
    shape: object
    check: Callable[[], int]


class Sampler:
    """Spends `cost_per_look` on average. It counts work and reads no clock, so the same run gets the same checks."""

    def __init__(self, cost_per_look: int) -> None:
        self._cost_per_look = cost_per_look
        self._credit = self._looks = 0
        self._last: dict[Hashable, tuple[int, object, object]] = {}

    def look(self, candidates: Iterable[Candidate]) -> None:
        """Check the candidate that has waited longest. `candidates` is not read while earlier checks have used up the credit."""
        self._looks += 1
        self._credit = min(self._credit + self._cost_per_look, 10 * self._cost_per_look)
        if self._credit <= 0:
            return
        chosen, longest = None, 0
        for candidate in candidates:
            look, version, shape = self._last.get(candidate.name, (0, None, candidate.shape))
            waited = self._looks - look
            if shape != candidate.shape:
                waited *= 8
            elif version == candidate.version:
                waited = (waited - UNCHANGED_LOOKS) // 8
            if waited > longest:
                chosen, longest = candidate, waited
        if chosen is None:
            self._credit -= 3 * self._cost_per_look  # the search has a cost, too
            return
        self._last[chosen.name] = self._looks, chosen.version, chosen.shape
        self._credit -= chosen.check()
