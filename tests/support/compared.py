"""Requests for the examples of `test-broker --compare`, and wrong responses to them."""

from copy import deepcopy
from functools import cache

from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.comparison import BrokerComparison
from tautolog.testing.conformance.compare.differences import Kind, differences
from tautolog.testing.conformance.compare.requests import FAILURE, Request, find, partitions_of
from tautolog.testing.conformance.compare.script import rehearse
from tautolog.testing.conformance.compare.sides.client import SILENT
from tautolog.testing.conformance.compare.sides.reference import Reference

MEGABYTE = 2**20
ACCEPT, RELEASE = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE
PRODUCER = {"transactional_id": "~tx-1", "producer_id": "transactional-1#1", "producer_epoch": 0}


@cache
def offer():
    return BrokerComparison(Reference()).offer


def excuses(requests, change, api=None):
    """The entries for a broker that changes the last response of this API so. None stands for a failure."""
    history = rehearse(offer(), requests).exchanges
    while history[-1].request.api != (api or requests[-1].api):
        history.pop()
    request, expected = history[-1].request, history[-1].expected
    actual = deepcopy(expected)
    actual = change(actual) or actual
    failing = [seen for seen in differences(request, expected, actual) if seen.kind != Kind.MINOR or expected is None]
    assert failing, expected
    entries = [entry_for(Case(seen, expected or {}, actual, history, False, offer())) for seen in failing]
    return {entry and entry.name for entry in entries}


# changes of a response


def silence(_):
    return {FAILURE: SILENT}


def fields(**values):
    return lambda response: response.update(values)


def in_partition(position=0, **values):
    def change(response):
        places = [place for part in response.get("groups", [response]) for place in partitions_of(part)]
        places[position][2].update(values)

    return change


def in_first(name, **values):
    """Changes the first item of the list with this name."""
    return lambda response: next(find(response, name))[0].update(values)


def as_after(*requests, then=lambda _: None):
    """The response is the reference's to other requests."""

    def change(_):
        [*_, exchange] = (other for other in rehearse(offer(), requests).exchanges if other.request is requests[-1])
        return then(exchange.expected) or exchange.expected

    return change


def keeps(*offsets):
    """For each partition of a fetch: the offsets that it still returns."""

    def change(response):
        for own, (_, _, partition) in zip(offsets, partitions_of(response), strict=True):
            partition["records"] = [record for record in partition["records"] if record["offset"] in own]

    return change


def acquires(*partitions, **wrong):
    """For each partition of a ShareFetch: the delivery count of each offset. Each record is that of a plain `write`."""

    def change(response):
        known = {
            (index, record["offset"]): record
            for _, index, part in partitions_of(response)
            for record in part["records"]
        }
        plain, empty = _plain_delivery()
        results = []
        for index, counts in enumerate(partitions):
            records = [
                known.get((index, offset)) or plain | {"offset": offset, "batch": f"{offset}-{offset}"}
                for offset in counts
            ]
            spans = [
                {"first_offset": offset, "last_offset": offset, "delivery_count": count}
                for offset, count in counts.items()
            ]
            results.append(empty | {"partition_index": index, "records": records, "acquired_records": spans} | wrong)
        response["responses"] = [{"topic_id": "~a#1", "partitions": results}]

    return change


@cache
def _plain_delivery():
    [(_, _, result)] = partitions_of(rehearse(offer(), [*shared(), write(), share_fetch()]).exchanges[-1].expected)
    return result["records"][0], result


# records


def create(**configs):
    entries = [{"name": name.replace("_", "."), "value": value} for name, value in configs.items()]
    topic = {"name": "~a", "num_partitions": 2, "replication_factor": 1, "configs": entries}
    return Request("create_topics", 7, "founder", {"topics": [topic], "timeout_ms": 1000})


def set_config(name, value, resource="~a"):
    config = {"name": name, "config_operation": 0, "value": value}
    entry = {"resource_type": 32 if resource == "~share" else 2, "resource_name": resource, "configs": [config]}
    return Request("incremental_alter_configs", 1, "admin", {"resources": [entry]})


def of_topic(*partitions):
    return [{"name": "~a", "topic": "~a", "topic_name": "~a", "topic_id": "~a#1", "partitions": list(partitions)}]


