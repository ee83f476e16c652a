"""Snapshots of the metadata log (KIP-630): files that replace all records below an offset.

The name of a snapshot is `OFFSET-EPOCH.checkpoint`, and it is in the folder of the log. It has a header, batches of
records, the voters, and a footer. A damaged or incomplete snapshot is refused.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from tautolog.core.quorum.records import (
    ControlType,
    FirstBatch,
    control_type,
    kraft_version,
    read_epochs,
    read_voters,
    snapshot_footer,
    snapshot_header,
    voters_record,
)
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import Storage
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch, batches, check
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Pair, batch_records, build

RELOAD_AFTER_EXCEPTION = Part.QUORUM

_NAME: Final = re.compile(r"(\d{20})-(\d{10})\.checkpoint")


class SnapshotId(NamedTuple):
    """The id of a snapshot. It replaces all records below `offset`. `epoch` is the epoch of the last of them."""

    offset: int
    epoch: int

    @property
    def path(self) -> str:
        return f"{METADATA_FOLDER}/{self.offset:020d}-{self.epoch:010d}.checkpoint"


class Snapshot(NamedTuple):
    """The content of a snapshot: the records of the state machine, and the voters if there are any.

    `values` can be read once. They are decoded then, so that the reader can spread this work over many steps.
    """

    values: Iterable[bytes]
    voters: Voters | None
    epochs: Sequence[FirstBatch] = ()


def stored(storage: Storage) -> list[SnapshotId]:
    """All snapshots on this disk, the newest last."""
    found = map(_NAME.fullmatch, storage.list(METADATA_FOLDER))
    return sorted(SnapshotId(int(match[1]), int(match[2])) for match in found if match)


def encode(values: Sequence[bytes], voters: Voters, *, epoch: int, wall_ms: int) -> bytes:
    """Encode a snapshot file."""
    return b"".join(batch for _, batch in encoded(values, voters, epoch=epoch, wall_ms=wall_ms))


def encoded(
    values: Iterable[bytes],
    voters: Voters,
    *,
    epoch: int,
    wall_ms: int,
    epochs: Sequence[FirstBatch] = (),
    limits: NodeLimits = SHIPPED,
) -> Iterator[tuple[int, Buffer]]:
    """Yield the batches of a snapshot file, each after the number of its records."""
    offset = 0

    def batch(pairs: list[Pair], *, control: bool) -> tuple[int, Buffer]:
        nonlocal offset
        base, offset = offset, offset + len(pairs)
        return len(pairs), build(pairs, timestamp=wall_ms, base_offset=base, leader_epoch=epoch, control=control)

    yield batch([snapshot_header(wall_ms, epochs), kraft_version(1), voters_record(voters.record)], control=True)
    left = iter(values)
    while some := list(islice(left, limits.snapshot_batch_records)):
        yield batch([(None, value) for value in some], control=False)
    yield batch([snapshot_footer()], control=True)


def decode(data: Buffer, name: str) -> Snapshot:
    """Return the content of a snapshot file. Raises `RecordsError` if the file is damaged or incomplete."""
    found: list[Batch] = []
    voters = None
    epochs: list[FirstBatch] = []
    complete = False
    for batch in batches(data):
        if complete or not check(data, batch.position, batch):
            raise RecordsError(f"{name} is damaged at byte {batch.position}")
        if not batch.is_control:
            found.append(batch)
            continue
        for record in batch_records(data, batch):
            kind = control_type(record)
            complete = kind == ControlType.SNAPSHOT_FOOTER
            if kind == ControlType.KRAFT_VOTERS:
                voters = Voters.of(read_voters(record))
            elif kind == ControlType.SNAPSHOT_HEADER:
                epochs = read_epochs(record)
    if not complete:
        raise RecordsError(f"{name} is incomplete: its footer is missing")
    return Snapshot((record.value or b"" for batch in found for record in batch_records(data, batch)), voters, epochs)
