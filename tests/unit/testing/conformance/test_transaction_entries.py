"""What the entries about producers, transactions and pending offsets allow, and what they still reject."""

from copy import deepcopy
from functools import cache

import pytest

from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.differences import differences
from tautolog.testing.conformance.compare.requests import Request, find, partitions_of
from tautolog.testing.conformance.compare.script import rehearse
from tautolog.testing.conformance.compare.sides.reference import Reference

CLIENT = "transactional-1"
PRODUCER = {"transactional_id": "~tx-1", "producer_id": f"{CLIENT}#1", "producer_epoch": 0}
GAP = "OUT_OF_ORDER_SEQUENCE_NUMBER"


def create(**configs):
    entries = [{"name": name.replace("_", "."), "value": value} for name, value in configs.items()]
    topic = {"name": "~a", "num_partitions": 2, "replication_factor": 1, "configs": entries}
    return Request("create_topics", 7, "founder", {"topics": [topic], "timeout_ms": 1000})


def init(epoch=None):
    values = {"transactional_id": "~tx-1", "transaction_timeout_ms": 60_000}
    if epoch is not None:
        values |= PRODUCER | {"producer_epoch": epoch}
    return Request("init_producer_id", 5, CLIENT, values)


def add(epoch=0):
    values = PRODUCER | {"producer_epoch": epoch, "topics": [{"name": "~a", "partitions": [0]}]}
    return Request("add_partitions_to_txn", 3, CLIENT, values)


def add_group(group, epoch=0):
    return Request("add_offsets_to_txn", 3, CLIENT, PRODUCER | {"producer_epoch": epoch, "group_id": group})


def produce(sequence=0, epoch=0, *, index=0, key="k", value="v", **fields):
    batch = {
        "entries": [{"timestamp": "t+0", "key": key, "value": value, "headers": []}],
        "copies": 1,
        "codec": "uncompressed",
        "damage": None,
        "producer_id": PRODUCER["producer_id"],
        "producer_epoch": epoch,
        "base_sequence": sequence,
        "transactional": True,
    }
    topic = {"name": "~a", "partition_data": [{"index": index, "records": batch | fields}]}
    values = {"transactional_id": "~tx-1", "acks": -1, "timeout_ms": 1000, "topic_data": [topic]}
    return Request("produce", 11, CLIENT, values)


def commit(group="~g", epoch=0, index=0, client=CLIENT, *, offset=5, **fields):
    topics = [{"name": "~a", "partitions": [{"partition_index": index, "committed_offset": offset}]}]
    values = PRODUCER | {"producer_epoch": epoch, "group_id": group, "topics": topics}
    return Request("txn_offset_commit", 3, client, values | fields)


def end(epoch=0, *, committed=True):
    return Request("end_txn", 3, CLIENT, PRODUCER | {"producer_epoch": epoch, "committed": committed})


def fetch_offset():
    return Request(
        "offset_fetch", 6, "reader", {"group_id": "~g", "topics": [{"name": "~a", "partition_indexes": [0]}]}
    )


@cache
def offer():
    return BrokerComparison(Reference()).offer


def entry_if(requests, *, barrier=None, **fields):
    """The name of the entry that allows these other fields in the response to the last request, or in its `barrier`."""
    history = rehearse(offer(), requests).exchanges
    while history[-1].request.api != (barrier or requests[-1].api):
        history.pop()
    request, expected = history[-1].request, history[-1].expected
    actual = deepcopy(expected)
    parts = [place[2] for place in partitions_of(actual)] or actual.get("transaction_states", [actual])
    parts[0].update(fields)
    [difference] = differences(request, expected, actual)
    entry = entry_for(Case(difference, expected, actual, history, offer=offer()))
    return entry and entry.name


@pytest.mark.parametrize(("epoch", "is_allowed"), [(2, True), (0, False), (3, False)])
def test_only_the_epoch_after_an_abort_may_be_accepted(epoch, is_allowed):
    entry = entry_if([create(), init(), init(), add(1), init(epoch)], error_code="NONE")
    assert entry == ("fenced-producer-aborts-its-successor" if is_allowed else None)


@pytest.mark.parametrize("is_open", [True, False])
def test_request_for_a_new_epoch_may_be_fenced_only_in_a_transaction(is_open):
    requests = [create(), init(), add(), *([] if is_open else [end()]), init(0)]
    assert entry_if(requests, error_code="PRODUCER_FENCED") == ("new-epoch-in-a-transaction" if is_open else None)


@pytest.mark.parametrize(
    ("write", "is_allowed"),
    [(produce(0, 2), True), (produce(1, 0), False), (produce(0, 2, index=1), False), (commit(epoch=2), False)],
)
def test_only_a_future_epoch_in_a_partition_of_the_transaction_may_pass(write, is_allowed):
    entry = entry_if([create(), init(), init(), add(1), produce(0, 1), write], error_code="NONE")
    assert entry == ("future-epoch-in-a-transaction" if is_allowed else None)


