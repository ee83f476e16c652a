"""Lists the records that the brokers of a cluster have set aside, saves them as backup files, and discards them.

Only a broker that reports such records as a problem is asked for them. So no other Kafka gets these requests.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from tautolog.client import backup, backup_file
from tautolog.client.backup_file import Header
from tautolog.client.cluster import BROKEN, Cluster
from tautolog.client.connection import Connection
from tautolog.client.errors import Failed, InvalidInput, Unconfirmed
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.reading import own_problems, partitions
from tautolog.client.reading.fetching import Fetched
from tautolog.core.runtime.problems import SET_ASIDE
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.discard_set_aside import DiscardSetAsideRequest
from tautolog.protocol.messages.list_set_aside import ListSetAsideRequest
from tautolog.protocol.messages.read_set_aside import ReadSetAsideRequest
from tautolog.protocol.records.batch import Batch, batches
from tautolog.protocol.records.control import ControlType, read_end_marker
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import batch_records

SUFFIX: Final = ".backup"


class SetAsideEntry(NamedTuple):
    """The records of one cut on one broker. `end_offset` is -1 if it is unknown."""

    broker: int
    topic: str
    partition: int
    folder: str
    first_offset: int
    end_offset: int
    why: str
    acknowledged: bool


class Saved(NamedTuple):
    """A backup file. `undecided` of its records belong to transactions whose end is not among them. Aborted ones are left out."""

    file: Path
    records: int
    undecided: int
    complete: bool
    """False if damaged bytes or batches that cannot be decoded were left out."""


@contextmanager
def reach(cluster: Cluster) -> Iterator[SetAside]:
    """Find the brokers, and close their connections at the end."""
    with ExitStack() as stack:
        yield SetAside(cluster, stack)


class SetAside:
    """The records that a cluster has set aside. `unasked` are the brokers that are down, and may have more."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self._cluster = cluster
        self._stack = stack
        self._connections: dict[int, Connection] = {}
        self._hanging: dict[int, str] = {}
        """The error of each broker that has timed out. Each of its other entries would wait as long."""
        with connect(cluster) as link:
            self._view = view = partitions.look(link)
            answers = own_problems.ask(link, view)
        codes = {result.error_code for answer in answers.values() for result in (answer.results if answer else ())}
        if ErrorCode.CLUSTER_AUTHORIZATION_FAILED in codes:
            raise Failed(f"{cluster} does not list these records: the user needs Describe permission on the cluster")
        self._holders = sorted({one.node_id for one in own_problems.of(answers) if one.kind in SET_ASIDE.values()})
        self.unasked = [node_id for node_id in sorted(view.brokers) if answers.get(node_id) is None]

    def entries(self) -> list[SetAsideEntry]:
        """Return the entries of all topics that the user may describe."""
        found: list[SetAsideEntry] = []
        for node_id in self._holders:
            after = ""
            while True:
                answer = self._ask(node_id, api_keys.LIST_SET_ASIDE, ListSetAsideRequest(after), "the list")
                found += (
                    SetAsideEntry(node_id, *(getattr(one, name) for name in SetAsideEntry._fields[1:]))
                    for one in answer.entries
                )
                if not (after := answer.last):
                    break
        return sorted(found, key=lambda entry: (entry.topic, entry.partition, entry.first_offset, entry.broker))

    def discard(self, entry: SetAsideEntry) -> None:
        """Delete an entry for ever."""
        body = DiscardSetAsideRequest(entry.topic, entry.folder, entry.first_offset, entry.end_offset)
        self._ask(entry.broker, api_keys.DISCARD_SET_ASIDE, body, f"topic {entry.topic}")

    def save(self, entry: SetAsideEntry, directory: Path) -> Saved:
        """Write an entry to a new file in `directory`. When this returns, the file is durable and has been read again."""
        try:
            directory.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise InvalidInput(f"{directory}: {error.strerror}") from None
        file = _free_name(directory, entry)
        own = [one for one in self._view.partitions if one.topic == entry.topic]
        copies = min((len(one.replicas) for one in own), default=1)
        header = Header(entry.topic, max(len(own), entry.partition + 1), copies, {})
        reading = _Reading(entry, self._cluster)
        reading.find_aborted(self._batches(entry, reading))
        with backup.new_file(str(file)) as out:
            count = backup_file.write(out, header, reading.records(self._batches(entry, reading)))
        with file.open("rb") as written:
            backup_file.verify(written, str(file))
        return Saved(file, count, reading.undecided, reading.complete)

    def _batches(self, entry: SetAsideEntry, reading: _Reading) -> Iterator[tuple[Batch, bytes]]:
        file = position = 0
        while file >= 0:
            body = ReadSetAsideRequest(entry.topic, entry.folder, file, position)
            answer = self._ask(entry.broker, api_keys.READ_SET_ASIDE, body, f"topic {entry.topic}")
            data, file, position = bytes(answer.batches), answer.next_file, answer.next_position
            reading.complete &= not answer.damaged
            yield from ((batch, data) for batch in batches(data) if batch.next_offset > entry.first_offset)

    def _ask(self, node_id: int, key: int, body: Message, what: str) -> Any:
        if node_id in self._hanging:
            raise Failed(self._hanging[node_id])
        try:
            if node_id not in self._connections:
                broker = self._view.brokers.get(node_id)
                address = self._view.fenced[node_id] if broker is None else (broker.host, broker.port)
                connection = self._cluster.connection(address, CHANGE_MS)
                self._connections[node_id] = self._stack.enter_context(closing(connection))
            answer = self._connections[node_id].ask(key, 0, body)
        except BROKEN as error:
            was_sent = self._connections.pop(node_id, None) is not None
            text = f"broker {node_id} of {self._cluster} is not responding: {error}"
            if isinstance(error, TimeoutError):
                self._hanging[node_id] = text
            if was_sent and key == api_keys.DISCARD_SET_ASIDE:
                raise Unconfirmed(text) from None
            raise Failed(text) from None
        if answer.error_code == ErrorCode.RESOURCE_NOT_FOUND:
            raise Failed(
                f"the records of {what} on broker {node_id} have changed in the meantime: run the command again"
            )
        if answer.error_code:
            raise Failed(self._cluster.refusal(what, answer.error_code, None))
        return answer


