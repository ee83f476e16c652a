"""Opens the store that an address names, checks it at the start of a broker, and connects it to the broker's calls.

The check lists, writes, reads and deletes one object. If the bucket, the credentials or the permissions are wrong, the broker starts only
if it has used this address before. If the store does not respond, it starts, unless it is a new single broker or a part of a new
`--brokers` cluster. An address or a variable that cannot work, such as an ARN or an endpoint without `https://`, is always refused.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tautolog.common.extras import how_to_install
from tautolog.core.runtime.store_calls import (
    URL,
    Delete,
    Get,
    ListObjects,
    Put,
    StoreFailure,
    StoreOutcome,
    StoreRequest,
)
from tautolog.net.disk.directory import MARKER, REMOTE, VERSION, Refused
from tautolog.net.stores.directory import UPLOADS, DirectoryStore
from tautolog.net.stores.store import Store, StoreError

CHECK_S: Final = 10
CHECKS: Final = "start-checks"
"""The folder of the objects that `checked_store` writes and deletes."""


def open_store(url: str, *, create: bool = False, read_only: bool = False) -> Store:
    """Return the store at the result of `normal_url`, without a request. Raises `StoreError`."""
    if "://" not in url:
        return DirectoryStore(Path(url), create=create, read_only=read_only)
    try:
        from tautolog.net.stores.cloud import CloudStore  # noqa: PLC0415  # an extra
    except ModuleNotFoundError:
        raise StoreError(f"it needs obstore: {how_to_install('remote')}", lasting=True) from None
    return CloudStore(url)


def checked_store(url: str, node_id: int, warn: Callable[[str], None] | None, data: Sequence[Path] = ()) -> Store:
    """Open a store, and try each kind of request. Raises `Refused` if the address, the credentials or the permissions are wrong.

    A store that does not answer may be only down, which must not keep a cluster from serving its recent records. Then `warn` gets a
    sentence. It is None for a new cluster, which is refused, because a wrong endpoint is more likely there.

    For the same reason, a broker that has used this address before starts even if the store refuses it.

    A directory is created, unless one of the data directories in `data` has used it. Then its file system is probably not mounted.
    """
    try:
        store = open_store(url, create=not any(_has_used(one, url) for one in data))
        try:
            asyncio.run(_try_requests(store, f"{CHECKS}/{node_id}"))
        except StoreError as error:
            if warn is None or (error.lasting and not any(_may_have_used(one, url) for one in data)):
                raise
            warn(
                f"the remote storage {url} cannot be used: {error}; the broker is starting anyway, and will retry when it needs the store"
            )
    except StoreError as error:
        raise Refused(f"{URL}: {url} cannot be used: {error}") from None
    return store


def note_use(data: Path, url: str) -> None:
    """Remember in a data directory that it uses the store at `url`. A full disk must not keep the broker from starting."""
    with suppress(OSError):
        if not _has_used(data, url) and ("://" in url or Path(url, UPLOADS).is_dir()):
            (data / REMOTE).write_bytes(os.fsencode(url))


def _has_used(data: Path, url: str) -> bool:
    try:
        return (data / REMOTE).read_bytes() == os.fsencode(url)
    except OSError:
        return False


def _may_have_used(data: Path, url: str) -> bool:
    """Programs before data version 4 have noted only directories."""
    try:
        is_older = not re.search(rf"(?m)^{VERSION}=(?![123]$)", (data / MARKER).read_text("utf-8"))
    except (OSError, ValueError):
        return False
    return _has_used(data, url) or (is_older and "://" in url and not (data / REMOTE).exists())


async def _try_requests(store: Store, key: str) -> None:
    try:
        async with asyncio.timeout(CHECK_S):
            # The list comes first, because some servers create a mistyped bucket at the first put.
            for request in (ListObjects(CHECKS), Put(key, b"check"), Get(key, 0, 1), Delete([key])):
                await store.execute(request)
    except TimeoutError:
        raise StoreError(f"no response within {CHECK_S} s") from None


class StoreBackend:
    """A real store for `tautolog.net.server.store_calls`."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def begin(self, request: StoreRequest, done: Callable[[StoreOutcome], None]) -> Callable[[], object]:
        """Begin a request in a task. The returned function keeps the task alive, and cancels it."""

        async def execute() -> None:
            try:
                outcome = await self._store.execute(request)
            except StoreError as error:
                outcome = StoreFailure(str(error))
            done(outcome)

        return asyncio.get_running_loop().create_task(execute()).cancel
