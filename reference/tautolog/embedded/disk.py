"""The simulator's disk, for users who bring only a clock and a network, and what a node does before it uses any disk."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Protocol

from tautolog.net.server.ports import Disk
from tautolog.sim.choices import Seeded
from tautolog.sim.disk import RandomNumbers, SimDisk

_OWNER: Final = "embedded-node"
"""The file with the id of the node in one byte, and the id of the directory. A server has them in `meta.properties`."""


class MemoryDisk(Disk, Protocol):
    """A `Disk` that can simulate a power cut."""

    def power_cut(self) -> None:
        """Kill the node that runs on this disk, and lose some of the unsynced writes."""


class _MemoryDisk(SimDisk):
    kill: Callable[[], None] | None = None
    """A function that ends the node which uses the disk now."""

    def close(self) -> None:
        self.kill = None
        super().close()

    def power_cut(self, chance: RandomNumbers | None = None) -> None:
        if self.kill is not None:
            self.kill()
        super().power_cut(chance)


def memory_disk(seed: int = 0) -> MemoryDisk:
    """An empty in-memory disk. The seed determines which writes a power cut loses."""
    return _MemoryDisk(Seeded(seed).stream("disk"))


def claim(disk: Disk, node_id: int, new_id: bytes, kill: Callable[[], None]) -> bytes:
    """Take a disk for a node, and return the id of its directory. An empty disk gets `new_id`.

    With the id of the disk before it, an empty disk would vote as if it had forgotten nothing, and committed records could get lost.
    """
    if isinstance(disk, _MemoryDisk) and disk.kill is not None:
        raise RuntimeError("another node runs on this disk; kill it first")
    if not disk.size(_OWNER):
        disk.replace(_OWNER, bytes([node_id]) + new_id)
        disk.sync_all()
    owner = bytes(disk.read(_OWNER, 0, disk.size(_OWNER)))
    if owner[0] != node_id:
        raise ValueError(f"this disk belongs to the node {owner[0]}, not to {node_id}")
    if isinstance(disk, _MemoryDisk):
        disk.kill = kill
    return owner[1:]
