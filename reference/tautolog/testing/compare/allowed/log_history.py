"""What the earlier exchanges of an example say about a topic or a partition."""

from __future__ import annotations

from collections.abc import Iterator

from tautolog.testing.compare.allowed.entries import Case
from tautolog.testing.compare.requests import Values, errors_of, find, partitions_of, topic_of
from tautolog.testing.compare.script import ScriptedExchange


def log_start(case: Case, topic: str, index: int) -> int:
    """The log start offset of a partition, after the DeleteRecords requests so far."""
    start = 0
    for exchange in case.earlier("delete_records", "delete_topics"):
        if exchange.request.api == "delete_topics" and topic in deleted_topics(exchange):
            start = 0
        for *place, result in partitions_of(exchange.expected or {}):
            if place == [topic, index]:
                start = max(start, result["low_watermark"])
    return start


def deleted_topics(exchange: ScriptedExchange) -> set[str]:
    """The topics that a DeleteTopics has deleted."""
    return {topic_of(topic) for topic in (exchange.expected or {})["responses"] if not errors_of(topic)}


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
