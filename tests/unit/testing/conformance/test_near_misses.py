"""Each entry for Apache Kafka allows what Kafka does, and still rejects a defect in the same field."""

from typing import NamedTuple

import attrs
import pytest

from support.compared import (
    ACCEPT,
    PRODUCER,
    acknowledge,
    acquires,
    add,
    alter_share_offsets,
    as_after,
    create,
    delete_records,
    describe_share_offsets,
    end,
    excuses,
    fetch,
    fields,
    in_first,
    in_partition,
    in_transaction,
    init,
    keeps,
    list_offsets,
    of_topic,
    set_config,
    share_fetch,
    share_heartbeat,
    shared,
    silence,
    write,
)
from tautolog.testing.conformance.compare.requests import Request, find

pytestmark = pytest.mark.slow
UNKNOWN = "UNKNOWN_SERVER_ERROR"


class Row(NamedTuple):
    """The entry allows `change` after `requests`. The near miss has another change, other requests, or both."""

    entry: str
    requests: list
    change: object
    wrong_change: object = None
    wrong_requests: list | None = None
    api: str | None = None


DESCRIBE_TRANSACTION = Request("describe_transactions", 0, "admin", {"transactional_ids": ["~tx-1"]})


def next_epoch(timeout_ms):
    return Request("init_producer_id", 4, "transactional-1", PRODUCER | {"transaction_timeout_ms": timeout_ms})


def join(member_id="", instance_id=None, **values):
    protocols = [{"name": "range", "metadata": {"topics": [{"name": "~a"}]}}]
    member = {"group_id": "~g", "member_id": member_id, "group_instance_id": instance_id, "session_timeout_ms": 60_000}
    return Request(
        "join_group", 5, "classic-1", member | {"protocol_type": "consumer", "protocols": protocols} | values
    )


def leave_twice():
    return Request("leave_group", 3, "admin", {"group_id": "~g", "members": [{"member_id": "classic-1#1"}] * 2})


def second_result(error):
    return lambda response: response["members"].append(response["members"][0] | {"error_code": error})


def consumer_heartbeat(epoch, instance_id, member=1):
    values = {"group_id": "~g", "member_id": f"consumer-{member}#1", "member_epoch": epoch, "instance_id": instance_id}
    values |= {"subscribed_topic_names": ["~a"], "topic_partitions": [], "rebalance_timeout_ms": 60_000}
    return Request("consumer_group_heartbeat", 1, f"consumer-{member}", values | {"server_assignor": "range"})


def assigns(*indexes):
    return fields(assignment={"topic_partitions": [{"topic_id": "~a#1", "partitions": list(indexes)}]})


def commit(api="offset_commit", generation=-1):
    topics = of_topic({"partition_index": 0, "committed_offset": 5})
    values = PRODUCER | {
        "group_id": "~g",
        "generation_id_or_member_epoch": generation,
        "member_id": "",
        "topics": topics,
    }
    return Request(api, 9 if api == "offset_commit" else 3, "transactional-1", values)


def of_second_producer(request):
    second = {"transactional_id": "~tx-2", "producer_id": "transactional-2#1"}
    values = {name: second.get(name, value) for name, value in request.values.items()}
    return attrs.evolve(request, client="transactional-2", values=values)


def fetch_offset():
    values = {"group_id": "~g", "topics": [{"name": "~a", "partition_indexes": [0]}], "require_stable": True}
    return Request("offset_fetch", 7, "reader", values)


def unusual(request, usual, field):
    return attrs.evolve(request, unusual=(field,), usual=usual)


def in_records(**values):
    def change(response):
        for record in next(find(response, "records")):
            record.update(values)

    return change


def not_found(**values):
    return in_partition(**{"offset": -1, "timestamp": -1, "leader_epoch": -1} | values)


