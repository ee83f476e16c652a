"""The queue of logs that are still to be opened.

A broker may get thousands of partitions in one change of the metadata, and recovering a single log may take seconds. So logs are opened
in slices, in the order of the metadata. A request for a queued partition lets it jump the queue.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping

import attrs

from tautolog.common.steps import FILE
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.log_manager import OPEN_AGAIN_MS
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Job, Work
from tautolog.protocol.topic_partition import TopicPartition


@attrs.define(eq=False)
class OpeningQueue:
    """`opening` returns the work that opens a partition and adds it to `partitions`."""

    _runtime: Runtime
    _metadata: Metadata
    _partitions: Mapping[TopicPartition, Partition]
    _opening: Callable[[Topic, int], Work]
    queued: OrderedDict[TopicPartition, Work | None] = attrs.Factory(OrderedDict)
    """Each partition, with the rest of its work if that has begun."""
    in_first_slice: bool = False
    """Whether `start` is running, so that the other subscribers have yet to hear of this change of the metadata."""
    _job: Job | None = None

    def start(self) -> None:
        """Open as many logs as this step allows, and the others in later steps."""
        if self.queued and (self._job is None or not self._job.running):
            self.in_first_slice = True
            try:
                self._job = self._runtime.slices.urgent.start("the opening of logs", self._opening_all())
            finally:
                self.in_first_slice = False

    def prefer(self, key: TopicPartition) -> None:
        """Begin with this log now, if it is queued and has not begun."""
        if key in self.queued and self.queued[key] is None:
            self._advance(key)

    def _opening_all(self) -> Work:
        try:
            while self.queued:
                yield self._advance(next(iter(self.queued)))
        except Exception:
            self._runtime.after(OPEN_AGAIN_MS, self._metadata.publish)  # calls `start` again, for the other logs
            raise

    def _advance(self, key: TopicPartition) -> int:
        """Work on one log, and return the cost. A long recovery is interrupted, and goes to the front of the queue."""
        (name, index), spent = key, 0
        work = self.queued.pop(key) or self._opening(self._metadata.image.topics[name], index)
        for cost in work:
            spent += cost
            if spent > 5 * FILE:
                self.queued[key] = work
                self.queued.move_to_end(key, last=False)
                return spent
        partition = self._partitions.get(key)
        return spent + FILE + (2 * FILE if partition is None or partition.log.segments else 0)
