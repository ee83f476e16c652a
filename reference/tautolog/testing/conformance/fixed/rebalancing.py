"""The fixed tests of the members of groups."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy

from tautolog.protocol.errors import ErrorCode
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.group import OF_MEMBERSHIP, Group, Member
from tautolog.testing.conformance.fixed.probe import NAME, BrokerProbe
from tautolog.testing.conformance.fixed.topic import OwnTopic
from tautolog.testing.stateful.brokers.features import NEEDS
from tautolog.testing.stateful.clients.base import SESSION_MS as SHORT_SESSION_MS


def await_rebalance(
    kafka: BrokerProbe, member: Member, cause: str, meanwhile: Callable[[], None] = lambda: None
) -> None:
    """Require that a heartbeat soon asks the member to join again. Another error is wrong at once."""
    request, wanted = f"a heartbeat after {cause}", ErrorCode.REBALANCE_IN_PROGRESS

    def heartbeat() -> int:
        meanwhile()
        if code := member.heartbeat():
            kafka.expect_error("unconverged", request, code, wanted)
        return code

    kafka.expect_error("unconverged", request, kafka.settled(heartbeat, wanted), wanted)


def rebalance(kafka: BrokerProbe, old: Member, new: Member, assignor: str = "range") -> None:
    """A whole rebalance, which the `new` member starts, and in which it gets partition 0."""
    await_rebalance(kafka, old, "another member's JoinGroup", new.keep_joining)
    before = old.generation
    kafka.check("two-owners", old.join().generation_id > before, "a rebalance does not raise the generation")
    kafka.expect("two-owners", "the generation of the second member", new.join().generation_id, old.generation)
    leaders = [member for member in (old, new) if member.joined.leader == member.id]
    kafka.expect("two-owners", "the number of leaders", len(leaders), 1)
    leader, follower = (old, new) if leaders == [old] else (new, old)
    for member in (old, new):
        kafka.expect("wrong-response", "the assignor that all members have", member.joined.protocol_name, assignor)
    found = {member.member_id: bytes(member.metadata) for member in leader.joined.members}
    is_complete = found == {member.id: member.subscription(assignor) for member in (old, new)}
    kafka.check("wrong-response", is_complete, "the leader does not get the subscription of each member")
    assignments = {old.id: old.assignment(), new.id: new.assignment(0)}
    follower.begin_sync()
    kafka.cluster.wait(200)
    for member, given in ((leader, assignments), (follower, {})):
        is_its_own = member.sync(given) == assignments[member.id]
        kafka.check("two-owners", is_its_own, "a member does not get the assignment that the leader has given it")


@fixed_test("groups")
def join_group(kafka: BrokerProbe) -> None:
    """A new member starts a rebalance with a common assignor, and each member gets what the leader assigns to it."""
    topic, group = OwnTopic(kafka), Group(kafka)
    topic.write(1)
    first = Member(group, topic, assignors=["roundrobin", "range"]).start_alone()
    second = Member(group, topic, assignors=["sticky", "range"])
    await_rebalance(kafka, first, "another member's JoinGroup", second.keep_joining)
    kafka.expect_error("lost-commit", "the commit of a member before it joins again", first.commit(1), ErrorCode.NONE)
    rebalance(kafka, first, second)
    group.expect_offset(topic, 1)
    refusal = ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    code = Member(group, topic, assignors=["other"]).join([refusal]).error_code
    kafka.expect_error("wrong-response", "a member without a common assignor", code, refusal)
    for member in (first, second):
        kafka.expect_error("unconverged", "a heartbeat in a stable group", member.heartbeat(), ErrorCode.NONE)


@fixed_test("groups")
def stale_member(kafka: BrokerProbe) -> None:
    """A group with members refuses the commits of an old generation, of an unknown member, and of no member."""
    topic, group = OwnTopic(kafka), Group(kafka)
    topic.write(2)
    first, second = Member(group, topic).start_alone(), Member(group, topic)
    outdated = copy(first)
    rebalance(kafka, first, second)
    kafka.expect_error("unconverged", "the commit of the owner", second.commit(2), ErrorCode.NONE)
    unknown = copy(second)
    unknown.id = "unknown"
    for name, member in (("a former owner", outdated), ("an unknown member", unknown)):
        commit = f"a commit of {topic.name}-0 by {name} in generation {member.generation}"
        kafka.check("zombie-commit", member.commit(1), f"{commit} was accepted after another member got that partition")
        kafka.check("two-owners", member.heartbeat(), f"a heartbeat of {name} gets no error")
    code = group.commit(topic, 1, errors=OF_MEMBERSHIP)
    kafka.check("zombie-commit", code, "a commit by no member was accepted after another member got that partition")
    group.expect_offset(topic, 2)


@fixed_test("groups")
def leave_group(kafka: BrokerProbe) -> None:
    """LeaveGroup starts a rebalance before the session ends. The offsets stay when the last member leaves."""
    topic, group = OwnTopic(kafka), Group(kafka)
    topic.write(1)
    first, second = Member(group, topic).start_alone(), Member(group, topic)
    rebalance(kafka, first, second)
    first.leave()
    await_rebalance(kafka, second, "another member's LeaveGroup")
    kafka.expect("unconverged", "the number of members after one has left", len(second.start_alone().joined.members), 1)
    kafka.expect_error("unconverged", "the commit of the owner", second.commit(1), ErrorCode.NONE)
    second.leave()
    group.expect_offset(topic, 1)


@fixed_test("groups", is_long=True)
def session_timeout(kafka: BrokerProbe) -> None:
    """A member without heartbeats is removed when its session ends, and not before."""
    topic, group = OwnTopic(kafka), Group(kafka)
    alive = Member(group, topic).start_alone()
    silent = Member(group, topic, session_ms=SHORT_SESSION_MS)
    rebalance(kafka, alive, silent)
    for _ in range(8):  # for longer than one session
        kafka.cluster.wait(SHORT_SESSION_MS // 6)
        last_ms = kafka.session.now_ms()
        kafka.expect_error("unconverged", "a heartbeat within the session", silent.heartbeat(), ErrorCode.NONE)
        alive.expect_membership()
    silent.let_expire()
    await_rebalance(kafka, alive, "the end of another member's session")
    is_due = kafka.session.now_ms() - last_ms >= 0.9 * SHORT_SESSION_MS
    kafka.check("unconverged", is_due, "a member is removed before its session ends")
    kafka.expect("unconverged", "the number of members after a timeout", len(alive.start_alone().joined.members), 1)
    kafka.expect_error("two-owners", "a heartbeat of a removed member", silent.heartbeat(), ErrorCode.UNKNOWN_MEMBER_ID)


@fixed_test("groups", "static members")
def static_member(kafka: BrokerProbe) -> None:
    """A static member that restarts gets its partitions without a rebalance, and fences its predecessor (KIP-345)."""
    topic, group = OwnTopic(kafka), Group(kafka)
    leader, old = Member(group, topic).start_alone(), Member(group, topic, instance_id="host")
    rebalance(kafka, leader, old)
    finding = f"Heartbeat of {NAME} got FENCED_INSTANCE_ID, but no other process has joined as host since"
    kafka.check("fenced-member", old.heartbeat() != ErrorCode.FENCED_INSTANCE_ID, finding)
    new = old.restarted()

    def has_joined() -> bool:
        new.keep_joining()
        kafka.expect_error(
            "fenced-member", "a heartbeat while a static member restarts", leader.heartbeat(), ErrorCode.NONE
        )
        return new.has_joined

    kafka.reach("the restart of the static member", has_joined)
    kafka.expect("fenced-member", "the generation after a restart", new.join().generation_id, old.generation)
    kafka.check("fenced-member", new.sync({}) == old.assignment(0), "a restarted member does not get its assignment")
    kafka.expect_error("fenced-member", "a heartbeat of the predecessor", old.heartbeat(), ErrorCode.FENCED_INSTANCE_ID)
    kafka.check("fenced-member", new.heartbeat() != ErrorCode.FENCED_INSTANCE_ID, finding)


@fixed_test("groups")
def group_api_versions(kafka: BrokerProbe) -> None:
    """Each advertised version of the APIs with which a member joins and commits works."""
    topic, group, offered = OwnTopic(kafka), Group(kafka), kafka.session.admin.offer.versions
    lowest = {key: max(version, offered[key][0]) for key, version in NEEDS["groups"].items()}
    topic.write(rounds := 1 + max(kafka.versions[key] - version for key, version in lowest.items()))
    member = Member(group, topic)
    for offset in range(rounds):
        kafka.expect_error(
            "unconverged", "a heartbeat in a stable group", member.start_alone().heartbeat(), ErrorCode.NONE
        )
        kafka.expect_error("unconverged", "the commit of the owner", member.commit(offset), ErrorCode.NONE)
        group.expect_offset(topic, offset)
        kafka.versions |= {key: max(version, kafka.versions[key] - 1) for key, version in lowest.items()}
    member.leave()


def _hand_over(kafka: BrokerProbe, protocol: str) -> None:
    """The model checks the owners, the offset at which the successor resumes, and the commit of the former owner."""
    topic, cluster, members = OwnTopic(kafka, partitions=2), kafka.cluster, kafka.session.consumers
    kafka.do(cluster.start_consumer, "member-1", "billing", [topic.name], protocol=protocol)
    for partition in (0, 1):
        topic.write(3, partition)
    kafka.reached("a poll with records", kafka.do(cluster.poll, "member-1", 2))
    kafka.do(cluster.commit, "member-1")
    started = cluster.start_consumer("member-2", "billing", [topic.name], protocol=protocol, timeout_ms=0)
    kafka.reach("the start of a second member", lambda: started.ok or "larger groups" in cluster.skipped)
    if not started.ok:
        kafka.skip(cluster.skipped["larger groups"])
    kafka.reach("a partition for each member", lambda: all(member.owned for member in members.values()))
    cluster.leave_group("member-1")
    kafka.reach("the handover of both partitions", lambda: len(members["member-2"].owned) >= 2)
    for claim in kafka.model.groups.outdated_claims("billing"):
        members["member-2"].commit_as(claim)
    kafka.reach("a successor that resumes", lambda: kafka.has_tested("lost-commit"))


@fixed_test("groups")
def classic_handover(kafka: BrokerProbe) -> None:
    """Two consumers share the partitions. When one leaves, the other resumes at its commit, also inside a batch."""
    _hand_over(kafka, "classic")


@fixed_test("groups", "consumer protocol")
def consumer_handover(kafka: BrokerProbe) -> None:
    """With the consumer protocol (KIP-848), a member gets a partition only after its owner has revoked it."""
    _hand_over(kafka, "consumer")


@fixed_test("share groups")
def share_group(kafka: BrokerProbe) -> None:
    """A share group gets each record, and none again after its acknowledgement (KIP-932)."""
    cluster, feature = kafka.cluster, "share groups"
    kafka.reached("the start of the workload", cluster.start_workload(every_ms=100, features=[feature]).ok)
    kafka.reach("twenty deliveries", lambda: cluster.features[feature] >= 20 or feature in cluster.skipped)
    if feature in cluster.skipped:
        kafka.skip(cluster.skipped[feature])
