"""What a store knows of the resets of a group, and which ids count for a record after them.

An operator resets a group to get its records again. But the store still has their ids, as hashes that do not say which
offset they came from. So each reset of a topic begins a *pass*, and an id is saved both plainly and with the newest
pass. For a record that a reset has taken back, only the ids from that pass on count. The model
`tautolog_spec.models.delivery.resets` proves the rule, `group/resets.py` records the passes, and `handling/ids.py`
applies them.

A group has finished offsets 0 to 9, and is reset to 4. Offset 6 is handled in the new pass, and the others are not:

>>> passes = Passes([Pass("a1", 0.0, {0: Reset(4, [range(10)], is_partial=True)})])
>>> [passes.history(0, offset).current for offset in (3, 6, 10)]
[0, 1, 0]

Passes have numbers from 1 on, and 0 stands for the time before the first reset. Outside the store they go by random
names, because a dead letter can outlive the store.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from tautolog.worker.store.ranges import contains


class Reset(NamedTuple):
    """The reset of one partition.

    Attributes:
        offset: The offset that the operator has set.
        finished: The offsets that were finished before, or that may have been.
        is_partial: Some effects stay, and the guarantee forbids doubling them. A record that has had no effect may be
            the copy of one whose effect stays.

    """

    offset: int
    finished: Sequence[range]
    is_partial: bool


class Pass(NamedTuple):
    """A reset of some partitions of a topic, by their numbers. `began` is in seconds since 1970."""

    name: str
    began: float
    resets: Mapping[int, Reset]

    def stored(self) -> str:
        """The pass as JSON."""
        resets = [
            [number, reset.offset, [[offsets.start, offsets.stop] for offsets in reset.finished], reset.is_partial]
            for number, reset in self.resets.items()
        ]
        return json.dumps({"name": self.name, "began": self.began, "resets": resets})

    @classmethod
    def from_stored(cls, text: str) -> Pass:
        """Read the result of `stored`."""
        fields = json.loads(text)
        resets = {
            number: Reset(offset, [range(*ends) for ends in finished], is_partial)
            for number, offset, finished, is_partial in fields["resets"]
        }
        return cls(fields["name"], fields["began"], resets)


class History(NamedTuple):
    """The last pass that has taken a record back, or 0. If that reset was partial, `previous` is the one before."""

    current: int = 0
    previous: int | None = None


class Passes:
    """The passes of one topic.

    Attributes:
        newest: The number of the newest pass.
        is_recent: Records from before that pass may still have new copies, which the worker must recognise.

    """

    def __init__(self, passes: Sequence[Pass] = (), *, is_recent: bool = False) -> None:
        self.newest = len(passes)
        self.is_recent = is_recent
        self._passes = passes
        self._numbers = {begun.name: number for number, begun in enumerate(passes, 1)}

    def name(self, number: int) -> str:
        """The name of a pass. That of pass 0 is empty."""
        return self._passes[number - 1].name if number else ""

    def number(self, name: str) -> int:
        """The number of a pass. One of another store or topic counts as 0, because all ids here are from later."""
        return self._numbers.get(name, 0)

    def history(self, partition: int, offset: int) -> History:
        """Which resets have taken back the record at this offset."""
        history = History()
        is_passed_over = False  # by a reset to a later offset: it counts as finished, but no handler has got it
        for number, begun in enumerate(self._passes, 1):
            if (reset := begun.resets.get(partition)) is None:
                continue
            was_finished = contains(reset.finished, offset)
            if offset < reset.offset:
                is_passed_over = is_passed_over or not was_finished
                continue
            if was_finished and not reset.is_partial:
                history = History(number)
            elif was_finished and not is_passed_over:
                history = History(number, history.current)
            is_passed_over = False
        return history

    def periods(self, partition: int, offset: int) -> list[int]:
        """The last pass that has undone all effects of this record, or 0, and each later one that has reached it.

        Unlike `history`, this needs no finished offsets, which do not say whether a delayed message has run.
        """
        periods = [0]
        for number, begun in enumerate(self._passes, 1):
            reset = begun.resets.get(partition)
            if reset is None or offset < reset.offset:
                continue
            if not reset.is_partial and contains(reset.finished, offset):
                periods.clear()
            periods.append(number)
        return periods


NO_PASSES = Passes()