class _Reading:
    """Turns the batches of an entry into records. It needs two passes, because a marker comes after its records."""

    def __init__(self, entry: SetAsideEntry, cluster: Cluster) -> None:
        self.complete = True
        self.undecided = 0
        self._entry = entry
        self._warn = cluster.warn
        self._markers: dict[int, list[tuple[int, bool]]] = {}  # by producer: the offset, and whether it aborts

    def find_aborted(self, found: Iterator[tuple[Batch, bytes]]) -> None:
        for batch, data in found:
            for marker in map(read_end_marker, batch_records(data, batch)) if batch.is_control else ():
                if marker is not None:
                    aborts = marker.type == ControlType.ABORT
                    self._markers.setdefault(batch.producer_id, []).append((batch.base_offset, aborts))
        for markers in self._markers.values():
            markers.sort(reverse=True)

    def records(self, found: Iterator[tuple[Batch, bytes]]) -> Iterator[Fetched]:
        entry = self._entry
        for batch, data in found:
            markers = self._markers.get(batch.producer_id, []) if batch.is_transactional else []
            while markers and markers[-1][0] < batch.base_offset:
                markers.pop()
            if batch.is_control or (markers and markers[-1][1]):
                continue
            try:
                for record in batch_records(data, batch):
                    if record.offset >= entry.first_offset:
                        self.undecided += batch.is_transactional and not markers
                        yield Fetched(entry.topic, entry.partition, *record)
            except RecordsError as error:
                self.complete = False
                self._warn(f"the batch at offset {batch.base_offset} of {entry.topic}:{entry.partition}: {error}")


def _free_name(directory: Path, entry: SetAsideEntry) -> Path:
    """The name has only characters of a topic name, whatever the broker has sent."""
    topic = "".join(one if one.isascii() and (one.isalnum() or one in "._-") else "_" for one in entry.topic[:180])
    stem = f"{topic}-{entry.partition}-offset-{entry.first_offset}-broker-{entry.broker}"
    file, number = directory / f"{stem}{SUFFIX}", 1
    while file.exists():
        number += 1
        file = directory / f"{stem}-{number}{SUFFIX}"
    return file
