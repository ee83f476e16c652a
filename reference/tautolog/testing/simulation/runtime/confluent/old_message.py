"""Stands for `confluent_kafka.Message` before version 2.13, when Python code could neither create it nor derive from it."""

from __future__ import annotations

from typing import Any

import attrs
import confluent_kafka
from confluent_kafka import TIMESTAMP_NOT_AVAILABLE, KafkaError


@attrs.define(eq=False, repr=False)
class Message:
    """A message with the methods of `confluent_kafka.Message`, and the arguments of its later versions."""

    _topic: str | None = None
    _partition: int = 0
    _offset: int = -1
    _key: Any = None
    _value: Any = None
    _headers: Any = None
    _error: KafkaError | None = None
    _timestamp: tuple[int, int] = (TIMESTAMP_NOT_AVAILABLE, -1)
    _latency: float = -1
    _leader_epoch: int = -1

    @property  # type: ignore[misc]  # nobody assigns it
    def __class__(self) -> type:  # for `isinstance`
        return confluent_kafka.Message

    def __len__(self) -> int:
        return 0 if self._value is None else len(self._value)

    def topic(self) -> str | None:
        """The topic, or None for an error that belongs to none."""
        return self._topic

    def partition(self) -> int | None:
        """The partition, if one was chosen."""
        return _known(self._partition)

    def offset(self) -> int | None:
        """The offset, if it is known."""
        return _known(self._offset)

    def leader_epoch(self) -> int | None:
        """The epoch of the leader that wrote the record."""
        return _known(self._leader_epoch)

    def key(self) -> Any:
        return self._key

    def value(self) -> Any:
        """The value, or the text of a consumer's error."""
        return self._value

    def headers(self) -> Any:
        """The headers, or None. A delivery report has none."""
        return self._headers

    def timestamp(self) -> tuple[int, int]:
        """The type of the timestamp, and its milliseconds."""
        return self._timestamp

    def error(self) -> KafkaError | None:
        """The error, if this is not a record."""
        return self._error

    def latency(self) -> float | None:
        """The seconds from `produce` to the delivery report."""
        return None if self._latency < 0 else self._latency

    def set_key(self, key: Any) -> None:
        self._key = key

    def set_value(self, value: Any) -> None:
        self._value = value

    def set_headers(self, headers: Any) -> None:
        self._headers = headers

    def set_error(self, error: KafkaError | None) -> None:
        self._error = error


def _known(number: int) -> int | None:
    return None if number < 0 else number
