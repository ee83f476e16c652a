"""Share groups on one broker: locks, limits, failed writes, and a state that survives a restart."""

import random
from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from support.broker.whole_broker import PEER, WholeBroker
from support.groups.share_members import GROUP, ShareMember, ShareWorld
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from tautolog.core.runtime.node import Failure, FailureKind, Reply, Request
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.share import fetches
from tautolog.core.share.batches import Batch, RecordState, Stored, overlay
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.records import Key, decode_key, decode_state, encode_key, encode_state
from tautolog.core.share.states import States
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_share_group_offsets as altering
from tautolog.protocol.messages import incremental_alter_configs as configuring
from tautolog.protocol.messages import write_share_group_state as writing
from tautolog.protocol.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntityData,
    AlterClientQuotasRequestEntryData,
    OpData,
)
from tautolog.protocol.records import batch
from tautolog.protocol.records.errors import RecordsError

LOCK_MS = 30_000


@pytest.fixture
def shares():
    shares = ShareWorld(WholeBroker(share_coordinator_state_topic_num_partitions=1))
    shares.produce(b"a", b"b", b"c")
    return shares


def wait(world, milliseconds):
    """Let time pass, and run the timers."""
    world.monotonic_ms += milliseconds
    world.broker.wake(world.now())
    world.settle()


def test_acknowledged_record_is_not_delivered_after_a_crash(shares):
    member = ShareMember(shares, "m1")
    assert member.fetch() == [(0, b"a", 1), (1, b"b", 1), (2, b"c", 1)]
    assert member.accept(0, 0) == 0
    assert member.answer((2, 2, AcknowledgeType.RELEASE)) == 0
    shares.world.restart()
    assert ShareMember(shares, "m2").fetch() == [(1, b"b", 1), (2, b"c", 2)]


def test_record_is_available_again_when_its_lock_expires(shares):
    first, second = ShareMember(shares, "m1"), ShareMember(shares, "m2")
    first.fetch()
    wait(shares.world, LOCK_MS - 100)
    assert second.fetch() == []
    assert first.answer((0, 0, AcknowledgeType.RENEW), renews=True) == 0
    wait(shares.world, 200)
    assert second.fetch() == [(1, b"b", 2), (2, b"c", 2)]
    assert first.accept(1, 1) == ErrorCode.INVALID_RECORD_STATE
    assert first.accept(0, 0) == 0
    assert shares.stored() == (0, [(0, 0, 2, 1), (1, 2, 0, 1)])


@pytest.mark.parametrize("leaves", [False, True])
def test_delivery_counts_are_stored_when_the_disk_has_room_again(shares, leaves):
    member = ShareMember(shares, "m1")
    member.fetch()
    shares.world.disk.full = True
    if leaves:
        member.leave()
    for _ in range(60):
        wait(shares.world, 1000)
    shares.world.disk.full = False
    assert shares.stored() == (0, [])
    for _ in range(3):
        wait(shares.world, 1000)
    shares.world.restart()
    assert ShareMember(shares, "m2").fetch() == [(0, b"a", 2), (1, b"b", 2), (2, b"c", 2)]


def test_leader_pauses_between_two_reads_of_the_state_however_short_its_timeout():
    """Its waiting fetches would otherwise read again and again, in a step that never ends."""
    runtime, channel, results = Runtime(Mock(), Mock()), Mock(), []
    channel.send.side_effect = lambda *arguments, **_: arguments[-1](Failure(FailureKind.RESET, ""))
    metadata = SimpleNamespace(image=SimpleNamespace(topics={}))
    States(runtime, metadata, Mock(get_int=lambda _: 1), channel).read(Key(GROUP, bytes(16), 0), 0, results.append)
    assert results == []
    runtime.wake(Instant(1000, 1000))
    assert results == [ErrorCode.COORDINATOR_NOT_AVAILABLE]


def test_one_fetch_stops_at_the_limit_of_records_in_flight():
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, group_share_partition_max_record_locks=100)
    shares = ShareWorld(world)
    for _ in range(10):
        shares.produce(*[b"job"] * 30)
    assert len(ShareMember(shares, "m1").fetch(max_records=500)) == 120  # the last batch is not cut


def test_fetch_does_not_parse_the_batches_behind_its_records(shares, monkeypatch):
    for _ in range(100):
        shares.produce(b"job")
    member = ShareMember(shares, "m1")
    parse = Mock(wraps=batch.parse)
    monkeypatch.setattr(batch, "parse", parse)
    assert len(member.fetch(max_records=5)) == 5
    assert parse.call_count < 20


