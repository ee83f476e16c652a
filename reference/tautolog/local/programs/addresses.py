"""Finds the addresses of servers in the arguments and the variables of a program, and replaces them with those of proxies."""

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
_HOST: Final = r"(?P<host>\[[\da-f:.]+\]|\d+(?:\.\d+){3}|[a-z][\w.-]*)"
_URL: Final = re.compile(
    rf"(?i)(?P<start>\b(?P<scheme>[a-z]\w*)(?:\+\w+)?://(?:[^\s/]*@)?){_HOST}(?::(?P<port>\d{{1,5}}))?(?![\w.:@-])"
)
_JOINED: Final = re.compile(rf"(?i)(?<![\w.-]){_HOST}:(?P<port>\d{{2,5}})(?![\w.@-])")
_HOST_SETTING: Final = re.compile(rf"(?i)(?<![\w.-])(?P<prefix>[\w.-]*)host(?:=|: ?| ){_HOST}")


def named(command: Sequence[str], environment: Mapping[str, str]) -> Iterator[tuple[str, Address]]:
    """Yield each address in these settings, after the scheme or the prefix that says what it is, if there is one.

    >>> list(named(["--url=jdbc:postgresql://db/shop"], {"CACHE_HOST": "localhost", "CACHE_PORT": "6380"}))
    [('postgresql', ('db', 5432)), ('cache', ('localhost', 6380))]
    """
    text = " ".join([*command, *map("=".join, environment.items())])
    for url in _URL.finditer(text):
        yield url["scheme"].lower(), _address_of(url)
    text = _URL.sub(" ", text)  # a user and a password can look like an address
    for found in _JOINED.finditer(text):
        yield "", (found["host"].strip("[]"), int(found["port"]))
    for found in _HOST_SETTING.finditer(text):
        setting = rf"(?i)(?<![\w.-]){re.escape(found['prefix'])}port(?:=|: ?| )(\d{{1,5}})\b"
        if port := re.search(setting, text[found.end() :]) or re.search(setting, text):
            yield found["prefix"].strip("_.-").lower(), (found["host"].strip("[]"), int(port[1]))


def _address_of(url: re.Match[str]) -> Address:
    """The port is 0 if it is not known."""
    return url["host"].strip("[]"), int(url["port"] or DEFAULT_PORTS.get(url["scheme"].lower(), 0))


def aliases(host: str) -> Sequence[str]:
    """Return the ways to write a host."""
    return LOOPBACK if host in LOOPBACK else [host]


def _redirect_apart(
    command: list[str], environment: dict[str, str], target: Address, proxy_port: int
) -> tuple[list[str], dict[str, str]]:
    """Replace a host and a port that are two settings, such as `host=… port=…`, `--db-host … --db-port …`, or PGHOST and PGPORT.

    Their names must begin alike, because another server may have the same port.
    """
    host, port = target
    hosts = aliases(host)
    start, between, end = r"(?i)(?<![\w.-])", r"(?:=|: ?|[ \0])", r"(?![\w.:-])"
    named_host = rf"{between})(?:{'|'.join(map(re.escape, hosts))}){end}"

    def replace(text: str) -> str:
        for _, prefix in re.findall(rf"{start}(([\w.-]*)host{named_host}", text):
            name = rf"{start}({re.escape(prefix)}"
            text, found = re.subn(rf"{name}port{between}){port}{end}", rf"\g<1>{proxy_port}", text)
            if found:
                text = re.sub(f"{name}host{named_host}", r"\g<1>127.0.0.1", text)
        return text

    variables = {name: replace(value) for name, value in environment.items()}
    for name, value in environment.items():
        prefix = name.removesuffix("HOST")
        if name != prefix and value in hosts and environment.get(f"{prefix}PORT") == str(port):
            variables |= {name: "127.0.0.1", f"{prefix}PORT": str(proxy_port)}
    has_nul = any("\0" in word for word in command)  # such a command is refused at its start
    return replace("\0".join(command)).split("\0") if command and not has_nul else command, variables


def redirect(
    command: list[str], environment: dict[str, str], routes: Mapping[str, Route]
) -> tuple[list[str], dict[str, str]]:
    """Return the command and the environment with the addresses of the proxies, also where they had those of the servers."""
    if not routes:
        return command, environment
    addresses: dict[str, str] = {}
    variables: dict[str, str] = {}
    for name, (host, port, proxy_port) in routes.items():
        command, environment = _redirect_apart(command, environment, (host, port), proxy_port)
        address, prefix = f"127.0.0.1:{proxy_port}", variable_of(name)
        addresses |= dict.fromkeys([f"{{{name}}}", *(join(alias, port) for alias in aliases(host))], address)
        variables |= {f"{prefix}_ADDRESS": address, f"{prefix}_HOST": "127.0.0.1", f"{prefix}_PORT": str(proxy_port)}
    pattern = "|".join(
        re.escape(text) if text[0] == "{" else rf"(?<![\w.-]){re.escape(text)}(?!\d)" for text in addresses
    )

    def with_port(url: re.Match[str]) -> str:
        server = join(*_address_of(url))
        return url["start"] + server if server in addresses else url[0]

    def replace(text: str) -> str:
        return re.sub(pattern, lambda found: addresses[found[0]], _URL.sub(with_port, text))

    return list(map(replace, command)), {name: replace(value) for name, value in environment.items()} | variables
