"""ListTransactions: generated from `protocol/schemas/list_transactions.schema`; do not edit."""

from __future__ import annotations

from tautolog.protocol.messages._base import NEW, Message


class ListTransactionsRequest(Message):
    """Key 66, versions 0-2."""

    state_filters: list[str] = NEW
    producer_id_filters: list[int] = NEW
    duration_filter: int = -1
    transactional_id_pattern: str | None = None


class TransactionState(Message):
    """Part of ListTransactionsResponse."""

    transactional_id: str = ""
    producer_id: int = 0
    transaction_state: str = ""


class ListTransactionsResponse(Message):
    """Key 66, versions 0-2."""

    throttle_time_ms: int = 0
    error_code: int = 0
    unknown_state_filters: list[str] = NEW
    transaction_states: list[TransactionState] = NEW
