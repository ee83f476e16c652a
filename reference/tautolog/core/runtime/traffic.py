"""Counts the records that clients write and read. The counts are only for metrics: no decision depends on them."""

from __future__ import annotations


class Traffic:
    """The totals of one topic since the start of the broker. Bytes are the sizes of the record batches."""

    __slots__ = ("bytes_in", "bytes_out", "messages_in", "messages_out")

    def __init__(self) -> None:
        self.bytes_in = self.bytes_out = self.messages_in = self.messages_out = 0

    def sent(self, size: int, messages: int) -> None:
        """Count records that a consumer gets."""
        self.bytes_out += size
        self.messages_out += messages
