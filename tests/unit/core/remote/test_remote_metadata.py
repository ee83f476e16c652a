"""What the controller accepts: the configs of tiered topics, and the requests of their leaders."""

import copy

import pytest

from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, value_of
from tautolog.core.configs import effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.controller import remote_logs
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.remote import keys
from tautolog.core.remote.objects import decode_index, decode_published, decode_state
from tautolog.core.remote.segments import SEGMENT, EpochStart, RemoteLog
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.store_calls import is_key
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.alter_remote_log import AlterRemoteLogRequest
from tautolog.protocol.records.errors import RecordsError


@pytest.fixture(scope="module")
def world():
    """Tests do not change its topic."""
    world = TieredCluster().create_tiered()
    world.write(4)
    world.uploaded(3)
    return world


@pytest.mark.parametrize(
    ("configs", "message"),
    [
        ({"cleanup.policy": "compact,delete"}, "Remote log storage only supports topics with cleanup.policy=delete"),
        (
            {"local.retention.ms": "-1"},
            "local.retention.ms: Value must not be -1 as retention.ms value is set as 604800000.",
        ),
        (
            {"local.retention.bytes": "9", "retention.bytes": "8"},
            "must not be more than retention.bytes property value: 8",
        ),
        ({"remote.copy.lag.bytes": "1"}, "Value must not exceed local.retention.bytes (effective value: 0)"),
        (
            {"remote.log.copy.disable": "true"},
            "`local.retention.bytes` and `retention.bytes` must be set to the identical",
        ),
    ],
)
def test_invalid_configs_are_refused(world, configs, message):
    for code, text in (world.try_create(TIERED | configs, "other"), world.alter(configs)):
        assert code == ErrorCode.INVALID_CONFIG
        assert message in text


def test_internal_topic_is_refused(world):
    assert "cannot have remote log storage" in world.try_create(TIERED, "__consumer_offsets")[1]


@pytest.mark.parametrize(
    ("settings", "configs", "megabytes"),
    [
        ({}, {}, 128),
        ({}, {"local.retention.bytes": "0"}, 16),
        ({"log.local.retention.bytes": str(200 << 20)}, {}, 50),
        ({}, {"local.retention.bytes": "0", "segment.bytes": str(1 << 30)}, 1024),
        ({"log.segment.bytes": str(1 << 20), "log.cleanup.policy": "compact"}, {}, 1),
    ],
)
def test_segments_are_small_unless_somebody_has_chosen_their_size(settings, configs, megabytes):
    config = effective.tiered_log_config(BrokerConfig(settings), configs)
    assert (config.segment_bytes, config.compacts) == (megabytes << 20, False)


