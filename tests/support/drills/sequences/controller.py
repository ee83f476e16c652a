"""The drill of the repeated decisions: the log refuses the first write of a request, and a copy comes before the second is committed.

The acts of the drill of the controller come in any order. The metadata also has an ACL and a quota, which a snapshot must keep.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from support.drills.controller import SESSION_MS, ControllerDrill
from tautolog.core.metadata.acls import Operation, PatternType, Permission, ResourceType
from tautolog.core.runtime.node import ANONYMOUS, Peer
from tautolog.invariants.loading.metadata import MetadataLoads
from tautolog.invariants.loading.timers import TimersAreSet
from tautolog.protocol.messages import alter_client_quotas as quotas
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.cluster import CONTROLLER_ID


class RepeatedDecisions(ControllerDrill):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, frozenset())
        self._nodes.settings |= {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": ANONYMOUS,
            "min.insync.replicas": "2",
        }
        self._repeats = False

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops the controller."""
        self._recover()
        self._add_acl_and_quota()  # before a broker of an old release registers, because that prevents ACLs
        for node_id in self._ids:
            self._return(node_id)
        self._create()
        self._repeats = True
        acts = [self._stop, self._reassign, self._configure, self._elect, self._unregister, self._change_topic]
        acts += [self._crash, self._revive, self._propose]
        self._check_snapshot()
        while acts:
            acts.pop(self._stream.below(len(acts)))()
            self._look_after(self._stream.pick([0, 1, 12]))
        self._repeats = False
        self._mend()
        self._fail_over()  # while these answers wait for their commit
        self._look_after(100)
        self._mend()
        self._nodes.refuse_writes(CONTROLLER_ID)  # all brokers fall silent, and a timer meets the refusal
        self._look_after(2 * SESSION_MS)
        for node_id in self._ids:
            self._return(node_id)
        self._look_after(100)

    def _look_after(self, milliseconds: int) -> None:
        self._nodes.run(milliseconds)
        self._nodes.processes[CONTROLLER_ID].disk.heal()
        self._recover()
        TimersAreSet().finish(self._nodes.running)

    def _ask(self, body: Message, then: Callable[[Any], None] = lambda _: None, peer: Peer | None = None) -> None:
        if self._repeats:
            self._recover()
            self._nodes.refuse_writes(CONTROLLER_ID)
            super()._ask(body, peer=peer)
            self._nodes.processes[CONTROLLER_ID].disk.heal()
            super()._ask(body, peer=peer)
        super()._ask(body, then, peer)

    def _add_acl_and_quota(self) -> None:
        acl = AclCreation(ResourceType.TOPIC, "a", PatternType.LITERAL, "User:a", "*", Operation.READ, Permission.ALLOW)
        self._ask(CreateAclsRequest([acl]))
        user, rate = quotas.AlterClientQuotasRequestEntityData("user", "a"), quotas.OpData("producer_byte_rate", 1000.0)
        self._ask(quotas.AlterClientQuotasRequest([quotas.AlterClientQuotasRequestEntryData([user], [rate])]))

    def _check_snapshot(self) -> None:
        self._ask(requests.place_topic("moving", [[1, 2]]))
        self._ask(requests.reassign("moving", 0, [2, 3]))
        self._look_after(100)
        MetadataLoads().before_restart(self._nodes.running)
