"""The messages that a handler gets."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from contextvars import ContextVar
from enum import IntEnum
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from tautolog.common.keys import key_text
from tautolog.protocol.records.codecs import Codec
from tautolog.worker.attempt import REVOKED, Revocable
from tautolog.worker.encoding.encode import encode
from tautolog.worker.errors import Reject, StoreError
from tautolog.worker.telemetry import tracing

if TYPE_CHECKING:
    import typing_extensions

    Data_co = typing_extensions.TypeVar("Data_co", covariant=True, default=Any)  # so a bare `Message` is valid
else:
    Data_co = TypeVar("Data_co", covariant=True)

Headers = tuple[tuple[str, bytes], ...]
"""Names and values in the order of the record. A name may occur twice."""
FailedWrites = dict[tuple[str, bytes | None, bytes | None], list[bytes]]
"""The automatic ids of records that Kafka may have although their attempt has failed, by topic, key and value."""
DELIVER_AT = "tautolog.deliver_at"
GROUP_HEADER = "tautolog.redriven.group"
"""`tautolog dead-letters redrive` names the only group that may process a message. A record that a handler sends is another message."""
TOPIC_NAME_RULE = "use 1 to 249 ASCII letters, digits, '.', '_' and '-'"
MAX_KEY_CHARACTERS = 200
"""A log line or a label has no more of a key."""
_TOPIC_NAME = re.compile(r"[a-zA-Z0-9._-]{1,249}")


class _Null(bytes):
    __slots__ = ()


NULL = _Null()
"""The value for a record that has neither key nor value, which aiokafka refuses. The worker's producers write null for it."""


def is_topic_name(name: str) -> bool:
    """Whether Kafka allows this name."""
    return _TOPIC_NAME.fullmatch(name) is not None and name not in {".", ".."}


class Form(IntEnum):
    """How much of its message a dead letter contains, and whether it is compressed. The stores keep these numbers.

    0.14 takes a number that it does not know for `WITHOUT_VALUE`, which is what it writes for such a message anyway.
    """

    WHOLE = 0
    WITHOUT_VALUE = 1
    PLACE_ONLY = 2
    GZIP = 3
    """Most clusters and clients that have any codec have this one."""
    ZSTD = 4
    """It also finds repetitions that are far apart, so a message that needed it at its source needs it again."""


LETTER_CODECS = {Form.GZIP: Codec.gzip, Form.ZSTD: Codec.zstd}


class DeadLetter(NamedTuple):
    """A decision to dead-letter a message. It is saved before the message is written to the dead-letter topic."""

    topic: str
    attempts: int
    reason: str
    form: Form = Form.WHOLE

    @property
    def is_stub(self) -> bool:
        return self.form in {Form.WITHOUT_VALUE, Form.PLACE_ONLY}

    @property
    def codec(self) -> Codec | None:
        """The compression of this form, which replaces that of the producer."""
        return LETTER_CODECS.get(self.form)

    def smaller(self, *, was_too_large: bool) -> DeadLetter:
        """Return this dead letter in the form that follows a refusal. Compression helps only against a size limit."""
        if self.is_stub:
            return self._replace(form=Form.PLACE_ONLY)
        if not was_too_large or self.form == Form.ZSTD:
            return self._replace(form=Form.WITHOUT_VALUE)
        return self._replace(form=Form.GZIP if self.form == Form.WHOLE else Form.ZSTD)


class Record(NamedTuple):
    """A record for Kafka.

    Attributes:
        topic: The topic.
        fields: The arguments of aiokafka's `send`.
        batch: The offsets of the messages whose attempt has sent it, if that was a batch. A route names only the copied message.
        letter: Set if it is a dead letter.

    """

    topic: str
    fields: dict[str, Any]
    batch: Sequence[int] = ()
    letter: DeadLetter | None = None

    @property
    def size(self) -> int:
        """The bytes of key, value and headers."""
        headers = sum(len(name) + len(value or b"") for name, value in self.fields.get("headers", ()))
        return len(self.fields.get("key") or b"") + len(self.fields.get("value") or b"") + headers


