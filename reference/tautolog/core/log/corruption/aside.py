"""The files of records that are set aside: a replica had to give them up, but they may be the last copy.

Each truncation that sets records aside creates an *entry*, which is a folder beside that of its partition:
`orders-0@FGhl8-1FQe2tXLCl1cf8Ww-aside1767225600000`. The number is the time of the truncation, so a name is never used twice. The folder
has segment files without indexes, and a description. It outlives a move of the replica and the deletion of the topic.

Whole segments are renamed, which needs no space. Only the truncated part of the log's new last segment is copied. The copy has the suffix
`.copying` until it is durable, and the log is truncated only after its final name is durable, too. So the log still has the records of any
`.copying` file, and a start may remove it.
"""

from __future__ import annotations

import json
import re
from base64 import urlsafe_b64decode
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple

from tautolog.common.steps import FILE, bytes_cost
from tautolog.core.log.checkpoints.checkpoint import FILE as CHECKPOINT
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption.survey import BATCH_START
from tautolog.core.log.segments.scan import PIECE, scan
from tautolog.core.log.segments.segment import LOG, SWAP, offsets_of
from tautolog.core.runtime.disk_reads import awaiting_disk
from tautolog.core.runtime.ports import Storage
from tautolog.core.runtime.slices import Work
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE, Batch
from tautolog.protocol.records.errors import RecordsError

DESCRIPTION: Final = "set-aside.json"
COPYING: Final = ".copying"
UNKNOWN_END: Final = -1
"""The end offset of files that nobody has read."""
_MARK: Final = "-aside"
_PARTITION: Final = r"(?P<topic>.+)-(?P<index>\d+)@(?P<id>[\w-]{22})"
_NAME: Final = re.compile(rf"{_PARTITION}{_MARK}\d+", re.ASCII)
_LONGEST_NAME: Final = 240
"""Common file systems allow 255, and a deletion makes the name longer."""


class Reason(NamedTuple):
    """Why records are set aside, in a few words. `acknowledged` is false only if it is likely that no producer got a response for them.

    `differs` is false as long as nothing shows that the partition has gone on without them.
    """

    why: str
    acknowledged: bool = True
    differs: bool = True


class SetAsideRecords(NamedTuple):
    """The records of one entry, from `first_offset` to below `end_offset`. The end may be `UNKNOWN_END`, and `topic` may be abbreviated."""

    folder: str
    topic: str
    topic_id: bytes
    partition: int
    first_offset: int
    end_offset: int
    why: str
    acknowledged: bool
    differs: bool = True
    is_gone: bool = False
    """Whether files with these records are missing, so that they cannot all be saved."""

    @property
    def offsets(self) -> str:
        """The offsets, for people."""
        if self.end_offset < 0:
            return f"offsets from {self.first_offset} on"
        return f"offsets {self.first_offset} to {self.end_offset - 1}"


def is_entry(folder: str) -> bool:
    """Whether a top-level folder has records that are set aside."""
    return _NAME.fullmatch(folder) is not None


def partition_of(folder: str) -> tuple[str, bytes, int] | None:
    """Return the topic, its id and the index that the folder of a partition or of an entry names."""
    match = re.fullmatch(_PARTITION, folder, re.ASCII) or _NAME.fullmatch(folder)
    return match and (match["topic"], urlsafe_b64decode(match["id"] + "=="), int(match["index"]))


def new_folder(storage: Storage, log_folder: str, wall_ms: int) -> str:
    """Return an unused name for the records of the log in `log_folder`."""
    topic, _, index = log_folder.rpartition("@")[0].rpartition("-")
    number = max(wall_ms, 0)
    while True:
        suffix = f"-{index}@{log_folder.rpartition('@')[2]}{_MARK}{number}"
        folder = topic[: _LONGEST_NAME - len(suffix)] + suffix
        if not storage.list(folder):
            return folder
        number += 1


def describe(storage: Storage, folder: str, first_offset: int, end_offset: int, reason: Reason) -> None:
    """Write the description. Raises `StorageError`."""
    fields = {"first_offset": first_offset, "end_offset": end_offset, **reason._asdict()}
    storage.replace(f"{folder}/{DESCRIPTION}", json.dumps(fields).encode() + b"\n")


