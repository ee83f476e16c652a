"""AddPartitionsToTxn: generated from `protocol/schemas/add_partitions_to_txn.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class AddPartitionsToTxnTopic(Message):
    """Part of AddPartitionsToTxnRequest."""

    name: str = ""
    partitions: list[int] = NEW


class AddPartitionsToTxnTransaction(Message):
    """Part of AddPartitionsToTxnRequest."""

    transactional_id: str = ""
    producer_id: int = 0
    producer_epoch: int = 0
    verify_only: bool = False
    topics: list[AddPartitionsToTxnTopic] = NEW


class AddPartitionsToTxnRequest(Message):
    """Key 24, versions 0-5."""

    transactions: list[AddPartitionsToTxnTransaction] = NEW
    v3_and_below_transactional_id: str = ""
    v3_and_below_producer_id: int = 0
    v3_and_below_producer_epoch: int = 0
    v3_and_below_topics: list[AddPartitionsToTxnTopic] = NEW


class AddPartitionsToTxnPartitionResult(Message):
    """Part of AddPartitionsToTxnResponse."""

    partition_index: int = 0
    partition_error_code: int = 0


class AddPartitionsToTxnTopicResult(Message):
    """Part of AddPartitionsToTxnResponse."""

    name: str = ""
    results_by_partition: list[AddPartitionsToTxnPartitionResult] = NEW


class AddPartitionsToTxnResult(Message):
    """Part of AddPartitionsToTxnResponse."""

    transactional_id: str = ""
    topic_results: list[AddPartitionsToTxnTopicResult] = NEW


class AddPartitionsToTxnResponse(Message):
    """Key 24, versions 0-5."""

    throttle_time_ms: int = 0
    error_code: int = 0
    results_by_transaction: list[AddPartitionsToTxnResult] = NEW
    results_by_topic_v3_and_below: list[AddPartitionsToTxnTopicResult] = NEW