class Outbox(Revocable):
    """The records that one attempt of a handler sends. They are written only if the attempt succeeds."""

    # `owner` is the `Outgoing` of the worker. With the `transaction` of a store, the records are the entries of its journal.

    _messages: Sequence[Message] = ()
    _past: Any = None  # the `Past` of their partition, for `once`
    threads: dict[Any, None] | None = (
        None  # the futures of the attempt's threads that have not ended (`handling/attempt_threads.py`)
    )

    def __init__(self, owner: Any = None, transaction: Revocable | None = None) -> None:
        self.records: list[Record | Any] = [] if transaction is None else transaction.journal.entries
        self.transaction = transaction
        self.owner = owner
        self.open = True

    @property
    def _group(self) -> str:
        return str(self.owner.group)

    @cached_property
    def _steps(self) -> set[tuple[Message, str]]:
        """The `once` blocks that are open or committed."""
        return set()

    def seal(self) -> None:
        self.open = False

    def is_for(self, outgoing: Any) -> bool:
        """Whether the records of a worker belong to this attempt. Another worker may have another cluster."""
        return outgoing is self.owner

    def add(self, record: Record, *, explicit: bool = False) -> bool:
        """Add a record, and return whether the attempt has taken it. `explicit` says that the call has named the transaction."""
        if self.open:
            if (block := CURRENT_BLOCK.get()) is not None:
                block.check_plain_send(record.topic)
            self.trace(record)
            self.records.append(record)
            if self.transaction is not None:
                self.transaction.note_entry(explicit=explicit)
        return self.open  # read again, because the attempt may have ended in another thread

    def trace(self, record: Record) -> None:
        """Give a record its span. The span ends at once, because the record is written later, or never."""
        if span := tracing.begin_record("create", record.topic, record.fields):
            span.end()

    def send(
        self,
        topic: str,
        value: object = None,
        *,
        key: bytes | str | None = None,
        headers: Headers = (),
        partition: int | None = None,
    ) -> None:
        """Send a record. Without `partition`, the key determines the partition."""
        if not self.open or not self.add(checked_record(topic, value, key, headers, partition)):
            raise StoreError(REVOKED)


CURRENT_ATTEMPT: ContextVar[Outbox | None] = ContextVar("tautolog.worker.attempt", default=None)
"""The outbox of the attempt, in its handler and in the tasks that the handler starts."""
CURRENT_BLOCK: ContextVar[Any] = ContextVar("tautolog.worker.once", default=None)
"""The innermost `once` block (`idempotency/block.py`). Other tasks of the attempt are not in it."""


def checked_record(
    topic: str, value: object, key: object, headers: Iterable[tuple[str, bytes | None]], partition: int | None
) -> Record:
    """Make a record of the arguments of a caller. Raises `TypeError` and `ValueError`."""
    if not is_topic_name(topic):
        raise ValueError(f"{topic!r} is not a valid topic name: {TOPIC_NAME_RULE}")
    if not isinstance(key, bytes | str | None):
        raise TypeError(f"the key of a record must be bytes or a str, not {type(key).__name__}")
    if value is None and key is None:
        raise TypeError("a record needs a value or a key")
    pairs = list(headers)
    if not all(type(name) is str and isinstance(content, bytes | None) for name, content in pairs):
        raise TypeError("a header of a record must be a pair of a str and bytes, such as ('trace', b'abc')")
    if partition is not None and (type(partition) is not int or not 0 <= partition < 1 << 31):
        raise ValueError(f"partition={partition!r}: expected a number of at least 0")
    pairs = [(writable(name), content) for name, content in pairs if name != GROUP_HEADER]
    return Record(topic, {"value": encode(value), "key": encode(key), "headers": pairs, "partition": partition})


def writable(name: str) -> str:
    r"""Return a header's name as aiokafka can write it. Bytes that are not UTF-8 become escapes.

    >>> print(writable(b"caf\xe9".decode(errors="surrogateescape")))
    caf\xe9
    """
    try:
        return name.encode(errors="surrogateescape").decode(errors="backslashreplace")
    except UnicodeEncodeError:
        return name.encode(errors="backslashreplace").decode()


class Origin(NamedTuple):
    """Where a message was before its delay: the id of its topic, and its offset there."""

    topic_id: str
    offset: int


