"""Asks brokers to describe the workload and the cluster, and compares each answer with what that broker has in its memory.

The memory is read before the request and after the answer. If it has changed meanwhile, the answer is not compared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from tautolog.campaign.swarm.operators.operator import Operator, error_of
from tautolog.core.metadata.names import METADATA_TOPIC
from tautolog.protocol.messages import describe_producers as producers
from tautolog.protocol.messages import describe_quorum as quorum
from tautolog.protocol.messages import describe_topic_partitions as paging
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.protocol.messages.describe_cluster import DescribeClusterRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.describe_log_dirs import DescribeLogDirsRequest
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from tautolog.protocol.messages.streams_group_describe import StreamsGroupDescribeRequest
from tautolog.sim.choices import Stream
from tautolog.sim.clients.link import Failure
from tautolog.sim.clients.scripts import Script


class Question(NamedTuple):
    """A request, the facts in its answer, and the same facts in the memory of the broker. Their order does not count."""

    body: Message
    said: Callable[[Any], Any]
    known: Callable[[], Any]
    since: int = 0
    of_controller: bool = False
    """Whether the request goes to the listener for nodes, as with `--bootstrap-controller`."""


def _cluster(node: Any, _: Stream) -> Question:
    return Question(
        DescribeClusterRequest(include_cluster_authorized_operations=True, include_fenced_brokers=True),
        lambda answer: [(one.broker_id, one.is_fenced) for one in answer.brokers],
        lambda: [(one.node_id, one.fenced) for one in node.image.brokers.values()],
        since=2,
    )


def _controllers(node: Any, _: Stream) -> Question:
    return Question(
        DescribeClusterRequest(endpoint_type=2),
        lambda answer: [one.broker_id for one in answer.brokers],
        lambda: list(node.quorum.voters.ids),
        since=2,
        of_controller=True,
    )


def _features(node: Any, _: Stream) -> Question:
    return Question(
        ApiVersionsRequest("tautolog", "1", node.cluster_id, node.node_id),
        lambda answer: [(one.name, one.max_version_level) for one in answer.finalized_features],
        lambda: [*node.image.features.items(), ("kraft.version", 1)],
        since=3,
    )


def _partitions(node: Any) -> Iterator[tuple[Any, ...]]:
    for name, topic in sorted(node.image.topics.items()):
        for index, state in enumerate(topic.partitions):
            yield name, index, state.leader, [*state.replicas], [*state.isr]


def _described_partitions(answer: Any) -> list[tuple[Any, ...]]:
    return [
        (topic.name, one.partition_index, one.leader_id, one.replica_nodes, one.isr_nodes)
        for topic in answer.topics
        for one in topic.partitions
    ]


def _metadata(node: Any, stream: Stream) -> Question:
    topic = stream.pick([None, *node.image.topics.values()])
    return Question(
        MetadataRequest(topic and [MetadataRequestTopic(topic.topic_id, None)], False, True, True),  # noqa: FBT003  # flags
        _described_partitions,
        lambda: [one for one in _partitions(node) if topic is None or one[0] == topic.name],
        since=12 if topic else 1,
    )


def _page(node: Any, stream: Stream) -> Question:
    first, limit = stream.pick([("", 0), *(one[:2] for one in _partitions(node))]), stream.pick([1, 2, 2000])
    cursor = paging.DescribeTopicPartitionsRequestCursor(*first) if first[0] else None
    names = [paging.TopicRequest(name) for name in stream.pick([[], list(node.image.topics)])]
    return Question(
        paging.DescribeTopicPartitionsRequest(names, limit, cursor),
        _described_partitions,
        lambda: [one for one in _partitions(node) if one[:2] >= first][:limit],
    )


def _moves(node: Any, _: Stream) -> Question:
    """The answer comes from the controller, so only the controller's own answer is compared."""
    topics = node.image.topics

    def said(answer: Any) -> list[tuple[str, int]]:
        return [(topic.name, one.partition_index) for topic in answer.topics for one in topic.partitions]

    def known() -> list[tuple[str, int]] | None:
        states = ((name, *one) for name, topic in topics.items() for one in enumerate(topic.partitions))
        moving = [(name, index) for name, index, state in states if state.adding or state.removing]
        return moving if node.quorum.leader and node.quorum.log.end_offset == node.metadata.end_offset else None

    return Question(ListPartitionReassignmentsRequest(), said, known)


def _quorum(node: Any, _: Stream) -> Question:
    topic = quorum.DescribeQuorumRequestTopicData(METADATA_TOPIC, [quorum.DescribeQuorumRequestPartitionData(0)])

    def said(answer: Any) -> list[tuple[int, int, int]]:
        part = answer.topics[0].partitions[0]
        return [(part.leader_id, part.leader_epoch, voter.replica_id) for voter in part.current_voters]

    def known() -> list[tuple[int, int, int]] | None:
        """A voter whose disk is being replaced stays listed, while the others are a majority."""
        voters = node.quorum.voters
        if not node.quorum.leader or (voters.vacant and node.quorum.high_watermark < node.quorum.log.end_offset):
            return None  # another vacancy may count until its end is committed
        listed = {*voters.ids, *voters.vacant} if len(voters.vacant) < len(voters.ids) else voters.ids
        return [(node.node_id, node.quorum.epoch, voter) for voter in listed]

    return Question(quorum.DescribeQuorumRequest([topic]), said, known)


