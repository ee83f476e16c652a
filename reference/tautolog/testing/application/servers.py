"""Says how a server that a program uses becomes a dependency, so that faults are injected there too. It connects to no server."""

from __future__ import annotations

import re
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from tautolog.local.programs.addresses import DEFAULT_PORTS, aliases, named, redirect
from tautolog.local.programs.faults import DEPENDENCY, LOOPBACK, Route, variable_of
from tautolog.local.programs.state import TRACE
from tautolog.local.proxy import listen_on_localhost
from tautolog.net.addresses import join
from tautolog.testing.application.check import UNTESTED_SERVERS
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.setup.diagnosis import other_kafkas

IN_PYTHON, IN_TOML, AS_OPTION = 'dependencies={{"{}": "{}"}}', 'dependency.{} = "{}"', "--dependency {}={}"
FIXED_PORTS: Final = range(10_000, 32_768)
"""Below the ephemeral ports, which any outgoing connection may take."""
SHORT_CONNECTIONS: Final = (
    "finding the servers to which the program connects only briefly, because the test only samples its sockets: "
    f"--init, or --env {TRACE}=1"
)
"""The entry in `Program.not_tried` for a program that was not traced."""
_URL_START: Final = re.compile(r"(jdbc:)?[\w+]+://")
_DATA_SCHEMES: Final = DEFAULT_PORTS.keys() - {"http", "ws"}


class UsedServer(NamedTuple):
    """A server without a proxy. `name` and `route` declare it as a dependency, and `edit` is what the program needs for that."""

    address: str
    name: str
    route: str
    edit: str = ""
    is_seen: bool = True
    """Whether the test has seen a connection. Otherwise it only knows the address from the program's settings."""

    @property
    def described(self) -> str:
        """The address, and how the test knows it."""
        return f"{self.address}, which the program" + (" uses" if self.is_seen else "'s settings name")

    def advice(self, form: str) -> str:
        """Say what to add. `form` has a place for the name, and one for the route."""
        edit = f", and {self.edit}" if self.edit else ""
        return f"add {form.format(self.name, self.route)}{edit}"

    @property
    def not_tried(self) -> str:
        """The entry in `Program.not_tried`."""
        return f"faults at {self.described}: {self.advice(IN_PYTHON)}"


def review(undeclared: Sequence[UsedServer], coverage: Coverage, *, wants_errors: bool) -> None:
    """List the servers as not tried. If the test `wants_errors` of dependencies, a connection to one is a doubt."""
    coverage.not_tried += [server.not_tried for server in undeclared]
    used = [server for server in undeclared if server.is_seen]
    if used and wants_errors and UNTESTED_SERVERS not in coverage.allow:  # otherwise they would be listed twice
        coverage.doubt(
            f"the program uses {' and '.join(server.address for server in used)} without faults, so it may swallow "
            f"the errors there. To inject some, {'; '.join(server.advice(AS_OPTION) for server in used)}.",
            UNTESTED_SERVERS,
        )


def split(address: str) -> tuple[str, int]:
    """Return the host and the port. The port of a Unix socket is 0."""
    found = re.fullmatch(r"\[?([^/]+?)\]?:(\d+)", address)
    return (found[1], int(found[2])) if found else (address, 0)


def undeclared(addresses: Iterable[str], dependencies: Mapping[str, Route], registry: str | None) -> list[str]:
    """Leave out the dependencies, and the test's schema registry."""
    known = [route[:2] for route in dependencies.values()]
    with suppress(ValueError):
        url = urlsplit(registry or "")
        known.append((url.hostname or "", url.port or 80))
    return [address for address in addresses if not any(is_same(server, address) for server in known)]


def bypassed(addresses: Collection[str], dependencies: Mapping[str, Route]) -> dict[str, str]:
    """Return the dependencies that are among the addresses which a program has used without a proxy.

    >>> bypassed(["127.0.0.1:27017", "127.0.0.1:80"], {"db": Route("localhost", 27017), "mail": Route("localhost", 25)})
    {'db': '127.0.0.1:27017'}
    """
    return {
        name: address for name, route in dependencies.items() for address in addresses if is_same(route[:2], address)
    }


