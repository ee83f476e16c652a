"""The input that each run gets again: numbered records, those of files, or the requests of a command."""

from __future__ import annotations

import heapq
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from io import BytesIO
from itertools import count, islice
from typing import Final

from tautolog.client import backup_file
from tautolog.client.errors import InvalidInput
from tautolog.client.records import NewRecord, from_json
from tautolog.testing.application import placeholders
from tautolog.testing.application.check import MISTAKES
from tautolog.testing.application.equality.items import Item, Source
from tautolog.testing.application.load import Load, partition_of
from tautolog.testing.application.shell import Shell
from tautolog.testing.fixtures.record import Record, as_record
from tautolog_files import MAX_LONG_LINE, expand, json_objects, lines, parse_json

FIRST_REQUEST: Final = 1001
"""A result that has such a number is unlikely to have it by chance."""
MOST_RECORDS: Final = 20_000
"""Each run processes all records of a file again."""


def _numbered(records: Iterable[Record]) -> Iterator[Item]:
    return (Item(*pair) for pair in enumerate(records, 1))


def generated(loads: Mapping[str, Load]) -> Source:
    """Return record 1 of each topic, then record 2, and so on."""
    return Source(_numbered(load.record(number) for number in count(1) for load in loads.values()), list(loads))


def requests() -> Source:
    """Return the numbers for a command."""
    return Source(map(Item, count(FIRST_REQUEST)), [])


def sender(command: str | Callable[[int], object], timeout_s: float, shell: Shell) -> Callable[[int], str]:
    """Return the function that sends a request, and returns why the service has not accepted it, or else nothing."""
    __tracebackhide__ = True
    if isinstance(command, str) and placeholders.in_text(command, 1) == placeholders.in_text(command, 2):
        raise ValueError("the load command needs {n} or {uuid}, which stand for the number of a request")

    def send(number: int) -> str:
        try:
            if isinstance(command, str):
                said: object = shell.run(placeholders.in_text(command, number), "the load command", timeout_s)
            else:
                said = command(number)
        except MISTAKES:
            raise
        except Exception as error:  # noqa: BLE001  # each library has its own errors for a service that is down
            return str(error) or type(error).__name__
        return "" if said else "the load command has printed or returned nothing"

    return send


class File:
    """A backup, or JSON Lines as for `produce --json`. `topic` is that of the records that name none.

    A file with `{n}`, or with other `placeholders` in each line, is repeated, for the numbers 1, 2, and so on.
    """

    def __init__(self, path: str | os.PathLike[str], topic: str | None) -> None:
        self.partitions: dict[str, int] = {}
        """The number of partitions of the topic, if the file is a backup."""
        self._name, self._topic = str(path), topic
        self._lines: list[tuple[int, str]] = []
        self._records: list[tuple[str, NewRecord]] = []
        try:
            found = json_objects(lines(expand(path), limit=MAX_LONG_LINE), self._name)
            self._lines = list(islice(found, MOST_RECORDS + 3))  # a backup has two lines of its own
            is_backup = bool(self._lines) and f'"{backup_file.FORMAT}"' in self._lines[0][1][:100]
            if not 0 < len(self._lines) - 2 * is_backup <= MOST_RECORDS:
                raise ValueError(
                    f"{self._name}: expected 1 to {MOST_RECORDS} records, because each run needs all of them"
                )
            self.repeats = not is_backup and _is_template([line for _, line in self._lines])
            self._records = self._of_backup() if is_backup else self._parsed(1)
        except InvalidInput as error:
            raise ValueError(str(error)) from None
        self.topics = list(dict.fromkeys(topic for topic, _ in self._records))

    def _of_backup(self) -> list[tuple[str, NewRecord]]:
        file = BytesIO("\n".join(line for _, line in self._lines).encode())
        header = backup_file.verify(file, self._name).header
        self.partitions[header.topic] = header.partitions
        return [(header.topic, record) for record in backup_file.read(file, self._name)]

    def _parsed(self, number: int) -> list[tuple[str, NewRecord]]:
        found = []
        for place, template in self._lines:
            line, where = (
                placeholders.in_text(template, number) if self.repeats else template,
                f"{self._name}, line {place}",
            )
            record = from_json(line, where)
            if self.repeats and placeholders.has_any(line):
                filled = partial(placeholders.in_bytes, number=number)
                headers = [(name, filled(data)) for name, data in record.headers]
                record = record._replace(key=filled(record.key), value=filled(record.value), headers=headers)
            topic = parse_json(line, self._name, place).get("topic", self._topic)
            if not isinstance(topic, str):
                raise ValueError(f'{where} has no "topic": add it, or give one topic for the test')  # noqa: TRY004  # it is input
            found.append((topic, record))
        return found

    def records(self, number: int) -> list[tuple[str, NewRecord]]:
        """Return the records of a round, each with its topic. A file without placeholders has only round 1."""
        return self._records if number == 1 else self._parsed(number) if self.repeats else []


def _is_template(templates: Sequence[str]) -> bool:
    """Records from production may have a text such as `/users/{uuid}`, and such a file must be sent whole and as it is."""
    return any("{n}" in line for line in templates) or all(map(placeholders.has_any, templates))


def of_files(files: Sequence[File], partitions: Mapping[str, int]) -> Source:
    """Return the records of files. Their times decide between the files, so that a join gets them as it once did."""
    repeats, now_ms = any(file.repeats for file in files), time.time_ns() // 10**6

    def records() -> Iterator[Record]:
        positions = count()
        for number in count(1) if repeats else [1]:
            rounds = [file.records(number) for file in files]
            for topic, new in heapq.merge(*rounds, key=lambda pair: pair[1].timestamp or 0):
                position, most = next(positions), partitions[topic]
                partition = position % most if new.key is None else partition_of(new.key, most)
                if new.partition is not None and new.partition >= most:
                    raise ValueError(
                        f"the load has a record for partition {new.partition}, but {topic} has only {most}"
                    )
                timestamp = now_ms + position if new.timestamp is None else new.timestamp
                partition = partition if new.partition is None else new.partition
                yield as_record(topic, partition, -1, -1, timestamp, 0, new.key, new.value, list(new.headers))

    topics = dict.fromkeys(topic for file in files for topic in file.topics)
    return Source(_numbered(records()), list(topics), None if repeats else sum(len(file.records(1)) for file in files))
