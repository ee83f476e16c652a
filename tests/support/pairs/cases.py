"""Draws the combinations. The simulator gets all pairs that it can run, and real processes get the others."""

from __future__ import annotations

import itertools
import os
import random
from functools import cache
from typing import NamedTuple

SEED = int(os.environ.get("TAUTOLOG_PAIRS_SEED", "1"))
"""Another seed draws other combinations, other orders and another moment for the kill."""
CANDIDATES = 200


class Case(NamedTuple):
    """One combination."""

    guarantee: str = "at-least-once"
    store: str = "sqlite"
    plain: bool = False
    batches: bool = False
    ids: bool = False
    types: bool = False
    delay: bool = False
    expiry: bool = False
    sending: bool = False
    processes: bool = False
    routes: bool = False
    redrive: bool = False
    second_group: bool = False
    quotas: bool = False

    def __str__(self):
        return "+".join([self.guarantee, self.store, *(name for name, one in self._asdict().items() if one is True)])

    def pairs(self):
        """Each two of its choices. A feature that is off is a choice, too."""
        return set(itertools.combinations(zip(self._fields, self, strict=True), 2))


CHOICES = dict.fromkeys(Case._fields, (False, True)) | {
    "guarantee": ("at-least-once", "lease", "inbox", "transactional"),
    "store": ("memory", "sqlite", "postgresql", "redis"),
}
IN_SIMULATOR = CHOICES | {"store": ("memory", "redis"), "plain": (False,), "processes": (False,)}
"""It has no threads and no subprocesses."""
REFUSED = {
    (("guarantee", "inbox"), ("store", "memory")): "needs a store that can commit",
    (("guarantee", "inbox"), ("processes", True)): "cannot move to another process",
    (("guarantee", "transactional"), ("ids", True)): "remove id=",
    (("plain", False), ("processes", True)): "needs a plain handler",
}
"""The pairs that cannot work, and a part of the error for each."""


def pairs_of(choices):
    """All pairs of these choices."""
    values = [[(name, one) for one in its] for name, its in choices.items()]
    return {pair for two in itertools.combinations(values, 2) for pair in itertools.product(*two)}


def _cover(choose, choices, wanted):
    """Add the best of many random cases until each wanted pair occurs. Among equals, more features are better."""
    cases, left = [], wanted - REFUSED.keys()
    while left:
        drawn = [Case(*map(choose.choice, choices.values())) for _ in range(CANDIDATES)]
        gains = {one: len(pairs & left) for one in drawn if (pairs := one.pairs()).isdisjoint(REFUSED)}
        best = max(gains, key=lambda one, gains=gains: (gains[one], one.count(True)))
        if gains[best]:
            cases.append(best)
            left -= best.pairs()
    return cases


@cache
def draw():
    """The cases for the simulator, and those for real processes."""
    choose, simulated = random.Random(SEED), pairs_of(IN_SIMULATOR)
    return _cover(choose, IN_SIMULATOR, simulated), _cover(choose, CHOICES, pairs_of(CHOICES) - simulated)
