"""The messages that a handler gets."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from tautolog.worker.errors import Reject

Headers = tuple[tuple[str, bytes], ...]
"""Names and values in the order of the record. A name may occur twice."""
_TOPIC_NAME = re.compile(r"[a-zA-Z0-9._-]{1,249}")


class Record(NamedTuple):
    """A record for Kafka. `fields` are arguments of aiokafka's `send`."""

    topic: str
    fields: dict[str, Any]

    @property
    def size(self) -> int:
        """The bytes of key, value and headers."""
        headers = sum(len(name) + len(value or b"") for name, value in self.fields.get("headers", ()))
        return len(self.fields.get("key") or b"") + len(self.fields.get("value") or b"") + headers


class Outbox:
    """The records that one run of a handler sends. They are written only if the run succeeds."""

    def __init__(self) -> None:
        self.records: list[Record] = []

    def send(
        self,
        topic: str,
        value: bytes | None = None,
        *,
        key: bytes | None = None,
        headers: Headers = (),
        partition: int | None = None,
    ) -> None:
        """Send a record. Without `partition`, its key decides."""
        if not _TOPIC_NAME.fullmatch(topic) or topic in {".", ".."}:
            raise ValueError(f"{topic!r} is not a valid name of a topic")
        given: set[type] = {type(one) for one in (value, key) if one is not None}
        if given != {bytes}:
            raise TypeError("a record needs a value or a key, and both are bytes")
        if not all(type(name) is str and isinstance(content, bytes | None) for name, content in headers):
            raise TypeError("a header of a record is a name and bytes")
        fields = {"value": value, "key": key, "headers": list(headers), "partition": partition}
        self.records.append(Record(topic, fields))


class Message:
    """One message of a topic.

    Attributes:
        topic: The topic.
        partition: The partition's number.
        offset: The offset in the partition.
        key: The key, or None. Messages with one key are processed in order.
        value: The value, or None.
        headers: (name, value) pairs.
        timestamp: The record's timestamp in milliseconds since 1970.
        id: The id for recognising a repeated message: topic id, partition and offset, or the result of `id=` of `Worker.on`.
        attempt: 1 for the first run of the handler, 2 for the first retry.
        token: With the guarantee "lease": the fencing token, which is greater than those of all earlier owners. Else None.
        transaction: With the guarantee "inbox": the store's open transaction. The handler writes its effect in it. With "transactional":
            the handler sends records with `transaction.send(TOPIC, VALUE, key=KEY)`. Else None.

    """

    attempt: int = 1
    token: int | None = None
    transaction: Any = None
    _id: str | None = None

    def __init__(
        self,
        topic: str,
        partition: int = 0,
        offset: int = 0,
        key: bytes | None = None,
        value: bytes | None = None,
        headers: Headers = (),
        timestamp: int = 0,
        log: str | None = None,
    ) -> None:
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.key = key
        self.value = value
        self.headers = headers
        self.timestamp = timestamp
        self._log = log  # the partition's name in ids

    @property
    def id(self) -> str:
        """The id by which the worker recognises a repeated message."""
        return self._id or f"{self._log or f'{self.topic}:{self.partition}'}:{self.offset}"

    @id.setter  # noqa: A003  # the property, not the builtin
    def id(self, value: str) -> None:
        self._id = value

    def json(self) -> Any:
        """Parse the value as JSON. If it is not JSON, the message is rejected and goes to the dead-letter topic."""
        try:
            return json.loads(self.value or b"null")
        except ValueError as error:
            raise Reject(f"the value is not JSON: {error}") from error

    def __repr__(self) -> str:
        return f"<Message {self.topic}-{self.partition} offset {self.offset}>"


def names(messages: Sequence[Message]) -> str:
    """Name the messages of one run for the log.

    >>> names([Message("orders", 2, 7), Message("orders", 2, 9)])
    'orders-2 offsets 7 to 9'
    """
    first, last = messages[0], messages[-1]
    place = f"{first.topic}-{first.partition}"
    return f"{place} offset {first.offset}" if first is last else f"{place} offsets {first.offset} to {last.offset}"
