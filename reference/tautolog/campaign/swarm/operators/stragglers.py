"""Sends requests of brokers and voters with epochs that are over, as a network that has kept them for long would deliver them.

Faults make such a request only if a connection stalls at the right moment. Epochs only grow, so each of these must be refused at any time.
"""

from __future__ import annotations

from typing import Any, Final

from tautolog.campaign.swarm.operators.operator import Operator, error_of
from tautolog.core.broker import Broker
from tautolog.core.quorum.member import TOPIC
from tautolog.protocol.messages import alter_partition as proposing
from tautolog.protocol.messages import begin_quorum_epoch as beginning
from tautolog.protocol.messages import end_quorum_epoch as ending
from tautolog.protocol.messages import vote
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from tautolog.protocol.messages.broker_heartbeat import BrokerHeartbeatRequest
from tautolog.protocol.messages.broker_registration import BrokerRegistrationRequest
from tautolog.protocol.messages.fetch import FetchRequest, ReplicaState
from tautolog.sim.clients.scripts import Script
from tautolog.sim.guarantees import Guarantee

Row = tuple[Any, int]
"""A request and its version."""

_OTHER_DISK: Final = b"another disk...."
_LONG_LOG: Final = 2**30, 2**40
"""The last epoch and the end of a log that no voter refuses as too old."""


def _of_followers(node: Broker) -> list[Row]:
    """The first fetch of each follower's earlier process."""
    sessions: dict[int, Any] = {}
    for partition in node.replicas.partitions.values():
        sessions |= partition.sessions
    return [
        (FetchRequest(replica_state=ReplicaState(node_id, session.broker_epoch - 1), session_epoch=0), 17)
        for node_id, session in sessions.items()
    ]


class Stragglers(Operator):
    """An operator whose late requests change nothing, if the brokers are right."""

    name = "stragglers"

    def step(self) -> Script[None]:
        """Send one request to the controller, one to any voter, and one to any leader."""
        cluster = self.cluster
        for brokers, rows in [
            (cluster.controllers, self._of_brokers),
            (cluster.serving, self._of_voters),
            (lambda: [one for one in cluster.serving() if _of_followers(cluster.node(one))], _of_followers),
        ]:
            if not self.cluster.has_logins and (candidates := brokers()):
                broker = self.stream.pick(candidates)
                node = self.cluster.node(broker)
                answer = yield from self.ask_as_node(broker, *self.stream.pick(rows(node)))
                if not error_of(answer) and self.cluster.node(broker) is node:  # a new disk has forgotten all epochs
                    self.complain("a request from a stale epoch was accepted", Guarantee.FENCED_BROKER)

    def _of_brokers(self, node: Broker) -> list[Row]:
        image, pick = node.image, self.stream.pick
        known = pick(list(image.brokers.values()))
        node_id, old = known.node_id, known.epoch - 1
        rows: list[Row] = [
            (BrokerHeartbeatRequest(node_id, old, 2**40, want_shut_down=self.stream.happens(500_000)), 1),
            (AllocateProducerIdsRequest(node_id, old), 0),
            (BrokerRegistrationRequest(77, "another cluster", _OTHER_DISK, log_dirs=[_OTHER_DISK]), 4),
        ]
        topic = pick(list(image.topics.values()))
        index = self.stream.below(len(topic.partitions))
        state = topic.partitions[index]
        if state.leader in image.brokers:
            leader = image.brokers[state.leader]
            follower = pick([one for one in image.brokers.values() if one is not leader] or [leader])
            # A valid request would remove all followers. Each variant is wrong in one field only.
            for sender, epoch, leader_epoch, partition_epoch in [
                (leader, leader.epoch - 1, state.leader_epoch, state.partition_epoch),
                (leader, leader.epoch, state.leader_epoch - 1, state.partition_epoch),
                (leader, leader.epoch, state.leader_epoch, state.partition_epoch - 1),
                (follower, follower.epoch - (follower is leader), state.leader_epoch, state.partition_epoch),
            ]:
                data = proposing.AlterPartitionRequestPartitionData(
                    partition_index=index,
                    leader_epoch=leader_epoch,
                    new_isr_with_epochs=[proposing.BrokerState(sender.node_id, sender.epoch)],
                    partition_epoch=partition_epoch,
                )
                topics = [proposing.AlterPartitionRequestTopicData(topic.topic_id, [data])]
                rows.append((proposing.AlterPartitionRequest(sender.node_id, epoch, topics), 3))
        return rows

    def _of_voters(self, node: Broker) -> list[Row]:
        # A power cut can take an epoch that is not synced yet, but not that of a committed record.
        quorum = node.quorum
        old = quorum.log.epoch_at(quorum.high_watermark - 1) - 1
        other = self.stream.pick(quorum.others() or [77])
        own, cluster = quorum.directory_id, node.cluster_id
        asked = vote.VoteRequestPartitionData(0, old, other, _OTHER_DISK, own, *_LONG_LOG, self.stream.happens(300_000))
        begun = beginning.BeginQuorumEpochRequestPartitionData(0, own, other, old)
        ended = ending.EndQuorumEpochRequestPartitionData(0, other, old)
        begin = [beginning.BeginQuorumEpochRequestTopicData(TOPIC, [begun])]
        return [
            (vote.VoteRequest(cluster, node.node_id, [vote.VoteRequestTopicData(TOPIC, [asked])]), 2),
            (beginning.BeginQuorumEpochRequest(cluster, node.node_id, begin), 1),
            (ending.EndQuorumEpochRequest(cluster, [ending.EndQuorumEpochRequestTopicData(TOPIC, [ended])]), 1),
        ]
