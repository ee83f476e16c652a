"""Groups with many members, topics or partitions: their changes are stored, and no step looks at all of them for each one."""

import pytest

from support.calls import calls
from support.groups.consumer_members import ConsumerMember, settle
from support.groups.group_world import GroupWorld
from support.groups.share_states import ShareMember
from tautolog.core.groups import assignors
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.members import ClassicGroupMember, Parked
from tautolog.core.groups.epoch_member import Process, Subscription
from tautolog.core.groups.streams import records as streams_records
from tautolog.core.groups.streams.group import StreamsGroup
from tautolog.core.groups.streams.tasks import TaskCandidate, assign_tasks, task
from tautolog.core.log.config import LogConfig
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.slices import finish
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tautolog.protocol.records.errors import RecordsError

pytestmark = pytest.mark.slow

SETTINGS = {
    "offsets.topic.num.partitions": "1",
    "group.consumer.assignment.interval.ms": "0",
    "group.share.assignment.interval.ms": "0",
}


def world_of(*topics, batch_bytes=None):
    world = GroupWorld(SETTINGS, topics).ready()
    if batch_bytes is not None:
        world.partitions[0].config = LogConfig(max_message_bytes=batch_bytes)
    return world


def assert_each_partition_has_one_owner(members, count):
    owned = [place for member in members for place in member.owned]
    assert len(owned) == len(set(owned)) == count


def test_target_assignment_is_split_into_batches():
    world = world_of(("t", 1), batch_bytes=1000)
    members = [ConsumerMember(world, f"m{number:02}", "t", "u") for number in range(20)]
    settle(*members)
    world.controller.make("u", 79)
    settle(*members)
    assert {len(member.owned) for member in members} == {4}
    assert_each_partition_has_one_owner(members, 80)


@pytest.mark.quick
def test_group_recovers_from_a_part_of_a_target_assignment():
    world = world_of(("t", 4), ("u", 2))
    first, second = ConsumerMember(world, "a", "u"), ConsumerMember(world, "b", "t")
    settle(first, second)
    log = world.partitions[0].written
    before = len(log)
    first.request(first.epoch, first.owned, subscribed_topic_names=["t", "u"])
    del log[before + 3 :]  # the member, the group epoch, and the new target of only the first member
    world.restart()
    targets = world.groups.groups["g"].targets
    assert targets["a"] & targets["b"]
    settle(first, second)
    assert (len(first.owned), len(second.owned)) == (3, 3)
    assert_each_partition_has_one_owner([first, second], 6)


def test_classic_members_get_the_error_for_an_assignment_that_cannot_be_stored():
    world = world_of(("t", 1), batch_bytes=1000)
    for _ in range(2):
        world.ask(
            "join_group", 3, JoinGroupRequest("g", 10_000, 60_000, "", None, "x", [JoinGroupRequestProtocol("p")])
        )
    list(world.wait(7000))
    leader, follower = (reply.message for reply in world.drain())
    world.ask("sync_group", 3, SyncGroupRequest("g", 1, follower.member_id))
    given = [SyncGroupRequestAssignment(follower.member_id, bytes(1000))]
    answer = world.ask("sync_group", 3, SyncGroupRequest("g", 1, leader.member_id, assignments=given))
    errors = [answer.error_code, *(reply.message.error_code for reply in world.drain())]
    assert errors == [ErrorCode.UNKNOWN_SERVER_ERROR] * 2
    assert world.groups.groups["g"].state_name() == "PreparingRebalance"


@pytest.mark.quick("False")
@pytest.mark.parametrize("restarts", [False, True])
def test_share_group_forgets_a_deleted_topic_after_a_full_disk(restarts):
    world = world_of(("t", 2), ("u", 1))
    ShareMember(world, "a", "t", "u").beat()
    world.disk_full = True
    world.controller.drop("t")
    world.disk_full = False
    if restarts:
        world.restart()
    list(world.wait(2000))
    world.restart()
    assert list(world.groups.groups["g"].partitions.names.values()) == ["u"]


def test_regular_expression_is_compared_with_many_topics_in_slices(monkeypatch):
    world = world_of(*((f"t{number}", 1) for number in range(100)))
    monkeypatch.setattr(NodeLimits, "slice_cost", 100)
    member = ConsumerMember(world, "a", subscribed_topic_regex="t.*0")
    for count in (10, 11):
        list(world.wait(1))
        settle(member)
        assert len(member.owned) < count
        assert len(list(world.wait(100))) >= 4
        settle(member)
        assert len(member.owned) == count
        world.controller.make(f"t{count}0", 1)


def test_load_charges_for_the_records_of_members():
    world = world_of(("t", 1))
    for number in range(200):
        ConsumerMember(world, "a", "t", group_id=f"g{number}").beat()
    world.restart()
    assert len(world.records()) == 1000
    assert len(list(world.wait(100))) >= 1000 * 45 // SHIPPED.slice_cost + 1  # one takes about 45 microseconds


@pytest.mark.parametrize(
    "member", [Subscription(rack_id="r" * 32768), Subscription(process=Process(0, "p", ("h" * 32768, 1), ()))]
)
def test_stored_streams_member_with_a_string_too_long_for_an_answer_is_refused(member):
    _, value = streams_records.member_record("g", "m", member)
    with pytest.raises(RecordsError, match="too long"):
        streams_records.read_member(value)


def classic_joins(size):
    group = ClassicGroup("g")
    for number in range(size):
        timeouts = {"session_timeout_ms": 1, "rebalance_timeout_ms": 1}
        group.add(ClassicGroupMember(str(number), None, client_id="", client_host="", protocols=[], **timeouts), "x")
    for number, member in enumerate(group.members.values(), 1):
        member.join = Parked("g", number, 0)
        assert group.all_joined() == (number == size)


class Compared(str):
    """Each comparison counts as a call."""

    __slots__ = ()
    __hash__ = str.__hash__

    def __eq__(self, other):
        return str.__eq__(self, other)


def streams_reconciliation(size):
    group = StreamsGroup("g")
    for number in range(size):
        group.set_member(str(number), Subscription(process=Process(0, Compared(number // 2), None, ())))
        group.set_target(str(number), frozenset([task("0", number)]))
        group.reconcile(str(number), set())
    assert len(group.in_use) == size


def standbys(size):
    members = {
        str(number): TaskCandidate(str(number // 2), frozenset([("zone", str(number % 3))])) for number in range(size)
    }
    target = finish(assign_tasks(members, [task("0", number) for number in range(size)], [], 1, {}))
    assert sum(map(len, target.values())) == 2 * size


def mixed(size):
    """Each member reads a common topic and one of its own. The first member has had the whole common topic."""
    sizes = {b"common": 2 * size} | {b"%d" % number: 1 for number in range(size)}
    readers = {str(number): frozenset([b"common", b"%d" % number]) for number in range(size)}
    return readers, sizes, {"0": frozenset((b"common", index) for index in range(2 * size))}


def uniform(size):
    assert set(map(len, finish(assignors.assign_evenly(*mixed(size))).values())) == {3}


def deleted_topics(size):
    """A scan of the groups for each topic would show, although no group reads them."""
    world = world_of(("t", 1), *((f"u{number}", 1) for number in range(size)))
    for number in range(size):
        ShareMember(world, "a", "t", group_id=f"g{number}").beat()
    for number in range(size):
        world.controller.drop(f"u{number}")


@pytest.mark.parametrize("work", [classic_joins, streams_reconciliation, standbys, uniform, deleted_topics])
def test_work_grows_linearly(work):
    usual, large = (calls(lambda size=size: work(size)) for size in (20, 200))
    assert large < 12 * usual
