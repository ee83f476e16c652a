"""The group coordinator with much data, extreme values and failing writes."""

import pytest

from support.groups.group_world import GroupWorld
from tautolog.core.groups.consumer import patterns
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic
from tautolog.protocol.messages.sync_group import SyncGroupRequest


@pytest.fixture
def world():
    return GroupWorld({"offsets.topic.num.partitions": "1"}, topics=[("t", 100)]).ready()


def commit(world, offset, indexes=range(100), group_id="g", **fields):
    topic = OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(index, offset) for index in indexes])
    answer = world.ask("offset_commit", 4, OffsetCommitRequest(group_id, topics=[topic], **fields))
    return answer.topics[0].partitions[0].error_code


def fetched(world):
    (group,) = world.ask(
        "offset_fetch", 9, OffsetFetchRequest(groups=[OffsetFetchRequestGroup("g", topics=None)])
    ).groups
    return group.error_code or {part.committed_offset for topic in group.topics for part in topic.partitions}


def stored(world):
    return [key for key, value in {record.key: record.value for record in world.records()}.items() if value]


@pytest.mark.slow
def test_large_partition_is_loaded_in_several_steps(world):
    for offset in range(50):
        commit(world, offset)
    world.restart()
    listed = world.ask("list_groups", 5, ListGroupsRequest()).error_code
    assert fetched(world) == commit(world, 0) == listed == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert len(list(world.wait(100))) >= 3
    assert fetched(world) == {49}


def test_old_clients_get_errors_that_they_understand_during_a_load(world):
    for offset in range(50):
        commit(world, offset)
    world.restart()
    for version in range(1, 8):
        (topic,) = world.ask(
            "offset_fetch", version, OffsetFetchRequest("g", [OffsetFetchRequestTopic("t", [0])])
        ).topics
        assert [(part.error_code, part.committed_offset) for part in topic.partitions] == [
            (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, -1)
        ]
    assert world.ask("sync_group", 3, SyncGroupRequest("g", 1, "m")).error_code == ErrorCode.REBALANCE_IN_PROGRESS


def test_reload_replaces_the_memory_by_the_log(world):
    commit(world, 7)
    world.groups.groups["g"].offsets.clear()
    world.groups.reload()
    assert fetched(world) == {7}


def test_tombstones_of_a_deleted_topic_are_repeated_after_a_full_disk(world):
    commit(world, 7)
    world.disk_full = True
    world.controller.drop("t")
    world.disk_full = False
    assert len(stored(world)) == 100
    list(world.wait(2000))
    assert stored(world) == []


def test_group_whose_tombstones_exceed_a_batch_is_deleted(world):
    name = "g" * 30_000
    assert [commit(world, 1, range(first, first + 20), name) for first in (0, 20, 40)] == [0, 0, 0]
    world.ask("delete_groups", 2, DeleteGroupsRequest([name]))
    list(world.wait(100))
    assert stored(world) == []


def test_longest_retention_is_saturated(world):
    assert commit(world, 7, retention_time_ms=2**63 - 2) == 0
    world.restart()
    assert fetched(world) == {7}


@pytest.mark.parametrize("pattern", ["(?:a?){1000}" * 20, r"\pL{0}" * 100], ids=["size", "classes"])
def test_expensive_regular_expression_is_refused(pattern):
    with pytest.raises(patterns.BadPattern):
        patterns.check(pattern)


def test_expression_that_another_broker_has_accepted_matches_nothing_without_the_library(monkeypatch):
    monkeypatch.setattr(patterns, "re2", None)
    monkeypatch.setattr(patterns, "AVAILABLE", False)
    assert patterns.matching("never compiled.*", ["never compiled"]) == ()
