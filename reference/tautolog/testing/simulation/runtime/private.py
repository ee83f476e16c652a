"""What one start of a host has for itself in objects that all processes have in common, such as `sys` or a logger.

The objects have the values of the test. `Private.exchange` puts those of a host in their place while its threads run. So no other
process sees them, and they end with the start.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from typing import Any, Final

MISSING: Final[Any] = object()
"""The value of a key that a mapping does not have."""
_HEADER: Final = object.__basicsize__


def _fields(container: dict[Any, Any] | list[Any]) -> memoryview:
    """CPython's `PyDictObject` or `PyListObject` after its header: the length, and the pointers to the items."""
    size = type(container).__basicsize__ - _HEADER
    fields = memoryview((ctypes.c_char * size).from_address(id(container) + _HEADER)).cast("B")
    if ctypes.c_ssize_t.from_buffer(fields).value != len(container):
        raise RuntimeError(
            "the simulator cannot run programs in this implementation of Python: use a standard build of CPython"
        )
    return fields


class Private:
    """The values of one start. Its methods are called while these are in place."""

    def __init__(self) -> None:
        self._contents: list[tuple[memoryview, memoryview, object]] = []
        self._entries: dict[tuple[int, str], list[Any]] = {}
        self._exchanges: dict[object, Callable[[], None]] = {}

    def keep_content(self, container: dict[Any, Any] | list[Any]) -> Any:
        """Give this start its own items in a dict or a list. Return the container that has the common ones meanwhile.

        The exchange takes the same time for any number of items, which matters for `sys.modules`.
        """
        other = container.copy()
        self._contents.append((_fields(container), _fields(other), (container, other)))
        return other

    def keep(self, names: dict[str, Any], name: str) -> None:
        """Give this start its own value of a variable or an attribute."""
        self._entries.setdefault((id(names), name), [names, name, names.get(name, MISSING)])

    def keep_setting(self, read: Callable[[], Any], write: Callable[[Any], object]) -> None:
        """Give this start its own value of something that only functions can read and write."""
        other = read()

        def exchange() -> None:
            nonlocal other
            value, other = other, read()
            if value != other:
                write(value)

        self._exchanges.setdefault(write, exchange)

    def on_exchange(self, function: Callable[[], None]) -> None:
        """Call a function at each exchange."""
        self._exchanges[function] = function

    def exchange(self) -> None:
        """Put the values of this start in place, or those of the test again."""
        for one, other, _ in self._contents:
            before = one.tobytes()
            one[:], other[:] = other, before
        for entry in self._entries.values():
            names, name, value = entry
            entry[2] = names.pop(name, MISSING) if value is MISSING else names.get(name, MISSING)
            if value is not MISSING:
                names[name] = value
        for function in self._exchanges.values():
            function()
