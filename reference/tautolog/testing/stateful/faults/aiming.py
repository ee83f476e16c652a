"""Finds the moment and the brokers of a fault, as in "kill the coordinator just after the next EndTxn".

The simulator has `sim.triggers` and `sim.roles` for that, which look into the brokers. On real brokers, the moment is the response
to a client of the test, and the admin client asks who has a role.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.runtime.node import Request
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.events import EVENTS, HANDLED_EVENTS, RARE
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.brokers.simulator import SimulatorTransport
from tautolog.testing.stateful.clients.admin import ClusterAdmin
from tautolog.testing.stateful.clients.base import Surroundings

ROLES: Final = {
    "leader": "@leader",
    "follower": "@follower",
    "followers": "@followers",
    "coordinator": "@coordinator",
    "controller": "@controller",
    "receiver": "@node",
    "all": "@brokers",
}
"""With their names in `sim.roles`."""
_TO_LEADERS: Final = (keys.PRODUCE, keys.FETCH, keys.LIST_OFFSETS)
_TO_COORDINATORS: Final = (
    *(keys.INIT_PRODUCER_ID, keys.ADD_PARTITIONS_TO_TXN, keys.ADD_OFFSETS_TO_TXN, keys.END_TXN, keys.TXN_OFFSET_COMMIT),
    *(keys.OFFSET_COMMIT, keys.OFFSET_FETCH, keys.JOIN_GROUP, keys.SYNC_GROUP, keys.HEARTBEAT, keys.LEAVE_GROUP),
    keys.CONSUMER_GROUP_HEARTBEAT,
)
OF_CLIENTS: Final = {api_name(key): key for key in (*_TO_LEADERS, *_TO_COORDINATORS)}
"""The requests that can be held, and that are moments on each Kafka."""
REQUESTS: Final = {api_name(key): key for key in keys.VERSIONS}
SIMULATED_MOMENTS: Final = (EVENTS - {RARE}) | REQUESTS.keys()

FindBrokers: TypeAlias = Callable[[], Sequence[int]]


class Aim(NamedTuple):
    """A role or a node id, and the request or the event that the fault follows after `delay_us`."""

    role: str | int
    after: str | None
    delay_us: int


class Aiming:
    """Arms the aimed faults of one run."""

    def __init__(self, around: Surroundings, admin: ClusterAdmin) -> None:
        self._transport, self._model, self._admin = around.transport, around.model, admin
        self._chance = around.choices.stream("@aiming")

    def arm(self, aim: Aim, on_due: Callable[[FindBrokers], None]) -> Callable[[], None]:
        """Call `on_due` at the moment of the fault. Return the function that disarms it."""
        key = REQUESTS.get(aim.after or "")
        is_receiver = key in {"leader": _TO_LEADERS, "coordinator": _TO_COORDINATORS}.get(str(aim.role), ())
        role = "receiver" if is_receiver else aim.role
        if isinstance(self._transport, SimulatorTransport):
            target = f"broker-{role}" if isinstance(role, int) else ROLES[role]
            event = aim.after or "" if key is None else HANDLED_EVENTS[key]
            return self._transport.trigger(target, event, aim.delay_us, lambda brokers: on_due(lambda: brokers))
        if key is None:
            on_due(partial(self._ask_for, role, None))
            return lambda: None

        def responded(_: str, request: Request | None) -> None:
            release()
            on_due(partial(self._ask_for, role, request))

        release = self._transport.hold(key, "response", None, responded)
        return release

    def _ask_for(self, role: str | int, request: Request | None) -> Sequence[int]:
        admin = self._admin
        found: Sequence[int | None]
        if isinstance(role, int) or role == "all":
            found = [broker for broker in admin.brokers if role in {broker, "all"}]
        elif role == "controller":
            found = [admin.controller()]
        elif role == "coordinator" or (role == "receiver" and request is not None and request.key in _TO_COORDINATORS):
            found = [self._coordinator(request)]
        else:
            leader, *followers = self._replicas(request)
            found = {"follower": followers[:1], "followers": followers}.get(role, [leader])
        return [broker for broker in admin.brokers if broker in found]

    def _coordinator(self, request: Request | None) -> int | None:
        """That of the request, or else that of any group or transaction."""
        body: Any = request and request.body
        group = getattr(next(iter(getattr(body, "groups", ())), body), "group_id", "")
        owner = getattr(body, "transactional_id", "") or getattr(body, "v3_and_below_transactional_id", "")
        if not group and not owner:
            known = [(name, "") for name in self._model.groups.names()]
            known += [("", transaction.transactional_id) for transaction in self._model.transactions.begun]
            group, owner = self._chance.pick(list(dict.fromkeys(known)) or [("", "")])
        if group and (request is None or request.key != keys.ADD_OFFSETS_TO_TXN):
            return self._admin.coordinator("group", group.removeprefix(self._transport.prefix))
        return self._admin.coordinator("transaction", owner.removeprefix(self._transport.prefix)) if owner else None

    def _replicas(self, request: Request | None) -> list[int]:
        """The leader and the followers of the partition of a Produce request, or else of any partition."""
        topics = list((self._admin.topics(self._admin.any_broker, self._model.records.topic_names()) or {}).values())
        partitions = [partition for topic in topics for partition in topic.partitions]
        for data in getattr(request and request.body, "topic_data", ())[:1]:
            for topic in topics:
                if data.name == topic.name or (not data.name and data.topic_id == topic.topic_id):
                    index = data.partition_data[0].index
                    partitions = [partition for partition in topic.partitions if partition.partition_index == index]
        if not partitions:
            return [-1]
        chosen = self._chance.pick(partitions)
        return list(dict.fromkeys([chosen.leader_id, *chosen.isr_nodes, *chosen.replica_nodes]))
