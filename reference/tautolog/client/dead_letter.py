"""One record of a dead-letter topic, and what its headers say (KIP-1191).

Any producer of the topic can write these headers. So they are only claims, and `redriving.py` checks them before it acts on them.

Other tools have other headers, and Kafka Connect writes none by default. So in a topic whose name says that it has dead
letters, each record is one. Such a *foreign* letter is listed, counted and discarded, but not redriven, because only
its tool knows whether it is a copy of the message.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import lru_cache, partial
from json.encoder import encode_basestring
from typing import Any, Final, NamedTuple

from tautolog.client import records

ABOUT: Final = "__dlq.errors."
ID: Final = "tautolog.id"
OMITTED: Final = "tautolog.omitted"
ORIGINAL: Final = "tautolog.original"
"""A worker stores a dead letter that is too large as a stub. These two headers name its missing parts, and where they are."""
_FIELDS: Final = ("topic", "partition", "offset", "group", "delivery.count", "message")
_ABOUT_NAMES: Final = tuple(ABOUT + field for field in _FIELDS)
SAVED_STATE: Final = f"{ABOUT}state"
"""A backup adds this header (`letters/states.py`). Its prefix keeps it out of redriven messages and of new letters."""
_TOPIC, _PARTITION, _OFFSET, _GROUP, _ATTEMPTS, _REASON = _ABOUT_NAMES
_OF_SPRING: Final = tuple(
    f"kafka_dlt-{field}"
    for field in (
        "original-topic",
        "original-partition",
        "original-offset",
        "original-consumer-group",
        "exception-message",
    )
)
_OF_CONNECT: Final = tuple(
    f"__connect.errors.{field}" for field in ("topic", "partition", "offset", "connector.name", "exception.message")
)
HEADERS: Final = frozenset({*_ABOUT_NAMES, *_OF_SPRING, *_OF_CONNECT, ID, OMITTED, ORIGINAL, SAVED_STATE})
"""All headers that describe a dead letter."""
UNKNOWN: Final = "unknown"
"""The state of a letter whose marks have not been read, or cannot be matched after a restore."""
STATE_SUFFIX: Final = ".state"
MAX_DIGITS: Final = 19
_NAMES: Final = re.compile(r"(^|[._-])(dead|dlq|dlt|dead_?letters?)($|[._-])", re.IGNORECASE)


StateOf = Callable[[Any, bytes | None], str]
"""Gets a record and its header `SAVED_STATE`, and returns its state."""


def unknown_state(_record: Any, _saved: bytes | None) -> str:
    """The `StateOf` of a reader that has not read the marks."""
    return UNKNOWN


def is_dead_letter_topic(name: str) -> bool:
    """Whether the name of a topic says that it has dead letters.

    >>> [is_dead_letter_topic(name) for name in ("orders.dead", "payments.DLT", "orders.dead.state", "deadlines")]
    [True, True, False, False]
    """
    return _NAMES.search(name) is not None and not name.endswith(STATE_SUFFIX)


class DeadLetterRecord(NamedTuple):
    """A record of a dead-letter topic, with the data from its headers. `source` is empty if they do not name it."""

    record: Any
    source: str
    partition: int
    offset: int
    group: str
    attempts: int | None
    reason: str
    id: str | None
    omitted: str | None
    """The parts of the message that a stub lacks, or None if this is no stub."""
    state: str
    """It is no header: `letters/states.py` knows it."""
    is_foreign: bool = False

    @classmethod
    def of(cls, record: Any, state_of: StateOf = unknown_state) -> DeadLetterRecord | None:
        """Read the headers of KIP-1191. Return None if they do not name the source of the record."""
        headers = dict(record.headers)
        header = headers.get
        offset = _number(header(_OFFSET))
        if offset is None:
            return None
        source, partition, group, attempts = _shared(
            header(_TOPIC), header(_PARTITION), header(_GROUP), header(_ATTEMPTS)
        )
        if not source or partition is None:
            return None
        omitted = None
        if OMITTED in headers:
            omitted = _text(headers[OMITTED])
        elif ORIGINAL in headers:
            omitted = "value"
        identity = _text(headers[ID]) if ID in headers else None
        reason = _text(header(_REASON))
        state = state_of(record, header(SAVED_STATE))
        return _new((record, source, partition, offset, group, attempts, reason, identity, omitted, state, False))

    @classmethod
    def of_any_tool(cls, topic: str, record: Any, state_of: StateOf = unknown_state) -> DeadLetterRecord | None:
        """Like `of`, but also return a foreign letter."""
        if letter := cls.of(record, state_of):
            return letter
        headers = dict(record.headers)
        if _OF_SPRING[0] in headers:
            source, partition, offset, group, reason = map(headers.get, _OF_SPRING)
            numbers = _binary_number(partition), _binary_number(offset)
        elif _OF_CONNECT[0] in headers or is_dead_letter_topic(topic):
            source, partition, offset, group, reason = map(headers.get, _OF_CONNECT)
            numbers = _number(partition), _number(offset)
        else:
            return None
        state = state_of(record, headers.get(SAVED_STATE))
        unnamed = cls(record, "", -1, -1, _text(group), None, _text(reason), None, None, state, is_foreign=True)
        if numbers[0] is None or numbers[1] is None:
            return unnamed
        return unnamed._replace(source=_text(source), partition=numbers[0], offset=numbers[1])

    @property
    def place(self) -> str:
        return f"{self.record.topic}:{self.record.partition}:{self.record.offset}"

    @property
    def origin(self) -> str:
        """The place of the message, or an empty text if it is unknown."""
        return f"{self.source}:{self.partition}:{self.offset}" if self.source else ""

    @property
    def problem(self) -> str | None:
        """The reason why it cannot be redriven. The dead letter of a share group can have only headers."""
        if self.is_foreign:
            advice = "send its message again with that tool, and then discard it"
            return f"{self.place} was not sent, because it is the dead letter of another tool; {advice}"
        if (self.id, self.omitted, self.record.key, self.record.value) != (None, None, None, None):
            return None
        return f"{self.place} was not sent, because it has no copy of its message; read it at {self.origin}"

    def row(self) -> tuple[Any, ...]:
        """The row of the list."""
        record = self.record
        key = None if record.key is None else _text(record.key)
        reason = self.reason if self.omitted is None else f"{self.reason} [stub without {self.omitted}]"
        return record.partition, record.offset, self.origin, self.group, self.attempts, key, reason, self.state

    def field(self, name: str) -> str:
        """Return the value of a field for `--filter`."""
        if name == "key":
            return (self.record.key or b"").decode(errors="replace")
        about = {"topic": self.source, "group": self.group, "reason": self.reason}
        headers = {header: (value or b"").decode(errors="replace") for header, value in self.record.headers}
        return {**headers, **about}.get(name, "")

    def json_line(self) -> str:
        """The line of `consume --json`, with the data from the headers. `json.dumps` would take four times as long."""
        source = "null"
        if self.source:
            topic = encode_basestring(self.source)
            source = f'{{"topic": {topic}, "partition": {self.partition}, "offset": {self.offset}}}'
        attempts = "null" if self.attempts is None else self.attempts
        identity = "null" if self.id is None else encode_basestring(self.id)
        about = (
            f', "source": {source}, "group": {encode_basestring(self.group)}, "attempts": {attempts}, '
            f'"reason": {encode_basestring(self.reason)}, "id": {identity}, "state": "{self.state}"'
        )
        if self.omitted is not None:
            about += f', "omitted": {encode_basestring(self.omitted)}'
        if self.is_foreign:
            about += ', "foreign": true'
        return records.json_line(self.record, about)

    def document(self) -> dict[str, Any]:
        document: dict[str, Any] = json.loads(self.json_line())
        return document

    def header(self, name: str) -> bytes | None:
        """The value of the last header with this name."""
        return dict(self.record.headers).get(name)


_new: Final = partial(tuple.__new__, DeadLetterRecord)
"""Takes a third of the time of `DeadLetterRecord(...)`."""


@lru_cache(maxsize=256)
def _shared(
    source: bytes | None, partition: bytes | None, group: bytes | None, attempts: bytes | None
) -> tuple[str, int | None, str, int | None]:
    """Decode the headers that many letters have in common."""
    return _text(source), _number(partition), _text(group), _number(attempts)


def _number(text: bytes | None) -> int | None:
    return int(text) if text and text.isdigit() and len(text) <= MAX_DIGITS else None


def _binary_number(data: bytes | None) -> int | None:
    return int.from_bytes(data) if data and len(data) in {4, 8} else None


def _text(data: bytes | None) -> str:
    return data.decode("utf-8", "replace") if data else ""
