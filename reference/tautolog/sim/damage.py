"""Damages the logs of partitions, but only where a broker guarantees to notice it and to get the records again from another replica.

A broker verifies what follows the recovery point when it starts, and each batch that it copies or cleans. It does not repair damage below
the recovery point or in the metadata log. And as in Apache Kafka, no checksum covers the offset, the length and the epoch of a batch.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from tautolog.core.log.checkpoint import FILE, Checkpoint
from tautolog.core.log.segment import LOG, file_name, offsets_of
from tautolog.core.records.batch import HEADER_SIZE, Batch, batches
from tautolog.core.records.errors import RecordsError
from tautolog.sim.disk import SimDisk

PARTITION_LOGS: Final = f"*@*/*{LOG}"


class _Stored(NamedTuple):
    """One batch in a file."""

    path: str
    position: int
    data: bytes


def _verified_at_start(disk: SimDisk) -> list[_Stored]:
    """The whole batches behind the recovery points."""
    found = []
    with disk.without_faults():
        for folder in (name.rstrip("/") for name in disk.list("") if "@" in name):
            names = disk.list(folder)
            point = (Checkpoint.decode(_content(disk, f"{folder}/{FILE}")) if FILE in names else None) or Checkpoint()
            for base in (base for base in offsets_of(names, LOG) if base >= point.segment):
                path = file_name(folder, base, LOG)
                data = _content(disk, path)
                found += [
                    _Stored(path, batch.position, data[batch.position :][: batch.size])
                    for batch in _whole(data)
                    if batch.base_offset >= point.recovery_point
                ]
    return found


def _whole(data: bytes) -> Iterator[Batch]:
    """The batches with records at the start of `data`. A read or a power cut can leave a part of one behind them."""
    with suppress(RecordsError):
        yield from (batch for batch in batches(data) if batch.size > HEADER_SIZE)


def _content(disk: SimDisk, path: str) -> bytes:
    return bytes(disk.read(path, 0, disk.size(path)))


def flip_stored_bit(disk: SimDisk, choice: int) -> None:
    """Flip one bit of a record that the next start verifies."""
    if stored := _verified_at_start(disk):
        choice, number = divmod(choice, len(stored))
        path, position, data = stored[number]
        disk.rot(path, position + HEADER_SIZE + choice % (len(data) - HEADER_SIZE), 1 << choice % 8)


def misdirect_last_write(disk: SimDisk, choice: int) -> None:
    """Move the last batch of a segment into the middle of an earlier one that the next start verifies, and leave zeros."""
    stored = _verified_at_start(disk)
    last = {batch.path: batch for batch in stored}
    if earlier := [batch for batch in stored if batch is not last[batch.path]]:
        path, position, data = earlier[choice % len(earlier)]
        _overwrite(disk, path, last[path].position, bytes(len(last[path].data)))
        _overwrite(disk, path, position + len(data) // 2, last[path].data)


def _overwrite(disk: SimDisk, path: str, position: int, data: bytes) -> None:
    with disk.without_faults():
        before = bytes(disk.read(path, position, len(data)))
    for at, (old, new) in enumerate(zip(before, data, strict=True), position):
        disk.rot(path, at, old ^ new)


def byte_of_a_record(data: bytes, choice: int) -> int | None:
    """The position of a byte that a checksum covers, if `data` begins with a whole batch."""
    whole = list(_whole(data))
    if not whole:
        return None
    batch = whole[choice % len(whole)]
    return batch.position + HEADER_SIZE + choice % (batch.size - HEADER_SIZE)
