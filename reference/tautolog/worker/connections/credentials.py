"""The certificate and the password of a worker, which its operator renews in their files while it runs.

The worker keeps what works. Only after a failed handshake or login does it read the files again. If they have changed,
it tries them on a new connection at once, and all connections use them only if that succeeds. So neither a file that is
half written nor a password that the brokers do not know yet can lock a worker out.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any

from tautolog.worker.connections.own_threads import in_own_thread

log = logging.getLogger("tautolog.worker")

CREDENTIALS = "renewable_credentials"
"""The name under which the settings of a connection have its `Credentials`."""

Settings = Mapping[str, Any]


class Credentials:
    """`current` has the settings of aiokafka that have worked last. Threads and event loops may share this object.

    `read` returns those of the files. It returns the same object while they are unchanged, and may raise `ValueError`.
    """

    def __init__(self, current: Settings, read: Callable[[], Settings]) -> None:
        self.current = current
        self._read = read
        self._problem = ""

    async def instead_of(self, failed: Settings) -> Settings | None:
        """Other credentials that are worth a try, if there are any."""
        if self.current is not failed:
            return self.current
        try:
            renewed = await in_own_thread(self._read)
        except ValueError as error:
            if self._problem != str(error):
                self._problem = str(error)
                log.warning("the worker keeps its credentials, because it cannot read them again: %s", error)
            return None
        self._problem = ""
        return None if renewed is failed else renewed

    def accept(self, renewed: Settings) -> None:
        """A broker has accepted the result of `instead_of`."""
        if self.current is not renewed:
            self.current = renewed
            log.warning("the worker now uses the renewed credentials from the files of --command-config")
