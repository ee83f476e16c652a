"""The drill of the healing: brokers end one after the other, some lose or swap their data, and they return in any order.

A separate controller keeps the metadata, so each outage ends in a comparison of the logs. The drill knows which disk has which record.

* If all return within a session, and a disk that the metadata trusts has a record, that record is readable.
* Otherwise a record that any disk has is readable, or it is set aside and the cluster says so.
* No partition begins again with an empty log.
"""

from __future__ import annotations

from typing import Any, Final

from support.checked_cluster import CheckedCluster
from support.drills.clusters.writer import Writer
from support.drills.expecting import expect, fail
from tautolog.core.log import aside
from tautolog.protocol.records.record import batch_records
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import CONTROLLER_ID
from tautolog.sim.disk import Directory
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import SteppedProcess

_TOPIC: Final = "events"
_BROKERS: Final = (1, 2, 3)
_SESSION_MS, _RECOVERY_MS = 3000, 9000


class HealingDrill(CheckedCluster):
    """One drill. The checks of the steps are off, because these faults go beyond their guarantees."""

    def __init__(self, stream: Stream) -> None:
        settings = {
            "process.roles": "broker",
            "broker.session.timeout.ms": _SESSION_MS,
            "broker.heartbeat.interval.ms": 1000,
            "unclean.recovery.timeout.ms": _RECOVERY_MS,
            "min.insync.replicas": 2,
            "log.flush.offset.checkpoint.interval.ms": stream.pick([60_000, 500]),
        }
        self._missing: dict[int, set[str]] = {}
        super().__init__(stream, (CONTROLLER_ID, *_BROKERS), settings, checked=False)
        self.voters = self.voters[:1]
        self.processes[CONTROLLER_ID].settings["process.roles"] = "controller"
        self._writer = Writer(self, _TOPIC)
        self._copies: dict[int, Directory] = {}

    def make_node(self, process: SteppedProcess, **options: Any) -> Any:
        """Name the folders that are gone, as a server does from the list in its data directory."""
        return super().make_node(process, missing_folders=self._missing.pop(process.node_id, ()), **options)

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream = self.stream
        self.start()
        self.create(_TOPIC, [_BROKERS], {"internal.segment.bytes": stream.pick([1024, 1 << 20])})
        for _ in range(2):
            self._writer.write(stream.between(1, 3))
            self._copies = {node_id: self.processes[node_id].disk.directory() for node_id in _BROKERS}
            for _ in range(stream.between(1, 3)):
                self._writer.write(stream.between(1, 4))
                if stream.below(2):
                    self.elect(_TOPIC, 0, stream.pick(_BROKERS))
            self.wait(self.unsettled)
            self._writer.write()
            self.run(stream.pick([0, 300, 2500]))
            if not stream.pick([self._outage, self._outage, self._one_returns_older])():
                return

    def _order(self) -> list[int]:
        return sorted(_BROKERS, key=lambda _: self.stream.below(100))

    def _spoil(self, node_id: int) -> None:
        process = self.processes[node_id]
        match self.stream.below(4):
            case 0:
                process.replace_disk()
            case 1:
                paths = [one for one in process.disk.files() if one.startswith(_TOPIC)]
                self._missing[node_id] = {path.partition("/")[0] for path in paths}
                for path in paths:
                    process.disk.remove(path)
                process.disk.sync_all()
                process.disk.close()
            case _:
                process.disk.exchange(self._copies[node_id])

    def _one_returns_older(self) -> bool:
        """The others go on, so nothing is in doubt."""
        node_id = self.stream.pick(_BROKERS)
        self.processes[node_id].stop()
        self._spoil(node_id)
        self.run(self.stream.pick([0, 50]))
        self._writer.write(self.stream.below(3))
        self.processes[node_id].start()
        return self._account(all_readable=True)

    def _outage(self) -> bool:
        """Two disks have each acknowledged record, and one disk is spoiled."""
        stream, victim, at_once = self.stream, self.stream.pick(_BROKERS), self.stream.below(2)
        for node_id in self._order():
            process = self.processes[node_id]
            stream.pick([process.kill, process.stop, process.power_off])()
            if not at_once:
                self.run(50)
                self._writer.write(stream.below(3))
        self.run(50)
        if stream.below(5):
            self._spoil(victim)
        if stream.below(4) == 0:
            self.restart(CONTROLLER_ID)
            self.run(500)
        is_prompt = stream.below(2) == 0
        for node_id in self._order():
            self.processes[node_id].start()
            self.run(stream.below(600) if is_prompt else stream.pick([100, _SESSION_MS + 1500, _RECOVERY_MS + 1500]))
            leader = self.leading(_TOPIC)
            if leader is not None and leader.log_end_offset == 0:
                fail(
                    f"broker {leader.node_id} leads with an empty log, so it hands out offset 0 again",
                    Guarantee.NO_SILENT_LOSS,
                )
        return self._account(all_readable=is_prompt)

    def _account(self, *, all_readable: bool) -> bool:
        """Return whether the cluster is whole again."""
        self.wait(self.unsettled)
        self.run(100)
        for node_id in self._order()[:2]:
            self.elect(_TOPIC, 0, node_id)
            self.wait(self.unsettled)
            if lost := self._writer.acknowledged.keys() - self._writer.read_all():
                break
        errors = self.problems() - {"unacknowledged-set-aside", "records-maybe-lost"}
        if not lost:
            expect(
                "the errors of a cluster that has all records",
                errors if all_readable else set(),
                set(),
                Guarantee.NO_OPERATOR,
            )
        elif all_readable:
            fail(
                f"offset {min(lost)} is not readable, although a replica has returned with it in time",
                Guarantee.RECORDS_SURVIVE,
            )
        elif destroyed := lost - self._set_aside():
            fail(f"the last copy of offset {min(destroyed)} is removed", Guarantee.LAST_COPY)
        elif not errors:
            fail(f"offset {min(lost)} is set aside, and the cluster is healthy", Guarantee.NO_SILENT_LOSS)
        return not (lost or self.problems())

    def _set_aside(self) -> set[int]:
        return {
            record.offset
            for process in map(self.processes.__getitem__, _BROKERS)
            for entry in process.node.replicas.aside.entries.values()
            for batch, data in aside.batches(process.disk, entry)
            for record in batch_records(data, batch)
        }
