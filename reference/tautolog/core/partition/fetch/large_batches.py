"""Bounds the memory for batches that exceed the limit of their fetch. A consumer must get such a batch whole, or it would be stuck.

All readers of a batch share one buffer, which counts once in the queue of responses. If the queue has no room for it, the fetch
continues with its other partitions, or waits here. So only the readers of large batches wait for each other. That happens when slow
consumers hold so many different ones that the queue approaches `queues.CEILING` times its size.
"""

from __future__ import annotations

from typing import Final

from tautolog.core.partition.fetch.waiting import Watched
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.purgatory import WaitingConsumer
from tautolog.core.runtime.node import CONTROLLERS, Peer
from tautolog.core.runtime.queues import LargeBatch
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Timer, is_set
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.records.batch import HEADER_SIZE

POLL_MS: Final = 20
"""Sockets free the room outside of the node's steps, so a timer looks for it."""


class AwaitedRoom:
    """The fetches that wait for the room for one batch. It keeps only the size of that batch."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.waiting: dict[WaitingConsumer, None] = {}


class LargeBatches:
    """The batches without room, the oldest first."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._awaited: dict[bytes, AwaitedRoom] = {}
        self._timer: Timer | None = None

    def admit(self, peer: Peer, partition: Partition, batch: Buffer, awaited: list[Watched]) -> LargeBatch | None:
        """Return the buffer to send in place of `batch`. Without room, `awaited` gets what to wait for."""
        queue = self._runtime.kept_answers
        # The header has the offset, the leader epoch, the length and the checksum.
        key = partition.topic_id + partition.index.to_bytes(4) + bytes(batch[:HEADER_SIZE])
        if peer.listener == CONTROLLERS or queue.has_room_for(key, len(batch)):
            return queue.batches.get(key) or LargeBatch(key, batch, set())
        queue.limited += 1
        awaited.append(self._awaited.setdefault(key, AwaitedRoom(len(batch))))
        self._schedule_poll()
        return None

    def _schedule_poll(self) -> None:
        if self._awaited and not is_set(self._timer):
            self._timer = self._runtime.after(POLL_MS, self._poll)

    def _poll(self) -> None:
        self._awaited = {key: room for key, room in self._awaited.items() if room.waiting}
        self._schedule_poll()
        for key, room in self._awaited.items():
            if self._runtime.kept_answers.has_room_for(key, room.size):
                next(iter(room.waiting)).complete()  # only one in a step, because each reads megabytes
                return
