"""The allowed differences of the transaction coordinator, and of the writes that a broker verifies with it."""

from __future__ import annotations

from typing import Final

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, by_partition
from tautolog.testing.conformance.compare.allowed.transaction_history import (
    FENCED,
    ends_transaction,
    is_retry,
    open_transaction,
)
from tautolog.testing.conformance.compare.requests import errors_of, find, partitions_of
from tautolog.testing.conformance.compare.script import outcome_of
from tautolog.testing.conformance.compare.sides.normal import OFFSETS_TOPIC

_FENCED: Final = f"({'|'.join(sorted(FENCED))})"
_DESCRIBED: Final = "DescribeTransactions transaction_states."


@allow(
    Status.BUG,
    f"{_DESCRIBED}(transaction_state|producer_epoch|topics|transaction_start_time_ms): ",
    f"InitProducerId error_code: (NONE instead of {_FENCED}|{_FENCED} instead of NONE)",
    ends_example=True,
)
def _fenced_producer_aborts_its_successor(case: Case) -> bool:
    """The InitProducerId of a fenced producer is refused, but aborts the open transaction of its successor."""
    init = case.last_step
    if init.api != "init_producer_id" or init.values.get("producer_epoch", -1) < 0:
        return False
    if case.request.api == "describe_transactions":
        states = list(find([case.expected, case.actual], "transaction_state"))
        is_own = list(find(case.expected, "producer_id")) == [init.values["producer_id"]]
        is_fenced = outcome_of(case.earlier("init_producer_id")[-1].expected) in FENCED
        return is_own and is_fenced and states == ["Ongoing", "CompleteAbort"]
    # The abort raises the epoch. So the retry of a late copy is fenced, and that of the next epoch is accepted.
    lead = init.values["producer_epoch"] - open_transaction(case, init.values["producer_id"])["producer_epoch"]
    return bool(lead == 1 if case.difference.actual == "NONE" else lead < 0)


@allow(Status.BUG, "ListTransactions transaction_states: has more items")
def _duration_of_no_transaction(case: Case) -> bool:
    """ListTransactions with a minimum duration also lists the ids that have not begun a transaction."""
    extra = [entry for entry in case.difference.actual if entry not in case.difference.expected]
    is_filtered = case.request.values.get("duration_filter", -1) >= 0
    return is_filtered and all(entry["transaction_state"] == "Empty" for entry in extra)


@allow(Status.BEHAVIOUR, f"InitProducerId error_code: {_FENCED} instead of NONE", ends_example=True)
def _new_epoch_in_a_transaction(case: Case) -> bool:
    """Apache Kafka 3 fences a producer that asks for a new epoch while its transaction is open."""
    values = case.request.values
    return bool(open_transaction(case, values["producer_id"])["producer_epoch"] == values["producer_epoch"])


@allow(
    Status.BEHAVIOUR,
    "(Produce|TxnOffsetCommit) .*error_code: (NONE|OUT_OF_ORDER_SEQUENCE_NUMBER) instead of INVALID_PRODUCER_",
    ends_example=True,
)
def _future_epoch_in_a_transaction(case: Case) -> bool:
    """Apache Kafka 3 does not verify a write with a future epoch if its producer's transaction is open there."""
    request = case.request
    if request.version >= {"produce": 12, "txn_offset_commit": 5}[request.api]:  # these belong to KIP-890
        return False
    write = request.values
    topic, index = OFFSETS_TOPIC, None
    if request.api == "produce":
        topic, index = case.place
        write = by_partition(request.values)[case.place]["records"]
    state = open_transaction(case, write["producer_id"])
    added = [entry.get("partitions", [None]) for entry in state["topics"] if entry["topic"] == topic]
    return bool(write["producer_epoch"] > state["producer_epoch"]) and index in added[0]


