"""Counts the open letters of each dead-letter topic, for the page and for the gauge `tautolog_dead_letters_open`.

Offsets alone cannot tell: a topic also has the markers of transactions, and aborted letters. So each letter is read
once, and only when somebody asks. A large topic takes several requests, and is unknown until then. Each record counts,
whichever tool has written it. An open transaction hides the letters after it, so it makes the number unknown, too.
"""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from collections.abc import Iterator
from typing import Final

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from tautolog.client import positions
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import is_dead_letter_topic
from tautolog.client.errors import ClientError, Failed
from tautolog.client.letters.states import DISCARDED, REDRIVEN, Place, StateReader, States
from tautolog.client.link import Link, connect
from tautolog.client.protocol import EARLIEST, LATEST
from tautolog.client.reading import partitions
from tautolog.client.reading.fetching import TopicReader, hidden_by_transaction
from tautolog.client.reading.totals import Row
from tautolog.protocol.topic_partition import TopicPartition

SECONDS: Final = 3.0
"""After this time, a request reads only once more from each topic. Prometheus waits for ten seconds by default."""
TRANSACTION_SECONDS: Final = 0.5
"""How long a count waits for the transactions that are open at its start. Those of a worker end within moments."""
MAX_OPEN: Final = 1_000_000
"""The count stops here, because each open letter needs memory, and a busy topic may have such a name by chance."""


class _Count:
    """The places of the open letters in each partition, as far as it has been read."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._marks = StateReader(name)
        self._states: States | None = None
        self._applied_marks = 0
        self._open: dict[int, deque[Place]] = {}
        self._positions: dict[int, int] = {}

    def count(self, link: Link, leaders: dict[TopicPartition, int], deadline: float) -> int:
        """Raises `ClientError` if the number is unknown."""
        starts = _offsets(link, leaders, EARLIEST)
        ends = self._stable_ends(link, leaders, deadline)
        states = self._marks.catch_up(link)
        was_truncated = any(ends.get(index, 0) < position for index, position in self._positions.items())
        if states is not self._states or was_truncated:
            self._states = states
            self._open.clear()
            self._positions.clear()
        self._forget(states, starts)
        self._read(link, states, starts, ends, deadline)
        return self._total()

    def _total(self) -> int:
        return sum(map(len, self._open.values()))

    def _stable_ends(self, link: Link, leaders: dict[TopicPartition, int], deadline: float) -> dict[int, int]:
        """Return the ends of the partitions, once no transaction before them is open."""
        ends = _offsets(link, leaders, LATEST)
        deadline = min(deadline, time.monotonic() + TRANSACTION_SECONDS)
        while True:
            stable = _offsets(link, leaders, LATEST, committed=True)
            hidden = {index: offset for index, offset in stable.items() if offset < ends[index]}
            if not hidden:
                return stable
            if time.monotonic() > deadline:
                raise Failed(hidden_by_transaction(self._name, hidden))
            time.sleep(TRANSACTION_SECONDS / 5)

    def _forget(self, states: States, starts: dict[int, int]) -> None:
        """Drop the letters that have got a mark, or that retention has deleted."""
        if self._applied_marks != self._marks.position:
            self._applied_marks = self._marks.position
            for index, letters in self._open.items():
                self._open[index] = deque(letter for letter in letters if _is_open(states, letter))
        for index, letters in self._open.items():
            while letters and letters[0].offset < starts[index]:
                letters.popleft()

    def _read(self, link: Link, states: States, starts: dict[int, int], ends: dict[int, int], deadline: float) -> None:
        def fail(error: ClientError) -> None:
            raise error

        reader = TopicReader(link, self._name, ends, committed=True, unreadable=fail)
        self._positions = {index: max(start, self._positions.get(index, 0)) for index, start in starts.items()}
        reader.positions = self._positions  # the reader advances them, also if it fails later
        while reader.unfinished():
            if self._total() > MAX_OPEN:
                raise Failed(f"it has more than {MAX_OPEN:,} open letters")
            for record in reader.poll():
                place = Place.of(record.partition, record)
                if _is_open(states, place):
                    self._open.setdefault(record.partition, deque()).append(place)
            if time.monotonic() > deadline and reader.unfinished():
                raise Failed("the console is still counting")


def _offsets(link: Link, leaders: dict[TopicPartition, int], which: int, *, committed: bool = False) -> dict[int, int]:
    offsets = partitions.offsets(link, leaders, which, committed=committed)
    if len(offsets) < len(leaders):
        raise Failed("the leader of a partition is not responding")
    return positions.by_index(offsets)


def _is_open(states: States, place: Place) -> bool:
    """An unknown state needs an operator, too."""
    return states.of(place) not in {REDRIVEN, DISCARDED}


class OpenLetters(Collector):
    """Its methods raise `Failed` if the cluster does not respond."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._lock = threading.Lock()
        self._topics: dict[str, _Count] = {}

    def counts(self) -> dict[str, Row]:
        """For each topic, the number of `open` letters. If it is None, `why` has the reason."""
        with self._lock, connect(self._cluster) as link:
            deadline = time.monotonic() + SECONDS
            leaders: dict[str, dict[TopicPartition, int]] = {}
            for partition, leader in partitions.leaders(link.metadata()).items():
                if is_dead_letter_topic(partition[0]):
                    leaders.setdefault(partition[0], {})[partition] = leader
            self._topics = {name: self._topics.get(name) or _Count(name) for name in sorted(leaders)}
            counts: dict[str, Row] = {}
            for name, topic in self._topics.items():
                try:
                    counts[name] = {"open": topic.count(link, leaders[name], deadline)}
                except ClientError as error:
                    counts[name] = {"open": None, "why": error.message}
            return counts

    def collect(self) -> Iterator[Metric]:
        """An unknown number is NaN, for which an alert on `!= 0` fires, too."""
        text = "Dead letters that are neither redriven nor discarded."
        gauge = GaugeMetricFamily("tautolog_dead_letters_open", text, labels=["topic"])
        for name, row in self.counts().items():
            gauge.add_metric([name], math.nan if row["open"] is None else row["open"])
        yield gauge
