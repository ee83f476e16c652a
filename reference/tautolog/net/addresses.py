"""Reads and writes addresses, and the configs with listeners and voters. Wrong texts raise `Refused`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from tautolog.core.runtime.node import Address
from tautolog.net.refused import Refused

WILDCARDS: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104  # compared, not bound


def read_address(option: str, text: str) -> Address:
    """Read `HOST:PORT`. `option` is for the error message."""
    host, colon, port = text.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > 65_535 or (":" in host and not host.startswith("[")):
        raise Refused(f"{option} {text}: expected HOST:PORT, for example 127.0.0.1:9092")
    # Such a host would be advertised as it is: `${HOST}`, `"kafka"`, or the first port of Docker's `9092:9092`.
    if re.search(r"[^\w.:%*-]|^\d{2,5}$", host := host.strip().strip("[]")):
        raise Refused(f"{option} {text}: {host} is not a host name or an IP address")
    return host, int(port)


def join(host: str, port: int) -> str:
    """Write `HOST:PORT`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def read_listeners(settings: Mapping[str, str], config: str) -> dict[str, Address]:
    """Return the addresses in a config by the names of their listeners.

    >>> read_listeners({"listeners": "outside://:9092, SSL://[::1]:9093"}, "listeners")
    {'OUTSIDE': ('', 9092), 'SSL': ('::1', 9093)}
    """
    found = {}
    for entry in settings[config].split(",") if config in settings else ():
        name, _, address = entry.strip().partition("://")
        if not re.fullmatch(r"[\w-]+", name, re.ASCII) or name.upper() in found:
            raise Refused(
                f"{config}={settings[config]}: write NAME://HOST:PORT for each listener, with different names"
            )
        found[name.upper()] = read_address(config, address)
    return found


def write_listeners(listeners: Mapping[str, Address]) -> str:
    """The opposite of `read_listeners`."""
    return ",".join(f"{name}://{join(*address)}" for name, address in listeners.items())


def read_voters(text: str) -> tuple[tuple[int, str, int], ...]:
    """Read `controller.quorum.voters`.

    >>> read_voters("1@a:9093,2@b:9093")
    ((1, 'a', 9093), (2, 'b', 9093))
    """
    voters = []
    for entry in filter(None, text.split(",")):
        node_id, at, address = entry.strip().partition("@")
        if not at or not node_id.isdecimal():
            raise Refused(
                f"controller.quorum.voters={text}: each entry must be ID@HOST:PORT, for example 1@127.0.0.1:9093"
            )
        voters.append((int(node_id), *read_address("controller.quorum.voters", address)))
    twice = sorted({voter[0] for voter in voters if [other[0] for other in voters].count(voter[0]) > 1})
    if twice:
        raise Refused(f"controller.quorum.voters={text}: id {twice[0]} appears twice")
    return tuple(voters)


def write_voters(voters: Mapping[int, Address]) -> str:
    """The opposite of `read_voters`."""
    return ",".join(f"{node_id}@{join(*address)}" for node_id, address in voters.items())
