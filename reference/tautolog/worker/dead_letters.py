"""Writes messages that failed in their last attempt to the dead-letter topic. A message is finished only after the cluster has acknowledged it.

A dead letter has the key, value and headers of its message, and the headers that Kafka 4.4 writes for share groups (KIP-1191).

A message that its producer has compressed can be much larger than the limit of its topic. So a letter that is too large
is compressed, with gzip and then with zstd. Other letters are not, because some clusters refuse compression. If that
does not help, or Kafka refuses the content for another reason, the letter becomes a *stub*, which only says where the
original is.

If the cause is the topic, the clock or a failing broker, the letter waits and stays whole. Kafka would refuse a stub as
well, or accept it only because the fault has just ended, and the value would be lost without need. In a transaction,
a lasting UNKNOWN_SERVER_ERROR still makes a stub, because aiokafka raises the same error for INVALID_RECORD.
"""

from __future__ import annotations

import hashlib
import logging
import math
from collections.abc import Mapping
from typing import Any

from tautolog.common.passwords import mask_urls
from tautolog.common.text import escaped
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records import batch, codecs
from tautolog.protocol.records import record as batch_record
from tautolog.worker.connections.producer import Producer
from tautolog.worker.connections.refusals import NOT_OF_CONTENT, RecordRefusedError
from tautolog.worker.errors import all_of
from tautolog.worker.message import (
    DELIVER_AT,
    GROUP_HEADER,
    DeadLetter,
    Form,
    Headers,
    Message,
    Record,
    bytes_of,
    fetched_headers,
    fetched_timestamp,
    leader_epoch_of,
    names,
    writable,
)
from tautolog.worker.telemetry import tracing

log = logging.getLogger("tautolog.worker")

ID_HEADER = "tautolog.id"
"""The header with `Message.id`. It is kept when a dead letter is sent back to its topic."""
ID_TOPIC_HEADER = "tautolog.id.topic"
REPLACES_HEADER = "tautolog.redriven.replaces"
REDRIVEN_HEADER = "tautolog.redriven"
"""`tautolog dead-letters redrive` adds these two headers: the topic for which the id was made, and the place of the
dead letter."""
RECORD_HEADER = "tautolog.id.record"
"""The `record_id` of a message that has no id of its own, because a redriven record has a new leader epoch and a new timestamp."""
TIMESTAMP_HEADER = "tautolog.timestamp"
"""With `expires_after=`, this header has the first timestamp of the message, because a redriven record has a new timestamp."""
PASS_HEADER = "tautolog.id.pass"  # noqa: S105  # no password
"""The pass of a message that has failed after a reset. Ids from before it do not count for a redriven copy."""
ORIGINAL_HEADER = "tautolog.original"
OMITTED_HEADER = "tautolog.omitted"
"""Only a stub has these two headers: the place of the message, and the parts of the message that are left out."""
PREFIX = "__dlq.errors."
LONGEST_REASON, SHORT_TEXT = 1000, 100


def headers(message: Message, letter: DeadLetter, group: str, in_pass: str = "") -> Headers:
    """The headers of a dead letter.

    >>> message = Message("orders", 2, 7, headers=(("source", b"shop"),))
    >>> for name, value in headers(message, DeadLetter("orders.dead", 6, "no such customer"), "billing"):
    ...     print(name, value.decode())
    source shop
    tautolog.id orders:2:7
    __dlq.errors.topic orders
    __dlq.errors.partition 2
    __dlq.errors.offset 7
    __dlq.errors.group billing
    __dlq.errors.delivery.count 6
    __dlq.errors.message no such customer
    tautolog.id.record orders:2:7:-1:0
    """
    smallest = letter.form == Form.PLACE_ONLY
    about: dict[str, object] = {
        ID_HEADER: message.place if smallest and len(message.id) > SHORT_TEXT else message.id,
        f"{PREFIX}topic": message.topic,
        f"{PREFIX}partition": message.partition,
        f"{PREFIX}offset": message.original_offset,
        f"{PREFIX}group": group,
        f"{PREFIX}delivery.count": letter.attempts,
        f"{PREFIX}message": letter.reason[:SHORT_TEXT] if smallest else letter.reason,
    }
    if (original := record_id(message)) != message.id:
        about[RECORD_HEADER] = original
    if in_pass:
        about[PASS_HEADER] = in_pass
    if (message.first_timestamp or -1) > 0:
        about[TIMESTAMP_HEADER] = message.first_timestamp
    if letter.is_stub:
        about[f"{PREFIX}sha256"] = fingerprint(message)
        about[ORIGINAL_HEADER] = message.place
        about[OMITTED_HEADER] = "key,value,headers" if smallest else "value"
    ours = (GROUP_HEADER, ID_HEADER, ID_TOPIC_HEADER, PASS_HEADER, ORIGINAL_HEADER, OMITTED_HEADER)
    given = tracing.replaced(message.headers, message.last_span) if message.in_its_trace else message.headers
    own = [
        (writable(name), value)
        for name, value in (() if smallest else given)
        if not name.startswith(PREFIX) and name not in ours and name not in about
    ]
    return (*own, *((name, str(value).encode(errors="backslashreplace")) for name, value in about.items()))


def is_for_another_group(message: Message, group: str) -> bool:
    """Whether this is the redriven dead letter of another group. On another topic, the header is only a copy."""
    found = dict(message.headers)
    ours = group.encode(errors="backslashreplace")
    return found.get(GROUP_HEADER, ours) != ours and found.get(ID_TOPIC_HEADER) == message.topic.encode()


