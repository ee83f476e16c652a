"""One real controller gets the requests of played brokers and operators, while its own disk refuses writes.

These brokers have no logs, so they can crash, return and lag every few milliseconds. Partitions then lose all their in-sync replicas in
the middle of a reassignment, or just after a change of their configs. The brokers invent the logs that they report.
"""

from copy import copy
from functools import partial

import attrs
import pytest

from support.clusters.checked_nodes import CheckedNodes, tiny_metadata_limits
from support.draws import drawn
from support.sizes import size
from tautolog.core.configs.definitions import Resource
from tautolog.core.lifecycle import own_features
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.runtime.node import ANONYMOUS, CONTROLLERS, Peer
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.invariants.loading.timers import TimersAreSet
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages import alter_partition as proposing
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest, Listener
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest
from tautolog.protocol.messages.report_logs import ReportedEpoch, ReportedLog, ReportLogsRequest
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest
from tautolog.sim import requests
from tautolog.sim.cluster import CLUSTER_ID, CONTROLLER_ID, NODE_PORT
from tautolog.sim.stepped.cluster import host_of

SESSION_MS = 900
TOPICS = ("a", "b")
CONFIGS = {"min.insync.replicas": ["1", "2", "2", "3"], "unclean.leader.election.enable": ["false", "true"]}

MISTAKES = (
    "an old epoch of a member",
    "another partition epoch",
    "another leader epoch",
    "another sender",
    "one more member",
    "the partition twice",
    "no leader",
)


@attrs.define
class Broker:
    """One process of a broker."""

    registration: BrokerRegistrationRequest
    peer: Peer
    stops: bool = False


