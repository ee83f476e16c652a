"""`support.clusters.cluster_world` with the requests of an operator and a consumer, for the partition `orders-0` on chosen brokers."""

from __future__ import annotations

from support.clusters.cluster_world import ClusterWorld
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.records.record import records
from tautolog.sim import requests

TOPIC = "orders"


class OperatedCluster(ClusterWorld):
    """Only the first `voters` nodes vote, so a test can stop the others without an election. Node 1 gets the admin requests."""

    def __init__(self, brokers=4, voters=1, seed=1, **settings):
        super().__init__(seed, brokers, **{"replica_lag_time_max_ms": 2000} | settings)
        self.voters = self.voters[:voters]
        self.start()

    @property
    def state(self):
        return self.image.partition(TOPIC, 0)

    def replica(self, node_id):
        return self.processes[node_id].broker.replicas.get(TOPIC, 0)

    def place(self, *replicas, name=TOPIC):
        """Create a topic with one partition for each list, and return the error code."""
        body = requests.place_topic(name, replicas, timeout_ms=5000)
        error = self.ask(1, body, 7).topics[0].error_code
        self.run(100)
        return error

    def add_partition(self, replicas=None):
        """Return the error code."""
        count = len(self.image.topics[TOPIC].partitions) + 1
        return (
            self.ask(1, requests.create_partitions(TOPIC, count, replicas and [replicas], timeout_ms=5000), 3)
            .results[0]
            .error_code
        )

    def reassign(self, replicas):
        """Return the error code. None cancels the move."""
        return self.ask(1, requests.reassign(TOPIC, 0, replicas), 1).responses[0].partitions[0].error_code

    def configure(self, values, kind=Resource.TOPIC, name=TOPIC):
        """Set configs, or delete them with None. Return the error code."""
        return self.ask(1, requests.alter_configs(name, values, kind), 1).responses[0].error_code

    def write(self, *values, acks=-1):
        for value in values:
            self.produce(self.state.leader, TOPIC, 0, value, acks)
            self.run(30)

    def fetch(self, node_id, offset=0, **fields):
        """Return the answer for the partition."""
        body = requests.fetch(TOPIC, offset, **{"min_bytes": 1} | fields)
        return self.ask(node_id, body, 12).responses[0].partitions[0]

    def values(self, node_id):
        """All values in the log of a replica."""
        log = self.replica(node_id).log
        return [
            one.value for one in records(log.reader.read(log.start_offset, 1 << 30, log.end_offset, at_least_one=True))
        ]

    def stop(self, *node_ids):
        """Kill brokers in turn, each after the one before it is fenced."""
        for node_id in node_ids:
            self.processes[node_id].kill()
            assert self.run(10_000, lambda node_id=node_id: self.image.brokers[node_id].fenced)
            self.run(50)

    def keep_changing_metadata(self):
        """Let the controller write a record in each millisecond, which is faster than any member can fetch."""
        controller = self.controller()
        controller.step(lambda _: controller.broker.controller.allocate_producer_ids(1, 0))
        self.after(1, self.keep_changing_metadata)
