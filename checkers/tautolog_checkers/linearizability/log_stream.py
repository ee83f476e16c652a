"""Checks append-only logs in a packed file block by block. The memory depends on the number of values only.

The conditions are those of `logs`. Operations come in the order of their returns, so only the last known lengths of
each log are kept. If an offset can only be explained by an unknown append, `logs` must decide.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable

import attrs

from tautolog_checkers.history.packed import APPEND, READ, LogBlock

NAME = "log positions, streamed"
NOTHING = -(1 << 63)
PAST = 1 << 12
"""How many known lengths of a log are kept."""
ROOM = 1 << 22
"""How far an offset may be ahead of all known offsets. Without this limit, the memory would depend on the offset."""


class NeedsAllError(Exception):
    """The whole history is needed to decide."""


class _Partition:
    """The knowledge about one log."""

    __slots__ = ("appended", "lengths", "times", "values")

    def __init__(self) -> None:
        self.values = array("q")
        self.appended = bytearray()
        self.times: list[int] = [-1]
        self.lengths: list[int] = [0]

    def grow(self, end: int) -> None:
        """Make room for offsets below `end`."""
        size = len(self.values)
        if end > size + ROOM:
            raise NeedsAllError
        more = max(end, size + (size >> 3) + 256) - size
        self.values.extend(array("q", [NOTHING]) * more)
        self.appended.extend(bytes(more))

    def learn(self, offset: int, told: array[int]) -> int | None:
        """Store the values from `offset` on. Returns the first offset that already has another value, or None."""
        known = self.values
        for place, value in enumerate(told, offset):
            if known[place] == NOTHING:
                known[place] = value
            elif known[place] != value:
                return place
        return None


@attrs.frozen
class Broken:
    """The contradiction: the partition, the position of the operation's call, and the reason."""

    partition: int
    call: int
    reason: str


def check_blocks(
    blocks: Iterable[LogBlock], look: Callable[[], None] | None = None
) -> tuple[Broken | None, int, list[int]]:
    """Check the logs of a history.

    Args:
        blocks: the operations in the order of their returns; those that never returned are last.
        look: called for each block; may raise an exception to stop.

    Returns:
        The contradiction or None, the number of operations, and the partitions.

    Raises:
        NeedsAllError: the whole history is needed to decide.

    """
    partitions: dict[int, _Partition] = {}
    count = 0
    last = -1
    unknown = False
    for block in blocks:
        if look is not None:
            look()
        count += len(block.kinds)
        returned, last = _ordered(block, last)
        unknown = unknown or returned < len(block.kinds)
        broken = _check_block(block, partitions)
        if broken is not None:
            return broken, count, list(partitions)
    for number, partition in partitions.items():
        length = partition.lengths[-1]
        if partition.appended.find(0, 0, length) >= 0:
            if unknown:
                raise NeedsAllError
            offset = partition.appended.find(0, 0, length)
            return Broken(number, -1, f"nobody appended offset {offset} of {number}"), count, list(partitions)
    return None, count, list(partitions)


def _ordered(block: LogBlock, last: int) -> tuple[int, int]:
    """Return how many operations of a block returned, and the last return. Raises `NeedsAllError` for any other order.

    `NOTHING` marks unknown values, so a block that contains this number cannot be checked here.
    """
    returns = block.returns
    returned = len(returns)
    while returned and returns[returned - 1] < 0:
        returned -= 1
    known = returns[:returned].tolist()
    if known and (known[0] <= last or known != sorted(known)):
        raise NeedsAllError
    if block.values.itemsize == 8 and NOTHING in block.values:
        raise NeedsAllError
    return returned, known[-1] if known else last


def _check_block(block: LogBlock, partitions: dict[int, _Partition]) -> Broken | None:
    values_of = block.values
    at = 0
    last, partition = None, None
    columns = zip(block.kinds, block.partitions, block.calls, block.returns, block.offsets, block.counts, strict=True)
    for kind, number, call, ret, offset, many in columns:
        if ret <= call:
            if ret >= 0:
                raise NeedsAllError
            at += many
            continue
        if number != last or partition is None:
            last, partition = number, partitions.get(number)
            if partition is None:
                partition = partitions[number] = _Partition()
        known, times, lengths = partition.values, partition.times, partition.lengths
        end = offset + many
        if end > len(known):
            partition.grow(end)
        if many == 1:
            value = values_of[at]
            there = known[offset]
            if there != value:
                if there != NOTHING:
                    return Broken(number, call, f"offset {offset} of {number} holds {there} and {value}")
                known[offset] = value
        elif many:
            told = values_of[at : at + many]
            if known[offset:end] != told:
                broken = partition.learn(offset, told)
                if broken is not None:
                    return Broken(number, call, f"offset {broken} of {number} holds two values")
        at += many
        if kind != READ:
            most = end
            if kind == APPEND:
                if partition.appended[offset]:
                    return Broken(number, call, f"two appends returned offset {offset} of {number}")
                partition.appended[offset] = 1
                most = offset
            if lengths[-1] > most:
                step = -1
                while times[step] >= call:
                    step -= 1
                    if step < -len(times):
                        raise NeedsAllError
                if lengths[step] > most:
                    return Broken(
                        number,
                        call,
                        f"an operation found at most {most} record{'s' * (most != 1)} in {number}, but it already had {lengths[step]}",
                    )
        if many and end > lengths[-1]:
            times.append(ret)
            lengths.append(end)
            if len(times) > 2 * PAST:
                del times[:PAST]
                del lengths[:PAST]
    return None