def in_settings(
    commands: Mapping[str, Sequence[str]],
    given: Mapping[str, str],
    inherited: Mapping[str, str],
    own_ports: Collection[int | None],
) -> list[str]:
    """Return the servers that the arguments and the variables of a program name, apart from those at the usual ports of Kafka.

    An `inherited` variable counts only if it is the URL of a database or a queue, because a shell names many unrelated web servers.

    >>> shell = {"CACHE": "redis://localhost", "PIP_INDEX_URL": "http://mirror:8080"}
    >>> in_settings({"shop": ["--size=window:60", "localhost:9092", "localhost:63"]}, {"HOOK": "127.0.0.1:61"}, shell, [63])
    ['127.0.0.1:61', 'localhost:6379']
    """
    words = [word for command in commands.values() for word in command]
    of_shell = {name: text for name, text in inherited.items() if name not in given and _URL_START.match(text)}
    settings = [*named(words, given), *(setting for setting in named([], of_shell) if setting[0] in _DATA_SCHEMES)]
    found = [
        join(host, port)
        for label, (host, port) in settings
        if 0 < port < 1 << 16 and port not in own_ports
        if label or "." in host or host in LOOPBACK or port in DEFAULT_PORTS.values()
    ]
    return [address for address in dict.fromkeys(found) if address not in other_kafkas(found)]


def is_same(server: tuple[str, int], address: str) -> bool:
    """Whether a setting names this address. A host name is resolved only if the ports are equal."""
    host, port = split(address)
    if not port or server[1] != port or not server[0]:
        return False
    with suppress(OSError, UnicodeError):
        return host in aliases(server[0]) or any(host == entry[4][0] for entry in socket.getaddrinfo(*server))
    return False


def as_dependencies(
    addresses: Iterable[str],
    commands: Mapping[str, Sequence[str]],
    environment: Mapping[str, str],
    declared: Mapping[str, Route],
) -> list[UsedServer]:
    """Propose a dependency for each server. Its proxy needs a fixed port unless the test can replace the address in the settings."""
    words = [word for command in commands.values() for word in command]
    variables = {name: text for name, text in environment.items() if not name.lower().endswith("_proxy")}
    settings, routes, found = list(named(words, variables)), dict(declared), []
    for address in addresses:
        naming = [(label, server) for label, server in settings if is_same(server, address)]
        host, port = split(address)
        if naming and naming[0][1][0] not in aliases(host):
            host = naming[0][1][0]
        if port and any(route.port == port and route.host in aliases(host) for route in routes.values()):
            continue  # a further address of the same host
        name = _name(port, [label for label, _ in naming], variables, routes)
        routes[name], server = Route(host, port), join(host, port)
        new_words, new_variables = redirect(words, variables, {name: routes[name]})
        if not port:
            found.append(UsedServer(address, name, "HOST:PORT", "let the program reach that server over TCP"))
        elif new_words != words or not variables.items() <= new_variables.items():
            found.append(UsedServer(server, name, server))
        else:
            fixed = fixed_port_for(port, [route.proxy_port for route in routes.values()])
            routes[name] = Route(host, port, fixed)
            edit = f"change that address to 127.0.0.1:{fixed} in the program's config"
            if host in LOOPBACK:
                edit += f" (if it is hard-coded, run the server on port {fixed} instead, and write {port}:{join(host, fixed)})"
            found.append(UsedServer(server, name, f"{fixed}:{server}", edit))
    return found


def _name(port: int, labels: Sequence[str], variables: Mapping[str, str], taken: Collection[str]) -> str:
    """A dependency sets NAME_PORT and the like. That should redirect a variable with this port, but must overwrite no other."""
    prefixes = [
        name[:-5].lower()
        for name, text in variables.items()
        if re.fullmatch(r"[A-Z0-9_]+_PORT", name) and text == str(port)
    ]
    usual = [scheme for scheme, default in DEFAULT_PORTS.items() if default == port][:1]
    unused = (
        label
        for label in (*labels, *usual)
        if not any(f"{variable_of(label)}_{part}" in variables for part in ("ADDRESS", "HOST", "PORT"))
    )
    plain = f"server{port or ''}"
    return next(
        name
        for name in (*prefixes, *unused, plain, *(f"{plain}-{number + 2}" for number in range(len(taken))))
        if re.fullmatch(DEPENDENCY, name)
        and not name.startswith("http")
        and variable_of(name) not in map(variable_of, taken)
    )


def fixed_port_for(port: int, taken: Collection[int] = ()) -> int:
    """Return a free port that resembles a server's, such as 15432 for 5432."""
    return next(other for other in FIXED_PORTS[port % 10_000 :] if other not in {port, *taken} and is_free(other))


def is_free(port: int) -> bool:
    """Whether a proxy could listen on this port."""
    with suppress(OSError):
        for listener in listen_on_localhost(port):
            listener.close()
        return True
    return False
