"""Connects the records of one call of the producer with the queues of their partitions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from tautolog.client.partition_queue import QueuedRecord, size_in_batch
from tautolog.worker.connections.refusals import OF_SIZE, RecordRefusedError, describe, error_of
from tautolog.worker.message import NULL, Record

OnWritten = Callable[[Record, int, int], None]
"""Gets an acknowledged record with its partition and its offset."""
OnRefused = Callable[[Record, RecordRefusedError], None]


class Delivery:
    """The records of one call. Once `result` is done or cancelled, those that have not been sent yet are dropped."""

    def __init__(self, count: int, written: OnWritten | None, refused: OnRefused | None) -> None:
        self.result: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._left = count
        self._written = written
        self._refused = refused

    def entry(self, record: Record, due: float) -> QueuedRecord:
        """Return a record of this call as a queue takes it. The record is its own token."""
        fields = record.fields
        key = fields["key"]
        value = None if fields["value"] is NULL else fields["value"]
        headers = fields.get("headers") or ()
        size = size_in_batch(key, value, headers)
        return QueuedRecord(key, value, headers, fields.get("timestamp_ms"), size, due, self, record)

    def is_over(self) -> bool:
        return self.result.done()

    def acknowledge(self, acknowledged: Record, partition: int, offset: int) -> None:
        if self._written:
            self._written(acknowledged, partition, offset)
        self._count()

    def refuse(self, entry: QueuedRecord, code: int, _message: str | None) -> None:
        self.reject(entry.token, describe(error_of(code)), is_too_large=code in OF_SIZE, code=code)

    def reject(self, record: Record, why: str, *, is_too_large: bool = False, code: int | None = None) -> None:
        """Give up a record that can never be written."""
        error = RecordRefusedError(record.topic, record.size, why, is_too_large=is_too_large, code=code)
        if self._refused:
            self._refused(record, error)
            self._count()
        else:
            self.fail(error)

    def fail(self, error: Exception) -> None:
        if not self.result.done():
            self.result.set_exception(error)

    def _count(self) -> None:
        self._left -= 1
        if not self._left and not self.result.done():
            self.result.set_result(None)
