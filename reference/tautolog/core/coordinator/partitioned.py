"""Which partition of an internal topic has a group or a transaction, and a table that knows this for all of its keys."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from struct import unpack
from typing import Final, TypeVar

K = TypeVar("K")
V = TypeVar("V")

_PIECE: Final = 64


def _java_hash(text: str, value: int = 0) -> int:
    raw = text.encode("utf-16-be", "surrogatepass")
    for unit in unpack(f">{len(raw) // 2}H", raw):
        value = (31 * value + unit) & 0xFFFFFFFF
    return value


_hash_of_beginning = lru_cache(maxsize=16)(_java_hash)
"""The names of all share-partitions of a group begin with its id, which can have 32,767 bytes."""


@lru_cache(maxsize=1024)
def partition_of(name: str, partitions: int) -> int:
    """The partition of a group or transaction: the absolute value of Java's hash of the id, modulo the number of partitions.

    >>> [partition_of(name, 50) for name in ("", "orders", "order-processor", "größe")]
    [0, 31, 23, 7]
    """
    cut = max(len(name) // _PIECE - 1, 0) * _PIECE
    value = _java_hash(name[cut:], _hash_of_beginning(name[:cut]))
    if value >= 0x80000000:
        value = 0x100000000 - value
    return value % partitions if value < 0x80000000 else 0


def unlink(index: dict[K, dict[V, None]], key: K, value: V) -> None:
    """Remove a value from an index. A key without values goes too, so that the index does not grow."""
    values = index.get(key)
    if values is not None:
        values.pop(value, None)
        if not values:
            del index[key]


class Partitioned(dict[K, V]):
    """The state of a coordinator. It can hand over one partition without a look at the keys of all others.

    `partitions` returns the number of partitions, and `name` the text that selects the partition of a key. Change the table only with
    `table[key] = value` and `del table[key]`.
    """

    def __init__(self, partitions: Callable[[], int] = lambda: 1, name: Callable[[K], str] = str) -> None:
        super().__init__()
        self._partitions = partitions
        self._name = name
        self._count = 1
        self._keys: dict[int, dict[K, None]] = {}

    def __setitem__(self, key: K, value: V) -> None:
        if key not in self:
            self._keys_beside(key)[key] = None
        super().__setitem__(key, value)

    def __delitem__(self, key: K) -> None:
        del self._keys_beside(key)[key]
        super().__delitem__(key)

    def keys_in(self, index: int | None) -> list[K]:
        """Return the keys of one partition, or of all."""
        self._follow_count()
        return list(self if index is None else self._keys.get(index, ()))

    def _keys_beside(self, key: K) -> dict[K, None]:
        self._follow_count()
        return self._keys.setdefault(partition_of(self._name(key), self._count), {})

    def _follow_count(self) -> None:
        """An administrator can add partitions to an internal topic. Then most keys belong to another one."""
        count = self._partitions()
        if count and count != self._count:
            self._count, self._keys = count, {}
            for key in self:
                self._keys.setdefault(partition_of(self._name(key), count), {})[key] = None
