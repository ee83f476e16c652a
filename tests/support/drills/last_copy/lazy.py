"""The environment of a part on a broker that syncs records only if it must."""

from __future__ import annotations

from support.runtime import FakeRuntime
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.timers import Action


class LazilySynced(FakeRuntime):
    """A part that asks for too weak a sync goes on at once, as it would with `--fsync never`."""

    optional_syncs = 0
    """The syncs of records that `--fsync always` would have added."""

    def when_durable(self, action: Action, after: Durable = Durable.METADATA, *, forced: bool = True) -> None:
        """See `Runtime.when_durable`."""
        if forced and after is Durable.DATA:
            super().when_durable(action, after)
        else:
            self.optional_syncs += after is Durable.DATA
            self.after(0, action)
