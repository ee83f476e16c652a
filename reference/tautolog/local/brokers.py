"""A cluster on one machine: one process for each broker, started from one command.

Broker N uses the directory `DIR/N`. `DIR/N/node.toml` is its whole configuration, so the operator can start a single broker again:
`tautolog serve --config DIR/N/node.toml`. This process does not restart a broker that has ended. SIGTERM to this process stops all
brokers cleanly. When this process is killed, the brokers continue. If a broker refuses to start before all were ready,
the others stop too, because they might wait for a majority for ever.

A broker without a directory joins the cluster of the others, and becomes a voter by itself. So a larger number of brokers grows the cluster,
and a deleted directory is a replaced disk.

`listeners` and `advertised.listeners` describe broker 1, and each further broker uses the next ports. If clients must log in, the
brokers log in to each other, too.
"""

from __future__ import annotations

import contextlib
import logging
import secrets
import selectors
import shlex
import signal
import socket
import sys
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from tautolog.common.advice import with_options
from tautolog.core.configs.broker import REPLICATION_FACTORS
from tautolog.core.identity import FORMER_ADDRESSES
from tautolog.core.runtime.node import CONTROLLERS, Address
from tautolog.core.runtime.store_calls import URL
from tautolog.core.services import CLIENTS
from tautolog.local import node_file
from tautolog.local.process import Fork, ready_on
from tautolog.local.warming import prepare_forks
from tautolog.net.addresses import WILDCARDS, join, read_listeners, read_voters, write_listeners
from tautolog.net.disk.directory import CONFIG, MARKER, Refused, check, fresh_id
from tautolog.net.run import check_security, listen
from tautolog.net.stores.opening import checked_store

NODE_PORTS = 100
"""Broker N listens for other nodes on this port: the first port for clients + `NODE_PORTS` + N."""
LAST_PORT = 65_535
ONE_BROKER = frozenset(
    {
        "broker.rack",
        "controller.listener.names",
        "controller.quorum.voters",
        "log.dir",
        "log.dirs",
        "node.id",
        "process.roles",
    }
)
"""Configs with a different value for each broker."""
VOTERS = "controller.quorum.voters"
AUTO_JOIN = "controller.quorum.auto.join.enable"
STOP_S = 15.0
"""How long a broker may take to stop before it is killed. With a backlog and a slow disk, it needs 12 s."""
REFUSED = 64
"""The exit code of a broker that refuses to start."""


class Plan(NamedTuple):
    """The options of a cluster: its directory, the address of its first broker, and the configs of all brokers.

    `advertised` has one address for each broker, where clients connect. It is empty if that is where the brokers listen.
    """

    data: Path
    host: str
    port: int
    brokers: int
    racks: tuple[str, ...]
    advertised: tuple[tuple[str, int], ...]
    settings: dict[str, str]
    fsync: str
    fsync_interval_ms: int
    log_level: str
    own: tuple[dict[str, str], ...] = ()
    """More configs for each broker."""
    relative: tuple[str, ...] = ()
    """The configs whose paths the user has given as relative ones."""
    arguments: tuple[str, ...] = ()
    """More options of `tautolog serve` for each broker."""
    outlive: bool = True
    """Whether the brokers continue when this process is killed."""


def serve_all(plan: Plan, command: Callable[[], None], ready: Callable[[str], None]) -> int:
    """Run the brokers until a signal ends this process, or the last broker has ended. Return the exit code.

    `command` runs the command line in `sys.argv`. `ready` is called once with the bootstrap addresses. Raises `Refused` when the cluster
    cannot start at all.
    """
    configs = configure(plan)
    prepare_forks()
    processes: dict[int, Fork] = {}
    try:
        for number, path in configs.items():
            processes[number] = _start(plan, path, command)
        return _watch(plan, processes, ready)
    finally:
        for process in processes.values():  # they still run only after an error of this process
            process.ask_to_end()
        for process in processes.values():
            process.wait(STOP_S)


def _watch(plan: Plan, processes: dict[int, Fork], ready: Callable[[str], None]) -> int:
    """Read the brokers' output until all have ended. Return `REFUSED` for a refused start, or the worst exit code."""
    stopping = False
    is_refused = False

    def stop(*_: object) -> None:
        nonlocal stopping
        stopping = True
        for process in processes.values():
            process.ask_to_end()

    outputs = selectors.DefaultSelector()
    for number, process in processes.items():
        outputs.register(process.output, selectors.EVENT_READ, number)
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    addresses: dict[int, str] = {}
    worst = 0
    with outputs:
        while outputs.get_map():
            for key, _ in outputs.select():
                number = int(key.data)
                line = processes[number].output.readline()
                if address := ready_on(line):
                    addresses[number] = address
                    if len(addresses) == len(processes):
                        ready(",".join(addresses[number] for number in sorted(addresses)))
                elif not line:
                    outputs.unregister(key.fileobj)
                    code = processes[number].wait(STOP_S)
                    code = 128 - code if code < 0 else code  # after a signal, as in a shell
                    worst = max(worst, code)
                    if not stopping and code == REFUSED and len(addresses) < len(processes):
                        is_refused = True
                        stop()
                    elif not stopping:
                        _tell(plan, number, code)
                    elif 2 * len(outputs.get_map()) <= len(processes):
                        stop()  # the second signal: there is no majority, so no broker can take over from another
    return REFUSED if is_refused else worst


