"""`tautolog serve`: run one broker until it gets a signal."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from tautolog.cli import errors, printing
from tautolog.cli.errors import BUG, DONE, Usage
from tautolog.cli.observing import Observing, observing_options
from tautolog.client.config_files import read_settings

if TYPE_CHECKING:
    from tautolog.net.run import ClientListener, Options

DISK_FAILED = 74
"""The exit code after a disk error at the start or at a sync: EX_IOERR of sysexits.h."""

POLICIES = ("never", "interval", "always")
"""The values of `--fsync`."""
Address = tuple[str, int]


@click.command()
@click.option("--data", type=click.Path(path_type=Path), help="Data directory.  [default: ./tautolog-data]")
@click.option(
    "--listen", metavar="HOST:PORT", help="Address to listen on. Port 0 takes a free port.  [default: 127.0.0.1:9092]"
)
@click.option(
    "--advertise",
    metavar="HOST:PORT",
    help="Address that clients connect to; with --brokers, one for each broker: HOST:PORT,...  "
    "[default: the address of --listen]",
)
@click.option(
    "--fsync",
    type=click.Choice(POLICIES),
    help="When data is synced to the disk. With 'always', before a record is acknowledged.  [default: interval]",
)
@click.option(
    "--fsync-interval-ms",
    type=click.IntRange(1),
    help="Time between syncs with --fsync interval.  [default: 1000]",
)
@click.option(
    "--set", "pairs", metavar="NAME=VALUE", multiple=True, help="Set a broker config, by its name in Kafka. Repeatable."
)
@click.option(
    "--config", type=click.Path(path_type=Path), help="Read broker configs from a file: TOML, or lines NAME=VALUE."
)
@click.option(
    "--brokers", type=click.IntRange(1, 99), help="Run a cluster with this number of brokers, each in its own process."
)
@click.option("--racks", metavar="RACK,...", help="With --brokers: the racks of the brokers, in turn.")
@observing_options
def serve(
    *,
    data: Path | None,
    listen: str | None,
    advertise: str | None,
    fsync: str | None,
    fsync_interval_ms: int | None,
    pairs: tuple[str, ...],
    config: Path | None,
    brokers: int | None,
    racks: str | None,
    observing: Observing,
) -> int:
    """Run a broker for any Kafka client.

    When the broker is ready, it prints one line with its address on standard output. The log goes to standard error. Ctrl-C
    or SIGTERM stops the broker. Exit codes: 0 stopped, 64 wrong usage, 70 a bug in tautolog, 74 the disk failed.
    """
    from tautolog.core.configs.broker import BrokerConfig
    from tautolog.core.ports import StorageError, SyncFailed
    from tautolog.net.directory import Refused
    from tautolog.net.node import Fsync
    from tautolog.net.run import run
    from tautolog.net.server import DiskTooSlow

    settings = read_settings(config) | read_pairs(pairs)
    policy, interval_ms = syncing(settings, fsync, fsync_interval_ms)
    observing.take(settings, brokers or 1)
    if brokers is not None:
        from tautolog.local.brokers import Plan, serve_all

        complaint = BrokerConfig.check(settings)
        if complaint is not None:
            raise Usage(complaint)
        for name in ("broker.id", "controller.quorum.bootstrap.servers", "metadata.log.dir"):
            if settings.get(name, "") not in {"", "-1"}:
                raise Usage(f"--set {name}: --brokers chooses it for each broker; leave it out")
        first = read_listeners(settings, listen, None)[0][0]
        observing.check_console(settings, first.name)
        host, port = first.address
        place = Path(data or "tautolog-data").absolute()
        given = tuple(filter(None, (racks or "").split(",")))
        addresses = tuple(parse_address("--advertise", one) for one in advertise.split(",")) if advertise else ()
        if addresses and len(addresses) != brokers:
            raise Usage(f"--advertise {advertise}: --brokers {brokers} needs {brokers} addresses, separated by commas")
        plan = Plan(place, host, port, brokers, given, addresses, settings, policy, interval_ms, observing.log_level)
        plan = plan._replace(own=observing.configs(brokers))
        observing.start_log()
        try:
            return serve_all(
                plan,
                partial(errors.run, click.get_current_context().find_root().command),
                partial(ready, observing, place),
            )
        except Refused as refusal:
            raise Usage(str(refusal)) from None
    if racks is not None:
        raise Usage("--racks needs --brokers")
    options = combine(settings, data, listen, advertise)._replace(fsync=Fsync(policy), fsync_interval_ms=interval_ms)
    options = options._replace(metrics=observing.metrics_address, slow_request_ms=observing.slow_request_ms)
    if observing.console and not options.clients:
        raise Usage("--console is a client, and a node with process.roles=controller serves none")
    observing.check_console(dict(options.settings), options.listener)
    observing.start_log(options.node_id if options.voters else None)
    try:
        ended = run(options, partial(ready, observing, options.data))
    except Refused as refusal:
        raise Usage(str(refusal)) from None
    if isinstance(ended, DiskTooSlow):
        import os

        os._exit(DONE)  # Python would wait for the sync thread, which cannot be stopped
    if isinstance(ended, (StorageError, SyncFailed)):
        return DISK_FAILED
    return DONE if ended is None else BUG


def ready(observing: Observing, place: Path, address: str) -> None:
    """Start the console, and print the address for clients."""
    observing.start_console(address)
    printing.line(f"tautolog: ready on {address} (data in {place})")


def syncing(settings: dict[str, str], policy: str | None, interval_ms: int | None) -> tuple[str, int]:
    """Take the configs `fsync` and `fsync.interval.ms` out of the settings. The options of the command line override them.

    >>> syncing({"fsync": "always"}, None, 500)
    ('always', 500)
    """
    configured = settings.pop("fsync", "interval")
    if configured not in POLICIES:
        raise Usage(f"fsync={configured}: choose {', '.join(POLICIES)}")
    milliseconds = settings.pop("fsync.interval.ms", "1000")
    if not milliseconds.isdecimal() or int(milliseconds) == 0:
        raise Usage(f"fsync.interval.ms={milliseconds}: write a number of milliseconds from 1 on")
    return policy or configured, interval_ms or int(milliseconds)


def combine(settings: dict[str, str], data: Path | None, listen: str | None, advertise: str | None) -> Options:
    """Return the options of the broker. An option of the command line overrides the config with the same meaning."""
    from tautolog.cli.membership import (
        advertised_to_nodes,
        read_node_id,
        refuse_other_controllers,
        refuse_other_directory,
    )
    from tautolog.core.configs.broker import BrokerConfig
    from tautolog.net.run import Options

    settings = dict(settings)
    cluster_id = settings.pop("cluster.id", None)
    complaint = BrokerConfig.check(settings)
    if complaint is not None:
        raise Usage(complaint)
    configured = settings.get("log.dirs") or settings.get("log.dir")
    if data is None and configured is not None and "," in configured:
        raise Usage(f"log.dirs={configured}: only one directory is supported")
    roles = set(settings.get("process.roles", "broker,controller").replace(" ", "").split(","))
    clients = "broker" in roles
    if listen and not clients:
        raise Usage("--listen is the address for clients, and a node with process.roles=controller serves none")
    (first, *more), node_listener, node_listen = read_listeners(settings, listen, advertise, clients=clients)
    own = {"node.id", "broker.id", "listeners", "advertised.listeners", "log.dirs", "log.dir"}
    voters = read_voters(settings.get("controller.quorum.voters", ""))
    if voters and node_listen is None:
        raise Usage(
            "controller.quorum.voters needs a listener for other nodes: add CONTROLLER://HOST:PORT to listeners"
        )
    data = data or Path(configured or "tautolog-data")
    node_id = read_node_id(settings, data, is_voter=bool(voters) and "controller" in roles)
    node_advertise = advertised_to_nodes(settings, node_listener)
    if not any(voter[0] != node_id for voter in voters):
        refuse_other_controllers(settings, node_listen, node_advertise)
    refuse_other_directory(settings, data)
    if roles != {"broker", "controller"} and not voters:
        raise Usage("process.roles: a node with one role needs controller.quorum.voters")
    if voters and ("controller" in roles) != (node_id in {voter[0] for voter in voters}):
        if node_id is None:
            raise Usage("node.id is missing: set it to the id of this node in controller.quorum.voters")
        expected = "must be" if "controller" in roles else "must not be"
        raise Usage(f"node.id {node_id} {expected} among controller.quorum.voters, because of its process.roles")
    for voter, *address in voters:
        if voter == node_id and node_listen and address[0] == node_listen[0] and address[1] != node_listen[1]:
            raise Usage(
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


def parse_address(option: str, text: str) -> Address:
    """Read `HOST:PORT`.

    >>> parse_address("--listen", "127.0.0.1:0")
    ('127.0.0.1', 0)
    >>> parse_address("--listen", "[::1]:9092")
    ('::1', 9092)
    """
    from tautolog.net.addresses import read_address
    from tautolog.net.directory import Refused

    try:
        return read_address(option, text)
    except Refused as refusal:
        raise Usage(str(refusal)) from None


def read_voters(text: str) -> tuple[tuple[int, str, int], ...]:
    """Read `controller.quorum.voters`.

    >>> read_voters("1@a:9093,2@b:9093")
    ((1, 'a', 9093), (2, 'b', 9093))
    """
    voters = []
    for entry in filter(None, text.split(",")):
        node_id, at, address = entry.strip().partition("@")
        if not at or not node_id.isdecimal():
            raise Usage(f"controller.quorum.voters={text}: an entry is ID@HOST:PORT, for example 1@127.0.0.1:9093")
        voters.append((int(node_id), *parse_address("controller.quorum.voters", address)))
    twice = sorted({voter[0] for voter in voters if [other[0] for other in voters].count(voter[0]) > 1})
    if twice:
        raise Usage(f"controller.quorum.voters={text}: id {twice[0]} is there twice")
    return tuple(voters)


def read_listeners(
    settings: dict[str, str], listen: str | None, advertise: str | None, *, clients: bool = True
) -> tuple[list[ClientListener], str, Address | None]:
    """Return the listeners for clients, and the name and the address of the listener for other nodes.

    `--listen` and `--advertise` apply to the first listener for clients.
    """
    from tautolog.core.node import CONTROLLERS
    from tautolog.net import addresses
    from tautolog.net.directory import Refused
    from tautolog.net.run import ClientListener

    try:
        bound = addresses.read_listeners(settings, "listeners")
        advertised = addresses.read_listeners(settings, "advertised.listeners")
    except Refused as refusal:
        raise Usage(str(refusal)) from None
    nodes = settings.get("controller.listener.names", CONTROLLERS).strip().upper()
    node_listen = bound.pop(nodes, None)
    if "," in nodes or CONTROLLERS in bound:
        raise Usage(
            f"controller.listener.names={nodes}: name one listener; if there is one named {CONTROLLERS}, name that"
        )
    if clients and node_listen and not bound and not listen:
        raise Usage(f"listeners={settings['listeners']}: add a listener for clients, such as PLAINTEXT://HOST:PORT")
    bound = bound or {"PLAINTEXT": ("127.0.0.1", 9092)}
    for name in advertised.keys() - {*bound, nodes}:
        raise Usage(f"advertised.listeners has {name}, but listeners does not: use the same names in both")
    first = next(iter(bound))
    if listen:
        bound[first] = parse_address("--listen", listen)
    if advertise:
        advertised[first] = parse_address("--advertise", advertise)
    return [ClientListener(name, address, advertised.get(name)) for name, address in bound.items()], nodes, node_listen


def read_pairs(pairs: tuple[str, ...]) -> dict[str, str]:
    """Read the values of `--set`."""
    settings = {}
    for pair in pairs:
        name, equals, text = pair.partition("=")
        if not equals:
            raise Usage(f"--set {pair}: write NAME=VALUE, for example --set num.partitions=3")
        settings[name.strip()] = text.strip()
    return settings
