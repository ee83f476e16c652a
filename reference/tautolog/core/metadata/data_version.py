"""The version of the data that this program writes: its files and its metadata records.

A program reads all earlier versions. Increase `CURRENT` in a release that writes something that the release before it cannot read.
Each broker names its version in its registration, so the controller writes no record that a broker of the cluster cannot read.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.core.metadata.image import Image, RegisteredBroker

FIRST: Final = 1
"""The version of a directory or a broker that names none."""
TIERED: Final = 3
"""The first version with tiered storage."""
START_EPOCHS: Final = 6
"""The first version in which the start of a log is a snapshot."""
CURRENT: Final = 6
FEATURE: Final = "tautolog.data.version"

_SINCE: Final = {
    **dict.fromkeys(
        [(0, 3), (1, 0), (2, 0), (3, 2), (4, 0), (5, 2), (9, 0), (12, 0), (14, 0), (15, 0), (17, 2)], FIRST
    ),
    **dict.fromkeys([(11, 0), (18, 0), (19, 0), (22, 0)], 2),
    **dict.fromkeys([(100, 0), (101, 0)], TIERED),
    **dict.fromkeys([(102, 0), (118, 0)], 4),
}
"""Type and version of a metadata record -> the first data version with it. All other records need `CURRENT`.

Add those records here before you increase `CURRENT`.
"""


def too_old(image: Image, values: Sequence[bytes]) -> list[int]:
    """Return the registered brokers that cannot read these encoded records."""
    return older_than(image, max(_SINCE.get((value[1], value[2]), CURRENT) for value in values))


def older_than(image: Image, needed: int) -> list[int]:
    """Return the registered brokers with a data version below `needed`. A stopped broker counts, because it may return."""
    return [node_id for node_id, broker in image.brokers.items() if of(broker) < needed]


def of(broker: RegisteredBroker) -> int:
    """Return the data version of a broker."""
    return next((known.max_supported_version for known in broker.features if known.name == FEATURE), FIRST)
