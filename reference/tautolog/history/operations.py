"""The operations of a client that has several open at the same time, such as a worker or a producer."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from tautolog.history.events import Lanes
from tautolog.history.file import HistoryFile


class Operation(NamedTuple):
    """An operation that has begun and must end."""

    lane: int
    f: str
    value: Any
    fields: Mapping[str, Any]


class Operations:
    """Writes the operations of one client as the processes `client/0`, `client/1`, … Each event gets the fields `common`."""

    def __init__(self, file: HistoryFile, client: str, **common: Any) -> None:
        self._file = file
        self._client = client
        self._common = common
        self._lanes = Lanes()

    def begin(self, f: str, value: Any, **fields: Any) -> Operation:
        """Write that an operation begins."""
        operation = Operation(self._lanes.take(), f, value, self._common | fields)
        self._write("invoke", operation)
        return operation

    def end(self, operation: Operation, kind: str = "ok") -> None:
        """Write that an operation ended: "ok" if it took effect, "fail" if it did not, "info" if that is unknown."""
        self._write(kind, operation)
        if kind != "info":
            self._lanes.release(operation.lane)

    def note(self, f: str, value: Any, **fields: Any) -> None:
        """Write an operation that begins and ends at once."""
        self.end(self.begin(f, value, **fields))

    def _write(self, kind: str, operation: Operation) -> None:
        self._file.event(f"{self._client}/{operation.lane}", kind, operation.f, operation.value, **operation.fields)
