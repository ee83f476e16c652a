"""What the entries about classic groups and committed offsets allow, and what they still reject."""

import pytest

from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.differences import differences
from tautolog.testing.conformance.compare.requests import FAILURE
from tautolog.testing.conformance.compare.script import rehearse
from tautolog.testing.conformance.compare.sides.client import SILENT
from tautolog.testing.conformance.compare.sides.offer import Offer

VERSIONS = {
    "metadata": 12,
    "find_coordinator": 4,
    "list_offsets": 7,
    "create_topics": 7,
    "join_group": 9,
    "sync_group": 3,
    "heartbeat": 4,
    "leave_group": 5,
    "describe_groups": 5,
    "list_groups": 4,
    "delete_groups": 2,
    "offset_commit": 9,
    "offset_fetch": 7,
    "offset_delete": 0,
    "init_producer_id": 4,
    "txn_offset_commit": 3,
    "end_txn": 3,
    "add_offsets_to_txn": 3,
    "describe_transactions": 0,
    "consumer_group_heartbeat": 1,
}
OFFER = Offer(1, {api: range(last + 1) for api, last in VERSIONS.items()}, {}, 22)
TOPIC = OFFER.request("create_topics", {"topics": [{"name": "~a", "num_partitions": 1, "replication_factor": 1}]})
NO_RESPONSE = {FAILURE: SILENT}


def request(api, client="admin", **values):
    return OFFER.request(api, {"group_id": "~g"} | values, client)


def join(number, member_id="", instance_id=None, protocols=("range",), topic="~a"):
    metadata = {"topics": [{"name": topic}]} if topic else {"text": ""}
    return request(
        "join_group",
        f"classic-{number}",
        session_timeout_ms=120_000,
        rebalance_timeout_ms=120_000,
        member_id=member_id,
        group_instance_id=instance_id,
        protocol_type="consumer",
        protocols=[{"name": name, "metadata": metadata} for name in protocols],
    )


def rejoin(number, **values):
    return join(number, f"classic-{number}#1", **values)


def as_member(api, number, generation=1):
    return request(api, f"classic-{number}", member_id=f"classic-{number}#1", generation_id=generation)


def leave(*numbers):
    return request("leave_group", members=[{"member_id": f"classic-{number}#1"} for number in numbers])


def commit(api="offset_commit", metadata="", **values):
    partition = {"partition_index": 0, "committed_offset": 5, "committed_metadata": metadata}
    member = {"generation_id_or_member_epoch": -1, "member_id": "", "group_instance_id": None}
    return request(api, topics=[{"name": "~a", "partitions": [partition]}], **member | values)


def of_partition(error):
    return {"topics": [{"name": "~a", "partitions": [{"partition_index": 0, "error_code": error}]}]}


def stable():
    return [join(1), rejoin(1), as_member("sync_group", 1)]


def two_members(first=("range",), second=("range",), instance_id=None):
    """Both have joined generation 2, whose leader is the first one."""
    arrival = [join(1, instance_id=instance_id, protocols=first)]
    if instance_id is None:
        arrival.append(rejoin(1, protocols=first))
    return [*arrival, join(2, protocols=second), rejoin(2, protocols=second), rejoin(1, protocols=first)]


def verdicts(requests, actual, subject=None):
    """The entries for a broker that changes these fields of a response. None stands for a failure.

    `subject` is the request that gets the response at the end of the example, by default the last one.
    """
    subject = subject or requests[-1]
    history = rehearse(OFFER, [TOPIC, *requests]).exchanges
    while history[-1].request is not requests[-1]:
        history.pop()
    expected = next(exchange.expected for exchange in history if exchange.request is subject)
    if FAILURE not in actual:
        actual = (expected or {}) | actual
    seen = differences(subject, expected, actual)
    entries = [entry_for(Case(difference, expected or {}, actual, history, offer=OFFER)) for difference in seen]
    return {entry and entry.name for entry in entries}


