"""Chooses the partition for a key. The worker and the commands use the same rule, or a key would reach two partitions.

The names are those of librdkafka's `partitioner`. `murmur2_random` is the rule of Kafka's Java client and of aiokafka,
and `consistent_random` is the default of librdkafka, and so of confluent-kafka.
"""

from __future__ import annotations

import random
import zlib
from collections.abc import Callable, Sequence
from functools import lru_cache

from tautolog.client.errors import InvalidInput
from tautolog.protocol.murmur2 import murmur2

DEFAULT = "murmur2_random"
NAMES = (DEFAULT, "consistent_random")
_JAVA_DEFAULT = "org.apache.kafka.clients.producer.internals.DefaultPartitioner"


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


def configured(config: Callable[[str], str | None]) -> str:
    """Return the partitioner that these client configs choose. Raises `InvalidInput` for a rule that we do not have.

    >>> configured({"partitioner": "consistent_random"}.get), configured({}.get)
    ('consistent_random', 'murmur2_random')
    """
    name = config("partitioner")
    java_class = config("partitioner.class")
    ignores_keys = (config("partitioner.ignore.keys") or "").lower() == "true"
    if name in NAMES:
        return name
    if name:
        unknown = f"partitioner={name}"
    elif java_class and java_class != _JAVA_DEFAULT:
        unknown = f"partitioner.class={java_class}"
    elif ignores_keys:
        unknown = "partitioner.ignore.keys=true"
    else:
        return DEFAULT
    raise InvalidInput(
        f"the client config {unknown} is not supported, so a key would go to another partition than from your "
        f"application: set partitioner to {' or '.join(NAMES)}"
    )


def choose(partitioner: str, key: bytes | None, partitions: Sequence[int], available: Sequence[int]) -> int:
    """Choose a partition. The arguments after `partitioner` are those that aiokafka gives to its own."""
    number = partition_of_key(key, len(partitions), partitioner)
    return random.choice(available or partitions) if number is None else number  # noqa: S311  # no secret
