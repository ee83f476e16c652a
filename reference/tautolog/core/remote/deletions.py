"""Deletes objects that nobody refers to, as far as the store permits it.

A store can refuse one object, such as one under a legal hold, and then fails the whole request. So a failed request is split, until the
refused objects are alone. Nothing here must survive a restart, because the next list finds the objects again.

An object goes only if this program writes such keys, if the claim was renewed since the start, and if the cluster still holds it after
the list that showed the object.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from tautolog.core.remote.claim_view import ClaimView
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.tasks import Task
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.store_calls import MOST_KEYS

MOST_WAITING: Final = 10 * MOST_KEYS
"""A list stops collecting at this number of objects."""


class Deletions:
    """The objects of one folder that wait for their deletion. `count` is called with the number of deleted ones."""

    def __init__(self, store: ObjectStore, claim: ClaimView, count: Callable[[int], None]) -> None:
        self.waiting: set[str] = set()
        self.deleted = 0
        self._store = store
        self._claim = claim
        self._count = count
        self._requests: deque[list[str]] = deque()
        self._refused: deque[str] = deque()

    def add(self, keys: Iterable[str]) -> None:
        """Let objects wait. They come before those that the store has refused."""
        new = [key for key in keys if key not in self.waiting]
        self.waiting.update(new)
        self._requests.extendleft(new[at : at + MOST_KEYS] for at in reversed(range(0, len(new), MOST_KEYS)))

    def deleting(self, task: Task) -> Work:
        """Delete until only objects are left that the store has refused singly, and try those again until one fails."""
        while self._requests or self._refused:
            is_repeated = not self._requests
            keys = [self._refused.popleft()] if is_repeated else self._requests.popleft()
            yield from self._claim.confirming(task)
            if (yield from task.attempt(partial(self._store.delete, keys))) is None:
                self.waiting.difference_update(keys)
                self.deleted += len(keys)
                self._count(len(keys))
                continue
            if len(keys) > 1:
                self._requests += keys[: len(keys) // 2], keys[len(keys) // 2 :]
            else:
                self._refused += keys
            yield from task.backing_off()
            if is_repeated:
                return
