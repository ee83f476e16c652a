"""What the entries about consumer groups (KIP-848) allow, and what they still reject."""

from copy import deepcopy

import pytest

from tautolog.core.groups.classic.subscription import write_assignment
from tautolog.testing.conformance.compare.allowed import Case, entry_for
from tautolog.testing.conformance.compare.differences import differences
from tautolog.testing.conformance.compare.script import rehearse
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
    "offset_commit": 9,
    "offset_fetch": 7,
    "consumer_group_heartbeat": 1,
    "consumer_group_describe": 1,
}
OFFER = Offer(1, {api: range(last + 1) for api, last in VERSIONS.items()}, {}, 22)
TOPICS = [{"name": name, "num_partitions": 2, "replication_factor": 1} for name in ("~a", "~b")]


def request(api, client="admin", **values):
    return OFFER.request(api, {"group_id": "~g"} | values, client)


def assignment(*indexes, topic="~a#1"):
    return {"topic_partitions": [{"topic_id": topic, "partitions": list(indexes)}] if indexes else []}


def beat(number, epoch, owned=None, **values):
    fields = {"member_id": f"consumer-{number}#1", "member_epoch": epoch, "instance_id": None}
    fields |= {"subscribed_topic_names": None, "server_assignor": None}
    fields["topic_partitions"] = None if owned is None else assignment(*owned)["topic_partitions"]
    return request("consumer_group_heartbeat", f"consumer-{number}", **fields | values)


def join(number, topics=("~a",), **values):
    return beat(number, 0, [], subscribed_topic_names=list(topics), rebalance_timeout_ms=120_000, **values)


def classic_join(number, instance_id):
    return request(
        "join_group",
        f"classic-{number}",
        session_timeout_ms=120_000,
        rebalance_timeout_ms=120_000,
        member_id="",
        group_instance_id=instance_id,
        protocol_type="consumer",
        protocols=[{"name": "range", "metadata": {"topics": [{"name": "~a"}]}}],
    )


def classic_beat(generation):
    return request("heartbeat", "classic-1", member_id="classic-1#1", generation_id=generation)


def classic_sync(generation, *indexes):
    given = {"member_id": "classic-1#1", "assignment": {"topics": [{"name": "~a", "partitions": list(indexes)}]}}
    return request("sync_group", "classic-1", member_id="classic-1#1", generation_id=generation, assignments=[given])


def commit(index, epoch, metadata="", client="consumer-1"):
    partition = {"partition_index": index, "committed_offset": 5, "committed_metadata": metadata}
    topics = [{"name": "~a", "partitions": [partition]}]
    return request("offset_commit", client, member_id=f"{client}#1", generation_id_or_member_epoch=epoch, topics=topics)


def entries(requests, change, *, position=-1):
    """The names of the entries, or None, for the differences after this change of a response of the reference."""
    history = rehearse(OFFER, [OFFER.request("create_topics", {"topics": TOPICS}), *requests]).exchanges
    exchange = next(other for other in history if other.request is requests[position])
    actual = deepcopy(exchange.expected or {})
    change(actual) if callable(change) else actual.update(change)
    cases = [
        Case(difference, exchange.expected or {}, actual, history, offer=OFFER)
        for difference in differences(exchange.request, exchange.expected, actual)
    ]
    return {entry and entry.name for entry in map(entry_for, cases)}


def in_partition(**fields):
    return lambda response: response["topics"][0]["partitions"][0].update(fields)


def settled(**values):
    """The first member keeps partition 0 and is in epoch 3."""
    return [join(1, **values), join(2), beat(1, 2, [0, 1]), beat(1, 2, [0])]


@pytest.mark.parametrize(
    ("requests", "change", "is_allowed"),
    [
        ([join(1), join(2), beat(1, 2, [0, 1])], {"assignment": assignment(1)}, True),
        ([join(1), join(2), beat(1, 2, [0, 1])], {"member_epoch": 3}, True),
        ([join(1), join(2), beat(1, 2, [0, 1])], {"member_epoch": 1}, False),
        ([join(1), join(2), beat(1, 2, [0, 1])], {"assignment": assignment(2)}, False),
        ([join(1), join(2)], {"assignment": assignment(1)}, False),
        ([join(1), beat(1, -1), join(2)], {"assignment": assignment(1)}, False),
        (
            [join(1, server_assignor="range"), join(2, server_assignor="range"), beat(1, 2, [0, 1])],
            {"assignment": assignment()},
            False,
        ),
    ],
)
def test_assignor_may_choose_among_the_partitions_that_no_other_member_has(requests, change, is_allowed):
    assert entries(requests, change) == {"choice-of-the-assignor" if is_allowed else None}


