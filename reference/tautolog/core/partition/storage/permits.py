"""Keeps retention, compaction and the expiry of remote segments from deleting records because of a stale config.

A broker that was paused or partitioned may not know that an operator has raised `retention.ms`. So each such task takes three
steps:

1. It finds what is due, and takes a `Permit` with the configs that it has used.
2. It waits until the metadata of this broker is confirmed to be current (`tautolog.core.confirmed_metadata`).
3. If the permit still `holds`, it removes at most what it found in step 1. Otherwise its next round starts over.

Truncations and repairs do not wait, because they depend on no config.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.timers import Action


class Permit(NamedTuple):
    """A log, and the configs by which some of its records were due."""

    partition: Partition
    log: Log
    config: LogConfig

    @classmethod
    def of(cls, partition: Partition) -> Permit:
        """Return the permit for the present log and configs of a partition."""
        return cls(partition, partition.log, partition.log.config)


class Permits(NamedTuple):
    """`is_configured` says whether the log of a partition has the configs of the applied metadata."""

    when_confirmed: Callable[[Action], None]
    is_configured: Callable[[Partition], bool]

    def holds(self, permit: Permit) -> bool:
        """Whether the partition still has the same log, and the metadata the same configs."""
        partition, log, config = permit
        return partition.log is log and log.config == config and self.is_configured(partition)
