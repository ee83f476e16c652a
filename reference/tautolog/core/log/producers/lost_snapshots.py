"""The snapshots beyond the end of a sole replica that has lost its end. They are true if the lost files return.

They may be all that knows the producers of deleted batches. But a recovery would apply them to any records at their
offsets, so they must be durably gone before the log gets new records.
"""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.core.log.producers.snapshots import Snapshots
from tautolog.core.log.segments.local import LocalLog
from tautolog.core.runtime.timers import Action


class LostSnapshots:
    """The snapshots of one log at these `offsets`."""

    def __init__(self, local: LocalLog, offsets: Iterable[int] = ()) -> None:
        self._local = local
        self._files = Snapshots(local.storage, local.folder, offsets)
        self.may_exist = bool(self._files.offsets)
        """Whether a recovery could find one of them after a power cut."""

    def remove(self, then: Action) -> None:
        """Delete the files, and call `then` once that is durable. Raises `StorageError`."""
        self._files.remove(self._files.offsets)

        def durable() -> None:
            self.may_exist = False
            then()

        self._local.when_durable(durable)
