"""Finds servers' addresses in the arguments and variables of a program, and replaces them with those of proxies."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from tautolog.core.runtime.node import Address
from tautolog.local.programs.faults import LOOPBACK, Route, variable_of
from tautolog.net.addresses import join

DEFAULT_PORTS: Final = {
    "amqp": 5672,
    "bolt": 7687,
    "cassandra": 9042,
    "http": 80,
    "mysql": 3306,
    "mariadb": 3306,
    "memcached": 11211,
    "mongodb": 27017,
    "mqtt": 1883,
    "nats": 4222,
    "postgres": 5432,
    "postgresql": 5432,
    "redis": 6379,
    "sqlserver": 1433,
    "valkey": 6379,
    "ws": 80,
}
"""The schemes that imply TLS are left out, because their certificates would not match the address of a proxy."""

# Each fragment is a whole expression.
_WORD_START: Final = r"(?<![\w.-])"
_VALUE_END: Final = r"(?![\w.:-])"
_ASSIGNMENT: Final = r"(?:=|: ?|[ \0])"
"""What stands between the name of a setting and its value. NUL separates the words of a command."""
_HOST: Final = r"(?P<host>\[[\da-f:.]+\]|\d+(?:\.\d+){3}|[a-z][\w.-]*)"
_BEFORE_HOST: Final = r"(?P<start>\b(?P<scheme>[a-z]\w*)(?:\+\w+)?://(?:[^\s/]*@)?)"

_URL: Final = re.compile(rf"(?i){_BEFORE_HOST}{_HOST}(?::(?P<port>\d{{1,5}}))?(?![\w.:@-])")
"""`postgresql+psycopg://user:password@db:5432`"""
_HOST_AND_PORT: Final = re.compile(rf"(?i){_WORD_START}{_HOST}:(?P<port>\d{{2,5}})(?![\w.@-])")
"""`db:5432`"""


def _setting(prefix: str, name: str, value: str) -> re.Pattern[str]:
    """Match a setting such as `--db-host db`. The arguments are expressions, and `start` has all before the value."""
    return re.compile(rf"(?i){_WORD_START}(?P<start>(?P<prefix>{prefix}){name}{_ASSIGNMENT}){value}")


_ANY_PREFIX: Final = r"[\w.-]*"
_HOST_SETTING: Final = _setting(_ANY_PREFIX, "host", _HOST)


def named(command: Sequence[str], environment: Mapping[str, str]) -> Iterator[tuple[str, Address]]:
    """Yield each address in these settings, after the scheme or the prefix that says what it is, if there is one.

    >>> list(named(["--url=jdbc:postgresql://db/shop"], {"CACHE_HOST": "localhost", "CACHE_PORT": "6380"}))
    [('postgresql', ('db', 5432)), ('cache', ('localhost', 6380))]
    """
    text = " ".join([*command, *map("=".join, environment.items())])
    for url in _URL.finditer(text):
        yield url["scheme"].lower(), _address_of(url)
    text = _URL.sub(" ", text)  # a user and a password can look like an address
    for address in _HOST_AND_PORT.finditer(text):
        yield "", (address["host"].strip("[]"), int(address["port"]))
    for host in _HOST_SETTING.finditer(text):
        port_setting = _setting(re.escape(host["prefix"]), "port", r"(?P<port>\d{1,5})\b")
        following_port = port_setting.search(text[host.end() :])
        if port := following_port or port_setting.search(text):
            yield host["prefix"].strip("_.-").lower(), (host["host"].strip("[]"), int(port["port"]))


def _address_of(url: re.Match[str]) -> Address:
    """The port is 0 if it is not known."""
    return url["host"].strip("[]"), int(url["port"] or DEFAULT_PORTS.get(url["scheme"].lower(), 0))


def aliases(host: str) -> Sequence[str]:
    """Return the ways to write a host."""
    return LOOPBACK if host in LOOPBACK else [host]


def _redirect_apart(
    command: list[str], environment: dict[str, str], target: Address, proxy_port: int
) -> tuple[list[str], dict[str, str]]:
    """Replace a host and a port that are two settings, such as `--db-host … --db-port …`, or PGHOST and PGPORT.

    Their names must begin alike, because another server may have the same port.
    """
    host, port = target
    hosts = aliases(host)
    host_value = f"(?:{'|'.join(map(re.escape, hosts))}){_VALUE_END}"

    def replace(text: str) -> str:
        for host_setting in _setting(_ANY_PREFIX, "host", host_value).finditer(text):
            prefix = re.escape(host_setting["prefix"])
            text, ports_replaced = _setting(prefix, "port", f"{port}{_VALUE_END}").subn(rf"\g<start>{proxy_port}", text)
            if ports_replaced:
                text = _setting(prefix, "host", host_value).sub(r"\g<start>127.0.0.1", text)
        return text

    variables = {name: replace(value) for name, value in environment.items()}
    for name, value in environment.items():
        prefix = name.removesuffix("HOST")
        if name.endswith("HOST") and value in hosts and environment.get(f"{prefix}PORT") == str(port):
            variables |= {name: "127.0.0.1", f"{prefix}PORT": str(proxy_port)}
    has_nul = any("\0" in word for word in command)  # such a command is refused at its start
    if command and not has_nul:
        command = replace("\0".join(command)).split("\0")
    return command, variables


def redirect(
    command: list[str], environment: dict[str, str], routes: Mapping[str, Route]
) -> tuple[list[str], dict[str, str]]:
    """Return the command and the environment with the proxies' addresses, also in place of those of the servers."""
    if not routes:
        return command, environment
    addresses: dict[str, str] = {}
    variables: dict[str, str] = {}
    for name, (host, port, proxy_port) in routes.items():
        command, environment = _redirect_apart(command, environment, (host, port), proxy_port)
        address = f"127.0.0.1:{proxy_port}"
        prefix = variable_of(name)
        addresses |= dict.fromkeys([f"{{{name}}}", *(join(alias, port) for alias in aliases(host))], address)
        variables |= {f"{prefix}_ADDRESS": address, f"{prefix}_HOST": "127.0.0.1", f"{prefix}_PORT": str(proxy_port)}
    pattern = "|".join(map(_whole_address, addresses))

    def with_port(url: re.Match[str]) -> str:
        server = join(*_address_of(url))
        return url["start"] + server if server in addresses else url[0]

    def replace(text: str) -> str:
        return re.sub(pattern, lambda match: addresses[match[0]], _URL.sub(with_port, text))

    return list(map(replace, command)), {name: replace(value) for name, value in environment.items()} | variables


def _whole_address(text: str) -> str:
    """Return an expression for a placeholder such as `{db}`, or for an address that is no part of a longer one."""
    if text.startswith("{"):
        return re.escape(text)
    return rf"{_WORD_START}{re.escape(text)}(?!\d)"
