"""Brokers in your own process, on a clock, a network and disks that you provide. `examples/test_own_network.py` runs three of them.

No thread, socket or event loop is involved: a node acts only when you call it or one of its timers, so the same calls give the same run.
"""

from tautolog.core.runtime.ports import Instant
from tautolog.embedded.disk import MemoryDisk, memory_disk
from tautolog.embedded.node import Node, Response
from tautolog.net.server.ports import Clock, Disk, Network
from tautolog.sim.stepped.cluster import callee_of

__all__ = ["Clock", "Disk", "Instant", "MemoryDisk", "Network", "Node", "Response", "callee_of", "memory_disk"]
