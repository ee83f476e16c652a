"""Decides where a worker continues in a new partition, from the committed offset and the store.

A worker commits its offsets with metadata that begins with `MARK`. Offsets that an operator sets have no such metadata. So the worker
recognises an offset that was reset on purpose:

| committed offset in Kafka | the worker |
|---|---|
| from a worker | continues there, and skips messages that are finished in the store |
| from an operator | deletes the partition's state in the store, and processes all messages from this offset on again, except those with a known id |
| none (it expired, or the group was deleted) | continues after the messages that are finished in the store |
| from a worker, and the store is behind it | with `inbox`: continues at the offset of the store, because the store has lost effects |

A store without finished offsets may be new, and then Kafka is right. With `inbox`, the worker warns, because the store
may also have been emptied. To tell an older state from both, a worker with `inbox` that begins at offset 0 stores that
this message has no failed attempt yet. A store that knows this message as unfinished has its offset at 0.

If the offset and the store disagree, the worker logs one sentence.
"""

from __future__ import annotations

from typing import NamedTuple

from tautolog.worker.store.base import Known

MARK = "tautolog"
"""The metadata of every offset that a worker commits."""


class Start(NamedTuple):
    """The decision about a partition before its first message.

    Attributes:
        offset: the first offset to read, or None if neither Kafka nor the store has one. Then `auto.offset.reset` decides.
        forget: call `store.forget`, and then commit `offset` with `MARK`, so that the next start does not forget again.
        message: a sentence for the operator, or None.

    """

    offset: int | None
    forget: bool = False
    message: str | None = None


def start(
    name: str, committed: int | None, metadata: str | None, known: Known, *, inbox: bool = False, ids: bool = False
) -> Start:
    """Decide for the partition `name`, such as "orders-2". `ids` says whether its messages have ids from the user."""
    below = known.finished[0].stop if known.finished and known.finished[0].start == 0 else None
    if committed is None:
        if below is None:
            return Start(None)
        return Start(
            below,
            message=f"Kafka has no committed offset for {name}: continuing at {below}, after the finished messages in the store",
        )
    if metadata != MARK:
        if below is None:
            return Start(committed, forget=True)
        again = "messages from there on are processed again" + (", except those whose id is known" if ids else "")
        return Start(
            committed, forget=True, message=f"the offset of {name} was set to {committed} by an operator: {again}"
        )
    if below is None and 0 in known.attempts:
        below = 0
    if inbox and below is not None and below < committed:
        return Start(
            below,
            message=f"the store has lost the effects of {name} from {below} to {committed - 1}: they are processed again",
        )
    if inbox and below is None and committed:
        return Start(
            committed,
            message=f"the store has no progress of {name}, but the group has committed offset {committed} and "
            "continues there: if the store was emptied, the effects of earlier messages are lost; to make them again, "
            "stop the workers, remove the later effects, and run `tautolog group reset`",
        )
    return Start(committed)
