"""`support.cluster_world` with the requests of an operator and a consumer, for the partition `orders-0` on chosen brokers."""

from __future__ import annotations

from support.cluster_world import ClusterWorld
from tautolog.core.configs.definitions import Resource
from tautolog.core.runtime.node import Left
from tautolog.protocol.messages import alter_partition_reassignments as moves
from tautolog.protocol.messages import create_partitions, create_topics
from tautolog.protocol.messages import incremental_alter_configs as configs
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.records.record import records

TOPIC = "orders"


class OperatedCluster(ClusterWorld):
    """Only the first `voters` nodes vote, so a test can stop the others without an election. Node 1 gets the admin requests."""

    def __init__(self, brokers=4, voters=1, seed=1, **settings):
        super().__init__(seed, brokers, **{"replica_lag_time_max_ms": 2000} | settings)
        self.voters = self.voters[:voters]
        self.start()

    @property
    def image(self):
        """The latest metadata of all brokers."""
        up = (process.broker for process in self.processes.values() if process.up)
        return max(up, key=lambda broker: broker.metadata.end_offset).image

    @property
    def state(self):
        return self.image.partition(TOPIC, 0)

    def replica(self, node_id):
        return self.processes[node_id].broker.replicas.get(TOPIC, 0)

    def place(self, *replicas, name=TOPIC):
        """Create a topic with one partition for each list, and return the error code."""
        lists = [create_topics.CreatableReplicaAssignment(*one) for one in enumerate(replicas)]
        body = create_topics.CreateTopicsRequest([create_topics.CreatableTopic(name, -1, -1, lists)], 5000)
        error = self.ask(1, 19, 7, body).topics[0].error_code
        self.run(100)
        return error

    def add_partition(self, replicas=None):
        """Return the error code."""
        lists = replicas and [create_partitions.CreatePartitionsAssignment(replicas)]
        wish = create_partitions.CreatePartitionsTopic(TOPIC, len(self.image.topics[TOPIC].partitions) + 1, lists)
        return self.ask(1, 37, 3, create_partitions.CreatePartitionsRequest([wish], 5000)).results[0].error_code

    def reassign(self, replicas):
        """Return the error code. None cancels the move."""
        topic = moves.ReassignableTopic(TOPIC, [moves.ReassignablePartition(0, replicas)])
        answer = self.ask(1, 45, 1, moves.AlterPartitionReassignmentsRequest(topics=[topic]))
        return answer.responses[0].partitions[0].error_code

    def configure(self, values, kind=Resource.TOPIC, name=TOPIC):
        """Set configs, or delete them with None. Return the error code."""
        changes = [configs.AlterableConfig(key, int(value is None), value) for key, value in values.items()]
        body = configs.IncrementalAlterConfigsRequest([configs.AlterConfigsResource(kind, name, changes)])
        return self.ask(1, 44, 1, body).responses[0].error_code

    def write(self, *values, acks=-1):
        for value in values:
            self.produce(self.state.leader, TOPIC, 0, value, acks)
            self.run(30)

    def fetch(self, node_id, offset=0, *, epoch=-1, last_epoch=-1, **fields):
        """Return the answer for the partition."""
        topic = FetchTopic(TOPIC, partitions=[FetchPartition(0, epoch, offset, last_epoch, -1, 1 << 20)])
        body = FetchRequest(topics=[topic], **{"max_wait_ms": 0, "min_bytes": 1} | fields)
        return self.ask(node_id, 1, 12, body).responses[0].partitions[0]

    def values(self, node_id):
        """All values in the log of a replica."""
        log = self.replica(node_id).log
        return [one.value for one in records(log.read(log.start_offset, 1 << 30, log.end_offset, at_least_one=True))]

    def separate(self, node_id, *others):
        """Cut the connections of a node to these others, or to all."""
        for other in others or self.processes.keys() - {node_id}:
            self.cut |= {(node_id, other), (other, node_id)}

    def stop(self, *node_ids):
        """Kill brokers in turn, each after the one before it is fenced."""
        for node_id in node_ids:
            self.processes[node_id].kill()
            assert self.run(10_000, lambda node_id=node_id: self.image.brokers[node_id].fenced)
            self.run(50)

    def leave(self, node_id):
        """Begin a controlled shutdown. The returned list gets an item when the broker may stop."""
        process, left = self.processes[node_id], []
        process.on_step = lambda: left.extend(one for one in process.broker.outbox if isinstance(one, Left))
        process.step(process.broker.leave)
        return left

    def keep_changing_metadata(self):
        """Let the controller write a record in each millisecond, which is faster than any member can fetch."""
        controller = self.controller()
        controller.step(lambda _: controller.broker.controller.allocate_producer_ids(1, 0))
        self.after(1, self.keep_changing_metadata)
