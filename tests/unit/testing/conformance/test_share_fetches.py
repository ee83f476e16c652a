"""Which records a ShareFetch may acquire, by what the reference could deliver."""

import pytest

from support.compared import (
    ACCEPT,
    MEGABYTE,
    RELEASE,
    acknowledge,
    acquires,
    add,
    as_after,
    create,
    delete_records,
    describe_share_offsets,
    end,
    excuses,
    fetch,
    fields,
    in_partition,
    in_transaction,
    init,
    set_config,
    share_configs,
    share_fetch,
    share_heartbeat,
    shared,
    write,
)
from tautolog.testing.conformance.compare.requests import find

pytestmark = pytest.mark.slow
CHOICE = {"choice-of-available-records"}
TWO = [*shared(), write(), write()]
TRANSACTION = [*shared(isolation="read_committed"), init(), add(), in_transaction()]
ABORTED = [*TRANSACTION, end(committed=False)]
DELETED = [*shared(), write(), delete_records(1)]


def with_another_value(response):
    acquires({0: 1})(response)
    next(find(response, "records"))[0]["value"] = "other"


@pytest.mark.parametrize(
    ("change", "is_allowed"),
    [
        (acquires({0: 1}), True),
        (acquires({}, {0: 1}), True),
        (acquires({1: 1}), False),
        (with_another_value, False),
        (acquires({0: 2}), False),
        (acquires({0: 1}, records=[]), False),
        (fields(responses=[]), False),
    ],
)
def test_fetch_may_acquire_fewer_records_if_it_skips_none(change, is_allowed):
    assert (excuses([*TWO, write(index=1), share_fetch(indexes=(0, 1))], change) == CHOICE) == is_allowed


@pytest.mark.parametrize(
    ("acknowledgement", "count", "mode", "is_allowed"),
    [
        ([(1, RELEASE)], 2, 0, True),
        ([(1, RELEASE)], 2, 1, False),
        ([(1, RELEASE)], 1, 0, False),
        ([(1, ACCEPT)], 2, 0, False),
        ([], 2, 0, False),
    ],
)
def test_fetch_may_acquire_more_records_only_if_they_are_available(acknowledgement, count, mode, is_allowed):
    history = [*TWO, share_fetch(), acknowledge(1, (0, RELEASE), *acknowledgement)]
    last = share_fetch(member=2, max_records=1, share_acquire_mode=mode)
    assert (excuses([*history, last], acquires({0: 2, 1: count})) == CHOICE) == is_allowed


@pytest.mark.parametrize(("counts", "is_allowed"), [({0: 1, 1: 1, 2: 1}, True), ({0: 1, 2: 1}, False)])
def test_fetch_may_acquire_more_than_two_responses_of_the_reference_hold(counts, is_allowed):
    """Apache Kafka does so, because it has no limit of its own below `max_bytes`."""
    large = set_config("max.message.bytes", str(2 * MEGABYTE))
    history = [*shared(), large, write(), write(value=MEGABYTE), write()]
    whole_log = as_after(*history, fetch(max_bytes=8 * MEGABYTE, partition_max_bytes=8 * MEGABYTE))(None)
    change = acquires(counts, records=next(find(whole_log, "records")))
    assert (excuses([*history, share_fetch(max_bytes=8 * MEGABYTE)], change) == CHOICE) == is_allowed


def test_first_delivery_keeps_the_limit_and_the_start():
    assert excuses([*TWO, share_fetch(max_records=1)], acquires({0: 1, 1: 1})) == {None}
    assert excuses([*shared(start="latest"), write(), share_fetch()], acquires({0: 1})) == {None}


def test_fetch_need_not_acquire_what_it_releases_itself():
    history = [*shared(), write(), share_fetch()]
    assert excuses([*history, share_fetch(1, (0, RELEASE))], acquires({})) == CHOICE
    assert excuses([*history, acknowledge(1, (0, RELEASE)), share_fetch(2)], acquires({})) == {None}


