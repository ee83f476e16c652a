"""Knows from the traffic how far the consumers are in each partition, so that a check need not guess it from a silence.

A program may pass a record on to a topic of its own, and commit it long before it has a result. So "committed" does not mean "done".
The program is done only if it runs, has fetched each of its partitions to the end, and has committed all that it got.

A batch reader asks for the end of a partition again and again, and fetches only if records wait. While none waits, its
questions count as fetches.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, NamedTuple

Place = tuple[str, int]
"""A topic and a partition."""
MIN_POLLS: Final = 2
"""Many consumers ask for the end once, before their first fetch."""


class Standing(NamedTuple):
    """How far the consumers are in a partition whose log ends at `end`."""

    topic: str
    partition: int
    end: int
    is_read: bool
    """A process that is alive has fetched from it, or it `is_only_polled`."""
    is_fetched: bool
    """The process that reads the partition has got all records."""
    is_done: bool
    """That process has also committed or acknowledged all records, unless it reads without a group."""
    committed: int
    """The lowest offset that a group has committed, or -1."""
    is_only_polled: bool = False
    """No record waits, and a process that is alive has asked for the end several times, but none has fetched."""


class Backlog:
    """What each actor has asked for, and got."""

    def __init__(self) -> None:
        self._read: dict[str, set[Place]] = {}
        self._assigned: dict[str, set[Place]] = {}
        """The partitions that an actor reads for a group. Unlike a changelog, it must read them to the end."""
        self._positions: dict[str, dict[Place, int]] = {}
        self._delivered: dict[str, dict[Place, int]] = {}
        """For each actor that is alive, the offsets that it has asked for (`_positions`), and the end of the records
        that it has got."""
        self._polls: dict[str, Counter[Place]] = {}
        """How often each actor that is alive has learned where a partition ends."""
        self._ended: set[str] = set()
        self._acquired: dict[Place, int] = {}
        self._unacknowledged: dict[Place, set[int]] = {}
        """`_acquired` and `_unacknowledged` follow the records of share groups, whose members have no position."""

    def assigned(self, actor: str, places: Iterable[Place]) -> None:
        """The actor has asked where its group continues in these partitions."""
        self._assigned.setdefault(actor, set()).update(places)

    def fetches(self, actor: str, offsets: Mapping[Place, int]) -> None:
        """The actor asks for records from these offsets on."""
        self._read.setdefault(actor, set()).update(offsets)
        if actor not in self._ended:
            self._positions.setdefault(actor, {}).update(offsets)

    def polled(self, actor: str, places: Iterable[Place]) -> None:
        """The actor learns where these partitions end."""
        if actor not in self._ended:
            self._polls.setdefault(actor, Counter()).update(places)

    def fetches_shared(self, actor: str, places: Collection[Place]) -> None:
        """The actor asks for records of its share group."""
        self.assigned(actor, places)
        self.fetches(actor, dict.fromkeys(places, 0))
        for place in places:
            self._unacknowledged.setdefault(place, set())

    def delivered(self, actor: str, place: Place, first: int, end: int, *, shared: bool) -> None:
        """The actor gets the offsets from `first` to before `end`."""
        if shared:
            self._acquired[place] = max(end, self._acquired.get(place, 0))
            self._unacknowledged.setdefault(place, set()).update(range(first, end))
        elif actor not in self._ended:
            self._delivered.setdefault(actor, {})[place] = end

    def acknowledged(self, place: Place, offsets: Iterable[int]) -> None:
        """The share group will not deliver these records again."""
        self._unacknowledged.get(place, set()).difference_update(offsets)

    def ended(self, actor: str) -> None:
        """What a dead process has fetched counts for nothing."""
        self._ended.add(actor)
        self._positions.pop(actor, None)
        self._delivered.pop(actor, None)
        self._polls.pop(actor, None)

    def hand_over(self, actor: str, successor: str) -> None:
        """What an actor has fetched counts for its successor from now on."""
        for offsets in (self._positions, self._delivered):
            offsets[successor] = offsets.pop(actor, {})

    def places(self, topics: Collection[str], is_own: Callable[[str], bool]) -> list[Place]:
        """Return the partitions that the own actors must finish: those of their groups and of `topics`, or else all that they read."""
        assigned = {place for actor, places in self._assigned.items() if is_own(actor) for place in places}
        read = {place for actor, places in self._read.items() if is_own(actor) for place in places}
        return sorted(assigned | {place for place in read if place[0] in topics or not assigned})

    def polled_places(self, topics: Collection[str], is_own: Callable[[str], bool]) -> set[Place]:
        """Return the partitions of `topics` whose ends an own actor asks for again and again.

        Name only the input, because a stream processor also asks for the ends of its changelogs.
        """
        polls = [item for actor, counts in self._polls.items() if is_own(actor) for item in counts.items()]
        return {place for place, count in polls if count >= MIN_POLLS and place[0] in topics}

    def standings(
        self,
        ends: Mapping[Place, int],
        commits: Mapping[tuple[str, Place], int],
        is_own: Callable[[str], bool],
        polled: Collection[Place] = (),
    ) -> list[Standing]:
        """Compare with the `ends` of the logs. `commits` has the offset of each group."""
        found = []
        for place, end in ends.items():
            positions = [of[place] for actor, of in self._positions.items() if is_own(actor) and place in of]
            committed = min((offset for (_, one), offset in commits.items() if one == place), default=-1)
            if place in polled and not positions and 0 <= end <= max(0, committed):
                found.append(
                    Standing(
                        *place,
                        end,
                        is_read=True,
                        is_fetched=True,
                        is_done=True,
                        committed=committed,
                        is_only_polled=True,
                    )
                )
                continue
            if place in self._unacknowledged:
                is_fetched = bool(positions) and self._acquired.get(place, 0) >= end
                committed = min(self._unacknowledged[place], default=self._acquired.get(place, -1))
                is_committed = not self._unacknowledged[place]
            else:
                is_fetched = bool(positions) and max(committed, *positions) >= end
                got = max((of.get(place, -1) for actor, of in self._delivered.items() if is_own(actor)), default=-1)
                has_group = any(place in of for actor, of in self._assigned.items() if is_own(actor))
                is_committed = committed >= got or not has_group
            found.append(Standing(*place, end, bool(positions), is_fetched, is_fetched and is_committed, committed))
        return found
