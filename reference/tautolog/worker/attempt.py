"""What one attempt of a handler has until it ends: a transaction that the worker can take back, and its journal."""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Container
from contextvars import ContextVar

from tautolog.worker.call_sites import CallSite, begins_iteration, call_site

REVOKED = "this transaction is revoked: the attempt of its handler has ended, or the worker has lost the partition"


class Journal:
    """What an attempt has asked for in case of a commit: its records, and functions to call afterwards.

    What an entry belongs to is fixed when it is added:

    | the entry is added | it belongs to |
    |---|---|
    | with `transaction=` | that transaction or savepoint, always |
    | after a commit, and before the handler's next statement or block | no transaction, because it may report what is committed; see `ambiguous` |
    | after a failed statement, and before the next one | not the transaction that has failed, because it reports the failure |
    | at any other time | the open transaction or savepoint |

    A rollback undoes the entries that belong to what it ends. It does not ask whether the transaction has written.
    A close counts as a rollback only if an exception causes it, or if it discards changes, because a handler that
    only reads has no reason to commit.

    The entries stay in memory until the commit, but only the database knows its savepoints. So before a statement that may set or end
    one, the store writes the number of entries into the transaction. A rollback restores an earlier number, and the entries above it are dropped.

    Attributes:
        entries: In the order of the calls. Any thread may append one. None replaces a dropped one, so an index never changes.
        stamped: The number of entries that the transaction has been told about.
        undone: The dropped entries, for the log.
        handling: By index, the exception in whose `except` block an entry was added.
        explicit: The indexes of the entries that have named their transaction.
        after_commit, after_failure: The indexes of the entries that no rollback undoes. The second also has those from before a block.
        ambiguous: The part of `after_commit` whose next transaction was rolled back. "Insert, commit, send" and "send,
            insert, commit" make the same calls in the middle of a loop, so `handling/ambiguous_records.py` decides.
        after_last_commit: The part of `after_commit` that no statement or block of the handler has followed.
        call_sites: For the indexes of `after_commit`, where the handler has added the entry.
        before_next_work: Those that `note_next_work` has not followed yet.
        ends_iteration: Those after which a loop went round before the handler's next work.
        entered: The messages for which the handler has entered Django's `atomic(message)`.
        has_cleanup: A write after that block may release what the handler has claimed before it (`handling/undone_cleanups.py`).
        finalizers: Blocking functions to call when the transaction has ended, with or without a commit.

    """

    def __init__(self) -> None:
        self.entries: list[object] = []
        self.stamped = 0
        self.undone: list[object] = []
        self.handling: dict[int, BaseException] = {}
        self.explicit: set[int] = set()
        self.after_failure: set[int] = set()
        self.after_commit: set[int] = set()
        self.ambiguous: set[int] = set()
        self.after_last_commit: set[int] = set()
        self.call_sites: dict[int, CallSite] = {}
        self.before_next_work: list[int] = []
        self.ends_iteration: set[int] = set()
        self.entered: set[object] = set()
        self.has_cleanup = False
        self.finalizers: list[Callable[[], None]] = []

    def finalize(self) -> None:
        """Call each of the `finalizers` once, even if two threads do this."""
        with contextlib.suppress(IndexError):
            while True:
                self.finalizers.pop()()

    def note_after_commit(self, index: int) -> None:
        """The handler has added this entry after a commit, and before any further work."""
        site = call_site()
        latest = self.call_sites.get(index - 1)
        self.call_sites[index] = latest if site == latest else site  # the entries of a loop share one list
        self.after_commit.add(index)
        self.after_last_commit.add(index)
        self.before_next_work.append(index)

    def note_next_work(self, *, began_earlier: bool = False) -> None:
        """The handler runs a statement, or changes a session. With `began_earlier`, its beginning is unknown."""
        indexes, self.before_next_work = self.before_next_work, []
        site = call_site() if indexes and not began_earlier else []
        self.ends_iteration.update(index for index in indexes if begins_iteration(self.call_sites[index], site))

    @property
    def unstamped(self) -> int:
        """The number of entries since the last `stamp`."""
        return len(self.entries) - self.stamped

    def stamp(self, found: int, written: int) -> None:
        """The transaction had the number `found`, and now has the number `written`.

        >>> journal = Journal()
        >>> journal.entries += "ab"
        >>> journal.stamp(0, 2)
        >>> journal.entries += "c"
        >>> journal.stamp(1, 3)  # a rollback has restored 1
        >>> journal.entries, journal.undone
        (['a', None, 'c'], ['b'])
        """
        self.undo(found, self.stamped)
        self.stamped = written

    def undo(self, start: int, stop: int | None = None, spared: Container[int] = ()) -> None:
        """Drop the entries from `start` up to `stop`."""
        for index in range(start, len(self.entries) if stop is None else stop):
            if self.entries[index] is None or index in spared or index in self.after_failure:
                continue
            if index in self.after_commit:
                self.ambiguous.add(index)
            else:
                self.undone.append(self.entries[index])
                self.entries[index] = None

    def added_after(self, error: BaseException) -> set[int]:
        """The indexes of the entries that were added while this exception was handled."""
        return {index for index, handled in list(self.handling.items()) if follows(handled, error)}


def follows(handled: BaseException | None, error: BaseException | None) -> bool:
    """Whether `handled` is `error`, or was raised because of it, as the exceptions of an ORM are."""
    chain: list[BaseException] = []
    while handled is not None and not any(handled is one for one in chain):
        chain.append(handled)
        handled = handled.__cause__ or handled.__context__
    return any(error is one for one in chain)


class Revocable(ABC):
    """A `Message.transaction` that the worker can take back from a handler, even from a thread that it cannot stop.

    The transaction of a store also has the `journal` of its attempt.
    """

    journal: Journal

    def note_entry(self, *, explicit: bool = False) -> None:  # noqa: B027  # for stores with savepoints
        """The handler has added an entry to the journal. `explicit` says that it has named this transaction."""

    async def settle_journal(self) -> None:  # noqa: B027  # for stores with savepoints
        """Drop the entries of the journal that a rollback has undone. Call this when the handler has returned."""

    def after_run(self, given: object) -> object:
        """What a message keeps in the place of the result of `for_message`, when its attempt has ended."""
        return given

    def for_message(self, index: int, *, awaited: bool = False) -> object:  # noqa: ARG002  # for subclasses
        """The transaction for this message of the attempt. `awaited` says that the handler's code is async."""
        return self

    @abstractmethod
    def seal(self) -> None:
        """Refuse all further writes, because the handler has returned."""

    def revoke(self) -> None:
        """Refuse all further writes, because nothing will be committed."""
        self.seal()


RUNNING: ContextVar[Revocable | None] = ContextVar("tautolog.worker.transaction", default=None)
"""The transaction of the attempt, in its handler and in the tasks that the handler starts."""