@pytest.mark.parametrize(
    ("before", "error", "entry"),
    [
        ([join(2), leave(2)], "NONE", "pending-member-leaves"),
        ([join(2), join(3), leave(2), leave(3)], "NONE", "pending-member-leaves"),
        ([join(2), leave(2)], "UNKNOWN_MEMBER_ID", None),
        ([join(2), rejoin(2), leave(2)], "NONE", None),
        ([join(2), leave(2), join(3), rejoin(3)], "NONE", None),
    ],
)
def test_only_a_pending_member_may_leave_without_a_rebalance(before, error, entry):
    assert verdicts([*stable(), *before, as_member("heartbeat", 1)], {"error_code": error}) == {entry}


@pytest.mark.parametrize(
    ("leavers", "actual", "entry"),
    [
        ((1, 2), {"error_code": "REBALANCE_IN_PROGRESS"}, "members-leave-one-by-one"),
        ((1, 2), {"error_code": "NONE"}, None),
        ((2, 1), {"error_code": "REBALANCE_IN_PROGRESS"}, None),
        ((2,), NO_RESPONSE, "replaced-request-of-a-member"),
        ((1,), NO_RESPONSE, None),
    ],
)
def test_waiting_sync_beside_a_leave(leavers, actual, entry):
    sync = as_member("sync_group", 2, generation=2)
    assert verdicts([*two_members(), sync, leave(*leavers)], actual, sync) == {entry}


@pytest.mark.parametrize(
    ("offsets", "generation", "entry"),
    [([], 1, "unused-group-is-removed"), ([], 2, None), ([commit()], 1, None)],
)
def test_only_a_group_without_offsets_may_begin_its_generations_again(offsets, generation, entry):
    requests = [*offsets, *stable(), leave(1), join(2), rejoin(2)]
    assert verdicts(requests, {"generation_id": generation}) == {entry}


@pytest.mark.slow
def test_member_may_be_forgotten_only_while_it_is_pending():
    forgotten = {
        "members": [{"member_id": "classic-1#1", "group_instance_id": None, "error_code": "UNKNOWN_MEMBER_ID"}]
    }
    assert verdicts([join(1), leave(1)], forgotten) == {"unused-group-is-removed"}
    assert verdicts([join(1), rejoin(1), leave(1)], forgotten) == {None}


@pytest.mark.quick("False-group-of-a-refused-commit")
@pytest.mark.parametrize(("is_deleted", "entry"), [(False, "group-of-a-refused-commit"), (True, None)])
def test_refused_commit_may_create_a_group_that_can_be_deleted(is_deleted, entry):
    deletions = [OFFER.request("delete_groups", {"groups_names": ["~g"]})] if is_deleted else []
    listed = {"groups": [{"group_id": "~g", "protocol_type": "", "group_state": "Empty"}]}
    assert verdicts([commit(metadata="m" * 4097), *deletions, OFFER.request("list_groups", {})], listed) == {entry}


def test_group_of_a_refused_commit_may_appear_after_a_commit_that_has_not_reached_it():
    unknown = commit()
    unknown.values["topics"][0]["partitions"][0]["partition_index"] = 4
    read = OFFER.request("describe_groups", {"groups": ["~g"]})
    listed = {"groups": [{"group_id": "~g", "protocol_type": "", "group_state": "Empty"}]}
    requests = [commit(metadata="m" * 4097), read, unknown]
    assert verdicts([*requests, OFFER.request("list_groups", {})], listed) == {"group-of-a-refused-commit"}


@pytest.mark.parametrize(("joins", "entry"), [([rejoin(1)], "refused-join-hides-a-consumer-group"), ([], None)])
def test_offsets_of_a_consumer_group_are_hidden_only_after_a_refused_join(joins, entry):
    member = {"member_id": "consumer-1#1", "rebalance_timeout_ms": 120_000, "topic_partitions": []}
    heartbeats = [
        request("consumer_group_heartbeat", "consumer-1", member_epoch=epoch, subscribed_topic_names=["~a"], **member)
        for epoch in (0, -1)
    ]
    assert verdicts([commit(), *heartbeats, *joins, request("offset_fetch", topics=None)], {"topics": []}) == {entry}


@pytest.mark.parametrize(
    ("actual", "entries"),
    [
        ({"leader": "classic-2#1", "members": []}, {"next-leader"}),
        ({"leader": "classic-2#1"}, {None}),
        ({"leader": "nobody#0", "members": []}, {None}),
        ({"leader": "classic-2#1", "members": [], "generation_id": 3}, {"next-leader", None}),
    ],
)
def test_any_member_may_lead_a_new_generation(actual, entries):
    assert verdicts(two_members(), actual) == entries


