"""The facts that a store keeps about partitions and topics. Their names and values are a stored format.

| name | value | changes |
|---|---|---|
| `partition:PARTITION` | a `PartitionFact` | when the partition is opened |
| `saved:PARTITION` | a `LastSave`, if the handler has `id=` or uses `once` | with each save |
| `topic:NAME` | the id of the topic with this name, and the number of its partitions | when a partition is opened |
| `earlier:TOPIC-ID` | the `EarlierTopic`s whose ids may count for this topic | never |
| `asked:TOPIC-ID`, `answer:TOPIC-ID` | that a worker has asked whether they do; `keep` or `again` | never |
| `first:CLUSTER-ID:NAME` | the id and the number of partitions that the topic had when the group first ran | never |
| `id` | the id of the store | never |
| `pass:TOPIC-ID:NUMBER` | a reset that 0.14 has recorded (`passes.py`) | never |
"""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from typing import NamedTuple

from tautolog.worker.store.base import Partition
from tautolog.worker.store.retrying import RetryingStore


class PartitionFact(NamedTuple):
    """What has happened to the progress of a partition. Times are in seconds since 1970.

    Attributes:
        resets: How often the store has forgotten the progress from an offset on. Commits have this number, too.
        reset_to: That offset, the last time.
        restarts: How often an opening has followed an operator's commit or a truncation.
        unplaced_end: The records below this offset may have ids without a place, from a worker up to 0.14.
        unplaced_at: When such a worker was last noticed.
        voided: The offsets for which a reset has made those ids void, because it cannot delete them.
        voided_at: When it did.
        lacks_places: The last owner's store could keep no places, so its ids are like those of 0.14.

    """

    resets: int = 0
    reset_to: int = 0
    restarts: int = 0
    unplaced_end: int = 0
    unplaced_at: float = 0.0
    voided: Sequence[range] = ()
    voided_at: float = 0.0
    lacks_places: bool = False

    def stored(self) -> str:
        """The fact as JSON."""
        return json.dumps({**self._asdict(), "voided": [[offsets.start, offsets.stop] for offsets in self.voided]})

    @classmethod
    def from_stored(cls, text: str) -> PartitionFact:
        """Read the result of `stored`. Fields of a later version are left out."""
        fields = {name: value for name, value in json.loads(text).items() if name in cls._fields}
        return cls(**{**fields, "voided": tuple(range(*ends) for ends in fields["voided"])})


class LastSave(NamedTuple):
    """When progress was last saved, in milliseconds since 1970, and whether the handler used `once`."""

    time_ms: int
    once: bool


class EarlierTopic(NamedTuple):
    """A topic that had the same name, with the latest `LastSave` of its partitions.

    It is superseded if a later topic has run without its ids, and no operator was asked.
    """

    id: str
    time_ms: int = 0
    once: bool = False
    is_superseded: bool = False

    def counts_at(self, timestamp_ms: int) -> bool:
        """Whether its ids apply to a record. A newer record may be from the later topic, which may have reused them."""
        return not self.is_superseded or timestamp_ms <= self.time_ms


def name_of_fact(partition: Partition) -> str:
    """The name of a `PartitionFact`."""
    return f"partition:{partition}"


def name_of_last_save(partition: Partition) -> str:
    """The name of a `LastSave`."""
    return f"saved:{partition}"


async def load_facts(store: RetryingStore, partitions: Collection[Partition]) -> dict[Partition, PartitionFact]:
    """A partition is absent if no worker since 0.15 has opened it."""
    names = {name_of_fact(partition): partition for partition in partitions}
    return {names[name]: PartitionFact.from_stored(text) for name, text in (await store.facts(list(names))).items()}