MEMBER = [join(), join("classic-1#1")]
OPEN = [create(), init(), add(), in_transaction("t+0", "t+0", "t+0")]
ADD_GROUP = Request("add_offsets_to_txn", 3, "transactional-1", PRODUCER | {"group_id": "~g"})
PENDING = [init(), ADD_GROUP, commit("txn_offset_commit")]
TWO_COMMITS = [create(), *PENDING, *map(of_second_producer, PENDING)]
FENCED = [create(), init(), init(), add(1)]
FENCED_INIT = Request("init_producer_id", 4, "transactional-1", init().values | PRODUCER)
THREE = [create(), write("t+10"), write("t+30"), write("t+20")]
LARGE = [create(), *[write(value=100, index=index) for index in (0, 0, 1, 1)]]
COMPRESSED = [create(), *[write(value=100, codec="gzip")] * 4]
FUTURE_WRITE = in_transaction(producer_epoch=1, transactional=False)
FINISHED = [*shared(), write(), write(), share_fetch(), acknowledge(1, (0, ACCEPT))]
ABORTED = [*shared(isolation="read_committed"), init(), add(), in_transaction("t+0", "t+0")]
ABORTED += [in_transaction(base_sequence=2), end(committed=False), write()]
DELETE_SHARE_OFFSETS = Request(
    "delete_share_group_offsets", 0, "admin", {"group_id": "~share", "topics": [{"topic_name": "~c"}]}
)
ROWS = [
    Row(
        "unknown-server-error",
        [join(), join("classic-1#1", "s1")],
        fields(error_code=UNKNOWN),
        wrong_requests=[*MEMBER, join("classic-1#1", "s1")],
    ),
    Row(
        "unknown-server-error",
        [*shared(), describe_share_offsets(-1)],
        in_first("groups", error_code=UNKNOWN),
        wrong_requests=[*shared(), describe_share_offsets(2)],
    ),
    Row(
        "either-of-two-faults",
        [*FENCED, unusual(in_transaction(damage="wrong checksum"), in_transaction(), "records")],
        in_partition(error_code="CORRUPT_MESSAGE"),
        in_partition(error_code=UNKNOWN),
    ),
    Row(
        "either-of-two-faults",
        [create(), unusual(fetch(0, 0, 9), fetch(0, 0, 0), "fetch_offset")],
        in_partition(2, error_code="OFFSET_OUT_OF_RANGE"),
        in_partition(2, error_code="CORRUPT_MESSAGE"),
    ),
    Row("repeated-name", [*MEMBER, leave_twice()], second_result("UNKNOWN_MEMBER_ID"), second_result(UNKNOWN)),
    Row("records-within-the-limits", [*LARGE, fetch(0, 0, max_bytes=700)], keeps([0, 1], [0]), keeps([0], [])),
    Row(
        "records-within-the-limits",
        [*COMPRESSED, fetch(partition_max_bytes=800)],
        keeps([0, 1, 2]),
        keeps([0]),
    ),
    Row(
        "records-within-the-limits",
        [*COMPRESSED, fetch(partition_max_bytes=340)],
        as_after(*COMPRESSED, fetch(partition_max_bytes=400)),
        as_after(*COMPRESSED, fetch()),
    ),
    Row(
        "zstd-topic-in-an-old-fetch",
        [create(compression_type="zstd"), fetch(version=9)],
        in_partition(error_code="UNSUPPORTED_COMPRESSION_TYPE"),
        wrong_requests=[create(compression_type="zstd"), set_config("compression.type", "lz4"), fetch(version=9)],
    ),
    Row(
        "deletion-without-a-cleanup-policy",
        [create(cleanup_policy=""), delete_records(0)],
        in_partition(error_code="POLICY_VIOLATION"),
        wrong_requests=[create(), delete_records(0)],
    ),
    Row(
        "fetch-above-the-stable-offset",
        [*OPEN, fetch(2, isolation_level=1, max_wait_ms=60_000)],
        as_after(*OPEN, fetch(2, isolation_level=1)),
        as_after(*OPEN, fetch(2, isolation_level=1), then=in_partition(high_watermark=4)),
    ),
    Row(
        "log-append-time-of-a-producer",
        [create(compression_type="gzip"), write("t+10", "t+20", damage="log append time"), fetch()],
        in_records(timestamp="t+20"),
        wrong_requests=[
            create(compression_type="gzip"),
            write("t+20", damage="log append time"),
            write("t+10", "t+20"),
            fetch(),
        ],
    ),
    Row(
        "max-timestamp-of-a-compressed-batch",
        [create(), write("t+10", "t+20", value=20_000, codec="gzip", damage="max timestamp too high"), fetch()],
        in_records(max_timestamp="t+20"),
        in_records(max_timestamp="t+10"),
    ),
    Row(
        "max-timestamp-of-a-deleted-record",
        [*THREE, delete_records(2), list_offsets(-3)],
        in_partition(offset=1, timestamp="t+30"),
        in_partition(offset=0, timestamp="t+10"),
    ),
    Row(
        "max-timestamp-without-timestamps",
        [create(), write(-1), write(-1), list_offsets(-3)],
        in_partition(offset=0),
        in_partition(offset=1),
    ),
    Row(
        "search-by-time-after-a-deletion",
        [*THREE, delete_records(1), list_offsets("t+5")],
        not_found(),
        wrong_requests=[*THREE, delete_records(1), list_offsets("t+15")],
    ),
    Row(
        "stable-offset-below-the-start",
        [*OPEN, delete_records(2), list_offsets(-1, isolation_level=1)],
        in_partition(offset=0),
        wrong_requests=[*THREE, delete_records(3), list_offsets(-1, isolation_level=1)],
    ),
    Row(
        "future-epoch-in-a-transaction",
        [*OPEN, in_transaction(producer_epoch=1, base_sequence=3)],
        in_partition(error_code="OUT_OF_ORDER_SEQUENCE_NUMBER"),
        in_partition(error_code=UNKNOWN),
    ),
    Row(
        "fenced-producer-aborts-its-successor",
        [create(), init(), init(), init(), add(2), FENCED_INIT],
        in_first("transaction_states", transaction_state="CompleteAbort"),
        in_first("transaction_states", transaction_state="CompleteAbort", transaction_timeout_ms=1),
        api="describe_transactions",
    ),
    Row(
        "marker-after-a-future-epoch",
        [create(), init(), add(), FUTURE_WRITE, end()],
        in_first("transaction_states", transaction_state="PrepareCommit"),
        in_first("transaction_states", transaction_state="CompleteAbort"),
        api="describe_transactions",
    ),
    Row(
        "replaced-offset-stays-unstable",
        [create(), init(), ADD_GROUP, commit("txn_offset_commit"), commit(), fetch_offset()],
        in_partition(error_code="UNSTABLE_OFFSET_COMMIT"),
        wrong_requests=[create(), init(), ADD_GROUP, commit("txn_offset_commit"), commit(), end(), fetch_offset()],
    ),
    Row(
        "replaced-offset-stays-unstable",
        [*TWO_COMMITS, of_second_producer(end()), fetch_offset()],
        in_partition(error_code="UNSTABLE_OFFSET_COMMIT"),
        wrong_requests=[*TWO_COMMITS, of_second_producer(end()), end(), fetch_offset()],
    ),
    Row(
        "assignment-from-outdated-members",
        [create(), consumer_heartbeat(0, "s1"), consumer_heartbeat(-2, "s1"), consumer_heartbeat(0, "s9")],
        assigns(0),
        assigns(0, 1, 2),
    ),
    Row(
        "static-member-changes-its-protocol",
        [create(), join(instance_id="s1"), consumer_heartbeat(0, "s1")],
        assigns(0),
        assigns(0, 1, 2),
    ),
    Row(
        "share-state-in-memory-after-a-reset",
        [*FINISHED, acknowledge(-1), alter_share_offsets(2), share_fetch()],
        acquires({1: 2}),
        acquires({0: 2}),
    ),
    Row(
        "share-state-in-memory-after-a-reset",
        [*FINISHED, acknowledge(-1), alter_share_offsets(2), share_fetch()],
        acquires({1: 2}),
        acquires({1: 2}, records=[]),
    ),
    Row(
        "share-start-inside-an-aborted-batch",
        [*ABORTED, alter_share_offsets(1), share_heartbeat(), share_fetch()],
        acquires({}, error_code=UNKNOWN),
        wrong_requests=[*ABORTED, alter_share_offsets(2), share_heartbeat(), share_fetch()],
    ),
    Row(
        "share-offset-of-an-unknown-partition",
        [*shared(), describe_share_offsets(2)],
        silence,
        wrong_requests=[*shared(), describe_share_offsets(0, "~c")],
    ),
    Row(
        "negative-share-offset",
        [*shared(), alter_share_offsets(-2, 0)],
        in_partition(error_code="NONE"),
        in_partition(error_code="UNKNOWN_TOPIC_OR_PARTITION"),
    ),
    Row(
        "deletion-without-share-offsets",
        [create(), share_heartbeat(topics=["~c"]), share_heartbeat(epoch=-1), DELETE_SHARE_OFFSETS],
        fields(responses=[]),
        wrong_requests=[*shared(), DELETE_SHARE_OFFSETS],
    ),
    Row(
        "late-init-forgets-the-outcome",
        [create(), init(), next_epoch(130_000), add(1), end(epoch=1), next_epoch(120_000), DESCRIBE_TRANSACTION],
        in_first("transaction_states", transaction_state="Empty", transaction_timeout_ms=120_000),
        in_first("transaction_states", transaction_state="Empty", transaction_timeout_ms=60_000),
    ),
]


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.entry)
def test_entry_allows_its_difference_and_rejects_a_near_miss(row):
    assert excuses(row.requests, row.change, row.api) == {row.entry}
    assert None in excuses(row.wrong_requests or row.requests, row.wrong_change or row.change, row.api)


@pytest.mark.parametrize(
    "request_",
    [unusual(write(damage="wrong checksum"), write(), "records"), unusual(fetch(9), fetch(0), "fetch_offset")],
)
def test_unknown_server_error_must_not_replace_an_error_that_clients_act_on(request_):
    assert excuses([create(), request_], in_partition(error_code=UNKNOWN)) == {None}