@pytest.mark.parametrize(("second", "entry"), [(("b", "a"), "tie-of-protocols"), (("a", "b"), None), (("a",), None)])
def test_other_protocol_may_win_only_a_tie(second, entry):
    assert verdicts(two_members(("a", "b"), second), {"protocol_name": "b"}) == {entry}


@pytest.mark.parametrize(("second", "entry"), [(("b", "a"), "tie-after-a-static-member-returns"), (("a", "b"), None)])
def test_returning_static_member_may_have_to_wait_only_after_a_tie(second, entry):
    returning = join(1, instance_id="s", protocols=("a", "b"))
    requests = [*two_members(("a", "b"), second, "s"), as_member("sync_group", 1, generation=2), returning]
    assert verdicts(requests, NO_RESPONSE) == {entry}


@pytest.mark.parametrize(
    ("topic", "entry"),
    [("~a", "subscription-of-a-returning-member"), (None, "subscription-of-a-returning-member"), ("~c", None)],
)
def test_offset_may_be_protected_by_the_old_subscription_of_a_static_member(topic, entry):
    requests = [
        join(1, instance_id="s", topic=topic),
        as_member("sync_group", 1),
        join(1, instance_id="s", topic="~b"),
        request("offset_delete", topics=[{"name": "~a", "partitions": [{"partition_index": 0}]}]),
    ]
    assert verdicts(requests, of_partition("GROUP_SUBSCRIBED_TO_TOPIC")) == {entry}


@pytest.mark.quick("7-ILLEGAL_GENERATION-stale-member-before-a-stale-producer")
@pytest.mark.parametrize(
    ("generation", "error", "entry"),
    [
        (7, "ILLEGAL_GENERATION", "stale-member-before-a-stale-producer"),
        (7, "UNKNOWN_MEMBER_ID", None),
        (1, "ILLEGAL_GENERATION", None),
    ],
)
def test_commit_of_a_stale_producer_may_name_only_a_real_fault_of_its_member(generation, error, entry):
    init = OFFER.request("init_producer_id", {"transactional_id": "~tx-1", "transaction_timeout_ms": 60_000}, "txn-1")
    producer = {"transactional_id": "~tx-1", "producer_id": "txn-1#1", "producer_epoch": 0}
    stale = commit("txn_offset_commit", member_id="classic-1#1", generation_id_or_member_epoch=generation, **producer)
    assert verdicts([*stable(), init, init, stale], of_partition(error)) == {entry}


@pytest.mark.slow
def test_refused_commit_may_create_a_removed_group_again():
    init = OFFER.request("init_producer_id", {"transactional_id": "~tx-1", "transaction_timeout_ms": 60_000}, "txn-1")
    producer = {"transactional_id": "~tx-1", "producer_id": "txn-1#1", "producer_epoch": 0}
    stale = commit("txn_offset_commit", member_id="classic-1#1", generation_id_or_member_epoch=1, **producer)
    requests = [*stable(), leave(1), init, request("add_offsets_to_txn", **producer), stale]
    listed = {"groups": [{"group_id": "~g", "protocol_type": "", "group_state": "Empty"}]}
    assert verdicts([*requests, OFFER.request("list_groups", {})], listed) == {"unused-group-is-removed"}


def test_pending_member_that_has_created_the_group_may_leave_without_a_rebalance():
    requests = [join(2), OFFER.request("list_groups", {}), *stable(), leave(2), as_member("heartbeat", 1)]
    assert verdicts(requests, {"error_code": "NONE"}) == {"pending-member-leaves"}


@pytest.mark.quick("2-members-leave-one-by-one")
@pytest.mark.parametrize(("generation", "entry"), [(2, "members-leave-one-by-one"), (3, None)])
def test_rebalance_may_end_between_the_members_of_a_leave_with_any_leader(generation, entry):
    waiting = rejoin(2)
    requests = [*stable(), join(2), waiting, join(3), rejoin(3), leave(1, 2)]
    joined = {"error_code": "NONE", "protocol_type": "consumer", "protocol_name": "range", "member_id": "classic-2#1"}
    assert verdicts(requests, joined | {"generation_id": generation, "leader": "classic-3#1"}, waiting) == {entry}
