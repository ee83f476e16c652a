"""The content of the objects in the store. Each decoder raises `RecordsError` for bytes that are damaged or of a later version.

A *part* has whole batches as they were in the log, and nothing else. It consists of *chunks*, the units of a read. The checksum of a
batch covers neither its offset nor its leader epoch, so the index has a checksum for each chunk.

The index object has two sections, so that a read does not load the producers:

    index      magic 4 · version 2 · upload id 16 · chunks 4 · aborted transactions 4 · the chunks · the transactions · crc32c 4
    producers  a snapshot as in `core/log/producers/states.py`, which has its own checksum

The objects that describe the bucket are JSON, so that people and other programs can read them.
"""

from __future__ import annotations

import json
from bisect import bisect_right
from itertools import starmap
from operator import attrgetter
from struct import Struct
from typing import Any, Final, NamedTuple

from tautolog.core.log.producers.aborted import Aborted
from tautolog.core.remote.segments import EpochStart, RemoteSegment
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.crc32c import crc32c
from tautolog.protocol.records.errors import RecordsError

VERSION: Final = 1

_MAGIC: Final = b"TLRS"
_HEADER: Final = Struct(">4sH16sII")
_CHUNK: Final = Struct(">qIIIIq")
_ABORTED: Final = Struct(">qqq")
_CRC_BYTES: Final = 4
_END_OFFSET: Final = attrgetter("end_offset")


class Chunk(NamedTuple):
    """Whole batches at `position` in a part. They follow those of the chunk before, and end below `end_offset`."""

    end_offset: int
    part: int
    position: int
    size: int
    crc: int
    max_timestamp: int

    def check(self, data: Buffer) -> None:
        """Raise `RecordsError` unless `data` are the bytes of this chunk."""
        if len(data) != self.size or crc32c(data) != self.crc:
            raise RecordsError(f"the {self.size} bytes at position {self.position} have a wrong checksum")


class Index(NamedTuple):
    """The chunks of a segment, and the aborted transactions with records or a marker in it, in the order of their markers.

    A segment ends below the last stable offset, so each of its transactions had ended before the upload, though perhaps after the
    end of the segment. A transaction that is open in the producer states and is not in `aborted` was committed.
    """

    chunks: list[Chunk]
    aborted: list[Aborted]

    def place_of(self, offset: int) -> int:
        """Return the index of the first chunk that ends after `offset`."""
        return bisect_right(self.chunks, offset, key=_END_OFFSET)


def encode_index(upload_id: bytes, index: Index) -> bytes:
    """Return the first section of the index object."""
    header = _HEADER.pack(_MAGIC, VERSION, upload_id, len(index.chunks), len(index.aborted))
    content = b"".join([header, *starmap(_CHUNK.pack, index.chunks), *starmap(_ABORTED.pack, index.aborted)])
    return content + crc32c(content).to_bytes(_CRC_BYTES, "big")


def decode_index(segment: RemoteSegment, data: Buffer) -> Index:
    """Decode the first `segment.index_bytes` of the index object."""
    content, crc = memoryview(data)[:-_CRC_BYTES], int.from_bytes(data[-_CRC_BYTES:], "big")
    if len(content) < _HEADER.size or crc32c(content) != crc:
        raise RecordsError("the index has a wrong checksum")
    magic, version, upload_id, chunks, aborted = _HEADER.unpack_from(content)
    if (magic, version) != (_MAGIC, VERSION):
        raise RecordsError(f"the index has version {version}, which is not known here")
    middle = _HEADER.size + chunks * _CHUNK.size
    if upload_id != segment.upload_id or len(content) != middle + aborted * _ABORTED.size:
        raise RecordsError("the index belongs to another segment")
    return Index(
        list(starmap(Chunk, _CHUNK.iter_unpack(content[_HEADER.size : middle]))),
        list(starmap(Aborted, _ABORTED.iter_unpack(content[middle:]))),
    )


class PartitionDescription(NamedTuple):
    """What a new cluster must know about a partition, besides its segments. `configs` are those that were set on the topic.

    Segments below `start_offset`, and those of a leader epoch below `removed_below_epoch`, wait for their removal.
    `start_offset` is -1 before the first segment. The segments up to `end_offset` were published, and there may be later ones. It is -1
    if that is unknown: an object from before data version 4 lacks it.
    """

    topic: str
    partitions: int
    replication_factor: int
    configs: dict[str, str]
    start_offset: int
    removed_below_epoch: int
    end_offset: int = -1


def encode_state(state: PartitionDescription) -> bytes:
    """Return the content of a state object."""
    return _sealed({name: value for name, value in state._asdict().items() if (name, value) != ("end_offset", -1)})


def decode_state(data: Buffer) -> PartitionDescription:
    """Decode a state object."""
    try:
        state = PartitionDescription(**_opened(data))
    except TypeError as error:
        raise RecordsError(f"it is not the state of a partition: {error}") from None
    values: list[Any] = list(state)  # their types are not checked yet
    topic, partitions, factor, configs, *offsets = values
    if not (
        isinstance(topic, str)
        and _are_within([partitions], 1, 2**31)
        and _are_within([factor], 1, 2**15)
        and isinstance(configs, dict)
        and all(isinstance(value, str) and len(name) + len(value) < 2**15 for name, value in configs.items())
        and _are_within(offsets, -1, 2**63)
    ):
        raise RecordsError("it has a value that no partition can have")
    return state


def encode_published(segment: RemoteSegment) -> bytes:
    """Return the content of the object that says that `segment` was published."""
    return _sealed(segment._asdict() | {"upload_id": segment.upload_id.hex()})


def decode_published(data: Buffer) -> RemoteSegment:
    """Decode such an object."""
    fields = _opened(data)
    try:
        fields["upload_id"] = bytes.fromhex(fields["upload_id"])
        fields["epochs"] = list(starmap(EpochStart, fields["epochs"]))
        segment = RemoteSegment(**fields)
    except (KeyError, TypeError, ValueError) as error:
        raise RecordsError(f"it does not describe a segment: {error}") from None
    if not (
        _are_within([segment.base_offset, segment.end_offset, segment.size_bytes], 0, 2**63)
        and segment.base_offset < segment.end_offset
        and _are_within([segment.parts, segment.index_bytes, len(segment.epochs)], 1, 2**31)
        and _are_within([segment.leader_epoch, segment.producers_bytes], 0, 2**31)
        and _are_within([segment.max_timestamp, segment.newest_ms], -(2**63), 2**63)
        and _are_within([start.epoch for start in segment.epochs], -1, 2**31)
        and _are_within([start.offset for start in segment.epochs], 0, 2**63)
    ):
        raise RecordsError("it has a value that no segment can have")
    return segment


def _are_within(values: list[Any], lowest: int, above: int) -> bool:
    """A checksum finds damage, but anybody who can write an object can also compute it."""
    return all(type(value) is int and lowest <= value < above for value in values)


def _checksum(fields: dict[str, Any]) -> int:
    return crc32c(json.dumps(fields, sort_keys=True).encode())


def _sealed(fields: dict[str, Any]) -> bytes:
    return json.dumps({"version": VERSION, **fields, "crc32c": _checksum(fields)}, sort_keys=True).encode()


def _opened(data: Buffer) -> dict[str, Any]:
    try:
        fields = json.loads(bytes(data))
    except (ValueError, RecursionError):
        raise RecordsError("it is not JSON") from None
    if not isinstance(fields, dict) or fields.pop("version", None) != VERSION:
        raise RecordsError("its version is not known here")
    if fields.pop("crc32c", None) != _checksum(fields):
        raise RecordsError("it has a wrong checksum")
    return fields
