"""Runs the search for a cluster (`tautolog.core.quorum.discovery`) as a server, before the node has any data."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Sequence
from typing import Any, NoReturn, cast

from tautolog.core.errors import InvariantBroken
from tautolog.core.quorum.discovery import Discovery, Found
from tautolog.core.runtime.ports import Storage
from tautolog.net import clock
from tautolog.net.server.calls import Secured
from tautolog.net.server.node import Fsync, Now, Say
from tautolog.net.server.server import Endpoint, Server


class _NoStorage:
    """The storage of a node that writes nothing."""

    dirty = False

    def dirty_in(self, folder: str) -> bool:  # noqa: ARG002  # true for each folder
        """Nothing needs a sync."""
        return False

    dirty_outside = dirty_in

    def begin_sync(self, folder: str = "", *, without: str | None = None) -> NoReturn:  # noqa: ARG002  # as above
        """Only a storage with writes is synced."""
        raise InvariantBroken("a sync begins without a write")

    def end_sync(self, sync: Any = None) -> bool:  # noqa: ARG002  # as above
        """No sync runs."""
        return True

    def close(self) -> None:
        """No file is open."""


async def search(
    make: Callable[[Storage], Discovery],
    endpoints: Sequence[Endpoint],
    say: Say,
    secured: Secured | None,
    now: Now = clock.now,
) -> Found | BaseException | None:
    """Serve until the node has found its cluster. Return None after a signal, or the error that stopped the node."""
    storage = _NoStorage()
    node = make(cast("Storage", storage))

    def warn(level: str, text: str) -> None:
        if level != "info":  # the end of the search is no stop of the node
            say(level, text)

    server = Server(node, storage, endpoints, fsync=Fsync.NEVER, now=now, say=warn, secured=secured)
    signalled = False

    def stop() -> None:
        nonlocal signalled
        signalled = True
        server.stop()

    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop)
    error = await server.run(server.stop)
    return error or (None if signalled else node.found)
