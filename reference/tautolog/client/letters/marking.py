"""Gives dead letters a state, by appending marks to `DEAD.state`. `states.py` has their format."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Final

from tautolog.client import inheritance, sending
from tautolog.client.admin import configs, topics
from tautolog.client.dead_letter import DeadLetterRecord
from tautolog.client.errors import Failed
from tautolog.client.letters.states import SUFFIX, Place, acl_advice, empty_mark, marks
from tautolog.client.link import Link
from tautolog.client.reading.partitions import of_topic
from tautolog.client.records import NewRecord
from tautolog.protocol.errors import ErrorCode

FLUSH_SECONDS: Final = 1.0
"""A command that is killed leaves the letters of this much time open, although it has sent them."""
KEPT: Final = {inheritance.CLEANUP: "delete", **inheritance.FOR_EVER}


@contextmanager
def marker(link: Link, topic: str, state: str) -> Iterator[Marker]:
    """Open a marker for the letters of a topic. It writes its last marks at the end, also after an error or Ctrl-C."""
    with ExitStack() as stack:
        opened = Marker(link, stack.enter_context(sending.sender(link.cluster)), topic, state)
        stack.callback(opened.flush)
        yield opened


class Marker:
    """Use `marker` to open it. Its methods raise `Failed`."""

    def __init__(self, link: Link, sender: sending.Sender, topic: str, state: str) -> None:
        self._link = link
        self._sender = sender
        self._topic = topic
        self._state_topic = topic + SUFFIX
        self._state = state
        self._topic_id = of_topic(link, topic).topic_id.hex()
        self._is_prepared = False
        self._places: list[Place] = []
        self._due = 0.0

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

    def add(self, letter: DeadLetterRecord) -> None:
        """Mark a letter soon."""
        record = letter.record
        self._places.append(Place(record.partition, record.offset, record.timestamp))
        if time.monotonic() >= self._due:
            self.flush()

    def flush(self) -> None:
        """Write the marks that wait."""
        if not self._places:
            return
        try:
            self._write(list(marks(self._topic_id, self._state, self._places)))
        except Failed as error:
            raise Failed(f"some {self._state} letters may still be listed as open: {error.message}") from None
        self._places.clear()
        self._due = time.monotonic() + FLUSH_SECONDS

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
        known = self._configs(self._topic)
        values = {name: config.value for name, config in known.items() if config.value is not None}
        own = [name for name in values if known[name].source == "topic"]
        safety = inheritance.inherited([inheritance.Source(replicas, values or None, own)])
        try:
            topics.create_topic(
                self._link, self._state_topic, 1, safety.replicas, safety.assumed | safety.needed | KEPT
            )
        except Failed:
            if self._is_missing():  # or else another operator was faster
                raise

    def _check_retention(self) -> None:
        """Someone else may have created the topic. A discarded letter must not outlive its mark."""
        of_marks = self._configs(self._state_topic)
        kept_ms = _limit(of_marks, "retention.ms")
        outlives_letters = kept_ms == math.inf or kept_ms > _limit(self._configs(self._topic), "retention.ms")
        if not outlives_letters or _limit(of_marks, "retention.bytes") < math.inf:
            options = " ".join(f"--config {name}={value}" for name, value in KEPT.items())
            raise Failed(f"its retention would delete them; run: tautolog topic alter {self._state_topic} {options}")

    def _configs(self, topic: str) -> dict[str, configs.Config]:
        """The configs of a topic, or none if the user may not see them."""
        try:
            return configs.of_topics(self._link, [topic]).get(topic, {})
        except Failed:
            return {}


def _limit(known: Mapping[str, configs.Config], name: str) -> float:
    value = int(known[name].value or -1) if name in known else -1
    return math.inf if value < 0 else value
