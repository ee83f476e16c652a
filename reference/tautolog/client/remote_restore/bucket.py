"""An object store for a command: each request is repeated a few times, and then fails with one sentence."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final, TypeVar

from tautolog.client.errors import Failed, InvalidInput
from tautolog.core.store_calls import Delete, Get, ListFolders, ListObjects, Put, StoredObject, StoreRequest
from tautolog.net.stores.opening import open_store
from tautolog.net.stores.store import StoreError

AT_ONCE: Final = 8
TIMEOUT_S: Final = 120
PAUSES_S: Final = (0.5, 2)

T = TypeVar("T")


class Bucket:
    """The store at `url`. `read_only` also accepts a directory that is only a copy of a store."""

    def __init__(self, url: str, *, read_only: bool) -> None:
        self.url = url
        try:
            self._store = open_store(url, read_only=read_only)
        except StoreError as error:
            raise InvalidInput(f"{url} cannot be used: {error}") from None

    async def get(self, key: str) -> bytes | None:
        """Return an object, or None if it does not exist."""
        found = await self._execute(Get(key))
        return found if isinstance(found, bytes) else None

    async def put(self, key: str, data: bytes) -> None:
        """Store an object."""
        await self._execute(Put(key, data))

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete a few objects."""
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
                return await asyncio.wait_for(self._store.execute(request), TIMEOUT_S)
            except TimeoutError:
                error = StoreError(f"no answer in {TIMEOUT_S} s")
            except StoreError as failure:
                error = failure
            if error.lasting or not pauses:
                raise Failed(f"{self.url} cannot be used: {error}")
            await asyncio.sleep(pauses.pop(0))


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
