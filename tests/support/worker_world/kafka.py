"""What a test of workers needs of a Kafka. `served.py` has it for a simulated broker, and `model_kafka.py` for a model."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Final

from support.draws import Draws
from tautolog.protocol.records.record import Record
from tautolog.sim.world import World

GROUP: Final = "shop"
PARTITIONS: Final = 2


class Kafka(ABC):
    """A Kafka in a world of its own, whose logs the test can read."""

    world: World
    bootstrap: str

    @abstractmethod
    def running(self) -> AbstractContextManager[None]:
        """Serve during the block, and end all processes after it."""

    @abstractmethod
    def create(self, topic: str, configs: Mapping[str, str] | None = None) -> None:
        """Create a topic with `PARTITIONS` partitions."""

    @abstractmethod
    def reset_config(self, topic: str, name: str) -> None:
        """Give a config of a topic its default."""

    @abstractmethod
    def produce(self, topic: str, partition: int, record: Record) -> int | None:
        """Return the offset of the record, or None if Kafka does not take it now."""

    @abstractmethod
    def follow(self) -> bool:
        """Read the new records. Return whether the test should look now: not while a transaction is between its markers."""

    @abstractmethod
    def records(self, topic: str, partition: int | None = None) -> list[Record]:
        """The committed records of a topic or of one partition at the last `follow`, also those that were deleted since."""

    @abstractmethod
    def start_offset(self, topic: str, partition: int) -> int:
        """The offset below which the records of a partition are deleted."""

    @abstractmethod
    def written(self, topics: Sequence[str]) -> int:
        """A number that grows with each write to one of these topics."""

    @abstractmethod
    def committed(self, topic: str, partition: int) -> int:
        """The offset that the group has committed."""

    @abstractmethod
    def silence(self, host: str) -> None:
        """Learn that a worker is paused for longer than its session."""

    @abstractmethod
    def disturb(self, draws: Draws, topics: Sequence[str]) -> None:
        """Begin a fault that ends by itself, and that affects at least one of these topics."""