@pytest.mark.parametrize("before", [DELETED, ABORTED])
def test_fetch_may_end_at_a_deleted_or_aborted_record_only_once(before):
    history = [*before, write(), share_fetch()]
    assert excuses(history, acquires({})) == CHOICE
    assert excuses([*history, write(), share_fetch(1)], acquires({})) == {None}


def test_committed_record_must_come_and_an_aborted_one_must_not():
    assert excuses([*TRANSACTION, end(), share_fetch()], acquires({})) == {None}
    assert None in excuses([*ABORTED, write(index=1), share_fetch(indexes=(0, 1))], acquires({0: 1}, {0: 1}))


@pytest.mark.parametrize(
    ("before", "name"), [(DELETED, "ranges-of-acquired-records"), ([*shared(), write(index=1)], None)]
)
def test_batch_size_decides_the_ranges_unless_records_are_skipped(before, name):
    def join_ranges(response):
        spans = next(find(response, "acquired_records"))
        spans[:] = [spans[0] | {"last_offset": spans[-1]["last_offset"]}]

    assert excuses([*before, write(), write(), share_fetch()], join_ranges) == {name}


@pytest.mark.parametrize(("index", "name"), [(1, "locks-in-a-dropped-partition"), (0, None)])
def test_end_of_a_session_releases_the_records_of_its_partitions(index, name):
    history = [*shared(), write(), share_fetch(), share_fetch(indexes=[index]), share_fetch(-1, indexes=[])]
    assert excuses([*history, share_fetch()], acquires({})) == {name}
    accepted = in_partition(error_code="NONE")
    loaded = [*shared(), write(), share_fetch(), share_fetch(member=2), *history[-2:]]
    assert excuses([*loaded, share_fetch(indexes=[1]), acknowledge(1, (0, ACCEPT))], accepted) == {name}
    assert excuses([*loaded, acknowledge(1, (0, ACCEPT), member=2)], accepted) == {None}


def test_fetch_need_not_wait_for_the_records_of_an_ended_session_if_it_has_others():
    history = [*shared(), write(), share_fetch(), write(), share_fetch(-1)]
    last = share_fetch(member=2, max_records=1)
    assert excuses([*history, last], acquires({1: 1})) == CHOICE
    assert excuses([*history, last], acquires({})) == {None}
    assert excuses([*history, share_fetch(member=2, indexes=[1]), last], acquires({1: 1})) == {None}


def test_latest_skips_only_records_of_a_topic_that_is_newer_than_the_subscription():
    configs, reads = share_configs(start="latest"), [share_fetch(), write(), write(), share_fetch(1)]
    late = [*configs, share_heartbeat(), create(), share_heartbeat(2), *reads]
    assert excuses(late, acquires({1: 1})) == {"topic-after-its-subscription"}
    assert excuses([*configs, create(), share_heartbeat(), *reads], acquires({1: 1})) == {None}


def test_latest_is_fixed_when_a_fetch_has_waited_for_the_partition():
    history = [*shared(start="latest"), share_fetch(indexes=[1]), write(index=1), share_fetch(1)]
    assert excuses([*history, write(), write(), share_fetch(2)], acquires({1: 1})) == {"latest-while-a-partition-loads"}
    assert excuses([*history, share_fetch(2), write(), write(), share_fetch(3)], acquires({1: 1})) == {None}


def test_fetch_may_end_with_records_before_another_partition_fails():
    requests = [*shared(), write(), share_fetch(indexes=(0, 2))]
    assert excuses(requests, acquires({0: 1})) == CHOICE
    assert None in excuses(requests, acquires({0: 1}, {}, {0: 1}))


@pytest.mark.parametrize("before", [DELETED, ABORTED])
def test_lag_may_count_only_the_skipped_records(before):
    def with_lag(lag):
        return lambda response: in_partition(lag=next(find(response, "lag")) + lag, start_offset=0)(response)

    requests = [*before, write(), share_fetch(), describe_share_offsets()]
    assert excuses(requests, with_lag(1)) - {"start-of-a-share-group"} == {"lag-of-skipped-records"}
    assert None in excuses(requests, with_lag(2))
