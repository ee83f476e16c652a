"""What the earlier exchanges of an example say about a topic or a partition."""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.testing.compare.allowed.entries import Case
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of


def log_start(case: Case, topic: str, index: int) -> int:
    """The log start offset of a partition, after the DeleteRecords requests so far."""
    starts: list[int] = [
        result["low_watermark"]
        for exchange in case.earlier("delete_records")
        for *place, result in partitions_of(exchange.expected or {})
        if place == [topic, index]
    ]
    return max([0, *starts])


def topics_with_config(case: Case, word: str) -> set[str]:
    """The topics to which a request has given a config with this word in its value."""
    changes = case.earlier("create_topics", "alter_configs", "incremental_alter_configs")
    return {
        entry.get("name") or entry["resource_name"]
        for entries in find([change.request.values for change in changes], "topics", "resources")
        for entry in entries
        if any(word in (config["value"] or "") for config in entry["configs"])
    }


def written_batches(case: Case, topic: str, index: int) -> Iterator[Values]:
    """The batches that may have been written to a partition. A Produce with acks=0 has no response that says so."""
    for exchange in case.earlier("produce"):
        refused = {place[:2] for place in partitions_of(exchange.expected or {}) if errors_of(place[2])}
        for *place, entry in partitions_of(exchange.request.values):
            if place == [topic, index] and (topic, index) not in refused:
                yield entry["records"]
