"""Recognizes the moments of `names.MOMENTS` in the protocol. The proxy still holds the message, so the moment cannot pass."""

from __future__ import annotations

from tautolog.client.traffic import FETCHES, HEARTBEATS, Exchange
from tautolog.protocol.messages import api_keys


def of_request(exchange: Exchange) -> str | None:
    """Return the moment before a request reaches the broker."""
    if exchange.key == api_keys.PRODUCE:
        return "before_produce"
    return "before_commit" if is_commit(exchange) else None


def of_answer(exchange: Exchange) -> str | None:
    """Return the moment before an answer reaches the program."""
    key, answer = exchange.key, exchange.answer
    if key in FETCHES and exchange.places:
        return "after_fetch"
    if key == api_keys.PRODUCE:
        return "after_produce"
    if key == api_keys.TXN_OFFSET_COMMIT:
        return "in_transaction"
    if key == api_keys.JOIN_GROUP and not answer.error_code:
        return "in_rebalance"
    if key in HEARTBEATS and not answer.error_code and answer.member_epoch > max(0, exchange.request.member_epoch):
        return "in_rebalance"
    return "after_commit" if is_commit(exchange) else None


def is_commit(exchange: Exchange) -> bool:
    """Whether a request says that records are done. An automatic commit that repeats the old offsets does not."""
    match exchange.key:
        case api_keys.OFFSET_COMMIT:
            return bool(exchange.places)
        case api_keys.END_TXN:
            return bool(exchange.request.committed)
        case api_keys.SHARE_FETCH:
            return any(part.acknowledgement_batches for topic in exchange.request.topics for part in topic.partitions)
    return exchange.key == api_keys.SHARE_ACKNOWLEDGE


def is_stored_commit(exchange: Exchange) -> bool:
    """Whether a response says that Kafka has accepted such a request."""
    if not is_commit(exchange):
        return False
    if exchange.key == api_keys.OFFSET_COMMIT:
        return any(not part.error_code for topic in exchange.answer.topics for part in topic.partitions)
    return not exchange.answer.error_code


def is_refused_commit(exchange: Exchange) -> bool:
    """Whether a response refuses an offset, also one of a transaction."""
    if exchange.key not in {api_keys.OFFSET_COMMIT, api_keys.TXN_OFFSET_COMMIT}:
        return False
    return any(part.error_code for topic in exchange.answer.topics for part in topic.partitions)
