"""The drill of the controller: one controller gets the requests of brokers and operators that the drill only plays.

These brokers have no logs, so they can crash, return and lag every few milliseconds. Partitions then lose all their in-sync replicas in
the middle of a reassignment, or just after a change of their configs. The rules in `checks.controller` check each decision.

In half of the drills the brokers report logs, which they invent. In the others they have a release that reports none.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Any, Final

import attrs

from support.checked_nodes import CheckedNodes
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata import data_version
from tautolog.core.metadata.features import SUPPORTED
from tautolog.core.metadata.image import Image, PartitionImage, Topic
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import CONTROLLERS, Peer
from tautolog.core.runtime.protections import Protection
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.invariants.loading.timers import TimersAreSet
from tautolog.protocol.messages import alter_partition as proposing
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, Feature, Listener
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.messages.report_logs import ReportedEpoch, ReportedLog, ReportLogsRequest
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import CLUSTER_ID, CONTROLLER_ID, NODE_PORT
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import SteppedProcess, host_of

SESSION_MS: Final = 900
_ROUNDS: Final = 125
_TOPICS: Final = ("a", "b")
_CONFIGS: Final = {"min.insync.replicas": ["1", "2", "2", "3"], "unclean.leader.election.enable": ["false", "true"]}


@attrs.define
class _Broker:
    """One process of a broker."""

    registration: BrokerRegistrationRequest
    peer: Peer
    stops: bool = False


class ControllerDrill:
    """One drill."""

    def __init__(self, stream: Stream, without: frozenset[Protection], limits: NodeLimits = SHIPPED) -> None:
        self._stream = stream
        settings = {
            "process.roles": "controller",
            "broker.session.timeout.ms": str(SESSION_MS),
            "controller.quorum.election.timeout.ms": "5",
            "default.replication.factor": stream.pick(["2", "3", "3"]),
            "min.insync.replicas": stream.pick(["1", "2", "2"]),
            "unclean.recovery.timeout.ms": str(2 * SESSION_MS),
            "leader.imbalance.check.interval.seconds": "2",
            "metadata.log.max.record.bytes.between.snapshots": stream.pick(["100000", "5000"]),
        }
        self._nodes = CheckedNodes(stream, [CONTROLLER_ID], settings, without, limits=limits)
        self._ids = list(range(1, stream.between(3, 4) + 1))
        self._racks = stream.pick([1, 2, 3])
        self._features = [Feature(data_version.FEATURE, data_version.FIRST, data_version.CURRENT)] * stream.below(2)
        self._brokers: dict[int, _Broker] = {}
        self._sent: list[Message] = []
        """The requests of brokers. A network may deliver each of them again."""

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops the controller."""
        nodes, stream, timers, loads = self._nodes, self._stream, TimersAreSet(), MetadataLoads()
        self._recover()
        for node_id in self._ids:
            self._return(node_id)
        self._create()
        acts: list[Callable[[], None]] = [self._stop, self._reassign, self._reassign, self._configure, self._elect]
        acts += [self._repeat, self._wait, self._unregister, self._change_topic, self._fail_over, self._intrude]
        acts = [self._crash, self._mend, *[self._revive, self._propose] * 2, *acts, *stream.some(acts, 300_000) * 2]
        for number in range(_ROUNDS):
            if stream.happens(50_000):
                nodes.refuse_writes(CONTROLLER_ID)
            stream.pick(acts)()
            nodes.processes[CONTROLLER_ID].disk.heal()
            nodes.run(stream.pick([0, 0, 1, 12]))
            self._recover()
            timers.finish(nodes.running)
            if number % 25 == 24:
                nodes.run(25)
                self._recover()
                loads.before_restart(nodes.running)

    @property
    def _controller(self) -> SteppedProcess:
        return self._nodes.up[CONTROLLER_ID]

    @property
    def _image(self) -> Image:
        image: Image = self._controller.node.controller.image
        return image

    def _recover(self) -> None:
        self._nodes.start_node(CONTROLLER_ID)
        quorum = self._controller.node.quorum
        if quorum.leader is None and not self._nodes.run(1000, lambda: quorum.leader is not None):
            self._nodes.fail("the only voter does not become the active controller", Guarantee.PROGRESS)

    def _ask(self, body: Message, then: Callable[[Any], None] = lambda _: None, peer: Peer | None = None) -> None:
        self._recover()
        self._nodes.forward(self._controller, body, then, peer)

    def _partition(self) -> tuple[Topic, int, PartitionImage] | None:
        found = [(topic, *one) for topic in self._image.topics.values() for one in enumerate(topic.partitions)]
        return self._stream.pick(found) if found else None

    def _epoch(self, node_id: int) -> int:
        known = self._image.brokers.get(node_id)
        return -1 if known is None else known.epoch

    # brokers

    def _registration(self, node_id: int, disk: int, previous_epoch: int) -> BrokerRegistrationRequest:
        listeners = [Listener(CONTROLLERS, host_of(node_id), NODE_PORT, 0)]
        rack, directory_id = f"rack-{node_id % self._racks}", bytes([disk, node_id]) * 8
        levels = [Feature(name, *both) for name, both in SUPPORTED.items()]
        return BrokerRegistrationRequest(
            node_id, CLUSTER_ID, self._stream.uuid(), listeners, levels + self._features, rack,
            log_dirs=[directory_id], previous_broker_epoch=previous_epoch,
        )  # fmt: skip

    def _return(self, node_id: int) -> None:
        """A broker starts, with or without all its data."""
        epoch = self._epoch(node_id)
        body = self._registration(node_id, 1, self._stream.pick([epoch, epoch, -1, max(epoch - 1, -1)]))
        self._brokers[node_id] = _Broker(body, self._nodes.new_peer())
        self._nodes.played.add(node_id)
        self._sent.append(body)
        self._ask(body)
        self._beat(node_id)

    def _beat(self, node_id: int) -> None:
        broker, stream, epoch = self._brokers[node_id], self._stream, self._epoch(node_id)
        offset = stream.pick([epoch - 1, epoch, *[self._controller.node.controller.next_offset - 1] * 8])
        body = BrokerHeartbeatRequest(node_id, epoch, offset, stream.happens(40_000), broker.stops)
        self._sent.append(body)
        self._ask(body, partial(self._beaten, node_id, broker), broker.peer)
        if self._features and stream.below(4):
            self._report(node_id)

    def _report(self, node_id: int) -> None:
        """A broker reports the logs of its partitions without a leader, and sometimes disputes a leader."""
        stream, logs = self._stream, []
        for topic in self._image.topics.values():
            for index, state in enumerate(topic.partitions):
                if node_id in state.replicas and (state.leader < 0 or stream.happens(30_000)):
                    end = stream.below(4)
                    epochs = [ReportedEpoch(max(state.leader_epoch - stream.between(1, 2), 0), 0)] * bool(end)
                    was_in_sync, lost_end = stream.below(2) == 0, int(not end and stream.happens(200_000))
                    logs.append(
                        ReportedLog(topic.topic_id, index, state.leader_epoch, 0, 0, end, epochs, was_in_sync, lost_end)
                    )
        if logs:
            self._sent.append(body := ReportLogsRequest(node_id, self._epoch(node_id), logs))
            self._ask(body)

    def _beaten(self, node_id: int, broker: _Broker, answer: Any) -> None:
        if answer.should_shut_down and self._brokers.get(node_id) is broker:
            self._controller.later(0, partial(self._end, node_id))

    def _end(self, node_id: int) -> None:
        if (broker := self._brokers.pop(node_id, None)) is not None:
            self._nodes.played.discard(node_id)
            self._controller.step(self._controller.node.disconnected, broker.peer)

    def _crash(self) -> None:
        """Brokers end one after the other. The controller notices it at once, or only by their silence."""
        for node_id in self._stream.some(list(self._brokers), self._stream.pick([300_000, 800_000])):
            if self._stream.below(5):
                self._end(node_id)
                self._nodes.run(6)
                self._recover()
            else:
                self._brokers.pop(node_id, None)

    def _revive(self) -> None:
        node_id = self._stream.pick([one for one in self._ids if one not in self._brokers] or self._ids)
        if node_id in self._brokers and self._epoch(node_id) >= 0 and self._stream.below(4):
            self._beat(node_id)
        else:
            self._return(node_id)

    def _mend(self) -> None:
        """Most brokers return and catch up, so that the partitions have something to lose again."""
        for node_id in self._stream.some(self._ids, 800_000):
            broker, known = self._brokers.get(node_id), self._image.brokers.get(node_id)
            if broker is None or broker.stops or known is None or not known.active:
                self._return(node_id)
        for _ in range(3):
            self._propose()

    def _stop(self) -> None:
        if self._brokers:
            node_id = self._stream.pick(list(self._brokers))
            self._brokers[node_id].stops = True
            self._beat(node_id)

    def _wait(self) -> None:
        if self._stream.below(3) == 0:
            self._nodes.refuse_writes(CONTROLLER_ID)
        self._nodes.run(2 * SESSION_MS // 3)
        self._recover()
        for node_id in list(self._brokers):
            self._beat(node_id)

    def _intrude(self) -> None:
        """A second process has the id of a broker, or a broker loses only its connection."""
        node_id = self._stream.pick(self._ids)
        if node_id in self._brokers and self._stream.below(2):
            self._controller.step(self._controller.node.disconnected, self._brokers[node_id].peer)
        else:
            self._ask(self._registration(node_id, 2, -1))

    def _repeat(self) -> None:
        self._ask(self._stream.pick(self._sent[-8:]))

    def _propose(self, found: tuple[Topic, int, PartitionImage] | None = None) -> None:
        """Leaders propose other in-sync replicas. A proposal may be wrong in one field."""
        stream, found = self._stream, found or self._partition()
        if found is None or found[2].leader < 0:
            return
        topic, index, state = found
        live = [one.node_id for one in self._image.brokers.values() if one.active or stream.happens(200_000)]
        others = [one for one in state.replicas if one != state.leader and one in live]
        others = stream.some(others, stream.pick([1_000_000, 1_000_000, 500_000]))
        members = [proposing.BrokerState(one, self._epoch(one)) for one in (state.leader, *others)]
        data = proposing.AlterPartitionRequestPartitionData(
            partition_index=index,
            leader_epoch=state.leader_epoch,
            new_isr_with_epochs=members,
            leader_recovery_state=int(state.recovering and not others and stream.below(2) == 0),
            partition_epoch=state.partition_epoch,
        )
        topics = [proposing.AlterPartitionRequestTopicData(topic.topic_id, [data])]
        body = proposing.AlterPartitionRequest(state.leader, self._epoch(state.leader), topics)
        match stream.below(20):
            case 0 | 1:
                members[-1].broker_epoch -= 1
            case 2:
                data.partition_epoch += stream.pick([-1, 1])
            case 3:
                data.leader_epoch += stream.pick([-1, 1])
            case 4:
                body.broker_id, body.broker_epoch = members[-1].broker_id, members[-1].broker_epoch
            case 5:
                members.append(proposing.BrokerState(stream.pick(self._ids), -1))
            case 6 | 8 if len(members) != len(state.isr):
                topics[0].partitions.append(again := copy(data))
                again.new_isr_with_epochs = members[:1]
            case 7:
                del members[0]
        self._sent.append(body)
        self._ask(body)

    # operators

    def _replicas(self) -> list[int]:
        free = list(self._ids)
        return [free.pop(self._stream.below(len(free))) for _ in range(self._stream.pick([1, 2, 2, 3, 3]))]

    def _reassign(self) -> None:
        if (found := self._partition()) is not None:
            topic, index, state = found
            cancels = (state.adding or state.removing) and self._stream.below(2)
            body = requests.reassign(topic.name, index, None if cancels else self._replicas())
            body.allow_replication_factor_change = self._stream.below(5) > 0
            self._ask(body)
            if self._stream.below(2):
                self._propose(found)

    def _configure(self) -> None:
        stream = self._stream
        name = stream.pick(list(_CONFIGS))
        config = altering.AlterableConfig(name, stream.pick([0, 0, 1]), stream.pick(_CONFIGS[name]))
        kind, resource = stream.pick([(Resource.BROKER, ""), *((Resource.TOPIC, one) for one in _TOPICS)])
        self._ask(altering.IncrementalAlterConfigsRequest([altering.AlterConfigsResource(kind, resource, [config])]))

    def _elect(self) -> None:
        self._ask(ElectLeadersRequest(self._stream.below(2), None))

    def _unregister(self) -> None:
        node_id = self._stream.pick(self._ids)
        self._ask(AllocateProducerIdsRequest(node_id, self._epoch(node_id)))
        if self._stream.below(2):
            self._ask(UnregisterBrokerRequest(node_id))

    def _create(self) -> None:
        for name in _TOPICS:
            self._ask(requests.create_topic(name, self._stream.between(1, 2)))

    def _change_topic(self) -> None:
        name = self._stream.pick(_TOPICS)
        if self._stream.below(2):
            self._ask(requests.delete_topic(name))
        if name in self._image.topics:
            self._ask(requests.create_partitions(name, 3))
        else:
            self._create()  # with short slices, a broker restarts before the topic is written
            self._return(self._stream.pick(self._ids))

    def _fail_over(self) -> None:
        """The next controller has the same memory, or starts from the disk."""
        process = self._controller
        if self._stream.below(3):
            process.run(partial(process.step, lambda _: process.node.quorum.resign()))
        else:
            self._nodes.end(CONTROLLER_ID, power=self._stream.below(2) == 0)
