"""`tautolog produce`: write each line of standard input to a topic as one record."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import Cluster, Failed, cluster_options, pairs
from tautolog.cli.topic import HELP
from tautolog.client import nulls, records
from tautolog.core.errors import ErrorCode

if TYPE_CHECKING:
    from kafka import KafkaProducer

ACKS: Final[dict[str, int]] = {"all": -1, "1": 1, "0": 0}
FLUSH_SECONDS: Final = 60.0
"""The timeout for the last acknowledgements."""
NOTICE_SECONDS: Final = 3.0
"""The time between two checks for late acknowledgements."""
WINDOW_BYTES: Final = 16 << 20
"""After this much data, a sender waits for its acknowledgements. The client library has no limit for its memory."""
RECORD_BYTES: Final = 1000
"""The approximate memory of the client library for one open send."""
HINT: Final = (
    "Perhaps the disk of a broker is full, replicas are missing, or a quota applies. "
    "`tautolog cluster` and the brokers' logs show more."
)


@click.command(context_settings=HELP)
@click.argument("topic")
@click.option(
    "--key-separator", metavar="S", help="Text between key and value in a line.  [default: lines have no key]"
)
@click.option(
    "--header", "headers", metavar="NAME=VALUE", multiple=True, help="Add a header to each record. Repeatable."
)
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Read each line as a JSON object: key, value, headers, partition, timestamp.",
)
@click.option(
    "--partition", type=click.IntRange(0), help="Write all records to this partition.  [default: chosen by key]"
)
@click.option(
    "--acks",
    type=click.Choice(list(ACKS)),
    default="all",
    show_default=True,
    help="Replicas that must have a record before it is acknowledged.",
)
@click.option("--compression", type=click.Choice(["none", "gzip", "snappy", "lz4", "zstd"]), default="none")
@cluster_options
def produce(
    topic: str,
    *,
    cluster: Cluster,
    key_separator: str | None,
    headers: tuple[str, ...],
    as_json: bool,
    partition: int | None,
    acks: str,
    compression: str,
) -> None:
    """Write each line of standard input to TOPIC as one record."""
    if as_json and key_separator is not None:
        raise Usage("with --json the key is a field of the line: leave out --key-separator")
    if key_separator == "":
        raise Usage("--key-separator is empty: give at least one character")
    shared = [(name, value.encode()) for name, value in pairs(headers, "--header").items()]
    outgoing = _lines(key_separator.encode() if key_separator else None, as_json=as_json)
    config = {
        "acks": ACKS[acks],
        "enable_idempotence": acks == "all",
        "compression_type": None if compression == "none" else compression,
        "linger_ms": 5,
        "value_serializer": nulls.serializer(),
        "max_block_ms": 10_000,
        "delivery_timeout_ms": int(FLUSH_SECONDS * 1000),
    }
    with cluster.producer(**config) as producer, Sender(producer, cluster, topic).watched() as sender:
        try:
            for record in outgoing:
                place = record.partition if record.partition is not None else partition
                sender.send(record._replace(headers=[*record.headers, *shared], partition=place))
        except click.ClickException as error:
            sender.finish()
            if not sender.done:
                raise
            sent = printing.count(sender.done, "record")
            raise type(error)(f"{error.message}; written to {topic} before that: {sent}") from None
        else:
            sender.finish()
    printing.line(f"produced {printing.count(sender.done, 'record')} to {topic}")


def _lines(separator: bytes | None, *, as_json: bool) -> Iterator[records.Outgoing]:
    """Yield one record for each line of standard input."""
    for number, raw in enumerate(sys.stdin.buffer, 1):
        line = raw.removesuffix(b"\n").removesuffix(b"\r")
        if as_json:
            if line.strip():
                yield records.from_json(line, f"line {number}")
        elif separator is None:
            yield records.Outgoing(None, line, [])
        else:
            key, found, value = line.partition(separator)
            if not found:
                raise Usage(f"line {number}: the key separator {separator.decode()!r} is missing")
            yield records.Outgoing(key, value, [])


class Sender:
    """Sends records, counts the acknowledged ones and keeps the first error. The producer needs `nulls.serializer`."""

    def __init__(self, producer: KafkaProducer, cluster: Cluster, topic: str) -> None:
        self.done = self._sent = 0
        self._window_bytes = 0
        self._producer = producer
        self._cluster = cluster
        self._topic = topic
        self._failure: Exception | None = None
        self._partitions: set[int] | None = None

    @contextmanager
    def watched(self) -> Iterator[Sender]:
        """Say once that acknowledgements are late. The client library retries silently, also while the command waits for input."""
        ended = threading.Event()

        def watch() -> None:
            done = sent = 0
            while not ended.wait(NOTICE_SECONDS) and self._failure is None:
                if self.done == done < sent:
                    printing.problem(f"still waiting for acknowledgements. {HINT}")
                    return
                done, sent = self.done, self._sent

        threading.Thread(target=watch, name="late acknowledgements", daemon=True).start()
        try:
            yield self
        finally:
            ended.set()

    def send(self, record: records.Outgoing) -> None:
        """Send one record. Raise the error of an earlier one, if there is any."""
        self._raise_failure()
        if record.partition is not None:
            self._check_partition(record.partition)
        from kafka.errors import KafkaTimeoutError

        try:
            future = nulls.send(self._producer, self._topic, record)
        except KafkaTimeoutError:
            self._raise_failure()
            raise Failed(f"{self._cluster} accepts no records for topic {self._topic}: timed out") from None
        except ValueError as error:
            raise Failed(f"topic {self._topic} cannot be written to: {error}") from None
        self._sent += 1
        future.add_callback(self._acknowledged)
        future.add_errback(self._failed)
        self._window_bytes += RECORD_BYTES + record.size
        if self._window_bytes > WINDOW_BYTES:
            self._window_bytes = 0
            self.finish()

    def finish(self) -> None:
        """Wait until all records are answered, then raise the first error."""
        from kafka.errors import KafkaTimeoutError

        for _ in range(int(FLUSH_SECONDS)):  # kafka-python would apply one long timeout to each batch again
            with suppress(KafkaTimeoutError):
                self._producer.flush(timeout=1)
                self._raise_failure()
                return
        self._raise_failure()
        raise Failed(f"{self._cluster} did not acknowledge all records within {FLUSH_SECONDS:.0f} s. {HINT}")

    def _acknowledged(self, _metadata: Any) -> None:
        self.done += 1

    def _failed(self, error: Exception) -> None:
        self._failure = self._failure or error

    def _check_partition(self, partition: int) -> None:
        if self._partitions is None:
            self._partitions = set(self._producer.partitions_for(self._topic))
        if partition not in self._partitions:
            last = max(self._partitions)
            raise Failed(
                f"topic {self._topic} on {self._cluster} has no partition {partition}: its partitions are 0 to {last}"
            )

    def _raise_failure(self) -> None:
        from kafka.errors import KafkaTimeoutError

        failure = self._failure
        if failure is None:
            return
        if isinstance(failure, KafkaTimeoutError):  # kafka-python does not say which error it got again and again
            raise Failed(f"{self._cluster} did not acknowledge a record in time. {HINT}")
        code = getattr(failure, "errno", None)
        missing = f"the user needs the permission Write on topic {self._topic}"
        # a user that may write to no topic gets no producer id; kafka-python reports this only as text
        if "ClusterAuthorizationFailed" in str(failure):
            raise Failed(f"{self._cluster} refused a record: {missing}")
        if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise Failed(self._cluster.refusal("a record", code, missing))
        if code is None or code == ErrorCode.UNKNOWN_SERVER_ERROR:
            raise Failed(f"{self._cluster} did not accept a record: {failure}")
        text = str(failure.args[0]) if failure.args else ""
        what = f"topic {self._topic}" if code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION else "a record"
        raise Failed(self._cluster.refusal(what, code, text))
