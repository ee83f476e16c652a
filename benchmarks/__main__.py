"""Compares Tautolog with Apache Kafka and other queues, or two commits of Tautolog. It needs an otherwise idle Linux machine.

  python -m benchmarks                              all rows, with all systems that are installed
  python -m benchmarks --only single --alone        one row, only Tautolog
  python -m benchmarks --commits main               the working tree beside a commit
  python -m benchmarks --missing                    the rows that the saved results lack, or that failed

Each row is saved when it ends, and replaces that row in the file. `python -m benchmarks.publish` writes the tables of the docs from the file.
A system that is not installed is left out, with a line that says how to install it. A figure with † is from a system whose share of
--minutes ended before it was warm; such a row has no ratio, and is not published.
The exit code is 1 if a row failed, or if the time ended before a row that is not optional.
"""

from __future__ import annotations

import argparse
import datetime as dt
import itertools
import shutil
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.brokers import budget, columns, disk, librdkafka, loads, results, servers, tables
from benchmarks.brokers.columns import BARE_LOOP, Column
from benchmarks.brokers.results import Result
from benchmarks.brokers.rows import TABLES, Row, rows
from benchmarks.framework import OURS, CommandLine, positive, scratch
from tautolog.experiments.systems.comparison import SYSTEMS
from tautolog.experiments.systems.harness import Plan, Sample, Series, Turn, compare
from tautolog.experiments.systems.kafka import ApacheKafka, Tautolog

OTHERS = {kind.__name__.lower(): kind for kind in SYSTEMS.values() if kind is not Tautolog}
SECONDS = 3.0
Maker = Callable[[Path, int], Any]
"""Makes the server of a column from its folder and its number of brokers."""


def _command_line() -> CommandLine:
    parser = CommandLine("benchmarks", __doc__, seconds=SECONDS)
    parser.epilog = "rows:\n" + "\n".join(f"  {row.name:23}{row.titles[row.name]}" for row in rows())
    parser.add_argument("--quick", action="store_true", help="one short round and no long warm-up, to try the rows")
    parser.add_argument("--minutes", type=positive(float), default=30.0, help="for the whole run (%(default)s)")
    parser.add_argument("--missing", action="store_true", help="skip the rows that the file has without a failure")
    peers = parser.add_mutually_exclusive_group()
    peers.add_argument("--without", nargs="+", default=[], choices=OTHERS, help="leave these out")
    peers.add_argument("--alone", action="store_true", help="only Tautolog")
    peers.add_argument("--commits", nargs="+", metavar="COMMIT", help="OLD [NEW]; NEW is by default the working tree")
    parser.add_argument("--fsync", choices=["always", "interval"], default="always", help="of Tautolog (always)")
    parser.add_argument("--dir", type=Path, help="where the brokers' data lies (the temporary folder)")
    return parser


def main() -> int:
    parser = _command_line()
    options = parser.parse_args()
    if options.commits and len(options.commits) > 2:
        parser.error("--commits takes one or two commits")
    if options.dir is not None and not options.dir.is_dir():
        parser.error(f"--dir {options.dir}: there is no such folder")
    if options.quick:
        options.rounds, options.seconds = 1, min(options.seconds, 0.5)
    if options.json is None:  # a trial must not replace a row that is to be published
        trial = options.quick or options.alone or options.commits or options.fsync != "always"
        options.json = results.SAVED.with_name("trial.json") if trial else results.SAVED
    try:
        saved = results.load(options.json) if options.json.exists() else {}
        results.save(options.json, saved)  # a wrong path must fail before the measurement
    except (OSError, ValueError) as error:
        parser.error(f"--json: {error}")
    chosen = parser.choose(rows(min(1.0, options.seconds / SECONDS)), options.only)
    if options.missing:
        chosen = [row for row in chosen if row.name not in saved or not saved[row.name].complete]
    loads.allow_many_connections()
    with scratch(options.dir) as folder:
        run = Run(options, folder, _makers(parser, options, folder), saved)
        run.measure(chosen)
    for table in TABLES:
        if shown := [row for row in chosen if row.table == table]:
            print(f"\n{table}\n\n{tables.figures(shown, run.found)}")
    print(f"\n{tables.costs(chosen, run.found)}\n\n{tables.conditions(chosen, run.found)}\n\nsaved in {options.json}")
    return int(any(not run.found[row.name].complete if row.name in run.found else not row.optional for row in chosen))


def _makers(parser: CommandLine, options: argparse.Namespace, folder: Path) -> dict[str, Maker]:
    """The servers. A ratio divides the first one by another. The peers have their defaults, and do not sync."""
    sources = {OURS: servers.working_tree()}
    if options.commits:
        exported = []
        for number, revision in enumerate(options.commits):
            try:
                exported.append(servers.export(revision, folder / f"source-{number}"))
            except OSError as error:
                parser.error(f"--commits {revision}: {error}")
        sources = {"new": exported[1] if len(exported) > 1 else sources[OURS], "old": exported[0]}
    makers: dict[str, Maker] = {
        name: partial(servers.Ours, fsync=options.fsync, source=source) for name, source in sources.items()
    }
    for name, kind in OTHERS.items():
        if options.alone or options.commits or name in options.without:
            continue
        if why := kind.missing():
            print(f"without {kind.name}: {why}")
        elif kind is ApacheKafka:
            makers[kind.name] = servers.Kafka
        else:
            makers[kind.name] = lambda place, _, kind=kind: kind(place)
    return makers


