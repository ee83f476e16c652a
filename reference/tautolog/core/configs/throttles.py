"""The names of the configs of replication throttles (KIP-73). The broker and the commands both use them."""

from __future__ import annotations

from typing import Final

LEADER_RATE: Final = "leader.replication.throttled.rate"
FOLLOWER_RATE: Final = "follower.replication.throttled.rate"
LEADER_REPLICAS: Final = "leader.replication.throttled.replicas"
FOLLOWER_REPLICAS: Final = "follower.replication.throttled.replicas"
RATES: Final[tuple[str, str]] = LEADER_RATE, FOLLOWER_RATE
DIRECTORY_RATE: Final = "replica.alter.log.dirs.io.max.bytes.per.second"
"""It has no effect with one data directory, but Kafka's tool for reassignments sets it and reads it back."""
SET_BY_COMMAND: Final = {name: f"tautolog.owns.{name}" for name in RATES}
"""For each rate, the config by which the commands note that they have set this rate (`client/admin/throttles.py`). No
broker reads these configs."""
