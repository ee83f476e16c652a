"""Repeats calls to a store until it answers. Meanwhile the worker starts no handler, and no message is lost."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from functools import cache, partial
from itertools import chain
from typing import Any, TypeVar

from tautolog.worker.errors import StoreError
from tautolog.worker.store.base import Known, LeaseLost, Partition, Progress, Store, StoreUnavailable
from tautolog.worker.store.joining import Connections, JoinedCall
from tautolog.worker.store.splitting import split

log = logging.getLogger("tautolog.worker")

Result = TypeVar("Result")
FIRST_DELAY, LONGEST_DELAY = 0.1, 5.0
PROBE, PROBE_SECONDS = "probe", 0.001
NO_LEASES: Mapping[str, int] = {}
IdRequest = tuple[Collection[str], Collection[str], Mapping[str, int]]
"""The ids to look up, the ids to save, and the leases for that save."""


class RetryingStore:
    """The store of a worker. `available` is set while the store answers. The methods are those of `Store`.

    With `join`, a call may share its round trip with those of other messages (`joining.py`). No two such calls may have the same name or id.
    """

    def __init__(self, store: Store) -> None:
        self.available = asyncio.Event()
        self.available.set()
        self.claims_ids = store.claims_ids
        self.keeps_places = store.keeps_places
        self.outbox = store.outbox if store.outbox and store.outbox.writable else None
        self.has_lost = store.has_lost
        self.owed_saves = store.owed_saves
        self._store = store
        connections = Connections(store.connections)
        self._joined_seen = JoinedCall(connections, self._exchange_all)
        # Elsewhere a lookup would wait for the sync of the ids that others save.
        self._joined_ids = self._joined_seen if store.exchanges_ids else JoinedCall(connections, self._exchange_all)
        self._joined_save = JoinedCall(connections, self._save_all)
        self._joined_release = JoinedCall(connections, self._release_all)
        self._joined_lease = cache(lambda *terms: JoinedCall(connections, partial(self._lease_all, *terms)))

    async def load(self, partitions: Collection[Partition]) -> dict[Partition, Known]:
        """Return the state of each of these partitions."""
        return await self._repeat(lambda: self._store.load(partitions))

    async def is_finished(self, partition: Partition, offset: int) -> bool:
        """Whether the message at this offset is finished."""
        return await self._repeat(lambda: self._store.is_finished(partition, offset))

    async def has_ids_from(self, log: str, offset: int) -> bool:
        """Whether an id has its place at this offset or a later one."""
        return await self._repeat(partial(self._store.has_ids_from, log, offset))

    async def seen(self, ids: Collection[str], *, join: bool = False) -> set[str]:
        """Return the ids whose messages are finished."""
        if join and (outcome := await self._joined_seen((ids, (), NO_LEASES))):
            return outcome[0].intersection(ids)
        return await self._repeat(partial(self._store.seen, ids))

    async def save_ids(self, ids: Collection[str], held: Mapping[str, int], *, join: bool) -> None:
        """Save the ids of finished messages, as `save` does."""
        if not (join and await self._joined_ids(((), ids, held))):
            await self.save(Progress(ids=list(ids)), held)

    async def save_joined(self, progress: Progress, held: Mapping[str, int]) -> None:
        """Like `save` with `join`, for progress that neither finishes nor deletes offsets."""
        if not await self._joined_save((progress, held)):
            await self.save(progress, held)

    async def save(self, progress: Progress, held: Mapping[str, int]) -> None:
        """Save progress, a large one in parts. Raises `LeaseLost` if one of the leases `held` is lost."""
        for part in split(progress):
            await self._repeat(partial(self._store.save, part, held))

    async def lease(self, names: Collection[str], owner: str, seconds: float, *, force: bool = False) -> dict[str, int]:
        """Take or renew leases. Return the fencing token of each granted lease."""
        return (await self.timed_lease(names, owner, seconds, force=force))[0]

    async def timed_lease(
        self, names: Collection[str], owner: str, seconds: float, *, force: bool = False, join: bool = False
    ) -> tuple[dict[str, int], float]:
        """Also return when the successful call began, by the clock of the event loop. No lease has begun earlier."""

        async def call() -> tuple[dict[str, int], float]:
            began = asyncio.get_running_loop().time()
            return await self._store.lease(names, owner, seconds, force=force), began

        began = asyncio.get_running_loop().time()
        if join and not force and (outcome := await self._joined_lease(owner, seconds)(names)):
            return {name: outcome[0][name] for name in names if name in outcome[0]}, began
        return await self._repeat(call)

    async def reserve(self, owners: Mapping[str, str], seconds: float) -> set[str]:
        """Reserve each name for its owner. Return the names that other owners hold."""
        return await self._repeat(lambda: self._store.reserve(owners, seconds))

    async def release(self, held: Mapping[str, int], *, join: bool = False) -> None:
        if not (join and await self._joined_release(held)):
            await self._repeat(partial(self._store.release, held))

    async def record(self, name: str, value: str) -> None:
        """Keep a fact, unless the store has one with this name."""
        await self._repeat(partial(self._store.record, name, value))

    async def facts(self, names: Collection[str]) -> dict[str, str]:
        """Return the values of those facts that are recorded."""
        return await self._repeat(partial(self._store.facts, names))

    def transaction(self, progress: Progress, held: Mapping[str, int]) -> AbstractAsyncContextManager[Any]:
        """Begin a transaction. It is not repeated: call `wait` after `StoreUnavailable`."""
        return self._store.transaction(progress, held)

    async def takes_writes(self) -> bool:
        """Try one small write. If it succeeds right after a failed commit, the cause was that commit, and no outage."""
        try:
            await self._store.lease([PROBE], PROBE, PROBE_SECONDS)
        except StoreUnavailable:
            return False
        return True

    async def wait(self, error: StoreUnavailable, delay: float = FIRST_DELAY) -> None:
        """Record that the store did not answer, and wait for `delay` seconds."""
        if self.available.is_set():
            log.error("the store is not responding; no message is processed until it does: %s", error)
            self.available.clear()
        await asyncio.sleep(delay)

    async def _exchange_all(self, requests: list[IdRequest]) -> set[str]:
        wanted, finished, leases = zip(*requests, strict=True)
        return await self._store.exchange_ids([*chain(*finished)], _all_leases(leases), [*chain(*wanted)])

    async def _save_all(self, requests: list[tuple[Progress, Mapping[str, int]]]) -> None:
        progress = Progress()
        tokens = _all_leases(held for _, held in requests)
        for part, _ in requests:
            progress.ids += part.ids
            for partition, letters in part.dead.items():
                progress.dead.setdefault(partition, {}).update(letters)
            for partition, attempts in part.attempts.items():
                progress.attempts.setdefault(partition, {}).update(attempts)
            for partition, notes in part.notes.items():
                progress.notes.setdefault(partition, {}).update(notes)
            progress.open |= part.open
            for partition, epoch in part.epochs.items():
                progress.epochs[partition] = max(epoch, progress.epochs.get(partition, -1))
        for part in split(progress):
            await self._store.save(part, tokens)

    async def _lease_all(self, owner: str, seconds: float, requests: list[Collection[str]]) -> dict[str, int]:
        return await self._store.lease([*chain(*requests)], owner, seconds)

    async def _release_all(self, requests: list[Mapping[str, int]]) -> None:
        await self._store.release({name: token for held in requests for name, token in held.items()})

    async def _repeat(self, call: Callable[[], Awaitable[Result]]) -> Result:
        delay = FIRST_DELAY
        while True:
            try:
                result = await call()
            except StoreUnavailable as error:
                await self.wait(error, delay)
                delay = min(LONGEST_DELAY, delay * 2)
            except StoreError as error:
                if isinstance(error, LeaseLost) or not self.owed_saves():
                    raise
                await asyncio.sleep(LONGEST_DELAY)  # the error would end the worker, and the owed save with it
            else:
                if not self.available.is_set():
                    log.warning("the store is responding again")
                    self.available.set()
                return result


def _all_leases(of_requests: Iterable[Mapping[str, int]]) -> dict[str, int]:
    tokens: dict[str, int] = {}
    for held in filter(None, of_requests):
        for name, token in held.items():
            if tokens.setdefault(name, token) != token:
                raise LeaseLost(f"the lease on {name} was lost and acquired again")
    return tokens