def _load(row: Row, server: Any) -> AbstractContextManager[Turn]:
    return server.load(row.record_bytes) if isinstance(server, disk.BareLoop) else row.load(server)


class Run:
    """Measures rows. A server starts before its first row and runs until its last one, so that it stays warm."""

    def __init__(
        self, options: argparse.Namespace, folder: Path, makers: Mapping[str, Maker], saved: Mapping[str, Result]
    ) -> None:
        self.found: dict[str, Result] = {}
        self._options = options
        self._folder = folder
        self._folders = (folder / str(number) for number in itertools.count(1))
        self._makers = makers
        self._saved = saved
        self._running: dict[tuple[str, int], Any] = {}
        """The servers by their name and their number of brokers."""
        self._began = time.monotonic()

    def measure(self, chosen: Sequence[Row]) -> None:
        options = self._options
        try:
            for place, row in enumerate(chosen):
                needed = {(column.server, later.brokers) for later in chosen[place:] for column in self._columns(later)}
                self._stop([key for key in self._running if key not in needed])
                left_s = 60 * options.minutes - (time.monotonic() - self._began)
                plan = budget.plan(
                    chosen[place:], left_s, options.seconds, options.rounds, lambda one: len(self._columns(one))
                )
                if plan is None:
                    self._say(f"{row.name}: no time is left; --missing measures it later")
                    continue
                if options.quick and plan.warm_s:
                    plan = plan._replace(warm_s=0.0)
                self._say(f"row {place + 1} of {len(chosen)}, {row.name}: {row.title}")
                self.found[row.name] = self._measure(row, plan)
                results.save(options.json, {**self._saved, **self.found})
        finally:
            self._stop(list(self._running))

    def _columns(self, row: Row) -> list[Column]:
        return columns.of(row, self._makers)

    def _measure(self, row: Row, plan: Plan) -> Result:
        series: dict[str, Series] = {}
        ready, versions = {}, {}
        sync_ms = disk.sync_ms(self._folder)
        with ExitStack() as stack:
            for column in self._columns(row):
                try:
                    server = self._server(column.server, row.brokers)
                    versions[column.server] = server.version()
                    if row.slow_disk or row.secure:
                        variant = server.variant(column.fsync, tls=row.tls, can_slow=row.slow_disk, secure=row.secure)
                        server = stack.enter_context(variant)
                    elif column.fsync or row.tls:
                        server = stack.enter_context(server.variant(column.fsync, tls=row.tls))
                    ready[column.name] = server
                except Exception as error:  # noqa: BLE001  # whatever keeps one server from starting, the run continues
                    series[column.name] = Series(error=str(error))
            if row.record_bytes is not None:
                ready[BARE_LOOP] = disk.BareLoop(self._folder / "bare", row.brokers)
            series |= compare(partial(_load, row), row.figures[0], ready, plan, partial(self._report, row))
        server_names = {column.name: column.server for column in self._columns(row)}
        for name, one in series.items():
            key = server_names.get(name, name), row.brokers
            if one.error is not None:
                self._say(f"  {name} FAILED: {one.error}")
                if not self._answers(self._running.get(key)):
                    self._stop([key])  # the next row starts a new one
            elif one.steady is False:
                self._say(f"  {name} was not steady after {len(one.warm_up)} turns of warm-up")
        versions["librdkafka"] = librdkafka.version()
        today = dt.datetime.now(dt.UTC).date().isoformat()
        ordered = {name: series[name] for name in [*server_names, BARE_LOOP] if name in series}
        options = self._options
        return Result(
            row.figures[0], today, results.machine(), versions, options.fsync, options.seconds, ordered, sync_ms
        )

    def _server(self, name: str, brokers: int) -> Any:
        if (name, brokers) not in self._running:
            self._say(f"  {name} starts")
            server = self._running[name, brokers] = self._makers[name](next(self._folders), brokers)
            server.start()
        return self._running[name, brokers]

    @staticmethod
    def _answers(server: Any) -> bool:
        """A broker that still answers is kept after a failure, because a new one would be cold."""
        return isinstance(server, servers.Brokers) and server.answers()

    def _stop(self, keys: Sequence[tuple[str, int]]) -> None:
        for key in keys:
            if (server := self._running.pop(key, None)) is not None:
                server.stop()
                shutil.rmtree(server.folder, ignore_errors=True)

    def _report(self, row: Row, name: str, phase: str, sample: Sample) -> None:
        figure = f"{tables.shown(sample.figure(row.figures[0])):>9} {row.figures[0]}"
        used = {
            "broker": sample.server_s,
            "compiler": sample.compiler_s,
            "client": sample.client_s,
            "others": sample.other_s,
        }
        cores = ", ".join(f"{who} {seconds / sample.seconds:.2f}" for who, seconds in used.items())
        self._say(f"  {name:34}{phase:8}{figure}; cores: {cores}")

    def _say(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self._began), 60)
        print(f"{minutes:2}:{seconds:02} {text}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
