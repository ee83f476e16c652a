"""Sends a sample to a program that runs without faults, and collects what the program writes for it."""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from io import BytesIO
from itertools import pairwise
from pathlib import Path
from typing import Any, Final, NamedTuple

import attrs

from tautolog.local.programs import elsewhere
from tautolog.testing.application.checks import decoder
from tautolog.testing.application.equality import inputs
from tautolog.testing.application.load import Load, produce
from tautolog.testing.application.places import lines_of, reader
from tautolog.testing.application.setup import diagnosis
from tautolog.testing.application.setup.service import Service
from tautolog.testing.application.setup.watching import Watch
from tautolog.testing.application.shell import REGISTRY, CommandFailed, Shell
from tautolog.testing.fixtures.record import Record
from tautolog_files import UnreadableError

RECORDS: Final = 24
"""Each default key gets four of them, which shows whether the results keep their order."""
REQUESTS: Final = 6
QUIET_S: Final = 3.0
READ_S: Final = 1.0
"""The time between two looks at the results, each of which may start a database client."""
MOST_BYTES: Final = 1 << 22
TOPIC, FILE, COMMAND = "results-topic", "results", "results-command"


@attrs.frozen(kw_only=True)
class Sample:
    """What only the user knows: the input, the reset, and the places of the results. `commands` are by the names of their places."""

    topics: Sequence[str] = ()
    value: str | None = None
    key: str | None = None
    headers: Mapping[str, str] = attrs.field(factory=dict)
    load: Sequence[Path] = ()
    load_command: str | None = None
    reset: str | None = None
    results_topics: Sequence[str] = ()
    files: Sequence[Path] = ()
    commands: Mapping[str, str] = attrs.field(factory=dict)
    timeout_s: float = 30
    start_timeout_s: float | None = None

    @property
    def has_input(self) -> bool:
        """Whether there is anything to send."""
        return self.value is not None or bool(self.load or self.load_command)

    def load_files(self) -> list[inputs.File]:
        """Read the files of the load."""
        return [inputs.File(path, self.topics[0] if len(self.topics) == 1 else None) for path in self.load]


class Output(NamedTuple):
    """A place, and what the sample has added to it. `option` names such a place. A file that is no log of lines has no `results`."""

    option: str
    name: str
    results: list[Any] | None
    is_chosen: bool = False


class Sampled(NamedTuple):
    """One run with the sample."""

    sent: list[Record]
    outputs: list[Output]
    servers: list[str]
    commit_s: float = 0.0
    """The longest time until a commit."""