def write(*timestamps, index=0, value="v", **batch):
    entries = [
        {"timestamp": timestamp, "key": "k", "value": value, "headers": []} for timestamp in timestamps or ["t+0"]
    ]
    records = {"entries": entries, "copies": 1, "codec": "uncompressed", "damage": None} | batch
    topic = {"name": "~a", "partition_data": [{"index": index, "records": records}]}
    name = "~tx-1" if "producer_id" in batch else None
    return Request("produce", 11, "plain", {"transactional_id": name, "acks": -1, "topic_data": [topic]})


def fetch(*offsets, version=12, client="reader", partition_max_bytes=MEGABYTE, **values):
    partitions = [
        {"partition": index, "fetch_offset": offset, "partition_max_bytes": partition_max_bytes}
        for index, offset in enumerate(offsets or [0])
    ]
    usual = {"isolation_level": 0, "max_bytes": MEGABYTE, "max_wait_ms": 0, "min_bytes": 1, "session_epoch": -1}
    return Request("fetch", version, client, usual | {"topics": of_topic(*partitions)} | values)


def list_offsets(timestamp, isolation_level=0):
    topics = of_topic({"partition_index": 0, "timestamp": timestamp})
    return Request(
        "list_offsets", 7, "reader", {"replica_id": -1, "isolation_level": isolation_level, "topics": topics}
    )


def delete_records(offset):
    values = {"topics": of_topic({"partition_index": 0, "offset": offset}), "timeout_ms": 1000}
    return Request("delete_records", 2, "admin", values)


def init():
    values = {"transactional_id": "~tx-1", "transaction_timeout_ms": 60_000}
    return Request("init_producer_id", 2, "transactional-1", values)


def add(epoch=0):
    values = PRODUCER | {"producer_epoch": epoch, "topics": of_topic(0)}
    return Request("add_partitions_to_txn", 3, "transactional-1", values)


def in_transaction(*timestamps, **batch):
    producer = {"producer_id": PRODUCER["producer_id"], "producer_epoch": 0, "base_sequence": 0, "transactional": True}
    return write(*timestamps, **producer | batch)


def end(*, committed=True, epoch=0):
    return Request("end_txn", 3, "transactional-1", PRODUCER | {"committed": committed, "producer_epoch": epoch})


# share groups


def share_heartbeat(member=1, epoch=0, topics=("~a",)):
    values = {"group_id": "~share", "member_id": f"share-{member}#1", "member_epoch": epoch}
    return Request("share_group_heartbeat", 1, f"share-{member}", values | {"subscribed_topic_names": list(topics)})


def share_configs(start="earliest", isolation="read_uncommitted"):
    configs = {"share.auto.offset.reset": start, "share.isolation.level": isolation}
    return [set_config(name, value, "~share") for name, value in configs.items()]


def shared(**configs):
    """A topic whose partitions have a state in a share group without members."""
    return [create(), *share_configs(**configs), share_heartbeat(), share_heartbeat(epoch=-1)]


def share_fetch(epoch=0, *acknowledgements, member=1, indexes=(0,), api="share_fetch", **limits):
    """An acknowledgement has its first offset, perhaps its last one, and its type."""
    batches = [
        {"first_offset": offsets[0], "last_offset": offsets[-1], "acknowledge_types": [acknowledge_type]}
        for *offsets, acknowledge_type in acknowledgements
    ]
    topics = of_topic(*({"partition_index": index, "acknowledgement_batches": batches} for index in indexes))
    values = {"group_id": "~share", "member_id": f"share-{member}#1", "share_session_epoch": epoch, "topics": topics}
    usual = {"max_wait_ms": 100, "min_bytes": 1, "max_bytes": MEGABYTE, "max_records": 2000, "batch_size": 1}
    return Request(api, 2, f"share-{member}", values | usual | limits)


def acknowledge(epoch, *acknowledgements, member=1):
    return share_fetch(epoch, *acknowledgements, member=member, api="share_acknowledge")


def alter_share_offsets(*starts):
    partitions = [{"partition_index": index, "start_offset": start} for index, start in enumerate(starts)]
    return Request("alter_share_group_offsets", 0, "admin", {"group_id": "~share", "topics": of_topic(*partitions)})


def describe_share_offsets(index=0, topic="~a"):
    group = {"group_id": "~share", "topics": [{"topic_name": topic, "partitions": [index]}]}
    return Request("describe_share_group_offsets", 1, "admin", {"groups": [group]})
