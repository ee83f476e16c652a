"""`tautolog dead-letters`: list, show and redrive the messages of a dead-letter topic.

The headers of a dead letter (KIP-1191) name its source. To redrive a dead letter means to send it back to its source partition,
with its key, value, headers and id. A worker recognises the id and processes the message once, even if it is redriven several
times. The dead letter stays in its topic.
"""

from __future__ import annotations

import base64
import json
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

import click
from attrs import frozen

from tautolog.cli import nulls, positions, printing, records
from tautolog.cli.errors import Usage
from tautolog.cli.produce import Sender
from tautolog.cli.remote import Cluster, Failed, cluster_options, with_retries
from tautolog.cli.topic import HELP

if TYPE_CHECKING:
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition

ABOUT: Final = "__dlq.errors."
ID: Final = "tautolog.id"
REDRIVEN: Final = "tautolog.redriven"
"""The header that marks a redriven message: its value is the place of the dead letter."""
COLUMNS: Final = ("partition", "offset", "source", "group", "attempts", "key", "reason")
POLL_MS: Final = 500
NUMBER: Final = re.compile(r"\d{1,19}")


@frozen
class DeadLetter:
    """A record of a dead-letter topic, with the data from its headers."""

    record: Any
    source: str
    partition: int
    offset: int
    group: str
    attempts: int | None
    reason: str
    id: str | None

    @classmethod
    def of(cls, record: Any) -> DeadLetter | None:
        """Read the headers. Return None if they do not name the source of the record."""
        found = {name: (value or b"").decode(errors="replace") for name, value in record.headers}
        partition, offset = found.get(f"{ABOUT}partition", ""), found.get(f"{ABOUT}offset", "")
        if not found.get(f"{ABOUT}topic") or not NUMBER.fullmatch(partition) or not NUMBER.fullmatch(offset):
            return None
        count = found.get(f"{ABOUT}delivery.count", "")
        return cls(
            record,
            source=found[f"{ABOUT}topic"],
            partition=int(partition),
            offset=int(offset),
            group=found.get(f"{ABOUT}group", ""),
            attempts=int(count) if NUMBER.fullmatch(count) else None,
            reason=found.get(f"{ABOUT}message", ""),
            id=found.get(ID),
        )

    @property
    def place(self) -> str:
        """The place of the dead letter."""
        return f"{self.record.topic}:{self.record.partition}:{self.record.offset}"

    @property
    def problem(self) -> str | None:
        """The reason why it cannot be redriven. The dead letter of a share group can have only headers."""
        if (self.id, self.record.key, self.record.value) != (None, None, None):
            return None
        source = f"{self.source}:{self.partition}:{self.offset}"
        return f"{self.place} is not sent, because it has no copy of its message; read it at {source}"

    def row(self) -> tuple[Any, ...]:
        """The row of the list."""
        key = None if self.record.key is None else self.record.key.decode(errors="replace")
        source = f"{self.source}:{self.partition}:{self.offset}"
        return (self.record.partition, self.record.offset, source, self.group, self.attempts, key, self.reason)

    def field(self, name: str) -> str:
        """Return the value of a field for `--filter`."""
        if name == "key":
            return (self.record.key or b"").decode(errors="replace")
        about = {"topic": self.source, "group": self.group, "reason": self.reason}
        headers = {header: (value or b"").decode(errors="replace") for header, value in self.record.headers}
        return {**headers, **about}.get(name, "")

    def document(self) -> dict[str, Any]:
        """The record as in `consume --json`, with the data from its headers."""
        source = {"topic": self.source, "partition": self.partition, "offset": self.offset}
        about = {"source": source, "group": self.group, "attempts": self.attempts, "reason": self.reason, "id": self.id}
        return {**json.loads(records.to_json(self.record)), **about}

    def headers(self, topic_id: str) -> list[tuple[str, bytes | None]]:
        """The headers of the redriven message: its original headers, its id, and `REDRIVEN`."""
        ours = (ID, REDRIVEN)
        own = [(name, value) for name, value in self.record.headers if name not in ours and not name.startswith(ABOUT)]
        identity = self.id or f"{topic_id}:{self.partition}:{self.offset}"
        return [*own, (ID, identity.encode()), (REDRIVEN, self.place.encode())]


