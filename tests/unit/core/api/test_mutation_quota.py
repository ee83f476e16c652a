"""`controller_mutation_rate` limits the partitions that a user creates and deletes, in each way that it can do so."""

import pytest

from support.broker.whole_broker import WholeBroker
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.controller.quota_changes import CONNECTIONS, KEYS
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

THROTTLED = ErrorCode.THROTTLING_QUOTA_EXCEEDED


def limit(kind="user", name=None, rate=0.5):
    entity = [quotas.AlterClientQuotasRequestEntityData(kind, name)]
    ops = [quotas.OpData("controller_mutation_rate", rate)]
    return quotas.AlterClientQuotasRequest([quotas.AlterClientQuotasRequestEntryData(entity, ops)])


def limited(**options):
    """With the default rate, a user that was idle has 5.5 partitions."""
    world = WholeBroker(offsets_topic_num_partitions=1)
    world.controller.create_topic("old", 6, {})
    assert world.ask(limit(**options), 1).entries[0].error_code == 0
    return world


def create(world, name, partitions=1, version=7, **options):
    answer = world.ask(CreateTopicsRequest([CreatableTopic(name, partitions, 1)], **options), version)
    return answer.topics[0].error_code


def grow(world, name, total):
    return world.ask(CreatePartitionsRequest([CreatePartitionsTopic(name, total, None)]), 3).results[0].error_code


def delete(world, name):
    return world.ask(DeleteTopicsRequest([DeleteTopicState(name)]), 6).responses[0].error_code


def use(world, name):
    world.ask(MetadataRequest([MetadataRequestTopic(name=name)]), 12)
    return name in world.broker.image.topics


@pytest.mark.parametrize(
    "spend",
    [
        lambda world: create(world, "new", 6),
        lambda world: grow(world, "old", 12),
        lambda world: delete(world, "old"),
        lambda world: not all(use(world, f"auto-{number}") for number in range(6)),
    ],
    ids=["create", "grow", "delete", "use"],
)
def test_user_with_a_debt_changes_nothing_until_it_is_paid(spend):
    world = limited()
    world.controller.create_topic("other", 1, {})
    assert not spend(world)
    assert [create(world, "a"), create(world, "a", version=4), grow(world, "other", 2), delete(world, "other")] == [
        THROTTLED
    ] * 4
    assert not use(world, "a")
    assert len(world.broker.image.topics["other"].partitions) == 1
    wait_ms = world.ask(CreateTopicsRequest([CreatableTopic("a", 1, 1)]), 7).throttle_time_ms
    assert 0 < wait_ms <= 1000
    world.monotonic_ms += wait_ms
    assert create(world, "a") == 0


def test_only_changes_cost():
    world = limited()
    assert create(world, "big", 100, validate_only=True) == 0
    assert create(world, "old", 100) == ErrorCode.TOPIC_ALREADY_EXISTS
    assert create(world, "no name", 100) == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert grow(world, "old", 2**31 - 1) == ErrorCode.POLICY_VIOLATION
    assert create(world, "a") == 0


def test_quota_of_another_user_does_not_count():
    world = limited(name="somebody")
    assert [create(world, name, 10) for name in "ab"] == [0, 0]


def test_smallest_rate_gives_a_wait_that_an_answer_can_name():
    world = limited(rate=5e-324)
    assert [create(world, name) for name in "ab"] == [0, THROTTLED]


def test_client_id_cannot_have_the_quota():
    assert WholeBroker().ask(limit("client-id"), 1).entries[0].error_code == ErrorCode.INVALID_REQUEST


def test_all_brokers_share_the_quota_and_still_create_internal_topics():
    world = ClusterWorld(1).start()
    assert world.ask(1, limit(rate=0.01), 1).entries[0].error_code == 0
    requests = {node_id: CreateTopicsRequest([CreatableTopic(f"t{node_id}", 2, 1)]) for node_id in (1, 2, 3)}
    errors = [world.ask(node_id, body, 7).topics[0].error_code for node_id, body in requests.items()]
    assert errors == [0, THROTTLED, THROTTLED]
    follower = next(one for one in world.processes.values() if one is not world.controller())
    world.ask(follower.node_id, FindCoordinatorRequest(key_type=0, coordinator_keys=["readers"]), 4)
    assert OFFSETS_TOPIC in follower.broker.image.topics


@pytest.mark.parametrize("key", KEYS)
def test_each_quota_can_have_the_largest_long_of_java(key):
    world = limited()
    entity = [quotas.AlterClientQuotasRequestEntityData("ip" if key == CONNECTIONS else "user", None)]

    def set_to(value):
        entry = quotas.AlterClientQuotasRequestEntryData(entity, [quotas.OpData(key, value)])
        return world.ask(quotas.AlterClientQuotasRequest([entry]), 1).entries[0].error_code

    assert set_to(float(2**63 - 1)) == ErrorCode.NONE
    assert create(world, "new") == ErrorCode.NONE
    assert set_to(float(2**64)) == ErrorCode.INVALID_REQUEST
