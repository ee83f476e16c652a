"""The source of a generated function: its lines, the fields that each line reads or writes, and its global names.

If the function fails, it raises `Stopped` with the line and the position. So the error message can name the field, without any cost
for valid messages.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from importlib import import_module
from typing import Any, Final, TypeAlias

from tautolog.protocol import primitives, schema
from tautolog.protocol.messages._base import ZERO_UUID

FORMATS: Final = {
    "bool": "?",
    "int8": "b",
    "int16": "h",
    "uint16": "H",
    "int32": "i",
    "uint32": "I",
    "int64": "q",
    "float64": "d",
    "uuid": "16s",
}
"""Fixed-size primitives and their `struct` formats."""

Fields: TypeAlias = tuple[tuple[str, int], ...]
"""The fields that a line reads or writes, each with its size in bytes, or 0 if the size is not fixed."""


def size_of(fmt: str) -> int:
    """The size of a `struct` format in bytes."""
    return struct.calcsize(">" + fmt)


class Stopped(Exception):  # noqa: N818  # it says what happened
    """A generated function has failed with `error` in this line. A decoder also has the position in the data."""

    def __init__(self, error: Exception, line: int, position: int) -> None:
        self.error = error
        self.line = line
        self.position = position


class Source:
    """The lines of one function. `failures` are the exceptions that become `Stopped`, at `position`: an expression."""

    def __init__(self, api: str, head: str, failures: tuple[type[Exception], ...], position: str) -> None:
        self._messages = f"tautolog.protocol.messages.{api}"
        self._position = position
        self.lines = [head, "    try:"]
        self.fields: list[Fields] = [(), ()]
        self.names: dict[str, Any] = {"ZERO_UUID": ZERO_UUID, "new": object.__new__, "pack": struct.pack}
        self.names["unpack_from"] = struct.unpack_from
        self.names |= {"Stopped": Stopped, "failures": failures}
        for name in dir(primitives):
            self.names.setdefault(name, getattr(primitives, name))

    def line(self, indent: int, text: str, fields: str | Fields) -> None:
        """Add one line, which reads or writes these fields. The body of the function has `indent` 1."""
        self.lines.append("    " * (indent + 1) + text)
        self.fields.append(((fields, 0),) if isinstance(fields, str) else fields)

    def struct(self, kind: str, fmt: str) -> str:
        """Add the `pack` or `unpack_from` of a format to the global names, and return its name."""
        name = f"{kind}_{fmt.replace('?', 'z')}"
        self.names[name] = getattr(struct.Struct(">" + fmt), kind)
        return name

    def message(self, name: str) -> str:
        """Add a message class of this API to the global names, and return its name."""
        self.names[name] = getattr(import_module(self._messages), name)
        return name

    def default(self, field: schema.Field) -> str:
        """Return an expression for the default value of a field. Fields that a version does not have get this value."""
        if field.default == "null":
            return "None"
        if field.array:
            return "[]"
        if field.is_struct:
            return f"{self.message(field.type)}()"
        if field.default is None:
            return ZEROS.get(field.type, "0")
        return field.default.capitalize() if field.type == "bool" else field.default

    def compile(self, filename: str) -> Callable[..., Any]:
        """Compile the source, and return the function."""
        self.lines.append("    except failures as error:")
        self.lines.append(f"        raise Stopped(error, error.__traceback__.tb_lineno, {self._position})")
        scope = dict(self.names)
        exec(compile("\n".join(self.lines), filename, "exec"), scope)  # noqa: S102  # our own text, from our own schemas
        name = self.lines[0].removeprefix("def ").partition("(")[0]
        function: Callable[..., Any] = scope[name]
        return function


ZEROS: Final = {
    "bool": "False",
    "float64": "0.0",
    "string": '""',
    "bytes": 'b""',
    "records": 'b""',
    "uuid": "ZERO_UUID",
}


def present(fields: tuple[schema.Field, ...], version: int) -> list[schema.Field]:
    """The untagged fields of one version, in the order of the encoding."""
    return [f for f in fields if version in f.versions and not (f.tag is not None and version in f.tagged)]


def tagged(fields: tuple[schema.Field, ...], version: int) -> list[schema.Field]:
    """The tagged fields of one version, in the order of their tags."""
    found = [f for f in fields if f.tag is not None and version in f.tagged and version in f.versions]
    return sorted(found, key=lambda f: f.tag or 0)
