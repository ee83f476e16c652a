"""Decides where a worker continues in a new partition, from the committed offset and the store.

A worker commits its offsets with metadata that begins with `MARK`. Offsets that an operator sets have no such metadata. So the worker
recognises an offset that was reset on purpose:

| committed offset in Kafka | the worker |
|---|---|
| from a worker | continues there, and skips messages that are finished in the store |
| from an operator | deletes the partition's state in the store, and processes all messages from this offset on again, except those with a known `id=` |
| none (it expired, or the group was deleted) | continues after the messages that are finished in the store |
| from a worker, and the store is behind it | with `inbox`: continues at the offset of the store, because the store has lost effects |

A store without progress may be new, and then Kafka is right. But if a worker with `inbox` has made the commit, the
store has been emptied, and the worker stops (`emptied_store`). It does not repeat the messages by itself, because the
cause may be a wrong URL, and their records may be gone. To tell an older state from an empty one, a worker with `inbox`
that begins at offset 0 stores that this message has no failed attempt yet. A store that knows this message as
unfinished has its offset at 0.

If the offset and the store disagree, the worker logs one sentence.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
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
        why = "the effects of earlier messages are not in this store"
        return Start(committed, message=f"the store has no progress of {name}: continuing at {committed}; {why}")
    return Start(committed)


def emptied_store(group: str, committed: Mapping[tuple[str, int], int], *, inbox: bool) -> str:
    """Say why a worker stops whose store knows nothing of these partitions and their offsets, and how to go on.

    >>> emptied_store("shop", {("a", 0): 4, ("a", 1): 5, ("b", 0): 6}, inbox=True).split("`")[1]
    'tautolog group reset shop --topic a --topic b --to earliest'
    """
    names = ", ".join(f"{topic}-{number}" for topic, number in committed)
    (topic, number), offset = next(iter(committed.items()))
    reset = f"tautolog group reset {shlex.quote(group)}"
    topics = " ".join(dict.fromkeys(f"--topic {name}" for name, _ in committed))
    accept = f"reset each partition to its committed offset, as in `{reset} --topic {topic}:{number} --to {offset}`"
    if inbox:
        return (
            f"the store has been emptied or replaced: it has no progress of {names}, so it lacks the effects of "
            "messages that the group has committed. Check store=, or restore a backup of the store. Otherwise stop all "
            f"workers, and either rebuild: remove the effects that are left, and run `{reset} {topics} --to earliest`; "
            f"or accept the loss: {accept}"
        )
    return (
        f"the default store, a file in the working directory, has no progress of {names}, so id= would not recognise "
        "the messages that the group has processed. Give all workers one store= that outlasts them. "
        f"To go on without the earlier ids, name any store=, or stop all workers and {accept}"
    )
