"""A log stores what it was given, at the next offset, in segments of the configured size and age."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from tautolog.campaign.checks.logs import Entry
from tautolog.campaign.checks.observer import Replica, Rule, around
from tautolog.core.messages._base import Buffer
from tautolog.core.ports import Instant
from tautolog.core.records.batch import Batch, check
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

        around(replica.log, "append", append)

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
        if entry.position and first is not None and first.batch.max_timestamp >= 0:
            age_ms = batch.max_timestamp - first.batch.max_timestamp
            if age_ms > config.segment_ms:
                text = f"{what} joins a segment that is {age_ms} ms older, but segment.ms is {config.segment_ms}"
                replica.fail(text, Guarantee.PROGRESS)


class Checksums(Rule):
    """The damage of one disk does not spread to the other replicas."""

    reads_logs = False

    def opened(self, replica: Replica) -> None:
        """Observe the appends of a follower, too."""
        around(replica.log, "append", partial(self._append, replica))

    def _append(
        self, replica: Replica, append: Callable[..., None], data: Buffer, batches: list[Batch], now: Instant
    ) -> None:
        for batch in batches if self.observer.damaged else ():
            if not check(data, batch.position, batch):
                replica.fail(f"the damaged batch at offset {batch.base_offset} is copied", Guarantee.REPLICAS_AGREE)
        append(data, batches, now)
