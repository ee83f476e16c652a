"""Knows from the requests of the clients which consumer groups there are, and whether each has caught up.

Each group counts by itself, because a quick group must not hide a slow one on the same topic. A tool that only asks
for the offsets of a group is no member. The groups of the test's own consumers count only if no host has one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from tautolog.client.backlog import Place
from tautolog.client.traffic import HEARTBEATS, Exchange, Traffic
from tautolog.protocol.messages import api_keys


class Lag(NamedTuple):
    """How far a group is in a partition. `committed` is -1 without a commit, and `place` None without a partition."""

    group: str
    place: Place | None
    committed: int
    end: int
    is_done: bool


class NotSettled(AssertionError):  # noqa: N818  # named after what happened
    """The groups have not caught up."""

    def __init__(self, lags: Sequence[Lag], timeout_s: float) -> None:
        lines = [f"the groups have not caught up, and have made no progress for {timeout_s:g} s:"]
        for lag in lags:
            if lag.place is None:
                lines.append(f"  {lag.group} has not been assigned any partition")
            elif not lag.is_done:
                offset = f"offset {lag.committed}" if lag.committed >= 0 else "nothing"
                topic, partition = lag.place
                lines.append(f"  {lag.group} has committed {offset} in {topic}-{partition}, which ends at {lag.end}")
        if not lags:
            lines = [f"no consumer group has read a topic for {timeout_s:g} s; without groups, use world.healed()"]
        super().__init__("\n".join(lines))


class Groups:
    """The groups in the `traffic`."""

    def __init__(self, traffic: Traffic) -> None:
        self._traffic = traffic
        self._asked: dict[tuple[str, str], set[Place]] = defaultdict(set)
        """For each group and actor, the partitions for which the actor has asked where the group continues."""
        self._members: set[tuple[str, str]] = set()
        self._fetched: dict[str, set[Place]] = defaultdict(set)

    def note(self, actor: str, exchange: Exchange) -> None:
        """Take a request."""
        request = exchange.request
        if exchange.key == api_keys.JOIN_GROUP or exchange.key in HEARTBEATS:
            self._members.add((request.group_id, actor))
        elif exchange.key == api_keys.FETCH:
            self._fetched[actor].update(exchange.places)
        elif exchange.key == api_keys.SHARE_FETCH:
            self._asked[request.group_id, actor].update(exchange.places)
        elif exchange.key == api_keys.OFFSET_FETCH:
            for group, places in self._traffic.asked_offsets(request):
                self._asked[group, actor].update(places)

    def has_read(self, actor: str) -> bool:
        """Whether an actor has joined a group or has fetched."""
        return bool(self._fetched[actor]) or any(member == actor for _, member in self._members)

    def lags(self, end_of: Callable[[Place], int], of_test: Collection[str]) -> list[Lag]:
        """The partitions of all groups. `of_test` has the actors of the test itself."""
        readers: dict[str, set[str]] = defaultdict(set)
        places: dict[str, set[Place]] = defaultdict(set)
        for group, actor in self._members:
            readers[group].add(actor)
        for (group, actor), asked in self._asked.items():
            read = asked if (group, actor) in self._members else asked & self._fetched[actor]
            if read:
                readers[group].add(actor)
                places[group] |= read
        of_hosts = [group for group, actors in readers.items() if not actors.issubset(of_test)]
        lags = []
        for group in sorted(of_hosts or readers):
            if not places[group]:
                lags.append(Lag(group, None, -1, -1, is_done=False))
            ends = {place: end_of(place) for place in sorted(places[group])}
            commits = {key: offset for key, offset in self._traffic.committed.items() if key[0] == group}
            for standing in self._traffic.backlog.standings(ends, commits, readers[group].__contains__):
                # A program may have finished, so that nobody reads the partition any more.
                is_done = standing.is_done or max(standing.committed, 0) >= standing.end
                place = standing.topic, standing.partition
                lags.append(Lag(group, place, standing.committed, standing.end, is_done))
        return lags
