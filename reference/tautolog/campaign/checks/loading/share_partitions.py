"""The next leader of a share-partition would read the records in flight that the present one has, without their locks."""

# ruff: noqa: SLF001  # these checks compare private state

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tautolog.campaign.checks import Check, Running
from tautolog.core.broker import Broker
from tautolog.core.errors import ErrorCode
from tautolog.core.share.batches import FINISHED, RecordState, Stored, name_of
from tautolog.core.share.in_flight import InFlight, Run
from tautolog.core.share.leader import SharePartition
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.steps import BrokenInvariant


class SharePartitionsLoad(Check):
    """Compares each share-partition that waits for no write with the state in its share coordinator."""

    def __init__(self) -> None:
        self._failed: set[SharePartition] = set()
        """After a failed write, nobody knows whether the coordinator has the change."""

    def watch(self, broker: Broker, disk: SimDisk) -> None:  # noqa: ARG002  # the signature of a check
        """Note the writes that fail."""
        leader = broker.share_fetches.leader
        written = leader._written

        def noting(shared: SharePartition, queue: Any, error: ErrorCode) -> None:
            if error:
                self._failed.add(shared)
            written(shared, queue, error)

        vars(leader).update(_written=noting)

    def look(self, running: Running) -> None:
        """See `Check.look`."""
        for broker, _ in running:
            for group in broker.share_fetches.leader._groups.values():
                for shared in group.values():
                    if shared.in_flight and shared.in_flight.runs and not shared.writes and shared not in self._failed:
                        self._check(broker, shared, shared.in_flight, running)

    def _check(self, broker: Broker, shared: SharePartition, live: InFlight, running: Running) -> None:
        stored = _stored(shared, running)
        if stored is None or (stored.state_epoch, stored.leader_epoch) != (shared.state_epoch, shared.leader_epoch):
            return
        loaded = InFlight(stored, live.limits)
        for run in live.runs:
            if run.state is RecordState.ARCHIVED and not run.rejected:
                continue  # gaps and aborted records are archived only in memory, because the next leader finds them again
            wanted = _as_stored(run)
            for offset, found in _states(loaded, run.first, run.last):
                if found != wanted:
                    what = f"share group {shared.key.group_id} in {shared.partition.topic}-{shared.key.partition}"
                    text = f"{what}: offset {offset} is {wanted}, but {found} after a load from the share coordinator"
                    raise BrokenInvariant(broker.node_id, text, Guarantee.RESTORED)


def _stored(shared: SharePartition, running: Running) -> Stored | None:
    """The state in the coordinator, unless a broker that runs knows of a later coordinator than this one."""
    name = name_of(*shared.key)
    partitions = [(one, broker) for broker, _ in running if (one := broker.share_coordinator.journal.partition(name))]
    latest = max((broker.metadata.end_offset for broker, _ in running), default=0)
    for partition, broker in partitions:
        coordinator = broker.share_coordinator
        if (
            partition.leads
            and broker.metadata.end_offset == latest
            and partition.index not in coordinator.journal.unread
        ):
            return coordinator._states.get(shared.key)
    return None


def _as_stored(run: Run) -> str:
    """A delivery is stored when it ends."""
    if run.state is RecordState.ACQUIRED:
        return _text(RecordState.AVAILABLE, run.deliveries - 1)
    return _text(run.state, run.deliveries)


def _text(state: RecordState, deliveries: int) -> str:
    return "finished" if state in FINISHED else f"{state.name.lower()} after {deliveries} deliveries"


def _states(loaded: InFlight, first: int, last: int) -> Iterator[tuple[int, str]]:
    """Yield the states of the records from `first` to `last`, each with its first offset."""
    if first < loaded.start_offset:
        yield first, _text(RecordState.ARCHIVED, 0)
    for run in loaded.runs:
        if run.first <= last and first <= run.last:
            yield max(first, run.first), _text(run.state, run.deliveries)
    if last >= loaded.end_offset:
        yield max(first, loaded.end_offset), _text(RecordState.AVAILABLE, 0)
