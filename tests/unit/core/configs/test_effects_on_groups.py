"""The configs of groups change what their members see."""

import math
from functools import partial

from support.broker.whole_broker import WholeBroker
from support.config_effects import shows
from support.groups.group_world import GroupWorld
from support.groups.share_members import GROUP, ShareMember, ShareWorld
from support.groups.streams_members import StreamsMember, word_count
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.share_fetch import ShareFetchRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.protocol.records.record import build
from tautolog.sim import requests

SMALL = {"offsets.topic.num.partitions": 1, "share.coordinator.state.topic.num.partitions": 1}
NO_DELAY = {"group.streams.initial.rebalance.delay.ms": 0}
AT_ONCE = NO_DELAY | {"group.streams.assignment.interval.ms": 0}
EXPIRED = ErrorCode.UNKNOWN_MEMBER_ID


def configure(world, configs):
    changes = [altering.AlterableConfig(name, 0, str(value)) for name, value in configs.items()]
    body = altering.IncrementalAlterConfigsRequest([altering.AlterConfigsResource(Resource.GROUP, GROUP, changes)])
    return world.ask(body, 1).responses[0].error_code


def broker(settings, own=None):
    world = WholeBroker(**SMALL | settings)
    assert not own or configure(world, own) == 0
    return world


def coordinator(settings, own=None):
    world = broker(settings, own)
    for name in ("t", "t-words", "t-counts"):
        world.controller.create_topic(name, 2, {})
    world.controller.ensure(OFFSETS_TOPIC)
    world.controller.ensure(SHARE_STATE_TOPIC)
    return world


def wait(world, milliseconds):
    world.monotonic_ms += milliseconds
    world.broker.wake(world.now())
    world.settle()


def streams_member(world, name):
    return StreamsMember(partial(world.ask, version=1), GROUP, name, word_count("t"))


def beat(world, kind, member, epoch=0, **fields):
    if kind == "streams":
        one = streams_member(world, member)
        one.epoch = epoch
        return one.beat()
    if kind == "share":
        return world.ask(ShareGroupHeartbeatRequest(GROUP, member, epoch, subscribed_topic_names=["t"]), 1)
    fields |= {"rebalance_timeout_ms": 300_000, "subscribed_topic_names": ["t"], "topic_partitions": []}
    return world.ask(ConsumerGroupHeartbeatRequest(GROUP, member, epoch, **fields), 1)


def after_a_pause(kind, settings, own):
    world = coordinator(NO_DELAY | settings, own)
    epoch = beat(world, kind, "a").member_epoch
    wait(world, 50_000)
    return beat(world, kind, "a", epoch).error_code


def interval(kind, settings, own):
    return beat(coordinator(NO_DELAY | settings, own), kind, "a").heartbeat_interval_ms


def assigns_again(kind, settings, own):
    """Whether a member that joins two seconds after the first one causes a new assignment."""
    world = coordinator(NO_DELAY | settings, own)
    epoch = beat(world, kind, "a").member_epoch
    wait(world, 2000)
    return beat(world, kind, "b").member_epoch > epoch


def of_kind(kind, probe, name, *row):
    return shows((f"{kind}.{name}", *row), of="group")(partial(probe, kind))


test_session_of_a_consumer = of_kind("consumer", after_a_pause, "session.timeout.ms", 60_000, EXPIRED, 0)
test_session_of_a_share_member = of_kind("share", after_a_pause, "session.timeout.ms", 60_000, EXPIRED, 0)
test_session_of_a_streams_member = of_kind("streams", after_a_pause, "session.timeout.ms", 60_000, EXPIRED, 0)
test_heartbeats_of_a_consumer = of_kind("consumer", interval, "heartbeat.interval.ms", 7000, 5000, 7000)
test_heartbeats_of_a_share_member = of_kind("share", interval, "heartbeat.interval.ms", 7000, 5000, 7000)
test_heartbeats_of_a_streams_member = of_kind("streams", interval, "heartbeat.interval.ms", 7000, 5000, 7000)
test_assignments_of_consumers = of_kind("consumer", assigns_again, "assignment.interval.ms", 9000, True, False)
test_assignments_of_share_members = of_kind("share", assigns_again, "assignment.interval.ms", 9000, True, False)
test_assignments_of_streams_members = of_kind("streams", assigns_again, "assignment.interval.ms", 9000, True, False)

