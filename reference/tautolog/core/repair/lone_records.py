"""Decides whether compaction explains the *lone* records: those that only one of two replicas has.

    one replica     [10: a=1]   [11: b=1]   [12: c=null]   [13: a=2]
    another                                                [13: a=2]

A cleaner removes a value only for a later record of its key, which both replicas get. That explains `a=1`, but not
`b=1`, so a consumer gets `b` or not, by the broker that leads. A cleaner also removes an old tombstone, but only after
the earlier values of its key. So `c=null` is a difference only if the other replica still has a value of `c`.

That takes two passes, like a round of the cleaner: `collecting` notes the keys of the lone records, and `explaining`
looks for these keys in both logs. To repeat a piece changes nothing, so a caller may give one up at any step.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

import attrs

from tautolog.common.steps import ENTRY, RECORD, Steps, bytes_cost
from tautolog.core.log.segments.segment import MAX_OFFSET
from tautolog.core.repair.copies import Copy
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import Record, batch_records

MAX_KEYS: Final = 200_000
"""With so many keys, the second pass begins early, and the first one continues after it."""


class PairedPiece(NamedTuple):
    """The batches of a follower and of its leader. Both lists are complete for `offsets`."""

    own: Sequence[Copy]
    leaders: Sequence[Copy]
    offsets: range

    def sides(self) -> Iterator[tuple[bool, Sequence[Copy], Sequence[Copy]]]:
        """Yield for each replica whether it is the follower, its batches, and those of the other one."""
        yield True, self.own, self.leaders
        yield False, self.leaders, self.own


@attrs.define
class LoneRecord:
    """The last lone record of a key."""

    offset: int
    is_own: bool
    is_tombstone: bool
    other_has_value: bool = False
    """Whether the last earlier record of the key in the other replica has a value."""

    @property
    def is_difference(self) -> bool:
        """Whether the replicas give a consumer different values, if the key has no later record."""
        return self.other_has_value or not self.is_tombstone


class LoneRecords:
    """The lone records that nothing has explained yet. `by_key` has them under a digest, because keys can be large."""

    def __init__(self) -> None:
        self.by_key: dict[bytes, LoneRecord] = {}
        self.first_offset = MAX_OFFSET
        """The first offset of the first batch with a lone record. The histories may differ from there on."""
        self.has_tombstones = False
        self.keyless_offset: int | None = None
        """The offset of a lone record without a key. Only a cleaner removes such a record."""
        self.unreadable_offset: int | None = None
        """The offset of a batch that the other replica does not have as it is, and whose records nobody can read."""

    @property
    def is_full(self) -> bool:
        """Whether it is time for `explaining`."""
        return len(self.by_key) >= MAX_KEYS

    def collecting(self, piece: PairedPiece) -> Steps[None]:
        """Note the lone records of a piece whose batches show no difference (`differences.py`)."""
        for is_own, copies, others in piece.sides():
            counterparts = {other.batch.base_offset: other for other in others}
            for copy in copies:
                yield ENTRY
                counterpart = counterparts.get(copy.batch.base_offset)
                shared: set[int] = set()
                if counterpart is not None and counterpart.batch.crc == copy.batch.crc:
                    continue
                try:
                    if counterpart is not None:
                        yield from _visiting(counterpart, piece.offsets, partial(_add_offset, shared))
                    if not copy.aborted:
                        yield from _visiting(copy, piece.offsets, partial(self._note, copy, shared, is_own=is_own))
                except RecordsError:
                    self.unreadable_offset = copy.batch.base_offset

    def _note(self, copy: Copy, shared: set[int], record: Record, *, is_own: bool) -> None:
        if record.offset in shared:
            return
        if record.key is None:
            self.keyless_offset = record.offset
            return
        digest = _digest(record.key)
        known = self.by_key.get(digest)
        if known is None or known.offset < record.offset:
            self.by_key[digest] = LoneRecord(record.offset, is_own, is_tombstone=record.value is None)
        self.first_offset = min(self.first_offset, copy.batch.base_offset)
        self.has_tombstones |= record.value is None

    def explaining(self, piece: PairedPiece) -> Steps[None]:
        """Drop each lone record whose key has a later record in this piece. The pieces must come in order."""
        for is_own, copies, _ in piece.sides():
            for copy in copies:
                yield ENTRY
                if copy.aborted:
                    continue
                try:
                    yield from _visiting(copy, piece.offsets, partial(self._explain, is_own=is_own))
                except RecordsError:  # a cleaner does not know its keys either
                    continue

    def _explain(self, record: Record, *, is_own: bool) -> None:
        if record.key is None:
            return
        digest = _digest(record.key)
        lone = self.by_key.get(digest)
        if lone is not None and record.offset > lone.offset:
            del self.by_key[digest]
        elif lone is not None and is_own != lone.is_own:
            lone.other_has_value = record.value is not None


def _visiting(copy: Copy, offsets: range, visit: Callable[[Record], None]) -> Steps[None]:
    """Give `visit` the records of a batch that have these offsets. A marker has none. Raises `RecordsError`."""
    batch = copy.batch
    if batch.is_control or not batch.record_count or batch.base_offset >= offsets.stop:
        return
    yield bytes_cost(batch.size)
    for record in batch_records(copy.data, batch):
        if record.offset in offsets:
            visit(record)
        yield RECORD


def _add_offset(offsets: set[int], record: Record) -> None:
    offsets.add(record.offset)


def _digest(key: bytes) -> bytes:
    return hashlib.blake2b(key, digest_size=16).digest()