@allow(
    Status.LEGAL,
    "TxnOffsetCommit .*error_code: (INVALID_PRODUCER_ID_MAPPING|INVALID_TXN_STATE|TRANSACTION_ABORTABLE)",
    ends_example=True,
)
def _verification_of_each_commit(case: Case) -> bool:
    """A broker may verify each TxnOffsetCommit, or only the first in a partition, which several groups can share."""
    values, difference = case.request.values, case.difference
    if difference.actual == "INVALID_PRODUCER_ID_MAPPING":
        return difference.expected == "NONE" and "transactional_id" in case.request.unusual
    if case.request.version >= 5:
        return False
    added: set[str] = set()  # the reference has all groups in one partition
    for exchange in case.earlier("add_offsets_to_txn", "end_txn", "init_producer_id"):
        if exchange.request.values["transactional_id"] != values["transactional_id"]:
            continue
        if ends_transaction(exchange, case):
            added.clear()
        elif exchange.request.api == "add_offsets_to_txn" and not errors_of(exchange.expected):
            added.add(exchange.request.values["group_id"])
    return bool(added) and values["group_id"] not in added


@allow(Status.BEHAVIOUR, "EndTxn error_code: INVALID_TXN_STATE instead of PRODUCER_FENCED")
def _commit_after_an_abort(case: Case) -> bool:
    """In Apache Kafka 4.4, a commit in the epoch of an aborted transaction gets INVALID_TXN_STATE (KAFKA-20785)."""
    values = case.request.values
    description = probe("describe_transactions", 0, transactional_ids=[values["transactional_id"]])
    [state] = case.response_to(description)["transaction_states"]
    is_aborted = state["transaction_state"] == "CompleteAbort" and state["producer_id"] == values["producer_id"]
    return bool(values["committed"] and is_aborted and state["producer_epoch"] == values["producer_epoch"] + 1)


@allow(
    Status.BEHAVIOUR,
    "EndTxn error_code: INVALID_TXN_STATE instead of NONE",
    f"{_DESCRIBED}transaction_state: Empty instead of Complete",
    f"{_DESCRIBED}transaction_timeout_ms: ",
    ends_example=True,
)
def _late_init_forgets_the_outcome(case: Case) -> bool:
    """A late copy of an InitProducerId makes Apache Kafka forget how a later transaction in its epoch has ended."""
    name = case.request.values.get("transactional_id") or case.difference.actual_entry["transactional_id"]
    changes = [
        exchange
        for exchange in case.earlier("init_producer_id", "end_txn")
        if exchange.request.values["transactional_id"] == name and exchange.request is not case.request
        if outcome_of(exchange.expected) == "ok"
    ]
    init = changes[-1]
    if init.request.api != "init_producer_id" or not is_retry(init, case):
        return False
    if case.difference.path.endswith("transaction_timeout_ms"):  # the id begins anew, with the timeout of the copy
        is_forgotten = case.difference.actual_entry["transaction_state"] == "Empty"
        return bool(is_forgotten and case.difference.actual == init.request.values["transaction_timeout_ms"])
    return True


@allow(
    Status.BUG,
    f"{_DESCRIBED}(transaction_state|topics|producer_epoch|transaction_start_time_ms): ",
    "(EndTxn|InitProducerId) error_code: CONCURRENT_TRANSACTIONS",
    ends_example=True,
)
def _marker_after_a_future_epoch(case: Case) -> bool:
    """If a producer writes outside its transaction with a future epoch, Apache Kafka may never end that transaction."""
    end = case.last_step
    name = end.values.get("transactional_id")
    is_open = case.request is end or case.difference.actual_entry["transaction_state"].startswith("Prepare")
    if end.api not in {"end_txn", "init_producer_id"} or not name or not is_open:
        return False
    # Where a marker has the partition's epoch already, Apache Kafka writes it, and the reference takes it for a retry.
    epochs = {
        response["producer_id"]: response["producer_epoch"]
        for exchange in case.earlier("init_producer_id", "end_txn")
        if exchange.request is not end and exchange.request.values["transactional_id"] == name
        if (response := exchange.expected or {}).get("producer_epoch", -1) >= 0
    }
    for exchange in case.earlier("produce"):
        accepted = [place[:2] for place in partitions_of(exchange.expected or {}) if not errors_of(place[2])]
        for topic, index, entry in partitions_of(exchange.request.values):
            batch = entry["records"]
            is_own = (topic, index) in accepted and batch.get("producer_id") in epochs
            if is_own and not batch["transactional"] and batch["producer_epoch"] > epochs[batch["producer_id"]]:
                return True
    return False
