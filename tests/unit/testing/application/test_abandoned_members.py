"""Which members count as abandoned, and for how long the wait for them excuses a service."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from support.application_histories import TIMEOUT, ById, Compared
from tautolog.client.traffic import Exchange
from tautolog.local.programs.members import Members, abandoned
from tautolog.local.programs.state import AbandonedMember, Consumer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupResponse
from tautolog.testing.application.check import NotRecovered
from tautolog.testing.application.history import Supervised

SESSION, START = 45, 60
PAUSE = "pause@before_commit"


class Group:
    """The traffic of one run, and what the broker says about its group."""

    def __init__(self, state, *listed):
        self.state, self.listed = state, listed
        self.members = Members()
        self.questions = 0

    def send(self, now, key, request):
        self.members.note(exchange := Exchange(key, 0, 0, request), now)
        return exchange

    def join(self, now, member_id, response=None):
        request = JoinGroupRequest("billing", SESSION * 1000, member_id=member_id)
        exchange = self.send(now, api_keys.JOIN_GROUP, request)
        if response is not None:
            exchange.answer = response
            self.members.note(exchange, now)
        return exchange

    def enter(self, now, member_id):
        self.join(now, member_id, JoinGroupResponse(member_id=member_id))

    def beat(self, now, member_id, epoch):
        request = ConsumerGroupHeartbeatRequest("billing", member_id, epoch)
        self.send(now, api_keys.CONSUMER_GROUP_HEARTBEAT, request)

    def silent_since(self, now):
        async def tell(*_):
            self.questions += 1
            members = [SimpleNamespace(member_id=name) for name in self.listed]
            group = SimpleNamespace(error_code=0, group_id="billing", group_state=self.state, members=members)
            return [SimpleNamespace(groups=[group])]

        return [member.heard_at for member in asyncio.run(abandoned([self.members], tell, now))]


def rebalancing():
    """The member `old` has sent nothing since second 1, and the broker holds the join of `new`."""
    group = Group("PreparingRebalance", "old", "new")
    group.enter(1, "old")
    return group, group.join(2, "new")


def test_silent_member_is_awaited_until_the_broker_removes_it():
    group, _ = rebalancing()
    assert group.silent_since(40) == [1]
    group.listed = ["new"]
    assert group.silent_since(46) == []
    questions = group.questions
    assert (group.silent_since(47), group.questions) == ([], questions)


def test_member_that_sends_heartbeats_and_never_joins_is_not_abandoned():
    group, _ = rebalancing()
    group.send(4, api_keys.HEARTBEAT, HeartbeatRequest("billing", 1, "old"))
    assert (group.silent_since(40), group.questions) == ([], 0)


def test_member_whose_join_the_broker_holds_is_abandoned_only_without_its_connection():
    group, held = rebalancing()
    group.listed = ["new", "newest"]
    group.join(3, "newest")
    assert group.silent_since(40) == []
    group.members.drop_requests([held])
    assert group.silent_since(40) == [2]


def test_nobody_waits_after_the_response_or_in_a_stable_group():
    group, held = rebalancing()
    group.state = "Stable"
    assert group.silent_since(3) == []
    group.state, held.answer = "CompletingRebalance", JoinGroupResponse(member_id="new")
    group.members.note(held, 4)
    assert group.silent_since(5) == []


def test_reserved_id_is_awaited_for_its_session_although_the_broker_does_not_list_it():
    group = Group("PreparingRebalance", "new")
    group.join(1, "", JoinGroupResponse(error_code=ErrorCode.MEMBER_ID_REQUIRED, member_id="reserved"))
    group.join(2, "new")
    assert (group.silent_since(SESSION), group.silent_since(SESSION + 2)) == ([1], [])


def test_new_protocol_waits_for_a_member_that_is_silent_since_another_has_joined():
    group = Group("Reconciling", "old", "new")
    group.beat(1, "old", 0)
    assert group.silent_since(2) == []
    group.beat(3, "new", 0)
    group.beat(8, "new", 2)
    assert group.silent_since(9) == [1]
    group.beat(10, "old", 1)
    assert group.silent_since(11) == []


@pytest.fixture(params=["ids", "comparison"])
def script(request):
    """Return a history in which six records wait after a pause and a refused commit."""
    settings = {"require": ["recovery"], "start_timeout_s": START}
    script = ById(**settings) if request.param == "ids" else Compared(PAUSE, **settings)
    return supervise(script.fault(PAUSE).send(6))


def supervise(script, *heard_at):
    consumer = Consumer("billing #1", has_fetched=True, errors=1, refusals=1, is_silent=True)
    return script.add(Supervised, consumers=[consumer], abandoned=[AbandonedMember("billing", at) for at in heard_at])


def is_given_up(script):
    check, now = script.check, script.now
    return bool(check.hangs.given_up(now) or check.hangs.to_kill(now) or check.progress.is_stuck(now))


def seconds_until_given_up(script, limit, each=lambda _: None):
    for second in range(1, limit + 1):
        each(second)
        if is_given_up(script.wait(1)):
            return second
    return None


def test_service_that_works_again_after_the_rebalance_holds(script):
    assert seconds_until_given_up(supervise(script, script.now), SESSION) is None
    assert seconds_until_given_up(supervise(script), TIMEOUT - 2) is None
    assert script.process().wait(3).failure() is None


def test_service_that_stays_silent_after_the_rebalance_hangs(script):
    assert seconds_until_given_up(supervise(script, script.now), SESSION) is None
    assert seconds_until_given_up(supervise(script), 200) == pytest.approx(TIMEOUT, abs=1)
    assert isinstance(script.event("hung", "is silent").restart().process().wait(3).failure(), NotRecovered)


def test_service_that_abandons_one_member_after_the_other_hangs(script):
    def abandon(second):
        if second % SESSION == 1:
            supervise(script, script.now)

    assert seconds_until_given_up(script, 1000, abandon) == pytest.approx(2 * SESSION + TIMEOUT, abs=2)
    assert isinstance(script.event("hung", "is silent").restart().process().wait(3).failure(), NotRecovered)
