"""The exception for bytes that are not valid records."""

from __future__ import annotations

from tautolog.protocol.errors import ErrorCode


class RecordsError(Exception):
    """These bytes are not a record batch, or this version cannot read them.

    `code` is Kafka's error for a producer that sends such bytes. The text describes the problem in one log line.
    """

    def __init__(self, text: str, code: ErrorCode = ErrorCode.INVALID_RECORD) -> None:
        super().__init__(text)
        self.code = code
