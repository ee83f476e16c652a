"""What the reference and the earlier exchanges of an example say about a topic or a partition."""

from __future__ import annotations

from typing import Final

from tautolog.testing.conformance.compare.allowed.alternatives import probe
from tautolog.testing.conformance.compare.allowed.entries import Case, by_partition
from tautolog.testing.conformance.compare.requests import Values, errors_of, find, topic_of

CODECS: Final = ("gzip", "snappy", "lz4", "zstd")
ABORT: Final = "\0\0\0\0"
COMMIT: Final = "\0\0\0\1"
_ALL_BYTES: Final = 2**23


def log_start(case: Case, topic: str, index: int) -> int:
    """The log start offset of a partition, after the DeleteRecords requests so far."""
    start = 0
    for exchange in case.earlier("delete_records", "delete_topics"):
        response = exchange.expected or {}
        if topic in {topic_of(result) for result in response.get("responses", ()) if not errors_of(result)}:
            start = 0
        start = max(start, by_partition(response).get((topic, index), {}).get("low_watermark", 0))
    return start


def records_in(case: Case, topic: str, index: int) -> list[Values]:
    """All records of a partition in the reference, with the markers."""
    records: list[Values] = []
    offset = log_start(case, topic, index)
    while True:  # a response can end with a segment
        partition = {"partition": index, "fetch_offset": offset, "partition_max_bytes": _ALL_BYTES}
        response = case.response_to(probe("fetch", 12, topics=[{"topic": topic, "partitions": [partition]}]))
        result = by_partition(response)[topic, index]
        records += result["records"]
        if not result["records"] or (offset := records[-1]["offset"] + 1) >= result["high_watermark"]:
            return records


def marker_of(record: Values, records: list[Values]) -> str | None:
    """`COMMIT` or `ABORT`, or None if these records do not end its transaction. A plain record is committed."""
    if not record["is_transactional"] or record["is_control"]:
        return COMMIT
    markers = [other for other in records if other["is_control"] and other["producer_id"] == record["producer_id"]]
    return next((marker["key"] for marker in markers if marker["offset"] > record["offset"]), None)


def topic_configs(case: Case, topic: str) -> dict[str, str]:
    """The drawn configs of a topic in the reference. It is empty if there is no such topic."""
    resource = {"resource_type": 2, "resource_name": topic, "configuration_keys": None}
    [result] = case.response_to(probe("describe_configs", 4, resources=[resource]))["results"]
    return {config["name"]: config["value"] for config in result["configs"]}


def topics_with_config(case: Case, *words: str) -> set[str]:
    """The topics to which a request has given a config with one of these words in its value, at any time."""
    changes = case.earlier("create_topics", "alter_configs", "incremental_alter_configs")
    return {
        entry.get("name") or entry["resource_name"]
        for entries in find([change.request.values for change in changes], "topics", "resources")
        for entry in entries
        if any(word in (config["value"] or "") for config in entry["configs"] for word in words)
    }
