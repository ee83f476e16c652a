"""A request to a coordinator that names things many times gets the same answer as one that names them once."""

from copy import copy

import pytest

from support.share_members import GROUP, ShareWorld
from support.whole_broker import WholeBroker
from tautolog.core.errors import ErrorCode
from tautolog.core.messages import delete_share_group_state as deleting
from tautolog.core.messages import describe_share_group_offsets as describing
from tautolog.core.messages import initialize_share_group_state as initializing
from tautolog.core.messages import offset_fetch as fetching
from tautolog.core.messages import read_share_group_state as reading
from tautolog.core.messages import read_share_group_state_summary as summing
from tautolog.core.messages import write_share_group_state as writing
from tautolog.core.messages._base import Message
from tautolog.core.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from tautolog.core.messages.delete_groups import DeleteGroupsRequest
from tautolog.core.messages.describe_groups import DescribeGroupsRequest
from tautolog.core.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.core.messages.find_coordinator import FindCoordinatorRequest
from tautolog.core.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.core.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.core.messages.share_group_describe import ShareGroupDescribeRequest
from tautolog.core.messages.streams_group_describe import StreamsGroupDescribeRequest
from tautolog.core.metadata.names import OFFSETS_TOPIC


@pytest.fixture
def shares():
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, offsets_topic_num_partitions=1)
    shares = ShareWorld(world)
    world.controller.ensure(OFFSETS_TOPIC)
    topic = OffsetCommitRequestTopic("orders", partitions=[OffsetCommitRequestPartition(0, 7)])
    assert world.ask(OffsetCommitRequest("g", topics=[topic]), 4).topics[0].partitions[0].error_code == 0
    return shares


def offsets(*topics):
    return fetching.OffsetFetchRequest(groups=[fetching.OffsetFetchRequestGroup("g", topics=list(topics) or None)])


def starts(*indexes):
    topics = [describing.DescribeShareGroupOffsetsRequestTopic("orders", list(indexes))]
    return describing.DescribeShareGroupOffsetsRequest(
        [describing.DescribeShareGroupOffsetsRequestGroup(GROUP, topics)]
    )


def initialize(topic_id, *parts):
    data = initializing.InitializeStateData(topic_id, [initializing.PartitionData(*part) for part in parts])
    return initializing.InitializeShareGroupStateRequest(GROUP, [data])


REQUESTS = {
    "OffsetFetch 7": lambda _: (
        fetching.OffsetFetchRequest("g", [fetching.OffsetFetchRequestTopic("orders", [0, 1])]),
        7,
    ),
    "OffsetFetch by name": lambda _: (offsets(fetching.OffsetFetchRequestTopics("orders", partition_indexes=[0])), 9),
    "OffsetFetch by id": lambda topic: (offsets(fetching.OffsetFetchRequestTopics("", topic, [0])), 10),
    "FindCoordinator": lambda _: (FindCoordinatorRequest(coordinator_keys=["g", "h"]), 4),
    "LeaveGroup": lambda _: (LeaveGroupRequest("g", members=[MemberIdentity("a"), MemberIdentity("", "b")]), 4),
    "DescribeGroups": lambda _: (DescribeGroupsRequest(["g"]), 5),
    "DeleteGroups": lambda _: (DeleteGroupsRequest(["h"]), 2),
    "ConsumerGroupDescribe": lambda _: (ConsumerGroupDescribeRequest(["g"]), 0),
    "ShareGroupDescribe": lambda _: (ShareGroupDescribeRequest(["g"]), 1),
    "StreamsGroupDescribe": lambda _: (StreamsGroupDescribeRequest(["g"]), 0),
    "DescribeTransactions": lambda _: (DescribeTransactionsRequest(["t"]), 0),
    "DescribeShareGroupOffsets": lambda _: (starts(0, 5), 1),
    "InitializeShareGroupState": lambda topic: (initialize(topic, (0, 1, 0)), 0),
    "ReadShareGroupState": lambda topic: (
        reading.ReadShareGroupStateRequest(GROUP, [reading.ReadStateData(topic, [reading.PartitionData(0, 0)])]),
        0,
    ),
    "ReadShareGroupStateSummary": lambda topic: (
        summing.ReadShareGroupStateSummaryRequest(
            GROUP, [summing.ReadStateSummaryData(topic, [summing.PartitionData(0, 0)])]
        ),
        1,
    ),
    "WriteShareGroupState": lambda topic: (
        writing.WriteShareGroupStateRequest(
            GROUP, [writing.WriteStateData(topic, [writing.PartitionData(0, 0, 0, 1)])]
        ),
        1,
    ),
    "DeleteShareGroupState": lambda topic: (
        deleting.DeleteShareGroupStateRequest(GROUP, [deleting.DeleteStateData(topic, [deleting.PartitionData(0)])]),
        0,
    ),
}


def repeated(value):
    """Each list, at each depth, has its entries three times. The groups whose offsets are read have a limit instead."""
    if isinstance(value, list):
        return [repeated(item) for item in value] * (1 if any(hasattr(item, "group_id") for item in value) else 3)
    if isinstance(value, Message):
        value = copy(value)
        for name in value.__slots__:
            setattr(value, name, repeated(getattr(value, name)))
    return value


@pytest.mark.parametrize("name", REQUESTS)
def test_repeated_names_do_not_change_the_answer(shares, name):
    body, version = REQUESTS[name](shares.topic_id)
    assert shares.world.ask(repeated(body), version) == shares.world.ask(body, version)


def test_partitions_of_a_repeated_topic_are_all_answered(shares):
    topics = [fetching.OffsetFetchRequestTopics("orders", partition_indexes=indexes) for indexes in ([1], [0, 1])]
    (topic,) = shares.world.ask(offsets(*topics), 9).groups[0].topics
    assert [(part.partition_index, part.committed_offset) for part in topic.partitions] == [(1, -1), (0, 7)]


@pytest.mark.parametrize(
    "parts", [[(0, 1, 5), (0, 1, 6)], [(index, 1, 5) for index in range(1001)]], ids=["different", "many"]
)
def test_refused_share_states_are_not_written(shares, parts):
    (topic,) = shares.world.ask(initialize(shares.topic_id, *parts), 0).results
    assert {part.error_code for part in topic.partitions} == {ErrorCode.INVALID_REQUEST}
    assert shares.stored() == (0, [])


def test_offsets_of_a_group_are_fetched_only_a_few_times(shares):
    groups = [fetching.OffsetFetchRequestGroup("g", topics=None)] * 6
    answers = shares.world.ask(fetching.OffsetFetchRequest(groups=groups), 9).groups
    assert [one.error_code or len(one.topics) for one in answers] == [1] * 4 + [ErrorCode.INVALID_REQUEST] * 2
    groups = describing.DescribeShareGroupOffsetsRequest(starts(0).groups * 6)
    answers = shares.world.ask(groups, 1).groups
    assert [one.error_code or len(one.topics) for one in answers] == [1] * 4 + [ErrorCode.INVALID_REQUEST] * 2
