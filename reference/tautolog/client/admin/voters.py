"""Adds and removes voters of the metadata quorum (KIP-853), and refuses a change after which the quorum could not commit.

Each function reads the quorum first, and does only the steps that are missing. So it can be called again after an interruption.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias

from tautolog.client.admin import configs
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import ANSWER_MS, Link, Unanswered, Unsupported
from tautolog.client.protocol import Api
from tautolog.client.reading import quorum
from tautolog.core.quorum import standing
from tautolog.core.quorum.standing import FollowingState, MemberStanding, QuorumStanding
from tautolog.net.addresses import join
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest, Listener
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest

ADD_VOTER: Final = Api(api_keys.ADD_RAFT_VOTER, 0, 1)
REMOVE_VOTER: Final = Api(api_keys.REMOVE_RAFT_VOTER, 0, 0)
WAIT_SECONDS: Final = 60.0
"""The time for a node to catch up, and for the quorum to elect a leader or to commit a change."""
PAUSE_SECONDS: Final = 0.2

Say: TypeAlias = Callable[[str], None]
"""Is told what a function waits for."""


def read(link: Link) -> QuorumStanding:
    """Read the quorum. Raises `Failed`."""
    return quorum.read(link, [broker.node_id for broker in link.metadata([]).brokers])


def add(link: Link, node_id: int, address: tuple[str, int] | None, say: Say) -> str:
    """Give the vote to the disk that this node has now. Return "added", "replaced" if an old disk had it, or "unchanged".

    Without an `address` of its listener for controllers, the quorum or the configs must have one.
    """
    found = _settled(link)
    old = found.voters.get(node_id)
    if old is not None and old.state is FollowingState.SILENT:
        raise Failed(f"node {node_id} is a voter, but is not fetching the metadata log: start it")
    if old is not None and old.state is not FollowingState.NEW_DISK:
        if address is not None and address not in [listener[1:] for listener in old.listeners]:
            raise Failed(f"node {node_id} is a voter with another address: remove it first")
        return "unchanged"
    if old is None and node_id not in found.observers:
        raise Failed(f"node {node_id} is not fetching the metadata log of {link.cluster}: start it first")
    listeners = _listeners(link, found, node_id, address)
    if old is not None:
        if node_id in found.observers:
            _caught_up(link, node_id, say)
        _remove(link, found, old)
    try:
        request = AddRaftVoterRequest(
            link.metadata([]).cluster_id, ANSWER_MS, node_id, _caught_up(link, node_id, say).directory_id, listeners
        )
        _change(link, ADD_VOTER, request, f"voter {node_id}", ErrorCode.DUPLICATE_VOTER)
        _until(link, lambda now: node_id in now.voters, f"node {node_id} has not become a voter")
    except (Failed, KeyboardInterrupt):
        if old is not None:
            again = f"tautolog cluster voters add {node_id} --address {join(listeners[0].host, listeners[0].port)}"
            link.cluster.warn(
                f"node {node_id} was removed from the voters, but not yet added with its new disk; to finish, run: {again}"
            )
        raise
    return "added" if old is None else "replaced"


def remove(link: Link, node_id: int) -> None:
    """Take the vote from a node. It may be down, and it may be the active controller."""
    found = _settled(link)
    if node_id not in found.voters:
        raise Failed(f"node {node_id} is not a voter of {link.cluster}; the voters are {_ids(found)}")
    while node_id in found.voters:  # a new disk may get the vote of the old one meanwhile
        found = _remove(link, found, found.voters[node_id])


def check_removal(found: QuorumStanding, node_id: int) -> None:
    """Fail unless a majority of the other voters counts. A new set of voters is valid at once, and it must commit the change."""
    others = [voter for voter in found.voters.values() if voter.node_id != node_id]
    if not others:
        raise Failed(f"node {node_id} is the last voter: add another one first")
    if sum(voter.follows for voter in others) < standing.majority(len(others)):
        missing = next(voter.node_id for voter in others if not voter.follows)
        raise Failed(
            f"without node {node_id} the quorum would have no majority, because the vote of node {missing} does not count; "
            "see tautolog cluster health"
        )


def _settled(link: Link) -> QuorumStanding:
    """Read the quorum when each voter has fetched again, or has been silent for long. One that has just died would still seem to count."""
    began_ms = read(link).now_ms
    deadline = time.monotonic() + standing.SILENT_MS / 1000 + 1

    def settled(now: QuorumStanding) -> bool:
        return time.monotonic() > deadline or all(
            voter.fetched_ms > began_ms or (not voter.follows and now.now_ms > began_ms + 1000)  # after an election
            for voter in now.voters.values()
        )

    return _until(link, settled, f"{link.cluster} has no active controller")


def _remove(link: Link, found: QuorumStanding, voter: MemberStanding) -> QuorumStanding:
    """Take the vote from this disk, and return the quorum without it."""
    check_removal(found, voter.node_id)
    request = RemoveRaftVoterRequest(link.metadata([]).cluster_id, voter.node_id, voter.directory_id)
    _change(link, REMOVE_VOTER, request, f"the removal of voter {voter.node_id}", ErrorCode.VOTER_NOT_FOUND)

    def removed(now: QuorumStanding) -> bool:
        if voter.node_id in now.voters:
            return now.voters[voter.node_id].directory_id != voter.directory_id
        return now.leader != voter.node_id

    return _until(link, removed, f"node {voter.node_id} is still a voter")


def _caught_up(link: Link, node_id: int, say: Say) -> MemberStanding:
    """Return the disk with which the node runs. It may have become a voter by itself."""

    def follows(now: QuorumStanding) -> bool:
        if (disk := now.observers.get(node_id) or now.voters.get(node_id)) is not None and disk.follows:
            return True
        say(f"waiting until node {node_id} has replicated the metadata log")
        return False

    found = _until(link, follows, f"node {node_id} is not catching up with the metadata log")
    return found.observers.get(node_id) or found.voters[node_id]


def _until(link: Link, condition: Callable[[QuorumStanding], bool], failure: str) -> QuorumStanding:
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        with suppress(Unanswered):  # during an election
            found = read(link)
            if condition(found):
                return found
        time.sleep(PAUSE_SECONDS)
    raise Failed(f"{failure} after {WAIT_SECONDS:g} s; see tautolog cluster health")


def _change(link: Link, api: Api, request: Message, subject: str, done_before: ErrorCode) -> None:
    """Send a change. The controller may get it twice, and then answers `done_before`."""
    deadline = time.monotonic() + WAIT_SECONDS
    static = f"the voters of {link.cluster} are fixed by controller.quorum.voters; a change needs kraft.version 1"
    while True:
        try:
            answer = link.ask_controller(api, request)
        except Unsupported:
            raise Failed(static) from None
        if answer.error_code == ErrorCode.UNSUPPORTED_VERSION:
            raise Failed(static)
        if answer.error_code == done_before:
            return
        # Another change is not committed yet, the node has fallen behind again, or there is an election.
        again = answer.error_code in {ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_LEADER_OR_FOLLOWER}
        if not again or time.monotonic() > deadline:
            link.cluster.check(subject, answer)
            return
        time.sleep(PAUSE_SECONDS)


def _listeners(link: Link, found: QuorumStanding, node_id: int, address: tuple[str, int] | None) -> list[Listener]:
    """Where the other voters reach this node. Fails if it is only a broker, because that would never answer them."""
    own: dict[str, str] = {}
    if node_id in [broker.node_id for broker in link.metadata([]).brokers]:
        names = ["process.roles", "advertised.listeners", "listeners"]
        own = {name: one.value or "" for name, one in configs.of_broker(link, node_id, names).items()}
        if "controller" not in own.get("process.roles", "controller"):
            raise Failed(f"node {node_id} is only a broker: restart it with process.roles=broker,controller")
    if address is None and node_id in found.voters and found.voters[node_id].listeners:
        return [Listener(*listener) for listener in found.voters[node_id].listeners]
    name = next((listener[0] for voter in found.voters.values() for listener in voter.listeners), "CONTROLLER")
    address = (
        address
        or _entry(own.get("advertised.listeners", ""), f"{name}://")
        or _first_address(link, node_id)
        or _entry(own.get("listeners", ""), f"{name}://")
    )
    if address is None:
        raise InvalidInput(
            f"give --address HOST:PORT, where the other voters reach the listener {name} of node {node_id}"
        )
    return [Listener(name, *address)]


def _first_address(link: Link, node_id: int) -> tuple[str, int] | None:
    """The address of a node that was a voter when the cluster was founded."""
    name = "controller.quorum.voters"
    found = configs.of_broker(link, link.to_controller(), [name]).get(name)
    return None if found is None else _entry(found.value or "", f"{node_id}@")


def _entry(text: str, prefix: str) -> tuple[str, int] | None:
    """Return the address after this prefix in a list, if another host can connect to it.

    >>> _entry("A://a:1, B://b:2", "B://"), _entry("B://0.0.0.0:2", "B://"), _entry("B://:2", "B://"), _entry("11@a:1", "1@")
    (('b', 2), None, None, None)
    """
    for entry in map(str.strip, text.split(",")):
        if entry.upper().startswith(prefix.upper()):
            host, _, port = entry[len(prefix) :].rpartition(":")
            usable = port.isdecimal() and int(port) and host.strip("[]0.:")
            return (host.strip("[]"), int(port)) if usable else None
    return None


def _ids(found: QuorumStanding) -> str:
    return ", ".join(map(str, found.voters))
