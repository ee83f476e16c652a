"""Gives dead letters a state, by appending marks to `DEAD.state`. `states.py` has their format.

A redrive with `--rate` can take hours, and another operator may discard or redrive some of its letters meanwhile. So a
marker keeps reading the marks. Kafka has no lock, and two operators may still take a letter within the same second.
The one who marks it last is told of the *conflict*, and a letter that was sent counts as redriven.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from tautolog.client import inheritance, managed, sending
from tautolog.client.admin import topics
from tautolog.client.dead_letter import STATE_SUFFIX, DeadLetterRecord
from tautolog.client.errors import Failed, RefusedConfig
from tautolog.client.letters.states import (
    DISCARDED,
    REDRIVEN,
    RETENTION,
    Place,
    StateReader,
    acl_advice,
    empty_mark,
    limit_of,
    marks,
    visible_configs,
)
from tautolog.client.link import Link
from tautolog.client.reading.partitions import of_topic
from tautolog.client.records import NewRecord
from tautolog.common.text import count
from tautolog.protocol.errors import ErrorCode

FLUSH_SECONDS: Final = 1.0
"""A command that is killed leaves the letters of this much time open, although it has sent them."""
FRESH_SECONDS: Final = 0.2
"""Before a letter is sent, the marks are read again if the last read is older than this."""
MAX_NAMED: Final = 10
KEPT: Final = {inheritance.CLEANUP: "delete", **inheritance.FOR_EVER}


def why_not_discarded(letter: DeadLetterRecord) -> str | None:
    """A discard takes no message back. Its mark would only hide that the letter was sent."""
    if letter.state == REDRIVEN:
        return f"{letter.place} is already redriven, and a discard cannot take its message back"
    return None


@contextmanager
def marker(link: Link, topic: str, state: str) -> Iterator[Marker]:
    """Open a marker for the letters of a topic. It writes its last marks at the end, also after an error or Ctrl-C."""
    with ExitStack() as stack:
        opened = Marker(link, stack.enter_context(sending.sender(link.cluster)), topic, state)
        stack.callback(opened.flush)
        yield opened
    opened.warn_of_left_out()


class Marker:
    """Use `marker` to open it. Its methods raise `Failed`.

    Attributes:
        marked: The number of letters that have got the state.

    """

    def __init__(self, link: Link, sender: sending.Sender, topic: str, state: str) -> None:
        self.marked = 0
        self._link = link
        self._sender = sender
        self._topic = topic
        self._state_topic = topic + STATE_SUFFIX
        self._state = state
        self._topic_id = of_topic(link, topic).topic_id.hex()
        self._is_prepared = False
        self._waiting: list[tuple[Place, str]] = []
        """The letters without their mark, and the states in which they were selected."""
        self._due = 0.0
        self._reader = StateReader(topic)
        self._read_at = -math.inf
        self._left_out: Counter[str] = Counter()
        self._conflicts: dict[str, list[Place]] = {}

    def prepare(self) -> None:
        """Create the topic of the marks, and prove that it accepts them. This comes before the first change."""
        if self._is_prepared:
            return
        try:
            if self._is_missing():
                self._create()
            self._check_retention()
            self._write([empty_mark(self._topic_id)])
        except Failed as error:
            advice = ""
            if "AUTHORIZATION_FAILED" in error.message or "permission" in error.message:
                advice = f"; {acl_advice(self._topic)}"
            cause = f"the states of the letters cannot be stored in {self._state_topic}"
            raise Failed(f"nothing was {self._state}, because {cause}: {error.message}{advice}") from None
        self._is_prepared = True
        self._due = time.monotonic() + FLUSH_SECONDS

    def leaves_out(self, letter: DeadLetterRecord) -> bool:
        """Whether another operator has changed the state of a letter since it was selected."""
        if time.monotonic() > self._read_at + FRESH_SECONDS:
            self._read_states()
        state = self._reader.states.of(Place.of(letter.record.partition, letter.record))
        if state == letter.state:
            return False
        self._left_out[state] += 1
        return True

    def warn_of_left_out(self) -> None:
        for state, number in self._left_out.items():
            letters = count(number, "dead letter")
            self._link.cluster.warn(f"left out {letters} whose state another operator has changed to {state}")

    def conflicts(self) -> list[str]:
        """Name the letters that another operator has taken at the same time. Call this after the last `flush`."""
        texts = []
        for outcome, places in self._conflicts.items():
            names = ", ".join(f"{self._topic}:{place.partition}:{place.offset}" for place in places[:MAX_NAMED])
            if len(places) > MAX_NAMED:
                names += f" and {len(places) - MAX_NAMED} more"
            if len(places) > 1:
                names = f"each of {names}"
            texts.append(f"{names} {outcome}, because two operators took it at the same time")
        return texts

    def add(self, letter: DeadLetterRecord) -> None:
        """Mark a letter soon."""
        self._waiting.append((Place.of(letter.record.partition, letter.record), letter.state))
        if time.monotonic() >= self._due:
            self.flush()

    def flush(self) -> None:
        """Write the marks that wait."""
        if not self._waiting:
            return
        try:
            self._read_states()
            places = [place for place, selected in self._waiting if self._may_mark(place, selected)]
            self._write(list(marks(self._topic_id, self._state, places)))
        except Failed as error:
            raise Failed(f"some {self._state} letters may still be listed as open: {error.message}") from None
        self.marked += len(places)
        self._waiting.clear()
        self._due = time.monotonic() + FLUSH_SECONDS

    def _read_states(self) -> None:
        self._reader.catch_up(self._link)
        self._read_at = time.monotonic()

    def _may_mark(self, place: Place, selected: str) -> bool:
        """Note a conflict if the letter no longer has the state in which it was `selected`."""
        theirs = self._reader.states.of(place)
        if theirs == selected:
            return True
        if {theirs, self._state} == {REDRIVEN, DISCARDED}:
            self._conflicts.setdefault("was sent although it was being discarded", []).append(place)
            return self._state == REDRIVEN
        if theirs == self._state == REDRIVEN:
            self._conflicts.setdefault("was sent twice", []).append(place)
        return True

    def _write(self, values: list[bytes]) -> None:
        for value in values:
            self._sender.send(self._state_topic, NewRecord(None, value, [], 0))
        self._sender.finish()

    def _is_missing(self) -> bool:
        (metadata,) = self._link.retrying(lambda: self._link.metadata([self._state_topic])).topics
        return metadata.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    def _create(self) -> None:
        """The marks are as safe as the letters, because a letter that loses its mark is redriven again."""
        replicas = len(of_topic(self._link, self._topic).partitions[0].replica_nodes)
        known = visible_configs(self._link, self._topic)
        values = {name: config.value for name, config in known.items() if config.value is not None}
        own = [name for name in values if known[name].source == "topic"]
        safety = inheritance.inherited([inheritance.Source(replicas, values or None, own)])
        attempts = _attempts(safety.assumed | safety.needed | KEPT, values.get(RETENTION))
        for attempt in attempts:
            try:
                topics.create_topic(self._link, self._state_topic, 1, safety.replicas, attempt)
            except Failed as error:
                if isinstance(error, RefusedConfig) and attempt is not attempts[-1]:
                    continue
                if self._is_missing():  # or else another operator was faster
                    raise
            return

    def _check_retention(self) -> None:
        """Someone else may have created the topic. A discarded letter must not outlive its mark."""
        of_marks = visible_configs(self._link, self._state_topic)
        of_letters = visible_configs(self._link, self._topic)
        needed = {}
        if RETENTION in of_letters and limit_of(of_marks, RETENTION) < limit_of(of_letters, RETENTION):
            needed[RETENTION] = of_letters[RETENTION].value
        if limit_of(of_marks, "retention.bytes") < math.inf:
            needed["retention.bytes"] = "-1"
        if needed:
            options = " ".join(f"--config {name}={value}" for name, value in needed.items())
            raise Failed(f"its retention would delete them; run: tautolog topic alter {self._state_topic} {options}")


def _attempts(wanted: dict[str, str], letters_ms: str | None) -> list[dict[str, str]]:
    """The configs to try for the marks. The cluster has allowed the retention of the letters, so none is shorter.

    >>> [configs[RETENTION] for configs in _attempts(KEPT, "2592000000")]
    ['-1', '7776000000', '2592000000']
    """
    attempts = list(managed.with_shorter_retentions(wanted))
    if letters_ms is None:
        return attempts
    if int(letters_ms) < 0:
        return [wanted]
    longer = [attempt for attempt in attempts if not 0 <= int(attempt[RETENTION]) <= int(letters_ms)]
    return [*longer, wanted | {RETENTION: letters_ms}]