class Message(Generic[Data_co]):
    """A message consumed from a topic. A handler that takes a `Message[Order]` gets the value as an `Order` in `data`.

    Attributes:
        topic: The topic.
        partition: The partition number.
        offset: The offset in the partition.
        key: The key, or None. Messages with the same key are processed in order.
        value: The value, or None.
        headers: (name, value) pairs.
        timestamp: The record's timestamp in milliseconds since 1970.
        id: The deduplication id: the topic id, partition and offset, or the result of the `id=` function passed to `Worker.on`.
        attempt: 1 for the first attempt of the handler, 2 for the first retry.
        token: With the "lease" and "inbox" guarantees, the fencing token of the message's id if the worker holds a
            lease on that, and otherwise the highest token that its partition has used. It is greater than that of any
            earlier owner, also after a restore of the store. Compare tokens for each key or id. With other guarantees,
            None.
        transaction: With the "inbox" guarantee, the store's open transaction, in which the handler makes its writes. With
            "transactional", the handler sends records with `transaction.send(TOPIC, VALUE, key=KEY)`. Otherwise None. It is valid only
            during the current attempt.

    """

    attempt: int = 1
    token: int | None = None
    transaction: Any = None
    origin: Origin | None = None
    first_timestamp: int | None = (
        None  # with `expires_after=`: its dead letter keeps it, so that a redrive keeps its age
    )
    last_span: Headers = ()  # of the last failed attempt, for `handling/spans.py`
    in_its_trace = False  # that span continues the trace of this message, and not of a batch
    _id: str | None = None
    _id_from_user: str | None = None
    _leader_epoch = -1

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
        self._fetched = topic, partition, offset, key, value, headers
        self._fetched_timestamp = timestamp

    def restore(self) -> None:
        """Undo a handler's assignments, such as `message.value = message.json()`, before the next attempt or the dead letter."""
        self.topic, self.partition, self.offset, self.key, self.value, self.headers = self._fetched
        vars(self).pop("data", None)

    @cached_property
    def data(self) -> Data_co:
        """The decoded value: a `T` for `Message[T]`, or the result of `decode=`. With neither, the result of `json`."""
        return self.json()  # type: ignore[no-any-return]  # with a type, `handling/decoding.py` has assigned the value

    @cached_property
    def state(self) -> Any:
        """The value yielded by the worker's lifespan. Dictionary keys become attributes, as in FastAPI."""
        raise AttributeError(
            "the message has no state: Worker(lifespan=…) must yield one, and it does not reach other processes"
        )

    @property
    def original_offset(self) -> int:
        """For the worker: outside of its handler, the `offset` of a delayed message is that in the due topic."""
        return self.origin.offset if self.origin else self.offset

    @property
    def place(self) -> str:
        """Topic id, partition and offset."""
        if self.origin:
            return f"{self.origin.topic_id}:{self.partition}:{self.origin.offset}"
        return f"{self._log or f'{self.topic}:{self.partition}'}:{self.offset}"

    @property
    def id(self) -> str:
        """The id that the worker uses to detect duplicates."""
        return self._id or self.place

    @id.setter  # noqa: A003  # the property, not the builtin
    def id(self, value: str) -> None:
        self._id = str(value)

    def json(self) -> Any:
        """Parse the value as JSON. If it is not JSON, the message is rejected and goes to the dead-letter topic."""
        try:
            return json.loads(self.value or b"null")
        except (ValueError, RecursionError) as error:
            raise Reject(f"the value is not JSON: {error}") from error

    def __repr__(self) -> str:
        return f"<Message {self.topic}-{self.partition} offset {self.offset}>"


def bytes_of(message: Message) -> tuple[bytes | None, bytes | None]:
    """The key and the value of the record, whatever a deserializer or a handler has assigned."""
    return message._fetched[3:5]  # noqa: SLF001  # a function, because the methods of `Message` are public


def fetched_headers(message: Message) -> Headers:
    """The headers of the record, whatever a handler has assigned."""
    return message._fetched[5]  # noqa: SLF001  # a function, because the methods of `Message` are public


def fetched_timestamp(message: Message) -> int:
    """The timestamp of the record, whatever a handler has assigned."""
    return message._fetched_timestamp  # noqa: SLF001  # a function, because the methods of `Message` are public


def id_from_user(message: Message) -> str | None:
    """The result of the `id=` function. In `Message.id`, a header takes precedence over it."""
    return message._id_from_user  # noqa: SLF001  # a function, because the methods of `Message` are public


def leader_epoch_of(message: Message) -> int:
    """The leader epoch in which the record was written. Two records at one offset, before and after a truncation, differ in it.

    It is -1, as in Kafka, if it is unknown: for a broker without epochs, a delayed message, and a message that was not fetched.
    """
    return message._leader_epoch  # noqa: SLF001  # a function, because the methods of `Message` are public


def names(messages: Sequence[Message]) -> str:
    """Name the messages of one attempt for the log.

    >>> names([Message("orders", 2, 7), Message("orders", 2, 9)])
    'orders-2 offsets 7 to 9'
    """
    first, last = messages[0], messages[-1]
    place = f"{first.topic}-{first.partition}"
    start, end = first.original_offset, last.original_offset
    return f"{place} offset {start}" if first is last else f"{place} offsets {start} to {end}"


def names_with_key(messages: Sequence[Message]) -> str:
    """Like `names`, with the key of a single message.

    >>> names_with_key([Message("orders", 2, 7, b"acme")])
    'orders-2 offset 7 (key acme)'
    """
    key, _ = bytes_of(messages[0])
    if key is None or len(messages) > 1:
        return names(messages)
    return f"{names(messages)} (key {short_key(key)})"


def short_key(key: bytes) -> str:
    """Name a key for the log or for a metric."""
    text = key_text(key)
    return text if len(text) <= MAX_KEY_CHARACTERS else f"{text[:MAX_KEY_CHARACTERS]}…"
