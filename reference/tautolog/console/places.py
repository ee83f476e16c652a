"""Ties a request to what the page has shown.

An offset alone names no record. A topic that is created again reuses its offsets, and so does a partition that loses its
last records. So each record and each preview of a reset has an `identity`, which the page sends back with its offset.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from tautolog.client.errors import InvalidInput
from tautolog.client.link import Link
from tautolog.client.reading.partitions import of_topic
from tautolog.client.reading.search import Found, whole
from tautolog.client.reading.totals import Row
from tautolog.console import fields


class ShownPlace(NamedTuple):
    """The place of a record that the page has shown."""

    partition: int
    offset: int
    identity: str


def identity_of_topic(link: Link, topic: str) -> str:
    """It differs from that of each earlier topic of this name."""
    return of_topic(link, topic).topic_id.hex()


def identity_of_record(topic_id: str, record: Found) -> str:
    """It is a text, because JavaScript would round a large timestamp."""
    return f"{topic_id}:{record.timestamp}"


def requested(asked: Row) -> set[ShownPlace]:
    """Read the `places` of a request."""
    rows = asked.get("places")
    if not isinstance(rows, list) or not all(isinstance(row, list) and len(row) == 3 for row in rows):
        raise InvalidInput("each of the places must have a partition, an offset and an identity: reload the page")
    return {
        ShownPlace(
            fields.number(partition, "a partition"),
            fields.number(offset, "an offset"),
            fields.required({"identity": identity}, "identity"),
        )
        for partition, offset, identity in rows
    }


def read(link: Link, topic: str, places: Collection[ShownPlace]) -> list[Found]:
    """Return the uncut records that are still at these places."""
    records = list(whole(link, topic, {(place.partition, place.offset) for place in places}))
    topic_id = identity_of_topic(link, topic)  # after the read, so that no record is from a newer topic
    return [
        record
        for record in records
        if ShownPlace(record.partition, record.offset, identity_of_record(topic_id, record)) in places
    ]
