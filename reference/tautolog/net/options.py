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
from tautolog.core.metadata import cordons
from tautolog.core.runtime.node import CONTROLLERS, Address
from tautolog.core.services import CLIENTS
from tautolog.net import addresses
from tautolog.net.addresses import WILDCARDS
from tautolog.net.disk import directory
from tautolog.net.disk.directory import Refused
from tautolog.net.run import ClientListener, Options

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
BOOTSTRAP: Final = "controller.quorum.bootstrap.servers"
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
        raise Refused(
            "--listen is the address for clients, but a node with process.roles=controller does not serve clients"
        )
    (first, *more), node_listener, node_listen = read_listeners(settings, listen, advertise, clients=clients)
    own = {"node.id", "broker.id", "listeners", "advertised.listeners", "log.dirs", "log.dir"}
    voters = addresses.read_voters(settings.get("controller.quorum.voters", ""))
    servers = _read_bootstrap_servers(settings)
    if voters and servers:
        warn(f"{BOOTSTRAP} has no effect, because controller.quorum.voters is set")
        servers = ()
    if len(roles) == 1 and not voters and not servers:
        raise Refused(f"process.roles: a node with one role needs controller.quorum.voters or {BOOTSTRAP}")
    node_advertise = _advertised_to_nodes(settings, node_listener)
    between = _between_brokers(settings, [first, *more])
    if node_listen is None and (voters or servers):
        if "controller" in roles:
            name = "controller.quorum.voters" if voters else BOOTSTRAP
            raise Refused(f"{name} needs a listener for other nodes: add {node_listener}://HOST:PORT to listeners")
        # Kafka's files for brokers have no such listener. The registration tells the other nodes the port.
        node_listen = between.address[0], node_advertise[1] if node_advertise else 0
    data = data or Path(configured or "tautolog-data")
    node_id = _read_node_id(settings, data, warn, is_voter=bool(voters) and "controller" in roles)
    if servers and "controller" in roles and _own_addresses(node_listen, node_advertise).issuperset(servers):
        node_advertise, servers = node_advertise or servers[0], ()  # it is the only controller, and needs nobody
    if servers and node_id is None:
        raise Refused(f"node.id is missing: {BOOTSTRAP} names other nodes, and each node needs its own id")
    if node_advertise is None and node_listen and node_listen[0] in WILDCARDS and clients and between.advertise:
        node_advertise = between.advertise[0], 0
    _refuse_other_directory(settings, data)
    if problem := cordons.problem(settings.get(cordons.CONFIG, ""), str(data.absolute()), str(data)):
        raise Refused(problem)
    if voters:
        _check_roles(roles, node_id, voters, node_listen)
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
        node_advertise=node_advertise,
        voters=voters,
        bootstrap_servers=servers,
        clients=clients,
        settings={name: text for name, text in settings.items() if name not in own},
    )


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
            f"controller.listener.names={nodes}: name exactly one listener, "
            f"which must be {CONTROLLERS} if a listener has that name"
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
            raise Refused(
                f"node.id={node_id} and broker.id={broker_id} conflict, because they are two names for the same config: remove one of them"
            )
        return node_id
    if broker_id < -1:
        raise Refused(f"broker.id={broker_id}: the id must be at least 0")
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
    return address if address and address[0] not in WILDCARDS and address[1] else None


def _read_bootstrap_servers(settings: dict[str, str]) -> tuple[Address, ...]:
    entries = filter(None, map(trim, settings.get(BOOTSTRAP, "").split(",")))
    servers = tuple(addresses.read_address(BOOTSTRAP, entry) for entry in entries)
    for host, port in servers:
        if host in WILDCARDS or not port:
            raise Refused(f"{BOOTSTRAP} has {addresses.join(host, port)}: write an address that other nodes can reach")
    return servers


def _own_addresses(listen: Address | None, advertise: Address | None) -> set[Address]:
    """The addresses that certainly belong to this node's listener for other nodes."""
    own = {advertise} if advertise else set()
    if listen is not None:
        host, port = listen
        hosts = {host, *_LOOPBACK} if host in _LOOPBACK | WILDCARDS else {host}
        own |= {(one, port) for one in hosts | ({socket.gethostname()} if host in WILDCARDS else set())}
    return own


def _between_brokers(settings: dict[str, str], listeners: list[ClientListener]) -> ClientListener:
    """The listener at which Apache Kafka's brokers would call each other. So the other nodes can reach its host."""
    name = trim(settings.get("inter.broker.listener.name", settings.get("security.inter.broker.protocol", CLIENTS)))
    return next((listener for listener in listeners if listener.name == name.upper()), listeners[0])


def _check_roles(
    roles: set[str], node_id: int | None, voters: tuple[tuple[int, str, int], ...], listen: Address | None
) -> None:
    """Refuse a node whose id, roles and port contradict `controller.quorum.voters`."""
    if ("controller" in roles) != (node_id in {voter[0] for voter in voters}):
        if node_id is None:
            raise Refused("node.id is missing: set it to the id of this node in controller.quorum.voters")
        expected = "must be" if "controller" in roles else "must not be"
        raise Refused(f"node.id {node_id} {expected} among controller.quorum.voters, because of its process.roles")
    for voter, host, port in voters:
        if voter == node_id and listen and host == listen[0] and port != listen[1]:
            raise Refused(
                f"node.id {node_id} has port {port} in controller.quorum.voters, but listens on {listen[1]}: "
                "another node may have this id"
            )


def _refuse_other_directory(settings: dict[str, str], data: Path) -> None:
    """Refuse a `metadata.log.dir` that is not the data directory."""
    wanted = trim(settings.get("metadata.log.dir", ""))
    if wanted and Path(wanted).absolute() != data.absolute():
        raise Refused(
            f"metadata.log.dir={wanted} is refused: {RULES['metadata-directory'].reason}, {data}; remove this config"
        )
