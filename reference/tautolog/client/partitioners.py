"""Chooses the partition for a key. The worker and the commands use the same rule, or a key would reach two partitions.

The names are those of librdkafka's `partitioner`. `murmur2_random` is the rule of Kafka's Java client and of aiokafka,
and `consistent_random` is the default of librdkafka, and so of confluent-kafka.
"""

from __future__ import annotations

import random
import zlib
from collections.abc import Sequence
from functools import lru_cache

from tautolog.protocol.murmur2 import murmur2

DEFAULT = "murmur2_random"
NAMES = (DEFAULT, "consistent_random")


@lru_cache(4096)
def partition_of_key(key: bytes | None, partitions: int, partitioner: str = DEFAULT) -> int | None:
    """Return None if any partition will do. For librdkafka's default, an empty key is no key.

    >>> [partition_of_key(b"Ada", 12, name) for name in NAMES], partition_of_key(b"", 12, "consistent_random")
    ([3, 4], None)
    """
    if key is None:
        return None
    if partitioner == DEFAULT:
        return (murmur2(key) & 0x7FFFFFFF) % partitions
    return zlib.crc32(key) % partitions if key else None


def choose(partitioner: str, key: bytes | None, partitions: Sequence[int], available: Sequence[int]) -> int:
    """Choose a partition. The arguments after `partitioner` are those that aiokafka gives to its own."""
    number = partition_of_key(key, len(partitions), partitioner)
    return random.choice(available or partitions) if number is None else number  # noqa: S311  # no secret
