"""Finds a message that ends the process: by `os._exit`, a segmentation fault, or the kernel's memory killer.

A dead process cannot say which message killed it, and a write to the store before each attempt would make every worker
slow. So a worker becomes careful step by step:

1. The store knows that a partition is *open*, from its first attempt until the worker gives it back.
2. If the next owner finds it open, there was a crash. For a while, this owner *flags* each attempt in the store before
   it begins.
3. A message that is found flagged is a *suspect*. It runs alone: no other handler of the process runs at the same time.
4. If the process ends while a suspect runs alone, the crashes count as its failed attempts (`retries.resumed`).

So a message is blamed for the third crash at the earliest, and never for one that another message may have caused.

A handler that blocks the event loop until another worker takes over counts as a crash, but its process wakes later. If
it then removed the flag of a later owner, the search would begin again, and with "transactional" the message would run
for ever, because each owner is fenced before its commit. So a worker that has stood still, and that no lease fences,
reads the flags before it changes them. Each owner counts one more crash, so a higher count shows the flag of a later
one.

The flags belong to a group, but any handler can end the process. So all workers of an event loop share the turn to run
alone, and so do the handlers that an earlier membership has left running.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from weakref import WeakValueDictionary

from tautolog.worker.partition.assigned import Assigned
from tautolog.worker.store import Note, Progress, Running
from tautolog.worker.store.retrying import RetryingStore
from tautolog.worker.subscription.retries import Pending

WATCH_SECONDS = 10.0
"""The time for which attempts are flagged after a crash. Progress is saved often, so the cause is among the first messages."""
ALONE_SECONDS = 10.0
"""The longest time for which a suspected message holds up the other messages, because its handler may hang. The time
doubles with each further crash."""
LOOK_SECONDS = 0.02


class Attempts:
    """The attempts of all workers of an event loop.

    Attributes:
        running: The number of attempts. An attempt without `watch` must count itself.
        turn: A suspect holds it. Meanwhile each attempt needs `watch`.

    """

    def __init__(self) -> None:
        self.running = 0
        self.turn = asyncio.Lock()


# By event loop, because a lock of asyncio serves only one, and the processes of a simulation share this module.
_ATTEMPTS = WeakValueDictionary[asyncio.AbstractEventLoop, Attempts]()


class Crashes:
    """Keeps the flags of one worker. It shares `attempts` with the other workers."""

    def __init__(self, store: RetryingStore) -> None:
        self.attempts = _ATTEMPTS.setdefault(asyncio.get_running_loop(), Attempts())
        self._store = store

    @contextlib.asynccontextmanager
    async def watch(self, partition: Assigned, offsets: Sequence[int], pending: Pending) -> AsyncIterator[None]:
        """Surround an attempt. The block begins when the store knows what the next owner needs after a crash."""
        now = asyncio.get_running_loop().time()
        if partition.flags.watched_until is None:
            partition.flags.watched_until = now + WATCH_SECONDS if partition.flags.crashed else now
        watched = now < partition.flags.watched_until
        seconds = ALONE_SECONDS * 2 ** min(max(pending.crashes - 2, 0), 10)
        alone = await self._wait_for_turn(seconds if pending.crashes else None)
        self.attempts.running += 1
        ended, staying_alone = asyncio.Event(), None
        flagged = watched or pending.crashes or (partition.flags.crashed and pending.attempt > 1)
        try:
            flag = Note(crashes=pending.crashes, running=Running.ALONE if alone else Running.WITH_OTHERS)
            flags = dict.fromkeys(offsets if flagged else (), flag)
            partition.flags.flagged |= flags
            if flagged and pending.attempt > 1:
                partition.unsaved.attempts |= dict.fromkeys(offsets, pending.attempt - 1)
            standstills = partition.flags.count_standstills()
            await self.save(partition, flags)
            partition.flags.careful = watched
            if alone:
                staying_alone = asyncio.create_task(self._stay_alone(partition, flags, standstills, ended, seconds))
                staying_alone.add_done_callback(lambda _: self.attempts.turn.release())
            try:
                yield
            except Exception:
                await self._end(partition, flags, standstills, ended, staying_alone)
                raise
            await self._end(partition, flags, standstills, ended, staying_alone)
        finally:
            self.attempts.running -= 1
            if watched:
                _watch_after_long_attempt(partition, now)
            if staying_alone:
                staying_alone.cancel()
            elif alone:
                self.attempts.turn.release()

    async def save(self, partition: Assigned, notes: Mapping[int, Note]) -> None:
        """Store these notes now. Attempts that wait at the same time share one write."""
        partition.flags.urgent |= notes
        async with partition.flags.saving:
            # If the last write had these notes, one for later attempts would come too early for others to join it.
            if not partition.flags.urgent.keys().isdisjoint(notes) or not partition.flags.opened:
                progress = partition.with_epoch(Progress(open={partition.log: True}))
                partition.unsaved.notes |= partition.flags.urgent
                partition.flags.urgent = {}
                partition.unsaved.move_to(progress, partition.log)
                await self._store.save_joined(progress, partition.held)
                partition.flags.opened = True

    async def _wait_for_turn(self, seconds: float | None) -> bool:
        """Wait while a suspect runs. With `seconds`, also wait for the end of all other attempts, and keep the turn if they end."""
        await self.attempts.turn.acquire()
        alone = False
        try:
            if seconds is not None:
                for _ in range(int(seconds / LOOK_SECONDS)):
                    if not self.attempts.running:
                        break
                    await asyncio.sleep(LOOK_SECONDS)
                alone = not self.attempts.running
        finally:
            if not alone:
                self.attempts.turn.release()
        return alone

    async def _stay_alone(
        self, partition: Assigned, flags: Mapping[int, Note], standstills: int, ended: asyncio.Event, seconds: float
    ) -> None:
        """Wait for the end of a suspect's attempt. Take back the flag "alone" before any other attempt begins."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await ended.wait()
        own = await self._own_flags(partition, flags, standstills)
        shared = {offset: flag._replace(running=Running.WITH_OTHERS) for offset, flag in own.items()}
        await self.save(partition, dict.fromkeys(own, Note()) if ended.is_set() else shared)

    async def _end(
        self,
        partition: Assigned,
        flags: Mapping[int, Note],
        standstills: int,
        ended: asyncio.Event,
        staying_alone: asyncio.Task[None] | None,
    ) -> None:
        """The process has survived the attempt, so its messages are no suspects."""
        ended.set()
        if staying_alone:
            await staying_alone
        for offset in await self._own_flags(partition, flags, standstills):
            if partition.flags.flagged.pop(offset, None):
                partition.unsaved.notes[offset] = Note()

    async def _own_flags(self, partition: Assigned, flags: Mapping[int, Note], standstills: int) -> Mapping[int, Note]:
        """Forget the flags that a later owner has replaced, and return the others.

        `standstills` is the count before their write.
        """
        if not flags or partition.held or partition.flags.count_standstills() == standstills:
            return flags
        stored = (await self._store.load([partition.log]))[partition.log].notes
        own = {}
        for offset, flag in flags.items():
            if stored.get(offset, flag).crashes > flag.crashes:
                partition.flags.flagged.pop(offset, None)
            else:
                own[offset] = flag
        return own


def _watch_after_long_attempt(partition: Assigned, begun: float) -> None:
    """Watch the attempts that have waited for a long one, too.

    One of them may end the process before the end of the long attempt is saved. Each owner would then repeat both, and flag only the
    first. Once is enough, because the next owner does not repeat an attempt whose end is saved.
    """
    flags, now = partition.flags, asyncio.get_running_loop().time()
    if now - begun >= WATCH_SECONDS / 2 and not flags.prolonged:
        flags.watched_until, flags.careful, flags.prolonged = now + WATCH_SECONDS, True, True
