"""Removes a broker from a cluster for good. It must be empty and stopped, because a running broker registers again.

A node that has become only a controller keeps its registration as a broker. If it runs, it loses only that, and stays a
voter.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final, NamedTuple

from tautolog.client.admin import visibility, voters
from tautolog.client.errors import Failed
from tautolog.client.link import Link
from tautolog.client.protocol import Api
from tautolog.client.reading import own_problems, partitions
from tautolog.common.text import count
from tautolog.core.metadata.acls import ResourceType
from tautolog.core.quorum.standing import SILENT_MS, QuorumStanding
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.unregister_broker import UnregisterBrokerRequest

UNREGISTER_BROKER: Final = Api(api_keys.UNREGISTER_BROKER, 0, 0)
FENCED_SECONDS: Final = 10
"""By default, the session of a broker ends after nine seconds."""
SETTLE_SECONDS: Final = 5
"""The time in which a broker without replicas finishes its start or its stop."""


class Removal(NamedTuple):
    """Whether the node has lost its registration as a broker, and whether it has lost its vote."""

    broker: bool
    voter: bool


def remove(link: Link, node_id: int, *, dry_run: bool) -> Removal:
    """Unregister a broker, and take its vote unless it runs as a controller. All checks come before any change."""
    view = partitions.look(link)
    if held := sum(node_id in partition.replicas for partition in view.partitions):
        raise Failed(f"broker {node_id} has {count(held, 'replica')}; first run: tautolog cluster drain {node_id}")
    if hidden := visibility.hidden(link, ResourceType.TOPIC):
        raise Failed(
            f"{hidden}, so broker {node_id} may have replicas: connect as a user with Describe permission on all topics"
        )
    found = voters.read(link)
    if view.brokers.get(node_id) is not None:
        raise Failed(f"broker {node_id} is still running: {_steps(found, node_id)}")
    # This host may only fail to reach it. The controller knows better.
    fetches = _fetches(link, found, node_id)
    is_controller = fetches and node_id in found.voters and _is_only_controller(link, view, node_id)
    if is_controller and node_id not in view.brokers:
        raise Failed(
            f"node {node_id} is not a broker, and is still running as a controller; "
            f"to retire it, {_steps(found, node_id)}"
        )
    if (fetches and not is_controller) or _stays_listed(link, node_id):
        raise Failed(f"node {node_id} is still running, according to the controller: {_steps(found, node_id)}")
    is_voter = node_id in found.voters and not is_controller
    if is_voter:
        voters.check_removal(found, node_id)
    registered = node_id in view.brokers
    if not dry_run:
        answer = link.ask_controller(UNREGISTER_BROKER, UnregisterBrokerRequest(node_id))
        if answer.error_code != ErrorCode.BROKER_ID_NOT_REGISTERED:
            link.cluster.check(f"the removal of broker {node_id}", answer)
            registered = True  # before Kafka 4.0, no request lists a broker that is down
    if not registered and not is_voter:
        raise Failed(
            f"{link.cluster} has no broker and no voter {node_id}; see tautolog cluster, and tautolog cluster voters"
        )
    if is_voter and not dry_run:
        try:
            voters.remove(link, node_id)
        except Failed as error:
            raise Failed(f"node {node_id} is no longer a broker, but is still a voter: {error}") from None
    return Removal(registered, is_voter)


def _is_only_controller(link: Link, view: partitions.View, node_id: int) -> bool:
    """Whether a voter that fetches the metadata has ceased to be a broker.

    No request returns the roles of such a node. A broker that is starting or stopping looks the same for a moment, so
    a registered node must still look like this after a pause.
    """
    if node_id not in view.brokers:
        return True
    if _responds_as_broker(link, view, node_id):
        return False
    time.sleep(SETTLE_SECONDS)
    return not _responds_as_broker(link, partitions.look(link), node_id) and _fetches(link, voters.read(link), node_id)


def _responds_as_broker(link: Link, view: partitions.View, node_id: int) -> bool:
    """A fenced broker can respond too, for example one with a full disk."""
    if node_id in view.running:
        return True
    return node_id in view.fenced and own_problems.ask(link, view)[node_id] is not None


def _fetches(link: Link, first: QuorumStanding, node_id: int) -> bool:
    """Whether a node fetches the metadata, also as a fenced broker or only as a controller. This may need `SILENT_MS`."""
    found, deadline = first, time.monotonic() + SILENT_MS / 1000
    while True:
        members = [table[node_id] for table in (found.voters, found.observers) if node_id in table]
        last_ms = max((member.fetched_ms for member in members), default=-1)
        if last_ms > first.now_ms or found.leader == node_id:
            return True
        # A new controller has no times yet, so the node gets a second for its first fetch.
        silent_ms, enough_ms = (
            (found.now_ms - last_ms, SILENT_MS) if last_ms >= 0 else (found.now_ms - first.now_ms, 1000)
        )
        if silent_ms > enough_ms or time.monotonic() > deadline:
            return False
        time.sleep(voters.PAUSE_SECONDS)
        found = voters.read(link)


def _stays_listed(link: Link, node_id: int) -> bool:
    """The metadata lists a dead broker until it is fenced, and the broker that answers may learn of that late."""
    deadline = time.monotonic() + FENCED_SECONDS
    while node_id in [broker.node_id for broker in link.metadata([]).brokers]:
        if time.monotonic() > deadline:
            return True
        time.sleep(voters.PAUSE_SECONDS)
    return False


def next_steps(link: Link, node_id: int) -> str:
    """Say how to retire a broker that is empty."""
    found = None
    with suppress(Failed):  # without KRaft or the permission, the usual steps are the best advice
        found = voters.read(link)
    if node_id not in [broker.node_id for broker in link.metadata([]).brokers]:
        return link.cluster.advise(f"run: tautolog cluster remove {node_id}")
    return link.cluster.advise(_steps(found, node_id))


def _steps(found: QuorumStanding | None, node_id: int) -> str:
    steps = f"stop it, and run: tautolog cluster remove {node_id}"
    if found is not None and found.spare < 1 and node_id in found.voters and found.voters[node_id].follows:
        first = f"the quorum needs its vote, so first run: tautolog cluster voters remove {node_id}"
        return f"{first}; then {steps}"
    return steps
