"""The records of `__transaction_state`, in the formats of Kafka. So Kafka's tools can read them.

The key has version 0 and the transactional id. The value has version 1. One tagged field is Tautolog's own, and other readers skip it.
"""

from __future__ import annotations

from itertools import groupby
from operator import itemgetter
from struct import Struct
from typing import Final, NamedTuple

from tautolog.core.metadata.names import MAX_LENGTH
from tautolog.core.runtime.reloading import Part
from tautolog.core.transactions.transaction import State, Transaction
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.fields import INT8, INT16, INT32, INT32S, INT64, STRING, Layout, array

RELOAD_AFTER_EXCEPTION = Part.TRANSACTIONS

_LENGTH: Final = Struct(">hh")
_VERSION: Final = b"\0\1"
_NEW_EPOCHS: Final = 2
"""The transaction version in which each transaction has an epoch of its own."""


class _Topic(NamedTuple):
    topic: str
    partition_ids: list[int] | None


class _Value(NamedTuple):
    producer_id: int
    producer_epoch: int
    transaction_timeout_ms: int
    transaction_status: int
    transaction_partitions: list[_Topic] | None
    transaction_last_update_timestamp_ms: int
    transaction_start_timestamp_ms: int
    previous_producer_id: int = -1
    next_producer_id: int = -1
    client_transaction_version: int = 0
    last_producer_epoch: int = -1


_LAYOUT: Final = Layout(
    _Value,
    {
        "producer_id": INT64,
        "producer_epoch": INT16,
        "transaction_timeout_ms": INT32,
        "transaction_status": INT8,
        "transaction_partitions": array(Layout(_Topic, {"topic": STRING, "partition_ids": INT32S}).kind),
        "transaction_last_update_timestamp_ms": INT64,
        "transaction_start_timestamp_ms": INT64,
    },
    {
        0: ("previous_producer_id", INT64),
        1: ("next_producer_id", INT64),
        2: ("client_transaction_version", INT16),
        10_000: ("last_producer_epoch", INT16),  # Kafka 4.4 has no tag for it
    },
)


def transaction_key(transactional_id: str) -> bytes:
    """Encode the key of a transactional id."""
    raw = transactional_id.encode()
    return _LENGTH.pack(0, len(raw)) + raw


def read_key(key: Buffer) -> str:
    """Decode the transactional id in a key. Raises `RecordsError`."""
    raw = bytes(key)
    if len(raw) < _LENGTH.size or _LENGTH.unpack_from(raw) != (0, len(raw) - _LENGTH.size):
        raise RecordsError("the key of a transaction is damaged, or has an unknown version")
    try:
        return raw[_LENGTH.size :].decode()
    except UnicodeDecodeError:
        raise RecordsError("a transactional id is not UTF-8") from None


def transaction_value(transaction: Transaction) -> bytes:
    """Encode the state of a transactional id."""
    topics = groupby(sorted(transaction.partitions), itemgetter(0))
    value = _Value(
        transaction.producer_id,
        transaction.epoch,
        transaction.timeout_ms,
        transaction.state,
        [_Topic(topic, [index for _, index in partitions]) for topic, partitions in topics],
        transaction.updated_ms,
        transaction.started_ms,
        transaction.previous_producer_id,
        transaction.next_producer_id,
        _NEW_EPOCHS if transaction.new_epochs else 0,
        transaction.last_epoch,
    )
    return _VERSION + _LAYOUT.encode(value)


def read_transaction(transactional_id: str, raw: Buffer) -> Transaction:
    """Decode the state of a transactional id. Raises `RecordsError`."""
    if bytes(raw[: len(_VERSION)]) != _VERSION:
        raise RecordsError("the state of a transaction has an unknown version")
    value = _LAYOUT.decode(raw[len(_VERSION) :])
    if value.transaction_status not in list(State):
        raise RecordsError(f"a transaction has the unknown state {value.transaction_status}")
    if value.producer_id < 0 or value.producer_epoch < 0:
        raise RecordsError(f"a producer with the id {value.producer_id} and the epoch {value.producer_epoch}")
    topics = value.transaction_partitions or []
    if any(indexes is None or len(topic) > MAX_LENGTH for topic, indexes in topics):
        raise RecordsError("a topic of a transaction has an impossible name or no list of partitions")
    return Transaction(
        transactional_id,
        value.producer_id,
        value.producer_epoch,
        value.transaction_timeout_ms,
        value.transaction_last_update_timestamp_ms,
        State(value.transaction_status),
        tuple((topic, index) for topic, indexes in topics for index in indexes or ()),
        value.transaction_start_timestamp_ms,
        new_epochs=value.client_transaction_version >= _NEW_EPOCHS,
        last_epoch=value.last_producer_epoch,
        previous_producer_id=value.previous_producer_id,
        next_producer_id=value.next_producer_id,
    )
