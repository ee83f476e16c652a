"""`tautolog produce`: write each line of standard input to a topic as one record."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import Final

import click

from tautolog.cli import printing, streams
from tautolog.cli.errors import Usage
from tautolog.cli.interrupts import sigterm_as_ctrl_c
from tautolog.cli.remote import cluster_options, option_or_config, pair
from tautolog.cli.topics import written_lines
from tautolog.client import expiry, lines, positions, records, sending
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError, Failed, InvalidInput, Warn
from tautolog.protocol.records.codecs import Codec

ACKS: Final[dict[str, int]] = {"all": -1, "1": 1, "0": 0}
USUAL_TIMESTAMPS: Final = range(10**12, 10**13)
"""As milliseconds, these are the years from 2001 to 2286. No other unit gives a likely time."""
STOP_SECONDS: Final = 5.0
"""After a signal, how long the command waits for the lines that it has read. A second signal ends that."""

NumberedRecords = Iterator[tuple[int, records.NewRecord]]
"""The records, each with the number of its line."""


@click.command()
@click.argument("topic")
@click.option(
    "--key-separator",
    metavar="S",
    help=r"Text between key and value in a line, such as : or \t.  [default: lines have no key]",
)
@click.option(
    "--header", "headers", metavar="NAME=VALUE", multiple=True, help="Add a header to each record. Repeatable."
)
@click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Read each record as a JSON object: key, value, headers, partition, timestamp.",
)
@click.option(
    "--raw", is_flag=True, help="Treat the input as raw bytes, even if it looks like text with a BOM or with CRLF."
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
@click.option(
    "--compression",
    type=click.Choice(["none", "gzip", "snappy", "lz4", "zstd"]),
    default="none",
    show_default=True,
    help="Compression codec.",
)
@cluster_options
@sigterm_as_ctrl_c()
def produce(
    topic: str,
    *,
    cluster: Cluster,
    key_separator: str | None,
    headers: tuple[str, ...],
    as_json: bool,
    raw: bool,
    partition: int | None,
    acks: str,
    compression: str,
) -> None:
    """Write each line of standard input to TOPIC as one record.

    After a failure or a signal, it says which lines are written.
    """
    if as_json and key_separator is not None:
        raise Usage("with --json the key is a field of the line: leave out --key-separator")
    if key_separator == "":
        raise Usage("--key-separator is empty: give at least one character")
    if as_json and raw:
        raise Usage("--raw is for binary lines, but --json reads text: leave out one of them")
    shared = [(name, value.encode()) for name, value in (pair(text, "--header") for text in headers)]
    if as_json:
        outgoing = _json_records(lines.of_json(sys.stdin.buffer), cluster.warn)
    else:
        separator = records.unescaped(key_separator or "")
        outgoing = _records(lines.of_data(sys.stdin.buffer, cluster.warn, raw=raw, separator=separator), key_separator)
    acks = option_or_config(cluster, "acks", "acks")
    compression = option_or_config(cluster, "compression", "compression.type")
    codec = Codec.uncompressed if compression == "none" else Codec[compression]
    if shared:
        outgoing = ((line, record._replace(headers=[*record.headers, *shared])) for line, record in outgoing)
    if partition is not None:
        outgoing = ((line, record._replace(partition=partition)) for line, record in outgoing)
    is_idempotent = cluster.use("enable.idempotence", default=True)
    ages = _Ages(cluster, topic)
    if as_json:
        outgoing = ages.checked(outgoing)
    written = f"sent to {topic}" if acks == "0" else f"written to {topic}"
    with sending.sender(
        cluster,
        acks=ACKS[acks],
        is_idempotent=is_idempotent,
        codec=codec,
        is_codec_required=True,
        on_created=_report_creation,
    ) as sender:
        try:
            failure = _send_all(sender, topic, outgoing)
        except KeyboardInterrupt:
            with suppress(KeyboardInterrupt):
                sender.flush(STOP_SECONDS)
            with suppress(KeyboardInterrupt):
                sender.close()
            cause = _failure_of(sender, topic) or Failed("interrupted")
            cluster.warn(f"{cause.message}; {written_lines.describe(sender.progress(topic), written)}")
            raise
    if failure is not None:
        raise type(failure)(f"{failure.message}; {written_lines.describe(sender.progress(topic), written)}")
    printing.line(f"produced {printing.count(sender.acknowledged[topic], 'record')} to {topic}")
    ages.fail_if_all_expired()


def _send_all(sender: sending.Sender, topic: str, outgoing: NumberedRecords) -> ClientError | None:
    """Send the records up to the first failure, wait for their outcomes, and return that failure."""
    failure: ClientError | None = None
    # If a failure ends the input within a line, `send` refuses that part, because the topic has ended.
    with streams.input_until(sender.has_failed):
        try:
            for line, record in outgoing:
                try:
                    sender.send(topic, record, line)
                except ClientError as error:
                    failure = type(error)(f"line {line}: {error.message}")
                    break
        except ClientError as error:
            failure = error
    sender.flush()
    return _failure_of(sender, topic) or failure  # the failure of an earlier record comes first


def _failure_of(sender: sending.Sender, topic: str) -> Failed | None:
    if (first := sender.first_failure(topic)) is None:
        return None
    line, failure = first
    return type(failure)(f"line {line}: {failure.message}")


class _Ages:
    """Notices the records that the topic deletes at its next check, because of their own timestamps."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self._cluster = cluster
        self._topic = topic
        self._has_expired = self._has_kept = False

    @cached_property
    def _retention_ms(self) -> int | None:
        return expiry.retention_of_own_timestamps(self._cluster, self._topic)

    def checked(self, outgoing: NumberedRecords) -> NumberedRecords:
        """Check each record after it is sent, because the first one may create the topic."""
        for line, record in outgoing:
            yield line, record
            if record.timestamp is None or not expiry.has_expired(self._retention_ms, record.timestamp):
                self._has_kept = True
            elif not self._has_expired:
                self._has_expired = True
                self._cluster.warn(f"line {line}: its timestamp is {self._too_old('such records')}")

    def fail_if_all_expired(self) -> None:
        if self._has_expired and not self._has_kept:
            raise Failed(f"even the newest record is {self._too_old('them all')}")

    def _too_old(self, deleted: str) -> str:
        return (
            f"older than retention.ms={self._retention_ms} of topic {self._topic}, so the cluster will soon delete "
            f"{deleted}; they are written; to keep them, run `tautolog topic alter {self._topic} --config "
            "retention.ms=-1` now, and produce again only those that the topic no longer has"
        )


