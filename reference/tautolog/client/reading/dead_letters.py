"""Finds dead letters in a topic, by their place, by their state, or by patterns for their fields."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase

from attrs import Factory, define

from tautolog.client import positions
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import UNKNOWN, DeadLetterRecord, unknown_state
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.letters.states import StateReader, States, states_or_none
from tautolog.client.link import CHANGE_MS, Link, NotYet, connect
from tautolog.client.protocol import LATEST
from tautolog.client.reading.fetching import Gaps, TopicReader, hidden_by_transaction
from tautolog.client.reading.partitions import all_offsets
from tautolog.common.text import count
from tautolog.protocol.topic_partition import TopicPartition


@define
class LetterSelection:
    """The selected dead letters of a topic.

    `filters` has a pattern for each field. Without `states`, a letter may have any state. `passed_over` counts the
    letters that only their state has excluded.
    """

    offset: int | None
    partition: int | None
    filters: dict[str, str]
    gaps: Gaps
    states: Collection[str] = ()
    passed_over: Counter[str] = Factory(Counter)

    def read(self, cluster: Cluster, topic: str) -> Iterator[DeadLetterRecord]:
        """Return the selected dead letters up to the current end of the topic."""
        with connect(cluster, CHANGE_MS) as link:
            wanted = () if self.partition is None else (self.partition,)
            partitions = positions.partitions_of(link, topic, wanted)
            starts, ends = positions.bounds(link, partitions)
            if self.offset is not None:
                ends = {partition: min(end, self.offset + 1) for partition, end in ends.items()}
                partitions = [at for at in partitions if starts[at] <= self.offset < ends[at]]
            ends = self._stable(link, {partition: ends[partition] for partition in partitions})
            states = self._known_states(link, topic)
        if self.offset is not None:
            if not partitions:
                raise Failed(f"topic {topic} on {cluster} has no offset {self.offset}")
            if len(partitions) > 1:
                raise InvalidInput(
                    f"{len(partitions)} partitions of {topic} have an offset {self.offset}: give --partition, too"
                )
            starts = {partitions[0]: self.offset}
        return self._between(cluster, topic, positions.by_index(starts), positions.by_index(ends), states)

    def _known_states(self, link: Link, topic: str) -> States | None:
        if self.states:
            return StateReader(topic).catch_up(link)
        return states_or_none(link, topic)

    def _stable(self, link: Link, ends: dict[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Wait for the transactions before these ends, and return how far a reader gets.

        An open transaction also hides the committed records after it. Most end within moments.
        """
        stable = all_offsets(link, ends, LATEST, committed=True)

        def hidden() -> list[TopicPartition]:
            return [partition for partition, end in ends.items() if stable[partition] < end]

        def ask_again() -> None:
            stable.update(all_offsets(link, hidden(), LATEST, committed=True))
            if hidden():
                raise NotYet("a transaction is open")

        if hidden():
            with suppress(NotYet):
                link.retrying(ask_again)
        if stops := {index: stable[topic, index] for topic, index in hidden()}:
            self.gaps.report_hidden(hidden_by_transaction(hidden()[0][0], stops))
        return {partition: min(end, stable[partition]) for partition, end in ends.items()}

    def _matches(self, letter: DeadLetterRecord) -> bool:
        return all(fnmatchcase(letter.field(name), pattern) for name, pattern in self.filters.items())

    def _between(
        self, cluster: Cluster, topic: str, starts: dict[int, int], ends: dict[int, int], states: States | None
    ) -> Iterator[DeadLetterRecord]:
        others = 0
        state_of = unknown_state if states is None else states.of_record
        with connect(cluster, CHANGE_MS) as link:
            fetcher = TopicReader(link, topic, ends, committed=True, unreadable=self.gaps.report)
            for record in fetcher.read(starts):
                letter = DeadLetterRecord.of_any_tool(topic, record, state_of)
                if letter is None:
                    others += 1
                elif self.filters and not self._matches(letter):
                    continue
                elif self.states and letter.state not in self.states:
                    self.passed_over[letter.state] += 1
                else:
                    yield letter
        if unknown := self.passed_over[UNKNOWN]:
            cluster.warn(
                f"left out {count(unknown, 'letter')} of {topic} that may have been discarded or redriven "
                f"before a restore or an expiry of the states: select them with --state {UNKNOWN}"
            )
        if others:
            cluster.warn(f"skipped {count(others, 'record')} of {topic} without dead-letter headers")
