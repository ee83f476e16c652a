"""Turns the configs of a node into its `Options`: who it is, where it listens, to which cluster it belongs, and where its data is.

Configs that are wrong, or that contradict each other, raise `Refused`.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import trim
from tautolog.core.configs.support import RULES
from tautolog.core.node import CONTROLLERS, Address
from tautolog.net import addresses, directory
from tautolog.net.directory import Refused
from tautolog.net.run import ClientListener, Options

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_WILDCARDS: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104  # compared, not bound
_log = logging.getLogger("tautolog")


def combine(
    settings: dict[str, str],
    data: Path | None,
    listen: str | None,
    advertise: str | None,
    warn: Callable[[str], None] = _log.warning,
) -> Options:
    """Return the options of the broker. An option of the command line overrides the config with the same meaning."""
    settings = dict(settings)
    cluster_id = settings.pop("cluster.id", None)
    complaint = BrokerConfig.check(settings)
    if complaint is not None:
        raise Refused(complaint)
    configured = settings.get("log.dirs") or settings.get("log.dir")
    if data is None and configured is not None and "," in configured:
        raise Refused(f"log.dirs={configured}: only one directory is supported")
    roles = set(settings.get("process.roles", "broker,controller").replace(" ", "").split(","))
    clients = "broker" in roles
    if listen and not clients:
        raise Refused("--listen is the address for clients, and a node with process.roles=controller serves none")
    (first, *more), node_listener, node_listen = read_listeners(settings, listen, advertise, clients=clients)
    own = {"node.id", "broker.id", "listeners", "advertised.listeners", "log.dirs", "log.dir"}
    voters = read_voters(settings.get("controller.quorum.voters", ""))
    if voters and node_listen is None:
        raise Refused(
            "controller.quorum.voters needs a listener for other nodes: add CONTROLLER://HOST:PORT to listeners"
        )
    data = data or Path(configured or "tautolog-data")
    node_id = _read_node_id(settings, data, warn, is_voter=bool(voters) and "controller" in roles)
    node_advertise = _advertised_to_nodes(settings, node_listener)
    if not any(voter[0] != node_id for voter in voters):
        _refuse_other_controllers(settings, node_listen, node_advertise)
    _refuse_other_directory(settings, data)
    if roles != {"broker", "controller"} and not voters:
        raise Refused("process.roles: a node with one role needs controller.quorum.voters")
    if voters and ("controller" in roles) != (node_id in {voter[0] for voter in voters}):
        if node_id is None:
            raise Refused("node.id is missing: set it to the id of this node in controller.quorum.voters")
        expected = "must be" if "controller" in roles else "must not be"
        raise Refused(f"node.id {node_id} {expected} among controller.quorum.voters, because of its process.roles")
    for voter, *address in voters:
        if voter == node_id and node_listen and address[0] == node_listen[0] and address[1] != node_listen[1]:
            raise Refused(
                f"node.id {node_id} has port {address[1]} in controller.quorum.voters, but listens on {node_listen[1]}: "
                "another node may have this id"
            )
    return Options(
        data=data,
        host=first.address[0],
        port=first.address[1],
        advertise=first.advertise,
        listener=first.name,
        more_listeners=tuple(more),
        node_listener=node_listener,
        node_id=node_id,
        cluster_id=cluster_id,
        node_listen=node_listen,
        node_advertise=node_advertise if voters else None,
        voters=voters,
        clients=clients,
        settings={name: text for name, text in settings.items() if name not in own},
    )


def read_voters(text: str) -> tuple[tuple[int, str, int], ...]:
    """Read `controller.quorum.voters`.

    >>> read_voters("1@a:9093,2@b:9093")
    ((1, 'a', 9093), (2, 'b', 9093))
    """
    voters = []
    for entry in filter(None, text.split(",")):
        node_id, at, address = entry.strip().partition("@")
        if not at or not node_id.isdecimal():
            raise Refused(f"controller.quorum.voters={text}: an entry is ID@HOST:PORT, for example 1@127.0.0.1:9093")
        voters.append((int(node_id), *addresses.read_address("controller.quorum.voters", address)))
    twice = sorted({voter[0] for voter in voters if [other[0] for other in voters].count(voter[0]) > 1})
    if twice:
        raise Refused(f"controller.quorum.voters={text}: id {twice[0]} is there twice")
    return tuple(voters)


def read_listeners(
    settings: dict[str, str], listen: str | None, advertise: str | None, *, clients: bool = True
) -> tuple[list[ClientListener], str, Address | None]:
    """Return the listeners for clients, and the name and the address of the listener for other nodes.

    `--listen` and `--advertise` apply to the first listener for clients.
    """
    bound = addresses.read_listeners(settings, "listeners")
    advertised = addresses.read_listeners(settings, "advertised.listeners")
    nodes = settings.get("controller.listener.names", CONTROLLERS).strip().upper()
    node_listen = bound.pop(nodes, None)
    if "," in nodes or CONTROLLERS in bound:
        raise Refused(
            f"controller.listener.names={nodes}: name one listener; if there is one named {CONTROLLERS}, name that"
        )
    if clients and node_listen and not bound and not listen:
        raise Refused(f"listeners={settings['listeners']}: add a listener for clients, such as PLAINTEXT://HOST:PORT")
    bound = bound or {"PLAINTEXT": ("127.0.0.1", 9092)}
    for name in advertised.keys() - {*bound, nodes}:
        raise Refused(f"advertised.listeners has {name}, but listeners does not: use the same names in both")
    first = next(iter(bound))
    if listen:
        bound[first] = addresses.read_address("--listen", listen)
    if advertise:
        advertised[first] = addresses.read_address("--advertise", advertise)
    return [ClientListener(name, address, advertised.get(name)) for name, address in bound.items()], nodes, node_listen


def _read_node_id(settings: dict[str, str], data: Path, warn: Callable[[str], None], *, is_voter: bool) -> int | None:
    """Return the id from `node.id` or from its older name `broker.id`, or None if the directory decides."""
    broker_id = int(trim(settings.get("broker.id", "-1")))
    if "node.id" in settings:
        node_id = int(trim(settings["node.id"]))
        if broker_id not in {-1, node_id}:
            raise Refused(f"node.id={node_id} and broker.id={broker_id} are two names of one id: remove one of them")
        return node_id
    if broker_id < -1:
        raise Refused(f"broker.id={broker_id}: an id is at least 0")
    if broker_id not in {-1, 1} and not is_voter and _stored_id(data) == 1:
        # Older releases ignored broker.id and called such a node 1. Its partitions are assigned to this id.
        warn(f"broker.id={broker_id} has no effect: {data} belongs to node 1, and keeps this id")
        return 1
    return None if broker_id == -1 else broker_id


def _stored_id(data: Path) -> int | None:
    try:
        identity = directory.check(data)
    except Refused:
        return None  # the start reports it
    return None if identity is None else identity.node_id


def _advertised_to_nodes(settings: dict[str, str], listener: str) -> Address | None:
    """Return the entry of `advertised.listeners` for the listener of the nodes, if other nodes could call it."""
    address = addresses.read_listeners(settings, "advertised.listeners").get(listener)
    return address if address and address[0] not in _WILDCARDS and address[1] else None


def _refuse_other_controllers(settings: dict[str, str], listen: Address | None, advertise: Address | None) -> None:
    """Refuse a node without other voters if `controller.quorum.bootstrap.servers` names another node.

    It would start a cluster of its own. Kafka's file for a single node names only the node itself, and is accepted.
    """
    name = "controller.quorum.bootstrap.servers"
    own = {advertise} if advertise else set()
    if listen is not None:
        host, port = listen
        hosts = {host, *_LOOPBACK} if host in _LOOPBACK | _WILDCARDS else {host}
        own |= {(one, port) for one in hosts | ({socket.gethostname()} if host in _WILDCARDS else set())}
    for entry in filter(None, map(trim, settings.get(name, "").split(","))):
        if addresses.read_address(name, entry) not in own:
            raise Refused(f"{name} is refused, because {entry} is not this node: {RULES['bootstrap-servers'].reason}")


def _refuse_other_directory(settings: dict[str, str], data: Path) -> None:
    """Refuse a `metadata.log.dir` that is not the data directory."""
    wanted = trim(settings.get("metadata.log.dir", ""))
    if wanted and Path(wanted).absolute() != data.absolute():
        raise Refused(f"metadata.log.dir={wanted} is refused: {RULES['metadata-directory'].reason}, {data}")
