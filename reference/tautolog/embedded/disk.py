"""The simulator's disk, for users who bring only a clock and a network."""

from __future__ import annotations

from typing import Protocol

from tautolog.net.server.ports import Disk
from tautolog.sim.choices import Seeded
from tautolog.sim.disk import SimDisk


class MemoryDisk(Disk, Protocol):
    """A `Disk` that can lose its power."""

    def power_cut(self) -> None:
        """Lose some of the writes that no sync has covered. Kill the node first."""


def memory_disk(seed: int = 0) -> MemoryDisk:
    """An empty disk in memory. The seed decides what a power cut takes."""
    return SimDisk(Seeded(seed).stream("disk"))
