"""The permissions that each API needs. They are the same as in Apache Kafka.

`RULES` at the end has the steps for each API. A step gets the `Check` of the request. A client gets the same error for a forbidden name
whether the resource exists or not.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

from tautolog.core.api import find_coordinator
from tautolog.core.api.metadata import NOT_ASKED
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.creation import Refusal
from tautolog.core.metadata import releases
from tautolog.core.metadata.acls import (
    CLUSTER_NAME,
    Operation,
    ResourceType,
)
from tautolog.core.metadata.names import INTERNAL
from tautolog.core.permissions.check import Check, Denied, remove_parts
from tautolog.core.permissions.refusals import Shape, add_result, empty_answer, name_of
from tautolog.core.remote import sizes
from tautolog.core.runtime import problems
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.messages.metadata import MetadataResponseTopic

Step: TypeAlias = Callable[[Check], None]

TOPIC, GROUP, CLUSTER = ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER
TRANSACTIONAL_ID = ResourceType.TRANSACTIONAL_ID
READ, WRITE, CREATE, DELETE = Operation.READ, Operation.WRITE, Operation.CREATE, Operation.DELETE
ALTER, DESCRIBE, CLUSTER_ACTION = Operation.ALTER, Operation.DESCRIBE, Operation.CLUSTER_ACTION
ALTER_CONFIGS, DESCRIBE_CONFIGS = Operation.ALTER_CONFIGS, Operation.DESCRIBE_CONFIGS

# -- steps of many APIs


def _cluster(operation: Operation, *, repeat: bool = False) -> Step:
    return lambda check: check.require(operation, CLUSTER, repeat=repeat)


def _group(operation: Operation) -> Step:
    return lambda check: check.require(operation, GROUP, check.body.group_id or "")


def _topic(operation: Operation) -> Step:
    return lambda check: check.require(operation, TOPIC, check.body.topic)


def _transaction(check: Check) -> None:
    if check.body.transactional_id is not None:
        check.require(WRITE, TRANSACTIONAL_ID, check.body.transactional_id)


def _each(kind: ResourceType, operation: Operation) -> Step:
    """Each resource in the request needs the permission."""
    return lambda check: check.remove(partial(check.lacks, operation, kind))


def _unless_cluster(operation: Operation, step: Step) -> Step:
    """A client with this permission on the cluster skips the step."""
    return lambda check: None if check.allows(operation, CLUSTER) else step(check)


def _listed(kind: ResourceType, field: str) -> Step:
    """The answer lists only the resources that the client may describe."""
    return lambda check: check.edits.append(partial(_hide, check, kind, field))


def _hide(check: Check, kind: ResourceType, field: str, answer: Any) -> None:
    setattr(answer, field, [part for part in getattr(answer, field) if check.allows(DESCRIBE, kind, name_of(part))])


def _answer(edit: Callable[[Check, Any], None]) -> Step:
    return lambda check: check.edits.append(partial(edit, check))


def _limit_operations(check: Check, kind: ResourceType, name: str, part: Any, field: str) -> None:
    """Handlers report all operations of a resource as authorized. Keep those that the client has (KIP-430)."""
    if getattr(part, field) != NOT_ASKED:
        permitted = check.authorizer.operations(check.peer, kind, name) if check.allows(DESCRIBE, kind, name) else 0
        setattr(part, field, getattr(part, field) & permitted)


def _asks_for_state(part: Any) -> bool:
    return bool(
        part.resource_type == Resource.BROKER
        and part.configuration_keys in ([problems.CONFIG], [sizes.CONFIG], [releases.FEATURE])
    )


def _configs(operation: Operation) -> Step:
    kinds = {Resource.TOPIC: TOPIC, Resource.GROUP: GROUP}

    def refusal(check: Check, part: Any) -> Refusal | None:
        kind = kinds.get(part.resource_type)
        if operation is DESCRIBE_CONFIGS and _asks_for_state(part) and check.allows(DESCRIBE, CLUSTER, CLUSTER_NAME):
            return None  # they are no configs, and `cluster health` and the console need only this permission
        return check.lacks(operation, CLUSTER) if kind is None else check.lacks(operation, kind, part)

    return lambda check: check.remove(partial(refusal, check))


# -- topics


def _read_topics(check: Check) -> None:
    """The handler asks for each topic of the session, and again after a wait."""
    check.request.may_use = lambda name: not check.lacks(READ, TOPIC, name)


def _fetch(check: Check) -> None:
    if max(check.body.replica_id, check.body.replica_state.replica_id) >= 0:
        check.request.may_use = lambda _: not check.lacks(CLUSTER_ACTION, CLUSTER)
    else:
        _read_topics(check)


def _create_missing_topics(check: Check) -> None:
    check.request.may_use = lambda name: (
        check.allows(DESCRIBE, TOPIC, name) and (check.allows(CREATE, CLUSTER) or not check.lacks(CREATE, TOPIC, name))
    )


def _find_topics(check: Check) -> None:
    """The handler finds only topics that the client may describe, for example with a regular expression."""
    check.request.may_use = partial(check.authorizer.allows, check.peer, DESCRIBE, TOPIC)


def _metadata(check: Check, answer: Any) -> None:
    asked = check.body.topics or []
    if not asked:
        _hide(check, TOPIC, "topics", answer)
    by_id = any(topic.topic_id != ZERO_UUID for topic in asked)
    shown, hidden = [], []
    for topic in answer.topics:
        if topic.name is None or not check.lacks(DESCRIBE, TOPIC, topic.name):
            shown.append(topic)
        else:
            hidden.append((None, topic.topic_id) if by_id and check.version >= 12 else (topic.name, ZERO_UUID))
    # the order of the handler would show which topics exist
    answer.topics = shown + [
        MetadataResponseTopic(ErrorCode.TOPIC_AUTHORIZATION_FAILED, *one) for one in sorted(hidden)
    ]


def _topic_operations(check: Check, answer: Any) -> None:
    for topic in answer.topics:
        _limit_operations(check, TOPIC, topic.name, topic, "topic_authorized_operations")


def _cluster_operations(check: Check, answer: Any) -> None:
    _limit_operations(check, CLUSTER, CLUSTER_NAME, answer, "cluster_authorized_operations")


def _skipped_topics(check: Check, answer: Any) -> None:
    begin = "" if check.body.cursor is None else check.body.cursor.topic_name
    for name in sorted({topic.name for topic in check.body.topics} - {topic.name for topic in answer.topics}):
        if name >= begin and (refusal := check.lacks(DESCRIBE, TOPIC, name)):
            check.count_refused(name)
            add_result(answer, name, check.shape, refusal)


def _configs_of_new_topics(check: Check, answer: Any) -> None:
    for topic in answer.topics:
        if not topic.error_code and not check.allows(DESCRIBE_CONFIGS, TOPIC, topic.name):
            topic.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            topic.configs, topic.num_partitions, topic.replication_factor = [], -1, -1


def _delete_topics(check: Check) -> None:
    image = check.broker.controller.image

    def refusal(part: Any) -> Refusal | None:
        name = name_of(part)
        if name is None:
            if part.topic_id not in image.by_id:
                return None
            name = image.by_id[part.topic_id].name
        if name not in image.topics and check.allows(DESCRIBE, TOPIC, name):
            return None
        return check.lacks(DELETE, TOPIC, name) or check.lacks(DESCRIBE, TOPIC, name)

    check.remove(refusal)


# -- groups


def _find_coordinator(check: Check) -> None:
    kind = GROUP if check.body.key_type == find_coordinator.GROUP else TRANSACTIONAL_ID
    if check.body.key_type == find_coordinator.SHARE:
        check.require(CLUSTER_ACTION, CLUSTER, repeat=True)
    elif check.version < 4:
        check.require(DESCRIBE, kind, check.body.key)
    else:
        _each(kind, DESCRIBE)(check)


def _subscription(check: Check) -> None:
    for name in check.body.subscribed_topic_names or ():
        check.require(DESCRIBE, TOPIC, name)


def _topology(check: Check) -> None:
    for name in _topics_of_topology(check.body):
        check.require(DESCRIBE, TOPIC, name)


def _topics_of_topology(owner: Any) -> Iterator[str]:
    for part in (owner.topology and owner.topology.subtopologies) or ():
        yield from part.source_topics + part.repartition_sink_topics
        yield from (topic.name for topic in part.repartition_source_topics + part.state_changelog_topics)


def _assigned_topics(group: Any) -> Iterator[str]:
    for member in group.members:
        for assignment in member.assignment, getattr(member, "target_assignment", member.assignment):
            yield from (topic.topic_name for topic in assignment.topic_partitions)


def _described_groups(topics_of: Callable[[Any], Iterable[str]] = lambda _: ()) -> Step:
    """The client sees a group only if it may describe all these topics of the group."""

    def edit(check: Check, answer: Any) -> None:
        groups, answer.groups = answer.groups, []
        for group in groups:
            refusal = next(filter(None, (check.lacks(DESCRIBE, TOPIC, name) for name in topics_of(group))), None)
            if refusal is None:
                _limit_operations(check, GROUP, group.group_id, group, "authorized_operations")
                answer.groups.append(group)
            else:
                add_result(answer, group.group_id, check.shape, refusal)

    return _answer(edit)


def _offset_fetch(check: Check) -> None:
    if check.version >= 8:
        _offsets_of_groups(check)
        return
    check.require(DESCRIBE, GROUP, check.body.group_id, repeat=check.version < 2)
    if edit := _offsets_of_group(check, check.body, check.shape):
        check.edits.append(edit)


def _offsets_of_groups(check: Check) -> None:
    check.remove(partial(check.lacks, DESCRIBE, GROUP), check.shape[:1])
    edits = [_offsets_of_group(check, group, check.shape[1:]) for group in check.body.groups]

    def edit_groups(answer: Any) -> None:
        for edit, group in zip(edits, answer.groups, strict=False):  # the refused groups come last
            if edit is not None:
                edit(group)

    check.edits.append(edit_groups)


def _offsets_of_group(check: Check, group: Any, shape: Shape) -> Callable[[Any], None] | None:
    if group.topics is None:
        return partial(_hide, check, TOPIC, "topics")
    return remove_parts(check, group, shape, partial(check.lacks, DESCRIBE, TOPIC))


# -- transactions


def _idempotence(check: Check) -> None:
    if check.body.transactional_id is None and not check.authorizer.allows_some_topic(check.peer, WRITE):
        check.require(Operation.IDEMPOTENT_WRITE, CLUSTER)


def _add_partitions(check: Check) -> None:
    """Only brokers send the later versions. If one topic is forbidden, no partition is added."""
    if check.version >= 4:
        check.require(CLUSTER_ACTION, CLUSTER)
        return
    check.require(WRITE, TRANSACTIONAL_ID, check.body.v3_and_below_transactional_id, repeat=True)
    topics = check.body.v3_and_below_topics
    internal = Refusal(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    refusals = [check.lacks(WRITE, TOPIC, topic) or (internal if topic.name in INTERNAL else None) for topic in topics]
    if any(refusals):
        check.count_refused(check.body, check.shape)
        answer = empty_answer(check.body)
        for topic, refusal in zip(topics, refusals, strict=True):
            add_result(answer, topic, check.shape, refusal or Refusal(ErrorCode.OPERATION_NOT_ATTEMPTED))
        raise Denied(answer)


def _topics_of_transactions(check: Check, answer: Any) -> None:
    for transaction in answer.transaction_states:
        _hide(check, TOPIC, "topics", transaction)


OPEN: Final = frozenset({"ApiVersions", "SaslHandshake", "SaslAuthenticate"})
"""The APIs that need no permission, because clients send them before the login."""

RULES: Final[Mapping[str, Sequence[Step]]] = {
    # records
    "Produce": [_transaction, _each(TOPIC, WRITE)],
    "Fetch": [_fetch],
    "ListOffsets": [_each(TOPIC, DESCRIBE)],
    "OffsetForLeaderEpoch": [_unless_cluster(CLUSTER_ACTION, _each(TOPIC, DESCRIBE))],
    "DeleteRecords": [_each(TOPIC, DELETE)],
    "DescribeProducers": [_each(TOPIC, READ)],
    "ListSetAside": [_cluster(DESCRIBE), _find_topics],
    "ReadSetAside": [_topic(READ)],
    "DiscardSetAside": [_topic(DELETE)],
    # topics and configs
    "Metadata": [_create_missing_topics, _answer(_metadata), _answer(_topic_operations), _answer(_cluster_operations)],
    "DescribeTopicPartitions": [_find_topics, _answer(_skipped_topics), _answer(_topic_operations)],
    "CreateTopics": [_unless_cluster(CREATE, _each(TOPIC, CREATE)), _answer(_configs_of_new_topics)],
    "DeleteTopics": [_unless_cluster(DELETE, _delete_topics)],
    "CreatePartitions": [_each(TOPIC, ALTER)],
    "DescribeConfigs": [_configs(DESCRIBE_CONFIGS)],
    "AlterConfigs": [_configs(ALTER_CONFIGS)],
    "IncrementalAlterConfigs": [_configs(ALTER_CONFIGS)],
    "ListConfigResources": [_cluster(DESCRIBE_CONFIGS)],
    # groups
    "FindCoordinator": [_find_coordinator],
    "JoinGroup": [_group(READ)],
    "SyncGroup": [_group(READ)],
    "Heartbeat": [_group(READ)],
    "LeaveGroup": [_group(READ)],
    "ConsumerGroupHeartbeat": [_group(READ), _subscription, _find_topics],
    "StreamsGroupHeartbeat": [_group(READ), _topology, _create_missing_topics],
    "StreamsGroupTopologyDescriptionUpdate": [_group(READ)],
    "OffsetCommit": [_group(READ), _each(TOPIC, READ)],
    "OffsetFetch": [_offset_fetch],
    "OffsetDelete": [_group(DELETE), _each(TOPIC, READ)],
    "ListGroups": [_unless_cluster(DESCRIBE, _listed(GROUP, "groups"))],
    "DescribeGroups": [_each(GROUP, DESCRIBE), _described_groups()],
    "ConsumerGroupDescribe": [_each(GROUP, DESCRIBE), _described_groups(_assigned_topics)],
    "StreamsGroupDescribe": [_each(GROUP, DESCRIBE), _described_groups(_topics_of_topology)],
    "DeleteGroups": [_each(GROUP, DELETE)],
    # share groups
    "ShareGroupHeartbeat": [_group(READ), _subscription],
    "ShareFetch": [_group(READ), _read_topics],
    "ShareAcknowledge": [_group(READ), _read_topics],
    "ShareGroupDescribe": [_each(GROUP, DESCRIBE), _described_groups(_assigned_topics)],
    "DescribeShareGroupOffsets": [_offsets_of_groups],
    "AlterShareGroupOffsets": [_group(READ), _each(TOPIC, READ)],
    "DeleteShareGroupOffsets": [_group(DELETE), _each(TOPIC, READ)],
    "InitializeShareGroupState": [_cluster(CLUSTER_ACTION)],
    "ReadShareGroupState": [_cluster(CLUSTER_ACTION)],
    "ReadShareGroupStateSummary": [_cluster(CLUSTER_ACTION)],
    "WriteShareGroupState": [_cluster(CLUSTER_ACTION)],
    "DeleteShareGroupState": [_cluster(CLUSTER_ACTION)],
    # transactions
    "InitProducerId": [_transaction, _idempotence],
    "AddPartitionsToTxn": [_add_partitions],
    "AddOffsetsToTxn": [_transaction, _group(READ)],
    "TxnOffsetCommit": [_transaction, _group(READ), _each(TOPIC, READ)],
    "EndTxn": [_transaction],
    "WriteTxnMarkers": [_unless_cluster(ALTER, _cluster(CLUSTER_ACTION))],
    "DescribeTransactions": [_each(TRANSACTIONAL_ID, DESCRIBE), _answer(_topics_of_transactions)],
    "ListTransactions": [_listed(TRANSACTIONAL_ID, "transaction_states")],
    # the cluster
    "DescribeCluster": [_answer(_cluster_operations)],
    "DescribeQuorum": [_cluster(DESCRIBE)],
    "DescribeLogDirs": [_cluster(DESCRIBE)],
    "AlterReplicaLogDirs": [_cluster(ALTER)],
    "ListPartitionReassignments": [_cluster(DESCRIBE, repeat=True)],
    "AlterPartitionReassignments": [_cluster(ALTER, repeat=True)],
    "ElectLeaders": [_cluster(ALTER, repeat=True)],
    "UnregisterBroker": [_cluster(ALTER)],
    "UnregisterController": [_cluster(ALTER)],
    "AddRaftVoter": [_cluster(ALTER)],
    "RemoveRaftVoter": [_cluster(ALTER)],
    "UpdateFeatures": [_cluster(ALTER)],
    # permissions, users and quotas
    "DescribeAcls": [_cluster(DESCRIBE)],
    "CreateAcls": [_cluster(ALTER)],
    "DeleteAcls": [_cluster(ALTER)],
    "DescribeUserScramCredentials": [_cluster(DESCRIBE)],
    "AlterUserScramCredentials": [_cluster(ALTER)],
    "DescribeClientQuotas": [_cluster(DESCRIBE_CONFIGS)],
    "AlterClientQuotas": [_cluster(ALTER_CONFIGS)],
}
