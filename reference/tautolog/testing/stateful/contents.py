"""The bytes of a record. Each record carries its number, so that a consumer can say which one it has got.

The number is the start of the value. If the test chooses the value, or sends a tombstone, the number is in one more header.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256
from typing import Final, NamedTuple

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.results import NumberedRecord

NUMBER_HEADER: Final = "tautolog-number"
_SHOWN_BYTES: Final = 40


class Content(NamedTuple):
    """All that a broker must keep of a record. The timestamp is None if the broker sets its own."""

    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None

    def difference(self, read: Content) -> str:
        """What a consumer has got instead of this, or an empty text."""
        for name, sent, got in zip(("key", "value", "headers", "timestamp"), self, read, strict=True):
            if sent == got or (name == "timestamp" and got is None):
                continue
            if isinstance(sent, bytes) and isinstance(got, bytes) and max(len(sent), len(got)) > _SHOWN_BYTES:
                at = next(at for at in range(len(sent) + 1) if sent[at : at + 1] != got[at : at + 1])
                return f"a {name} of {len(got)} bytes that differs from byte {at} on"
            return f"the {name} {got!r:.200} instead of {sent!r:.200}"
        return ""

    def record(self, place: TopicPartition, offset: int | None = None) -> NumberedRecord:
        """The record as a test sees it. Its number is 0 if the bytes have none."""
        number = dict(self.headers).get(NUMBER_HEADER) or (self.value or b"")[:_SHOWN_BYTES].partition(b" ")[0]
        record = NumberedRecord(*place, _text(self.key), int(number) if number.isdigit() else 0, offset)
        record.value = _text(self.value)
        record.headers = tuple((name, _text(value)) for name, value in self.headers if name != NUMBER_HEADER)
        return record


def content_of(
    number: int,
    key: str | None,
    *,
    padding: int = 0,
    value: str | None = None,
    headers: Iterable[tuple[str, str | None]] = (),
    tombstone: bool = False,
) -> Content:
    """The content of a new record. Each record has other padding, so a broker cannot mix two of them up unnoticed."""
    if value is not None or tombstone:
        headers = [*headers, (NUMBER_HEADER, str(number))]
    pattern = sha256(b"%d" % number).hexdigest()[:61] if padding else " "  # a prime length fits no block size
    text = (f"{number} " if value is None else value) + (pattern * (padding // len(pattern) + 1))[:padding]
    return Content(
        _bytes(key), None if tombstone else text.encode(), tuple((name, _bytes(its)) for name, its in headers)
    )


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode(errors="replace")


def _bytes(text: str | None) -> bytes | None:
    return None if text is None else text.encode()
