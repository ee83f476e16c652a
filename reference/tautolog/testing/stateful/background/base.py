"""The names of the background workload, and what its applications and its features share."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import count
from typing import Final, NamedTuple

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Choices, Stream
from tautolog.testing.stateful.clients.producers import RecordedProducer
from tautolog.testing.stateful.contents import content_of
from tautolog.testing.stateful.session import Session

PREFIX: Final = "background-"
INPUT, OUTPUT = PREFIX + "input", PREFIX + "output"
PARTITIONS: Final = {INPUT: 2, OUTPUT: 1}
"""The partition counts with which the topics are created by default."""
READERS, PROCESSORS = PREFIX + "readers", PREFIX + "processors"
FIRST_NUMBER: Final = 1_000_001
"""So the records of the test's own calls keep the numbers 1, 2, 3."""
_RECORDS_FOR_A_KEY: Final = 4


class Style(NamedTuple):
    """How the clients work. See `Cluster.start_workload`."""

    group_protocol: str
    library: str
    transaction_version: int
    every_ms: int
    late_percent: int
    churn_percent: int
    choices: Choices
    features: Sequence[str]
    topic_config: Mapping[str, str]
    applications: Sequence[str]
    partitions: Mapping[str, int]
    """The partition count with which each topic was created."""
    rebalance_ms: int | None
    misbehaving: Sequence[str]


class Background:
    """The state of one workload. `places` has the partitions to which it writes."""

    def __init__(self, session: Session, style: Style) -> None:
        self.session, self.style = session, style
        self.next_number = count(FIRST_NUMBER).__next__
        self.places = [(topic, index) for topic, partitions in style.partitions.items() for index in range(partitions)]
        self.assignor = style.choices.stream(PREFIX).pick(("range", "cooperative-sticky"))
        self.needs: Counter[int] = Counter()
        """The lowest version of each API with which all its features work."""
        self._sent: Counter[TopicPartition] = Counter()

    def send(self, producer: RecordedProducer, chance: Stream, place: TopicPartition, padding: int = 0) -> None:
        """Send a record. Keys go out of use, because a later record with the same key would excuse the loss of an earlier one."""
        self._sent[place] += 1
        key = f"key-{self._sent[place] // _RECORDS_FOR_A_KEY + chance.below(2)}"
        headers = [("sender", producer.name), ("empty", ""), ("null", None), ("sender", "again")] * (
            not chance.below(4)
        )
        value, tombstone = None if chance.below(16) else "", not chance.below(8)
        number = self.next_number()
        producer.send(
            place, content_of(number, key, padding=padding, value=value, headers=headers, tombstone=tombstone)
        )
