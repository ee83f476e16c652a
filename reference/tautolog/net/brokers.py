"""A cluster on one machine: one process for each broker, started from one command.

Broker N uses the directory `DIR/N`. `DIR/N/node.toml` is its whole configuration, so the operator can start a single broker again:
`tautolog serve --config DIR/N/node.toml`. This process does not restart a broker that has ended. SIGTERM to this process stops all
brokers cleanly. When this process is killed, the brokers continue.

The brokers are forks of this process, so they need not import Python's modules again. This halves the time of the start.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import selectors
import signal
import sys
from collections.abc import Callable
from multiprocessing import get_context
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import NamedTuple, TextIO

from tautolog.net.directory import CONFIG, MARKER, Refused, check, fresh_id
from tautolog.net.run import listen

NODE_PORTS = 100
"""Broker N listens for other nodes on this port: the first port for clients + `NODE_PORTS` + N."""
LAST_PORT = 65_535
READY = "tautolog: ready on "
ONE_BROKER = frozenset(
    {
        "advertised.listeners",
        "broker.rack",
        "controller.listener.names",
        "controller.quorum.voters",
        "listeners",
        "log.dir",
        "log.dirs",
        "node.id",
        "process.roles",
    }
)
"""Configs with a different value for each broker."""
COPIES = ("default.replication.factor", "offsets.topic.replication.factor")
STOP_S = 12.0
"""How long a broker may take to stop before it is killed."""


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


def serve_all(plan: Plan, command: Callable[[], None], ready: Callable[[str], None]) -> int:
    """Run the brokers until a signal ends this process, or the last broker has ended. Return the exit code.

    `command` runs the command line in `sys.argv`. `ready` is called once with the bootstrap addresses. Raises `Refused` when the cluster
    cannot start at all.
    """
    configs = configure(plan)
    stopping = False

    def stop(*_: object) -> None:
        nonlocal stopping
        stopping = True
        for process in processes.values():
            process.terminate()

    processes: dict[int, BaseProcess] = {}
    outputs = selectors.DefaultSelector()
    for number, path in configs.items():
        processes[number], output = _start(plan, path, command)
        outputs.register(output, selectors.EVENT_READ, number)
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    addresses: dict[int, str] = {}
    worst = 0
    with outputs:
        while outputs.get_map():
            for key, _ in outputs.select():
                number = int(key.data)
                line = key.fileobj.readline()  # type: ignore[union-attr]  # the text of a pipe
                if line.startswith(READY):
                    addresses[number] = line.removeprefix(READY).split(" ")[0]
                    if len(addresses) == len(configs):
                        ready(",".join(addresses[number] for number in sorted(addresses)))
                elif not line:
                    outputs.unregister(key.fileobj)
                    code = _wait(processes[number])
                    worst = max(worst, code)
                    if not stopping:
                        _tell(plan, number, code)
                    elif 2 * len(outputs.get_map()) <= len(configs):
                        stop()  # the second signal: there is no majority, so no broker can take over from another
    return 0 if stopping and worst == 0 else worst


def _start(plan: Plan, path: Path, command: Callable[[], None]) -> tuple[BaseProcess, TextIO]:
    """Start a broker. Return its process, and its output."""
    arguments = ["tautolog", "serve", "--config", str(path), "--log-level", plan.log_level]
    reading, writing = os.pipe()

    def broker() -> None:
        os.setsid()  # Ctrl-C reaches only this process, which then stops the brokers
        output = sys.stdout.fileno()
        os.dup2(writing, output)
        os.close(writing)
        os.close(reading)
        sys.stdout = os.fdopen(output, "w", encoding="utf-8", closefd=False)  # the old one may expect a file
        sys.argv = arguments
        command()

    process = get_context("fork").Process(target=broker, daemon=True)
    process.start()
    os.close(writing)
    return process, os.fdopen(reading, encoding="utf-8")


def _wait(process: BaseProcess) -> int:
    """Wait for the end of a process, and return its exit code. After a signal it is 128 + the signal, as in a shell."""
    process.join(STOP_S)
    if process.exitcode is None:
        process.kill()
        process.join()
    code = process.exitcode or 0
    return 128 - code if code < 0 else code


def _tell(plan: Plan, number: int, code: int) -> None:
    again = f"tautolog serve --config {plan.data / str(number) / CONFIG}"
    logging.getLogger("tautolog").error(
        "broker %d has ended (exit code %d); start it again with: %s", number, code, again
    )


def configure(plan: Plan) -> dict[int, Path]:
    """Write the configuration of each broker, and return the paths by node id. Raises `Refused` if the options are wrong."""
    numbers = range(1, plan.brokers + 1)
    for name in ONE_BROKER & plan.settings.keys():
        raise Refused(
            f"--set {name}: --brokers chooses it for each broker; leave it out, or start each broker with --config"
        )
    for name in COPIES:
        if int(plan.settings.get(name, 1)) > plan.brokers:
            raise Refused(
                f"{name}={plan.settings[name]} is more than --brokers {plan.brokers}: each replica needs a broker"
            )
    known = [number for number in numbers if (plan.data / str(number) / CONFIG).exists()]
    others = [path.parent.name for path in plan.data.glob(f"*/{CONFIG}") if path.parent.name not in map(str, numbers)]
    if known and (len(known) < plan.brokers or others):
        count = len(known) + len(others)
        raise Refused(f"{plan.data} holds a cluster of {count} brokers: start it with --brokers {count}")
    if (plan.data / MARKER).exists():
        raise Refused(f"{plan.data} belongs to a single broker: start it without --brokers, or take another directory")
    cluster_id = _cluster_id(plan, known)
    for number in numbers:
        check(plan.data / str(number), number, cluster_id)
    ports = _ports(plan)
    voters = ",".join(f"{number}@{_join(plan.host, ports[number][1])}" for number in numbers)
    paths = {}
    for number in numbers:
        folder = plan.data / str(number)
        configs = {
            "cluster.id": cluster_id,
            "node.id": str(number),
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{_join(plan.host, ports[number][0])},CONTROLLER://{_join(plan.host, ports[number][1])}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": voters,
            "log.dirs": str(folder),
            "fsync": plan.fsync,
            "fsync.interval.ms": str(plan.fsync_interval_ms),
        } | dict.fromkeys(COPIES, str(min(3, plan.brokers)))
        if plan.own:
            configs |= plan.own[number - 1]
        if plan.racks:
            configs["broker.rack"] = plan.racks[(number - 1) % len(plan.racks)]
        if plan.advertised:
            configs["advertised.listeners"] = f"PLAINTEXT://{_join(*plan.advertised[number - 1])}"
        paths[number] = folder / CONFIG
        try:
            folder.mkdir(parents=True, exist_ok=True)
            paths[number].write_text(_toml(configs | plan.settings), "utf-8")
        except OSError as error:
            raise Refused(f"{paths[number]} cannot be written: {error.strerror}") from None
    return paths


def _cluster_id(plan: Plan, known: list[int]) -> str:
    """The id of the cluster in this directory, or a new one."""
    for number in known:
        for line in (plan.data / str(number) / CONFIG).read_text("utf-8").splitlines():
            if line.startswith('"cluster.id"'):
                return str(json.loads(line.partition("=")[2]))
    return fresh_id()


def _ports(plan: Plan) -> dict[int, tuple[int, int]]:
    """The ports of each broker for clients and for other nodes. If `plan.port` is 0, these are free ports.

    Raises `Refused` if a port is in use.
    """
    last = plan.port + NODE_PORTS + plan.brokers
    if last > LAST_PORT:
        raise Refused(f"the brokers also listen on ports up to {last}, but the last port is {LAST_PORT}")
    with contextlib.ExitStack() as stack:

        def available(offset: int) -> int:
            found = stack.enter_context(listen(plan.host, plan.port + offset if plan.port else 0))
            return int(found.getsockname()[1])

        numbers = range(1, plan.brokers + 1)
        return {number: (available(number - 1), available(NODE_PORTS + number)) for number in numbers}


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _toml(configs: dict[str, str]) -> str:
    """Configs as TOML; a JSON string is a TOML string."""
    return "".join(f"{json.dumps(name)} = {json.dumps(text)}\n" for name, text in configs.items())
