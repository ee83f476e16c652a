"""The offsets of an open transaction: who may commit them, and what the deletion of their topic does to them."""

import pytest

from support.broker.whole_broker import WholeBroker
from tautolog.core.coordinator.backlog import RETRY_MS
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

pytestmark = pytest.mark.usefixtures("producer_ids_from_zero")


@pytest.fixture
def broker():
    broker = WholeBroker(offsets_topic_num_partitions=1, transaction_state_log_num_partitions=1)
    for name in ("t", "u"):
        broker.controller.create_topic(name, 1, {})
    for name in (OFFSETS_TOPIC, TRANSACTIONS_TOPIC):
        broker.controller.ensure(name)
    broker.ask(InitProducerIdRequest("payments", 600_000), 5)
    return broker


def commit(broker, name, **member):
    topic = TxnOffsetCommitRequestTopic(name, partitions=[TxnOffsetCommitRequestPartition(0, 9)])
    response = broker.ask(TxnOffsetCommitRequest("payments", "g", 0, 0, topics=[topic], **member), 5)
    return response.topics[0].partitions[0].error_code


def fetch(broker, name):
    request = OffsetFetchRequest("g", [OffsetFetchRequestTopic(name, [0])], require_stable=True)
    result = broker.ask(request, 7).topics[0].partitions[0]
    return result.error_code, result.committed_offset


@pytest.mark.parametrize("restarts", [False, True])
def test_deletion_of_a_topic_drops_its_pending_offsets(broker, restarts):
    assert commit(broker, "t") == commit(broker, "u") == 0
    assert broker.ask(DeleteTopicsRequest(topic_names=["t"], timeout_ms=1000), 5).responses[0].error_code == 0
    if restarts:
        broker.restart()
    assert [fetch(broker, "t"), fetch(broker, "u")] == [(0, -1), (ErrorCode.UNSTABLE_OFFSET_COMMIT, -1)]
    assert broker.ask(EndTxnRequest("payments", 0, 0, committed=True), 5).error_code == 0
    assert [fetch(broker, "t"), fetch(broker, "u")] == [(0, -1), (0, 9)]


def wait_for_a_retry(broker: WholeBroker) -> None:
    broker.monotonic_ms += RETRY_MS
    broker.broker.wake(broker.now())
    broker.settle()


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("committed", [False, True])
def test_late_removal_of_an_old_offset_keeps_the_pending_one_of_a_new_topic(
    broker: WholeBroker, monkeypatch: pytest.MonkeyPatch, *, restarts: bool, committed: bool
) -> None:
    assert commit(broker, "t") == 0
    assert broker.ask(EndTxnRequest("payments", 0, 0, committed=True), 4).error_code == 0
    with monkeypatch.context() as patch:  # as with too few in-sync replicas
        patch.setattr(broker.broker.groups.journal, "write", lambda *_, **__: ErrorCode.COORDINATOR_NOT_AVAILABLE)
        assert broker.controller.delete_topic("t") == 0
    broker.controller.create_topic("t", 1, {})
    if restarts:
        broker.restart()
    assert commit(broker, "t") == 0
    wait_for_a_retry(broker)
    assert broker.ask(EndTxnRequest("payments", 0, 0, committed=committed), 5).error_code == 0
    wait_for_a_retry(broker)
    assert fetch(broker, "t") == (0, 9 if committed else -1)
    assert ("t" in broker.broker.groups.groups["g"].offsets) == committed


def test_instance_id_alone_names_a_member(broker):
    assert commit(broker, "t", group_instance_id="s") == 0  # the group has no members
    join = ConsumerGroupHeartbeatRequest("g", "a", 0, None, None, 30_000, ["t"], topic_partitions=[])
    assert broker.ask(join, 1).error_code == 0
    assert commit(broker, "t", group_instance_id="s") == ErrorCode.UNKNOWN_MEMBER_ID
    assert commit(broker, "t") == 0
