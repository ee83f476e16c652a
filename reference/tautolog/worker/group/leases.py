"""The leases of one worker on partitions and ids. The worker renews them while it needs them."""

from __future__ import annotations

from collections.abc import Collection

from tautolog.worker.store.retrying import RetryingStore

LEASE_SECONDS = 15.0
"""After a worker has crashed, other workers wait until its leases expire."""
RENEW_SECONDS = 4.0


class Leases:
    """Takes, renews and releases leases in the name of `owner`."""

    def __init__(self, store: RetryingStore, owner: str) -> None:
        self._store = store
        self._owner = owner
        self._held: dict[str, int] = {}

    async def take(self, names: Collection[str], *, force: bool = False) -> dict[str, int]:
        """Take the free leases, and return their fencing tokens. With `force`, also take leases that another worker holds."""
        granted = await self._store.lease(names, self._owner, LEASE_SECONDS, force=force)
        self._held |= granted
        return granted

    async def release(self, names: Collection[str] | None = None, *, at_once: bool = True) -> None:
        """Release these leases, by default all: at once, or when they expire, because a handler may still be running."""
        held = {name: self._held.pop(name) for name in list(self._held) if names is None or name in names}
        if held and at_once:
            await self._store.release(held)

    async def renew(self) -> set[str]:
        """Renew all leases. Return the names of leases that another worker has taken."""
        before = dict(self._held)
        granted = await self._store.lease(list(before), self._owner, LEASE_SECONDS) if before else {}
        return {name for name, token in before.items() if granted.get(name) != token}
