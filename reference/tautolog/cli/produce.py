"""`tautolog produce`: write each line of standard input to a topic as one record."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.remote import cluster_options, pairs
from tautolog.client import nulls, records
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError, InvalidInput
from tautolog.client.sending import FLUSH_SECONDS, Sender

ACKS: Final[dict[str, int]] = {"all": -1, "1": 1, "0": 0}


@click.command()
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
        except ClientError as error:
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
                raise InvalidInput(f"line {number}: the key separator {separator.decode()!r} is missing")
            yield records.Outgoing(key, value, [])
