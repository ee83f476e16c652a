"""Runs a broker as a real process: its address, data directory, file descriptors, signals and event loop.

`tautolog.net.server` does the rest. Wrong options raise `Refused` before anything is written. An error that stops a running broker
is returned. The address is bound before the data directory is locked.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import resource
import signal
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tautolog.core.broker import Broker
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.node import CONTROLLERS
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.security.audit import AUDIT
from tautolog.core.services import CLIENTS
from tautolog.net.clock import SystemChance, now
from tautolog.net.directory import MARKER, Identity, Refused, claim, joined, kept_data, stopped_cleanly
from tautolog.net.listener import Limits
from tautolog.net.meter import Meter
from tautolog.net.node import Fsync
from tautolog.net.server import Endpoint, Server
from tautolog.net.storage import FileStorage

_log = logging.getLogger("tautolog")
LATE_S = 5.0
WAITING = "waiting for the cluster: more than half of controller.quorum.voters must run, and this node must reach them"
"""The warning of a node of a cluster that is not ready after `LATE_S`."""
_LEVELS = {"info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}


class Options(NamedTuple):
    """The options of a broker. `settings` are valid broker configs with Kafka's names. `advertise` None means the bound address.

    `node_listen` is the address for other nodes. `voters` are the controllers of a new cluster: id, host and port of each. With
    `clients` False the node is only a controller: it has no address for clients, and ignores `host` and `port`.
    """

    data: Path
    host: str = "127.0.0.1"
    port: int = 9092
    advertise: tuple[str, int] | None = None
    fsync: Fsync = Fsync.INTERVAL
    fsync_interval_ms: int = 1000
    node_id: int | None = None
    settings: dict[str, str] = {}  # noqa: RUF012  # never changed
    cluster_id: str | None = None
    node_listen: tuple[str, int] | None = None
    voters: tuple[tuple[int, str, int], ...] = ()
    clients: bool = True
    metrics: tuple[str, int] | None = None
    slow_request_ms: int | None = None

    @property
    def others(self) -> set[int]:
        """The other controllers of a new cluster."""
        return {voter[0] for voter in self.voters} - {self.node_id}


def run(options: Options, ready: Callable[[str], None]) -> BaseException | None:
    """Run a broker until a signal stops it, and return None, or return the error that stopped it.

    `ready` is called once with the bootstrap address. Raises `Refused` when the broker cannot start.
    """
    gc.disable()  # objects that are created during the start are not garbage
    descriptors = _raise_descriptors()
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(listen(options.host, options.port)) if options.clients else None
        node_listener = None if options.node_listen is None else stack.enter_context(listen(*options.node_listen))
        first = listener or node_listener
        assert first is not None
        identity, _lock = _claim(options)
        storage = FileStorage(options.data, descriptors=descriptors // 2)
        bound = first.getsockname()[:2]
        endpoint = options.advertise or (_advertised(options.host), bound[1])
        settings = {
            "node.id": str(identity.node_id),
            "listeners": f"PLAINTEXT://{_join(options.host, bound[1])}",
            "advertised.listeners": f"PLAINTEXT://{_join(*endpoint)}",
            "log.dirs": str(options.data.absolute()),
        } | options.settings
        broker = _broker(options, identity, storage, endpoint, settings)
        limits = _limits(BrokerConfig(settings), descriptors - descriptors // 2 - 16)

        async def serve() -> BaseException | None:
            loop = asyncio.get_running_loop()
            late = loop.call_later(LATE_S, _say, "warning", WAITING) if options.others else None

            def accept(
                at: socket.socket, connection: Callable[[], asyncio.BaseProtocol]
            ) -> Awaitable[asyncio.AbstractServer]:
                return loop.create_server(connection, sock=at, backlog=1024)

            endpoints = []
            if listener is not None:
                endpoints.append(Endpoint(CLIENTS, partial(accept, listener), limits))
            if node_listener is not None:
                endpoints.append(Endpoint(CONTROLLERS, partial(accept, node_listener)))
            server = Server(
                broker,
                storage,
                endpoints,
                fsync=options.fsync,
                fsync_interval_ms=options.fsync_interval_ms,
                now=now,
                say=_say,
            )
            _observe(options, broker, server, stack)
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.add_signal_handler(number, server.stop)
            return await server.run(partial(started, late))

        def started(late: asyncio.TimerHandle | None) -> None:
            if late is not None:
                late.cancel()
            joined(options.data)
            gc.freeze()
            gc.set_threshold(20_000, 20, 50)  # messages have no reference cycles, so the collector can run rarely
            gc.enable()
            _say("info", f"listening on {_join(*bound)}, node {broker.node_id} of {broker.cluster_id}")
            ready(_join(*(endpoint if options.clients else bound)))

        with asyncio.Runner(loop_factory=_fast_loop()) as runner:
            error = runner.run(serve())
        if error is None:
            stopped_cleanly(options.data)
        return error


def _observe(options: Options, broker: Broker, server: Server, stack: contextlib.ExitStack) -> None:
    """Measure the requests and serve the metrics, if the options ask for it."""
    if options.metrics is None and options.slow_request_ms is None:
        return
    meter = server.driver.meter = Meter(server.driver.receive, options.slow_request_ms)
    if options.metrics is None:
        return
    from tautolog.net.monitor import Monitor  # noqa: PLC0415  # a broker without metrics starts faster
    from tautolog.web import WebServer  # noqa: PLC0415  # same

    try:
        web = stack.enter_context(WebServer(*options.metrics))
    except OSError as error:
        raise Refused(f"--metrics: cannot listen on {_join(*options.metrics)}: {error.strerror}") from None
    stack.enter_context(web.serving(Monitor(broker, server, meter)))
    _say("info", f"metrics at {web.url}/metrics")


def _limits(config: BrokerConfig, most: int) -> Limits:
    """Return the limits for clients. `most` is the number of connections for which there are file descriptors."""
    return Limits(
        config.get_int("socket.request.max.bytes"),
        config.get_int("connections.max.idle.ms"),
        min(config.get_int("max.connections"), most),
    )


def _claim(options: Options) -> tuple[Identity, int]:
    """Claim the data directory for this process. Return the identity of the node, and the lock."""
    if options.others and options.cluster_id is None and not (options.data / MARKER).exists():
        raise Refused("cluster.id is missing: all nodes of a cluster need the same one, for example cluster.id=orders")
    return claim(options.data, options.node_id, options.cluster_id)


def _broker(
    options: Options, identity: Identity, storage: FileStorage, endpoint: tuple[str, int], settings: dict[str, str]
) -> Broker:
    """Create the broker for this directory. In a new cluster, the options name the first controllers."""
    own = {node: (host, port) for node, host, port in options.voters}
    return Broker(
        storage,
        SystemChance(),
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        endpoint=endpoint,
        node_endpoint=own.get(identity.node_id, options.node_listen),
        settings=settings,
        directory_id=identity.directory_id,
        voters=[
            Voter(node, bytes(16), [VoterEndpoint(CONTROLLERS, host, port)]) for node, host, port in options.voters
        ],
        kept_data=kept_data(options.data),
    )


def listen(host: str, port: int) -> socket.socket:
    """Return a socket that is bound to the address. Port 0 chooses a free port. Raises `Refused` if the address cannot be used."""
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(
            host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        listener = socket.socket(family, kind, protocol)
    except OSError as error:
        raise Refused(f"cannot listen on {host}:{port}: {error.strerror or error}") from None
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
    except OSError as error:
        listener.close()
        raise Refused(f"cannot listen on {host}:{port}: {(error.strerror or str(error)).lower()}") from None
    listener.setblocking(False)  # noqa: FBT003  # the socket's own signature
    return listener


def _say(level: str, text: str) -> None:
    if level == AUDIT:
        _log.getChild(AUDIT).warning(text)
    else:
        _log.log(_LEVELS[level], text)


def _fast_loop() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """The event loop of uvloop if it is installed (the extra `fast`), or None for asyncio's."""
    try:
        import uvloop  # noqa: PLC0415  # optional
    except ImportError:
        return None
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def _raise_descriptors() -> int:
    """Increase the limit of file descriptors, and return it. Each connection and each segment needs one."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = 65_536 if hard == resource.RLIM_INFINITY else min(hard, 65_536)
    if soft < wanted:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
    return soft


def _advertised(host: str) -> str:
    """The host in the advertised address. For a wildcard address it is the machine's name."""
    wildcard = host in {"", "0.0.0.0", "::"}  # noqa: S104  # compared, not bound
    return socket.gethostname() if wildcard else host


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