@pytest.mark.parametrize(("indexes", "entry"), [((1, 0), "choice-of-the-assignor"), ((0, 0), None)])
def test_described_target_has_each_partition_once(indexes, entry):
    def change(response):
        for member, index in zip(response["groups"][0]["members"], indexes, strict=True):
            member["target_assignment"]["topic_partitions"][0]["partitions"] = [index]

    describe = OFFER.request("consumer_group_describe", {"group_ids": ["~g"]})
    assert entries([join(1), join(2), describe], change) == {entry}


@pytest.mark.parametrize(("later", "entry"), [([], "choice-of-the-assignor"), ([join(2)], None)])
def test_classic_member_must_hear_of_a_new_epoch_whatever_its_partitions_are(later, entry):
    def change(response):
        response["error_code"] = "NONE" if response["error_code"] != "NONE" else "REBALANCE_IN_PROGRESS"

    assert entries([join(1), classic_join(1, "s1"), *later, classic_beat(3)], change) == {entry}


@pytest.mark.parametrize(("topics", "entry"), [(["~a"], "new-topics-during-a-revocation"), (["~a", "~b"], None)])
def test_new_topics_may_wait_for_the_end_of_a_revocation(topics, entry):
    joins = [join(1, ["~a", "~b"], server_assignor="range"), join(2, server_assignor="range")]
    requests = [*joins, beat(1, 2), beat(1, 2, subscribed_topic_names=topics), beat(1, 2, [])]
    assert entries(requests, {"assignment": assignment()}) == {entry}


@pytest.mark.parametrize(("instance_id", "entry"), [("s9", "assignment-from-outdated-members"), ("s1", None)])
def test_returning_member_loses_its_partitions_only_with_another_instance_id(instance_id, entry):
    requests = [join(1, instance_id="s1"), beat(1, -2, instance_id="s1"), join(1, instance_id=instance_id)]
    assert entries(requests, {"assignment": assignment()}) == {entry}


@pytest.mark.parametrize(
    ("epoch", "owned", "is_allowed"), [(3, [], True), (3, [0, 1], False), (3, None, False), (2, [], False)]
)
def test_previous_epoch_may_count_after_the_member_has_got_the_rest_of_its_partitions(epoch, owned, is_allowed):
    waits = [join(1), join(2), join(3, ["~b"]), beat(2, 3, [])]
    gets = [beat(1, 2, [0, 1]), beat(1, 2, [0]), beat(2, 4, [])]
    accepted = {"error_code": "NONE", "error_message": None, "member_id": "consumer-2#1", "member_epoch": 4}
    entry = "previous-epoch-after-a-later-heartbeat" if is_allowed else None
    assert entries([*waits, *gets, beat(2, epoch, owned)], accepted) == {entry}


@pytest.mark.parametrize(
    ("between", "epoch", "entry"),
    [([], 2, "epoch-of-a-join"), ([], 4, "epoch-of-a-join"), ([], 1, None), ([commit(0, 2), beat(1, -1)], 2, None)],
)
def test_join_in_the_place_of_a_member_may_keep_its_epoch(between, epoch, entry):
    assert entries([join(1, server_assignor="range"), *between, join(1)], {"member_epoch": epoch}) == {entry}


@pytest.mark.parametrize(
    ("first", "error", "entry"),
    [
        ([], "NONE", "static-member-changes-its-protocol"),
        ([], "UNKNOWN_MEMBER_ID", None),
        ([beat(1, -1)], "NONE", None),
    ],
)
def test_group_may_stay_stable_only_if_its_last_new_member_is_replaced(first, error, entry):
    requests = [join(1, instance_id="s1"), *first, classic_join(1, "s1")]
    requests += [classic_join(2, "s2"), classic_beat(1)] if first else [classic_beat(2)]
    assert entries(requests, {"error_code": error}) == {entry}


@pytest.mark.parametrize(("was_converted", "entry"), [(True, "assignment-after-a-downgrade"), (False, None)])
def test_only_a_converted_group_may_describe_another_assignment(was_converted, entry):
    def change(response):
        response["groups"][0]["members"][0]["member_assignment"] = "another"

    requests = [join(1), classic_join(1, "s1"), beat(1, -1)] if was_converted else [classic_join(1, "s1")]
    assert entries([*requests, OFFER.request("describe_groups", {"groups": ["~g"]})], change) == {entry}


@pytest.mark.parametrize(("waiting", "entry"), [([classic_join(2, "s2")], "conversion-during-a-rebalance"), ([], None)])
def test_conversion_may_fail_only_during_a_rebalance(waiting, entry):
    assert entries([classic_join(1, "s1"), *waiting, join(1)], {"error_code": "UNKNOWN_SERVER_ERROR"}) == {entry}


