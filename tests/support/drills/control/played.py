"""An active controller without a quorum and without a disk, and the brokers that a drill plays for it. A decision costs a tenth of a millisecond."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from types import SimpleNamespace
from typing import Any, Final, cast

from support.drills.expecting import expect
from support.runtime import FakeRuntime
from tautolog.core.channel import BrokerChannel
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partitions import Partitions
from tautolog.core.controller.spreading import Spreading
from tautolog.core.metadata import data_version, displaced
from tautolog.core.metadata.features import SUPPORTED
from tautolog.core.metadata.image import Image, Topic
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_partition as proposing
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, Feature, Listener
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import CLUSTER_ID, CONTROLLER_ID, NODE_PORT
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import directory_id, host_of

FEATURES: Final = (
    *(Feature(name, *levels) for name, levels in SUPPORTED.items()),
    Feature(data_version.FEATURE, data_version.FIRST, data_version.CURRENT),
    Feature(displaced.FEATURE, 1, 1),
)


class PlayedCluster(FakeRuntime):
    """Each write is committed at once, unless the log `refuses` it. Then `committed` is called."""

    def __init__(self, stream: Stream, settings: Mapping[str, object], node_id: int = CONTROLLER_ID) -> None:
        super().__init__(stream, settings)
        self.refuses = False
        self.committed: Callable[[], None] = lambda: None
        self.racks: dict[int, str] = {}
        self.quorum: Any = SimpleNamespace(
            node_id=node_id,
            cluster_id=CLUSTER_ID,
            leader=SimpleNamespace(progress={}),
            voters=Voters([]),
            log=self.metadata,  # it has the same end
            high_watermark=0,
            append=self._append,
        )
        self.controller = Controller(self, cast("Any", self.quorum), self.metadata, self.config)
        self.brokers = Brokers(self.controller)
        self.partitions = Partitions(self.controller, self.brokers)
        others = BrokerChannel(self, self.metadata, lambda *_: None, CONTROLLER_ID)
        self._parts = (
            self.controller,
            self.brokers,
            self.partitions,
            Spreading(self.controller, self.partitions, others),
        )
        for part in self._parts:
            part.lead()

    @property
    def image(self) -> Image:
        """The committed metadata."""
        return self.metadata.image

    def _append(self, values: list[bytes]) -> None:
        if self.refuses:
            raise StorageError("the drill refuses this write")
        self.quorum.high_watermark += len(values)
        self.metadata.commit(values, self.quorum.high_watermark)
        self.committed()

    def fail_over(self) -> None:
        """The next controller knows only the metadata."""
        for part in self._parts:
            part.step_down()
        for part in self._parts:
            part.lead()

    def register(
        self,
        node_id: int,
        *,
        clean: bool = True,
        disk: int = 0,
        port: int = NODE_PORT,
        features: Sequence[Feature] = FEATURES,
    ) -> int | ErrorCode:
        """A new process of a broker registers."""
        known, listeners = self.image.brokers.get(node_id), [Listener(CONTROLLERS, host_of(node_id), port, 0)]
        body = BrokerRegistrationRequest(
            node_id, CLUSTER_ID, self.chance.uuid(), listeners, list(features), self.racks.get(node_id)
        )
        body.log_dirs = [directory_id(node_id, disk)]
        body.previous_broker_epoch = known.epoch if known is not None and clean else -1
        return self.brokers.register(body)

    def beat(
        self, node_id: int, *, fenced: bool = False, offline: bool = False, stops: bool = False
    ) -> BrokerHeartbeatResponse:
        """A broker that knows all metadata sends a heartbeat."""
        broker = self.image.brokers[node_id]
        body = BrokerHeartbeatRequest(node_id, broker.epoch, self.metadata.end_offset - 1, fenced, stops)
        body.offline_log_dirs = broker.log_dirs * offline
        return self.brokers.heartbeat(body, node_id)

    def place(self, name: str, replicas: Sequence[Sequence[int]], configs: Mapping[str, str] | None = None) -> Topic:
        """Create a topic with these replicas."""
        self.controller.create_topics(requests.place_topic(name, replicas, configs).topics)
        return self.image.topics[name]

    def named(self, name: str, index: int) -> tuple[Topic, int]:
        """A partition as an argument for the controller."""
        return self.controller.image.topics[name], index

    def propose(self, topic: Topic, index: int, isr: Collection[int]) -> None:
        """The leader of a partition asks for other in-sync replicas, and must get them."""
        state, brokers = topic.partitions[index], self.image.brokers
        members = [proposing.BrokerState(one, brokers[one].epoch) for one in sorted(isr)]
        data = proposing.AlterPartitionRequestPartitionData(
            index, state.leader_epoch, new_isr_with_epochs=members, partition_epoch=state.partition_epoch
        )
        topics = [proposing.AlterPartitionRequestTopicData(topic.topic_id, [data])]
        answer = self.partitions.alter(
            proposing.AlterPartitionRequest(state.leader, brokers[state.leader].epoch, topics)
        )
        error = answer.error_code or answer.topics[0].partitions[0].error_code
        expect(f"the error for the in-sync replicas {sorted(isr)} of {state.replicas}", error, 0, Guarantee.PROGRESS)
