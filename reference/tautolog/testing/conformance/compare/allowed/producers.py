"""The allowed differences of Produce: the checks of a batch, and of its producer's sequence numbers."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import attrs

from tautolog.testing.conformance.compare.allowed.entries import Case, Status, allow, by_partition
from tautolog.testing.conformance.compare.allowed.log_history import CODECS, topic_configs, topics_with_config
from tautolog.testing.conformance.compare.differences import reactions_to
from tautolog.testing.conformance.compare.requests import Values, errors_of, find, partitions_of
from tautolog.testing.conformance.compare.sides import batches
from tautolog.testing.conformance.compare.sides.symbols import Symbols

_TEMPORARY: Final = frozenset(["UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID", "NOT_LEADER_OR_FOLLOWER"])
_ERROR: Final = "Produce .*error_code: "
_OF_RECORDS: Final = "(INVALID_RECORD|INVALID_TIMESTAMP|MESSAGE_TOO_LARGE|CORRUPT_MESSAGE)"
_OF_PRODUCERS: Final = "(OUT_OF_ORDER_SEQUENCE_NUMBER|INVALID_PRODUCER_(EPOCH|ID_MAPPING)|TRANSACTION_ABORTABLE)"
_SEQUENCES: Final = 2**31
"""After the highest sequence number comes 0."""
_SPREAD_OF_COMPRESSORS: Final = 0.1
"""By this share, two libraries may differ in the size of a compressed batch."""


@allow(Status.BUG, f"{_ERROR}OUT_OF_ORDER_SEQUENCE_NUMBER instead of NONE", ends_example=True)
def _late_batch_blocks_the_next_one(case: Case) -> bool:
    """After a late copy of a batch, the next transaction's right batch gets OUT_OF_ORDER_SEQUENCE_NUMBER."""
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


@allow(Status.BUG, f"{_ERROR}NONE instead of OUT_OF_ORDER_SEQUENCE_NUMBER", ends_example=True)
def _batch_overtakes_a_refused_one(case: Case) -> bool:
    """A producer's second batch can overtake its first one, which was refused with a temporary error (KAFKA-15591)."""
    batch = _batch(case)
    is_overtaken = False
    for earlier, error in _earlier_batches(case):
        if earlier["producer_epoch"] != batch["producer_epoch"]:
            continue
        if error == "NONE":
            is_overtaken = False
        elif error in _TEMPORARY:
            distance = (batch["base_sequence"] - earlier["base_sequence"]) % _SEQUENCES
            is_overtaken |= 0 < distance < _SEQUENCES // 2
    return is_overtaken


@allow(Status.LEGAL, f"{_ERROR}{_OF_RECORDS} instead of {_OF_PRODUCERS}")
def _records_before_their_producer(case: Case) -> bool:
    """If the records of a batch are invalid, a broker may name that before a wrong epoch or sequence number."""
    topic, index = case.place
    plain = {field: _batch(case)[field] for field in ("entries", "copies", "codec", "damage")}
    topic_data = [{"name": topic, "partition_data": [{"index": index, "records": plain}]}]
    values = case.request.values | {"transactional_id": None, "topic_data": topic_data}
    by_name = attrs.evolve(case.request, version=min(case.request.version, 12), values=values)
    errors = errors_of(case.response_to(by_name))
    return bool(errors) and reactions_to(errors) == reactions_to({case.difference.actual})


@allow(Status.BEHAVIOUR, f"{_ERROR}INVALID_PRODUCER_ID_MAPPING")
def _batches_of_several_producers(case: Case) -> bool:
    """If the transactional batches of a request differ in their producer or epoch, Apache Kafka refuses all batches."""
    batches = [batch for batch in find(case.request.values, "records") if batch.get("transactional")]
    return len({(batch["producer_id"], batch["producer_epoch"]) for batch in batches}) > 1


@allow(
    Status.BEHAVIOUR,
    f"{_ERROR}CORRUPT_MESSAGE",
    "Fetch: does not respond",
    "ListOffsets .*offset: is too low",
    ends_example=True,
)
def _batch_of_an_unknown_format(case: Case) -> bool:
    """If one batch has an unknown format, Apache Kafka refuses all batches of the request."""
    write = case.last_step
    if write.api != "produce" or "unknown format" not in {batch["damage"] for batch in find(write.values, "records")}:
        return False
    others = {place[:2] for place in partitions_of(write.values) if place[2]["records"]["damage"] != "unknown format"}
    if case.request.api == "fetch":  # it goes on waiting for one of the other batches
        return any(place[:2] in others and place[2]["records"] for place in partitions_of(case.expected))
    # With acks=0, only the barrier shows the refusal.
    return case.request is write or (write.values["acks"] == 0 and case.place in others)


@allow(Status.LEGAL, "Produce", ends_example=True)
def _size_after_compression(case: Case) -> bool:
    """Whether a batch that the broker compresses just fits `max.message.bytes` depends on its compressor."""
    places = list(partitions_of(case.request.values))
    if case.request.values["acks"]:  # otherwise a closed connection names no partition
        if "MESSAGE_TOO_LARGE" not in (case.difference.expected, case.difference.actual):
            return False
        places = [place for place in places if place[:2] == case.place]
    compressing = topics_with_config(case, *CODECS)
    return any(_is_near_the_limit(case, topic, entry["records"]) for topic, _, entry in places if topic in compressing)


def _is_near_the_limit(case: Case, topic: str, batch: Values) -> bool:
    configs = topic_configs(case, topic)
    codec, max_bytes = configs["compression.type"], int(configs["max.message.bytes"])
    if codec not in CODECS or codec == batch["codec"]:
        return False
    resolved = Symbols("", "", 2**40, []).resolve(batch) | {"damage": None}
    if len(batches.encode(resolved)) > max_bytes:
        return False
    return abs(len(batches.encode(resolved | {"codec": codec})) - max_bytes) <= _SPREAD_OF_COMPRESSORS * max_bytes


def _batch(case: Case) -> Values:
    """The batch whose results differ."""
    batch: Values = by_partition(case.request.values)[case.place]["records"]
    return batch


def _earlier_batches(case: Case) -> Iterator[tuple[Values, str]]:
    """The batches that the same producer id has sent to that partition before, each with the reference's error."""
    place, producer_id = case.place, _batch(case)["producer_id"]
    for exchange in case.earlier("produce")[:-1]:
        batch = by_partition(exchange.request.values).get(place, {}).get("records", {})
        if batch.get("producer_id") == producer_id:
            yield batch, by_partition(exchange.expected or {})[place]["error_code"]