def test_fetch_does_not_read_a_megabyte_for_a_few_records(shares, monkeypatch):
    for _ in range(60):
        shares.produce(*[bytes(2000)] * 10)
    member, read = ShareMember(shares, "m1"), Mock(wraps=fetches.read_partition)
    monkeypatch.setattr(fetches, "read_partition", read)
    assert len(member.fetch(max_records=43, batch_size=43)) == 43
    assert 80_000 < max(call.args[2] for call in read.call_args_list) < 300_000


def test_rejected_record_is_never_delivered_again(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    assert member.answer((0, 1, AcknowledgeType.RELEASE), (2, 2, AcknowledgeType.REJECT)) == 0
    assert member.fetch() == [(0, b"a", 2), (1, b"b", 2)]


def test_record_is_archived_after_its_last_delivery():
    shares = ShareWorld(WholeBroker(share_coordinator_state_topic_num_partitions=1))
    shares.produce(b"poison")
    member = ShareMember(shares, "m1")
    deliveries = []
    while found := member.fetch():
        deliveries += [delivery for _, _, delivery in found]
        wait(shares.world, LOCK_MS + 100)  # the consumer crashes
    assert deliveries == [1, 2, 3, 4, 5]
    assert shares.stored() == (0, [(0, 0, 4, 5)])


def test_record_that_was_delivered_often_does_not_come_with_an_earlier_batch(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    shares.produce(b"poison")
    member.fetch()
    for deliveries in (2, 3):
        assert member.fetch((3, 3, AcknowledgeType.RELEASE)) == [(3, b"poison", deliveries)]
    assert member.fetch((2, 3, AcknowledgeType.RELEASE)) == [(2, b"c", 2)]
    assert member.fetch() == [(3, b"poison", 4)]


def test_last_delivery_of_a_record_has_no_other_record(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    for deliveries in (2, 3, 4):
        assert member.fetch((1, 1, AcknowledgeType.RELEASE)) == [(1, b"b", deliveries)]
    assert member.fetch((0, 2, AcknowledgeType.RELEASE)) == [(0, b"a", 2)]
    assert member.fetch() == [(1, b"b", 5)]


def test_changed_start_offset_takes_effect_when_no_member_is_left(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    member.accept(0, 2)
    member.leave()
    shares.initialize(1, state_epoch=1)
    assert ShareMember(shares, "m2").fetch() == [(1, b"b", 1), (2, b"c", 1)]


def test_old_leader_cannot_acknowledge_after_the_state_was_read_by_a_new_one(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    shares.stored(leader_epoch=7)
    assert member.accept(0, 0) == ErrorCode.FENCED_LEADER_EPOCH


def test_deleted_records_are_not_delivered(shares):
    member = ShareMember(shares, "m1")
    shares.delete_records(2)
    assert member.fetch() == [(2, b"c", 1)]


def test_state_of_a_deleted_topic_is_removed(shares):
    ShareMember(shares, "m1").fetch()
    shares.world.controller.delete_topic("orders")
    partition = shares.world.broker.replicas.get(SHARE_STATE_TOPIC, 0)
    last = list(partition.log.reader.records(0))[-1]
    assert decode_key(last.key) == Key("workers", shares.topic_id, 0)
    assert last.value is None


@pytest.mark.parametrize(
    ("start_offset", "batch"),
    [
        (-2, (0, 0, 2, 1)),
        (2**63 - 1, (0, 0, 2, 1)),
        (0, (0, 0, 7, 1)),
        (0, (0, 0, RecordState.ACQUIRED, 1)),
        (0, (0, 0, RecordState.AVAILABLE, 2**15 - 1)),
        (0, (0, 2**63 - 1, 2, 1)),
        (0, (2, 1, 2, 1)),
    ],
)
def test_impossible_state_is_refused(shares, start_offset, batch):
    part = writing.PartitionData(0, 0, 0, start_offset, 0, [writing.StateBatch(*batch)])
    body = writing.WriteShareGroupStateRequest(GROUP, [writing.WriteStateData(shares.topic_id, [part])])
    answer = shares.world.ask(body, 1)
    assert answer.results[0].partitions[0].error_code == ErrorCode.INVALID_REQUEST
    assert ShareMember(shares, "m1").fetch() == [(0, b"a", 1), (1, b"b", 1), (2, b"c", 1)]


def test_late_write_does_not_undo_confirmed_acknowledgements(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    assert (member.accept(0, 0), member.accept(2, 2)) == (0, 0)
    late = writing.PartitionData(0, 0, 0, 0, 0, [writing.StateBatch(0, 2, RecordState.AVAILABLE, 1)])
    shares.world.ask(writing.WriteShareGroupStateRequest(GROUP, [writing.WriteStateData(shares.topic_id, [late])]), 1)
    shares.world.restart()
    assert ShareMember(shares, "m2").fetch() == [(1, b"b", 2)]


def test_confirmed_acknowledgement_below_the_start_offset_survives_a_crash():
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, group_share_delivery_count_limit=2)
    shares = ShareWorld(world)
    shares.produce(b"a")
    member = ShareMember(shares, "m1")
    member.fetch()
    assert member.fetch((0, 0, AcknowledgeType.RELEASE)) == [(0, b"a", 2)]
    world.disk.full = True
    wait(world, LOCK_MS + 100)  # the record is archived, but only in memory
    wait(world, 6000)
    world.disk.full = False
    assert member.accept(0, 0) == 0
    world.restart()
    assert ShareMember(shares, "m2").fetch() == []


def test_record_that_is_renewed_and_accepted_in_one_request_stays_accepted(shares):
    member = ShareMember(shares, "m1")
    member.fetch()
    assert member.answer((1, 1, AcknowledgeType.RENEW), (1, 2, AcknowledgeType.ACCEPT), renews=True) == 0
    wait(shares.world, LOCK_MS + 100)
    assert member.fetch() == [(0, b"a", 2)]


def test_write_after_the_end_of_the_last_session_is_fenced_too(shares):
    member, world = ShareMember(shares, "m1"), shares.world
    member.fetch()
    for token, epoch, answer in (
        ("leaves", -1, (0, 0, AcknowledgeType.ACCEPT)),
        ("waits", member.epoch, (1, 2, AcknowledgeType.ACCEPT)),
    ):
        member.epoch = epoch
        world.broker.receive(world.now(), PEER, Request(78, 2, None, member.request(answer), token))
    world.broker.share_coordinator.read(Key(GROUP, shares.topic_id, 0), 7)
    world.settle()
    assert shares.stored(7) == (0, [(0, 0, 2, 1)])


def test_impossible_start_offset_is_refused(shares):
    shares.world.controller.ensure(OFFSETS_TOPIC)
    topic = altering.AlterShareGroupOffsetsRequestTopic(
        "orders", [altering.AlterShareGroupOffsetsRequestPartition(0, -(2**63))]
    )
    answer = shares.world.ask(altering.AlterShareGroupOffsetsRequest("new", [topic]), 0)
    assert answer.responses[0].partitions[0].error_code == ErrorCode.INVALID_REQUEST


def test_group_that_begins_at_the_end_gets_all_later_records():
    shares = ShareWorld(WholeBroker(share_coordinator_state_topic_num_partitions=1), start_offset=-1)
    shares.produce(b"before")
    ShareMember(shares, "m1").leave()
    shares.produce(b"after")
    assert ShareMember(shares, "m2").fetch() == [(1, b"after", 1)]


def test_repeated_initialization_changes_nothing():
    shares = ShareWorld(WholeBroker(share_coordinator_state_topic_num_partitions=1), start_offset=-1)
    member = ShareMember(shares, "m1")
    shares.produce(b"a", b"b")
    member.fetch()
    assert member.accept(0, 0) == 0
    member.leave()
    shares.initialize(-1)
    assert ShareMember(shares, "m2").fetch() == [(1, b"b", 2)]


KEY = Key("größe", bytes(range(16)), 3)
STATE = Stored(4, 5, 6, (Batch(7, 9, 0, 1), Batch(10, 10, 2, 3)), 1)


def test_state_survives_encoding():
    assert decode_key(encode_key(KEY)) == KEY
    assert decode_state(encode_state(STATE, 1_700_000_000_000)) == STATE


@pytest.mark.parametrize("raw", [b"", b"\0\1" + encode_key(KEY)[2:], encode_key(KEY)[:-1], b"\0\0\0\1\xff" + bytes(20)])
def test_damaged_key_is_refused(raw):
    with pytest.raises(RecordsError):
        decode_key(raw)


@pytest.mark.parametrize("raw", [b"", b"\0\1", encode_state(STATE, 0)[:-1]])
def test_damaged_state_is_refused(raw):
    with pytest.raises(RecordsError):
        decode_state(raw)


def test_waiting_fetch_gets_no_records_when_its_session_has_ended(shares):
    member, other = ShareMember(shares, "m1"), ShareMember(shares, "m2")
    other.fetch()
    world = shares.world
    for token, fields in (("waits", {"max_wait_ms": 60_000}), ("leaves", {})):
        member.epoch = -1 if token == "leaves" else member.epoch
        world.broker.receive(world.now(), PEER, Request(78, 2, None, member.request(**fields), token))
    other.epoch = -1
    world.broker.receive(world.now(), PEER, Request(78, 2, None, other.request(), "releases"))
    answers = {effect.token: effect.message for effect in world.settle() if isinstance(effect, Reply)}
    assert answers["waits"].error_code == ErrorCode.SHARE_SESSION_NOT_FOUND
    assert ShareMember(shares, "m3").fetch() == [(0, b"a", 2), (1, b"b", 2), (2, b"c", 2)]


def test_stored_record_never_goes_back_to_an_earlier_state():
    rng = random.Random(7)
    for _ in range(200):
        stored, each, start_offset = (), {}, 0
        for _ in range(8):
            first = rng.randrange(12)
            new = [Batch(first, first + rng.randrange(4), rng.choice([0, 2, 4]), rng.randint(1, 2)) for _ in range(2)]
            start_offset = max(start_offset, rng.randrange(8))
            stored = overlay(stored, new, start_offset)
            for one in new:
                for offset in range(one.first_offset, one.last_offset + 1):
                    each[offset] = one[2:] if one.state else max(one[2:], each.get(offset, ()))
            each = {offset: state for offset, state in each.items() if offset >= start_offset}
            assert each == {offset: one[2:] for one in stored for offset in range(one[0], one[1] + 1)}
            assert decode_state(encode_state(Stored(0, batches=stored), 0)).batches == stored
            assert all(one[1] + 1 < other[0] or one[2:] != other[2:] for one, other in pairwise(stored))


def test_fetched_records_count_for_the_quota_of_the_client(shares):
    member = ShareMember(shares, "m1")
    quota = OpData("consumer_byte_rate", 1000.0, remove=False)
    for_all = AlterClientQuotasRequestEntryData([AlterClientQuotasRequestEntityData("client-id", None)], [quota])
    assert shares.world.ask(AlterClientQuotasRequest([for_all]), 1).entries[0].error_code == 0
    assert shares.world.ask(member.request(max_records=1), 2).throttle_time_ms == 0
    shares.produce(b"x" * 20_000)
    assert shares.world.ask(member.request(), 2).throttle_time_ms > 10_000


def begin_before(shares, duration):
    """Let the group choose its start offset by time. Return the error of the config."""
    shares.initialize(-1, state_epoch=1)
    config = configuring.AlterableConfig("share.auto.offset.reset", 0, f"by_duration:{duration}")
    resource = configuring.AlterConfigsResource(Resource.GROUP, GROUP, [config])
    return shares.world.ask(configuring.IncrementalAlterConfigsRequest([resource]), 1).responses[0].error_code


@pytest.mark.parametrize(("digits", "error"), [(18, 0), (400, ErrorCode.INVALID_CONFIG)])
def test_very_long_duration_does_not_stop_the_broker(shares, digits, error):
    found = begin_before(shares, f"P{'9' * digits}D")
    ShareMember(shares, "m1").fetch()
    assert found == error


def test_unreadable_batch_at_the_start_time_does_not_stop_the_broker(shares, monkeypatch):
    begin_before(shares, "PT1H")
    log = shares.world.broker.replicas.get("orders", 0).log
    monkeypatch.setattr(type(log.reader), "searching", Mock(side_effect=RecordsError("damaged")))
    answer = shares.world.ask(ShareMember(shares, "m1").request(), 2)
    assert answer.responses[0].partitions[0].error_code == ErrorCode.UNKNOWN_SERVER_ERROR
    assert "start offset in orders-0: damaged" in shares.world.reports[-1]


def test_fetch_waits_while_the_share_coordinator_cannot_store_the_start():
    """KAFKA-17510: clients pass UNKNOWN_SERVER_ERROR on to the application."""
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1)
    shares = ShareWorld(world, start_offset=-1)
    world.disk.full = True
    member = ShareMember(shares, "m1")
    for _ in range(12):
        wait(world, 1000)
        answer = world.ask(member.request(), 2)
        assert not any(part.error_code for topic in answer.responses for part in topic.partitions)
    world.disk.full = False
    wait(world, 1000)
    member.fetch()
    shares.produce(b"a")
    assert member.fetch() == [(0, b"a", 1)]


def test_fetch_that_waits_for_released_records_ends_with_its_partition():
    """KAFKA-19567, KAFKA-17783: too many records are in flight, so the fetch does not watch the log."""
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, group_share_partition_max_record_locks=100)
    shares = ShareWorld(world)
    shares.produce(*[b"job"] * 100)
    first, second = ShareMember(shares, "m1"), ShareMember(shares, "m2")
    first.fetch()
    world.broker.receive(world.now(), PEER, Request(78, 2, "tests", second.request(max_wait_ms=20_000), "waits"))
    world.broker.controller.delete_topics([world.controller.topics["orders"]])
    (answer,) = [effect.message for effect in world.settle() if isinstance(effect, Reply)]
    assert answer.responses[0].partitions[0].error_code == ErrorCode.UNKNOWN_TOPIC_ID
    assert not world.broker.share_fetches.leader._groups
