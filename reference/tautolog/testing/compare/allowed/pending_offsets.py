"""The allowed differences of the offsets that open transactions have committed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeAlias

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.transaction_history import FENCED, ends_transaction
from tautolog.testing.compare.drawing.meanings.transactions import ID_OF
from tautolog.testing.compare.requests import Values, errors_of, partitions_of
from tautolog.testing.compare.script import ScriptedExchange

_Place: TypeAlias = tuple[str, str, int]
"""A group, a topic and a partition."""


@allow(Status.BUG, ends_example=True)
def _stale_commit_drops_a_pending_offset(case: Case) -> bool:
    """Apache Kafka 3 loses an offset of an open transaction if it refuses a stale TxnOffsetCommit for its partition."""
    if case.request.api != "offset_fetch":
        return False
    lost: set[_Place] = set()
    accepted: set[tuple[_Place, int]] = set()
    for exchange, pending in _with_pending(case):
        accepted.update(_accepted(exchange))
        for place, errors in _results(exchange):
            if exchange.request.api == "offset_commit" and not errors:
                lost.discard(place)
            elif errors & FENCED and place in pending.get(_owner(exchange), ()):
                lost.add(place)
    ours, theirs = _offsets(case, case.expected), _offsets(case, case.actual)
    differing = {place for place in ours.keys() | theirs.keys() if ours.get(place) != theirs.get(place)}
    shown = {(place, theirs[place]["committed_offset"]) for place in differing & theirs.keys()}
    is_invented = any(offset != -1 for _, offset in shown - accepted)  # such as the offset of the refused request
    return bool(differing) and differing <= lost and not is_invented


@allow(Status.BEHAVIOUR)
def _replaced_offset_stays_unstable(case: Case) -> bool:
    """In Apache Kafka, an offset is unstable until its transaction ends, even if a later commit has replaced it."""
    if not case.is_at("offset_fetch", "error_code", "UNSTABLE_OFFSET_COMMIT instead of NONE"):
        return False
    *_, (_, pending) = _with_pending(case)
    unstable = {
        place for place, result in _offsets(case, case.actual).items() if result is case.difference.actual_entry
    }
    return bool(case.request.values["require_stable"] and unstable) and any(map(unstable.issubset, pending.values()))


def _with_pending(case: Case) -> Iterator[tuple[ScriptedExchange, dict[str, set[_Place]]]]:
    """Each commit and each end of a transaction, with the pending offsets of each transactional id after it."""
    pending: dict[str, set[_Place]] = {}
    for exchange in case.earlier("txn_offset_commit", "offset_commit", "end_txn", "init_producer_id"):
        if exchange.request.api == "txn_offset_commit":
            accepted = (place for place, errors in _results(exchange) if not errors)
            pending.setdefault(_owner(exchange), set()).update(accepted)
        elif ends_transaction(exchange, case):
            pending.pop(_owner(exchange), None)
        yield exchange, pending


def _owner(exchange: ScriptedExchange) -> str:
    """The transactional id of the sender. Its request may name another one."""
    return ID_OF.get(exchange.request.client, "")


def _results(exchange: ScriptedExchange) -> Iterator[tuple[_Place, set[str]]]:
    for topic, index, result in partitions_of(exchange.expected or {}):
        yield (exchange.request.values["group_id"], topic, index), errors_of(result)


def _accepted(exchange: ScriptedExchange) -> Iterator[tuple[_Place, int]]:
    """The offsets that the reference has accepted in a commit."""
    places = {place for place, errors in _results(exchange) if not errors}
    for topic, index, entry in partitions_of(exchange.request.values):
        if (place := (exchange.request.values["group_id"], topic, index)) in places:
            yield place, entry["committed_offset"]


def _offsets(case: Case, response: Values) -> dict[_Place, Values]:
    """The entries of an OffsetFetch, by their group, topic and partition."""
    return {
        (group.get("group_id") or case.request.values["group_id"], topic, index): result
        for group in response.get("groups", [response])
        for topic, index, result in partitions_of(group)
    }
