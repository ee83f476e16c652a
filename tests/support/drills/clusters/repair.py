"""The drill of the repair: old batches change on the disks of replicas that compact at their own times, stay away and start again.

Damage is repaired in time if any replica has a good copy, and reported for as long as none has. No record goes unless an operator names it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from support.checked_cluster import CheckedCluster
from support.drills.clusters.writer import Writer
from support.drills.expecting import expect, fail
from tautolog.core.configs.definitions import Resource
from tautolog.core.repair import repairs, scrubber
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.sim import damage, requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_TOPIC: Final = "events"
_KIND: Final = "damaged-segment"
_CHECKPOINT_MS, _SCRUB_MS, _CLEANER_MS = 500, 2000, 300
_FOUND_MS: Final = _SCRUB_MS + 2000


class RepairDrill(CheckedCluster):
    """One drill. Without a background check, only a read finds the damage, and only the repair's own timer tries again."""

    def __init__(self, stream: Stream) -> None:
        scripts = [self._repair, self._repair_metadata, self._wait_for_copy, self._repair, self._discard]
        self._script = stream.pick(scripts)
        self._compacts = self._script == self._repair and stream.below(3) > 0
        self._scrubs = self._script != self._wait_for_copy or stream.below(2) == 0
        settings = {
            scrubber.RATE: stream.pick([1 << 30, 2 << 20]) * self._scrubs,
            scrubber.INTERVAL: _SCRUB_MS,
            "log.flush.offset.checkpoint.interval.ms": _CHECKPOINT_MS,
            "log.cleaner.backoff.ms": _CLEANER_MS,
            "log.cleaner.min.cleanable.ratio": 0.01,
            "metadata.log.max.record.bytes.between.snapshots": stream.pick([20_971_520, 300]),
        }
        brokers = {self._discard: 1, self._repair_metadata: 1, self._wait_for_copy: 2}.get(
            self._script, stream.between(2, 3)
        )
        super().__init__(stream, range(1, brokers + 1), settings, checked=brokers > 1, look_ms=500)
        self._writer = Writer(self, _TOPIC, keys=stream.pick([3, 8]) * self._compacts)

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream = self.stream
        if self._compacts and stream.below(4):  # it keeps what the others remove
            self.processes[stream.pick(list(self.processes))].settings["log.cleaner.enable"] = "false"
        self.start()
        configs = {"cleanup.policy": "compact", "delete.retention.ms": stream.pick([100, 86_400_000])}
        self.create(
            _TOPIC, [list(self.processes)], {"internal.segment.bytes": 1024} | (configs if self._compacts else {})
        )
        self._write()
        self._script()
        expect("the problems after the repair", self.problems(), set(), Guarantee.DESCRIPTIONS)
        for node_id in self.processes:
            self.elect(_TOPIC, 0, node_id)
            self.wait(self.unsettled)
            offsets = self._writer.read_all()
            if not self._compacts and (lost := self._writer.acknowledged.keys() - offsets):
                fail(f"broker {node_id} lacks offset {min(lost)} after the repair", Guarantee.LAST_COPY)

    def _write(self) -> None:
        for _ in range(3):
            self._writer.write(self.stream.between(3, 7))
            if self._script == self._repair and self.stream.below(2):
                self._writer.transact()
            self.run(_CLEANER_MS * self._compacts)
        self.wait(self.unsettled)
        self.run(2 * _CHECKPOINT_MS)

    def _spoil(self, node_id: int) -> None:
        process = self.processes[node_id]
        log = process.node.replicas.get(_TOPIC, 0).log
        for _ in range(self.stream.pick([1, 1, 2, 4])):
            choice = self.stream.below(1 << 40)
            damage.spoil_old_batch(
                process.disk, choice, lambda folder: log.unchecked_from if folder == log.folder else 0
            )

    def _unrepaired(self) -> Iterator[str]:
        for process in self.processes.values():
            yield from (f"broker {process.node_id} has not repaired {one.path}" for one in process.disk.unrepaired)
        yield from self.unsettled()
        yield from (f"a broker reports {kind}" for kind in self.problems())

    def _wait_for_report(self, within_ms: int) -> None:
        self.wait(lambda: [] if _KIND in self.problems() else ["no broker reports the damage"], within_ms)

    def _repair(self) -> None:
        """One replica stays intact, because a merge needs its whole log."""
        stream = self.stream
        for _ in range(2):
            intact = stream.pick(list(self.processes))
            victims = [one for one in self.processes if one != intact]
            for node_id in victims:
                self._spoil(node_id)
            restarts = stream.below(3) == 0
            if restarts:
                self.run(_FOUND_MS, lambda: any(one.node.repairs.unrepaired for one in self.up.values()))
                self.run(stream.below(25))
                self.restart(stream.pick(victims))
            self._writer.write(stream.below(3))
            self.wait(self._unrepaired, 2 * _FOUND_MS + 20_000 * (restarts or self._compacts))
            self._write()

    def _wait_for_copy(self) -> None:
        self._spoil(1)
        spoiled = list(self.processes[1].disk.unrepaired)
        self.processes[2].kill()
        if not spoiled:
            self.processes[2].start()
            self.wait(self._unrepaired)
            return
        for one in () if self._scrubs else spoiled:
            self.ask(1, requests.fetch(_TOPIC, one.offset, max_bytes=1 << 20), 12)
        self._wait_for_report(_FOUND_MS if self._scrubs else 200)
        self.run(self.stream.pick([100, 3000, 12_000]))
        expect("the problems without a good copy", self.problems(), {_KIND}, Guarantee.NO_SILENT_LOSS)
        self.processes[2].start()
        if self._scrubs:
            self.wait(self._unrepaired, repairs.PAUSE_MS[1] + 3000)
        else:  # a read of the first damaged batch need not have found the others
            self.wait(lambda: [f"a broker reports {kind}" for kind in self.problems()], repairs.PAUSE_MS[1] + 3000)
            self._writer.read_all()
            self.wait(self._unrepaired)

    def _discard(self) -> None:
        """The advice of the only replica ends its problem. An entry for other offsets removes nothing."""
        process, given_up = self.processes[1], set[int]()
        self._spoil(1)
        self.admin(requests.alter_configs("1", {repairs.DISCARD: f"{_TOPIC}-0:900-901"}, Resource.BROKER))
        spoiled = list(process.disk.unrepaired)
        self.run(2 * _FOUND_MS)
        expect("the damage without an operator", list(process.disk.unrepaired), spoiled, Guarantee.LAST_COPY)
        for _ in spoiled:
            advice = [one.advice for one in process.node.problems.now() if one.kind == _KIND]
            if process.disk.unrepaired and not advice:
                fail("the only replica does not report its damage", Guarantee.NO_SILENT_LOSS)
            for names in (one.rpartition("=")[2] for one in advice):
                for first, last in re.findall(r":(\d+)-(\d+)", names):
                    given_up.update(range(int(first), int(last) + 1))
                self.admin(requests.alter_configs("1", {repairs.DISCARD: names}, Resource.BROKER))
                self.run(repairs.PAUSE_MS[1] + 1000)
        self.wait(self._unrepaired, 0)
        if len(given_up) > 6 * len(spoiled):  # a fault changes at most two batches
            fail(f"{len(spoiled)} faults cost the offsets {sorted(given_up)}", Guarantee.LAST_COPY)
        for offset in given_up:
            self._writer.acknowledged.pop(offset, None)

    def _repair_metadata(self) -> None:
        """The only voter must repair its files while it runs, because its next start would lose or refuse them."""
        process, stream = self.processes[1], self.stream
        process.stop()  # the check leaves out what this process has just appended
        process.start()
        self.wait(self.unsettled)
        files = {path: data for path, data in process.disk.durable_files(METADATA_FOLDER).items() if data}
        newest = sorted(path for path in files if path.endswith(".checkpoint"))[-1:]
        path = stream.pick([*(one for one in files if one.endswith(".log")), *newest])
        process.disk.rot(path, stream.between(61, 66), 1 << stream.below(8))
        self.run(_FOUND_MS + 3000)
        process.kill()
        process.start()
        self.wait(self.unsettled)
        expect(
            "the topics after a repair of the metadata", list(self.image.topics), [_TOPIC], Guarantee.METADATA_SURVIVES
        )
