"""For each fixed test of `tautolog test-broker`, a defect that it must find, as hooks for `OtherBroker`."""

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.record import batch_records, build
from tautolog.sim.clients.link import SPOKEN
from tautolog.testing.conformance.fixed import serving
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.clients.entries import entries

PRODUCED, FETCHED, PARTITIONS = "responses.partition_responses", "responses.partitions", "topics.partitions"


def _changing(api, path, fields):
    def change(key, message):
        for entry in (entries(message, path) if path else [message]) if key == api else ():
            for name, value in fields.items():
                setattr(entry, name, value(entry) if callable(value) else value)

    return change


def request(api, path="", **fields):
    """Set fields in the entries of each such request. A function gets the entry, and returns the value."""
    return {"on_request": _changing(api, path, fields)}


def response(api, path="", **fields):
    """The same in each response."""
    return {"on_response": _changing(api, path, fields)}


def closes_at(api):
    def close(key, _):
        if key == api:
            raise ConnectionError

    return {"on_request": close}


def instead_of(error, other=0):
    return lambda entry: other if entry.error_code == error else entry.error_code


def rebuilt(change=lambda batch, record: record, **header):
    """A value for the field `records`, with changed records or another header."""

    def rebuild(data, batch):
        names = ("base_offset", "leader_epoch", "producer_id", "producer_epoch", "base_sequence")
        fields = {name: getattr(batch, name) for name in names} | header
        records = [change(batch, record) for record in batch_records(data, batch)]
        return build(records, transactional=batch.is_transactional, control=batch.is_control, **fields)

    return lambda entry: b"".join(rebuild(entry.records, batch) for batch in batches(entry.records or b""))


def stores(*change, **header):
    return request(keys.PRODUCE, "topic_data.partition_data", records=rebuilt(*change, **header))


def _elsewhere(commit):
    return commit.group_id + ("-elsewhere" if commit.generation_id_or_member_epoch < 0 else "")


def _released(batch):
    return [2 if kind == 1 else kind for kind in batch.acknowledge_types]


def _loses_headers_after_a_gap(partition):
    """Only a compaction leaves a batch whose first record is not at its base offset."""
    data, parts = partition.records or b"", []
    for batch in batches(data):
        records = list(batch_records(data, batch))
        if records and records[0].offset > batch.base_offset:
            parts.append(build([records[0]._replace(headers=[]), *records[1:]], base_offset=records[0].offset))
        else:
            parts.append(data[batch.position : batch.position + batch.size])
    return b"".join(parts)


def keeps_the_first(api, path, field, owner):
    """The broker ignores all later values of a field for the same `owner(entry)`."""
    first = {}

    def value(entry):
        return first.setdefault(owner(entry), getattr(entry, field)) if owner(entry) else getattr(entry, field)

    return request(api, path, **{field: value})


def _aborted_records_replace(partition):
    """The record at offset 0 has the key of an aborted one, and goes together with the record at offset 1."""
    data = partition.records or b""
    first = next(iter(batches(data)), None)
    is_compacted = first is not None and (first.base_offset, first.record_count) == (0, 1)
    return bytes(data[first.size :]) if is_compacted else data


BARE_MARKERS = rebuilt(lambda batch, record: record._replace(value=None) if batch.is_control else record)
_NO_PRODUCER = {"producer_id": -1, "producer_epoch": -1, "base_sequence": -1}
_COMMITS_TOO_MUCH = request(keys.OFFSET_COMMIT, PARTITIONS, committed_offset=lambda part: part.committed_offset + 1)

