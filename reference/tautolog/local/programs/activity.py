"""What the traffic tells about one command of a program: its moments, its partitions, and where it begins to read them."""

from __future__ import annotations

import time
from collections import Counter
from typing import TYPE_CHECKING, Literal

from tautolog.client.traffic import EARLIEST, FETCHES, HEARTBEATS, LATEST, Exchange, Place
from tautolog.local.programs import moments
from tautolog.local.programs.pace import Pace
from tautolog.local.programs.state import Skip
from tautolog.protocol.messages import api_keys

if TYPE_CHECKING:
    from tautolog.local.programs.run import Run


class Activity:
    """The traffic of all runs of a command."""

    def __init__(self) -> None:
        self.pace = Pace()
        self.seen: set[str] = set()
        self.usual_topics: set[str] = set()
        self.requests: Counter[str] = Counter()
        self.refusable: Counter[str] = Counter()
        self.used_dependencies: set[str] = set()
        self.readers: dict[Place, Run] = {}
        self.starts: dict[Place, int] = {}
        """Where the present reader of each partition has begun."""
        self.skips: list[Skip] = []
        self._asks_for_commits = False
        self._commit_keys: set[int] = set()
        self._first_starts: dict[Place, int] = {}
        self._positions: dict[Place, int] = {}
        """The offset of the last fetch from each partition, until that fetch brings records."""
        self._asked_for_end: set[tuple[Run, Place]] = set()
        self._listed: set[tuple[Place, int, int]] = set()
        """The partition, the timestamp and the offset of each response to ListOffsets, until the first commit."""
        self._with_records: set[Place] = set()
        """The partitions in which such a response has shown records."""
        self._began_at: set[Literal["end", "both ends", "earlier"]] = set()
        """Where it has begun to fetch without a commit, after it had asked for the end."""

    @property
    def may_commit(self) -> bool:
        """Whether it has committed, or is a member of a group."""
        return bool(self.seen & {"before_commit", "in_rebalance"})

    @property
    def commits_offsets(self) -> bool:
        """Whether it sends commits of offsets that are not part of a transaction, as far as is known."""
        return not self._commit_keys or api_keys.OFFSET_COMMIT in self._commit_keys

    @property
    def hold_s(self) -> float:
        """After so long without a commit, it is clear that none will come."""
        return self.pace.hold_s(may_commit=self.may_commit)

    @property
    def starts_at_end(self) -> bool:
        """Only its fetches tell, because some clients always ask for both ends of a partition."""
        return bool(self.skips) or "end" in self._began_at

    @property
    def may_start_at_end(self) -> bool:
        """Whether it has asked for both ends, and has begun only in empty partitions, where they are the same."""
        return self._began_at == {"both ends"}

    def uncommitted(self) -> list[Place]:
        """Return the partitions that it reads for a group, and in which it has no commit."""
        return [place for place, run in self.readers.items() if self.may_commit and not run.has_commit(place)]

    def note_request(self, run: Run, exchange: Exchange, moment: str | None) -> bool:
        """Look at a request to Kafka. Return whether it commits new work."""
        key = exchange.key
        self.seen.update(filter(None, [moment]))
        if key in FETCHES:
            run.fetched()
            for place in exchange.places:
                self._note_fetch(run, place, exchange.offsets.get(place, 0))
        elif key == api_keys.OFFSET_FETCH:
            self._asks_for_commits = True
        elif key in {api_keys.JOIN_GROUP, api_keys.LEAVE_GROUP}:
            run.has_left = key == api_keys.LEAVE_GROUP
        elif key in HEARTBEATS:
            run.has_left = exchange.request.member_epoch < 0
        if moment != "before_commit":
            return False
        self._commit_keys.add(key)
        return self.pace.committed(run.name, time.monotonic())

    def note_response(self, run: Run, exchange: Exchange, moment: str | None) -> None:
        """Look at a response of Kafka."""
        self.seen.update(filter(None, [moment]))
        if moment == "in_rebalance":
            run.joined()
        elif moment == "after_fetch":
            self.pace.fetched(run.name, time.monotonic())
            for place in exchange.places:
                self._positions.pop(place, None)
        elif exchange.key == api_keys.LIST_OFFSETS:
            self._note_offsets(run, exchange)
        run.commits += moments.is_stored_commit(exchange)

    def _note_offsets(self, run: Run, exchange: Exchange) -> None:
        timestamps = {
            (topic.name, part.partition_index): part.timestamp
            for topic in exchange.request.topics
            for part in topic.partitions
        }
        for topic in exchange.answer.topics:
            for part in topic.partitions:
                place = topic.name, part.partition_index
                if not part.error_code and not run.has_commit(place):
                    self._listed.add((place, timestamps[place], part.offset))
                    if timestamps[place] == LATEST:
                        self._asked_for_end.add((run, place))
                    if timestamps[place] == LATEST and part.offset > 0:
                        self._with_records.add(place)

    def _note_start(self, place: Place, offset: int) -> None:
        if (place, LATEST, offset) not in self._listed:
            self._began_at.add("earlier")
        else:
            self._began_at.add("both ends" if (place, EARLIEST, offset) in self._listed else "end")

    def _note_fetch(self, run: Run, place: Place, offset: int) -> None:
        """A client also asks for the end to compute its lag. But then its next fetch does not jump."""
        first = self._first_starts.setdefault(place, offset)
        is_new = self.readers.get(place) is not run
        jumps = offset > (first if is_new else self._positions.get(place, offset))
        knows_end = (run, place) in self._asked_for_end and not run.has_commit(place)
        if knows_end and is_new and offset == 0 and place in self._with_records:
            self._began_at.add("earlier")  # a batch reader has also seen the end at 0, while it waited for records
        elif knows_end and (is_new or offset == self.starts[place]):
            self._note_start(place, offset)
        if knows_end and jumps:
            self.skips.append(Skip(run.name, *place, first, offset, self.may_commit or self._asks_for_commits))
            run.note("fault", f"has no commit in partition {place[1]} of {place[0]}, and begins at its end")
        self._asked_for_end.discard((run, place))
        self._positions[place] = offset
        if is_new:
            self.readers[place], self.starts[place] = run, offset
