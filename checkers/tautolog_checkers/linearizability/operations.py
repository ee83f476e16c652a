"""The operations of a model, with argument and result."""

from __future__ import annotations

import json
from typing import Any, Final

from tautolog_checkers.history.results import ANSWERING
from tautolog_checkers.history.values import LONG_NUMBER, thaw

FOREVER: Final = 1 << 62
"""The return of an operation that never returned. It may take effect at any time after its call, or never."""


class _Word:
    """A constant that is only equal to itself."""

    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name

    def __reduce__(self) -> str:
        return self._name


UNKNOWN: Final = _Word("UNKNOWN")
"""The result of an operation that never returned. A model must allow it in every state."""

ILLEGAL: Final = _Word("ILLEGAL")
"""`step` returns this if the state does not allow the result of the operation."""

UNSEEN: Final = _Word("UNSEEN")
"""A state, or a part of one, that no later operation can distinguish from others."""


class Op:
    """One operation.

    Args:
        index: the index of its invocation, which names it.
        f: the function.
        argument: the argument, in hashable form.
        result: the result, in hashable form, or `UNKNOWN`.
        call, ret: positions in the history; `ret` is `FOREVER` if it did not return.

    """

    __slots__ = ("argument", "call", "f", "index", "result", "ret")

    def __init__(self, index: int, f: str, argument: Any, result: Any, call: int, ret: int) -> None:
        self.index = index
        self.f = f
        self.argument = argument
        self.result = result
        self.call = call
        self.ret = ret

    @property
    def known(self) -> bool:
        """Whether the operation has returned."""
        return self.result is not UNKNOWN

    def forget(self) -> Op:
        """Return this operation as if it had never returned."""
        return Op(self.index, self.f, self.argument, UNKNOWN, self.call, FOREVER)

    @property
    def words(self) -> str:
        """The operation for a reader: `cas [1, 2]`, `read → 2`, `write "a" (unknown)`."""
        asked = self.f if self.argument is None else f"{self.f} {text_of(self.argument)}"
        if not self.known:
            return f"{asked} (unknown)"
        is_repeated = self.result == self.argument and self.f not in {"add", "increment", "decrement"}
        silent = self.f not in ANSWERING and (self.result is True or is_repeated)
        return asked if silent else f"{asked} → {text_of(self.result)}"

    def __repr__(self) -> str:
        ret = "" if self.ret == FOREVER else self.ret
        return f"Op({self.index}, {self.f} {self.argument!r} -> {self.result!r}, {self.call}…{ret})"


def text_of(value: Any) -> str:
    """A state or a value in hashable form, as text."""
    if isinstance(value, tuple) and len(value) == 2:
        kind, inner = value
        if isinstance(inner, float | bool) and kind == type(inner).__name__:
            return text_of(inner)
        if kind == LONG_NUMBER:
            return str(inner)
    if isinstance(value, tuple) and isinstance(thawed := thaw(value), dict):
        return json.dumps(thawed, ensure_ascii=False, default=str)
    if isinstance(value, tuple | list):
        items = value[1:] if value and value[0] == "list" else value
        return "empty" if value == ("empty",) else f"[{', '.join(map(text_of, items))}]"
    if isinstance(value, frozenset):
        return f"{{{', '.join(sorted(map(text_of, value)))}}}"
    if value is None or isinstance(value, bool | str):
        return json.dumps(value, ensure_ascii=False)
    return repr(value)


def quoted(value: Any) -> str:
    """A value in hashable form for a sentence, without the marks of that form."""
    return text_of(value) if isinstance(value, tuple) else repr(value)
