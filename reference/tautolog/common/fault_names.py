"""The two spellings of a fault: with `-`, as users read it, and with `_`, as in the name of a method.

The *name* is what users read, such as `cut-off`. The *key* is the spelling that a tool has in its tables and results.
Each tool accepts both.
"""

from __future__ import annotations

from collections.abc import Iterable


class FaultNames:
    """The faults of one tool.

    >>> names = FaultNames(["kill", "cut_off"])
    >>> str(names)
    'kill, cut-off'
    >>> [names.key(given) for given in ("cut-off", "cut_off", "flood")]
    ['cut_off', 'cut_off', None]
    """

    def __init__(self, keys: Iterable[str]) -> None:
        self._names = {key: _with_hyphens(key) for key in keys}
        self._keys = {name: key for key, name in self._names.items()}

    def __str__(self) -> str:
        return self.listed(self._names)

    def key(self, given: object) -> str | None:
        """Return the key of the fault that a user has named, or None if the tool has no such fault."""
        return self._keys.get(_with_hyphens(given)) if isinstance(given, str) else None

    def require(self, given: object, argument: str) -> str:
        """Return the key of the fault that a user has named in this argument, or raise `ValueError`."""
        key = self.key(given)
        if key is None:
            raise ValueError(f"{argument}: there is no fault {given!r}; choose from {self}")
        return key

    def name(self, key: str) -> str:
        """Return the name that users read. A text that is no key is returned as it is."""
        return self._names.get(key, key)

    def listed(self, keys: Iterable[str]) -> str:
        """Return the names of these faults for a message."""
        return ", ".join(map(self.name, keys))


def _with_hyphens(text: str) -> str:
    return text.replace("_", "-")