def replaced_offset(message: Message) -> int | None:
    """For a message that was redriven into a compacted topic: the offset of the record that it replaces."""
    text = dict(message.headers).get(REPLACES_HEADER) or b""
    if text.isdigit() and len(text) < 20 and int(text) < message.offset:
        return int(text)
    return None


def record_id(message: Message) -> str:
    """Like `Message.id`, but different for a new record at the same offset, which a broker writes after it has lost the first one."""
    found = dict(fetched_headers(message))
    if (original := (found.get(RECORD_HEADER) or b"").decode(errors="replace")).rsplit(":", 2)[0] == message.id:
        return original
    if message.id != message.place:
        return message.id
    # A delayed message loses its epoch in the wait topic, which a second delivery skips if the message is due by then.
    epoch = -1 if DELIVER_AT in found else leader_epoch_of(message)
    return f"{message.place}:{epoch}:{fetched_timestamp(message)}"


def fingerprint(message: Message) -> str:
    """A hash of the key and the value."""
    key, value = bytes_of(message)
    key = key or b""
    digest = hashlib.sha256(len(key).to_bytes(4) + key)
    digest.update(value or b"")
    return digest.hexdigest()


def reason(error: BaseException) -> str:
    r"""Describe the error of a handler in one line, which any log and any store accepts.

    >>> reason(KeyError("price"))
    "KeyError: 'price'"
    >>> print(reason(ValueError("cake \ud83c\0")))
    ValueError: cake \ud83c\x00
    """
    try:
        # The text of a group only counts its errors.
        text = "; ".join(map(reason, all_of(error))) if isinstance(error, BaseExceptionGroup) else str(error)
    except BaseException:  # noqa: BLE001  # `__str__` is code of the user
        text = "(its text cannot be read)"
    return one_line(f"{type(error).__name__}: {text}")


def one_line(text: str) -> str:
    """Make a reason of any text. The mask comes first, because a cut URL may have lost the @ after its password."""
    return escaped(mask_urls(text)[:LONGEST_REASON].replace("\n", " "))[:LONGEST_REASON]


def after_refusal(letter: DeadLetter, place: object, why: object, *, was_too_large: bool) -> DeadLetter:
    """Return the form to try next, and warn if it loses a part of the message."""
    smaller = letter.smaller(was_too_large=was_too_large)
    if smaller.is_stub:
        _warn_of_stub(place, why)
    return smaller


def _warn_of_stub(place: object, why: object) -> None:
    log.warning("the dead letter of %s was shortened: %s", place, why)


class DeadLetters:
    """Writes the dead letters of a group. `compressing` has a producer for each codec of a letter."""

    def __init__(
        self,
        producer: Producer,
        group: str,
        compressing: Mapping[codecs.Codec, Producer] | None = None,
        max_request_bytes: float = math.inf,
    ) -> None:
        self._producer = producer
        self._group = group
        self._compressing = compressing or {}
        self._max_request_bytes = max_request_bytes

    async def record(self, message: Message, letter: DeadLetter, in_pass: str = "") -> Record:
        """Return the record of a dead letter. Raises `KafkaError` if its topic is not available."""
        partitions = await self._producer.partitions(letter.topic)
        key, value = message.key, message.value
        if letter.is_stub:
            place = f"{message.topic}:{message.partition}:{message.original_offset}"
            value = f"the message is not stored here: read it at {place}".encode()
            key = place.encode() if letter.form == Form.PLACE_ONLY else key
        fields: dict[str, Any] = {
            "key": key,
            "value": b"" if key is None and value is None else value,  # aiokafka sends no record without both
            "headers": list(headers(message, letter, self._group, in_pass)),
            "partition": message.partition % partitions,
        }
        record = Record(letter.topic, fields, letter=letter)
        if letter.codec and not self._fits_into_request(record, letter.codec):
            why = f"max_request_size is {self._max_request_bytes}"
            smaller = after_refusal(letter, names([message]), why, was_too_large=True)
            return await self.record(message, smaller, in_pass)
        return record

    def _fits_into_request(self, record: Record, codec: codecs.Codec) -> bool:
        """The producers would compare `max_request_size` with the size before the compression."""
        if 2 * record.size < self._max_request_bytes:
            return True
        fields = record.fields
        built = batch_record.build([batch_record.Record(0, 0, fields["key"], fields["value"], fields["headers"])])
        compressed, _ = codecs.packed(built, batch.parse(built), codec)
        return len(compressed) <= self._max_request_bytes

    async def send(self, message: Message, letter: DeadLetter, in_pass: str = "") -> None:
        """Write one dead letter, in the largest form that Kafka accepts. Raises `KafkaError` if it accepts none now."""
        stub_cause: RecordRefusedError | None = None
        while True:
            record = await self.record(message, letter, in_pass)
            assert record.letter is not None
            letter = record.letter
            producer = self._compressing[letter.codec] if letter.codec else self._producer
            try:
                await producer.write([record])
            except RecordRefusedError as error:
                has_other_cause = error.code in NOT_OF_CONTENT or error.code == ErrorCode.UNKNOWN_SERVER_ERROR
                if has_other_cause or letter.form == Form.PLACE_ONLY:
                    raise
                letter = letter.smaller(was_too_large=error.is_too_large)
                if letter.is_stub:
                    stub_cause = error
            else:
                if stub_cause:  # only now, because the next call begins with the whole letter if each form is refused
                    _warn_of_stub(names([message]), stub_cause)
                return
