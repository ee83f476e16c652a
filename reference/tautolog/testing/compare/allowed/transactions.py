"""The allowed differences of producers and their transactions."""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of, topic_of
from tautolog.testing.compare.script import ScriptedExchange, outcome_of

_FENCED: Final = frozenset(["PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"])
_TEMPORARY: Final = frozenset(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"])


@allow(Status.BUG, ends_example=True)
def _fenced_producer_aborts_its_successor(case: Case) -> bool:
    """The InitProducerId of a fenced producer is refused, but aborts the open transaction of its successor."""
    if case.is_at("init_producer_id", "error_code") and case.request.values.get("producer_epoch", -1) >= 0:
        # The abort raises the epoch. So the retry of a late copy is fenced, and that of a future epoch is accepted.
        errors = {case.difference.expected, case.difference.actual}
        return errors - _FENCED == {"NONE"} and _open_epoch(case) not in {None, case.request.values["producer_epoch"]}
    if case.request.api != "describe_transactions" or case.request.purpose != "barrier":
        return False
    init = next(exchange for exchange in reversed(case.history) if exchange.request.purpose == "step")
    is_fenced = outcome_of(init.expected) in _FENCED
    states = [state for side in (case.expected, case.actual) for state in find(side, "transaction_state")]
    return init.request.api == "init_producer_id" and is_fenced and states == ["Ongoing", "CompleteAbort"]


@allow(Status.BUG, ends_example=True)
def _late_batch_blocks_the_next_one(case: Case) -> bool:
    """After a late copy of a batch, the next transaction's right batch gets OUT_OF_ORDER_SEQUENCE_NUMBER."""
    if not case.is_at("produce", "error_code", "OUT_OF_ORDER_SEQUENCE_NUMBER instead of NONE"):
        return False
    batches = [
        (topic, index, entry["records"])
        for topic, index, entry in partitions_of(case.request.values)
        if index == case.difference.actual_entry["index"] and entry["records"].get("transactional")
    ]
    for topic, index, batch in batches:
        written: set[tuple[int, int]] = set()
        late: list[int] = []  # the sequence numbers that have come in vain since the last write
        for exchange in case.earlier("produce")[:-1]:
            refused = [place[:2] for place in partitions_of(exchange.expected or {}) if errors_of(place[2])]
            for *place, entry in partitions_of(exchange.request.values):
                earlier = entry["records"]
                if place != [topic, index] or earlier.get("producer_id") != batch["producer_id"]:
                    continue
                if (topic, index) in refused or (earlier["producer_epoch"], earlier["base_sequence"]) in written:
                    late.append(earlier["base_sequence"])
                else:
                    written.add((earlier["producer_epoch"], earlier["base_sequence"]))
                    late.clear()
        if late and min(late) < batch["base_sequence"]:
            return True
    return False


@allow(Status.BUG, ends_example=True)
def _stale_commit_drops_a_pending_offset(case: Case) -> bool:
    """Apache Kafka 3 loses an offset of an open transaction if it refuses a stale TxnOffsetCommit for its partition."""
    if case.request.api != "offset_fetch":
        return False
    pending: dict[tuple[str, str, int], str] = {}  # the transactional id of each
    lost = set()
    for exchange in case.earlier("txn_offset_commit", "offset_commit", "end_txn", "init_producer_id"):
        values, response = exchange.request.values, exchange.expected or {}
        if "group_id" not in values and outcome_of(response) == "ok" and not _is_retry(exchange, case):
            pending = {place: owner for place, owner in pending.items() if owner != values["transactional_id"]}
        for topic, index, result in partitions_of(response):
            place = (values["group_id"], topic, index)
            if not errors_of(result):
                lost.discard(place)
                if "transactional_id" in values:
                    pending[place] = values["transactional_id"]
            elif errors_of(result) & _FENCED and pending.get(place) == values["transactional_id"]:
                lost.add(place)
    ours, theirs = _offsets(case, case.expected), _offsets(case, case.actual)
    differing = {place for place in ours.keys() | theirs.keys() if ours.get(place) != theirs.get(place)}
    return bool(differing) and differing <= lost


def _offsets(case: Case, response: Values) -> dict[tuple[str, str, int], Values]:
    """The entries of an OffsetFetch, by their group, topic and partition."""
    return {
        (group.get("group_id") or case.request.values["group_id"], topic, index): result
        for group in response.get("groups", [response])
        for topic, index, result in partitions_of(group)
    }


@allow(Status.BUG)
def _duration_of_no_transaction(case: Case) -> bool:
    """ListTransactions with a minimum duration also lists the ids that have not begun a transaction."""
    if not case.is_at("list_transactions", "transaction_states", "has more items"):
        return False
    extra = [entry for entry in case.difference.actual if entry not in case.difference.expected]
    is_filtered = case.request.values.get("duration_filter", -1) >= 0
    return is_filtered and all(entry["transaction_state"] == "Empty" for entry in extra)


@allow(Status.BEHAVIOUR, ends_example=True)
def _new_epoch_in_a_transaction(case: Case) -> bool:
    """Apache Kafka 3 fences a producer that asks for a new epoch while its transaction is open."""
    if not case.is_at("init_producer_id", "error_code") or case.difference.expected != "NONE":
        return False
    return case.difference.actual in _FENCED and _open_epoch(case) == case.request.values.get("producer_epoch", -1)


@allow(Status.BEHAVIOUR, ends_example=True)
def _future_epoch_in_a_transaction(case: Case) -> bool:
    """Apache Kafka 3 does not verify a write with a future epoch if its producer's transaction is open there."""
    first_with_transactions_2 = {"produce": 12, "txn_offset_commit": 5}.get(case.request.api, 0)
    if case.request.version >= first_with_transactions_2 or case.difference.expected != "INVALID_PRODUCER_EPOCH":
        return False
    values, epoch = case.request.values, _open_epoch(case)
    writes = list(find(values, "records")) or [values]
    return epoch is not None and any(write.get("producer_epoch", -1) > epoch for write in writes)


@allow(Status.BUG, ends_example=True)
def _batch_overtakes_a_refused_one(case: Case) -> bool:
    """A producer's second batch can overtake its first one, which was refused with a temporary error (KAFKA-15591)."""
    if not case.is_at("produce", "error_code", "NONE instead of OUT_OF_ORDER_SEQUENCE_NUMBER"):
        return False
    batch = {place[:2]: place[2]["records"] for place in partitions_of(case.request.values)}[case.place]
    is_overtaken = False
    for exchange in case.earlier("produce")[:-1]:
        errors = {place[:2]: place[2]["error_code"] for place in partitions_of(exchange.expected or {})}
        for topic, index, entry in partitions_of(exchange.request.values):
            earlier = entry["records"]
            is_own = all(earlier.get(field) == batch[field] for field in ("producer_id", "producer_epoch"))
            if (topic, index) != case.place or not is_own:
                continue
            if errors.get(case.place) == "NONE":
                is_overtaken = False
            elif errors.get(case.place) in _TEMPORARY:
                is_overtaken |= earlier["base_sequence"] < batch["base_sequence"]
    return is_overtaken


@allow(Status.LEGAL, ends_example=True)
def _wrong_id_in_an_open_transaction(case: Case) -> bool:
    """A broker may check the transactional id of each TxnOffsetCommit, or only of the first one in a partition."""
    is_refused = case.is_at("txn_offset_commit", "error_code", "INVALID_PRODUCER_ID_MAPPING instead of NONE")
    return is_refused and "transactional_id" in case.request.unusual


@allow(Status.BEHAVIOUR)
def _commit_after_an_abort(case: Case) -> bool:
    """In Apache Kafka 4.4, a commit in the epoch of an aborted transaction gets INVALID_TXN_STATE (KAFKA-20785)."""
    values = case.request.values
    if not case.is_at("end_txn", "error_code", "INVALID_TXN_STATE instead of PRODUCER_FENCED"):
        return False
    states = [
        state
        for states in find([other.expected for other in case.earlier("describe_transactions")], "transaction_states")
        for state in states
        if state["transactional_id"] == values["transactional_id"]
    ]
    is_aborted = [(state["transaction_state"], state["producer_epoch"] - 1) for state in states[-1:]]
    return values["committed"] and is_aborted == [("CompleteAbort", values["producer_epoch"])]


@allow(Status.BEHAVIOUR, ends_example=True)
def _late_init_forgets_the_outcome(case: Case) -> bool:
    """A late copy of an InitProducerId makes Apache Kafka forget how a later transaction in its epoch has ended."""
    if case.request.api == "end_txn":
        name = case.request.values["transactional_id"]
        is_forgotten = case.difference.how == "INVALID_TXN_STATE instead of NONE"
    else:
        name = case.difference.actual_entry["transactional_id"]
        states = [case.difference.expected_entry, case.difference.actual_entry]
        is_forgotten = list(find(states, "transaction_state")) in (
            ["CompleteCommit", "Empty"],
            ["CompleteAbort", "Empty"],
        )
    changes = [
        exchange
        for exchange in case.earlier("init_producer_id", "end_txn")
        if exchange.request.values["transactional_id"] == name and exchange.request is not case.request
        if outcome_of(exchange.expected) == "ok"
    ]
    return is_forgotten and changes[-1].request.api == "init_producer_id" and _is_retry(changes[-1], case)


@allow(Status.BEHAVIOUR)
def _records_before_the_first_sequence(case: Case) -> bool:
    """If a transactional batch is invalid, Apache Kafka can name that before a wrong epoch or first sequence number."""
    faults = ("INVALID_RECORD", "INVALID_TIMESTAMP", "MESSAGE_TOO_LARGE", "CORRUPT_MESSAGE")
    ours = "OUT_OF_ORDER_SEQUENCE_NUMBER" if case.request.version >= 12 else "INVALID_PRODUCER_EPOCH"
    hows = [f"{fault} instead of {ours}" for fault in faults]
    return case.is_at("produce", "error_code", *hows) and case.request.values["transactional_id"] is not None


@allow(Status.BEHAVIOUR)
def _batches_of_several_producers(case: Case) -> bool:
    """If the transactional batches of a request differ in their producer or epoch, Apache Kafka refuses all batches."""
    if not case.is_at("produce", "error_code") or case.difference.actual != "INVALID_PRODUCER_ID_MAPPING":
        return False
    batches = [batch for batch in find(case.request.values, "records") if batch.get("transactional")]
    return len({(batch["producer_id"], batch["producer_epoch"]) for batch in batches}) > 1


@allow(Status.BEHAVIOUR)
def _replaced_offset_stays_unstable(case: Case) -> bool:
    """In Apache Kafka, an offset is unstable until its transaction ends, even if a plain commit has replaced it."""
    if not case.is_at("offset_fetch", "error_code", "UNSTABLE_OFFSET_COMMIT instead of NONE"):
        return False
    pending: dict[str, set[tuple[str, str, int]]] = {}
    for exchange in case.earlier("txn_offset_commit", "end_txn", "init_producer_id"):
        values = exchange.request.values
        if exchange.request.api == "txn_offset_commit":
            pending.setdefault(values["transactional_id"], set()).update(
                (values["group_id"], topic, index)
                for topic, index, result in partitions_of(exchange.expected or {})
                if not errors_of(result)
            )
        elif outcome_of(exchange.expected) == "ok" and not _is_retry(exchange, case):
            pending.pop(values["transactional_id"], None)
    unstable = {
        place for place, result in _offsets(case, case.actual).items() if result is case.difference.actual_entry
    }
    return bool(case.request.values["require_stable"]) and any(unstable <= places for places in pending.values())


def _open_epoch(case: Case) -> int | None:
    """The epoch of the open transaction that the request's transactional id had before the request, if it had one."""
    epoch, is_open = None, False
    for exchange in case.history[:-1]:
        request = exchange.request
        if request.values.get("transactional_id") != case.request.values["transactional_id"]:
            continue
        if request.api not in {"init_producer_id", "end_txn"}:
            is_open |= epoch in find(request.values, "producer_epoch") or request.api == "produce"
        elif exchange.expected and not errors_of(exchange.expected):
            following = exchange.expected.get("producer_epoch", epoch)
            is_open &= following == epoch and "producer_epoch" in exchange.expected  # a retry ends nothing
            epoch = following
    return epoch if is_open else None


def _is_retry(exchange: ScriptedExchange, case: Case) -> bool:
    """Whether an earlier InitProducerId or EndTxn has returned the same producer id and epoch."""
    earlier = takewhile(lambda other: other is not exchange, case.earlier("end_txn", "init_producer_id"))
    return "producer_epoch" in (exchange.expected or {}) and any(
        other.expected == exchange.expected for other in earlier
    )


@allow(Status.LEGAL)
def _pending_offset_of_a_deleted_topic(case: Case) -> bool:
    """The deletion of a topic may also drop its offsets in open transactions, so that they are no longer unstable."""
    if not case.is_at("offset_fetch", "error_code", "NONE instead of UNSTABLE_OFFSET_COMMIT"):
        return False
    topic, index = case.place
    is_deleted = False
    for exchange in case.earlier("delete_topics", "txn_offset_commit"):
        response = exchange.expected or {}
        if exchange.request.api == "delete_topics":
            is_deleted |= any(topic_of(result) == topic and not errors_of(result) for result in response["responses"])
        elif any(place[:2] == (topic, index) and not errors_of(place[2]) for place in partitions_of(response)):
            is_deleted = False
    return is_deleted
