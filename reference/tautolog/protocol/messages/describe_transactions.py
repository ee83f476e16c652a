"""DescribeTransactions: generated from `protocol/schemas/describe_transactions.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class DescribeTransactionsRequest(Message):
    """Key 65, versions 0-0."""

    transactional_ids: list[str] = NEW


class TopicData(Message):
    """Part of DescribeTransactionsResponse."""

    topic: str = ""
    partitions: list[int] = NEW


class TransactionState(Message):
    """Part of DescribeTransactionsResponse."""

    error_code: int = 0
    transactional_id: str = ""
    transaction_state: str = ""
    transaction_timeout_ms: int = 0
    transaction_start_time_ms: int = 0
    producer_id: int = 0
    producer_epoch: int = 0
    topics: list[TopicData] = NEW


class DescribeTransactionsResponse(Message):
    """Key 65, versions 0-0."""

    throttle_time_ms: int = 0
    transaction_states: list[TransactionState] = NEW