def _log_dirs(node: Any, _: Stream) -> Question:
    return Question(
        DescribeLogDirsRequest(None),
        lambda answer: [
            ((topic.name, one.partition_index), one.partition_size)
            for topic in answer.results[0].topics
            for one in topic.partitions
        ],
        lambda: [(name, partition.log.size_bytes) for name, partition in node.replicas.partitions.items()],
    )


def _producers(node: Any, stream: Stream) -> Question:
    topic, index = stream.pick([("no-such-topic", 0), *node.replicas.partitions])

    def known() -> list[tuple[int, ...]] | None:
        partition = node.replicas.get(topic, index)
        return partition and [
            (one.producer_id, one.epoch, one.last_sequence, one.current_txn_first_offset)
            for one in partition.log.producers.producers.values()
        ]

    return Question(
        producers.DescribeProducersRequest([producers.TopicRequest(topic, [index])]),
        lambda answer: [
            (one.producer_id, one.producer_epoch, one.last_sequence, one.current_txn_start_offset)
            for one in answer.topics[0].partitions[0].active_producers
        ],
        known,
    )


def _group_list(node: Any, stream: Stream) -> Question:
    states, types = stream.pick([[], ["Stable"], ["empty"]]), stream.pick([[], [], ["classic", "share"]])
    return Question(
        ListGroupsRequest(states, types),
        lambda answer: [(one.group_id, one.protocol_type) for one in answer.groups],
        lambda: [
            (group.group_id, group.protocol_type or "")
            for group in node.groups.groups.values()
            if (not states or group.state_name() == states[0].title()) and (not types or group.type in types)
            if not node.groups.journal.check(group.group_id)
        ],
        since=5 if types else 4 if states else 0,
    )


def _group(node: Any, stream: Stream) -> Question:
    groups = node.groups.groups
    name, kind = stream.pick([(one.group_id, one.type) for one in groups.values()] or [("nobody", "classic")])
    requests: dict[str, Any] = {
        "classic": DescribeGroupsRequest,
        "consumer": ConsumerGroupDescribeRequest,
        "share": ShareGroupDescribeRequest,
        "streams": StreamsGroupDescribeRequest,
    }

    def known() -> list[tuple[str, ...]] | None:
        group = groups.get(name)
        if group is None or group.type != kind:
            return None
        return [(group.state_name(),), *((member_id, one.client_id) for member_id, one in group.members.items())]

    return Question(
        requests[kind]([name], include_authorized_operations=True),
        lambda answer: [
            (answer.groups[0].group_state,),
            *((m.member_id, m.client_id) for m in answer.groups[0].members),
        ],
        known,
    )


def _transaction_list(node: Any, _: Stream) -> Question:
    return Question(
        ListTransactionsRequest(),
        lambda answer: [
            (one.transactional_id, one.producer_id, one.transaction_state) for one in answer.transaction_states
        ],
        lambda: [
            (name, one.producer_id, one.state.title)
            for name, one in node.transactions.transactions.items()
            if not node.transactions.journal.check(name)
        ],
    )


def _transactions(node: Any, _: Stream) -> Question:
    known = node.transactions.transactions
    names = list(known)
    return Question(
        DescribeTransactionsRequest(names),
        lambda answer: [
            (one.transactional_id, one.producer_epoch, [(t.topic, index) for t in one.topics for index in t.partitions])
            for one in answer.transaction_states
        ],
        lambda: [(name, known[name].epoch, sorted(known[name].partitions)) for name in names if name in known],
    )


def _logger(node: Any, _: Stream) -> Question:
    return Question(
        DescribeConfigsRequest([DescribeConfigsResource(8, str(node.node_id), None)]),
        lambda answer: [(one.name, one.value) for one in answer.results[0].configs],
        node.loggers.levels.items,
    )


_QUESTIONS: Final = (
    *(_cluster, _controllers, _features, _metadata, _page, _moves, _quorum, _log_dirs, _logger),
    *(_producers, _group_list, _group, _group, _transaction_list, _transactions),
)


class Inspection(Operator):
    """An operator that only asks, and changes nothing."""

    name = "inspection"

    def step(self) -> Script[None]:
        """Ask one broker one question."""
        broker = self.any_broker()
        node = self.cluster.node(broker)
        if node is None:
            return
        question = self.stream.pick(_QUESTIONS)(node, self.stream)
        before, began = _facts(question), _progress(node)
        if question.of_controller and self.cluster.has_logins:
            return
        answer = yield from (self.ask_as_node if question.of_controller else self.ask)(
            broker, question.body, question.since
        )
        if isinstance(answer, Failure) or self.cluster.node(broker) is not node or before is None:
            return
        if not error_of(answer) and (before, began) == (_facts(question), _progress(node)):
            self.expect("the answer", sorted(question.said(answer)), before)

    def audit(self) -> Script[None]:
        """Ask some questions about the state that the brokers have loaded."""
        for _ in range(6):
            yield from self.step()


def _facts(question: Question) -> list[Any] | None:
    facts = question.known()
    return None if facts is None else sorted(facts)


def _progress(node: Any) -> tuple[int, ...]:
    """Return numbers that also show a change which was undone, such as a rebalance from one stable state to the next."""
    internal = (one.log_end_offset for (topic, _), one in node.replicas.partitions.items() if topic.startswith("__"))
    return node.quorum.log.end_offset, node.metadata.end_offset, *internal
