"""Finds the intact batches that a damaged metadata log cannot use. They may have gaps, so only a recovery applies them.

Nothing here changes a log or a snapshot.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from tautolog.core.log.corruption import aside
from tautolog.core.log.recovery.folder import INVALID
from tautolog.core.log.segments.segment import LOG, file_name, offsets_of
from tautolog.core.quorum import snapshots, state
from tautolog.core.quorum.losses import Position
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import Storage
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.METADATA_LOG  # no other log could restore it, so the node stops instead

_ANY_OFFSET: Final = 2**62


class Remains(NamedTuple):
    """The batches in their order, each with its bytes. The log has reached `end`, and `missing` of its offsets are in no batch."""

    batches: Sequence[tuple[Batch, Buffer]]
    end: Position
    first_missing: int
    missing: int


def behind_loss(storage: Storage, start: Position, end: Position) -> Remains:
    """Return what starts have cut off between two positions."""
    return _of(_between(storage, start, end, [INVALID]), start, end)


def of_unreadable(storage: Storage, required: Position) -> Remains:
    """Return what is intact in a folder that no start can open, because it lacks the begin of the metadata.

    A segment stays until a snapshot has passed its end. So the segments may still have all that a damaged snapshot had.
    """
    snapshot = max(snapshots.stored(storage), default=SnapshotId(0, 0))
    after_snapshot = Position(snapshot.epoch, snapshot.offset)
    limit = Position(max(state.load(storage).epoch, snapshot.epoch, required.epoch), _ANY_OFFSET)
    later = _between(storage, after_snapshot, limit, [LOG, INVALID])
    end = max(required, _end(later[-1][0]) if later else after_snapshot)
    rest = _of(later, after_snapshot, end)
    if not snapshot.offset:
        return rest
    earlier = _between(storage, Position(), after_snapshot, [LOG])
    if not _of(earlier, Position(), after_snapshot).missing and _end(earlier[-1][0]) == after_snapshot:
        return rest._replace(batches=[*earlier, *later])
    rest = rest._replace(batches=[*_intact(storage, snapshot.path), *later])
    try:
        snapshots.decode(storage.read(snapshot.path, 0, storage.size(snapshot.path)), snapshot.path)
    except RecordsError:  # it does not say from which offsets its records are
        return rest._replace(first_missing=0, missing=rest.missing + snapshot.offset)
    return rest


def _of(batches: Sequence[tuple[Batch, Buffer]], start: Position, end: Position) -> Remains:
    first_missing = start.offset
    for batch, _ in batches:
        if batch.base_offset == first_missing:
            first_missing = batch.next_offset
    missing = end.offset - start.offset - sum(batch.record_count for batch, _ in batches)
    return Remains(batches, end, first_missing, max(missing, 0))


def _between(storage: Storage, start: Position, end: Position, suffixes: list[str]) -> list[tuple[Batch, Buffer]]:
    """An earlier cut may have removed uncommitted batches at the same offsets. Their epochs are lower."""
    names = storage.list(METADATA_FOLDER)
    paths = [file_name(METADATA_FOLDER, base, suffix) for suffix in suffixes for base in offsets_of(names, suffix)]
    found = [item for path in paths for item in _intact(storage, path)]
    chosen = []
    for batch, data in sorted(found, key=lambda item: (item[0].base_offset, -item[0].leader_epoch)):
        fits = start.offset <= batch.base_offset < batch.next_offset <= end.offset
        if fits and start.epoch <= batch.leader_epoch <= end.epoch:
            start = _end(batch)
            chosen.append((batch, data))
    return chosen


def _intact(storage: Storage, path: str) -> list[tuple[Batch, Buffer]]:
    found: list[tuple[Batch, Buffer]] = []
    for _, batch, chunk in aside.intact(storage, path, 0):
        if batch is not None:
            found.append((batch, bytes(chunk[batch.position : batch.position + batch.size])))
    for batch, _ in found:
        batch.position = 0
    return found


def _end(batch: Batch) -> Position:
    return Position(batch.leader_epoch, batch.next_offset)
