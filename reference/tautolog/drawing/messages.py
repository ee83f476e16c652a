"""Describes messages in a few words: what a request or an answer says about each log."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from tautolog.core.quorum.member import TOPIC
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.drawing.watching import METADATA, Message
from tautolog.protocol.codec import decode_request, decode_response
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.api_keys import API_VERSIONS, NAMES
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.control import read_end_marker
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import batch_records, records

FEW: Final = 3
"""Up to how many records are listed one by one."""

ROUTINE, DATA, NOTABLE = range(3)


class Said(NamedTuple):
    """The part of a message that is about one log. `weight` is one of the three values above."""

    log: str
    text: str
    weight: int


def api_of(message: Message) -> str:
    """The name of the API, as in Kafka's documentation: `OffsetCommit`."""
    if not message.is_kafka:
        return "TCP"
    request = message.request or message
    key = int.from_bytes(request.frame[:2], "big")
    return "".join(part.capitalize() for part in NAMES[key].split("_"))


def said(message: Message, topics: Mapping[bytes, str]) -> list[Said]:
    """The parts of the message, one for each log. `topics` has the name of each topic id."""
    if not message.is_kafka:
        return []
    request = message.request or message
    key, version = int.from_bytes(request.frame[:2], "big"), int.from_bytes(request.frame[2:4], "big")
    if key == API_VERSIONS:
        return []
    answer = message.request is not None
    body = decode_response(key, version, message.frame)[1] if answer else decode_request(message.frame)[4]
    describe = _TEXTS.get((NAMES[key], answer))
    found = []
    for topic, partition in _partitions(body, {**topics, METADATA_TOPIC_ID: TOPIC}):
        error = getattr(partition, "error_code", 0)
        if error:
            text, weight = ErrorCode(error).name.lower().replace("_", " "), NOTABLE
        else:
            try:
                text, weight = ("", ROUTINE) if describe is None else describe(partition)
            except RecordsError:  # a client has made a mistake, or a disk has flipped a bit
                text, weight = "damaged records", NOTABLE
        found.append(Said(topic, text, weight))
    return found


def _partitions(body: Any, topics: Mapping[bytes, str]) -> Iterator[tuple[str, Any]]:
    """The part of each partition in a message, and the name of its log."""
    lists = [getattr(body, name) for name in body.__slots__ if isinstance(getattr(body, name), list)]
    for topic in [one for some in lists for one in some if hasattr(one, "__slots__")]:
        name = next(
            (getattr(topic, field) for field in ("topic", "name", "topic_name") if getattr(topic, field, "")), ""
        )
        name = name or topics.get(getattr(topic, "topic_id", b""), "")
        for field in topic.__slots__:
            parts = getattr(topic, field)
            for part in parts if isinstance(parts, list) else []:
                index = next((getattr(part, one) for one in _INDEXES if hasattr(part, one)), None)
                if name and index is not None:
                    yield METADATA if name == TOPIC else f"{name}-{index}", part


_INDEXES: Final = ("index", "partition", "partition_index")


def _values(data: Buffer) -> str:
    """The beginning of each record, without the dots that campaigns add as padding."""
    values = [bytes(record.value or b"")[:24].rstrip(b". ").decode(errors="replace") for record in records(data)]
    return ", ".join(values) if len(values) <= FEW else f"{len(values)} records"


def _produced(part: Any) -> tuple[str, int]:
    return f"write {_values(part.records or b'')}", DATA


def _stored(part: Any) -> tuple[str, int]:
    return f"stored at offset {part.base_offset}", DATA


def _fetch(part: Any) -> tuple[str, int]:
    return f"fetch from offset {part.fetch_offset}", ROUTINE


def _fetched(part: Any) -> tuple[str, int]:
    if part.diverging_epoch.epoch >= 0:
        return (
            f"your log differs after epoch {part.diverging_epoch.epoch}, offset {part.diverging_epoch.end_offset}",
            NOTABLE,
        )
    data, watermark = part.records or b"", f"high watermark {part.high_watermark}"
    found = [(record, batch.is_control) for batch in batches(data) for record in batch_records(data, batch)]
    # The control records of the metadata log are not markers of transactions.
    markers = {
        record.offset: marker for record, is_control in found if is_control and (marker := read_end_marker(record))
    }
    offsets = [record.offset for record, _ in found if record.offset not in markers]
    words = [f"{marker.type.name.lower()} marker {offset}" for offset, marker in markers.items()]
    if len(words) > 1:
        words = [f"{len(words)} markers"]
    if offsets:
        words.insert(0, f"record {offsets[0]}" if len(offsets) == 1 else f"records {offsets[0]}–{offsets[-1]}")
    return ", ".join([*words, watermark]), DATA if found else ROUTINE


def _commit(part: Any) -> tuple[str, int]:
    return f"commit offset {part.committed_offset}", DATA


def _proposed(part: Any) -> tuple[str, int]:
    members = part.new_isr or [one.broker_id for one in part.new_isr_with_epochs]
    return f"in sync: {', '.join(map(str, members))}", NOTABLE


def _accepted(part: Any) -> tuple[str, int]:
    return f"accepted: in sync: {', '.join(map(str, part.isr))}", NOTABLE


def _vote(part: Any) -> tuple[str, int]:
    return f"{'pre-vote' if part.pre_vote else 'vote for me'} in epoch {part.replica_epoch}?", NOTABLE


def _voted(part: Any) -> tuple[str, int]:
    return f"{'yes' if part.vote_granted else 'no'}, epoch {part.leader_epoch}", NOTABLE


def _leads(part: Any) -> tuple[str, int]:
    return f"I lead epoch {part.leader_epoch}", NOTABLE


_TEXTS: Final[dict[tuple[str, bool], Callable[[Any], tuple[str, int]]]] = {
    ("produce", False): _produced,
    ("produce", True): _stored,
    ("fetch", False): _fetch,
    ("fetch", True): _fetched,
    ("offset_commit", False): _commit,
    ("alter_partition", False): _proposed,
    ("alter_partition", True): _accepted,
    ("vote", False): _vote,
    ("vote", True): _voted,
    ("begin_quorum_epoch", False): _leads,
}
"""API and whether it is the answer -> the text and the weight for one partition."""
