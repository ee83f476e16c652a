"""Reads the configs that say who a node is, to which cluster it belongs, and where its metadata is. Wrong ones raise `Usage`."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Final

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.core.configs.definitions import trim
from tautolog.core.configs.support import RULES
from tautolog.net import addresses, directory
from tautolog.net.addresses import Address

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_WILDCARDS: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104  # compared, not bound


def read_node_id(settings: dict[str, str], data: Path, *, is_voter: bool) -> int | None:
    """Return the id from `node.id` or from its older name `broker.id`, or None if the directory decides."""
    broker_id = int(trim(settings.get("broker.id", "-1")))
    if "node.id" in settings:
        node_id = int(trim(settings["node.id"]))
        if broker_id not in {-1, node_id}:
            raise Usage(f"node.id={node_id} and broker.id={broker_id} are two names of one id: remove one of them")
        return node_id
    if broker_id < -1:
        raise Usage(f"broker.id={broker_id}: an id is at least 0")
    if broker_id not in {-1, 1} and not is_voter and _stored_id(data) == 1:
        # Older releases ignored broker.id and called such a node 1. Its partitions are assigned to this id.
        printing.problem(f"broker.id={broker_id} has no effect: {data} belongs to node 1, and keeps this id")
        return 1
    return None if broker_id == -1 else broker_id


def _stored_id(data: Path) -> int | None:
    try:
        identity = directory.check(data)
    except directory.Refused:
        return None  # the start reports it
    return None if identity is None else identity.node_id


def advertised_to_nodes(settings: dict[str, str], listener: str) -> Address | None:
    """Return the entry of `advertised.listeners` for the listener of the nodes, if other nodes could call it."""
    address = addresses.read_listeners(settings, "advertised.listeners").get(listener)
    return address if address and address[0] not in _WILDCARDS and address[1] else None


def refuse_other_controllers(settings: dict[str, str], listen: Address | None, advertise: Address | None) -> None:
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
        try:
            is_own = addresses.read_address(name, entry) in own
        except directory.Refused as refusal:
            raise Usage(str(refusal)) from None
        if not is_own:
            raise Usage(f"{name} is refused, because {entry} is not this node: {RULES['bootstrap-servers'].reason}")


def refuse_other_directory(settings: dict[str, str], data: Path) -> None:
    """Refuse a `metadata.log.dir` that is not the data directory."""
    wanted = trim(settings.get("metadata.log.dir", ""))
    if wanted and Path(wanted).absolute() != data.absolute():
        raise Usage(f"metadata.log.dir={wanted} is refused: {RULES['metadata-directory'].reason}, {data}")
