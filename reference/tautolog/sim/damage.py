"""Damages the logs of partitions and the metadata log, but only where a broker guarantees to notice it and to get the records again from another replica.

A broker verifies what follows the recovery point when it starts, and cuts its log at damage there. Below the recovery point it repairs
damage, also in the fields that no checksum covers. It does not check the data that it has just appended again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from tautolog.core.log.checkpoints import manifest
from tautolog.core.log.checkpoints.checkpoint import FILE, Checkpoint
from tautolog.core.log.corruption.aside import checkpoint_of
from tautolog.core.log.segments.segment import LOG, SWAP, file_name, offsets_of
from tautolog.core.quorum import losses
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.protocol.records.batch import CHECKED_FROM, HEADER_SIZE, Batch, batches
from tautolog.protocol.records.errors import RecordsError
from tautolog.sim.disk import SimDisk

PARTITION_LOGS: Final = f"*@*/*{LOG}"


class _Stored(NamedTuple):
    """One batch in a file."""

    path: str
    position: int
    data: bytes


def notes_on(disk: SimDisk) -> dict[str, manifest.Note]:
    """The notes in the files of the manifest."""
    with disk.without_faults():
        return manifest.read(disk.list(""), lambda name: disk.read(name, 0, disk.size(name)))[0]


def noted_end(disk: SimDisk, folder: str) -> int:
    """The offset below which the files of a disk say that a log was synced. A start cannot tell later damage from a torn write."""
    with disk.without_faults():
        return notes_on(disk).get(folder, manifest.Note()).synced_end_with(checkpoint_of(disk, folder))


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


def flip_metadata_bit(disk: SimDisk, choice: int) -> None:
    """Flip any bit of a batch of the metadata log that the node knows as committed and synced, also outside of its checksum."""
    with disk.without_faults():
        noted = disk.durable_read(f"{METADATA_FOLDER}/{losses.FILE}", 0, 100).split()
        paths = [file_name(METADATA_FOLDER, base, LOG) for base in offsets_of(disk.list(METADATA_FOLDER), LOG)]
        stored = [
            (path, batch)
            for path in paths
            for batch in _whole(_content(disk, path))
            if noted and batch.next_offset <= int(noted[1])
        ]
    if stored:
        choice, number = divmod(choice, len(stored))
        path, batch = stored[number]
        choice, anywhere = divmod(choice, 3)
        choice, at = divmod(choice, batch.size if anywhere else CHECKED_FROM)
        disk.rot(path, batch.position + at, 1 << choice % 8)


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
    disk.rot(path, position, *(old ^ new for old, new in zip(before, data, strict=True)))


def byte_of_a_record(data: bytes, choice: int) -> int | None:
    """The position of a byte that a checksum covers, if `data` begins with a whole batch."""
    whole = list(_whole(data))
    if not whole:
        return None
    batch = whole[choice % len(whole)]
    return batch.position + HEADER_SIZE + choice % (batch.size - HEADER_SIZE)


def spoil_old_batch(disk: SimDisk, choice: int, unchecked_from: Callable[[str], int]) -> None:
    """Change a batch below a recovery point: one bit, the whole header, or this batch and the next batch.

    `unchecked_from` is called with the folder of a log.
    """
    logs = [old for folder in disk.list("") if "@" in folder and (old := _old(disk, folder[:-1], unchecked_from))]
    if not logs:
        return
    choice, number = divmod(choice, len(logs))
    choice, index = divmod(choice, len(logs[number]))
    (path, position, data), offset, between_gaps = logs[number][index]
    choice, shape = divmod(choice, 6)
    if shape < 4:
        # Nothing shows a wrong offset inside a gap of a compacted log, or an epoch that is that of the next batch.
        hidden = {15, *(range(4, 8) if between_gaps else ())}
        places = [at for at in range(len(data) if shape < 2 else 17) if at not in hidden]
        choice, at = divmod(choice, len(places))
        disk.spoil(path, position + places[at], bytes([data[places[at]] ^ 1 << choice % 8]), offset)
        return
    following = [one.data for one, _, _ in logs[number][index + 1 : index + 2] if one.path == path]
    disk.spoil(path, position, bytes(HEADER_SIZE if shape == 4 else len(b"".join([data, *following]))), offset)


def _old(disk: SimDisk, folder: str, unchecked_from: Callable[[str], int]) -> list[tuple[_Stored, int, bool]]:
    """The batches that no start scans, also after a power cut. Each has its offset, and whether it may have a gap beside it."""
    found = []
    with disk.without_faults():
        names, path = disk.list(folder), f"{folder}/{FILE}"
        now = Checkpoint.decode(_content(disk, path)) if FILE in names else None
        durable = Checkpoint.decode(disk.durable_read(path, 0, 1 << 16))
        if now is None or durable is None or any(name.endswith(SWAP) for name in names):
            return []
        end = min(now.recovery_point, durable.recovery_point, unchecked_from(folder))
        for base in offsets_of(names, LOG):
            path = file_name(folder, base, LOG)
            data = _content(disk, path)
            stored = list(_whole(data)) if disk.durable_read(path, 0, 1) else []
            dense = sum(batch.last_offset_delta + 1 for batch in stored) == (
                stored[-1].next_offset - base if stored else 0
            )
            found += [
                (_Stored(path, batch.position, data[batch.position :][: batch.size]), batch.base_offset, not dense)
                for batch in stored
                if now.start_offset <= batch.base_offset and batch.next_offset <= end
            ]
    return found
