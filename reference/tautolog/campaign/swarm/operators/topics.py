"""Creates topics, grows them, moves their partitions, deletes them and creates them again."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tautolog.campaign.swarm.operators import configs
from tautolog.campaign.swarm.operators.model_based import UNREAD, Change, ModelBasedOperator, Subject
from tautolog.campaign.swarm.operators.operator import error_of
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import create_topics as creating
from tautolog.protocol.messages import elect_leaders as electing
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog.sim import requests
from tautolog.sim.clients.scripts import Script

NO_BROKERS: Final = (ErrorCode.INVALID_REPLICATION_FACTOR, ErrorCode.INVALID_REPLICA_ASSIGNMENT)
"""The errors of a placement while too many brokers are fenced or stopping."""
_MOST_PARTITIONS: Final = 3


class Topic(NamedTuple):
    """The replicas of each partition, or None where the controller has chosen them, and the configs of the topic."""

    replicas: tuple[list[int] | None, ...]
    configs: dict[str, str]


def deletion(name: str) -> Change:
    """Delete a topic by its name."""
    return Change(requests.delete_topic(name), None, done=[ErrorCode.UNKNOWN_TOPIC_OR_PARTITION])


class Topics(ModelBasedOperator):
    """The state of a subject is a `Topic`, or None."""

    name = "topics"

    def new_name(self) -> str:
        """With an underscore in place of its period, the name would collide."""
        return f"{self.name}.{len(self.subjects)}"

    def work_on(self, subject: Subject) -> Script[None]:
        """Sometimes replace the topic at once. A broker that is behind then gets the deletion and the creation together."""
        for change in [self._delete, self._create] if subject.state and self.stream.happens(200_000) else []:
            broker = yield from self.reach(subject)
            if broker is None or subject.retired:
                return
            yield from self.make(broker, subject, change(subject), in_earnest=True)
            subject.topic_id = None
            if subject.state is not None and not subject.retired:
                break  # a deletion that was not sent leaves the topic, and its creation would then change nothing
        if not subject.retired:
            yield from super().work_on(subject)

    def changes(self, subject: Subject) -> Sequence[Callable[[Subject], Change]]:
        """The changes of a topic that exists, or of one that does not."""
        if subject.state is None:
            return [self._create, self._create, self._create_assigned, self._create_assigned, self._create_wrongly]
        return [self._grow, self._configure, self._configure, self._move, self._elect, self._delete, self._misuse]

    def _replicas(self) -> list[int]:
        free = self.cluster.ids
        factor = int(self.cluster.settings.get("default.replication.factor", 1))
        return [free.pop(self.stream.below(len(free))) for _ in range(factor)]

    def _create(self, subject: Subject) -> Change:
        count, settings = self.stream.between(1, 2), configs.some(self.stream, Resource.TOPIC)
        return self._created(requests.create_topic(subject.name, count, settings), Topic((None,) * count, settings))

    def _create_assigned(self, subject: Subject) -> Change:
        replicas = [self._replicas() for _ in range(self.stream.between(1, 2))]
        settings = configs.some(self.stream, Resource.TOPIC)
        assignments = [creating.CreatableReplicaAssignment(*one) for one in enumerate(replicas)][::-1]
        return self._created(
            requests.create_topic(subject.name, -1, settings, assignments=assignments), Topic((*replicas,), settings)
        )

    def _created(self, body: creating.CreateTopicsRequest, topic: Topic) -> Change:
        return Change(body, topic, done=[ErrorCode.TOPIC_ALREADY_EXISTS], unlucky=NO_BROKERS)

    def _create_wrongly(self, subject: Subject) -> Change:
        name, assign = subject.name, creating.CreatableReplicaAssignment
        wrong = [[assign(0, [99])], [assign(0, [1, 1])], [assign(0, [])], [assign(1, [1])], [assign(0, [1])] * 2]
        body, error = self.stream.pick(
            [
                (requests.create_topic(name, 0), ErrorCode.INVALID_PARTITIONS),
                (requests.create_topic(name, 10_001), ErrorCode.POLICY_VIOLATION),
                (requests.create_topic(name, 1, replication_factor=self.stream.pick([0, 9])), NO_BROKERS[0]),
                (requests.create_topic(name, -1, assignments=self.stream.pick(wrong)), NO_BROKERS[1]),
                (requests.create_topic(name, 1, assignments=[assign(0, [1])]), ErrorCode.INVALID_REQUEST),
                (
                    requests.create_topic(name, 1, dict([self.stream.pick(configs.WRONG[Resource.TOPIC])])),
                    ErrorCode.INVALID_CONFIG,
                ),
                (creating.CreateTopicsRequest(requests.create_topic(name, 1).topics * 2), ErrorCode.INVALID_REQUEST),
                (requests.create_partitions(name, 2), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
                (requests.reassign(name, 0, [1]), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
                (requests.delete_topic(name), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
            ]
        )
        return Change(body, refused=[error])

    def _misuse(self, subject: Subject) -> Change:
        name, count = subject.name, len(subject.state.replicas)
        body, error = self.stream.pick(
            [
                (requests.create_topic(name, 1, {"segment.ms": "1234"}), ErrorCode.TOPIC_ALREADY_EXISTS),
                (requests.create_topic(name.replace(".", "_"), 1), ErrorCode.INVALID_TOPIC_EXCEPTION),
                (requests.create_partitions(name, count - self.stream.below(2)), ErrorCode.INVALID_PARTITIONS),
                (requests.create_partitions(name, count + 2, [[1]]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
                (requests.create_partitions(name, count + 1, [[99]]), ErrorCode.INVALID_REPLICA_ASSIGNMENT),
                (
                    requests.reassign(name, 0, self.stream.pick([[99], [], [1, 1]])),
                    ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                ),
                (requests.reassign(name, count, [1]), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
                (DeleteTopicsRequest([DeleteTopicState(name)] * 2, [name] * 2), ErrorCode.INVALID_REQUEST),
            ]
        )
        return Change(body, refused=[error])

    def _grow(self, subject: Subject) -> Change:
        topic: Topic = subject.state
        if len(topic.replicas) == _MOST_PARTITIONS:
            return self._delete(subject)
        replicas = self.stream.pick([None, self._replicas()])
        body = requests.create_partitions(
            subject.name, len(topic.replicas) + 1, None if replicas is None else [replicas]
        )
        after = topic._replace(replicas=(*topic.replicas, replicas))
        return Change(body, after, done=[ErrorCode.INVALID_PARTITIONS], unlucky=NO_BROKERS)

    def _configure(self, subject: Subject) -> Change:
        change = configs.change(self.stream, Resource.TOPIC, subject.name, subject.state.configs)
        return change._replace(after=subject.state._replace(configs=change.after))

    def _move(self, subject: Subject) -> Change:
        replicas = list(subject.state.replicas)
        index = self.stream.below(len(replicas))
        replicas[index] = self._replicas()
        after = subject.state._replace(replicas=tuple(replicas))
        return Change(requests.reassign(subject.name, index, replicas[index]), after, unlucky=NO_BROKERS)

    def _elect(self, subject: Subject) -> Change:
        indexes = list(range(len(subject.state.replicas)))
        body = electing.ElectLeadersRequest(0, [electing.TopicPartitions(subject.name, indexes)])
        needless = [ErrorCode.ELECTION_NOT_NEEDED, ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE]
        return Change(body, subject.state, done=needless)

    def _delete(self, subject: Subject) -> Change:
        if subject.topic_id is None or self.stream.happens(600_000):
            return deletion(subject.name)
        body = DeleteTopicsRequest([DeleteTopicState(None, subject.topic_id)])
        return Change(body, None, since=6, done=[ErrorCode.UNKNOWN_TOPIC_ID])

    def agrees(self, found: Any, state: Any) -> bool:
        """Replicas that the controller has chosen are always right."""
        if found is None or state is None:
            return found is state
        pairs = zip(found.replicas, state.replicas, strict=False)
        placed = all(wanted is None or sorted(one) == sorted(wanted) for one, wanted in pairs)
        return placed and len(found.replicas) == len(state.replicas) and found.configs == state.configs

    def read(self, broker: int, subject: Subject) -> Script[Any]:
        """Read the replicas and the configs. A partition that is moving counts with its new replicas."""
        name, subject.topic_id = subject.name, None
        targets = {}
        if len(self.cluster.ids) > len(self._replicas()):
            moves = yield from self.ask(broker, ListPartitionReassignmentsRequest())
            if error_of(moves):
                return UNREAD
            targets = {
                one.partition_index: [replica for replica in one.replicas if replica not in one.removing_replicas]
                for topic in moves.topics
                for one in topic.partitions
                if topic.name == name
            }
        body = MetadataRequest([MetadataRequestTopic(name=name)], allow_auto_topic_creation=False)
        answer = yield from self.ask(broker, body, 4)
        if error_of(answer) == ErrorCode.REQUEST_TIMED_OUT:
            return UNREAD
        (topic,) = answer.topics
        if topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return None
        settings = yield from configs.read(self, broker, Resource.TOPIC, name)
        if settings is UNREAD:
            return UNREAD
        subject.topic_id = topic.topic_id if any(topic.topic_id) else None
        partitions = sorted(topic.partitions, key=lambda one: one.partition_index)
        return Topic(tuple(targets.get(one.partition_index, one.replica_nodes) for one in partitions), settings)
