"""The relay: moves the records of the store's outbox to Kafka. Each worker has one, and a lease gives each topic to one of them.

A record is deleted only after Kafka has acknowledged it, so it arrives at least once. Each relay begins at the first record that is
left, and sends a record only with or after the earlier ones of its key. So the first copies of the records of a key are in the order
of their commits, whatever the leases do. A relay that was paused can only add later copies, which have the same ids.

A record that Kafka refuses stays in the outbox with the reason, and is tried again. The later records of its key wait behind it.
"""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from collections.abc import AsyncIterator, Callable, Collection

from aiokafka.errors import KafkaError

from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.errors import WorkerError
from tautolog.worker.monitoring.status import name_of
from tautolog.worker.sending.relay_writer import RelayWriter, TopicRefused
from tautolog.worker.store import Store, StoreError, StoreUnavailable
from tautolog.worker.store.outbox import PAGE_RECORDS, Row, StoredOutbox

POLL_SECONDS = 0.2
"""The interval at which a relay looks for the records of other processes. A commit of its own worker wakes it at once."""
LINGER_SECONDS = 0.01
"""The pause between two small pages, so that a busy worker does not pay a page for each record."""
LEASE_SECONDS = 5.0
RETRY_SECONDS, REFUSED_SECONDS = 0.5, 5.0
MOST_REFUSED = 100
"""With this number of refused records, the whole topic waits for the next attempt."""
IDLE_SECONDS = 60.0
"""Each topic has its own connections. They are closed when it has had no record for this time."""
STOP_SECONDS = 5.0
"""A worker that stops relays for this time at most."""


class Relay:
    """The relay of one worker. `new_cluster` returns a view of the cluster with one topic."""

    def __init__(self, store: Store, outbox: StoredOutbox, new_cluster: Callable[[str], KnownCluster]) -> None:
        self._store = store
        self._outbox = outbox
        self._new_cluster = new_cluster
        self._owner = f"{name_of()}-{uuid.uuid4().hex[:8]}"
        self._lanes: dict[str, _TopicRelay] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._woken = asyncio.Event()
        self._stopping = False
        outbox.added = self._woken.set

    @contextlib.asynccontextmanager
    async def running(self, failed: Callable[[], None]) -> AsyncIterator[None]:
        """Relay during the block, and what is left at its end. After an error, call `failed`, and raise it at the end."""
        task = asyncio.create_task(self._run())
        task.add_done_callback(lambda done: failed() if not done.cancelled() and done.exception() else None)
        try:
            yield
        finally:
            self._stopping = True
            self._woken.set()
            try:
                await asyncio.wait([task], timeout=STOP_SECONDS)
            finally:
                for one in (task, *self._tasks.values()):
                    one.cancel()
                for lane in self._lanes.values():
                    lane.writer.close()
        if task.done() and not task.cancelled():
            try:
                task.result()
            except StoreError as error:
                raise WorkerError(str(error)) from None

    async def _run(self) -> None:
        while True:
            last = self._stopping
            self._woken.clear()
            with contextlib.suppress(StoreUnavailable):  # the worker reports this
                for topic in await self._outbox.topics():
                    self._start(topic)
            self._close_idle()
            if last:
                break
            await asyncio.sleep(LINGER_SECONDS)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self._woken.wait()
        for topic, lane in self._lanes.items():
            await self._tasks[topic]
            with contextlib.suppress(StoreUnavailable):
                await lane.drain(last=True)

    def _close_idle(self) -> None:
        before = asyncio.get_running_loop().time() - IDLE_SECONDS
        for topic in [
            topic for topic, lane in self._lanes.items() if lane.begun <= before and self._tasks[topic].done()
        ]:
            self._lanes.pop(topic).writer.close()
            self._tasks.pop(topic).result()

    def _start(self, topic: str) -> None:
        if (task := self._tasks.get(topic)) is not None:
            if not task.done():
                return
            task.result()
        else:
            self._lanes[topic] = _TopicRelay(
                self._store, self._outbox, RelayWriter(self._new_cluster(topic), topic), self._owner
            )
        self._lanes[topic].begun = asyncio.get_running_loop().time()
        self._tasks[topic] = asyncio.create_task(self._lanes[topic].drain())


class _TopicRelay:
    """The work for one topic. `begun` is the time of its last `drain`."""

    def __init__(self, store: Store, outbox: StoredOutbox, writer: RelayWriter, owner: str) -> None:
        self.writer = writer
        self._store = store
        self._outbox = outbox
        self._owner = owner
        self._topic = writer.topic
        self._now = asyncio.get_running_loop().time
        self._held: dict[str, int] = {}
        self._refused: dict[int, bytes | None] = {}  # the keys by place
        self.begun = self._forget_at = self._not_before = 0.0

    async def drain(self, *, last: bool = False) -> None:
        """Relay until no record can be sent now. `last` does not wait for the next attempt, and gives the lease back."""
        try:
            while (last or self._now() >= self._not_before) and await self._relay_page():
                pass
            if last and self._held:
                await self._store.release(self._held)
        except StoreUnavailable:
            self._pause(RETRY_SECONDS)

    async def _relay_page(self) -> bool:
        """Return whether the next page may follow."""
        if self._now() >= self._forget_at:
            self._refused.clear()
        if len(self._refused) >= MOST_REFUSED:
            return False
        if not self._held and not await self._lease():  # or else each worker would read each page
            return False
        keys = {key: None for key in self._refused.values() if key is not None}
        rows = await self._outbox.read(self._topic, keys, self._refused)
        # This write also makes the commits of the rows durable, which SQLite's were not yet.
        if not rows or not await self._lease():
            return False
        until = self._now() + LEASE_SECONDS
        try:
            result = await self.writer.write(rows, lambda: self._now() < until, MOST_REFUSED - len(self._refused))
        except TopicRefused as refusal:
            await self._note([(rows[0], str(refusal))])
            self._pause(REFUSED_SECONDS)
            return False
        except KafkaError as error:
            self.writer.report(error)
            self._pause(RETRY_SECONDS)
            return False
        if result.written:
            await self._outbox.remove(self._topic, result.written)
        if result.refused and not self._refused:
            self._forget_at = self._now() + REFUSED_SECONDS
        self._refused |= {row.place: row.key for row, _ in result.refused}
        await self._note(result.refused)
        if result.error is not None:
            self.writer.report(result.error)
            self._pause(RETRY_SECONDS)
        elif len(rows) < PAGE_RECORDS:
            await asyncio.sleep(LINGER_SECONDS)
        return result.error is None

    async def _lease(self) -> bool:
        self._held = await self._store.lease([f"outbox:{self._topic}"], self._owner, LEASE_SECONDS)
        if not self._held:
            self._pause(RETRY_SECONDS)
        return bool(self._held)

    async def _note(self, refused: Collection[tuple[Row, str]]) -> None:
        for row, why in refused:
            reason = f"{why} (place {row.place})"
            self.writer.warn(f"a record waits in the outbox: {reason}")
            await self._outbox.refuse(self._topic, row, reason)

    def _pause(self, seconds: float) -> None:
        self._not_before = self._now() + seconds