class Sampling:
    """One run with the sample. Its records or requests have the numbers after `skipped`."""

    def __init__(self, service: Service, sample: Sample, watch: Watch, skipped: int) -> None:
        self._service, self._sample, self._watch, self._skipped = service, sample, watch, skipped
        self._shell: Shell = service.shell(watch.kafka)
        self._sizes: dict[str, int] = {}
        self._since = 0.0

    def run(self, start_timeout_s: float, *, is_reversed: bool) -> Sampled:
        """Send the sample, and wait for its effects. Partitions have no order between them, so a second run `is_reversed`."""
        watch, sample = self._watch, self._sample
        before = {name: self._read(name, read, may_fail=True) for name, (_, read) in self._chosen().items()}
        self._sizes, self._since = self._files(0), time.time()
        earlier = {topic: len(self._records(topic)) for topic in watch.written if topic not in sample.results_topics}
        sent: list[Record] = []
        if sample.load_command:
            self._request(sample.load_command, start_timeout_s)
        else:
            watch.stage = "with the sample"
            records = sorted(self._input(), key=lambda record: record.partition, reverse=is_reversed)
            sent = produce(watch.kafka.ask, records)
        commit_s = self._until_quiet(sent, before)
        advice = f"If it is only slow, raise --timeout. If its address is wrong: {diagnosis.ADDRESS}"
        watch.require_connection(" although it has accepted requests", advice)
        outputs = [
            Output(option, name, _added(before[name], self._read(name, read, may_fail=False)), is_chosen=True)
            for name, (option, read) in self._chosen().items()
        ]
        written = {topic: self._records(topic) for topic in watch.written if topic not in sample.results_topics}
        outputs += (
            Output(TOPIC, topic, found) for topic, found in written.items() if len(found) > earlier.get(topic, 0)
        )
        chosen = {path.resolve() for path in sample.files}
        paths = [Path(name) for name in sorted(self._files(self._since)) if Path(name).resolve() not in chosen]
        outputs += (Output(FILE, _relative(path), self._appended(path)) for path in paths)
        return Sampled(sent, outputs, watch.servers, commit_s)

    def _input(self) -> list[Record]:
        sample, ask = self._sample, self._watch.kafka.ask
        if files := sample.load_files():
            source = inputs.of_files(
                files, {topic: ask("partitions", topic) for file in files for topic in file.topics}
            )
            return [item.record for item in source.first(source.size or RECORDS) if item.record]
        value = sample.value or ""
        loads = [
            Load(ask, topic, ask("partitions", topic), value, sample.key, sample.headers) for topic in sample.topics
        ]
        return [load.record(self._skipped + number) for number in range(1, RECORDS + 1) for load in loads]

    def _request(self, line: str, start_timeout_s: float) -> None:
        watch, send = self._watch, inputs.sender(line, self._sample.timeout_s, self._shell)
        first = inputs.FIRST_REQUEST + self._skipped
        while why := send(first):
            if time.monotonic() > watch.began + start_timeout_s:
                raise watch.trouble(f"the program has accepted no request in {start_timeout_s:g} s: {why}")
            watch.look()
        watch.start_s, watch.stage = time.monotonic() - watch.began, "with the sample"
        for number in range(first + 1, first + REQUESTS):
            if why := send(number):
                raise watch.trouble(f"the program has accepted the first request, but not request {number}: {why}")
            watch.look()

    def _until_quiet(self, sent: Sequence[Record], before: Mapping[str, list[Any]]) -> float:
        """Wait until the program is done, and return its longest wait for a commit, for which it may have a timer."""
        watch, timeout_s = self._watch, self._sample.timeout_s
        ends = {record[:2]: record.offset + 1 for record in sent}
        began = moved_at = read_at = time.monotonic()
        known, progress = len(watch.events), None
        while time.monotonic() < began + 2 * timeout_s + QUIET_S:
            watch.look()
            steps = {(event.kind, event.text, event.partition, event.end) for event in watch.events[known:]}
            if progress != (progress := len(steps)):
                moved_at = time.monotonic()
            quiet_s = time.monotonic() - moved_at
            if quiet_s < QUIET_S or watch.missing or time.monotonic() < read_at + READ_S:
                continue
            if all(place.is_done and place.end >= ends.get(place[:2], 0) for place in watch.backlog if place.is_read):
                if quiet_s >= self._patience_s(len(sent) or REQUESTS, before):
                    break
                read_at = time.monotonic()
            elif quiet_s >= timeout_s + QUIET_S:
                break
        commits = [began, *(event.seconds for event in watch.events[known:] if event.kind == "committed")]
        return max((later - earlier for earlier, later in pairwise(commits)), default=0.0)

    def _patience_s(self, inputs_sent: int, before: Mapping[str, list[Any]]) -> float:
        """Return how long a program without a backlog may be quiet, because a timer may still flush a batch or poll an outbox."""
        watch, timeout_s = self._watch, self._sample.timeout_s
        counts = [
            len(_added(before[name], self._read(name, read, may_fail=True)))
            for name, (_, read) in self._chosen().items()
        ]
        if counts and not any(counts):
            return timeout_s
        has_all = min(counts) >= inputs_sent if counts else watch.written or watch.servers or self._files(self._since)
        has_used_kafka = watch.written or not self._sample.load_command
        is_joining = watch.contacts.groups and not watch.reads
        return 0 if has_all and has_used_kafka and not is_joining else timeout_s / 3

    def _chosen(self) -> dict[str, tuple[str, Callable[[], list[Any]]]]:
        sample = self._sample
        found: dict[str, tuple[str, Callable[[], list[Any]]]] = {}
        found |= {topic: (TOPIC, partial(self._records, topic)) for topic in sample.results_topics}
        found |= {str(path): (FILE, reader(path)) for path in sample.files}
        for name, line in sample.commands.items():
            found[name] = COMMAND, partial(self._shell.run, line, "--results-command", sample.timeout_s)
        return found

    def _read(self, name: str, read: Callable[[], list[Any]], *, may_fail: bool) -> list[Any]:
        """A program may create its table with the first result."""
        try:
            return read()
        except (CommandFailed, UnreadableError) as error:
            if may_fail:
                return []
            raise self._watch.trouble(f"the results in {name} cannot be read: {error}") from None

    def _records(self, topic: str) -> list[Record]:
        decoded = decoder(self._service.env.get(REGISTRY))
        return [decoded(topic, record) for record in self._watch.kafka.records(topic, "read_committed")]

    def _files(self, since: float) -> dict[str, int]:
        """Return the sizes of the program's files that have changed since a time."""
        service, watch, sizes = self._service, self._watch, {}
        words = [*(word for words in service.commands.values() for word in words), *service.env.values()]
        for name in elsewhere.files(watch.processes.members, Path.cwd(), words, since, watch.program.log.parent):
            with suppress(OSError):
                if not _is_own_output(status := Path(name).stat()):
                    sizes[name] = status.st_size
        return sizes

    def _appended(self, path: Path) -> list[bytes] | None:
        """Return the lines that a file has got, if it is text that only grows."""
        with suppress(OSError, ValueError, UnreadableError), path.open("rb") as file:
            size = self._sizes.get(str(path), 0)
            file.seek(max(0, size - 1))
            if (
                (not size or file.read(1) == b"\n")
                and (added := file.read(MOST_BYTES)).endswith(b"\n")
                and b"\0" not in added
            ):
                return lines_of(BytesIO(added))
        return None


def _is_own_output(status: os.stat_result) -> bool:
    """The user may have sent the output of the test into a file."""
    with suppress(OSError):
        return any(os.path.samestat(status, os.fstat(descriptor)) for descriptor in (1, 2))
    return False


def _relative(path: Path) -> str:
    return str(path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path)


def _added(before: Sequence[Any], after: Sequence[Any]) -> list[Any]:
    """Return the results that are new, in their order."""
    old, found = Counter(map(repr, before)), []
    for result in after:
        old[repr(result)] -= 1
        if old[repr(result)] < 0:
            found.append(result)
    return found
