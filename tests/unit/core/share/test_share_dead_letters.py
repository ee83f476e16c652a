"""Dead letters of share groups: failures, limits and configs. `tests/conformance/` compares their content with Apache Kafka's."""

import pytest

from support.broker.whole_broker import WholeBroker
from support.groups.share_members import GROUP, ShareMember, ShareWorld
from tautolog.core.configs.definitions import Resource
from tautolog.core.share import dead_letters
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.records.record import batch_records, build

TOPIC = "dlq.orders"
ENABLED = {"errors.deadletterqueue.group.enable": "true"}


def configure(world, resource, name, configs):
    changes = [altering.AlterableConfig(key, 0, value) for key, value in configs.items()]
    body = altering.IncrementalAlterConfigsRequest([altering.AlterConfigsResource(resource, name, changes)])
    assert world.ask(body, 1).responses[0].error_code == 0


def member_with_records(topic_configs, **settings):
    world = WholeBroker(share_coordinator_state_topic_num_partitions=1, **settings)
    shares = ShareWorld(world)
    if topic_configs is not None:
        world.controller.create_topic(TOPIC, 1, topic_configs)
    configs = {"errors.deadletterqueue.topic.name": TOPIC, "errors.deadletterqueue.copy.record.enable": "true"}
    configure(world, Resource.GROUP, GROUP, configs)
    shares.produce(b"a", b"b", b"c")
    shares.produce(b"d", b"e")
    member = ShareMember(shares, "m1")
    member.fetch()
    return world, member


def letters(world):
    return b"".join(record.value for record in world.broker.replicas.get(TOPIC, 0).log.reader.records(0))


def wait(world, milliseconds):
    world.monotonic_ms += milliseconds
    world.broker.wake(world.now())
    world.settle()


@pytest.mark.parametrize("largest", ["400", "600", "100000"])
def test_each_rejected_record_gets_one_dead_letter_whatever_fits_into_a_batch(largest):
    world, member = member_with_records(ENABLED | {"max.message.bytes": largest})
    assert (
        member.answer((0, 0, AcknowledgeType.REJECT), (1, 1, AcknowledgeType.ACCEPT), (2, 4, AcknowledgeType.REJECT))
        == 0
    )
    assert letters(world) == b"acde"


def test_record_gets_a_dead_letter_when_its_last_lock_expires():
    world, member = member_with_records(ENABLED, group_share_delivery_count_limit=2)
    member.accept(1, 4)
    wait(world, 31_000)
    assert (member.fetch(), letters(world)) == ([(0, b"a", 2)], b"")
    wait(world, 31_000)
    assert (member.fetch(), letters(world)) == ([], b"a")


def test_former_leader_writes_no_dead_letter():
    world, member = member_with_records(ENABLED, group_share_delivery_count_limit=2)
    member.fetch((0, 4, AcknowledgeType.RELEASE))
    member.shares.stored(leader_epoch=7)
    wait(world, 31_000)
    assert letters(world) == b""


@pytest.mark.parametrize("crashes", [False, True])
def test_dead_letter_is_written_after_a_failure(crashes, monkeypatch):
    world, member = member_with_records(ENABLED)
    partition = world.broker.replicas.get(TOPIC, 0)
    with monkeypatch.context() as patch:
        patch.setattr(type(partition), "has_min_isr", lambda one: one is not partition)
        assert member.answer((0, 0, AcknowledgeType.REJECT), (1, 4, AcknowledgeType.ACCEPT)) == 0
        member.leave()
        wait(world, 3000)
    assert letters(world) == b""
    if crashes:
        world.restart()
        assert ShareMember(member.shares, "m2").fetch() == []
    wait(world, 3000)
    world.restart()
    assert letters(world) == b"a"
    assert (ShareMember(member.shares, "m3").fetch(), letters(world)) == ([], b"a")


def test_broker_creates_the_topic_if_it_may():
    world, member = member_with_records(None, errors_deadletterqueue_auto_create_topics_enable="true")
    member.answer((3, 3, AcknowledgeType.REJECT))
    assert letters(world) == b"d"


@pytest.mark.parametrize("configs", [None, {}])
def test_error_says_how_to_allow_dead_letters(configs):
    world, member = member_with_records(configs)
    member.answer((0, 4, AcknowledgeType.REJECT))
    assert "orders-0 from offset 0 to 4 are not written to dlq.orders" in world.reports[-1]
    assert "errors.deadletterqueue.group.enable=true" in world.reports[-1]


def test_dead_letters_need_their_feature_level():
    world, member = member_with_records(ENABLED)
    world.broker.image.features["share.version"] = 1
    member.answer((0, 4, AcknowledgeType.REJECT))
    assert letters(world) == b""


def test_large_batch_is_decoded_only_up_to_the_last_rejected_record(monkeypatch):
    world, member = member_with_records(ENABLED)
    member.shares.produce(*(b"%d " % offset for offset in range(5, 1000)))
    member.fetch()
    decoded = []

    def counting(chunk, batch):
        for record in batch_records(chunk, batch):
            decoded.append(record.offset)
            yield record

    monkeypatch.setattr(dead_letters, "batch_records", counting)
    member.answer((6, 6, AcknowledgeType.REJECT), (8, 9, AcknowledgeType.REJECT))
    assert (letters(world), decoded) == (b"6 8 9 ", [5, 6, 7, 8, 9, 10])


def test_unreadable_records_get_dead_letters_without_a_copy(monkeypatch):
    def only_the_first(chunk, batch):
        yield next(batch_records(chunk, batch))
        raise RecordsError("damaged")

    world, member = member_with_records(ENABLED)
    monkeypatch.setattr(dead_letters, "batch_records", only_the_first)
    member.answer((0, 4, AcknowledgeType.REJECT))
    written = world.broker.replicas.get(TOPIC, 0).log.reader.records(0)
    assert [record.value for record in written] == [b"a", None, None, b"d", None]


def test_dead_letter_waits_while_its_topic_refuses_the_timestamp(monkeypatch):
    def two_hours_ahead(records):
        return build([record._replace(timestamp=record.timestamp + 7_200_000) for record in records])

    world, member = member_with_records(ENABLED)
    monkeypatch.setattr(dead_letters, "build", two_hours_ahead)
    member.answer((0, 0, AcknowledgeType.REJECT))
    assert "dlq.orders" in world.reports[-1]
    assert "INVALID_TIMESTAMP" in world.reports[-1]
    configure(world, Resource.TOPIC, TOPIC, {"message.timestamp.type": "LogAppendTime"})
    wait(world, 3000)
    assert letters(world) == b"a"
