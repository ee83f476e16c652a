"""Sends checked dead letters back to their sources, and marks each one as redriven once Kafka has acknowledged it.

A letter may be superseded by a later record with its key (`superseding.py`). In a compacted topic, its old value would
replace the new one, so it is skipped by default. In any other topic, a key often has later records that do not concern
the letter, so it is sent, and the operator is told.

Compaction later removes the record that a redriven message replaces. So the message names that record, and the workers
of other groups skip it only as long as they can have read the record (`worker/reading/replaced.py`).
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Literal, NamedTuple

from tautolog.client import sending
from tautolog.client.errors import Failed
from tautolog.client.letters.marking import FLUSH_SECONDS, marker
from tautolog.client.letters.states import REDRIVEN
from tautolog.client.letters.superseding import LaterRecords, Original, may_be_compacted
from tautolog.client.link import Link
from tautolog.client.outcomes import Outcomes
from tautolog.client.redriving import REPLACES, Redrive
from tautolog.client.schedule_topics import is_topic_of_schedule
from tautolog.protocol.records.codecs import Codec

ROUND_BYTES: Final = 128 << 20
"""The memory for the letters that share one read of their sources."""
LETTER_BYTES: Final = 1000
"""The approximate memory of a letter, besides its content."""
FRESH_SECONDS: Final = 0.2
"""Before a letter that could be skipped is sent, its source is read again if the last read is older than this."""
MAX_LATE_SECONDS: Final = 0.1
"""A redrive with a rate makes up for this much delay, because a sleep often ends late."""

Choice = Literal["skip", "send"] | None
"""What happens to a superseded letter. With None, it depends on whether its source is compacted."""
Progress = Callable[[str, int], None]
"""Gets the source that is being read, and the number of offsets that are left. It may raise `Failed`."""


class Verdict(NamedTuple):
    """`superseded` says what supersedes the letter, and `unchecked` why that is unknown."""

    redrive: Redrive
    is_skipped: bool = False
    superseded: str | None = None
    unchecked: str | None = None


class _Source:
    """Decides about the letters of one round that go to one topic. With the choice "send", it reads nothing."""

    def __init__(self, link: Link, topic: str, originals: list[Original], choice: Choice, progress: Progress) -> None:
        self._may_be_compacted = may_be_compacted(link, topic) is not False
        self._sends_all = choice == "send"
        self._skips = choice == "skip" or self._may_be_compacted
        self._later = LaterRecords(link, topic, originals)
        self._progress = lambda left: progress(topic, left)
        self._failure: str | None = None
        self._passed: dict[str, Original] = {}
        self._read_at = -math.inf if self._sends_all else self._catch_up()

    def _catch_up(self) -> float:
        try:
            self._later.catch_up(self._progress)
        except Failed as error:
            self._failure = error.message
        return time.monotonic()

    def verdict(self, redrive: Redrive, original: Original) -> Verdict:
        if self._sends_all:
            return Verdict(self._naming_replaced(redrive, original))
        if self._skips and self._failure is None and time.monotonic() > self._read_at + FRESH_SECONDS:
            self._read_at = self._catch_up()
        if self._failure is not None:
            return Verdict(redrive, self._skips, unchecked=self._failure)
        if superseded := self._later.superseding(original):
            return Verdict(redrive, self._skips, superseded)
        if self._skips:
            self._passed[redrive.letter.place] = original
        return Verdict(self._naming_replaced(redrive, original))

    def _naming_replaced(self, redrive: Redrive, original: Original) -> Redrive:
        if not self._may_be_compacted or redrive.message.partition is None:
            return redrive
        headers = [*redrive.message.headers, (REPLACES, b"%d" % self._later.last_offset(original))]
        return redrive._replace(message=redrive.message._replace(headers=headers))

    def overtakings(self) -> Iterator[str]:
        """Name the records that arrived between the last read and a letter. No request of Kafka can exclude them."""
        if not self._passed:
            return
        self._catch_up()
        if self._failure is not None:
            yield f"it is unknown whether a message has overtaken a newer record: {self._failure}"
        for place, original in self._passed.items():
            if newer := self._later.overtaken(original):
                yield f"{place} has overtaken {newer}, a newer record with its key: send that record again"


class Round:
    """Some letters, and what their sources have under their keys."""

    def __init__(self, link: Link, redrives: Sequence[Redrive], choice: Choice, progress: Progress) -> None:
        self._letters = [(redrive, _original(redrive)) for redrive in redrives]
        by_source: dict[str, list[Original]] = {}
        for redrive, original in self._letters:
            if original is not None:
                by_source.setdefault(redrive.letter.source, []).append(original)
        self._sources = {name: _Source(link, name, its, choice, progress) for name, its in by_source.items()}

    def verdicts(self, before_each: Callable[[], None] = lambda: None) -> Iterator[Verdict]:
        """Decide about each letter at the last moment. `before_each` may wait."""
        for redrive, original in self._letters:
            before_each()
            if original is None:
                yield Verdict(redrive)
            else:
                yield self._sources[redrive.letter.source].verdict(redrive, original)

    def overtakings(self) -> list[str]:
        """Call this when Kafka has acknowledged the messages."""
        return [text for source in self._sources.values() for text in source.overtakings()]


def _original(redrive: Redrive) -> Original | None:
    """Nothing supersedes a message without a key, or a tick, which has its own period."""
    letter, message = redrive
    if message.key is None or is_topic_of_schedule(letter.group, letter.source):
        return None
    return Original(letter.partition, letter.offset, message.key, message.value)


def rounds(link: Link, redrives: Iterable[Redrive], choice: Choice, progress: Progress) -> Iterator[Round]:
    """Divide the letters into rounds that fit into the memory."""
    waiting: list[Redrive] = []
    size = 0
    for redrive in redrives:
        waiting.append(redrive)
        size += LETTER_BYTES + redrive.message.size
        if size >= ROUND_BYTES:
            yield Round(link, waiting, choice, progress)
            waiting = []
            size = 0
    if waiting:
        yield Round(link, waiting, choice, progress)


class Sent(NamedTuple):
    """The number of acknowledged messages for each source, and what has gone wrong."""

    counts: dict[str, int]
    failures: list[str]


class _Pace:
    """Allows `rate` messages in a second. No burst makes up for a stall, because the rate protects the handlers."""

    def __init__(self, rate: float | None, before_long_wait: Callable[[], None]) -> None:
        self._interval = 1 / rate if rate else 0.0
        self._before_long_wait = before_long_wait
        self._due = -math.inf

    def wait(self) -> None:
        if self._due > time.monotonic() + FLUSH_SECONDS:
            self._before_long_wait()
        if (seconds := self._due - time.monotonic()) > 0:
            time.sleep(seconds)

    def count_message(self) -> None:
        now = time.monotonic()
        if self._due < now - MAX_LATE_SECONDS:
            self._due = now
        self._due += self._interval


def send_back(
    link: Link, topic: str, letter_rounds: Iterable[Round], each: Callable[[Verdict], None], rate: float | None = None
) -> Sent:
    """Redrive the letters of a topic, at most `rate` in a second. `each` gets every verdict before its letter is sent.

    A letter whose state has changed since it was selected is left out.
    A failure ends only the messages for its source. Raises `Failed` if the states cannot be stored.
    """
    sources: dict[str, None] = {}
    overtakings: list[str] = []
    with (
        marker(link, topic, REDRIVEN) as marks,
        # A large message may fit into its topic only when it is compressed.
        sending.sender(link.cluster, codec=Codec.gzip, on_acknowledged=lambda letter, *_: marks.add(letter)) as sender,
    ):

        def mark_all() -> None:
            sender.flush()
            marks.flush()

        pace = _Pace(rate, mark_all)
        for letters in letter_rounds:
            for verdict in letters.verdicts(pace.wait):
                letter, message = verdict.redrive
                if marks.leaves_out(letter):
                    continue
                if not verdict.is_skipped:
                    marks.prepare()
                each(verdict)
                if verdict.is_skipped or letter.source in sender.failures:
                    continue
                sources[letter.source] = None
                pace.count_message()
                try:
                    sender.send(letter.source, message, token=letter)
                except Failed:
                    if letter.source not in sender.failures:  # the marks have failed
                        raise
            sender.flush()
            overtakings += letters.overtakings()
    outcomes = Outcomes(link.cluster, sources, lambda name: f"the remaining messages for {name}")
    for name in sources:
        if name in sender.failures:
            outcomes.fail([name], sender.failures[name])
        else:
            outcomes.succeed(name)
    failures = outcomes.failures + overtakings + marks.conflicts()
    return Sent({name: sender.acknowledged[name] for name in sources}, failures)