@pytest.mark.parametrize(("epoch", "entry"), [(0, "conversion-during-a-rebalance"), (1, None)])
def test_only_a_refused_conversion_may_end_a_waiting_join(epoch, entry):
    refused = join(1, subscribed_topic_regex="(") if epoch == 0 else beat(1, epoch)
    requests = [classic_join(1, "s1"), classic_join(2, "s2"), refused]
    assert entries(requests, {"error_code": "REBALANCE_IN_PROGRESS"}, position=1) == {entry}


@pytest.mark.parametrize(
    ("between", "entry"), [([], "static-member-repeats-its-join"), ([beat(1, -2, instance_id="s1")], None)]
)
def test_released_instance_id_must_be_free(between, entry):
    requests = [join(1, instance_id="s1"), *between, join(1, instance_id="s1")]
    assert entries(requests, {"error_code": "UNRELEASED_INSTANCE_ID"}) == {entry}


@pytest.mark.parametrize(
    ("between", "entry"),
    [([], "commit-of-a-foreign-partition"), ([request("leave_group", members=[{"member_id": "consumer-1#1"}])], None)],
)
def test_only_a_current_member_may_commit_for_a_foreign_partition(between, entry):
    assert entries([*settled(), *between, commit(1, 3)], in_partition(error_code="NONE")) == {entry}


@pytest.mark.parametrize(
    ("index", "metadata", "entry"), [(1, "new", "commit-of-a-foreign-partition"), (1, "other", None), (0, "old", None)]
)
def test_repeated_position_of_a_lost_partition_may_be_stored(index, metadata, entry):
    first, *others = settled()
    fetch = request("offset_fetch", topics=[{"name": "~a", "partition_indexes": [index]}])
    requests = [first, commit(index, 2, "old"), *others, commit(index, 3, "new"), fetch]
    assert entries(requests, in_partition(metadata=metadata)) == {entry}


@pytest.mark.parametrize(("leaving_epoch", "entry"), [(-2, "old-epoch-of-a-returning-member"), (-1, None)])
def test_old_epoch_may_commit_only_for_a_static_member_that_was_away(leaving_epoch, entry):
    returns = [join(1, instance_id="s1"), beat(1, leaving_epoch, instance_id="s1"), join(1, instance_id="s1")]
    assert entries([*returns, join(2), beat(1, 2), commit(1, 1)], in_partition(error_code="NONE")) == {entry}


@pytest.mark.parametrize(("indexes", "entry"), [((0, 1), "repeated-assignment"), ((0,), None)])
def test_heartbeat_may_repeat_only_the_last_assignment(indexes, entry):
    assert entries([join(1), beat(1, 2)], {"assignment": assignment(*indexes)}) == {entry}


def test_description_must_have_the_partitions_that_a_member_was_told():
    def change(response):
        response["groups"][0]["members"][0]["assignment"]["topic_partitions"].clear()

    assert entries([join(1), join(2), OFFER.request("consumer_group_describe", {"group_ids": ["~g"]})], change) == {
        None
    }


def test_empty_group_must_have_a_current_assignment_epoch():
    requests = [join(1), join(2), beat(1, -1), beat(2, -1)]
    requests.append(OFFER.request("consumer_group_describe", {"group_ids": ["~g"]}))
    assert entries(requests, lambda response: response["groups"][0].update(assignment_epoch=3)) == {None}


@pytest.mark.parametrize(("indexes", "entry"), [([], "choice-of-the-assignor"), ([0, 1], None)])
def test_member_must_not_get_a_partition_that_a_classic_member_reads(indexes, entry):
    requests = [classic_join(1, "s1"), classic_sync(1, 0), join(1)]
    assert entries(requests, {"assignment": assignment(*indexes)}) == {entry}


@pytest.mark.parametrize(("indexes", "entry"), [([], "choice-of-the-assignor"), ([0, 1], None), (None, None)])
def test_classic_member_must_not_get_a_partition_that_another_member_reads(indexes, entry):
    prefix = "~" * OFFER.prefix_length
    data = b"odd" if indexes is None else write_assignment(0, [(f"{prefix}a", index) for index in indexes])
    requests = [join(1), classic_join(1, "s1"), beat(1, 2, [0, 1]), beat(1, 2, [0]), classic_join(1, "s1")]
    sync = request("sync_group", "classic-1", member_id="classic-1#2", generation_id=3)
    assert entries([*requests, sync], {"assignment": data.decode("latin-1").replace(prefix, "~")}) == {entry}


def test_old_generation_must_not_commit_for_a_partition_that_another_member_reads():
    requests = [join(1), classic_join(1, "s1"), commit(0, 2, client="classic-1")]
    assert entries(requests, in_partition(error_code="NONE")) == {None}
