"""Keeps the requests and responses of a run, so that a report can quote those which show its finding."""

from __future__ import annotations

import textwrap
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from tautolog.core.runtime.node import Request
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages._base import ZERO_UUID, Buffer, Message
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.codecs import Codec
from tautolog.protocol.records.record import batch_records
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.brokers.real.connection import Exchange
from tautolog.testing.stateful.clients.entries import entries
from tautolog.testing.stateful.clients.error_log import BrokerError, errors_in
from tautolog.testing.stateful.model.violations import Sighting
from tautolog.testing.stateful.results import error_name

_KEPT: Final = 20_000
_SHOWN_ENTRIES: Final = 8
_SHOWN_RECORDS: Final = 3
_SHOWN_BYTES: Final = 64
_WIDTH: Final = 120
_LOOKUPS: Final = (keys.API_VERSIONS, keys.METADATA, keys.FIND_COORDINATOR)
_OF_THE_CLUSTER: Final = {
    *(keys.LIST_GROUPS, keys.LIST_TRANSACTIONS, keys.LIST_CONFIG_RESOURCES, keys.LIST_PARTITION_REASSIGNMENTS),
    *(keys.DESCRIBE_ACLS, keys.DESCRIBE_CLIENT_QUOTAS, keys.DESCRIBE_USER_SCRAM_CREDENTIALS, keys.DESCRIBE_CONFIGS),
    *(keys.DESCRIBE_LOG_DIRS, keys.DESCRIBE_QUORUM, keys.DESCRIBE_TOPIC_PARTITIONS, keys.DESCRIBE_TRANSACTIONS),
}
"""The responses that can have names and values of other users, at least if a broker ignores a filter."""


class Entry(NamedTuple):
    """An exchange, and the moment at which its client has got its outcome."""

    at_ms: float
    client: str
    broker: str
    exchange: Exchange

    @property
    def api(self) -> str:
        return api_name(self.exchange.request.key)

    @property
    def errors(self) -> list[str]:
        """Why it has no usable response, or the names of its error codes."""
        if self.exchange.problem:
            return [self.exchange.problem]
        found = errors_in(self.exchange.request.key, self.exchange.response)
        return [error_name(error.code) for error in found if not error.is_routine]