# By test: a line of --known that matches its finding, and the defect.
DEFECTS = {
    "record-contents": (
        "changed-record was read with the key b''",
        stores(lambda _, record: record._replace(key=record.key or b"")),
    ),
    "acks-0": ("wrong-response must get no response", request(keys.PRODUCE, acks=lambda body: body.acks or 1)),
    "offset-out-of-range": ("wrong-offset beyond the end", response(keys.FETCH, FETCHED, error_code=instead_of(1))),
    "commit-without-member": (
        "lost-commit for background-input-1, but got back None",
        request(keys.OFFSET_COMMIT, group_id=_elsewhere),
    ),
    "list-groups": ("wrong-response closes the connection at each try", closes_at(keys.LIST_GROUPS)),
    "batch-offsets": (
        "moved-record and now record",
        response(keys.PRODUCE, PRODUCED, base_offset=lambda part: min(part.base_offset, 2)),
    ),
    "pipelining": ("reordered-record with acks=1", response(keys.PRODUCE, PRODUCED, base_offset=-1)),
    "compression": (
        "changed-record was read with the headers",
        stores(lambda batch, record: record._replace(headers=[]) if batch.compression == 3 else record),
    ),
    "log-append-time": ("changed-record broker's timestamp", response(keys.PRODUCE, PRODUCED, log_append_time_ms=-1)),
    "record-size": ("wrong-response too large", request(keys.CREATE_TOPICS, "topics", configs=[])),
    "corrupt-batch": ("wrong-response wrong checksum", stores()),
    "unknown-partition": (
        "wrong-response unknown partition",
        request(keys.PRODUCE, "topic_data.partition_data", index=0),
    ),
    "idempotent-retry": ("moved-record is at the offsets", stores(**_NO_PRODUCER)),
    "sequence-numbers": ("reordered-record after a gap", stores(**_NO_PRODUCER)),
    "seek": (
        "skipped-record but a consumer at offset",
        request(keys.FETCH, PARTITIONS, fetch_offset=lambda part: {1: 3}.get(part.fetch_offset, part.fetch_offset)),
    ),
    "partition-ends": (
        "wrong-offset with the high watermark",
        response(keys.FETCH, FETCHED, high_watermark=lambda part: max(0, part.high_watermark - 1)),
    ),
    "fetch-limits": ("wrong-response with max_bytes=", request(keys.FETCH, max_bytes=1 << 20)),
    "long-poll": ("wrong-response does not wait", request(keys.FETCH, max_wait_ms=0)),
    "fetch-sessions": ("unconverged incremental fetch", request(keys.FETCH, forgotten_topics_data=[])),
    "offsets-by-time": (
        "wrong-lookup of background-offsets-by-time with read_uncommitted on broker 1 got offset",
        request(keys.LIST_OFFSETS, PARTITIONS, timestamp=lambda part: part.timestamp + (part.timestamp > 0)),
    ),
    "leader-epochs": (
        "wrong-epoch but consumers have got the offsets",
        response(keys.OFFSET_FOR_LEADER_EPOCH, PARTITIONS, end_offset=0),
    ),
    "record-api-versions": (
        "unconverged Fetch gets UNKNOWN_SERVER_ERROR",
        response(keys.FETCH, error_code=lambda body: -1 if body.responses[0].topic else 0),
    ),
    "offsets-of-a-group": (
        "lost-commit all offsets",
        request(keys.OFFSET_FETCH, "groups", topics=lambda group: group.topics or []),
    ),
    "commit-metadata": (
        "changed-commit but it was committed with",
        request(keys.OFFSET_COMMIT, PARTITIONS, committed_metadata=""),
    ),
    "delete-offsets": ("lost-commit after its deletion", request(keys.OFFSET_DELETE, topics=[])),
    "join-group": (
        "wrong-response subscription of each member",
        response(keys.JOIN_GROUP, members=lambda body: body.members[:1]),
    ),
    "stale-member": (
        "zombie-commit was accepted after another member got that partition",
        response(keys.OFFSET_COMMIT, PARTITIONS, error_code=instead_of(ErrorCode.ILLEGAL_GENERATION)),
    ),
    "leave-group": ("unconverged LeaveGroup", request(keys.LEAVE_GROUP, members=[])),
    "session-timeout": ("unconverged another member's session", request(keys.JOIN_GROUP, session_timeout_ms=600_000)),
    "static-member": ("fenced-member predecessor", request(keys.HEARTBEAT, group_instance_id=None)),
    "group-api-versions": (
        "lost-commit but got back None",
        response(keys.OFFSET_FETCH, PARTITIONS, committed_offset=-1),
    ),
    "classic-handover": ("lost-commit but got back 3", _COMMITS_TOO_MUCH),
    "consumer-handover": (
        "zombie-commit was accepted after",
        response(keys.OFFSET_COMMIT, PARTITIONS, error_code=instead_of(ErrorCode.UNKNOWN_MEMBER_ID)),
    ),
    "share-group": (
        "redelivered-record had acknowledged it",
        request(keys.SHARE_FETCH, f"{PARTITIONS}.acknowledgement_batches", acknowledge_types=_released),
    ),
    "commit-and-abort": (
        "forbidden-record but its transaction is aborted",
        response(keys.FETCH, FETCHED, aborted_transactions=[]),
    ),
    "open-transaction": ("wrong-offset was in an open transaction", request(keys.LIST_OFFSETS, isolation_level=0)),
    "producer-fencing": ("torn-transaction", response(keys.END_TXN, error_code=instead_of(ErrorCode.PRODUCER_FENCED))),
    "transaction-timeout": (
        "unconverged a transaction is still open",
        request(keys.INIT_PRODUCER_ID, transaction_timeout_ms=600_000),
    ),
    "exactly-once": ("unstable-offset got back an older offset", request(keys.OFFSET_FETCH, require_stable=False)),
    "describe-cluster": ("wrong-response the list of brokers", response(keys.DESCRIBE_CLUSTER, "brokers", broker_id=0)),
    "create-topic": ("wrong-response 'validated'", request(keys.CREATE_TOPICS, validate_only=False)),
    "delete-topic": (
        "unconverged was deleted, but still exists",
        request(keys.DELETE_TOPICS, "topics", name=lambda topic: topic.name and f"{topic.name}-other")
        | response(keys.DELETE_TOPICS, "responses", error_code=0),
    ),
    "add-partitions": (
        "unconverged was created, but does not exist",
        request(keys.CREATE_PARTITIONS, validate_only=True),
    ),
    "topic-configs": (
        "wrong-response the changed config",
        request(keys.INCREMENTAL_ALTER_CONFIGS, validate_only=False),
    ),
    "delete-records": ("undeleted-record with the low watermark", request(keys.DELETE_RECORDS, PARTITIONS, offset=2)),
    "describe-group": (
        "wrong-response the description lacks",
        response(keys.DESCRIBE_GROUPS, "groups.members", member_assignment=b""),
    ),
    "delete-group": ("wrong-response a group with a member", response(keys.DELETE_GROUPS, "results", error_code=0)),
    "move-partition": ("wrong-leader after ElectLeaders", request(keys.ELECT_LEADERS, topic_partitions=[])),
    "compaction": (
        "changed-record was read with the headers",
        response(keys.FETCH, FETCHED, records=_loses_headers_after_a_gap),
    ),
    "compacted-transactions": (
        "skipped-record is at offset 0, but a consumer",
        response(keys.FETCH, FETCHED, records=_aborted_records_replace),
    ),
    "recreated-topic": (
        "wrong-response its former config",
        keeps_the_first(keys.CREATE_TOPICS, "topics", "configs", lambda topic: topic.name),
    ),
    "grown-topic": (
        "forbidden-record the end of a new partition",
        request(keys.LIST_OFFSETS, PARTITIONS, partition_index=0),
    ),
    "changed-subscription": (
        "unconverged a heartbeat after another member's JoinGroup",
        keeps_the_first(keys.JOIN_GROUP, "", "protocols", lambda body: body.member_id),
    ),
    "changed-session": (
        "unconverged gets UNKNOWN_MEMBER_ID",
        keeps_the_first(keys.JOIN_GROUP, "", "session_timeout_ms", lambda body: body.member_id),
    ),
    "consumer-subscription": (
        "unconverged after a new subscription",
        keeps_the_first(keys.CONSUMER_GROUP_HEARTBEAT, "", "subscribed_topic_names", lambda body: body.member_id),
    ),
} | {
    test.name: (f"wrong-response malformed response to {api_name(key)} v", {"truncated": [(key, SPOKEN[key][0])]})
    for key, test in serving.TESTS.items()
}


def _keeps_the_offset_of_events(key, body):
    for topic in entries(body, "groups.topics") if key == keys.OFFSET_FETCH else ():
        if topic.name.endswith("events"):
            topic.partitions[0].committed_offset = 1


def _validates_another_name(key, body):
    if key == keys.CREATE_TOPICS and body.validate_only:
        body.topics[0].name += "-other"


# By test: a text of the finding, and a defect that only a later check of that test meets.
FURTHER_DEFECTS = {
    "create-topic": (
        "the validation of an existing topic",
        {"on_request": _validates_another_name},
    ),
    "open-transaction": (
        "a search by time",
        request(
            keys.LIST_OFFSETS,
            isolation_level=lambda body: body.isolation_level if entries(body, PARTITIONS)[0].timestamp < 0 else 0,
        ),
    ),
    "delete-offsets": ("after the deletion of its topic", {"on_response": _keeps_the_offset_of_events}),
}
