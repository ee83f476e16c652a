"""Long work with a result, and its costs. A caller that is a job of `slices` uses `yield from`; any other caller uses `finish`."""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import closing
from typing import Final, TypeAlias, TypeVar

ENTRY: Final = 1
"""The cost of looking at one entry of a table in memory."""
KIBIBYTE: Final = 2
"""The cost of reading, copying or decompressing 1,024 bytes."""
RECORD: Final = 10
"""The cost of decoding or encoding one record, or the header of one batch."""
FILE: Final = 100
"""The cost of creating, opening, renaming or removing one file."""
SPAN: Final = 4
"""The cost of finding the fields of one record, without decoding them."""

T = TypeVar("T")
Steps: TypeAlias = Generator[int, None, T]
"""Yields costs, as `slices.Work` does, and returns its result."""


def finish(steps: Steps[T]) -> T:
    """Do all the work now."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


def restarting(begin: Callable[[], Steps[T]], version: Callable[[], object]) -> Steps[T]:
    """Do the work of `begin()`, and begin again whenever another step has changed `version()`.

    So the work may keep positions in files while it pauses, although files are replaced or removed.
    """
    while True:
        known = version()
        with closing(begin()) as steps:
            try:
                while version() == known:
                    yield next(steps)
            except StopIteration as end:
                result: T = end.value
                return result


def bytes_cost(size: int) -> int:
    """The cost of reading, copying or decompressing `size` bytes."""
    return size * KIBIBYTE >> 10


def removal_cost(size: int) -> int:
    """The cost of removing a file of `size` bytes. The file system frees each of its blocks."""
    return FILE + (size >> 14)
