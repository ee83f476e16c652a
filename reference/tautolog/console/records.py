"""The requests of the page for records: a search, the live tail, and the whole value of one record.

They keep no state in the console. The page sends the offsets of the last answer back, so a closed page costs nothing.
"""

from __future__ import annotations

import json

from tautolog.client import positions, records
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import DeadLetterRecord
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import connect
from tautolog.client.reading.search import Found, Query, Search, whole
from tautolog.client.reading.totals import Row
from tautolog.client.schemas.decoder import Decoder
from tautolog.console import fields


def search(cluster: Cluster, decoder: Decoder | None, asked: Row) -> Row:
    """One page of a search. `left` of the answer asks for the next page."""
    start = positions.parse(fields.text(asked, "start") or "latest", "the start")
    fields.number(abs(start.value), "the start")
    left = None if asked.get("left") is None else {one[0]: (one[1], one[2]) for one in fields.rows(asked, "left", 3)}
    query = _query(asked)._replace(start=start, left=left)
    with connect(cluster) as link:
        page = Search(link, query, decoder).page()
    rest = [[index, *offsets] for index, offsets in page.left.items()]
    return page._asdict() | {"records": list(map(_record, page.records)), "left": rest}


def tail(cluster: Cluster, decoder: Decoder | None, asked: Row) -> Row:
    """The newest records from the offsets `after` on, the newest first. `after` of the answer asks for the following ones.

    A tail must not fall behind a busy topic. So it leaves out what does not fit into one page, and counts it in `skipped`.
    """
    after = None if asked.get("after") is None else {one[0]: one[1] for one in fields.rows(asked, "after", 2)}
    query = _query(asked)._replace(after=after, topic_id=fields.text(asked, "topic_id"))
    with connect(cluster) as link:
        found = Search(link, query, decoder)
        page = found.page()
    return {
        "records": list(map(_record, page.records)),
        "after": sorted(((found.after or {}) | found.ends).items()),  # a partition without a leader keeps its offset
        "topic_id": found.topic_id,
        "skipped": 0 if after is None else sum(high - low for low, high in page.left.values()),
        "problems": page.problems,
    }


def value(cluster: Cluster, decoder: Decoder | None, asked: Row) -> Row:
    """The whole value at a `partition` and an `offset`, or its JSON if `decoded`. A page has only its start."""
    topic = fields.required(asked, "topic")
    partition = fields.number(asked.get("partition"), "the partition")
    offset = fields.number(asked.get("offset"), "the offset")
    with connect(cluster) as link:
        record = next(whole(link, topic, [(partition, offset)]), None)
    if record is None or record.timestamp != asked.get("timestamp"):  # the topic may have been created again
        raise Failed(f"{topic}:{partition} no longer has this record")
    if asked.get("decoded") and decoder is not None and (decoded := decoder.value(topic, record.value, record.headers)):
        return {"value": decoded.json}
    return {"value": json.loads(records.to_json(record))["value"]}


def _query(asked: Row) -> Query:
    return Query(
        fields.text(asked, "topic"),
        partition=fields.optional_number(asked, "partition"),
        key=fields.text(asked, "key").encode(),
        exact_key=fields.text(asked, "exact_key").encode(),
        text=fields.text(asked, "text").encode(),
        header=_header(fields.text(asked, "header")),
        reason=fields.text(asked, "reason"),
    )


def _header(text: str) -> tuple[str, bytes | None] | None:
    """Read NAME or NAME=VALUE, as the dialog that sends a record does."""
    if not text.strip():
        return None
    name, equals, wanted = map(str.strip, text.partition("="))
    if not name:
        raise InvalidInput("write the header as NAME or NAME=VALUE")
    return name, wanted.encode() if equals else None


def _record(found: Found) -> Row:
    letter = DeadLetterRecord.of(found)
    document: Row = json.loads(records.to_json(found)) if letter is None else letter.document()
    decoded = {part: one._asdict() for part, one in found.decoded}
    return document | {"size": found.size, "cut": found.cut, "decoded": decoded}
