"""A log stores what it was given, at the next offset, in segments of the configured size and age, and syncs it in time."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from tautolog.core.partition.produce.flushes import NEVER
from tautolog.core.runtime.node import Call
from tautolog.core.runtime.ports import Instant
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Node, Observer, Replica, Rule
from tautolog.protocol.messages._base import Buffer
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.records.batch import Batch, check
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


class Appends(Rule):
    """Checks the header of each batch that a leader appends, and its segment."""

    def opened(self, replica: Replica) -> None:
        """Observe the end of the log."""

        def append(append: Callable[..., None], data: Buffer, batches: list[Batch], now: Instant) -> None:
            if replica.update().leads and batches[0].base_offset != replica.log.end_offset:
                text = f"the leader appends offset {batches[0].base_offset}, but its log ends at {replica.end}"
                replica.fail(text, Guarantee.OFFSETS_GROW)
            append(data, batches, now)

        probes.LOG_APPEND.around(replica.log, append)

    def appending(self, replica: Replica, entry: Entry) -> None:
        """The batch has the leader's epoch and a right checksum, and it fits into its segment."""
        batch, config, what = entry.batch, replica.log.config, f"the batch at offset {entry.base}"
        if entry.epoch != replica.leader_epoch:
            replica.fail(
                f"{what} has epoch {entry.epoch}, and its leader {replica.leader_epoch}", Guarantee.REPLICAS_AGREE
            )
        if not check(entry.data, 0, batch):
            replica.fail(f"{what} is stored with a wrong checksum", Guarantee.READS)
        if entry.position and entry.position + batch.size > config.segment_bytes:
            replica.fail(f"{what} does not fit into its segment of {config.segment_bytes} bytes", Guarantee.PROGRESS)
        first = replica.at(replica.log.segments[-1].base_offset)
        # the age of a segment comes from its first header, which may be damaged
        if entry.position and first is not None and first.batch.max_timestamp >= 0 and not replica.is_damaged:
            age_ms = batch.max_timestamp - first.batch.max_timestamp
            if age_ms > config.segment_ms:
                text = f"{what} joins a segment that is {age_ms} ms older, but segment.ms is {config.segment_ms}"
                replica.fail(text, Guarantee.PROGRESS)


class FlushedRecords(Rule):
    """Without `--fsync always`, nobody learns that a replica has `flush.messages` records that are not durable."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._recovered_to: dict[Replica, int] = {}

    def opened(self, replica: Replica) -> None:
        """The records of an earlier process do not count."""
        self._recovered_to[replica] = replica.end

    def calling(self, node: Node, call: Call) -> None:
        """A follower reports its records with its next fetch."""
        for topic in call.body.topics if type(call.body) is FetchRequest and not node.always else ():
            for wanted in topic.partitions:
                if replica := node.replica("", wanted.partition, topic.topic_id):
                    self._check(replica, wanted.fetch_offset, "a follower reports")

    def advanced(self, replica: Replica, before: int) -> None:
        """A leader commits them."""
        if replica.leads and not replica.node.always and replica.high_watermark > before:
            self._check(replica, replica.high_watermark, "the leader commits")

    def _check(self, replica: Replica, offset: int, what: str) -> None:
        config = replica.log.config
        # A sync for flush.ms holds no record, but the count begins again with it.
        if config.flush_messages == NEVER or config.flush_ms != NEVER or any(one != config for one in replica.configs):
            return
        if not replica.is_durable(offset):
            unsynced = replica.between(max(replica.durable_end, self._recovered_to[replica]), offset)
            if (count := sum(entry.batch.record_count for entry in unsynced)) >= config.flush_messages:
                text = f"{what} offset {offset} with {count} unsynced records, but flush.messages is {config.flush_messages}"
                replica.fail(text, Guarantee.DURABLE)


class Checksums(Rule):
    """The damage of one disk does not spread to the other replicas."""

    def opened(self, replica: Replica) -> None:
        """Observe the appends of a follower, too."""
        probes.LOG_APPEND.around(replica.log, partial(self._append, replica))

    def _append(
        self, replica: Replica, append: Callable[..., None], data: Buffer, batches: list[Batch], now: Instant
    ) -> None:
        for batch in batches:
            if not check(data, batch.position, batch):
                replica.fail(f"the damaged batch at offset {batch.base_offset} is copied", Guarantee.REPLICAS_AGREE)
        append(data, batches, now)