def _start(plan: Plan, path: Path, command: Callable[[], None]) -> Fork:
    def broker() -> None:
        sys.argv = ["tautolog", "serve", "--config", str(path), "--log-level", plan.log_level, *plan.arguments]
        command()

    return Fork(broker, orphan_signal=None if plan.outlive else signal.SIGKILL)


def _tell(plan: Plan, number: int, code: int) -> None:
    again = shlex.join(["tautolog", "serve", "--config", str(plan.data / str(number) / CONFIG)])
    logging.getLogger("tautolog").error("broker %d has exited (exit code %d); restart it with: %s", number, code, again)


def configure(plan: Plan) -> dict[int, Path]:
    """Write the configuration of each broker, and return the paths by node id. Raises `Refused` if the options are wrong."""
    numbers = range(1, plan.brokers + 1)
    for name in ONE_BROKER & plan.settings.keys():
        raise Refused(
            f"--set {name}: --brokers sets this config for each broker; leave it out, or start each broker with --config"
        )
    for name in REPLICATION_FACTORS:
        if int(plan.settings.get(name, 1)) > plan.brokers:
            raise Refused(
                f"{name}={plan.settings[name]} is more than --brokers {plan.brokers}: each replica needs a broker"
            )
    cluster_id, joining = _members(plan)
    listeners = _listeners(plan)
    if plan.settings.get(URL):
        _check_store(plan)
    settings = _with_login_of_nodes(plan.settings, [name for name in listeners[1] if name != CONTROLLERS])
    voters = ",".join(f"{number}@{join(*listeners[number][CONTROLLERS])}" for number in numbers)
    files: dict[Path, dict[str, str]] = {}
    for number in numbers:
        configs = {
            "cluster.id": cluster_id,
            "node.id": str(number),
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            VOTERS: voters,
            "fsync": plan.fsync,
            "fsync.interval.ms": str(plan.fsync_interval_ms),
        } | dict.fromkeys(REPLICATION_FACTORS, str(min(3, plan.brokers)))
        if number in joining:
            configs[AUTO_JOIN] = "true"
        if plan.own:
            configs |= plan.own[number - 1]
        if plan.racks:
            configs["broker.rack"] = plan.racks[(number - 1) % len(plan.racks)]
        configs |= settings | {"listeners": write_listeners(listeners[number])}
        if advertised := _advertised(plan, number, next(iter(listeners[number]))):
            configs["advertised.listeners"] = write_listeners(advertised)
        files[plan.data / str(number)] = configs
    former = _former_addresses(plan, files.values())
    for folder, configs in files.items():
        node_file.write(folder, ({FORMER_ADDRESSES: former} if former else {}) | configs, plan.relative)
    return {number: plan.data / str(number) / CONFIG for number in numbers}


def _check_store(plan: Plan) -> None:
    """Raise `Refused` once for all brokers. The check runs in a fork, because the later forks would lack the threads of obstore."""
    used = [marker.parent for marker in plan.data.glob(f"*/{MARKER}")]

    def try_store() -> None:
        try:
            checked_store(plan.settings[URL], 0, (lambda _text: None) if used else None, used)  # each broker warns
        except Refused as refusal:
            sys.stdout.write(str(refusal))

    process = Fork(try_store, signal.SIGKILL)
    refusal = process.output.read()
    process.wait()
    if refusal:
        raise Refused(refusal)


def _members(plan: Plan) -> tuple[str, set[int]]:
    """Return the id of the cluster in this directory or a new one, and the brokers that were not there at its first start."""
    if (plan.data / MARKER).exists():
        advice = "to grow it, move it to the folder 1 in a new directory, and give that one to --data"
        raise Refused(f"{plan.data} belongs to a single broker: start it without --brokers; {advice}")
    folders = {path.parent.name for name in (CONFIG, MARKER) for path in plan.data.glob(f"*/{name}")}
    most = max((int(name) for name in folders if name.isdecimal()), default=0)
    if most > plan.brokers:
        advice = f"start it with --brokers {most}, or retire broker {most} and delete its folder"
        raise Refused(f"{plan.data} holds a cluster of {most} brokers: {advice}")
    numbers = range(1, plan.brokers + 1)
    stored = {number: node_file.stored(plan.data / str(number)) for number in numbers}
    identities = {number: check(plan.data / str(number), number) for number in numbers}
    ids = [identity.cluster_id for identity in identities.values() if identity is not None]
    new = [number for number in numbers if ids and identities[number] is None and not stored[number]]
    ids += [str(configs["cluster.id"]) for configs in stored.values() if "cluster.id" in configs]
    cluster_id = ids[0] if ids else fresh_id()
    for number in numbers:
        check(plan.data / str(number), number, cluster_id)
    if new and max(new) > most:
        advice = f"tautolog cluster replicate {min(3, plan.brokers)}, and tautolog cluster balance"
        advice = with_options(advice, ["--bootstrap", join(plan.host, plan.port)])
        text = "the cluster grows to %d brokers; its partitions stay where they are until you run: %s"
        logging.getLogger("tautolog").warning(text, plan.brokers, advice)
    # The config stays, because this start may end before the broker has its vote.
    return cluster_id, {*new, *(number for number, configs in stored.items() if configs.get(AUTO_JOIN) == "true")}