BOUNDS = {
    **{
        f"group.{kind}.{bound}.{name}": (f"{kind}.{name}", value)
        for kind in ("consumer", "share", "streams")
        for bound, name, value in (
            ("min", "session.timeout.ms", 30_000),
            ("max", "session.timeout.ms", 70_000),
            ("min", "heartbeat.interval.ms", 1000),
            ("max", "heartbeat.interval.ms", 20_000),
            ("min", "assignment.interval.ms", 500),
            ("max", "assignment.interval.ms", 20_000),
        )
    },
    "group.share.min.delivery.count.limit": ("share.delivery.count.limit", 3),
    "group.share.max.delivery.count.limit": ("share.delivery.count.limit", 20),
    "group.share.min.record.lock.duration.ms": ("share.record.lock.duration.ms", 2000),
    "group.share.max.record.lock.duration.ms": ("share.record.lock.duration.ms", 70_000),
    "group.share.min.partition.max.record.locks": ("share.partition.max.record.locks", 500),
    "group.share.max.partition.max.record.locks": ("share.partition.max.record.locks", 5000),
    "group.streams.max.standby.replicas": ("streams.num.standby.replicas", 3),
    "group.streams.min.task.offset.interval.ms": ("streams.task.offset.interval.ms", 1000),
}
"""Each bound of the broker, with a group config that it limits, and a value."""


@shows(*((bound, value, False, True) for bound, (_, value) in BOUNDS.items()))
def test_bound_limits_the_configs_of_a_group(settings):
    """Whether the broker accepts exactly the values up to the new bound."""
    world = broker(settings)
    for bound in settings or BOUNDS:
        name, value = BOUNDS[bound]
        errors = [configure(world, {name: one}) for one in (value, value + (-1 if ".min." in bound else 1))]
        if errors == [0, ErrorCode.INVALID_CONFIG]:
            return True
    return False


@shows(
    ("group.min.session.timeout.ms", 1000, [60_000], [1000, 60_000]),
    ("group.max.session.timeout.ms", 50_000, [60_000], []),
)
def test_session_timeouts_of_classic_members(settings):
    world, protocols = coordinator(settings), [JoinGroupRequestProtocol("range", b"")]

    def error(timeout_ms):
        body = JoinGroupRequest(GROUP, timeout_ms, 60_000, "", protocol_type="consumer", protocols=protocols)
        return world.ask(body, 5).error_code

    return [one for one in (1000, 60_000) if error(one) == ErrorCode.MEMBER_ID_REQUIRED]


@shows(("group.consumer.assignors", "uniform", 0, ErrorCode.UNSUPPORTED_ASSIGNOR))
def test_assignor_that_a_consumer_may_choose(settings):
    return beat(coordinator(settings), "consumer", "a", server_assignor="range").error_code


@shows(("group.streams.max.size", 1, 0, ErrorCode.GROUP_MAX_SIZE_REACHED))
def test_second_streams_member(settings):
    world = coordinator(settings)
    return [beat(world, "streams", name) for name in "ab"][1].error_code


@shows(("streams.initial.rebalance.delay.ms", 0, 0, 4), of="group")
def test_tasks_of_the_first_heartbeat(settings, own):
    member = streams_member(coordinator(settings, own), "a")
    member.beat()
    return len(member.active)


@shows(("streams.num.standby.replicas", 1, 0, 2), of="group")
def test_standby_tasks(settings, own):
    world = coordinator(AT_ONCE | settings, own)
    members = [streams_member(world, name) for name in "ab"]
    for member in members * 5:
        member.beat()
    return sum(len(member.standby) for member in members)


@shows(
    ("streams.task.offset.interval.ms", 20_000, (60_000, 10_000, False), (20_000, 10_000, False)),
    ("streams.acceptable.recovery.lag", 7, (60_000, 10_000, False), (60_000, 7, False)),
    ("streams.rack.aware.assignment.tags", "zone", (60_000, 10_000, False), (60_000, 10_000, True)),
    of="group",
)
def test_what_a_streams_member_is_told(settings, own):
    answer = beat(coordinator(AT_ONCE | settings, own), "streams", "a")
    misses_tag = any("zone" in status.status_detail for status in answer.status or ())
    return answer.task_offset_interval_ms, answer.acceptable_recovery_lag, misses_tag


@shows(("group.streams.topology.description.plugin.class", "any.Plugin", False, True))
def test_streams_member_is_asked_for_a_description(settings):
    return beat(coordinator(AT_ONCE | settings), "streams", "a").topology_description_required


def share_member(settings, own, values=1, start_offset=0):
    shares = ShareWorld(broker(settings, own), start_offset)
    for _ in range(values):
        assert shares.produce(b"job") == 0
    return ShareMember(shares, "a")


