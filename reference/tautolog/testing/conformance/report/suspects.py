"""Chooses the features that the next example leaves out, because an example ends at its first finding, and would test little else.

A finding does not say which feature has failed, so the examples find that out. The *suspects* of a failure are the features that its
example has used, except those that another failure of its kind did not need, and those with which an example has held. After a
failure, the next example leaves out all suspects. Later ones try half of them again, until only the guilty feature is left.

For example, a broker has a bug in its transactions. The first example uses three features and fails, so the next one
leaves them all out, and can test the other guarantees:

>>> suspects = Suspects(Random(0))
>>> suspects.add({"groups", "transactions", "compaction"}, failure="lost-record")
>>> sorted(suspects.left_out())
['compaction', 'groups', 'transactions']

Later, an example with groups holds, and one without compaction fails in the same way. That leaves one suspect:

>>> suspects.add({"groups"}, failure=None)
>>> suspects.add({"groups", "transactions"}, failure="lost-record")
>>> suspects.left_out()
{'transactions': 'lost-record'}

The choice affects only what is tested, and never a verdict.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from random import Random


class Suspects:
    """Follows the examples of a run."""

    def __init__(self, chance: Random) -> None:
        self._chance = chance
        self._failures: list[tuple[str, frozenset[str]]] = []
        self._held: set[str] = set()
        self._has_just_failed = False

    def add(self, used: AbstractSet[str], failure: str | None) -> None:
        """Note the features that an example has used, and the kind of its failure."""
        self._has_just_failed = failure is not None
        if failure is None:
            self._held |= used
        else:
            self._failures.append((failure, frozenset(used)))

    def left_out(self) -> dict[str, str]:
        """The features for the next example to leave out, each with the kind of failure of which it is suspected."""
        chosen: dict[str, str] = {}
        for (kind, suspects), failures in self._bugs().items():
            names = sorted(suspects)
            # A bug can strike beside an innocent feature. So even a sole suspect is tried again, but less often after each failure.
            is_retried = self._chance.random() < 0.5**failures
            spared = 0 if self._has_just_failed else len(names) // 2 or int(is_retried)
            chosen |= dict.fromkeys(sorted(self._chance.sample(names, len(names) - spared)), kind)
        return chosen

    def _bugs(self) -> dict[tuple[str, frozenset[str]], int]:
        """The kind and the suspects of each bug, and how often it has struck. Failures without a common suspect have two causes."""
        bugs: dict[tuple[str, frozenset[str]], int] = {}
        for kind, used in self._failures:
            suspects = used - self._held or used
            same = next((bug for bug in bugs if bug[0] == kind and bug[1] & suspects), None)
            if same is not None:
                bugs[kind, same[1] & suspects] = bugs.pop(same) + 1
            elif suspects:
                bugs[kind, suspects] = 1
        return bugs
