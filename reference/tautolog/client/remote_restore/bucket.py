"""An object store for a command: each request is repeated a few times, and then fails with one sentence."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final, TypeVar

from tautolog.client.errors import Failed, InvalidInput
from tautolog.core.runtime.store_calls import Delete, Get, ListFolders, ListObjects, Put, StoredObject, StoreRequest
from tautolog.net.stores.link import Link, size_of
from tautolog.net.stores.opening import open_store
from tautolog.net.stores.store import StoreError

AT_ONCE: Final = 8
TIMEOUT_S: Final = 120
"""A transfer gets more for its bytes."""
SMALL_BYTES: Final = 1 << 20
"""No description is larger."""
PAUSES_S: Final = (0.5, 2)

T = TypeVar("T")


class Bucket:
    """The store at `url`. `read_only` also accepts a directory that is only a copy of a store."""

    def __init__(self, url: str, *, read_only: bool) -> None:
        self.url = url
        self._link = Link()
        try:
            self._store = open_store(url, read_only=read_only)
        except StoreError as error:
            raise InvalidInput(f"{url} cannot be used: {error}") from None

    async def get(self, key: str, most_bytes: int = SMALL_BYTES) -> bytes | None:
        """Return the first bytes of an object, or None if it does not exist."""
        found = await self._execute(Get(key, 0, most_bytes))
        return found if isinstance(found, bytes) else None

    async def put(self, key: str, data: bytes) -> None:
        await self._execute(Put(key, data))

    async def delete(self, keys: Sequence[str]) -> None:
        await self._execute(Delete(keys))

    async def folders(self, folder: str) -> list[str]:
        """Return the names of the folders in a folder."""
        names: list[str] = await self._execute(ListFolders(folder))
        return names

    async def objects(self, folder: str) -> list[StoredObject]:
        """Return all objects at any depth of a folder."""
        found: list[StoredObject] = []
        more = True
        while more:
            page, more = await self._execute(ListObjects(folder, found[-1].key if found else ""))
            found += page
        return found

    async def _execute(self, request: StoreRequest) -> Any:
        pauses = list(PAUSES_S)
        while True:
            try:
                return await self._try(request)
            except StoreError as failure:
                error = failure
            if error.lasting or not pauses:
                raise Failed(f"{self.url} cannot be used: {error}")
            await asyncio.sleep(pauses.pop(0))

    async def _try(self, request: StoreRequest) -> Any:
        transfer = self._link.begin(size_of(request), TIMEOUT_S, time.monotonic())
        task, succeeded = asyncio.ensure_future(self._store.execute(request)), False
        try:
            while not task.done():
                if (left_s := self._link.deadline_s(transfer) - time.monotonic()) <= 0:
                    raise StoreError(f"no response within {time.monotonic() - transfer.began_s:.0f} s")
                await asyncio.wait([task], timeout=min(left_s, TIMEOUT_S))
            succeeded = task.exception() is None
            return task.result()
        finally:
            task.cancel()
            self._link.end(transfer, time.monotonic(), succeeded=succeeded)


async def for_each(items: Iterable[T], act: Callable[[T], Awaitable[None]]) -> None:
    """Call `act` for a few items at a time, in order. The first exception ends all."""
    rest = iter(items)

    async def work() -> None:
        for item in rest:
            await act(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(AT_ONCE):
                group.create_task(work())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