@pytest.mark.parametrize(
    ("of_request", "of_segment", "error"),
    [
        ({}, {}, None),
        ({"broker_id": 2}, {}, ErrorCode.FENCED_LEADER_EPOCH),
        ({"leader_epoch": 1}, {"leader_epoch": 1}, ErrorCode.FENCED_LEADER_EPOCH),
        ({"topic_id": bytes(16)}, {}, ErrorCode.UNKNOWN_TOPIC_ID),
        ({"partition_index": -1}, {}, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        ({"start_offset": -1}, {}, ErrorCode.INVALID_REQUEST),
        ({"segment": b"x"}, {}, ErrorCode.INVALID_REQUEST),
        ({}, {"leader_epoch": -1}, ErrorCode.INVALID_REQUEST),
        ({}, {"epochs": []}, ErrorCode.INVALID_REQUEST),
        ({}, {"end_offset": 3}, ErrorCode.INVALID_REQUEST),
        ({}, {"base_offset": 0, "epochs": [EpochStart(0, 0)]}, ErrorCode.OFFSET_OUT_OF_RANGE),
        ({}, {"base_offset": 4, "epochs": [EpochStart(0, 4)]}, ErrorCode.OFFSET_OUT_OF_RANGE),
    ],
)
def test_only_the_leader_continues_the_remote_end(world, of_request, of_segment, error):
    segment = world.partition.remote.segments[0]._replace(base_offset=3, end_offset=6, epochs=[EpochStart(0, 3)])
    request = AlterRemoteLogRequest(
        1, world.partition.topic_id, 0, 0, 0, SEGMENT.encode(segment._replace(**of_segment))
    )
    for name, value in of_request.items():
        setattr(request, name, value)
    result = remote_logs.altered(world.broker.image, request)
    assert result == error if error else result[0].segments == [segment]


def test_end_of_an_earlier_removal_does_not_end_a_later_one():
    world = TieredCluster().create_tiered()
    image, topic_id = world.broker.image, world.partition.topic_id
    world.alter({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    request = AlterRemoteLogRequest(1, topic_id, finished_removal=image.remote_removals[topic_id].offset)
    assert remote_logs.altered(image, request)
    world.delete_topic()
    assert remote_logs.altered(image, request) == []


def test_each_damaged_byte_of_a_description_is_noticed(world):
    (segment,) = world.partition.remote.segments
    data = world.store.data
    for decode, content in (
        (
            lambda index: decode_index(segment, index),
            data[keys.index_key(world.folder, segment)][: segment.index_bytes],
        ),
        (decode_published, data[keys.published_key(world.folder, segment)]),
        (decode_state, data[max(data)]),
    ):
        assert decode(content)
        for at in range(len(content)):
            for damaged in (content[:at], content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]):
                with pytest.raises(RecordsError):
                    decode(damaged)


def test_each_cluster_id_has_its_own_folder():
    folders = {keys.topic_folder(name, "t", bytes(16)) for name in ("..", "a/b", "a%2Fb", "a=2Fb", "ä ~")}
    assert len(folders) == 5
    assert all(is_key(folder) and folder.count("/") == 2 for folder in folders)


@pytest.mark.quick("False-True")
@pytest.mark.parametrize(("marked", "knows_first"), [(True, True), (False, True), (True, False)])
def test_recovered_cluster_keeps_the_segments_that_it_has_forgotten(marked, knows_first):
    """The remaining node has older metadata than the broker with which it has deleted its local segments."""
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "1"})
    survivor = world.processes[1]
    world.write(4)
    world.uploaded(3)
    older = copy.deepcopy(survivor.broker.image.partition(TOPIC, 0).remote) if knows_first else RemoteLog()
    world.write(6)
    world.uploaded(9)
    assert world.run(2000, lambda: world.replicas[0].log.start_offset == 9)
    before, folder = world.uploads(), world.folder
    if not marked:
        del world.store.data[keys.published_key(folder, world.partition.remote.segments[1])]
    survivor.kill()
    for node_id in (2, 3):
        world.processes[node_id].replace_disk()
    recovery = ClusterRecovery(Runtime(survivor.disk, world.stream), 1, survivor.directory_id, [2, 3])
    assert recovery.tiered == [(TOPIC, 0)]
    recovery._image.partition(TOPIC, 0).remote = older
    recovery.write()
    survivor.start()
    assert world.run(20_000, lambda: survivor.ready and world.leader(TOPIC, 0) == 1)
    world.run(100)
    world.write(3)
    world.uploaded(12)
    world.run(3000)
    assert before <= world.uploads()
    assert world.remote_values() == [value_of(number) for number in range(12) if marked or not 3 <= number < 9]
    assert marked != any("offsets 3 to 8 cannot be read" in line for line in world.reports)
    assert marked != any("has lost the offsets 3 to 8" in text for text in world.problems())
    world.delete_records(9)
    assert not world.problems()


def test_recovery_that_forgets_the_tiering_of_a_topic_keeps_its_segments():
    world = TieredCluster(3).create_tiered({"local.retention.bytes": "1"})
    survivor = world.processes[1]
    world.write(10)
    world.uploaded(9)
    assert world.run(2000, lambda: world.replicas[0].log.start_offset == 9)
    survivor.kill()
    for node_id in (2, 3):
        world.processes[node_id].replace_disk()
    recovery = ClusterRecovery(Runtime(survivor.disk, world.stream), 1, survivor.directory_id, [2, 3])
    recovery._image.partition(TOPIC, 0).remote = RemoteLog()
    del recovery._image.topics[TOPIC].configs["remote.storage.enable"]
    recovery.write()
    survivor.start()
    assert world.run(20_000, lambda: survivor.ready and world.leader(TOPIC, 0) == 1)
    assert world.alter({"remote.storage.enable": "true"})[0] == 0
    world.write(3)
    world.uploaded(12)
    world.run(3000)
    assert world.remote_values() == [value_of(number) for number in range(12)]
