"""Compares one broker with other queues: `python -m benchmarks [--only ROW…] [--quick] [--without PEER…]`.

Each broker runs in its own process. All use the same disk and the same fsync policy. This process creates the load.
"""

from __future__ import annotations

import argparse
import os
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from benchmarks.framework import OURS, CommandLine, Row, Table, scratch
from benchmarks.rows import ROWS, fill
from tautolog.experiments.systems.comparison import SYSTEMS
from tautolog.experiments.systems.kafka import ApacheKafka, KafkaSystem, Tautolog
from tautolog.experiments.systems.system import System

OTHERS = {kind.__name__.lower(): kind for kind in SYSTEMS.values() if kind is not Tautolog}


def main() -> None:
    parser = CommandLine("benchmarks", __doc__, seconds=2.0)
    parser.add_argument("--quick", action="store_true", help="one short round of everything")
    parser.add_argument("--without", nargs="+", default=[], choices=OTHERS, help="leave these out")
    parser.add_argument("--fsync", choices=["never", "always"], default="never", help="for all brokers (never)")
    parser.add_argument("--dir", type=Path, help="where the brokers' data lies (the temporary folder)")
    options = parser.parse_args()
    if options.quick:
        options.rounds, options.seconds = 1, min(options.seconds, 0.5)
    rows = parser.choose(ROWS, options.only)
    with scratch(options.dir) as folder, ExitStack() as stack:
        systems = _systems(folder, options)
        for system in systems.values():
            stack.callback(system.stop)
        table = Table(options, list(systems), [ApacheKafka.name], fsync=options.fsync)
        table.compare([Row({"start": "start to the first answer, s"}, _start)], systems)
        _add_memory(table, "memory-idle", "resident, idle, MB", systems)
        killed = {name: [_start_killed(one)] for name, one in systems.items() if isinstance(one, KafkaSystem)}
        table.add("start-killed", "start after kill -9 with 100,000 records, s", killed)
        for row in rows:  # not counted, because the Java virtual machine first compiles its code
            for system in systems.values() if not next(iter(row.titles)).startswith("consume") else ():
                row.measure(system, min(1.0, options.seconds / 2))
        table.compare([_after_sync(row) for row in rows], systems, options.seconds)
        _add_memory(table, "memory-loaded", "resident, after the load, MB", systems)


def _systems(folder: Path, options: argparse.Namespace) -> dict[str, System]:
    """Tautolog, and the peers that can run."""
    systems: dict[str, System] = {OURS: Tautolog(folder / "tautolog", options.fsync)}
    for name, kind in OTHERS.items():
        if name not in options.without:
            cannot_sync = options.fsync == "always" and not kind.can_sync
            if why := "it has no setting for --fsync always" if cannot_sync else kind.missing():
                print(f"without {kind.name}: {why}")
            else:
                systems[kind.name] = kind(folder / name, options.fsync)
    return systems


def _start(system: System) -> float:
    system.stop()
    return system.start()


def _start_killed(system: KafkaSystem) -> float:
    fill(system.bootstrap)
    system.kill()
    return system.start()


def _add_memory(table: Table, name: str, title: str, systems: Mapping[str, System]) -> None:
    table.add(name, title, {column: [system.resident_mb()] for column, system in systems.items()})


def _after_sync(row: Row) -> Row:
    """What the last load left in the page cache must not be charged to this one."""

    def measure(system: System, seconds: float) -> object:
        os.sync()
        return row.measure(system, seconds)

    return row._replace(measure=measure)


if __name__ == "__main__":
    main()
