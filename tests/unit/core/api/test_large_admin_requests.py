"""Requests to the controller that name one thing many times, or that exceed a limit, are cheap or refused."""

import pytest

from support.broker.permissions import GuardedBroker, acl, creating, deleting, peer_of
from support.broker.whole_broker import WholeBroker
from support.calls import CallCounter
from support.clusters.cluster_world import ClusterWorld
from tautolog.core.controller.creation import MAX_RECORDS
from tautolog.core.metadata.acls import ANY
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.metadata.records import TopicRecord, decode, encode
from tautolog.core.runtime.node import Disconnect
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages import alter_partition as altering
from tautolog.protocol.messages import alter_partition_reassignments as moving
from tautolog.protocol.messages import elect_leaders as electing
from tautolog.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from tautolog.protocol.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

TOO_MANY = MAX_RECORDS + 1


def calls(act):
    counter = CallCounter()
    counter.begin("all")
    counter.step("", act)
    return counter.costs["all"].total


def test_metadata_creates_many_topics_over_several_requests(monkeypatch):
    monkeypatch.setattr("tautolog.core.api.metadata.CREATED_AT_ONCE", 3)
    world = WholeBroker()
    for expected in (3, 5):
        world.ask(MetadataRequest([MetadataRequestTopic(name=f"t{number}") for number in range(5)]), 12)
        assert len(world.broker.image.topics) == expected


def test_requests_above_the_limit_are_refused_and_write_nothing():
    world = GuardedBroker()
    world.controller.create_topic("t", 1, {})
    end_offset = world.broker.metadata.end_offset
    entry = quotas.AlterClientQuotasRequestEntryData(
        [quotas.AlterClientQuotasRequestEntityData("user", "u")], [quotas.OpData("producer_byte_rate", 1.0)] * TOO_MANY
    )
    moved = moving.ReassignableTopic("t", [moving.ReassignablePartition(0, [1])] * TOO_MANY)
    elected = electing.ElectLeadersRequest(0, [electing.TopicPartitions("t", [0] * TOO_MANY)])
    results = [
        world.ask(elected, 2),
        world.ask(elected, 0).replica_election_results[0].partition_result[-1],
        world.ask(moving.AlterPartitionReassignmentsRequest(topics=[moved]), 1),
        world.ask(quotas.AlterClientQuotasRequest([entry], validate_only=True), 1).entries[0],
        world.ask(CreateTopicsRequest([CreatableTopic(f"t{n}", 0, 1) for n in range(TOO_MANY)]), 7).topics[-1],
        world.ask(creating(*["allow u read topic t"] * TOO_MANY), 3).results[-1],
        world.ask(deleting(*["allow u read topic t"] * TOO_MANY), 3).filter_results[-1],
    ]
    assert [result.error_code for result in results] == [ErrorCode.POLICY_VIOLATION] * len(results)
    assert world.broker.metadata.end_offset == end_offset


@pytest.mark.parametrize("host", [None, "10.0.0.1"], ids=["each filter matches", "no filter matches"])
def test_delete_acls_does_not_compare_each_of_many_filters_with_each_acl(host):
    world = GuardedBroker()
    world.ask(creating(*(f"allow u read topic t{number}" for number in range(500))), 3)
    answer = world.ask(DeleteAclsRequest([DeleteAclsFilter(ANY, None, ANY, None, host, ANY, ANY)] * 500), 3)
    assert {result.error_code for result in answer.filter_results} == {ErrorCode.POLICY_VIOLATION}
    assert acl("allow u read topic t0") in world.broker.image.acls


@pytest.mark.slow
def test_a_decision_does_not_look_at_the_acls_of_other_users():
    world = GuardedBroker()
    world.ask(creating(*(f"allow u{number} write topic t" for number in range(2000))), 3)
    world.ask_as(peer_of("u0"), InitProducerIdRequest(None), 4)
    assert calls(lambda: world.send(peer_of("u1999"), InitProducerIdRequest(None), 4)) < 1000
    assert world.receive().error_code == ErrorCode.NONE


def test_too_many_forbidden_parts_close_the_connection():
    def asking(count):
        return ListOffsetsRequest(-1, 0, [ListOffsetsTopic("t", [ListOffsetsPartition(0)] * count)])

    world = GuardedBroker()
    assert len(world.ask_as(peer_of("nobody"), asking(5), 7).topics[0].partitions) == 5
    assert isinstance(world.ask_as(peer_of("nobody"), asking(TOO_MANY), 7), Disconnect)


def test_a_request_changes_each_partition_once_and_writes_one_batch(monkeypatch):
    world = ClusterWorld(0).start()
    world.create("t", 4)
    broker = world.controller().broker
    batches, append = [], broker.quorum.append
    monkeypatch.setattr(broker.quorum, "append", lambda values: (batches.append(len(values)), append(values))[1])
    states = broker.image.topics["t"].partitions
    moves = [moving.ReassignablePartition(index, state.replicas[::-1]) for index, state in enumerate(states)]
    world.ask(1, moving.AlterPartitionReassignmentsRequest(topics=[moving.ReassignableTopic("t", moves * 3)]), 1)
    world.ask(1, electing.ElectLeadersRequest(0, [electing.TopicPartitions("t", [0, 1, 2, 3] * 3)]), 2)
    assert batches == [4, 4]
    assert [state.leader for state in states] == [move.replicas[0] for move in moves]


def test_a_proposal_of_in_sync_replicas_names_no_broker_twice():
    world = WholeBroker()
    topic = world.controller.create_topic("t", 1, {})
    epoch = world.broker.image.brokers[1].epoch
    data = altering.AlterPartitionRequestPartitionData(0, new_isr_with_epochs=[altering.BrokerState(1, epoch)] * 2)
    body = altering.AlterPartitionRequest(1, epoch, [altering.AlterPartitionRequestTopicData(topic.topic_id, [data])])
    assert world.broker.partitions.alter(body).topics[0].partitions[0].error_code == ErrorCode.INVALID_REQUEST


def test_the_controller_reads_a_config_as_it_was_checked():
    world = WholeBroker()
    topic = world.controller.create_topic("t", 1, {"unclean.leader.election.enable": " TRUE"})
    assert world.broker.brokers.rules(topic).unclean


def test_an_action_that_fails_does_not_delay_the_others():
    metadata, done = Metadata(), []
    metadata.when(1, lambda: 1 / 0)
    metadata.when(1, lambda: done.append(True))
    with pytest.raises(ZeroDivisionError):
        metadata.commit([], 1)
    assert done


def test_a_snapshot_does_not_change_with_the_image():
    metadata, first = Metadata(), TopicRecord("first", b"1" * 16)
    metadata.commit([encode(first)], 1)
    snapshot = metadata.snapshot()
    metadata.commit([encode(TopicRecord("second", b"2" * 16))], 2)
    assert [decode(value) for value in snapshot] == [first]
