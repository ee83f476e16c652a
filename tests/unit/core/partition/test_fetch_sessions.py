import pytest

from support.broker.small_broker import SmallBroker, batch, found
from tautolog.core.partition.fetch.sessions import EVICTION_MS
from tautolog.protocol.errors import ErrorCode

SIZE = len(batch())
NAMES = [("orders", 0, 0), ("orders", 1, 0), ("orders", 2, 0)]


@pytest.fixture
def broker():
    broker = SmallBroker()
    broker.controller.add("orders", 3)
    broker.controller.add("idle", 1)
    broker.produce("orders", batch())
    broker.produce("orders", batch(), index=1)
    return broker


def opened(broker, wanted=NAMES, **fields):
    answer = broker.fetch(wanted, session_epoch=0, **fields)
    assert answer.session_id > 0
    return answer.session_id


def incremental(broker, session_id, epoch, wanted=(), **fields):
    return broker.fetch(list(wanted), session_id=session_id, session_epoch=epoch, **fields)


def test_full_fetch_opens_a_session(broker):
    answer = broker.fetch(NAMES, session_epoch=0)
    assert answer.session_id > 0
    assert found(answer) == {("orders", 0): (0, 1, SIZE), ("orders", 1): (0, 1, SIZE), ("orders", 2): (0, 0, 0)}


def test_fetch_without_session_epoch_opens_no_session(broker):
    assert broker.fetch(NAMES).session_id == 0
    assert len(broker.fetches.sessions) == 0


def test_incremental_fetch_returns_only_changed_partitions(broker):
    session = opened(broker)
    answer = incremental(broker, session, 1)
    assert (answer.error_code, answer.session_id) == (0, session)
    assert list(found(answer)) == [("orders", 0), ("orders", 1)]
    assert list(found(incremental(broker, session, 2, [("orders", 0, 1)]))) == [("orders", 1)]
    assert found(incremental(broker, session, 3, [("orders", 1, 1)])) == {}
    broker.produce("orders", batch(), index=2)
    assert found(incremental(broker, session, 4)) == {("orders", 2): (0, 1, SIZE)}


def test_changed_log_start_offset_is_returned_without_records(broker):
    session = opened(broker, [("orders", 0, 1)])
    assert found(incremental(broker, session, 1)) == {}
    broker.replicas.get("orders", 0).delete_records(1)
    answer = incremental(broker, session, 2)
    assert answer.responses[0].partitions[0].log_start_offset == 1
    assert found(incremental(broker, session, 3)) == {}


def test_partitions_can_be_added_and_forgotten(broker):
    session = opened(broker, [("orders", 0, 1)])
    assert found(incremental(broker, session, 1, [("idle", 0, 0)])) == {("idle", 0): (0, 0, 0)}
    assert found(incremental(broker, session, 2, forgotten={"orders": [0], "idle": [5]})) == {}
    broker.produce("orders", batch())
    broker.produce("idle", batch())
    assert list(found(incremental(broker, session, 3))) == [("idle", 0)]


def test_partition_added_and_forgotten_in_one_request_is_not_in_the_session(broker):
    session = opened(broker, [("orders", 0, 1)])
    assert found(incremental(broker, session, 1, [("idle", 0, 0)], forgotten={"idle": [0]})) == {}


def test_errors_are_repeated_until_they_end(broker):
    session = opened(broker, [("orders", 0, 99)])
    for epoch in (1, 2):
        assert found(incremental(broker, session, epoch)) == {("orders", 0): (ErrorCode.OFFSET_OUT_OF_RANGE, -1, 0)}
    assert found(incremental(broker, session, 3, [("orders", 0, 1)])) == {("orders", 0): (0, 1, 0)}
    assert found(incremental(broker, session, 4)) == {}


def test_partitions_take_turns_if_max_bytes_is_small(broker):
    broker.produce("orders", batch(), index=2)
    session = opened(broker, max_bytes=1)
    served = [next(iter(found(incremental(broker, session, epoch, max_bytes=1)))) for epoch in range(1, 5)]
    assert [index for _, index in served] == [0, 1, 2, 0]


@pytest.mark.parametrize("epoch", [2, 5, -2, 2**31 - 1])
def test_wrong_session_epoch_is_refused(broker, epoch):
    session = opened(broker)
    answer = incremental(broker, session, epoch)
    assert (answer.error_code, answer.session_id) == (ErrorCode.INVALID_FETCH_SESSION_EPOCH, 0)
    assert incremental(broker, session, 1).error_code == 0


@pytest.mark.parametrize("session_id", [0, -5, 12345])
def test_unknown_session_is_refused(broker, session_id):
    answer = incremental(broker, session_id, 1)
    assert (answer.error_code, answer.responses) == (ErrorCode.FETCH_SESSION_ID_NOT_FOUND, [])


def test_session_epoch_wraps_to_one(broker):
    session = opened(broker, [("orders", 0, 1)])
    broker.fetches.sessions._sessions[session].epoch = 2**31 - 1
    assert incremental(broker, session, 2**31 - 1).error_code == 0
    assert incremental(broker, session, 1).error_code == 0


