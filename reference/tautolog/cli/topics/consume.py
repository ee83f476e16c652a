"""`tautolog consume`: print the records of a topic on standard output."""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import lru_cache
from typing import Any, Final, NoReturn

import click

from tautolog.cli.errors import Usage
from tautolog.cli.interrupts import sigterm_as_ctrl_c
from tautolog.cli.remote import cluster_options, option_or_config
from tautolog.cli.schemas import decoder_for, registry_option
from tautolog.client import positions, records
from tautolog.client.admin.groups import committed_offsets
from tautolog.client.cluster import Cluster
from tautolog.client.errors import ClientError, Failed, InvalidInput, Warn
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.protocol import LATEST
from tautolog.client.reading.fetching import METADATA_SECONDS, Fetched, Gaps, HiddenRecords, TopicReader
from tautolog.client.reading.member import Member
from tautolog.client.reading.partitions import all_offsets
from tautolog.client.reading.tails import first_to_read
from tautolog.client.schemas.decoder import Decoder
from tautolog.client.schemas.registry import RegistryFailed, Undecodable
from tautolog.common.text import count, json_text

MOST_WARNINGS: Final = 10
"""The number of keys, and of values, whose failed decoding is named."""
RETRY_SECONDS: Final = 1.0
BUFFER_BYTES: Final = 64 << 10


@click.command()
@click.argument("topic")
@click.option(
    "--from",
    "begin",
    metavar="WHERE",
    default="earliest",
    show_default=True,
    help="First record: earliest, latest, an offset, -N for the last N of each partition, a time (ISO-8601 or ms), or "
    "an age such as 2h. A group resumes from its committed offset.",
)
@click.option("--follow", is_flag=True, help="At the end, wait for new records until Ctrl-C.")
@click.option("--group", metavar="G", help="Join this consumer group and commit the offsets of the printed records.")
@click.option(
    "-f",
    "--format",
    "text",
    metavar="FORMAT",
    help=r"Output format, as in kcat: %s %k %t %p %o %T %h %S %K %% \n \t.",
)
@click.option("--json", "as_json", is_flag=True, help="Print each record as a JSON object.")
@click.option("-c", "--max", "limit", type=click.IntRange(1), metavar="N", help="Stop after N records.")
@click.option(
    "--partition", "wanted", type=click.IntRange(0), multiple=True, help="Read only this partition. Repeatable."
)
@click.option(
    "--isolation",
    type=click.Choice(["read_uncommitted", "read_committed"]),
    default="read_committed",
    show_default=True,
    help="With read_committed, skip aborted records, and wait for open transactions.",
)
@registry_option
@cluster_options
def consume(
    topic: str,
    *,
    cluster: Cluster,
    begin: str,
    follow: bool,
    group: str | None,
    text: str | None,
    as_json: bool,
    limit: int | None,
    wanted: tuple[int, ...],
    isolation: str,
    schema_registry: str | None,
) -> None:
    """Print the committed records of TOPIC up to its current end, or indefinitely with --follow.

    An open transaction hides all later records of its partition. Without --follow, the command waits up to two minutes
    for the transactions that were open at its start, and then exits with code 1.

    With --schema-registry, keys and values that reference a schema are printed as JSON. A value that does not match its schema is
    printed undecoded, and the exit code is 64. If the registry is down, the command stops before the record with exit code 1, or waits
    with --follow.
    """
    if text is not None and as_json:
        raise Usage("-f and --json cannot be combined: give one of them")
    # The group and the start in a config file belong to an application. A commit in that group would take records away
    # from the application.
    group = option_or_config(cluster, "group", "group.id", from_file=False)
    begin = option_or_config(cluster, "begin", "auto.offset.reset", from_file=False)
    isolation = option_or_config(cluster, "isolation", "isolation.level")
    position = positions.parse(begin, "--from")
    formatted = None if as_json else records.printer(text if text is not None else "%s\\n")
    decoder = decoder_for(schema_registry, cluster)
    decoding = None if decoder is None else _Decoding(decoder, formatted, cluster.warn)
    write = _Writer(decoding or formatted or records.to_json, limit)
    committed = isolation == "read_committed"
    try:
        with sigterm_as_ctrl_c(), ExitStack() as stack:  # a member must leave its group
            link = stack.enter_context(connect(cluster, CHANGE_MS))
            partitions = positions.partitions_of(link, topic, wanted)
            starts, ends = positions.bounds(link, partitions)
            hidden = None
            if position.kind == "latest":  # the records of an open transaction are still to come
                begins = all_offsets(link, partitions, LATEST, committed=committed)
            else:
                try:
                    begins = first_to_read(link, position, starts, ends, committed=committed, waits=not follow)
                except HiddenRecords as error:  # the count of `-N` has waited in vain, so print what can be read
                    hidden = error
                    starts, ends = positions.bounds(link, partitions, committed=True)
                    begins = first_to_read(link, position, starts, ends, committed=True)
            if group is not None and wanted:
                begins.update(committed_offsets(link, group, partitions))
            last = None if follow else positions.by_index(ends)
            gaps = Gaps(cluster.warn)
            unreadable = gaps.report if group is None else _stop  # a commit would hide the batch from the group
            grows = follow and group is None and not wanted
            fetcher = TopicReader(link, topic, last, committed=committed, unreadable=unreadable, grows=grows)
            member = None
            if group is not None:
                consumer = cluster.consumer(group_id=group, metadata_max_age_ms=int(1000 * METADATA_SECONDS))
                member = Member(stack.enter_context(consumer), topic, cluster.warn)
            if member is None or wanted:
                fetcher.positions = positions.by_index(begins)
            else:
                member.join(positions.by_index(begins))
            _print(fetcher, member, write, cluster.warn, follow=follow)
        if hidden is not None:
            raise hidden
        gaps.fail_if_any()
        if decoding is not None:
            decoding.fail_if_any()
    except HiddenRecords as error:
        raise Failed(f"{error.message}, or add --isolation read_uncommitted") from None
    except KeyboardInterrupt:
        write.flush()
        if not follow:  # the output is incomplete
            raise
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # or Python prints an error when it exits


