"""A request that waits for its connection keeps its content, although its member leaves in the meantime."""

from unittest.mock import Mock

import pytest

from tautolog.protocol.messages.join_group import JoinGroupResponse
from tautolog.protocol.messages.sync_group import SyncGroupResponse
from tautolog.sim.clients.consumer_membership import ConsumerMembership
from tautolog.sim.clients.group import Membership
from tautolog.sim.clients.link import Destination
from tautolog.sim.clients.streams_membership import StreamsMembership


def joining(kind):
    client = Mock(topics={}, **{"now.monotonic_ms": 0, "chance.uuid.return_value": bytes(16)})
    member = kind(client, Mock(before_join=list), group_id="group", instance_id="static")
    member.coordinator = Destination("broker-1", 9092)
    member.subscribe(["orders"])
    member.poll()
    return member, client


@pytest.mark.parametrize("kind", [ConsumerMembership, StreamsMembership])
def test_join_does_not_become_a_leave_of_a_group_that_may_not_exist(kind):
    member, client = joining(kind)
    _, _, build, _ = client.call.call_args.args
    member.leave()
    assert build(1).member_epoch == 0


def test_static_member_keeps_its_id_so_that_it_is_not_fenced():
    member, client = joining(Membership)
    client.call.call_args.args[-1](JoinGroupResponse(generation_id=3, member_id="member"))
    _, _, sync, synced = client.call.call_args.args
    synced(SyncGroupResponse())
    client.after.call_args.args[-1]()
    _, _, heartbeat, _ = client.call.call_args.args
    member.leave()
    assert [(one.member_id, one.generation_id) for one in (sync(5), heartbeat(4))] == [("member", 3)] * 2
