"""Writes what one idempotent producer and a partition did in a run as a trace of the model `idempotence`.

`IdempotenceTrace.observe` looks at a producer after each of its steps: which batches it has numbered, and which results it has. At the
end, the log of the partition shows in which order the leaders have appended the batches. The trace has a batch in the log as late as
possible: before its acknowledgement, or before that of a later batch in the log.

For example, a producer sends two batches, with the sequence numbers 0 and 5 in epoch 0. It gives up the first, and gets
an acknowledgement for the second. The log has both, so the first must have been appended before that acknowledgement:

>>> first, second = (0, 0), (0, 5)
>>> seen = [(1, "send", first), (2, "send", second), (3, "give_up", first), (4, "acknowledge", second)]
>>> for line in _events(seen, stored=[first, second], batches={first: 0, second: 1}, epochs=[0]):
...     print(line["action"], line["values"]["batch"])
send 0
send 1
give_up 0
append_first 0
append_next 1
acknowledge 1

If the log had a batch twice, or the two in the other order, the trace would say so, and the model would reject it.

A run has many producers and partitions. The trace has the pair with the most batches that were sent again or began an epoch. It has
all their batches, in parts of `MOST_BATCHES`. A part may begin with any batch, because the model has no sequence numbers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeAlias

import attrs

from tautolog.invariants.refinement.lines import in_parts
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.batches import Batch
from tautolog.sim.clients.producer import Producer

MOST_BATCHES: Final = 30
EARLIER: Final = 5
"""The number of batches that a part repeats. A producer has at most so many in flight, so one part has each two that could swap."""

Number: TypeAlias = tuple[int, int]
"""The producer epoch and the sequence of a batch."""
LogOrder: TypeAlias = Callable[[TopicPartition, int], Sequence[Number]]
"""Returns the batches of a producer id in the log of a partition."""
Event: TypeAlias = tuple[int, str, Number]
"""A time in nanoseconds, the name of an action, and the batch."""


@attrs.define
class Lane:
    """The batches that one producer id has sent to one partition."""

    events: list[Event] = attrs.field(factory=list)
    repeated: dict[Number, None] = attrs.field(factory=dict)
    """The batches that were sent more than once."""

    @property
    def sent(self) -> list[Number]:
        """All batches, in order."""
        return [number for _, action, number in self.events if action == "send"]

    @property
    def notable(self) -> list[int]:
        """The places in `sent` of the batches that were sent again or began an epoch."""
        sent = self.sent
        return [
            partition
            for partition, number in enumerate(sent)
            if number in self.repeated or (partition and number[0] != sent[partition - 1][0])
        ]


class IdempotenceTrace:
    """The trace of one run."""

    def __init__(self) -> None:
        self._lanes: dict[tuple[TopicPartition, int], Lane] = {}
        self._unsettled: dict[Producer, dict[Batch, tuple[Lane, Number]]] = {}
        """The batches without a result. When a producer crashes, they never get one."""

    def observe(self, client: Producer, time_ns: int) -> None:
        """Note what a step of this producer has changed."""
        if not client.idempotent:
            return
        unsettled = self._unsettled.setdefault(client, {})
        for batch, (seen, number) in list(unsettled.items()):
            if batch.attempts > 1:
                seen.repeated[number] = None
            if (
                batch.outcome or (batch.epoch, batch.sequence) != number
            ):  # a batch with a new number counts as another one
                seen.events.append((time_ns, "acknowledge" if batch.outcome == "ok" else "give_up", number))
                del unsettled[batch]
        for lane in client.lanes:
            for batch in sorted((*lane.in_flight, *lane.queue), key=lambda one: one.sequence):
                if batch.sequence >= 0 and not batch.outcome and batch not in unsettled:
                    partition = lane.topic, lane.partition
                    seen, number = (
                        self._lanes.setdefault((partition, batch.producer_id), Lane()),
                        (batch.epoch, batch.sequence),
                    )
                    unsettled[batch] = seen, number
                    seen.events.append((time_ns, "send", number))

    def document(self, log_order: LogOrder) -> list[dict[str, Any]]:
        """Return the lines of the trace, or none if no producer was idempotent."""
        if not self._lanes:
            return []
        (partition, producer_id), lane = max(
            self._lanes.items(), key=lambda one: (len(one[1].notable), len(one[1].events))
        )
        sent, log = lane.sent, log_order(partition, producer_id)
        bounds = {"Batch": min(len(sent), MOST_BATCHES), "Epoch": 1, "Offset": 1}
        parts = []
        for first in range(0, max(len(sent) - EARLIER, 1), MOST_BATCHES - EARLIER):
            batches = {number: order for order, number in enumerate(sent[first : first + MOST_BATCHES])}
            stored = [number for number in log if number in batches]
            epochs = sorted({epoch for epoch, _ in batches})
            bounds |= {"Epoch": max(bounds["Epoch"], len(epochs)), "Offset": max(bounds["Offset"], len(stored))}
            parts.append(_events([event for event in lane.events if event[2] in batches], stored, batches, epochs))
        return [{"model": "idempotence", "bounds": bounds}, *in_parts(parts)]


def _events(
    events: list[Event], stored: list[Number], batches: dict[Number, int], epochs: list[int]
) -> Iterator[dict[str, Any]]:
    """The events of the model. `stored` has the batches in the order of the log."""
    now = 0
    appended = 0

    def append(end: int) -> Iterator[dict[str, Any]]:
        nonlocal appended
        for offset in range(appended, end):
            epoch, batch = epochs.index(stored[offset][0]), batches[stored[offset]]
            values = {"batch": batch, "now": epoch, "offset": offset}
            if offset and stored[offset - 1][0] == stored[offset][0]:
                yield {"action": "append_next", "values": {**values, "previous": batches[stored[offset - 1]]}}
            else:
                yield {"action": "append_first", "values": values}
        appended = max(appended, end)

    for time_ns, action, number in events:
        values = {"batch": batches[number]}
        if action == "send":
            epoch = epochs.index(number[0])
            if epoch != now:
                yield {"action": "bump_epoch", "values": {"now": now, "later": epoch}, "time": time_ns}
                now = epoch
            values["now"] = epoch
        elif action == "acknowledge" and number in stored:
            yield from append(stored.index(number) + 1)
        yield {"action": action, "values": values, "time": time_ns}
    yield from append(len(stored))
