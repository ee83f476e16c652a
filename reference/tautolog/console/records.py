"""The requests of the page for records: a search, the live tail, and the whole value of one record.

They keep no state in the console. The page sends the offsets of the last answer back, so a closed page costs nothing.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import cached_property

from tautolog.client import positions, records
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import UNKNOWN, DeadLetterRecord
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.letters.states import STATES, Place, StateReader, States
from tautolog.client.link import Link, connect
from tautolog.client.reading.search import Found, Query, Search
from tautolog.client.reading.totals import Row
from tautolog.client.schemas.decoder import Decoder
from tautolog.console import fields, places
from tautolog.protocol.records.record import Record


def search(cluster: Cluster, decoder: Decoder | None, asked: Row) -> Row:
    """One page of a search. `left` and `topic_id` of the response ask for the next page."""
    start = positions.parse(fields.text(asked, "start") or "latest", "the start")
    fields.number(abs(start.value), "the start")
    left = None if asked.get("left") is None else {one[0]: (one[1], one[2]) for one in fields.rows(asked, "left", 3)}
    with connect(cluster) as link:
        states = _LetterStates(link, fields.text(asked, "topic"))
        searching = Search(link, _query(asked, states)._replace(start=start, left=left), decoder)
        page = searching.page()
        shown = [_record(found, searching.topic_id, states) for found in page.records]
    rest = [[index, *offsets] for index, offsets in page.left.items()]
    return page._asdict() | {"records": shown, "left": rest, "topic_id": searching.topic_id}


def tail(cluster: Cluster, decoder: Decoder | None, asked: Row) -> Row:
    """The newest records from the offsets `after` on, the newest first. `after` of the answer asks for the following ones.

    The next request also repeats `topic_id` and `unseen`. `jumps` names each partition that continues elsewhere.

    A tail must not fall behind a busy topic. So it leaves out what does not fit into one page, and counts it in `skipped`.
    """
    after = None if asked.get("after") is None else {one[0]: one[1] for one in fields.rows(asked, "after", 2)}
    unseen = frozenset(fields.numbers(asked, "unseen"))
    with connect(cluster) as link:
        states = _LetterStates(link, fields.text(asked, "topic"))
        query = _query(asked, states)._replace(after=after, unseen=unseen)
        found = Search(link, query, decoder)
        page = found.page()
        shown = [_record(record, found.topic_id, states) for record in page.records]
    return {
        "records": shown,
        "after": sorted(((found.after or {}) | found.ends).items()),  # a partition without a leader keeps its offset
        "topic_id": found.topic_id,
        "unseen": sorted(found.unseen),
        "jumps": found.jumps,
        "skipped": 0 if after is None else sum(high - low for low, high in page.left.values()),
        "problems": page.problems,
    }


def value(cluster: Cluster, decoder: Decoder | None, asked: Row) -> Row:
    """The whole value at the only one of the `places`, or its JSON if `decoded`. A page has only its start."""
    topic = fields.required(asked, "topic")
    wanted = places.requested(asked)
    if len(wanted) != 1:
        raise InvalidInput("name exactly one place")
    with connect(cluster) as link:
        record = next(iter(places.read(link, topic, wanted)), None)
    if record is None:
        raise Failed(f"{topic} no longer has this record")
    if asked.get("decoded") and decoder is not None and (decoded := decoder.value(topic, record.value, record.headers)):
        return {"value": decoded.json}
    return {"value": json.loads(records.to_json(record))["value"]}


class _LetterStates:
    """The states of the dead letters in a topic. They are read only if it has any."""

    def __init__(self, link: Link, topic: str) -> None:
        self._link = link
        self._topic = topic

    @cached_property
    def _known(self) -> States | Failed:
        try:
            return StateReader(self._topic).catch_up(self._link)
        except Failed as error:
            return error

    def of(self, record: Found) -> Row:
        """The `state` of a letter, and the reason if it is unknown."""
        if isinstance(self._known, Failed):
            return {"state": UNKNOWN, "state_error": self._known.message}
        return {"state": self._known.of(Place.of(record.partition, record))}

    def filter(self, wanted: str) -> Callable[[int, Record], bool] | None:
        if not wanted:
            return None
        if wanted not in STATES:
            raise InvalidInput(f"the state must be one of {', '.join(STATES)}")
        known = self._known
        if isinstance(known, Failed):
            raise known
        return lambda partition, record: known.of(Place.of(partition, record)) == wanted


def _query(asked: Row, states: _LetterStates) -> Query:
    return Query(
        fields.text(asked, "topic"),
        topic_id=fields.text(asked, "topic_id"),
        partition=fields.optional_number(asked, "partition"),
        key=fields.text(asked, "key").encode(),
        exact_key=fields.text(asked, "exact_key").encode(),
        text=fields.text(asked, "text").encode(),
        header=_header(fields.text(asked, "header")),
        reason=fields.text(asked, "reason"),
        has_state=states.filter(fields.text(asked, "state")),
    )


def _header(text: str) -> tuple[str, bytes | None] | None:
    """Read NAME or NAME=VALUE, as the dialog that sends a record does."""
    if not text.strip():
        return None
    name, equals, wanted = map(str.strip, text.partition("="))
    if not name:
        raise InvalidInput("write the header as NAME or NAME=VALUE")
    return name, wanted.encode() if equals else None


def _record(found: Found, topic_id: str, states: _LetterStates) -> Row:
    letter = DeadLetterRecord.of_any_tool(found.topic, found)
    document: Row = json.loads(records.to_json(found)) if letter is None else letter.document() | states.of(found)
    decoded = {part: one._asdict() for part, one in found.decoded}
    identity = places.identity_of_record(topic_id, found)
    return document | {"size": found.size, "cut": found.cut, "decoded": decoded, "identity": identity}
