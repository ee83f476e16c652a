"""Real brokers end one after the other, some lose or swap their data, and they return in any order.

A separate controller keeps the metadata, so each outage ends in a comparison of the logs.

* If all return within a session, and a disk that the metadata trusts has a record, that record is readable.
* Otherwise a record that any disk has is readable, or it is set aside and the cluster says so.
* No partition begins again with an empty log.
"""

import pytest

from support.clusters.checked_cluster import CheckedCluster
from support.clusters.checked_writer import Writer
from support.draws import drawn
from support.sizes import size
from tautolog.core.log.corruption import aside
from tautolog.protocol.records.record import batch_records
from tautolog.sim.cluster import CONTROLLER_ID

TOPIC = "events"
BROKERS = (1, 2, 3)
SESSION_MS, RECOVERY_MS = 3000, 9000


class Cluster(CheckedCluster):
    """The checks of the steps are off, because these faults go beyond their guarantees."""

    def __init__(self, draws):
        settings = {
            "process.roles": "broker",
            "broker.session.timeout.ms": SESSION_MS,
            "broker.heartbeat.interval.ms": 1000,
            "unclean.recovery.timeout.ms": RECOVERY_MS,
            "min.insync.replicas": 2,
            "log.flush.offset.checkpoint.interval.ms": draws.choose("ms between checkpoints", [60_000, 500]),
        }
        super().__init__(draws, (CONTROLLER_ID, *BROKERS), settings, checked=False)
        self.draw_limits()
        self.voters = self.voters[:1]
        self.processes[CONTROLLER_ID].settings["process.roles"] = "controller"
        self._writer = Writer(self, TOPIC)
        self._copies = {}
        self.start()
        self.create(TOPIC, [BROKERS], {"internal.segment.bytes": draws.pick([1024, 1 << 20])})

    def work(self):
        draws = self.draws
        self._writer.write(draws.between(1, 3))
        draws.step("back up all disks")
        self._copies = {node_id: self.processes[node_id].disk.directory() for node_id in BROKERS}
        for _ in range(draws.between(1, 3)):
            self._writer.write(draws.between(1, 4))
            if draws.below(2):
                self.elect(TOPIC, 0, draws.pick(BROKERS))
        self.wait(self.unsettled)
        self._writer.write()
        self.run(draws.choose("a pause of ms", [0, 300, 2500]))

    def _order(self):
        return sorted(BROKERS, key=lambda _: self.draws.below(100))

    def _spoil(self, node_id):
        process = self.processes[node_id]
        match self.draws.choose(f"broker {node_id} gets", ["its backup", "its backup", "a new disk", "no folder"]):
            case "a new disk":
                process.replace_disk()
            case "no folder":
                paths = [one for one in process.disk.files() if one.startswith(TOPIC)]
                for path in paths:
                    process.disk.remove(path)
                process.disk.sync_all()
                process.disk.close()
            case _:
                process.disk.exchange(self._copies[node_id])

    def one_returns_older(self):
        """The others go on, so nothing is in doubt."""
        node_id = self.draws.pick(BROKERS)
        self.draws.step(f"stop broker {node_id}, and start it again")
        self.processes[node_id].stop()
        self._spoil(node_id)
        self.run(self.draws.pick([0, 50]))
        self._writer.write(self.draws.below(3))
        self.processes[node_id].start()
        return self._account(all_readable=True)

    def outage(self):
        """Two disks have each acknowledged record, and one disk is spoiled."""
        draws, victim, at_once = self.draws, self.draws.pick(BROKERS), self.draws.below(2)
        draws.step(f"end all brokers {'at once' if at_once else 'in turn'}")
        for node_id in self._order():
            self.end_somehow(node_id)
            if not at_once:
                self.run(50)
                self._writer.write(draws.below(3))
        self.run(50)
        if not draws.happens(200_000):
            self._spoil(victim)
        if draws.happens(250_000):
            self.restart(CONTROLLER_ID)
            self.run(500)
        is_prompt = draws.below(2) == 0
        for node_id in self._order():
            self.processes[node_id].start()
            pauses_ms = range(600) if is_prompt else [100, SESSION_MS + 1500, RECOVERY_MS + 1500]
            self.run(draws.choose(f"broker {node_id} starts; then a pause of ms", pauses_ms))
            leader = self.leading(TOPIC)
            assert leader is None or leader.log_end_offset != 0, (
                f"broker {leader.node_id} leads with an empty log, so it hands out offset 0 again"
            )
        return self._account(all_readable=is_prompt)

    def _account(self, *, all_readable):
        """Return whether the cluster is whole again."""
        self.wait(self.unsettled)
        self.run(100)
        for node_id in self._order()[:2]:
            self.elect(TOPIC, 0, node_id)
            self.wait(self.unsettled)
            if lost := self._writer.acknowledged.keys() - self._writer.read_all():
                break
        errors = self.problems() - {"unacknowledged-set-aside", "records-maybe-lost"}
        if all_readable:
            assert not lost, "a replica has returned with these offsets in time"
            assert not errors
        elif lost:
            assert lost <= self._set_aside(), "the last copy is removed"
            assert errors, "records are set aside, and the cluster is healthy"
        return not (lost or self.problems())

    def _set_aside(self):
        return {
            record.offset
            for process in map(self.processes.__getitem__, BROKERS)
            for entry in process.node.replicas.aside.entries.values()
            for batch, data in aside.batches(process.disk, entry)
            for record in batch_records(data, batch)
        }


@pytest.mark.slow
@drawn(size(8, 150))
def test_acknowledged_record_is_readable_or_set_aside_and_reported(draws):
    cluster = Cluster(draws)
    for _ in range(2):
        cluster.work()
        if not draws.pick([cluster.outage, cluster.outage, cluster.one_returns_older])():
            break