@shows(("share.record.lock.duration.ms", 15_000, 0, 1), of="group")
def test_records_that_return_after_twenty_seconds(settings, own):
    member = share_member(settings, own)
    member.fetch()
    wait(member.shares.world, 20_000)
    return len(member.fetch())


@shows(("share.delivery.count.limit", 2, 5, 2), of="group")
def test_deliveries_of_a_released_record(settings, own):
    member = share_member(settings, own)
    return sum(member.answer((0, 0, AcknowledgeType.RELEASE)) == 0 for _ in range(7) if member.fetch())


@shows(("share.partition.max.record.locks", 100, 110, 100), of="group")
def test_records_in_flight(settings, own):
    return len(share_member(settings, own, 110).fetch())


@shows(("share.auto.offset.reset", "earliest", 0, 1), of="group")
def test_old_records_for_a_new_share_group(settings, own):
    return len(share_member(settings, own, start_offset=-1).fetch())


@shows(("share.isolation.level", "read_committed", 1, 0), of="group")
def test_records_of_an_open_transaction(settings, own):
    settings = settings | {"transaction.state.log.num.partitions": 1}
    shares = ShareWorld(world := broker(settings, own))
    world.controller.ensure(TRANSACTIONS_TOPIC)
    given = world.ask(InitProducerIdRequest("tx", 60_000), 5)
    batch = build(
        [(None, b"job")],
        producer_id=given.producer_id,
        producer_epoch=given.producer_epoch,
        base_sequence=0,
        transactional=True,
    )
    body = requests.produce("orders", batch, topic_id=shares.topic_id, transactional_id="tx")
    assert world.ask(body, 13).responses[0].partition_responses[0].error_code == 0
    return len(ShareMember(shares, "a").fetch())


@shows(("share.renew.acknowledge.enable", "false", 0, ErrorCode.INVALID_RECORD_STATE), of="group")
def test_renewal_of_a_lock(settings, own):
    member = share_member(settings, own)
    member.fetch()
    return member.answer((0, 0, AcknowledgeType.RENEW), renews=True)


@shows(("group.share.max.share.sessions", 1, 0, ErrorCode.SHARE_SESSION_LIMIT_REACHED))
def test_second_share_session(settings):
    return share_member(settings, {}).shares.world.ask(ShareFetchRequest(GROUP, "b", 0), 2).error_code


def dead_letters(settings, own, topic="dlq.jobs", enabled="true"):
    member = share_member(settings, own)
    world = member.shares.world
    world.controller.create_topic(topic, 1, {"errors.deadletterqueue.group.enable": enabled} if enabled else {})
    member.fetch()
    member.answer((0, 0, AcknowledgeType.REJECT))
    return [record.value for record in world.broker.replicas.get(topic, 0).log.reader.records(0)]


@shows(("errors.deadletterqueue.topic.name", "dlq.jobs", [], [None]), of="group")
def test_topic_of_dead_letters(settings, own):
    return dead_letters(settings, own)


@shows(("errors.deadletterqueue.copy.record.enable", "true", [None], [b"job"]), of="group")
def test_value_of_a_dead_letter(settings, own):
    return dead_letters(settings, own | {"errors.deadletterqueue.topic.name": "dlq.jobs"})


@shows(("errors.deadletterqueue.group.enable", "true", [], [None]), of="topic")
def test_topic_must_accept_dead_letters(settings, own):
    enabled = own.get("errors.deadletterqueue.group.enable")
    return dead_letters(settings, {"errors.deadletterqueue.topic.name": "dlq.jobs"}, enabled=enabled)


@shows(("errors.deadletterqueue.topic.name.prefix", "dead.", [], [None]))
def test_name_of_a_topic_for_dead_letters(settings):
    return dead_letters(settings, {"errors.deadletterqueue.topic.name": "dead.jobs"}, "dead.jobs")


@shows(("group.initial.rebalance.delay.ms", 500, 3, 1))
def test_seconds_until_the_first_classic_member_has_joined(settings):
    world = GroupWorld(settings | {"offsets.topic.num.partitions": "1"}).ready()
    protocols = [JoinGroupRequestProtocol("range", b"")]
    world.ask(
        "join_group", 3, JoinGroupRequest(GROUP, 10_000, 60_000, "", protocol_type="consumer", protocols=protocols)
    )
    return math.ceil(next(now_ms for now_ms in world.wait(5000) if world.outbox) / 1000)
