"""The parts of an active controller without a quorum and without a disk. The test plays the brokers, and a decision costs almost no time."""

from support.broker.runtime import FakeRuntime
from tautolog.core.channel import BrokerChannel
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partitions import Partitions
from tautolog.core.controller.spreading import Spreading
from tautolog.core.lifecycle import own_features
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.messages import alter_partition as proposing
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, Listener
from tautolog.sim import requests
from tautolog.sim.choices import SeededStream
from tautolog.sim.cluster import CLUSTER_ID, CONTROLLER_ID, NODE_PORT
from tautolog.sim.stepped.cluster import directory_id, host_of


class InstantQuorum:
    """It leads for ever, and commits each write at once, unless it `refuses`. Then it calls `committed`."""

    cluster_id = CLUSTER_ID

    def __init__(self, node_id, metadata):
        self.node_id, self.log, self.leader = node_id, metadata, self
        self.voters, self.progress, self.high_watermark = Voters([]), {}, 0
        self.refuses = False
        self.committed = lambda: None

    def append(self, values):
        if self.refuses:
            raise StorageError("the test refuses this write")
        self.high_watermark += len(values)
        self.log.commit(values, self.high_watermark)
        self.committed()


class LoneController(FakeRuntime):
    """The `brokers` are registered and unfenced. The connection of a broker has the number of its id."""

    def __init__(self, settings, brokers=(), *, chance=None, node_id=CONTROLLER_ID):
        super().__init__(chance or SeededStream(0, "controller"), settings)
        self.racks = {}
        self.quorum = InstantQuorum(node_id, self.metadata)
        self.parts = ()
        self.fail_over()
        for one in brokers:
            self.register(one)
            self.beat(one)

    @property
    def image(self):
        """The committed metadata."""
        return self.metadata.image

    def fail_over(self, parts=None):
        """The next controller is a new process, or the one that had these `parts`."""
        for part in self.parts:
            part.step_down()
        self.parts = self.controller, self.brokers, self.partitions, _ = parts or self._new_parts()
        for part in self.parts:
            part.lead()

    def _new_parts(self):
        controller = Controller(self, self.quorum, self.metadata, self.config)
        brokers = Brokers(controller)
        partitions = Partitions(controller, brokers)
        others = BrokerChannel(self, self.metadata, lambda *_: None, CONTROLLER_ID)
        return controller, brokers, partitions, Spreading(controller, partitions, others)

    def register(self, node_id, *, clean=True, disk=0, port=NODE_PORT, features=None):
        """A new process of a broker registers. Return its epoch, or an error."""
        known, listeners = self.image.brokers.get(node_id), [Listener(CONTROLLERS, host_of(node_id), port, 0)]
        body = BrokerRegistrationRequest(
            node_id, CLUSTER_ID, self.chance.uuid(), listeners, features or own_features(), self.racks.get(node_id)
        )
        body.log_dirs = [directory_id(node_id, disk)]
        body.previous_broker_epoch = known.epoch if known is not None and clean else -1
        return self.brokers.register(body)

    def beat(self, node_id, *, fenced=False, offline=False, stops=False):
        """A broker that knows all metadata sends a heartbeat."""
        broker = self.image.brokers[node_id]
        body = BrokerHeartbeatRequest(node_id, broker.epoch, self.metadata.end_offset - 1, fenced, stops)
        body.offline_log_dirs = broker.log_dirs * offline
        return self.brokers.heartbeat(body, node_id)

    def place(self, name, replicas, configs=None):
        """Create a topic with these replicas."""
        self.controller.create_topics(requests.place_topic(name, replicas, configs).topics)
        return self.image.topics[name]

    def named(self, name, index):
        """A partition as an argument for the controller."""
        return self.controller.image.topics[name], index

    def proposal(self, topic, index, isr):
        """The request in which the leader of a partition asks for these in-sync replicas."""
        state, brokers = topic.partitions[index], self.image.brokers
        members = [proposing.BrokerState(one, brokers[one].epoch) for one in sorted(isr)]
        data = proposing.AlterPartitionRequestPartitionData(
            index, state.leader_epoch, new_isr_with_epochs=members, partition_epoch=state.partition_epoch
        )
        topics = [proposing.AlterPartitionRequestTopicData(topic.topic_id, [data])]
        return proposing.AlterPartitionRequest(state.leader, brokers[state.leader].epoch, topics)

    def propose(self, topic, index, isr):
        """The leader of a partition asks for these in-sync replicas, and must get them."""
        answer = self.partitions.alter(self.proposal(topic, index, isr))
        assert (answer.error_code or answer.topics[0].partitions[0].error_code) == 0
