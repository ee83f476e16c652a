"""Each log would survive a power cut at the begin of a sync, whichever of its unsynced changes are lost.

A real power cut ends the process of a broker, so a seed has only one or two, and they seldom meet a file that was replaced or removed too
early. This check cuts the power of a copy instead. The recovery of the copy must find all that was synced, and must build the same state
as a recovery from the batches that it has found.
"""

from __future__ import annotations

from functools import partial
from typing import Final
from zlib import crc32

from tautolog.core.broker import Broker
from tautolog.core.log.log import Log
from tautolog.core.log.segments.scan import scan
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.invariants import Check, Running
from tautolog.invariants.loading.rebuilt_indexes import RebuiltIndexes
from tautolog.invariants.loading.recoveries import (
    Recoveries,
    cost_of,
    is_cleaned,
    keep_only_batches,
    name_of,
)
from tautolog.invariants.loading.twin import loading, twin_of
from tautolog.sim.disk import Event, SimDisk
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause

_COST_PER_LOOK: Final = 400
_RESERVE: Final[dict[Event, int]] = {
    "truncate": -10_000,
    "rename": -3000,
    "remove": -3000,
    "replace": 0,
    "create": 1000,
}
"""The credit that must be left to check a folder after this event. So the frequent events leave some for the rare ones."""


class PowerCutsAreSurvived(Check):
    """Recovers copies of the folders whose files have changed."""

    def __init__(self, recoveries: Recoveries) -> None:
        self._recoveries = recoveries
        self._credit = self._draws = 0
        self._changed: dict[int, dict[str, int]] = {}
        """For each node, the folders with events since the last sync, each with its lowest reserve."""
        self._brokers: dict[SimDisk, Broker] = {}
        self._rebuilt: dict[SimDisk, RebuiltIndexes] = {}
        self._broken: CheckFailed | None = None

    def below(self, bound: int) -> int:
        """The chance of the power cuts. It takes nothing from the streams of the run."""
        self._draws += 1
        return (crc32(b"%d" % self._draws**3) >> 8) % bound

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        if disk not in self._brokers:
            self._rebuilt[disk] = RebuiltIndexes(disk, partial(self._logs, disk))
            disk.observers.append(partial(self._observe, disk))
        self._brokers[disk], self._changed[broker.node_id] = broker, {}

    def look(self, running: Running) -> None:  # noqa: ARG002  # the signature of a check
        """Report what the last syncs have shown. An exception in the middle of a sync would look like a fault of the disk."""
        self._credit = min(self._credit + _COST_PER_LOOK, 10 * _COST_PER_LOOK)
        if self._broken is not None:
            raise self._broken

    finish = look

    def _logs(self, disk: SimDisk) -> list[Log]:
        return [one.log for one in self._brokers[disk].replicas.partitions.values()]

    def _observe(self, disk: SimDisk, event: Event, path: str) -> None:
        broker = self._brokers[disk]
        changed = self._changed[broker.node_id]
        if event in _RESERVE and "/" in path:
            folder = path.partition("/")[0]
            changed[folder] = min(_RESERVE[event], changed.get(folder, _RESERVE[event]))
        elif event == "sync-begin" and changed and self._broken is None and not disk.lost_a_sync:
            folders = sorted(changed.items(), key=lambda item: item[1])
            changed.clear()
            try:
                for folder, reserve in folders:
                    if self._credit > reserve and not disk.is_damaged(folder):
                        self._credit -= self._check(broker, disk, folder)
            except CheckFailed as error:
                self._broken = error

    def _check(self, broker: Broker, disk: SimDisk, folder: str) -> int:
        if folder == METADATA_FOLDER:
            twin = twin_of(broker, disk.after_power_cut(folder, self))
            with loading(broker.node_id, "after a power cut, the metadata log"):
                twin.quorum.log.open()
            if twin.quorum.log.has_loss and not disk.losses.of(Cause.MISTAKE, folder):
                raise CheckFailed(broker.node_id, "a power cut would pass for a loss of metadata", Guarantee.DURABLE)
            return 2000 + 20 * (twin.quorum.log.end_offset - twin.quorum.log.start_offset)
        partitions = (one for one in broker.replicas.partitions.values() if one.log.folder == folder)
        return sum(self._check_log(broker, disk, partition) for partition in partitions)

    def _check_log(self, broker: Broker, disk: SimDisk, partition: Partition) -> int:
        live, copy = partition.log, disk.after_power_cut(partition.log.folder, self)
        what = f"after a power cut, {name_of(live)}"

        def report(level: str, text: str) -> None:
            if self._rebuilt[disk].explains(text):
                return
            # A truncation to the start of a log removes the files of its deleted records at once.
            if (
                live.start_offset == live.end_offset
                and not live.segments
                and (text.endswith("rebuilt") or ": scanned again" in text)
            ):
                return
            # A warning may say that unsynced records are removed. But all files that a checkpoint refers to were synced before it.
            if level == "error" or (
                level == "warning" and not text.endswith(("removed", "later segment", "later segments"))
            ):
                raise CheckFailed(broker.node_id, f"{what} reports: {text}", Guarantee.DURABLE)

        loaded = self._recoveries.recover(broker, partition, copy, what, report)
        with disk.without_faults():
            synced = _synced_batches(disk, live, live)
        if lost := sorted(synced - _synced_batches(copy, loaded, live)):
            text = f"{what} lacks the batch at offset {lost[0]}, which is below the recovery point {live.checkpoints.recovery_point}"
            raise CheckFailed(broker.node_id, text, Guarantee.DURABLE)
        cost = cost_of(loaded) + 6 * len(synced)
        if is_cleaned(live) or is_cleaned(loaded) or not loaded.segments:
            return cost
        keep_only_batches(copy, loaded)
        alone = self._recoveries.recover(broker, partition, copy, what)
        if found := self._recoveries.difference(partition, loaded, alone):
            raise CheckFailed(broker.node_id, found.text(what, "in its batches"), Guarantee.RESTORED)
        return cost + cost_of(alone)


def _synced_batches(disk: SimDisk, log: Log, live: Log) -> set[int]:
    """The last offsets of the batches of `log` that are between the start and the recovery point of the live log."""
    segments = (segment for segment in log.segments if segment.base_offset < live.checkpoints.recovery_point)
    found = (one for segment in segments for one in scan(disk, segment.log_path, 0, segment.size, verify=False))
    return {
        batch.last_offset
        for _, batch, _ in found
        if live.start_offset <= batch.last_offset < live.checkpoints.recovery_point
    }
