"""The id of a founding: a random id that the first controller of a cluster writes into the metadata.

`cluster.id` comes from the configs, so nodes that start without their disks found a second cluster with the same one. Only this id tells
the two apart. Metadata that was stored without it gets it from the next controller.

It is a config of a resource type that no request can name, and a recovery keeps it.

Each node also keeps it in the file `__cluster_metadata-0/founding`. A copy of a whole cluster has the id of its original.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from typing import Final

from tautolog.core.metadata import displaced
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.records import ConfigRecord
from tautolog.core.runtime.ports import Chance

_KEY: Final = displaced.RESOURCE, "founding"
OLDER: Final = "older-release"
"""Stands for the id of a cluster that has metadata, but has not got its id yet."""
_LATER: Final = "upgraded-"


def of(image: Image) -> str:
    """Return the id, `OLDER`, or an empty text if there is no metadata yet."""
    return image.configs.get(_KEY, {}).get("id", OLDER if image.features else "")


def differ(one: str, other: str) -> bool:
    """Whether two results of `of` are surely from different foundings. A new cluster has its id in its first batch of values."""
    if OLDER in {one, other}:
        return any(text not in {"", OLDER} and not text.startswith(_LATER) for text in (one, other))
    return bool(one and other) and one != other


def record(image: Image, known: str, chance: Chance) -> ConfigRecord:
    """Return the record with the id for this metadata. It is a new one, unless this node has `known` one."""
    if known in {"", OLDER}:
        known = _LATER * (of(image) == OLDER) + urlsafe_b64encode(chance.uuid()).decode().rstrip("=")
    return ConfigRecord(*_KEY, "id", known)
