"""The allowed differences of Produce: the checks of a batch, and of its producer's sequence numbers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import attrs

from tautolog.testing.compare.allowed.entries import Case, Status, allow
from tautolog.testing.compare.allowed.log_history import topics_with_config
from tautolog.testing.compare.differences import reactions_to
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of
from tautolog.testing.compare.sides import batches
from tautolog.testing.compare.sides.symbols import Symbols

_TEMPORARY: Final = frozenset(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"])
_OF_RECORDS: Final = frozenset(["INVALID_RECORD", "INVALID_TIMESTAMP", "MESSAGE_TOO_LARGE", "CORRUPT_MESSAGE"])
_OF_PRODUCERS: Final = frozenset(
    ["OUT_OF_ORDER_SEQUENCE_NUMBER", "INVALID_PRODUCER_EPOCH", "INVALID_PRODUCER_ID_MAPPING", "TRANSACTION_ABORTABLE"]
)
_CODECS: Final = ("gzip", "snappy", "lz4", "zstd")
_SPREAD_OF_COMPRESSORS: Final = 0.1
"""By this share, two libraries may differ in the size of a compressed batch."""


@allow(Status.BUG, ends_example=True)
def _late_batch_blocks_the_next_one(case: Case) -> bool:
    """After a late copy of a batch, the next transaction's right batch gets OUT_OF_ORDER_SEQUENCE_NUMBER."""
    if not case.is_at("produce", "error_code", "OUT_OF_ORDER_SEQUENCE_NUMBER instead of NONE"):
        return False
    # Apache Kafka remembers the lowest sequence number that it has verified, until it appends a transactional batch.
    written: set[tuple[int, int]] = set()
    verified: list[int] = []
    for earlier, error in _earlier_batches(case):
        name = earlier["producer_epoch"], earlier["base_sequence"]
        if earlier["transactional"] and (error != "NONE" or name in written):
            verified.append(earlier["base_sequence"])
        elif earlier["transactional"]:
            verified.clear()
        if error == "NONE":
            written.add(name)
    batch = _batch(case)
    if case.request.version >= 12 and not batch["transactional"]:  # it then also demands that the first one is 0
        return bool(verified and batch["base_sequence"])
    return any(sequence < batch["base_sequence"] for sequence in verified)


@allow(Status.BUG, ends_example=True)
def _batch_overtakes_a_refused_one(case: Case) -> bool:
    """A producer's second batch can overtake its first one, which was refused with a temporary error (KAFKA-15591)."""
    if not case.is_at("produce", "error_code", "NONE instead of OUT_OF_ORDER_SEQUENCE_NUMBER"):
        return False
    batch = _batch(case)
    is_overtaken = False
    for earlier, error in _earlier_batches(case):
        if earlier["producer_epoch"] != batch["producer_epoch"]:
            continue
        if error == "NONE":
            is_overtaken = False
        elif error in _TEMPORARY:
            is_overtaken |= earlier["base_sequence"] < batch["base_sequence"]
    return is_overtaken


@allow(Status.LEGAL)
def _records_before_their_producer(case: Case) -> bool:
    """If the records of a batch are invalid, a broker may name that before a wrong epoch or sequence number."""
    difference = case.difference
    if not case.is_at("produce", "error_code") or difference.expected not in _OF_PRODUCERS:
        return False
    if difference.actual not in _OF_RECORDS:
        return False
    topic, index = case.place
    plain = {field: _batch(case)[field] for field in ("entries", "copies", "codec", "damage")}
    topic_data = [{"name": topic, "partition_data": [{"index": index, "records": plain}]}]
    values = case.request.values | {"transactional_id": None, "topic_data": topic_data}
    by_name = attrs.evolve(case.request, version=min(case.request.version, 12), values=values)
    errors = errors_of(case.response_to(by_name))
    return bool(errors) and reactions_to(errors) == reactions_to({difference.actual})


@allow(Status.BEHAVIOUR)
def _batches_of_several_producers(case: Case) -> bool:
    """If the transactional batches of a request differ in their producer or epoch, Apache Kafka refuses all batches."""
    if not case.is_at("produce", "error_code") or case.difference.actual != "INVALID_PRODUCER_ID_MAPPING":
        return False
    batches = [batch for batch in find(case.request.values, "records") if batch.get("transactional")]
    return len({(batch["producer_id"], batch["producer_epoch"]) for batch in batches}) > 1


@allow(Status.LEGAL, ends_example=True)
def _size_after_compression(case: Case) -> bool:
    """Whether a batch that the broker compresses just fits `max.message.bytes` depends on its compressor."""
    if case.request.api != "produce":
        return False
    places = list(partitions_of(case.request.values))
    if case.request.values["acks"]:  # otherwise a closed connection names no partition
        if "MESSAGE_TOO_LARGE" not in (case.difference.expected, case.difference.actual):
            return False
        places = [place for place in places if place[:2] == case.place]
    compressing = {topic for codec in _CODECS for topic in topics_with_config(case, codec)}
    return any(_is_near_the_limit(case, topic, entry["records"]) for topic, _, entry in places if topic in compressing)


def _is_near_the_limit(case: Case, topic: str, batch: Values) -> bool:
    assert case.offer is not None
    resource = {"resource_type": 2, "resource_name": topic, "configuration_keys": None}
    response = case.response_to(case.offer.request("describe_configs", {"resources": [resource]}))
    configs = {config["name"]: config["value"] for config in response["results"][0]["configs"]}
    codec, max_bytes = configs["compression.type"], int(configs["max.message.bytes"])
    if codec not in _CODECS or codec == batch["codec"]:
        return False
    resolved = Symbols("", "", 2**40, []).resolve(batch) | {"damage": None}
    if len(batches.encode(resolved)) > max_bytes:
        return False
    return abs(len(batches.encode(resolved | {"codec": codec})) - max_bytes) <= _SPREAD_OF_COMPRESSORS * max_bytes


def _batch(case: Case) -> Values:
    """The batch whose results differ."""
    batch: Values = {place[:2]: place[2]["records"] for place in partitions_of(case.request.values)}[case.place]
    return batch


def _earlier_batches(case: Case) -> Iterator[tuple[Values, str]]:
    """The batches that the same producer id has sent to that partition before, each with the reference's error."""
    place, producer_id = case.place, _batch(case)["producer_id"]
    for exchange in case.earlier("produce")[:-1]:
        errors = {
            (topic, index): result["error_code"] for topic, index, result in partitions_of(exchange.expected or {})
        }
        for topic, index, entry in partitions_of(exchange.request.values):
            if (topic, index) == place and entry["records"].get("producer_id") == producer_id:
                yield entry["records"], errors[place]