def _report_creation(topic: str, partitions: int) -> None:
    printing.line(f"created topic {topic} with {printing.count(partitions, 'partition')}", err=True)


def _json_records(found: Iterator[tuple[int, str]], warn: Warn) -> NumberedRecords:
    """Yield one record for each line. A doubtful timestamp gets a warning, because a copy of a topic must keep it."""
    warned = False
    for number, line in found:
        if line.startswith("["):
            raise InvalidInput(f"line {number} is an array, but each record is an object on one line: use jq -c '.[]'")
        record = records.from_json(line, f"line {number}")
        is_usual = record.timestamp is None or record.timestamp in USUAL_TIMESTAMPS
        if not is_usual and not warned and (advice := positions.as_other_time(str(record.timestamp))):
            warned = True
            taken = f"timestamp {record.timestamp} is sent as milliseconds since 1970, but looks like another unit"
            warn(f"line {number}: {taken}, and retention counts from it: {advice}")
        yield number, record


def _records(found: Iterator[tuple[int, bytes]], written: str | None) -> NumberedRecords:
    """Yield one record for each line. `written` is the key separator. With it, a blank line is no record."""
    if written is None:
        for number, line in found:
            yield number, records.NewRecord(None, line, [])
        return
    separators = [records.unescaped(written), written.encode()]  # the first record tells if the backslash is meant
    for number, line in found:
        if separator := next((one for one in separators if one in line), None):
            separators = [separator]
            key, _, value = line.partition(separator)
            yield number, records.NewRecord(key, value, [])
        elif line.strip():
            raise InvalidInput(f"line {number}: the key separator '{written}' is missing")