def _stop(error: ClientError) -> NoReturn:
    raise type(error)(f"{error.message}; to continue after it, use tautolog group reset")


class _Decoding:
    """A printer that decodes the key and the value first. Without `formatted`, it prints JSON. Raises `RegistryFailed`."""

    def __init__(self, decoder: Decoder, formatted: records.Printer | None, warn: Warn) -> None:
        self._parts = {"key": decoder.key, "value": decoder.value}
        self._formatted = formatted
        self._warn = warn
        self._undecodable = Counter[str]()

    def __call__(self, record: Fetched) -> bytes:
        fields: dict[str, str] = {}
        reasons: dict[str, str] = {}
        for part, decode in self._parts.items():
            if (data := getattr(record, part)) is None:
                continue
            try:
                if decoded := decode(record.topic, data, record.headers):
                    fields[part] = decoded.json
                    fields[f"{part}_schema"] = _schema_json(decoded.schema_id, decoded.format, decoded.name)
            except Undecodable as error:
                reasons[part] = error.message
                fields[f"{part}_error"] = json_text(error.message)
        for part, reason in reasons.items():
            self._undecodable[part] += 1
            if self._undecodable[part] <= MOST_WARNINGS:
                self._warn(
                    f"the {part} at {record.topic}:{record.partition}:{record.offset} could not be decoded: {reason}"
                )
        if self._formatted is None:
            return records.to_json(record, fields)
        texts: dict[str, Any] = {part: fields[part].encode() for part in self._parts if part in fields}
        return self._formatted(record._replace(**texts))

    def fail_if_any(self) -> None:
        """Raise `InvalidInput` if a value was not decoded. A key does not count, because a binary number may look like an id."""
        if number := self._undecodable["value"]:
            raise InvalidInput(f"{count(number, 'value')} could not be decoded")


@lru_cache(maxsize=1000)
def _schema_json(schema_id: int | str, schema_format: str, name: str | None) -> str:
    schema = {"id": schema_id, "format": schema_format}
    if name is not None:
        schema["name"] = name
    return json_text(schema)


class _Writer:
    """Prints records up to a limit. It flushes once for each poll."""

    def __init__(self, printer: Callable[[Any], bytes], limit: int | None) -> None:
        self._printer = printer
        self._left = limit
        self._out = sys.stdout.buffer
        self._unwritten = bytearray()
        """With PYTHONUNBUFFERED, which images often set, standard output would make a system call for each record."""

    @property
    def full(self) -> bool:
        """Tell whether the limit is reached."""
        return self._left == 0

    def write(self, record: Any) -> bool:
        """Print one record. Return whether more are wanted."""
        self._unwritten += self._printer(record)
        if len(self._unwritten) >= BUFFER_BYTES:
            self.flush()
        if self._left is None:
            return True
        self._left -= 1
        return self._left > 0

    def flush(self) -> None:
        """Flush standard output. Offsets are committed after that."""
        unwritten, self._unwritten = memoryview(self._unwritten), bytearray()
        while unwritten:  # an unbuffered stream may take only a part
            unwritten = unwritten[self._out.write(unwritten) :]
        self._out.flush()


def _print(fetcher: TopicReader, member: Member | None, out: _Writer, warn: Warn, *, follow: bool) -> None:
    """Print until the end or the limit. A member commits each position, because control records are not printed."""
    waits_for = None
    while not out.full:
        settled = member is None or member.settle(fetcher.positions)
        try:
            for record in fetcher.poll() if settled else ():
                if not out.write(record):
                    break
        except RegistryFailed as error:
            fetcher.positions[record.partition] = record.offset  # it is not printed, so it must not be committed
            _finish(fetcher, member, out)
            place = f"{record.topic}:{record.partition}:{record.offset}"
            if not (follow and error.temporary):
                raise Failed(f"{error.message}; stopped before the record {place}") from None
            if waits_for != error.message:
                warn(f"{error.message}; retrying until the record {place} can be decoded")
            waits_for = error.message
            time.sleep(RETRY_SECONDS)
            continue
        except ClientError:
            _finish(fetcher, member, out)
            raise
        waits_for = None
        _finish(fetcher, member, out)
        if settled and not follow and not fetcher.unfinished():
            return


def _finish(fetcher: TopicReader, member: Member | None, out: _Writer) -> None:
    out.flush()
    if member is not None:
        member.commit(fetcher.positions)
