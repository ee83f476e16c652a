"""Keeps a job from being lost when a failed attempt takes its clean-up with it.

A Django handler claims a job on Django's own connection, which commits at once. It releases the claim after its `atomic(message)` block,
which is undone with the attempt. The retry finds the job taken and returns, so the message would be finished without its effect. It
becomes a dead letter instead.

The retry may run in another worker, so the store keeps the fact, as an id. Workers of earlier releases could not read a longer `Note`.
"""

from __future__ import annotations

from collections.abc import Sequence
from weakref import WeakSet

from tautolog.worker.errors import Reject
from tautolog.worker.group.assigned import Assigned
from tautolog.worker.handling.calls import AttemptFailed
from tautolog.worker.handling.django_connections import is_set_up
from tautolog.worker.message import Message
from tautolog.worker.store import Progress
from tautolog.worker.store.outbox import Journal
from tautolog.worker.store.retrying import RetryingStore

WOULD_BE_LOST = (
    "the job would be lost: the clean-up of an earlier attempt after atomic(message) was undone with it, and this retry has returned "
    'without entering the block; release its claim, and move the claim into the block or choose after="autocommit"'
)


class UndoneCleanups:
    """Knows the messages whose clean-up was undone."""

    def __init__(self, store: RetryingStore) -> None:
        self._store = store
        self._messages: WeakSet[Message] = WeakSet()  # a repeat after a deadlock is still attempt 1

    async def note(self, partition: Assigned, messages: Sequence[Message], journal: Journal) -> None:
        """The attempt with this journal was not committed."""
        if not journal.has_cleanup:
            return
        affected = [message for message in messages if message in journal.entered] or messages
        self._messages.update(messages)
        attempts = {message.offset: message.attempt for message in affected}
        progress = Progress(ids=list(map(_id_of, affected)), attempts={partition.log: attempts})
        await self._store.save(progress, partition.held)

    def may_concern(self, messages: Sequence[Message]) -> bool:
        """Whether an attempt needs `among`."""
        return is_set_up() and (messages[0].attempt > 1 or messages[0] in self._messages)

    async def among(self, messages: Sequence[Message]) -> list[Message]:
        """Those whose clean-up was undone. Ask before the attempt's transaction, which may occupy the store's last connection."""
        found = await self._store.seen(list(map(_id_of, messages)))
        return [message for message in messages if _id_of(message) in found]


def require_blocks(messages: Sequence[Message], journal: Journal) -> None:
    """Raise `AttemptFailed` if the handler has returned without the block of one of these messages."""
    if not journal.entered.issuperset(messages):
        journal.has_cleanup = True  # the other messages of a batch get no chance to release their claims
        raise AttemptFailed(Reject(WOULD_BE_LOST))


def _id_of(message: Message) -> str:
    return f"undone clean-up {message.place}"