def copying(storage: Storage, source: str, position: int, end: int, target: str) -> Work:
    """Append the bytes of `source` from `position` to `end` to `target`. Raises `StorageError`."""
    for start in range(position, end, PIECE):
        piece = yield from awaiting_disk(storage, partial(storage.read, source, start, min(PIECE, end - start)))
        storage.append(target, piece)
        yield FILE + 2 * bytes_cost(len(piece))


def files(storage: Storage, folder: str) -> list[str]:
    """Return the paths of the files with batches, in the order of their offsets."""
    return [f"{folder}/{name}" for name in storage.list(folder) if name.endswith((LOG, SWAP))]


def tidy(storage: Storage, folder: str) -> None:
    """Remove the unfinished copy of an interrupted truncation, and the description if no records remain. Raises `StorageError`."""
    for name in storage.list(folder):
        if name.endswith(COPYING):
            storage.remove(f"{folder}/{name}")
    if not files(storage, folder):
        storage.remove(f"{folder}/{DESCRIPTION}")


def first_offset(storage: Storage, folder: str) -> int | None:
    """Return where the records in a folder of segments begin, or None if it has none. This reads no batch."""
    if not any(map(storage.size, files(storage, folder))):
        return None
    return max(checkpoint_of(storage, folder).start_offset, min(offsets_of(storage.list(folder), LOG), default=0))


def checkpoint_of(storage: Storage, folder: str) -> Checkpoint:
    """Return the checkpoint in a folder, or that of an empty log if it is missing or corrupt."""
    path = f"{folder}/{CHECKPOINT}"
    size = storage.size(path)
    return (Checkpoint.decode(storage.read(path, 0, size)) if size else None) or Checkpoint()


def read_entry(storage: Storage, folder: str) -> SetAsideRecords | None:
    """Return the entry in a folder, or None if it has no records. It survives the loss of its description."""
    names, named = storage.list(folder), partition_of(folder)
    if named is None or not any(name.endswith((LOG, SWAP)) for name in names):
        return None
    path = f"{folder}/{DESCRIPTION}"
    try:
        fields = json.loads(bytes(storage.read(path, 0, storage.size(path))) if DESCRIPTION in names else b"")
        offsets = int(fields["first_offset"]), int(fields["end_offset"])
        reason = Reason(str(fields["why"]), bool(fields["acknowledged"]), bool(fields.get("differs", True)))
    except (ValueError, KeyError, TypeError, OverflowError):
        offsets, reason = (
            (first_offset(storage, folder) or 0, UNKNOWN_END),
            Reason("the reason is unknown, because the file that describes them is missing or damaged"),
        )
    return SetAsideRecords(folder, *named, *offsets, reason.why, reason.acknowledged, reason.differs)


def entries(storage: Storage) -> list[SetAsideRecords]:
    """Return all entries on a disk. This changes nothing. `partition.losses.former_replicas` knows more, which need the metadata."""
    folders = filter(is_entry, (name.removesuffix("/") for name in storage.list("")))
    return [entry for folder in folders if (entry := read_entry(storage, folder)) is not None]


def batches(storage: Storage, entry: SetAsideRecords) -> Iterator[tuple[Batch, Buffer]]:
    """Yield the intact batches of an entry, each with the buffer for `batch.position`."""
    for path in files(storage, entry.folder):
        for _, batch, chunk in intact(storage, path, 0):
            if batch is not None and batch.next_offset > entry.first_offset:
                yield batch, chunk


def intact(storage: Storage, path: str, position: int) -> Iterator[tuple[int, Batch | None, Buffer]]:
    """`scan` for a file that may be corrupt. For corrupt bytes it yields None as the batch, with the position at which the search continues."""
    size = storage.size(path)
    while position < size:
        try:
            for found in scan(storage, path, position, size, verify=True):
                position = found[0] + found[1].size
                yield found
        except RecordsError:
            start = BATCH_START.search(storage.read(path, position + 1, PIECE + HEADER_SIZE))
            position += PIECE if start is None else 1 + start.start()
            yield position, None, b""
