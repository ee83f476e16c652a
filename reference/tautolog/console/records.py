"""The requests of the page for records: a search, and the live tail.

Both keep no state in the console. The page sends the offsets of the last answer back, so a closed page costs nothing.
"""

from __future__ import annotations

import json

from tautolog.client import positions, records
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import DeadLetterRecord
from tautolog.client.link import connect
from tautolog.client.reading.overview import Row
from tautolog.client.reading.search import Found, Query, Search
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
    query = _query(asked)._replace(after=after)
    with connect(cluster) as link:
        found = Search(link, query, decoder)
        page = found.page()
    return {
        "records": list(map(_record, page.records)),
        "after": sorted(((after or {}) | found.ends).items()),  # a partition without a leader keeps its offset
        "skipped": 0 if after is None else sum(high - low for low, high in page.left.values()),
        "problems": page.problems,
    }


def _query(asked: Row) -> Query:
    key, text = fields.text(asked, "key").encode(), fields.text(asked, "text").encode()
    return Query(fields.text(asked, "topic"), partition=fields.optional_number(asked, "partition"), key=key, text=text)


def _record(found: Found) -> Row:
    letter = DeadLetterRecord.of(found)
    document: Row = json.loads(records.to_json(found)) if letter is None else letter.document()
    decoded = {part: one._asdict() for part, one in found.decoded}
    return document | {"size": found.size, "cut": found.cut, "decoded": decoded}
