"""The record that stands for a message in the wait topic and the due topic.

Its value is that of the message. Its key, the *envelope*, has everything else. So a hop parses no header and never changes the size
of the record, and the message comes back exactly: also without a key and a value, or with header names that are not UTF-8.

| bytes | content, big-endian |
|---|---|
| 1 | the format: 1 |
| 8 | the tick at which it leaves its level |
| 8, 4, 8 | the time at which it is due, its partition, its offset; these bytes sort messages |
| 8 | its timestamp |
| the rest | its topic's id, its key, and the name and the value of each header; each after 4 bytes of length, -1 for null |
"""

from __future__ import annotations

from struct import Struct
from struct import error as struct_error

from tautolog.worker.message import Message, Origin

FORMAT = 1
ORDER = slice(9, 29)
_HEAD = Struct(">BqqIqq")
_TIMES = Struct(">BqqI")
_LEAVES = Struct(">Bq")
_LENGTH = Struct(">i")
_NULL = _LENGTH.pack(-1)


def wrap(message: Message, topic_id: str, due_ms: int) -> bytes:
    """Return the envelope of a message. `leaving` sets its tick."""
    fields: list[bytes | None] = [topic_id.encode(), message.key]
    for name, value in message.headers:
        fields += name.encode(errors="surrogateescape"), value
    head = _HEAD.pack(FORMAT, 0, due_ms, message.partition, message.offset, message.timestamp)
    return head + b"".join([_NULL if field is None else _LENGTH.pack(len(field)) + field for field in fields])


def leaving(envelope: bytes, tick: int) -> bytes:
    """Return the same envelope with this tick."""
    return _LEAVES.pack(FORMAT, tick) + envelope[_LEAVES.size :]


def times(envelope: bytes | None) -> tuple[int, int, int]:
    """The tick, the due time and the partition. Any other key is due at once, and `unwrap` refuses it."""
    if envelope is None or len(envelope) < _HEAD.size or envelope[0] != FORMAT:
        return 0, 0, 0
    return _TIMES.unpack_from(envelope)[1:]


def unwrap(record: Message, topic: str) -> Message | None:
    """Return the message of `topic` in a record of the due topic, or None if it has none. `offset` stays that of the record."""
    envelope = record.key or b""
    fields: list[bytes | None] = []
    try:
        version, _, _, partition, offset, timestamp = _HEAD.unpack_from(envelope)
        at = _HEAD.size
        while at < len(envelope):
            (length,) = _LENGTH.unpack_from(envelope, at)
            at += _LENGTH.size
            fields.append(None if length < 0 else envelope[at : (at := at + length)])
    except struct_error:
        return None
    if version != FORMAT or at != len(envelope) or not fields or len(fields) % 2:
        return None
    names = [(name or b"").decode(errors="surrogateescape") for name in fields[::2]]
    headers = tuple(zip(names[1:], fields[3::2], strict=True))
    message = Message(topic, partition, record.offset, fields[1], record.value, headers, timestamp)  # type: ignore[arg-type]  # a header's value may be null
    message.origin = Origin(names[0], offset)
    return message
