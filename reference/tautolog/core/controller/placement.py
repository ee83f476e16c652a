"""Chooses the brokers for new partitions. Leaders are spread evenly over the brokers, and replicas over the racks."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, zip_longest
from typing import NamedTuple

from tautolog.core.runtime.ports import Chance
from tautolog.core.runtime.reloading import Part

CHANGES = Part.QUORUM


class Candidate(NamedTuple):
    """A broker that can get replicas. A fenced broker gets them only if there are too few others."""

    node_id: int
    rack: str | None
    fenced: bool


def place(candidates: Sequence[Candidate], partitions: int, factor: int, chance: Chance) -> list[list[int]]:
    """Return the replicas of each partition, starting with the preferred leader.

    There must be at least `factor` candidates.
    """
    active = [candidate for candidate in candidates if not candidate.fenced]
    order = _by_rack(active) + _by_rack([candidate for candidate in candidates if candidate.fenced])
    leaders = len(active) or len(order)
    start, shift = chance.below(leaders), chance.below(max(leaders - 1, 1))
    placed = []
    period = leaders * max(len(order) - 1, 1)  # after so many partitions, the choices repeat
    for number in range(min(partitions, period)):
        first = order[(start + number) % leaders]
        turn = (shift + number // leaders) % max(len(order) - 1, 1)
        others = [node for node in order if node is not first]
        placed.append(_choose(first, others[turn:] + others[:turn], factor))
    return [placed[number % period] for number in range(partitions)]


def _by_rack(candidates: Sequence[Candidate]) -> list[Candidate]:
    """Return the brokers in an order that changes the rack with each broker, if possible."""
    racks: dict[str | None, list[Candidate]] = {}
    for candidate in sorted(candidates):
        racks.setdefault(candidate.rack, []).append(candidate)
    return [candidate for candidate in chain.from_iterable(zip_longest(*racks.values())) if candidate is not None]


def _choose(first: Candidate, others: list[Candidate], factor: int) -> list[int]:
    """Return the first broker, then one broker of each other rack, then others. Fenced brokers come last."""
    chosen = [first]
    racks = {first.rack}
    for candidate in others:
        if len(chosen) < factor and not candidate.fenced and candidate.rack not in racks:
            chosen.append(candidate)
            racks.add(candidate.rack)
    for candidate in sorted(others, key=lambda candidate: candidate.fenced):
        if len(chosen) < factor and candidate not in chosen:
            chosen.append(candidate)
    return [candidate.node_id for candidate in chosen]
