"""Finds the settings of a new topic that a broker's policy refuses, as hosted services do with a short `segment.ms`.

The text of a refusal has no format, so the search asks the broker: it leaves out more and more settings until a creation succeeds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations
from typing import Final

from tautolog.testing.stateful.clients.refusals import Refusals
from tautolog.testing.stateful.results import CallResult

REPLICAS: Final = "replication.factor"
"""The replication factor is one of the settings. Without it, the brokers choose their default."""
_MOST_TRIED_TOGETHER: Final = 3
"""This limits the search to about a hundred requests."""
_SAFE_ASSUMPTIONS: Final = {"cleanup.policy": "compact,delete", "retention.ms": "0", "delete.retention.ms": "0"}
_OF_RETENTION: Final = (*_SAFE_ASSUMPTIONS, "retention.bytes")


class TopicPolicy:
    """Remembers the refused settings, so that the next topic needs no search."""

    def __init__(self, refusals: Refusals, *, is_real: bool) -> None:
        self._refusals = refusals
        # The limits of simulated brokers are known, so there an invalid value is a mistake of the test.
        self._errors = {"POLICY_VIOLATION", *("INVALID_CONFIG", "INVALID_REPLICATION_FACTOR") * is_real}
        self._refused: set[tuple[str, str]] = set()

    def refuses(self, result: CallResult) -> bool:
        """Whether a change of a topic has failed because of its settings."""
        return result.error in self._errors

    def create(
        self,
        settings: Mapping[str, str],
        optional: Sequence[str],
        attempt: Callable[[dict[str, str]], CallResult],
        quote: Callable[[], str],
    ) -> tuple[CallResult, list[str]]:
        """Return the result of the creation, and the `optional` settings that it has left out. `quote` gives the last error."""
        known = [name for name in optional if (name, settings[name]) in self._refused]
        reasons = []
        for more in _subsets([name for name in optional if name not in known]):
            left_out = [*known, *more]
            result = attempt({name: value for name, value in settings.items() if name not in left_out})
            if not self.refuses(result):
                break
            reasons.append((more, quote()))
        if self.refuses(result):
            self._refusals.skip("create topics", quote())
        if result.status == "refused":
            return result, []
        for name in more:
            self._refused.add((name, settings[name]))
            # The best evidence is the attempt that has differed only in this setting.
            reason = next((text for tried, text in reasons if {*tried, name} == {*more}), reasons[0][1])
            self._refusals.skip(f"topic config {name}", reason)
        return result, left_out

    def defaults(self, left_out: Sequence[str], reported: Mapping[str, str]) -> dict[str, str]:
        """The values of the left-out configs that can remove records. If the broker has `reported` none, the worst is assumed."""
        values = {}
        for name in filter(_OF_RETENTION.__contains__, left_out):
            values[name] = reported.get(name, _SAFE_ASSUMPTIONS.get(name, "0"))
            if name not in reported:
                self._refusals.skip(
                    "lost records", f"the brokers do not say their default of {name}, so a loss may pass for its effect"
                )
        return values


def _subsets(names: Sequence[str]) -> Iterator[tuple[str, ...]]:
    for size in range(min(len(names), _MOST_TRIED_TOGETHER + 1)):
        yield from combinations(names, size)
    yield tuple(names)