def test_session_uses_either_topic_names_or_topic_ids(broker):
    session = opened(broker)
    assert incremental(broker, session, 1, version=13).error_code == ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR
    assert incremental(broker, session, 1, version=7).error_code == 0


@pytest.mark.parametrize("epoch", [-1, 0])
def test_full_fetch_closes_the_given_session(broker, epoch):
    session = opened(broker)
    answer = broker.fetch([("orders", 0, 1)], session_id=session, session_epoch=epoch)
    assert found(answer) == {("orders", 0): (0, 1, 0)}
    assert (answer.session_id > 0) == (epoch == 0)
    assert incremental(broker, session, 1).error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


def test_session_without_partitions_is_closed(broker):
    session = opened(broker)
    answer = incremental(broker, session, 1, forgotten={"orders": [0, 1, 2]}, max_wait_ms=500)
    assert (answer.error_code, answer.session_id) == (0, 0)
    assert len(broker.fetches.sessions) == 0
    empty = opened(broker, [])
    assert incremental(broker, empty, 1, max_wait_ms=500).session_id == 0


def test_waiting_fetch_fails_if_a_later_one_of_its_session_is_answered(broker):
    session = opened(broker, [("idle", 0, 0)])
    assert incremental(broker, session, 1, max_wait_ms=600, token="first") is None
    assert incremental(broker, session, 2, max_wait_ms=100, token="second") is None
    broker.wait(600)
    (_, second), (_, first) = broker.answers()
    assert (second.error_code, second.session_id) == (0, session)
    assert (first.error_code, first.session_id) == (ErrorCode.INVALID_FETCH_SESSION_EPOCH, session)


def test_waiting_fetch_fails_if_a_later_one_empties_its_session(broker):
    session = opened(broker, [("idle", 0, 0)])
    assert incremental(broker, session, 1, max_wait_ms=600, token="first") is None
    assert incremental(broker, session, 2, forgotten={"idle": [0]}).session_id == 0
    broker.produce("idle", batch())
    assert [answer.error_code for _, answer in broker.answers()] == [ErrorCode.INVALID_FETCH_SESSION_EPOCH]


def test_session_keeps_the_topic_id_of_a_deleted_topic(broker):
    topic_id = broker.controller.topics["idle"].topic_id
    session = opened(broker, [(topic_id, 0, 0)], version=13)
    broker.controller.drop("idle")
    gone = incremental(broker, session, 1, version=13)
    assert found(gone) == {("idle", 0): (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1, 0)}
    broker.controller.add("idle")
    again = incremental(broker, session, 2, version=13, max_wait_ms=500)
    assert found(again) == {("idle", 0): (ErrorCode.INCONSISTENT_TOPIC_ID, -1, 0)}
    assert again.responses[0].topic_id == topic_id


def test_unknown_topic_id_is_resolved_when_the_topic_exists(broker):
    later = (broker.chance.given + 2).to_bytes(16, "big")  # the next topic's, after the session's id
    session = opened(broker, [(later, 0, 0)], version=13)
    assert found(incremental(broker, session, 1, version=13)) == {(later, 0): (ErrorCode.UNKNOWN_TOPIC_ID, -1, 0)}
    assert broker.controller.add("later").topic_id == later
    assert found(incremental(broker, session, 2, version=13)) == {("later", 0): (0, 0, 0)}


class TestEviction:
    @pytest.fixture
    def broker(self):
        broker = SmallBroker(settings={"max.incremental.fetch.session.cache.slots": "2"})
        broker.controller.add("orders", 3)
        return broker

    def test_full_cache_opens_no_session(self, broker):
        opened(broker, NAMES[:1])
        opened(broker, NAMES[:1])
        broker.wait(EVICTION_MS)
        assert broker.fetch(NAMES, session_epoch=0).session_id == 0

    def test_stale_session_is_evicted(self, broker):
        stale, used = opened(broker), opened(broker)
        broker.wait(EVICTION_MS)
        assert incremental(broker, used, 1).error_code == 0
        broker.wait(1)
        opened(broker, NAMES[:1])
        assert incremental(broker, stale, 1).error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        assert incremental(broker, used, 2).error_code == 0

    def test_active_session_is_evicted_only_for_a_larger_one(self, broker):
        small, large = opened(broker, NAMES[:1]), opened(broker, NAMES[:2])
        for epoch in (1, 2):
            broker.wait(EVICTION_MS - 1)
            assert incremental(broker, small, epoch).error_code == incremental(broker, large, epoch).error_code == 0
        assert broker.fetch(NAMES[:1], session_epoch=0).session_id == 0
        opened(broker, NAMES[:2])
        assert incremental(broker, small, 3).error_code == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
        assert incremental(broker, large, 3).error_code == 0

    def test_cache_without_slots_opens_no_session(self):
        broker = SmallBroker(settings={"max.incremental.fetch.session.cache.slots": "0"})
        broker.controller.add("orders", 3)
        assert broker.fetch(NAMES, session_epoch=0).session_id == 0
