"""The request of the page for the open transactions that hide records of some topics."""

from __future__ import annotations

import time
from typing import Final

from tautolog.client.admin import transactions
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import Link, connect
from tautolog.client.reading import partitions
from tautolog.client.reading.totals import Row
from tautolog.console import fields
from tautolog.protocol.topic_partition import TopicPartition

MIN_OPEN_MS: Final = 5000
"""A busy producer always has a younger transaction, which would only make the page flicker."""
NO_COORDINATOR: Final = "no coordinator lists it: it is hanging, or the console may not describe its id"


def blocking(cluster: Cluster, asked: Row) -> Row:
    """A row for each open transaction in each partition of the `topics`. `why` explains a missing `id`."""
    names = asked.get("topics")
    if not isinstance(names, list):
        raise InvalidInput("topics must be a list of names")
    topics = [fields.text({"a topic": name}, "a topic") for name in names]
    with connect(cluster) as link:
        leaders = partitions.leaders(link.metadata(topics))
        held = transactions.held_up(link, leaders)
        if not held:
            return {"transactions": []}
        try:
            return {"transactions": _named(link, {partition: leaders[partition] for partition in held})}
        except Failed as error:  # an old broker, or a missing permission
            return {"transactions": [_row(*at, offset) | {"why": error.message} for at, offset in sorted(held.items())]}


def _named(link: Link, leaders: dict[TopicPartition, int]) -> list[Row]:
    # The coordinators come last. So a transaction that they do not list has ended meanwhile, or is unknown to them.
    found = transactions.open_in(link, leaders)
    known = {listed.producer_id: listed for listed in transactions.listed(link, only_open=True)}
    now_ms = round(1000 * time.time())
    rows = []
    for transaction in found:
        row = _row(transaction.topic, transaction.partition, transaction.offset)
        row["producer_id"] = str(transaction.producer_id)  # JavaScript would round a large number
        listed = known.get(transaction.producer_id)
        if listed is None or listed.started_ms is None:
            row["why"] = NO_COORDINATOR
            age_ms = now_ms - transaction.last_timestamp_ms
        else:
            age_ms = now_ms - listed.started_ms
            row.update(id=listed.transactional_id, open_ms=age_ms, timeout_ms=listed.timeout_ms)
        if age_ms >= MIN_OPEN_MS:
            rows.append(row)
    return rows


def _row(topic: str, partition: int, offset: int) -> Row:
    unknown = dict.fromkeys(("id", "producer_id", "open_ms", "timeout_ms", "why"))
    return {"topic": topic, "partition": partition, "offset": offset, **unknown}
