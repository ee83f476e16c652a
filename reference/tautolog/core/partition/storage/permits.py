"""The one rule of retention, compaction and the expiry of remote segments: they remove records only by configs that are confirmed.

1. The task finds what is due, and takes a `Permit` with the configs that it has used.
2. It waits in `Permits.when_confirmed` (`tautolog.core.confirmed_metadata`).
3. It removes at most what it has found in step 1, and only if the permit `holds`. Otherwise its next round begins again.

Truncations and repairs do not wait, because they believe no config.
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