def selection(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that select dead letters. The command gets them as one `selected` argument."""

    def wrapped(*args: Any, offset: int | None, partition: int | None, filters: tuple[str, ...], **kwargs: Any) -> Any:
        wanted = {}
        for text in filters:
            name, equals, pattern = text.partition("=")
            if not equals:
                raise Usage(f"--filter {text!r} is not FIELD=PATTERN")
            wanted[name] = pattern
        return command(*args, selected=Selection(offset, partition, wanted), **kwargs)

    wrapped.__doc__ = command.__doc__
    wrapped.__name__ = command.__name__
    wrapped.__click_params__ = getattr(command, "__click_params__", [])  # type: ignore[attr-defined]  # where click keeps options until a command is made
    for option in (
        click.option("--json", "as_json", is_flag=True, help="Print one JSON object for each dead letter."),
        click.option(
            "--filter",
            "filters",
            metavar="FIELD=PATTERN",
            multiple=True,
            help="Only where the source topic, group, key, reason or a header matches, as in reason='*timeout*'. Repeatable.",
        ),
        click.option("--partition", type=click.IntRange(0), help="Only this partition of TOPIC."),
        click.option("--offset", type=click.IntRange(0), help="Only the dead letter at this offset of TOPIC."),
    ):
        wrapped = option(wrapped)
    return wrapped


@frozen
class Selection:
    """The selected dead letters of a topic. `filters` has a pattern for each field."""

    offset: int | None
    partition: int | None
    filters: dict[str, str]

    def read(self, cluster: Cluster, topic: str) -> Iterator[DeadLetter]:
        """Yield the selected dead letters up to the current end of the topic."""
        from kafka import TopicPartition

        with cluster.admin() as admin:
            wanted = () if self.partition is None else (self.partition,)
            places = [
                TopicPartition(topic, number) for number in positions.partitions_of(admin, cluster, topic, wanted)
            ]
            starts, ends = positions.bounds(admin, places, committed=True)
        if self.offset is not None:
            places = [place for place in places if starts[place] <= self.offset < ends[place]]
            if not places:
                raise Failed(f"topic {topic} on {cluster} has no offset {self.offset}")
            if len(places) > 1:
                raise Usage(f"{len(places)} partitions of {topic} have an offset {self.offset}: give --partition, too")
            starts, ends = {places[0]: self.offset}, {places[0]: self.offset + 1}
        foreign = 0
        with cluster.consumer(isolation_level="read_committed") as consumer:
            for record in _records(consumer, starts, ends):
                letter = DeadLetter.of(record)
                if letter is None:
                    foreign += 1
                elif all(fnmatchcase(letter.field(name), pattern) for name, pattern in self.filters.items()):
                    yield letter
        if foreign:
            printing.problem(
                f"left out {printing.count(foreign, 'record')} of {topic} without the headers of a dead letter"
            )


def _records(
    consumer: KafkaConsumer, starts: dict[TopicPartition, int], ends: dict[TopicPartition, int]
) -> Iterator[Any]:
    """Yield the records of each partition from its start to its end."""
    left = {place for place, end in ends.items() if starts[place] < end}
    consumer.assign(left)
    for place in left:
        consumer.seek(place, starts[place])
    while left:
        for place, batch in consumer.poll(timeout_ms=POLL_MS).items():
            yield from (record for record in batch if record.offset < ends[place])
        left = {place for place in left if consumer.position(place) < ends[place]}


@click.group("dead-letters", context_settings=HELP)
def dead_letters() -> None:
    """List, show and redrive messages that no handler could process."""


@dead_letters.command("list")
@click.argument("topic")
@selection
@cluster_options
def list_(topic: str, *, cluster: Cluster, selected: Selection, as_json: bool) -> None:
    """List the dead letters in TOPIC.

    The columns are partition, offset, source, group, attempts, key and reason.
    """
    found = selected.read(cluster, topic)
    if not as_json:
        printing.show(COLUMNS, (letter.row() for letter in found))
        return
    for letter in found:
        printing.json_line(letter.document())


@dead_letters.command()
@click.argument("topic")
@selection
@cluster_options
def show(topic: str, *, cluster: Cluster, selected: Selection, as_json: bool) -> None:
    """Show dead letters of TOPIC with value and headers."""
    for letter in selected.read(cluster, topic):
        if as_json:
            printing.json_line(letter.document())
            continue
        for name, value in letter.document().items():
            printing.line(f"{name:<10} {value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)}")


@dead_letters.command()
@click.argument("topic")
@selection
@click.option("--all", "everything", is_flag=True, help="Redrive every dead letter in TOPIC.")
@click.option("--rate", type=click.FloatRange(0, min_open=True), metavar="N", help="Send at most N messages a second.")
@click.option("--dry-run", is_flag=True, help="Print what would be sent, and send nothing.")
@cluster_options
def redrive(
    topic: str,
    *,
    cluster: Cluster,
    selected: Selection,
    as_json: bool,
    everything: bool,
    rate: float | None,
    dry_run: bool,
) -> None:
    """Send dead letters of TOPIC back to their source topics.

    Each keeps its id: a worker processes it once, however often it is redriven.
    """
    if everything == (selected.offset is not None or bool(selected.filters)):
        raise Usage("say which dead letters to redrive: give --offset or --filter, or else --all")
    found = _with_message(selected.read(cluster, topic))
    if dry_run:
        for letter in found:
            if as_json:
                printing.json_line(letter.document())
            else:
                printing.line(f"{letter.place} would go to {letter.source}:{letter.partition}")
        return
    sent = send_back(
        cluster, _at_rate(found, rate), (lambda letter: printing.json_line(letter.document())) if as_json else None
    )
    if not as_json:
        for name, number in sent.items():
            printing.line(f"redrove {printing.count(number, 'message')} to {name}")
        if not sent:
            printing.line(f"{topic} has no such dead letter")


def send_back(
    cluster: Cluster, letters: Iterable[DeadLetter], each: Callable[[DeadLetter], None] | None = None
) -> dict[str, int]:
    """Redrive dead letters, and call `each` for them. Return the number of acknowledged messages for each source topic."""
    sources: dict[str, _Source] = {}
    with cluster.producer(
        acks="all", enable_idempotence=True, linger_ms=5, value_serializer=nulls.serializer()
    ) as producer:
        for letter in letters:
            if letter.source not in sources:
                sources[letter.source] = _Source(cluster, producer, letter.source)
            sources[letter.source].send(letter)
            if each is not None:
                each(letter)
        for source in sources.values():
            source.sender.finish()
    return {name: source.sender.done for name, source in sources.items()}


def _with_message(letters: Iterator[DeadLetter]) -> Iterator[DeadLetter]:
    """Leave out the dead letters of share groups that have only headers."""
    for letter in letters:
        if letter.problem:
            printing.line(letter.problem, err=True)
        else:
            yield letter


def _at_rate(letters: Iterator[DeadLetter], rate: float | None) -> Iterator[DeadLetter]:
    """Yield at most `rate` dead letters per second."""
    begin, pause = time.monotonic(), threading.Event()
    for number, letter in enumerate(letters):
        if rate:
            pause.wait(max(0.0, begin + number / rate - time.monotonic()))
        yield letter


class _Source:
    """The source topic of dead letters, to which they are sent back."""

    def __init__(self, cluster: Cluster, producer: KafkaProducer, topic: str) -> None:
        with cluster.admin() as admin:
            self._partitions = positions.partitions_of(admin, cluster, topic)
            (found,) = with_retries(lambda: admin.describe_topics([topic]))
        topic_id = found.get("topic_id")
        self._id = base64.urlsafe_b64encode(UUID(str(topic_id)).bytes).decode().rstrip("=") if topic_id else topic
        self.sender = Sender(producer, cluster, topic)

    def send(self, letter: DeadLetter) -> None:
        """Send a dead letter to its source partition. If that no longer exists, the key decides the partition."""
        partition = letter.partition if letter.partition in self._partitions else None
        record = letter.record
        self.sender.send(records.Outgoing(record.key, record.value, letter.headers(self._id), partition))
