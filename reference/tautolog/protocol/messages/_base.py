"""The base class of the generated messages, with equality by fields and a readable repr, and shared constants.

A message declares its fields as a dataclass does, and each field has a default. It is neither a dataclass nor an attrs class, because
those compile their methods at import. With some hundred classes, this would be most of a broker's start. Here a constructor is
compiled when it is first used, and most never are, because the codec does not call them.
"""

from __future__ import annotations

import sys
from typing import Any, ClassVar, Final, TypeAlias, dataclass_transform

Buffer: TypeAlias = bytes | bytearray | memoryview
"""Bytes, or a view into a larger buffer. A view is valid only until the call that got it returns."""

ZERO_UUID: Final = bytes(16)
"""The unset id, as in Kafka's `Uuid.ZERO_UUID`; every uuid is its 16 bytes."""

NEW: Final[Any] = object()
"""Default of a field for which each message gets a new object: an empty list or a default structure."""


class _Constructor:
    """Stands for `__init__` until its first use. Then a plain function replaces it, which is as fast as a written one."""

    def __init__(self, defaults: dict[str, object]) -> None:
        self._defaults = defaults

    def __set_name__(self, owner: type, _: str) -> None:
        self._owner = owner

    def __get__(self, message: object, kind: type | None = None) -> Any:
        lines = [f"def __init__(self, {', '.join(self._defaults)}):"]
        for name, default in self._defaults.items():
            value = f"{self._fresh(name)} if {name} is NEW else {name}" if default is NEW else name
            lines.append(f"    self.{name} = {value}")
        made: dict[str, Any] = {}
        exec("\n".join(lines), vars(sys.modules[self._owner.__module__]), made)  # noqa: S102  # only the names of fields
        function = made["__init__"]
        function.__defaults__ = tuple(self._defaults.values())
        function.__qualname__ = f"{self._owner.__name__}.__init__"
        type.__setattr__(self._owner, "__init__", function)
        return function.__get__(message, kind)

    def _fresh(self, field: str) -> str:
        declared: str = self._owner.__annotations__[field].removesuffix(" | None")
        return "[]" if declared.startswith("list[") else f"{declared}()"


@dataclass_transform(eq_default=False)
class _Declared(type):
    """Turns the declared fields of a class into its slots and the parameters of its constructor."""

    def __new__(cls, name: str, bases: tuple[type, ...], body: dict[str, Any]) -> _Declared:
        if "__slots__" not in body:
            defaults = {field: body.pop(field) for field in body["__annotations__"]}
            body |= {"__slots__": tuple(defaults), "__init__": _Constructor(defaults)}
        return super().__new__(cls, name, bases, body)


class Message(metaclass=_Declared):
    """A request, a response or a structure inside one."""

    __slots__: ClassVar[tuple[str, ...]] = ()

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self.__slots__)

    __hash__ = None  # type: ignore[assignment]  # mutable, compared by value: not to be used as a key

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.__slots__)
        return f"{type(self).__name__}({fields})"
