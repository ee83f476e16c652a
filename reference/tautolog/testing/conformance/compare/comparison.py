"""Joins the two phases for one target. Several threads may use one `BrokerComparison`."""

from __future__ import annotations

import threading
from collections.abc import Collection, Container, Iterable, Mapping
from contextlib import suppress
from typing import Final

from tautolog.testing.conformance.compare import script as scripts
from tautolog.testing.conformance.compare.cleaning import Cleaning
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.compare.drawing.choices import Choices, Chooser
from tautolog.testing.conformance.compare.drawing.draw import DrawnStep
from tautolog.testing.conformance.compare.drawing.themes import APIS
from tautolog.testing.conformance.compare.playing import Pace, Played, Player
from tautolog.testing.conformance.compare.requests import Request
from tautolog.testing.conformance.compare.script import Script
from tautolog.testing.conformance.compare.sides.brokers import Side
from tautolog.testing.conformance.compare.sides.client import Client
from tautolog.testing.conformance.compare.sides.offer import discover, require_life
from tautolog.testing.stateful.brokers.unusable import UnusableKafkaError

QUICK: Final = Pace(pause=0, retries=1.5, response=5)
REPEATS: Final = (Pace(pause=0.01, retries=3, response=5), Pace(pause=0.04, retries=15, response=10))
"""A difference counts only if it returns at each of these paces, so that a race with the test is none.

The last one also rests after the last asynchronous change before the difference. Corruption needs no repeat.
"""


class BrokerComparison:
    """Asks the target what it offers. `max_versions` is that of `ExternalKafka`. Raises `UnusableKafkaError`."""

    def __init__(self, brokers: Side, max_versions: Mapping[str, int | None] | None = None) -> None:
        self._brokers = brokers
        self.offer, self.layout = discover(brokers, APIS, max_versions or {})
        self.stopping = threading.Event()
        """If it is set, each example ends at once, and still cleans up."""
        self.left: list[str] = []
        """The topics and groups that were not deleted. `PREFIX*` stands for all of one example."""
        self.corruptions: dict[str, Played] = {}
        """The first run with each difference that shows corruption, also if it was a repeat or a try of a shrinker."""
        self.reuses_ids = True
        """Whether an example may get the transactional ids of one that has ended. Timing decides which one that is."""
        self._used_ids: list[str] = []
        """The prefixes of transactional ids that no example has now. A broker keeps such an id for a week."""

    def draw(self, chooser: Chooser) -> Script:
        """A new example, with the reference's responses."""
        return scripts.draw(self.offer, chooser)

    def rehearse(self, steps: Iterable[DrawnStep | Request], traits: Choices | None = None) -> Script:
        """The example with these steps, with the reference's responses."""
        return scripts.rehearse(self.offer, steps, traits)

    def play(self, script: Script, pace: Pace = QUICK, known: Container[str] = (), *, keep: bool = False) -> Played:
        """Play a script on the target under new names, and delete them unless `keep`. Raises `UnusableKafkaError`."""
        requests = script.requests()
        has_used_ids = any(request.api == "init_producer_id" and request.purpose == "setup" for request in requests)
        used_prefix = None
        if has_used_ids and self.reuses_ids:
            with suppress(IndexError):
                used_prefix = self._used_ids.pop()
        client = Client(self._brokers, self.layout, used_prefix)
        end_ms = self._brokers.wall_ms() + 1000 * script.longest_seconds
        player = Player(script, client, pace, known, lambda: self.stopping.is_set() or self._brokers.wall_ms() > end_ms)
        played = player.played
        try:
            player.run()
            for seen in played.observations:
                if seen.difference.is_corruption:
                    self.corruptions.setdefault(seen.difference.name, played)
            client.close()
            if any(seen.difference.kind == Kind.NO_RESPONSE for seen in played.observations):
                require_life(self._brokers)
            cleaning = Cleaning(client, self.offer, [exchange.request for exchange in script.exchanges[: played.sent]])
            if cleaning.end_transactions() and has_used_ids:
                self._used_ids.append(client.symbols.transactional_prefix)
            if not keep:
                self.left += cleaning.delete()
        except UnusableKafkaError:
            self.left.append(f"{client.symbols.prefix}*")
            raise
        finally:
            client.close()
        return played

    def repeat(self, played: Played, names: Collection[str], known: Container[str] = ()) -> tuple[Played, list[str]]:
        """Play both repeats of these differences of a run. Return the last run, and the names that have returned."""
        played = self.play(_part_with(played, names), REPEATS[0], known)
        return self.confirm(played, [name for name in names if played.first(name)], known)

    def confirm(self, played: Played, names: Collection[str], known: Container[str] = ()) -> tuple[Played, list[str]]:
        """The same with only the last repeat. A difference that moves to a place without a rest has not returned."""
        if not names:
            return played, []
        rests = {played.script.last_barrier_before(seen.exchange) for name in names if (seen := played.first(name))}
        again = self.play(_part_with(played, names), REPEATS[-1]._replace(rests_after=rests), known)
        returned = [seen for name in names if (seen := again.first(name))]
        rested = [seen for seen in returned if again.script.last_barrier_before(seen.exchange) in rests]
        return again, [seen.difference.name for seen in rested]


def _part_with(played: Played, names: Iterable[str]) -> Script:
    parts = [played.script.until(seen.exchange) for name in names if (seen := played.first(name))]
    return max(parts, key=lambda part: len(part.steps))
