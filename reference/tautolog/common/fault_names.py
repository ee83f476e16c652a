"""Translates between the names of a tool's faults and the keys under which that tool stores them.

The *name* is what users write and read, such as `cut-off`. The *key* is what a tool has in its tables, plans, histories and JSON.
Keys cannot change, because users have stored them. So a tool also accepts its keys, and `_` for `-`, as in the name of a method.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping


class FaultNames:
    """The faults of one tool. `renamed` has the name of each key that differs from it by more than `_`.

    >>> names = FaultNames(["kill", "isolate", "fail_commit"], renamed={"isolate": "cut-off"})
    >>> str(names)
    'kill, cut-off, fail-commit'
    >>> [names.key(given) for given in ("cut-off", "cut_off", "isolate", "fail-commit", "flood")]
    ['isolate', 'isolate', 'isolate', 'fail_commit', None]
    """

    def __init__(self, keys: Iterable[str], renamed: Mapping[str, str] | None = None) -> None:
        self._names = {key: (renamed or {}).get(key, _with_hyphens(key)) for key in keys}
        self._keys = {spelling: key for key, name in self._names.items() for spelling in (_with_hyphens(key), name)}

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