def _former_addresses(plan: Plan, present: Iterable[Mapping[str, str]]) -> str:
    """Where the nodes called each other before they got the `present` configs. The original of a copy may still run there."""
    former = set[str]()
    for number in range(1, plan.brokers + 1):
        configs = {name: str(value) for name, value in node_file.stored(plan.data / str(number)).items()}
        with contextlib.suppress(Refused):  # somebody has edited the file
            former |= _node_addresses(plan, configs)
        # The metadata keeps an address until its node has joined at another one, and that start may have failed.
        former.update(filter(None, configs.get(FORMER_ADDRESSES, "").split(",")))
    return ",".join(sorted(former.difference(*(_node_addresses(plan, configs) for configs in present))))


def _node_addresses(plan: Plan, configs: Mapping[str, str]) -> set[str]:
    """The addresses of the nodes in the configs of one. A node that listens on all interfaces registers with another host."""
    voters = [(host, port) for node_id, host, port in read_voters(configs.get(VOTERS, "")) if node_id <= plan.brokers]
    advertised = read_listeners(configs, "advertised.listeners")
    hosts = socket.gethostname(), *(host for host, _ in advertised.values())
    found = voters + [(other, port) for host, port in voters if host in WILDCARDS for other in hosts]
    found += [address for name, address in advertised.items() if name == CONTROLLERS]
    return {f"{host}:{port}" for host, port in found}


def _listeners(plan: Plan) -> dict[int, dict[str, Address]]:
    """The listeners of each broker, for clients and for other nodes. Port 0 gives free ports.

    Raises `Refused` if a port is in use.
    """
    first = read_listeners(plan.settings, "listeners")
    nodes = first.pop(CONTROLLERS, (plan.host, plan.port and plan.port + NODE_PORTS + 1))
    first |= {next(iter(first), CLIENTS): (plan.host, plan.port), CONTROLLERS: nodes}
    ports = [port + step for _, port in first.values() if port for step in range(plan.brokers)]
    if (last := max(ports, default=0)) > LAST_PORT:
        raise Refused(
            f"the brokers also listen on ports up to {last}, but the last port is {LAST_PORT}: choose a lower port"
        )
    if len(set(ports)) < len(ports):
        raise Refused(f"listeners={write_listeners(first)}: each listener needs {plan.brokers} ports; move them apart")
    with contextlib.ExitStack() as stack:

        def available(host: str, port: int, step: int) -> Address:
            return host, stack.enter_context(listen(host, port and port + step))[0].getsockname()[1]

        return {
            step + 1: {name: available(*address, step) for name, address in first.items()}
            for step in range(plan.brokers)
        }


def _advertised(plan: Plan, number: int, first: str) -> dict[str, Address]:
    """The advertised addresses of a broker. `plan.advertised` applies to the listener `first`."""
    configured = read_listeners(plan.settings, "advertised.listeners")
    found = {name: (host, port and port + number - 1) for name, (host, port) in configured.items()}
    return found | {first: plan.advertised[number - 1]} if plan.advertised else found


def _with_login_of_nodes(settings: dict[str, str], clients: list[str]) -> dict[str, str]:
    """If clients log in or need permissions, give the nodes a random user, unless the settings choose their protocol. Raises `Refused`."""
    protocols = settings.get("listener.security.protocol.map", "")
    chosen = CONTROLLERS in (entry.partition(":")[0].strip().upper() for entry in protocols.split(","))
    policies = check_security(settings, clients, CONTROLLERS if chosen else None).policies
    if chosen or not (settings.get("authorizer.class.name") or any(policy.needs_login for policy in policies.values())):
        return settings
    user = f"node-{secrets.token_hex(8)}"
    login = f'ScramLoginModule required username="{user}" password="{secrets.token_hex(32)}";'
    if settings.get("authorizer.class.name"):
        settings = settings | {"super.users": f"{settings.get('super.users', '')};User:{user}".lstrip(";")}
    return settings | {
        "listener.security.protocol.map": f"{protocols},{CONTROLLERS}:SASL_PLAINTEXT".lstrip(","),
        "sasl.mechanism.controller.protocol": "SCRAM-SHA-256",
        "listener.name.controller.scram-sha-256.sasl.jaas.config": login,
    }
