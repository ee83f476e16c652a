"""What was sent and what the operator did to it. The ledger turns this and the effects into a history for the checkers."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

import attrs

from tautolog.client.dead_letter import DeadLetterRecord
from tautolog.client.redriving import REDRIVEN

NAME, ORDER_ID = "name", "order-id"
"""The headers with the unique name of a message, and with the id that its topic gives it."""
ONCE = {"inbox", "transactional"}


class PartitionLife(NamedTuple):
    """A partition. `life` counts how often its topic was deleted before."""

    topic: str
    life: int
    partition: int


@attrs.define
class Sent:
    """A message.

    Attributes:
        conduct: What its handler does.
        id: Its id, if the worker is told to look for one.
        offset: None if no broker has confirmed it.
        redriven: The offset of its first redriven copy.
        guilty: Its own handler has failed, so it may become a dead letter.
    """

    name: str
    log: PartitionLife
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    conduct: str
    id: bytes | None = None
    offset: int | None = None
    redriven: int | None = None
    guilty: bool = False


class Effect(NamedTuple):
    """The effect of one run. `resets` is the number of resets before its worker started."""

    name: str
    offset: int
    redriven: bool
    resets: int


class OwedEffects:
    """Says which effects are owed.

    A reset makes new records of the messages without an id, and so does a redrive. Deleted messages owe nothing.
    """

    def __init__(self, guarantee):
        self.guarantee = guarantee
        self.sent: dict[str, Sent] = {}
        self.lives = defaultdict(int)
        self.starts = defaultdict(int)
        """The offset of each log below which retention has deleted the messages."""
        self.resets: list[tuple[PartitionLife, int]] = []

    def exists(self, log, offset):
        """Whether Kafka still has this offset."""
        return offset is not None and log.life == self.lives[log.topic] and offset >= self.starts[log]

    def of(self, record):
        """The message that a record or a dead letter is a copy of."""
        return self.sent[dict(record.headers)[NAME].decode()]

    def history(self, effects: list[Effect], letters: list[DeadLetterRecord]):
        """The events for the checkers. The effects are in their order."""
        owed = [self._record(one) for one in self.sent.values() if self.exists(one.log, one.offset)]
        owed += [self._record(one, redriven=True) for one in self.sent.values() if self.exists(one.log, one.redriven)]
        owed = sorted(set(owed))
        operations = [("send", [["send", key, [offset, f"{key} {offset}"]]], {}) for key, offset in owed]
        operations.append(("assigned", sorted({key for key, _ in owed}), {}))
        dead = {self.of(letter.record).name for letter in letters}
        processed = set()
        for effect in effects:
            one = self.sent[effect.name]
            if self.guarantee in ONCE:
                operations.append(("effect", self._name_of(effect), {}))
            if one.offset is not None:
                record = self._record(one, effect.resets, redriven=effect.redriven)
                ordered = one.key is not None and one.name not in dead and self.exists(one.log, one.offset)
                operations.append(("process", list(record), {"order-key": f"key {one.key.hex()}"} if ordered else {}))
                processed.add(record)
        for letter in letters:
            one, redriven = self.of(letter.record), letter.header(REDRIVEN) is not None
            if one.offset is None or (one.id and one.redriven is not None and not redriven):
                continue
            record = self._record(one, redriven=redriven)
            runs_again = self.guarantee not in ONCE or one.id or redriven or self._round(one.log, one.offset)
            if not (runs_again and record in processed):
                operations.append(("dead-letter", list(record), {}))
        return [
            {"process": 0, "type": kind, "f": f, "value": value, "group": "shop", **fields}
            for f, value, fields in operations
            for kind in ("invoke", "ok")
        ]

    def _round(self, log, offset, resets=None):
        return sum(log == its and offset >= first for its, first in self.resets[:resets])

    def _record(self, one, resets=None, *, redriven=False):
        name = f"{one.log.topic}.{one.log.life}-{one.log.partition}"
        if one.id:
            return name, one.offset
        if redriven:
            return f"{name} redriven", one.offset
        rounds = self._round(one.log, one.offset, resets)
        return (f"{name} after reset {rounds}" if rounds else name), one.offset

    def _name_of(self, effect):
        """Two effects with the same name are one too many."""
        one = self.sent[effect.name]
        # With "transactional", the store knows which copy of a redriven message runs, and not whether it has run.
        once = one.id or (effect.redriven and self.guarantee == "inbox")
        rounds = 0 if once else self._round(one.log, effect.offset, effect.resets)
        return f"{one.name}{' redriven' * (effect.redriven and not one.id)} in round {rounds}"