@pytest.mark.parametrize(("group", "is_allowed"), [("~h", True), ("~g", False)])
def test_commit_may_be_refused_only_for_a_group_that_was_not_added(group, is_allowed):
    entry = entry_if([create(), init(), add_group("~g"), commit(group)], error_code="INVALID_TXN_STATE")
    assert entry == ("verification-of-each-commit" if is_allowed else None)


@pytest.mark.parametrize(("epoch", "is_allowed"), [(1, True), (0, False)])
def test_transaction_may_hang_only_after_a_future_epoch(epoch, is_allowed):
    requests = [create(), init(), add(), produce(0, epoch, transactional=False), end()]
    entry = entry_if(requests, barrier="describe_transactions", transaction_state="PrepareCommit")
    assert entry == ("marker-after-a-future-epoch" if is_allowed else None)


@pytest.mark.parametrize(
    ("before", "is_allowed"),
    [
        ([produce(damage="wrong checksum"), produce(transactional=False)], True),
        ([produce(), end(), produce(), add()], True),
        ([produce(damage="wrong checksum"), produce()], False),
        ([produce(), end(), add()], False),
    ],
)
def test_right_batch_may_be_refused_only_after_a_verification_in_vain(before, is_allowed):
    entry = entry_if([create(), init(), add(), *before, produce(1)], error_code=GAP)
    assert entry == ("late-batch-blocks-the-next-one" if is_allowed else None)


@pytest.mark.parametrize(("refused", "sent"), [(0, 1), (2**31 - 2, 0)])
def test_batch_may_overtake_a_refused_one_also_where_the_sequence_numbers_wrap(refused, sent):
    first, second = (produce(sequence, transactional=False) for sequence in (refused, sent))
    assert entry_if([init(), first, create(), second], error_code="NONE") == "batch-overtakes-a-refused-one"


@pytest.mark.parametrize(
    ("key", "error", "is_allowed"),
    [(None, "INVALID_RECORD", True), ("k", "INVALID_RECORD", False), (None, "CORRUPT_MESSAGE", False)],
)
def test_fenced_producer_may_hear_only_of_a_true_fault_of_its_records(key, error, is_allowed):
    entry = entry_if([create(cleanup_policy="compact"), init(), init(), produce(key=key)], error_code=error)
    assert entry == ("records-before-their-producer" if is_allowed else None)


@pytest.mark.parametrize(
    ("codec", "size", "error", "is_allowed"),
    [
        ("lz4", 880, "MESSAGE_TOO_LARGE", True),
        ("lz4", 500, "MESSAGE_TOO_LARGE", False),
        ("producer", 880, "MESSAGE_TOO_LARGE", False),
        ("lz4", 940, "NONE", False),
    ],
)
def test_size_may_be_judged_otherwise_only_near_the_limit_after_compression(codec, size, error, is_allowed):
    requests = [create(compression_type=codec, max_message_bytes="1000"), init(), add(), produce(value=size)]
    assert entry_if(requests, error_code=error) == ("size-after-compression" if is_allowed else None)


@pytest.mark.quick("later0-True", "later2-False", "later4-False")
@pytest.mark.parametrize(
    ("later", "is_allowed"),
    [
        ([commit(epoch=1)], True),
        ([commit(epoch=1, index=1)], False),
        ([commit(epoch=1, client="transactional-2", transactional_id="~tx-2")], False),
        ([commit(generation_id_or_member_epoch=7)], False),
        ([], False),
    ],
)
def test_offset_may_be_lost_only_after_a_stale_commit_of_its_producer(later, is_allowed):
    requests = [create(), init(), add_group("~g"), commit(), *later, end(), fetch_offset()]
    assert entry_if(requests, committed_offset=-1) == ("stale-commit-drops-a-pending-offset" if is_allowed else None)


@pytest.mark.quick("3-stale-commit-drops-a-pending-offset")
@pytest.mark.parametrize(("offset", "entry"), [(3, "stale-commit-drops-a-pending-offset"), (9, None)])
def test_lost_offset_may_uncover_an_older_one_but_not_the_refused_one(offset, entry):
    older = [add_group("~g"), commit(offset=3), end(), init()]
    newer = [add_group("~g", epoch=1), commit(epoch=1), commit(epoch=0, offset=9), end(1)]
    assert entry_if([create(), init(), *older, *newer, fetch_offset()], committed_offset=offset) == entry


@pytest.mark.parametrize(
    ("ending", "lost", "is_allowed"),
    [([end()], 0, True), ([end(committed=False)], 1, True), ([end(committed=False)], 0, False), ([], 0, False)],
)
def test_only_a_committed_record_may_replace_another_in_a_compacted_topic(ending, lost, is_allowed):
    plain = produce(-1, -1, producer_id=-1, transactional=False)
    partitions = [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 2**20}]
    fetch = Request("fetch", 11, "reader", {"topics": [{"topic": "~a", "partitions": partitions}]})
    requests = [create(cleanup_policy="compact"), init(), plain, add(), produce(), *ending, fetch]
    [records] = find(rehearse(offer(), requests).exchanges[-1].expected, "records")
    entry = entry_if(requests, records=[record for record in records if record["offset"] != lost])
    assert entry == ("compaction-has-run" if is_allowed else None)
