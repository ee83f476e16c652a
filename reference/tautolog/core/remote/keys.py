"""The keys of the objects in the store.

    CLUSTER_ID/TOPIC/TOPIC_ID/PARTITION/
        BASE_OFFSET-LEADER_EPOCH-UPLOAD_ID.00000.data    the batches of a segment, in parts
        BASE_OFFSET-LEADER_EPOCH-UPLOAD_ID.index         its index, and the states of the producers at its end
        BASE_OFFSET-LEADER_EPOCH-UPLOAD_ID.published     written after the metadata log has committed the segment
        BASE_OFFSET-LEADER_EPOCH-UPLOAD_ID.foreign       empty: the cluster that has the store does not know this segment
        state-METADATA_OFFSET.json                       the topic and the start offset; the highest number counts

Each upload draws its own id, so a key never gets other bytes than those of its first put. The numbers have a fixed width, so a list
returns the uploads of a partition in the order of their offsets, and then the states.

The claim is in the folder `=claim` of the cluster id. Two clusters may use one prefix, because each changes only the folders of its own
topic ids.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import quote

from tautolog.core.remote.segments import RemoteSegment

INDEX: Final = "index"
PUBLISHED: Final = "published"
FOREIGN: Final = "foreign"
STATES: Final = "state-"

_UPLOAD: Final = re.compile(r"([0-9]{20})-([0-9]{10})-([0-9a-f]{32})\.([0-9]{5,}\.data|index|published|foreign)")
_STATE: Final = re.compile(r"state-([0-9]{20})\.json")


class UploadName(NamedTuple):
    """What the keys of one upload say about it."""

    base_offset: int
    leader_epoch: int
    upload_id: bytes


def name_of(segment: RemoteSegment) -> UploadName:
    """Return the name of the upload that has made a segment."""
    return UploadName(segment.base_offset, segment.leader_epoch, segment.upload_id)


def cluster_folder(cluster_id: str) -> str:
    """Return the folder of a cluster. Its id is any text, so it is escaped."""
    return quote(cluster_id, safe="").replace(".", "%2E").replace("~", "%7E").replace("%", "=")


def topic_folder(cluster_id: str, topic: str, topic_id: bytes) -> str:
    """Return the folder of a topic."""
    return f"{cluster_folder(cluster_id)}/{topic}/{topic_id.hex()}"


def partition_folder(cluster_id: str, topic: str, topic_id: bytes, index: int) -> str:
    """Return the folder of a partition. The other functions take it as `folder`."""
    return f"{topic_folder(cluster_id, topic, topic_id)}/{index}"


def _key(folder: str, upload: UploadName | RemoteSegment, suffix: str) -> str:
    return f"{folder}/{upload.base_offset:020d}-{upload.leader_epoch:010d}-{upload.upload_id.hex()}.{suffix}"


def before(folder: str, base_offset: int) -> str:
    """Return a text that comes after the keys of all uploads below this base offset, and before all others."""
    return f"{folder}/{base_offset:020d}"


def part_key(folder: str, upload: UploadName | RemoteSegment, part: int) -> str:
    """Return the key of an object with batches. Parts count from 0."""
    return _key(folder, upload, f"{part:05d}.data")


def index_key(folder: str, upload: UploadName | RemoteSegment) -> str:
    """Return the key of the index object."""
    return _key(folder, upload, INDEX)


def published_key(folder: str, upload: UploadName | RemoteSegment) -> str:
    """Return the key of the object that says that this upload was published."""
    return _key(folder, upload, PUBLISHED)


def foreign_key(folder: str, upload: UploadName) -> str:
    """Return the key of the object that says that another cluster with the same ids has published this upload."""
    return _key(folder, upload, FOREIGN)


def state_key(folder: str, metadata_offset: int) -> str:
    """Return the key of the description of a partition as it was at this offset of the metadata log."""
    return f"{folder}/{STATES}{metadata_offset:020d}.json"


def upload_of(key: str) -> tuple[UploadName, str] | None:
    """Return the upload to which a key belongs and the suffix of the key, or None for any other key."""
    found = _UPLOAD.fullmatch(key.rpartition("/")[2])
    if found is None:
        return None
    return UploadName(int(found[1]), int(found[2]), bytes.fromhex(found[3])), found[4]


def state_of(key: str) -> int | None:
    """Return the metadata offset in the key of a state, or None for any other key."""
    found = _STATE.fullmatch(key.rpartition("/")[2])
    return None if found is None else int(found[1])
