"""The file of a backup: JSON Lines, compressed with gzip.

The first line describes the topic. Each following line is a record, as `consume --json` prints it. The last line has the number of
records, and it is written only if the backup is complete. With this line and the checksum of gzip, `verify` notices a file that
is cut or damaged. A file that was unpacked, or that `jq` has formatted, is read too. The functions keep one record in memory at a time.
"""

from __future__ import annotations

import gzip
import json
import re
from collections.abc import Iterable, Iterator
from itertools import islice
from json.decoder import scanstring  # type: ignore[attr-defined]  # the stubs lack it
from typing import IO, Any, Final, NamedTuple

import attrs
from attrs.validators import deep_mapping, ge, instance_of

from tautolog.client import records
from tautolog.client.errors import Failed, InvalidInput
from tautolog_files import MAX_LONG_LINE, UnreadableError, json_objects, lines, parse_json

FORMAT: Final = "tautolog-backup"
VERSION: Final = 2
"""Version 1 had no `inherited` configs."""
_CUT_OFF: Final = "copy the file again, or make a new backup"
_END: Final = re.compile(r'\s*\{\s*"records"\s*:\s*([0-9]{1,20})\s*\}\s*')
_USUAL: Final = re.compile(
    r'\{"topic": "[\w.-]+", "partition": (?P<partition>0|[1-9]\d{0,8}), "offset": (?:0|[1-9]\d*), '
    r'"timestamp": (?P<timestamp>[1-9]\d{0,17}), "key": (?:null|(?P<quote>"))',
    re.ASCII,
)
_VALUE: Final = ', "value": "'
_HEADERS: Final = ', "headers": {'
_HEADER: Final = re.compile(r'(?:(?<=\{)|(?<="), )"(?P<name>[\w.-]+)": "', re.ASCII)
_COMPRESSION: Final = 3
_CONFIGS: Final = deep_mapping(instance_of(str), instance_of(str), instance_of(dict))


@attrs.frozen
class Header:
    """The saved topic. `configs` are those that were set on the topic itself, and `inherited` those of its cluster."""

    topic: str = attrs.field(validator=instance_of(str))
    partitions: int = attrs.field(validator=[instance_of(int), ge(1)])
    replication_factor: int = attrs.field(validator=[instance_of(int), ge(1)])
    configs: dict[str, str] = attrs.field(validator=_CONFIGS)
    inherited: dict[str, str] = attrs.field(factory=dict, validator=_CONFIGS)


class Content(NamedTuple):
    """The summary of a complete backup. No record is larger than `largest_bytes`. The times are None without timestamps."""

    header: Header
    records: int
    largest_bytes: int
    oldest_ms: int | None
    newest_ms: int | None
    all_have_keys: bool


def write(file: IO[bytes], header: Header, consumed: Iterable[Any]) -> int:
    """Write a backup with these records, and return their number."""
    count = 0
    with gzip.GzipFile("", "wb", _COMPRESSION, file) as out:
        out.write(json.dumps({FORMAT: VERSION, **attrs.asdict(header)}).encode() + b"\n")
        for record in consumed:
            line = records.to_json(record)
            if len(line) > MAX_LONG_LINE:
                place = f"offset {record.offset} of partition {record.partition}"
                raise Failed(
                    f"the record at {place} exceeds the limit of {MAX_LONG_LINE >> 20} MiB for one line of a backup"
                )
            out.write(line)
            count += 1
        out.write(b'{"records": %d}\n' % count)
    return count


def verify(file: IO[bytes], name: str) -> Content:
    """Read the whole file. Raises `InvalidInput` if it is not a complete backup."""
    header = _header(next(_lines(file, name), (0, ""))[1], name)
    count, largest, keys = 0, 0, True
    oldest = newest = None
    for number, record in _records(file, name):
        count += 1
        if record.partition not in range(header.partitions):
            raise InvalidInput(
                f"{name} is damaged: line {number} needs a partition from 0 to {header.partitions - 1}; {_CUT_OFF}"
            )
        largest = max(largest, record.size)
        keys = keys and record.key is not None
        if record.timestamp is not None and record.timestamp >= 0:
            if oldest is None or record.timestamp < oldest:
                oldest = record.timestamp
            if newest is None or record.timestamp > newest:
                newest = record.timestamp
    return Content(header, count, largest, oldest, newest, keys)


def read(file: IO[bytes], name: str) -> Iterator[records.NewRecord]:
    """Yield the records. Damage may raise `InvalidInput` only after the last one, so call `verify` first."""
    return (record for _, record in _records(file, name))


def _records(file: IO[bytes], name: str) -> Iterator[tuple[int, records.NewRecord]]:
    rest = islice(_lines(file, name), 1, None)
    for count, (number, line) in enumerate(rest):
        if record := read_usual_line(line):
            yield number, record
        elif end := _END.fullmatch(line):
            if int(end[1]) != count or next(rest, None) is not None:
                raise InvalidInput(
                    f"{name} is damaged: its last line does not match the number of records, {count}; {_CUT_OFF}"
                )
            return
        else:
            yield number, records.from_json(line, f"{name} is damaged: line {number}")
    raise InvalidInput(f"{name} is incomplete: its end is missing; {_CUT_OFF}")


def read_usual_line(line: str) -> records.NewRecord | None:
    r"""Read a record of text exactly as `write` has written it, or return None.

    A restore reads each line twice, and this takes a third of the time of `records.from_json`.

    >>> read_usual_line('{"topic": "t", "partition": 2, "offset": 9, "timestamp": 5, "key": null, "value": "a\\nb", '
    ...                 '"headers": {"id": "7"}}')
    NewRecord(key=None, value=b'a\nb', headers=[('id', b'7')], partition=2, timestamp=5)
    """
    start = _USUAL.match(line)
    if start is None:
        return None
    try:
        key, at = None, start.end()
        if start["quote"]:
            text, at = scanstring(line, at)
            key = text.encode()
        if not line.startswith(_VALUE, at):
            return None
        value, at = scanstring(line, at + len(_VALUE))
        if not line.startswith(_HEADERS, at):
            return None
        at += len(_HEADERS)
        headers: list[tuple[str, bytes | None]] = []
        while header := _HEADER.match(line, at):
            text, at = scanstring(line, header.end())
            headers.append((header["name"], text.encode()))
        if line[at:] != "}}":
            return None
        return records.NewRecord(key, value.encode(), headers, int(start["partition"]), int(start["timestamp"]))
    except ValueError:  # a wrong escape, or half of a surrogate pair
        return None


def _lines(file: IO[bytes], name: str) -> Iterator[tuple[int, str]]:
    file.seek(0)
    try:
        yield from json_objects(lines(file, limit=MAX_LONG_LINE, unpacked=None), name, MAX_LONG_LINE)
    except UnreadableError as error:
        if isinstance(error.__cause__, EOFError):
            raise InvalidInput(f"{name} is incomplete: its end is missing; {_CUT_OFF}") from None
        raise InvalidInput(
            f"{name} is damaged or is not a backup: {UnreadableError('', error.cause, error.line)}"
        ) from None


def _header(line: str, name: str) -> Header:
    try:
        fields = dict(parse_json(line))
        if fields.pop(FORMAT) > VERSION:
            raise InvalidInput(f"{name} was written by a newer Tautolog: install that version to read it")
        return Header(**fields)
    except (ValueError, TypeError, KeyError):
        raise InvalidInput(f"{name} is damaged or is not a backup: its first line describes no topic") from None
