"""`tautolog produce`: write each line of standard input to a topic as one record."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, option_or_config, pair
from tautolog.client import lines, positions, records, sending
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError, InvalidInput, Warn
from tautolog.protocol.records.codecs import Codec

ACKS: Final[dict[str, int]] = {"all": -1, "1": 1, "0": 0}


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
    """Write each line of standard input to TOPIC as one record."""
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
        outgoing = (record._replace(headers=[*record.headers, *shared]) for record in outgoing)
    if partition is not None:
        outgoing = (record._replace(partition=partition) for record in outgoing)
    is_idempotent = cluster.use("enable.idempotence", default=True)
    with sending.sender(
        cluster,
        acks=ACKS[acks],
        is_idempotent=is_idempotent,
        codec=codec,
        is_codec_required=True,
        on_created=_report_creation,
    ) as sender:
        try:
            try:
                for record in outgoing:
                    sender.send(topic, record)
            except ClientError:
                sender.finish()  # the failure of an earlier record comes first
                raise
            sender.finish()
        except ClientError as error:
            if not sender.acknowledged[topic]:
                raise
            sent = printing.count(sender.acknowledged[topic], "record")
            raise type(error)(f"{error.message}; written to {topic} before that: {sent}") from None
    printing.line(f"produced {printing.count(sender.acknowledged[topic], 'record')} to {topic}")


def _report_creation(topic: str, partitions: int) -> None:
    printing.line(f"created topic {topic} with {printing.count(partitions, 'partition')}", err=True)


def _json_records(found: Iterator[tuple[int, str]], warn: Warn) -> Iterator[records.NewRecord]:
    """Yield one record for each line. A doubtful timestamp gets a warning, because a copy of a topic must keep it."""
    warned = False
    for number, line in found:
        if line.startswith("["):
            raise InvalidInput(f"line {number} is an array, but each record is an object on one line: use jq -c '.[]'")
        record = records.from_json(line, f"line {number}")
        if not warned and record.timestamp is not None and (advice := positions.as_other_time(str(record.timestamp))):
            warned = True
            taken = f"timestamp {record.timestamp} is sent as milliseconds since 1970, but looks like another unit"
            warn(f"line {number}: {taken}, and retention counts from it: {advice}")
        yield record


def _records(found: Iterator[tuple[int, bytes]], written: str | None) -> Iterator[records.NewRecord]:
    """Yield one record for each line. `written` is the key separator. With it, a blank line is no record."""
    if written is None:
        yield from (records.NewRecord(None, line, []) for _, line in found)
        return
    separators = [records.unescaped(written), written.encode()]  # the first record tells if the backslash is meant
    for number, line in found:
        if separator := next((one for one in separators if one in line), None):
            separators = [separator]
            key, _, value = line.partition(separator)
            yield records.NewRecord(key, value, [])
        elif line.strip():
            raise InvalidInput(f"line {number}: the key separator '{written}' is missing")
