"""Locks and `queue.SimpleQueue` block a simulated thread. `Condition`, `Event`, `Semaphore` and `queue.Queue` are built on locks.

The end of a process releases its locks, because another process may use the same object: a lock of `logging`, or a queue of the test.
"""

from __future__ import annotations

import _thread
import queue
import threading
from collections.abc import Callable
from typing import Any, Final

from tautolog.testing.simulation.runtime.stdlib.patching import put, replaces
from tautolog.testing.simulation.runtime.threads import SimThread, Threads, Waiters, running, switch_point, wait_until

_owners: Final[dict[Any, SimThread | None]] = {}
"""The thread that has acquired each lock that is held."""
_counts: Final[dict[Any, int]] = {}
"""For each `RLock` that is held, how often its owner has acquired it."""
_waiters: Final[dict[Any, Waiters]] = {}


def install() -> None:
    """Replace the methods of the compiled classes."""
    _install_lock(_thread.LockType)
    _install_reentrant_lock(type(threading.RLock()))
    _install_condition()
    _install_simple_queue()
    is_set = threading.Event.is_set

    @replaces(threading.Event, "is_set")
    def test_event(self: threading.Event) -> bool:
        switch_point()  # a loop may do nothing else
        return is_set(self)


def _wait(subject: Any, condition: Callable[[], object], seconds: float | None) -> bool:
    waiters = _waiters.setdefault(subject, Waiters())
    try:
        return wait_until(condition, [waiters], seconds)
    finally:
        if not waiters.threads:
            _waiters.pop(subject, None)


def _changed(subject: Any) -> None:
    if subject in _waiters:
        _waiters[subject].wake()


def _seconds(blocking: object, timeout: float) -> float | None:
    if timeout == -1:
        return None if blocking else 0
    if not blocking or timeout < 0:
        raise ValueError(
            "timeout value must be positive" if blocking else "can't specify a timeout for a non-blocking call"
        )
    return timeout


def release_at_end(threads: Threads) -> None:
    """Release the locks of this process when it ends."""

    def release() -> None:
        for lock in [lock for lock, owner in _owners.items() if owner is not None and owner.threads is threads]:
            if lock in _counts:
                _free(lock)
            elif lock.locked():
                lock.release()

    threads.on_end.append(release)


def _install_lock(kind: Any) -> None:
    """The compiled lock keeps its state, and is never asked to wait."""
    try_acquire, real_release = kind.acquire, kind.release

    @replaces(kind, "acquire", "acquire_lock", "__enter__")
    def acquire(self: Any, blocking: bool = True, timeout: float = -1) -> bool:  # noqa: FBT001, FBT002  # Python's signature
        switch_point()
        if try_acquire(self, False) or _wait(self, lambda: try_acquire(self, False), _seconds(blocking, timeout)):  # noqa: FBT003  # same
            _owners[self] = running.thread
            return True
        return False

    @replaces(kind, "release", "release_lock", "__exit__")
    def release(self: Any, *_: object) -> None:
        real_release(self)
        _owners.pop(self, None)
        _changed(self)


def _free(lock: Any) -> int:
    del _owners[lock]
    _changed(lock)
    return _counts.pop(lock)


def _install_reentrant_lock(kind: Any) -> None:
    """The compiled lock is not used, because all simulated threads are one thread for it."""

    @replaces(kind)
    def _is_owned(self: Any) -> bool:
        # The simulator cannot wait, so it shares the lock. It takes only the locks of `logging`.
        return self in _counts and running.thread in (_owners[self], None)

    @replaces(kind, "acquire", "__enter__")
    def acquire(self: Any, blocking: bool = True, timeout: float = -1) -> bool:  # noqa: FBT001, FBT002  # Python's signature
        if _is_owned(self):
            _counts[self] += 1
            return True
        switch_point()
        if self in _counts and not _wait(self, lambda: self not in _counts, _seconds(blocking, timeout)):
            return False
        _owners[self], _counts[self] = running.thread, 1
        return True

    @replaces(kind, "release", "__exit__")
    def release(self: Any, *_: object) -> None:
        if not _is_owned(self):
            raise RuntimeError("cannot release un-acquired lock")
        _counts[self] -= 1
        if not _counts[self]:
            _free(self)

    @replaces(kind)
    def _acquire_restore(self: Any, count: int) -> None:
        acquire(self)
        _counts[self] = count

    put(kind, "_release_save", _free)
    put(kind, "_recursion_count", lambda self: _counts[self] if _is_owned(self) else 0)
    if hasattr(kind, "locked"):
        put(kind, "locked", lambda self: self in _counts)


def _install_condition() -> None:
    """Let each `Condition` look up the methods of its lock at each call.

    A `Condition` normally keeps these methods, so one that is older than the run would have the compiled methods.
    """

    def of_lock(name: str) -> property:
        own = getattr(threading.Condition, name, None)
        return property(lambda self: getattr(self._lock, name, None) or own.__get__(self), lambda _self, _value: None)  # type: ignore[union-attr]  # a lock has the others

    for name in ("acquire", "release", "_is_owned", "_release_save", "_acquire_restore"):
        put(threading.Condition, name, of_lock(name))


def _install_simple_queue() -> None:
    kind: Any = queue.SimpleQueue
    put_nowait, get_nowait = kind.put_nowait, kind.get_nowait

    @replaces(kind, "put", "put_nowait")
    def add(self: Any, item: object, block: bool = True, timeout: float | None = None) -> None:  # noqa: ARG001, FBT001, FBT002  # Python's signature
        put_nowait(self, item)
        _changed(self)

    @replaces(kind)
    def get(self: Any, block: bool = True, timeout: float | None = None) -> Any:  # noqa: FBT001, FBT002  # same
        if block and timeout is not None and timeout < 0:
            raise ValueError("'timeout' must be a non-negative number")
        switch_point()
        if block and self.empty():
            _wait(self, self.qsize, timeout)
        return get_nowait(self)

    put(kind, "get_nowait", lambda self: get(self, block=False))