class Cluster:
    """With `repeats`, the log refuses the first write of each request, and a copy comes before the second is committed."""

    def __init__(self, draws):
        self._draws, self.repeats = draws, False
        drawn_configs = {
            "default.replication.factor": [3, 3, 2],
            "min.insync.replicas": [2, 2, 1],
            "metadata.log.max.record.bytes.between.snapshots": [100_000, 5000],
        }
        settings = {name: draws.choose(name, values) for name, values in drawn_configs.items()} | {
            "process.roles": "controller",
            "broker.session.timeout.ms": SESSION_MS,
            "controller.quorum.election.timeout.ms": 5,
            "unclean.recovery.timeout.ms": 2 * SESSION_MS,
            "leader.imbalance.check.interval.seconds": 2,
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": ANONYMOUS,
        }
        self._nodes = CheckedNodes(draws.noise, [CONTROLLER_ID], settings, limits=tiny_metadata_limits(draws))
        self._ids = list(range(1, draws.choose("brokers", [3, 4]) + 1))
        self._racks = draws.choose("racks", [1, 2, 3])
        self._brokers, self._leaders = {}, {}
        self._sent = []
        """The requests of brokers. A network may deliver each of them again."""
        self._add_acl_and_quota()
        for node_id in self._ids:
            self._return(node_id)
        self._create()

    def take_steps(self, most):
        draws = self._draws
        often = self.start_a_broker, self.propose, self.reassign
        others = (
            self.end_brokers,
            self.bring_all_back,
            self.stop_a_broker,
            self.configure,
            self.elect,
            self.repeat_a_request,
        )
        others += self.wait, self.unregister, self.change_a_topic, self.change_the_controller, self.intrude
        for step in draws.steps(most, dict.fromkeys(often, 2) | dict.fromkeys(others, 1)):
            if draws.happens(80_000):
                draws.detail("the next write of the controller fails")
                self._nodes.refuse_writes(CONTROLLER_ID)
            step()
            self._run(draws.noise.pick([0, 0, 1, 12]))
            self._check()
        draws.step("all brokers fall silent")
        self._run(25)
        MetadataLoads().before_restart(self._nodes.running)
        self._run(3 * SESSION_MS)
        assert all(one.fenced for one in self._image.brokers.values())

    def _run(self, duration_ms):
        self._nodes.processes[CONTROLLER_ID].disk.heal()
        self._nodes.run(duration_ms)
        self._recover()

    def _check(self):
        """What brokers and clients rely on in the committed metadata."""
        TimersAreSet().finish(self._nodes.running)
        image = self._controller.node.image
        for topic in image.topics.values():
            for index, state in enumerate(topic.partitions):
                what = f"{topic.name}-{index}: {state}"
                assert state.leader in {-1, *state.isr}, what
                assert sorted([*state.isr, *state.elr]) == sorted({*state.isr, *state.elr} & {*state.replicas}), what
                assert all(one in image.brokers and not image.brokers[one].fenced for one in state.isr), what
                assert (
                    self._leaders.setdefault((topic.topic_id, index, state.leader_epoch), state.leader) == state.leader
                ), what

    @property
    def _controller(self):
        return self._nodes.up[CONTROLLER_ID]

    @property
    def _image(self):
        return self._controller.node.controller.image

    def _recover(self):
        self._nodes.start_node(CONTROLLER_ID)
        quorum = self._controller.node.quorum
        assert self._nodes.run(1000, lambda: quorum.leader is not None)

    def _ask(self, body, then=lambda _: None, peer=None):
        self._recover()
        if self.repeats:
            self._nodes.refuse_writes(CONTROLLER_ID)
            self._nodes.forward(self._controller, body, peer=peer)
            self._nodes.processes[CONTROLLER_ID].disk.heal()
            self._recover()
            self._nodes.forward(self._controller, body, peer=peer)
        self._nodes.forward(self._controller, body, then, peer)

    def _partition(self):
        found = [(topic, *one) for topic in self._image.topics.values() for one in enumerate(topic.partitions)]
        return self._draws.pick(found) if found else None

    def _epoch(self, node_id):
        known = self._image.brokers.get(node_id)
        return -1 if known is None else known.epoch

    # brokers

    def _registration(self, node_id, disk, previous_epoch):
        listeners = [Listener(CONTROLLERS, host_of(node_id), NODE_PORT, 0)]
        rack, directory_id = f"rack-{node_id % self._racks}", bytes([disk, node_id]) * 8
        return BrokerRegistrationRequest(
            node_id, CLUSTER_ID, self._draws.noise.uuid(), listeners, own_features(), rack,
            log_dirs=[directory_id], previous_broker_epoch=previous_epoch,
        )  # fmt: skip

    def _return(self, node_id):
        """A broker starts, with or without all its data."""
        epoch = self._epoch(node_id)
        previous = {"a clean stop": epoch, "a crash": -1, "a restore": max(epoch - 1, -1)}
        after = self._draws.choose(f"broker {node_id} registers after", ["a clean stop", *previous])
        body = self._registration(node_id, 1, previous[after])
        self._brokers[node_id] = Broker(body, self._nodes.new_peer())
        self._nodes.played.add(node_id)
        self._sent.append(body)
        self._ask(body)
        self._beat(node_id)

    def _beat(self, node_id):
        broker, noise, epoch = self._brokers[node_id], self._draws.noise, self._epoch(node_id)
        offset = noise.pick([epoch - 1, epoch, *[self._controller.node.controller.next_offset - 1] * 8])
        body = BrokerHeartbeatRequest(node_id, epoch, offset, noise.happens(40_000), broker.stops)
        if offset < epoch or body.want_fence:
            self._draws.detail(f"broker {node_id} {'asks to be fenced' if body.want_fence else 'lacks metadata'}")
        self._sent.append(body)
        self._ask(body, partial(self._beaten, node_id, broker), broker.peer)
        if noise.below(4):
            self._report(node_id)

    def _report(self, node_id):
        """A broker reports the logs of its partitions without a leader, and sometimes disputes a leader."""
        draws, logs = self._draws, []
        for topic in self._image.topics.values():
            for index, state in enumerate(topic.partitions):
                if node_id in state.replicas and (state.leader < 0 or draws.happens(30_000)):
                    end = draws.below(4)
                    epochs = [ReportedEpoch(max(state.leader_epoch - draws.between(1, 2), 0), 0)] * bool(end)
                    was_in_sync, lost_end = draws.below(2) == 0, int(not end and draws.happens(200_000))
                    logs.append(
                        ReportedLog(topic.topic_id, index, state.leader_epoch, 0, 0, end, epochs, was_in_sync, lost_end)
                    )
        if logs:
            self._draws.detail(f"broker {node_id} reports logs with the ends {[one.end_offset for one in logs]}")
            self._sent.append(body := ReportLogsRequest(node_id, self._epoch(node_id), logs))
            self._ask(body)

    def _beaten(self, node_id, broker, answer):
        def shut_down():
            if self._brokers.get(node_id) is broker:  # otherwise a later process has its id
                self._end(node_id)

        if answer.should_shut_down:
            self._controller.later(0, shut_down)

    def _end(self, node_id):
        if (broker := self._brokers.pop(node_id, None)) is not None:
            self._nodes.played.discard(node_id)
            self._controller.step(self._controller.node.disconnected, broker.peer)

    def end_brokers(self):
        for node_id in self._draws.some(list(self._brokers), self._draws.pick([300_000, 800_000])):
            if self._draws.choose(f"broker {node_id}", ["is killed"] * 4 + ["falls silent"]) == "is killed":
                self._end(node_id)
                self._nodes.run(6)
                self._recover()
            else:
                self._brokers.pop(node_id, None)

    def start_a_broker(self):
        node_id = self._draws.choose("broker", [one for one in self._ids if one not in self._brokers] or self._ids)
        if node_id in self._brokers and self._epoch(node_id) >= 0 and self._draws.below(4):
            self._beat(node_id)
        else:
            self._return(node_id)

    def bring_all_back(self):
        """The brokers return and catch up, so that the partitions have something to lose again."""
        for node_id in self._ids:
            broker, known = self._brokers.get(node_id), self._image.brokers.get(node_id)
            if broker is None or broker.stops or known is None or not known.active:
                self._return(node_id)
        for _ in range(3):
            self.propose()

    def stop_a_broker(self):
        if self._brokers:
            node_id = self._draws.choose("broker", list(self._brokers))
            self._brokers[node_id].stops = True
            self._beat(node_id)

    def wait(self):
        self._nodes.run(2 * SESSION_MS // 3)
        self._recover()
        for node_id in list(self._brokers):
            self._beat(node_id)

    def intrude(self):
        """A second process has the id of a broker, or a broker loses only its connection."""
        node_id = self._draws.choose("broker", self._ids)
        if node_id in self._brokers and self._draws.choose("it only loses its connection", [True, False]):
            self._controller.step(self._controller.node.disconnected, self._brokers[node_id].peer)
        else:
            self._ask(self._registration(node_id, 2, -1))

    def repeat_a_request(self):
        body = self._draws.pick(self._sent[-8:])
        self._draws.detail(f"a {type(body).__name__} of broker {body.broker_id}")
        self._ask(body)

    def propose(self, found=None):
        """Leaders propose other in-sync replicas. A proposal may be wrong in one field."""
        draws, found = self._draws, found or self._partition()
        if found is None or found[2].leader < 0:
            return
        topic, index, state = found
        live = [one.node_id for one in self._image.brokers.values() if one.active or draws.happens(200_000)]
        others = [one for one in state.replicas if one != state.leader and one in live]
        others = draws.some(others, draws.pick([1_000_000, 1_000_000, 500_000]))
        members = [proposing.BrokerState(one, self._epoch(one)) for one in (state.leader, *others)]
        data = proposing.AlterPartitionRequestPartitionData(
            partition_index=index,
            leader_epoch=state.leader_epoch,
            new_isr_with_epochs=members,
            leader_recovery_state=int(state.recovering and not others and draws.below(2) == 0),
            partition_epoch=state.partition_epoch,
        )
        topics = [proposing.AlterPartitionRequestTopicData(topic.topic_id, [data])]
        body = proposing.AlterPartitionRequest(state.leader, self._epoch(state.leader), topics)
        draws.detail(f"the leader of {topic.name}-{index} proposes {[state.leader, *others]}")
        match draws.happens(400_000) and draws.choose("it has", MISTAKES):
            case "an old epoch of a member":
                members[-1].broker_epoch -= 1
            case "another partition epoch":
                data.partition_epoch += draws.pick([-1, 1])
            case "another leader epoch":
                data.leader_epoch += draws.pick([-1, 1])
            case "another sender":
                body.broker_id, body.broker_epoch = members[-1].broker_id, members[-1].broker_epoch
            case "one more member":
                members.append(proposing.BrokerState(draws.pick(self._ids), -1))
            case "the partition twice" if len(members) != len(state.isr):
                topics[0].partitions.append(again := copy(data))
                again.new_isr_with_epochs = members[:1]
            case "no leader":
                del members[0]
        self._sent.append(body)
        self._ask(body)

    # operators

    def _replicas(self):
        free = list(self._ids)
        return [free.pop(self._draws.below(len(free))) for _ in range(self._draws.pick([1, 2, 2, 3, 3]))]

    def reassign(self):
        if (found := self._partition()) is not None:
            topic, index, state = found
            cancels = (state.adding or state.removing) and self._draws.below(2)
            target = None if cancels else self._replicas()
            self._draws.detail(f"{topic.name}-{index} from {state.replicas} to {target or 'where it was'}")
            body = requests.reassign(topic.name, index, target)
            body.allow_replication_factor_change = not self._draws.happens(200_000)
            self._ask(body)
            if self._draws.below(2):
                self.propose(found)

    def configure(self):
        draws = self._draws
        name = draws.pick(list(CONFIGS))
        value = draws.choose(name, [*CONFIGS[name], None])
        config = altering.AlterableConfig(name, int(value is None), value)
        kind, resource = draws.pick([(Resource.BROKER, ""), *((Resource.TOPIC, one) for one in TOPICS)])
        draws.detail(f"of topic {resource}" if resource else "of the cluster")
        self._ask(altering.IncrementalAlterConfigsRequest([altering.AlterConfigsResource(kind, resource, [config])]))

    def elect(self):
        self._ask(ElectLeadersRequest(int(self._draws.choose("unclean", [False, True])), None))

    def unregister(self):
        node_id = self._draws.choose("broker", self._ids)
        self._ask(AllocateProducerIdsRequest(node_id, self._epoch(node_id)))
        self._ask(UnregisterBrokerRequest(node_id))

    def _create(self):
        for name in TOPICS:
            self._ask(requests.create_topic(name, self._draws.between(1, 2)))

    def change_a_topic(self):
        name = self._draws.choose("topic", TOPICS)
        if self._draws.choose("it is deleted first", [False, True]):
            self._ask(requests.delete_topic(name))
        if name in self._image.topics:
            self._ask(requests.create_partitions(name, 3))
        else:
            self._create()  # with short slices, a broker restarts before the topic is written
            self._return(self._draws.pick(self._ids))

    def change_the_controller(self):
        process = self._controller
        how = self._draws.choose("it", ["resigns"] * 4 + ["is killed", "loses its power"])
        if how == "resigns":
            process.run(partial(process.step, lambda _: process.node.quorum.resign()))
        else:
            self._nodes.end(CONTROLLER_ID, power=how == "is killed")

    def _add_acl_and_quota(self):
        """A snapshot must keep them."""
        acl = AclCreation(ResourceType.TOPIC, "a", PatternType.LITERAL, "User:a", "*", Operation.READ, Permission.ALLOW)
        self._ask(CreateAclsRequest([acl]))
        user, rate = quotas.AlterClientQuotasRequestEntityData("user", "a"), quotas.OpData("producer_byte_rate", 1000.0)
        self._ask(quotas.AlterClientQuotasRequest([quotas.AlterClientQuotasRequestEntryData([user], [rate])]))


@pytest.mark.slow
@drawn(size(15, 500))
def test_metadata_stays_valid_while_brokers_and_the_controller_fail(draws):
    Cluster(draws).take_steps(80)


@drawn(size(10, 500))
def test_metadata_stays_valid_if_each_request_fails_once_and_then_comes_twice(draws):
    cluster = Cluster(draws)
    cluster.repeats = True
    cluster.take_steps(20)
