"""Lets kafka-python send a null header value, and a record without a key and a value.

Kafka allows both, and the library can encode them, but `KafkaProducer.send` refuses them. So `send` gets a placeholder. The library
calls its serializer after its checks, and the serializer turns each placeholder into null.

A `Link` could send such a record, but not with the library's guarantees: a retry without a duplicate needs a producer id, sequence
numbers and their recovery, and users tune its batches with `-X`.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, Final

from tautolog.client import library as client_library
from tautolog.client.records import NewRecord

if TYPE_CHECKING:
    from kafka import KafkaProducer


class _Null(bytes):
    """The type of the placeholder, so that no real value is the same object."""


_NULL: Final = _Null()


class _Headers(list[tuple[str, bytes | None]]):
    """The library adds up the lengths of the values if the list is true. This fails for null, and it has no other way to send one."""

    def __bool__(self) -> bool:
        return False


@cache
def serializer() -> Any:
    """Return the `value_serializer` of a producer for `send`."""
    client_library.require()
    from kafka import Serializer

    class Nulls(Serializer):  # type: ignore[misc]  # a class of an untyped library
        def serialize(self, _topic: str, headers: _Headers, value: bytes) -> bytes | None:
            headers[:] = [(name, None if data is _NULL else data) for name, data in headers]
            return None if value is _NULL else value

    return Nulls()


def send(producer: KafkaProducer, topic: str, record: NewRecord) -> Any:
    """Send any record, and return the future of the library. The producer must have the `serializer`."""
    headers = _Headers((name, _NULL if data is None else data) for name, data in record.headers)
    value = _NULL if record.value is None else record.value
    return producer.send(topic, value, record.key, headers, record.partition, record.timestamp)
