"""Waits until the transaction coordinator has confirmed the transactions of a Produce request (KIP-890).

A batch can arrive after the marker of its transaction. It would then open a transaction in the log that no coordinator ever ends, and
consumers with `read_committed` would stop there for ever.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from tautolog.core.api._checked import ZSTD_SINCE
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.produce.validation import marked_zstd, only_batch
from tautolog.core.partition.results import Appended
from tautolog.core.runtime.node import Request
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.timers import Action
from tautolog.core.services import Services
from tautolog.core.transactions.verification import Errors, Question
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.records.batch import Batch, parse
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition

_ABORTABLE_SINCE: Final = 11
_ADDS_SINCE: Final = 12
"""From this version on, clients do not send AddPartitionsToTxn (transaction version 2)."""


def verified(broker: Services, request: Request, then: Callable[[Errors], None]) -> None:
    """Call `then` with the partitions whose records do not belong to an ongoing transaction.

    If this takes more than one step, the records are copied, because the server uses their buffer again.
    """
    batches = _transactional(broker, request)
    found = dict(batches)
    adds = request.version >= _ADDS_SINCE
    if Protection.KIP_890_VERIFICATION in broker.without and not adds:
        found = {}
    if not found:
        then({})
        return
    body = request.body
    assert isinstance(body, ProduceRequest)
    batch = next(iter(found.values()))
    again = partial(verified, broker, request, then)
    if broker.verification.waits(batch.producer_id, again):
        copy_records(body)
        return
    if len({(one.producer_id, one.producer_epoch) for _, one in batches}) > 1:
        then(dict.fromkeys(found, ErrorCode.INVALID_PRODUCER_ID_MAPPING))
        return
    unknown = [partition for partition, batch in found.items() if not _is_open(broker, partition, batch)]
    if not unknown:
        then({})
        return
    copy_records(body)
    question = Question(body.transactional_id or "", batch.producer_id, batch.producer_epoch, unknown, adds)

    def answered(errors: Errors) -> None:
        for partition, later in dict(reversed(_transactional(broker, request))).items():  # the first batch of each
            if partition not in unknown and not _is_open(broker, partition, later):  # it has changed in the meantime
                errors[partition] = ErrorCode.NOT_ENOUGH_REPLICAS
            states = broker.replicas.partitions[partition].log.local.producers
            known = later.producer_id in states.producers or states.uncertain  # its first batches may be in a gap
            if adds and not known and later.base_sequence > 0:  # each transaction begins with sequence number 0
                errors.setdefault(partition, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
        then(_for_client(errors, request.version))

    broker.verification.ask(question, answered)


class Confirmation:
    """Keeps the result of `verified` for a request that is appended in slices, until `release`.

    Between two slices the transaction may end, here or while another broker leads. Then the confirmation is worth nothing.
    """

    def __init__(self, broker: Services, producer_id: int, keys: Iterable[TopicPartition]) -> None:
        self._broker = broker
        self._producer_id = producer_id
        self._states = {key: self._state(key) for key in keys}
        broker.verification.hold(producer_id)

    @classmethod
    def of(cls, broker: Services, request: Request, keys: Iterable[TopicPartition]) -> Confirmation | None:
        """Call this in the step in which `verified` answers. None means that no batch has needed a confirmation."""
        batches = _transactional(broker, request)
        return cls(broker, batches[0][1].producer_id, keys) if batches else None

    def _state(self, key: TopicPartition) -> tuple[Partition, int] | None:
        partition = self._broker.replicas.get(*key)
        return (partition, partition.leader_epoch) if partition is not None and partition.leads else None

    def covers(self, key: TopicPartition) -> bool:
        """Whether the batches for this partition may still be appended."""
        ended = self._broker.verification.has_ended(self._producer_id)
        return not ended and self._states.get(key) == self._state(key)

    def release(self, first: Action) -> None:
        """Call `first`, and continue the later requests of the producer."""
        self._broker.verification.release(self._producer_id, first)


def _transactional(broker: Services, request: Request) -> list[tuple[TopicPartition, Batch]]:
    """Return the transactional batches for partitions that this broker leads. A request can name a partition twice.

    As in Kafka, an entry that its version of Produce does not permit begins no transaction. The append refuses it.
    """
    body = request.body
    assert isinstance(body, ProduceRequest)
    found = []
    for topic in body.topic_data:
        known = broker.image.by_id.get(topic.topic_id)
        name = topic.name if known is None else known.name
        for data in topic.partition_data:
            partition = broker.replicas.open_now(name, data.index)  # as the append will
            if partition is None or not partition.leads or not data.records:
                continue
            if request.version < ZSTD_SINCE and marked_zstd(data.records):
                continue
            batch = only_batch(data.records)
            if isinstance(batch, Batch) and batch.is_transactional:
                found.append(((name, data.index), batch))
    return found


def _is_open(broker: Services, partition: TopicPartition, batch: Batch) -> bool:
    """Whether the partition has the first records of this transaction."""
    producers = broker.replicas.partitions[partition].log.local.producers
    return producers.in_transaction(batch.producer_id, batch.producer_epoch)


def continues_transaction(broker: Services, key: TopicPartition, records: Buffer | None) -> tuple[int, int] | None:
    """Return the producer id and the epoch of a batch if the partition has earlier records of its transaction."""
    try:
        batch = parse(records or b"")
    except RecordsError:
        return None
    is_open = batch.is_transactional and key in broker.replicas.partitions and _is_open(broker, key, batch)
    return (batch.producer_id, batch.producer_epoch) if is_open else None


def copy_records(body: ProduceRequest) -> None:
    """Let a request keep its records after this step. The server uses its buffer again."""
    for topic in body.topic_data:
        for data in topic.partition_data:
            if data.records is not None and not isinstance(data.records, bytearray):
                data.records = bytearray(data.records)


def not_in_transaction(error: ErrorCode) -> Appended:
    """Return the answer for a partition whose records do not belong to an ongoing transaction."""
    refused = error is ErrorCode.INVALID_TXN_STATE
    return Appended(error, message="The partition does not take part in the transaction" if refused else None)


def _for_client(errors: Errors, version: int) -> Errors:
    """Replace the errors that this version of Produce does not have."""
    names = {ErrorCode.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH}
    if version < _ABORTABLE_SINCE:
        names[ErrorCode.TRANSACTION_ABORTABLE] = ErrorCode.INVALID_TXN_STATE
    return {partition: names.get(error, error) for partition, error in errors.items()}