class Transcript:
    """The last exchanges of a run whose names begin with `prefix`."""

    def __init__(self, prefix: str) -> None:
        self.entries: deque[Entry] = deque(maxlen=_KEPT)
        self._prefix = prefix

    def evidence(
        self, finding: str, sighting: Sighting | None, place: TopicPartition | None, offset: int | None
    ) -> list[str]:
        """The request and the response that show a finding, which may be about the record at an `offset`."""
        earlier = [entry for entry in reversed(self.entries) if sighting is None or entry.at_ms <= sighting.at_ms]
        if sighting is not None and sighting.request:
            shown = [entry for entry in earlier if (entry.client, entry.api) == (sighting.client, sighting.request)]
        else:
            named = [entry for entry in earlier if entry.api in finding]
            shown = [entry for entry in named if f"of {entry.client} " in finding]
            shown = shown or [entry for entry in named if entry.errors] or self._reads(earlier, place, offset)
        return self._quote(shown[0], offset) if shown else []

    def _reads(self, earlier: Sequence[Entry], place: TopicPartition | None, offset: int | None) -> list[Entry]:
        """The fetches that should have brought a record, and the lookups that have put the end before it."""
        if place is None or offset is None:
            return []
        name, found = self._prefix + place[0], []
        listings = [entry.exchange.response for entry in earlier if entry.api == "Metadata" and not entry.errors]
        ids = {topic.topic_id for listing in listings for topic in listing.topics if topic.name == name} - {ZERO_UUID}
        for entry in (entry for entry in earlier if entry.exchange.response is not None):
            response = entry.exchange.response
            if entry.api == "Fetch":
                topics = [topic for topic in response.responses if topic.topic == name or topic.topic_id in ids]
                parts = [part for topic in topics for part in topic.partitions if part.partition_index == place[1]]
                if any(batch.last_offset >= offset for part in parts for batch in batches(part.records)):
                    found.append(entry)
            elif (
                entry.api == "ListOffsets"
                and entries(entry.exchange.request.body, "topics.partitions")[0].timestamp == -1
            ):
                parts = [part for topic in response.topics if topic.name == name for part in topic.partitions]
                if any(part.partition_index == place[1] and part.offset <= offset for part in parts):
                    found.append(entry)
        return found

    def lasting_error(self, duration_ms: int) -> tuple[Entry, BrokerError] | None:
        """An error that a client has got in each response of one API for so long, and the last of these exchanges."""
        series: dict[tuple[str, str], tuple[float, Entry, BrokerError]] = {}
        for entry in (entry for entry in self.entries if entry.exchange.response is not None):
            errors = errors_in(entry.exchange.request.key, entry.exchange.response)
            earlier = series.pop((entry.client, entry.api), None)
            if error := next((error for error in errors if not error.is_routine), None):
                series[entry.client, entry.api] = earlier[0] if earlier else entry.at_ms, entry, error
        lasting = ((last, error) for began_ms, last, error in series.values() if last.at_ms - began_ms >= duration_ms)
        return next(lasting, None)

    def of_client(self, client: str) -> list[str]:
        """A line for each request of a client, without its lookups and its repetitions."""
        lines, last = [], ""
        for entry in self.entries:
            request = entry.exchange.request
            if entry.client == client and request.key not in _LOOKUPS:
                asked = self._fields(request.body, None, is_request=True).replace(self._prefix, "")
                asked = textwrap.shorten(asked, 2 * _WIDTH, placeholder=" ...")
                if (text := f"{entry.api}({asked}) -> {', '.join(entry.errors) or 'ok'}") != last:
                    lines.append(f"{entry.at_ms / 1000:7.3f} s  {(last := text)}")
        return lines

    def _quote(self, entry: Entry, offset: int | None) -> list[str]:
        exchange, request = entry.exchange, entry.exchange.request
        response, is_shared = exchange.problem, self._may_get_foreign_data(request)
        if exchange.response is not None:
            response = self._fields(exchange.response, offset, is_shared=is_shared)
        if exchange.wrong_bytes and not is_shared:
            beginning = exchange.wrong_bytes[: 4 * _SHOWN_BYTES].hex(" ", -4)
            response = f"{exchange.problem}; these {len(exchange.wrong_bytes)} bytes begin with {beginning}"
        route = f"of {entry.client} to {entry.broker}"
        return [
            f"request: {entry.api} v{request.version} {route}, correlation id {request.token}",
            *_indented(self._fields(request.body, offset, is_request=True)),
            "response:",
            *_indented(response),
        ]

    def _fields(
        self, message: Message, offset: int | None, *, is_request: bool = False, is_shared: bool = False
    ) -> str:
        """An empty list or a -1 can be the mistake of a response, so only a request leaves such defaults out.

        Of a response that `is_shared` with other users, only the parts with a name of this run are shown.
        """
        default, fields = type(message)(), []
        for name in message.__slots__:
            value: Any = getattr(message, name)
            is_dull = isinstance(value, Message) or value == ZERO_UUID or (is_request and value != 0)
            if is_dull and value == getattr(default, name):
                continue
            if name == "records":
                text = _batches(value or b"", offset)
            elif name.endswith("error_code"):
                text = error_name(value) or "NONE"
            elif name == "topic_id":
                text = value.hex()
            elif isinstance(value, Message):
                text = "{...}" if is_shared and not self._is_own(value) else f"{{{self._fields(value, offset)}}}"
            elif isinstance(value, list) and value and isinstance(value[0], Message):
                own = [part for part in value if not self._is_foreign(name, part)]
                own = [part for part in own if not is_shared or self._is_own(part)]
                parts = [f"{{{self._fields(part, offset, is_request=is_request)}}}" for part in own[:_SHOWN_ENTRIES]]
                text = _listed(parts, len(value))
            else:
                text = _short(value)
            fields.append(f"{name}={text}")
        return ", ".join(fields)

    def _may_get_foreign_data(self, request: Request) -> bool:
        body: Any = request.body
        return request.key in _OF_THE_CLUSTER or (request.key == keys.METADATA and body.topics is None)

    def _is_own(self, part: Message) -> bool:
        values = (getattr(part, name) for name in part.__slots__)
        return any(isinstance(value, str) and value.startswith(self._prefix) for value in values)

    def _is_foreign(self, field: str, part: Message) -> bool:
        """A report may be published, so it does not name the other topics and groups of the cluster."""
        name = getattr(part, "name", "") or getattr(part, "group_id", "")
        return field in {"topics", "groups"} and bool(name) and not name.startswith(self._prefix)


def _indented(text: str) -> list[str]:
    return textwrap.wrap(text, _WIDTH, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)


def _short(value: object) -> str:
    if isinstance(value, bytes | bytearray | memoryview):
        return repr(bytes(value[:_SHOWN_BYTES])) + (f"... ({len(value)} bytes)" if len(value) > _SHOWN_BYTES else "")
    return f"{value!r:.200}"


def _listed(shown: Iterable[str], total: int) -> str:
    texts = list(shown)
    return f"[{', '.join([*texts, f'{total - len(texts)} others'] if total > len(texts) else texts)}]"


def _batches(data: Buffer, offset: int | None) -> str:
    """The batches and the records that are nearest to an offset, or else the first ones."""
    every, texts, near = list(batches(data)), [], offset or 0
    nearest = sorted(every, key=lambda batch: max(batch.base_offset - near, near - batch.last_offset))[:_SHOWN_RECORDS]
    for batch in (batch for batch in every if batch in nearest):
        header = [f"{'marker' if batch.is_control else 'batch'} at {batch.base_offset}"]
        if batch.compression:
            header.append(Codec(batch.compression).name)
        if batch.producer_id >= 0:
            header.append(f"producer {batch.producer_id}, epoch {batch.producer_epoch}, sequence {batch.base_sequence}")
        records = sorted(batch_records(data, batch), key=lambda record: abs(record.offset - near))[:_SHOWN_RECORDS]
        shown = (
            f"{{offset={at}, timestamp={time}, key={_short(key)}, value={_short(value)}, headers={_short(headers)}}}"
            for at, time, key, value, headers in sorted(records, key=lambda record: record.offset)
        )
        texts.append(f"{{{', '.join(header)}: {_listed(shown, batch.record_count)}}}")
    return _listed(texts, len(every))
