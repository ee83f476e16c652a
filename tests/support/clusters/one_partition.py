"""A stepped cluster with the topic `t` on the nodes 1 to 3, whose records are numbers."""

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.log.checkpoints.checkpoint import Checkpoint
from tautolog.core.log.corruption import aside
from tautolog.core.log.epochs import NO_EPOCH, EpochCache
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.records.record import records
from tautolog.sim import requests

SESSION_MS = 3000
OTHER = 4
"""The only voter. It has no replica, so the metadata stays whatever happens to the other nodes."""


class World(ClusterWorld):
    def __init__(self, replicas=(1, 2, 3), *, partitions=1, voters=(OTHER,), **options):
        super().__init__(1, max(OTHER, *voters), **options)
        self.voters = [self.voter(node_id) for node_id in voters]
        self.start()
        self.count = 0
        body = requests.place_topic("t", [replicas] * partitions, timeout_ms=5000)
        assert not self.ask(OTHER, body, 7).topics[0].error_code
        self.run(100)

    @property
    def state(self):
        return self.processes[OTHER].broker.image.partition("t", 0)

    def write(self, count):
        for _ in range(count):
            self.count += 1
            value = b"%d" % self.count
            self.produce(self.state.leader, "t", 0, value)
            assert self.run(1000, lambda value=value: value in self.acknowledged.get(("t", 0), {}).values())

    def delete(self, offset):
        """Return the error code of DeleteRecords."""
        return self.ask(self.state.leader, requests.delete_records("t", offset), 2).topics[0].partitions[0].error_code

    def replica(self, node_id):
        return self.processes[node_id].broker.replicas.get("t", 0)

    def values(self, node_id):
        log = self.replica(node_id).log
        return [
            int(one.value)
            for one in records(log.reader.read(log.start_offset, 1 << 20, log.end_offset, at_least_one=True))
        ]

    def set_aside(self, node_id):
        return [(one.first_offset, one.end_offset) for one in aside.entries(self.processes[node_id].disk)]

    def problems(self, node_id):
        return [one.kind for one in self.processes[node_id].broker.problems.now()]

    def copy(self, node_id):
        return self.processes[node_id].disk.copy(), self.processes[node_id].directory_id

    def kill(self, *node_ids, power=False):
        for node_id in node_ids:
            process = self.processes[node_id]
            process.power_off() if power else process.kill()
            self.run(100)

    def stop(self, *node_ids):
        """Unlike `kill`, this saves the high watermarks."""
        for node_id in node_ids:
            self.run(600)
            self.processes[node_id].broker.stop(self.instant())
            self.kill(node_id)

    def restart(self, *node_ids):
        for node_id in node_ids:
            self.processes[node_id].start()
            assert self.run(10_000, lambda node_id=node_id: self.processes[node_id].ready), self.reports
        self.run(100)

    def in_sync(self, *node_ids):
        assert self.run(2 * SESSION_MS, lambda: sorted(self.state.isr) == list(node_ids)), (self.state, self.reports)
        self.run(600)

    def give_up(self):
        self.ask(OTHER, ElectLeadersRequest(UNCLEAN, None), 2)
        self.run(100)


def without_start_epochs(patch):
    """Let logs forget the epoch of their last deleted record, as before data version 6."""
    patch.setattr(EpochCache, "start_after", lambda epochs, _, offset: epochs.truncate_from_start(offset))
    encode = Checkpoint.encode
    patch.setattr(Checkpoint, "encode", lambda checkpoint: encode(checkpoint._replace(start_epoch=NO_EPOCH)))
