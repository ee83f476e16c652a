"""`tautolog work --status`: show the reports of the workers in a group, as a live table on a terminal or as lines in a pipe."""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.client.errors import Failed

if TYPE_CHECKING:
    from rich.table import Table

    from tautolog.worker import Worker
    from tautolog.worker.store import Store, WorkerStatus

COLUMNS = ("worker", "partition", "lag", "messages/s", "busy", "finished", "retries", "dead letters", "doing")
REFRESH_SECONDS = 1.0


async def show(worker: Worker) -> None:
    """Print the reports once, or on a terminal until Ctrl-C."""
    from tautolog.worker.store import StoreError, open_store

    if worker.store == "memory:":
        raise Usage(
            "--status cannot read the store memory:, which exists only inside a worker's process; give the worker another store"
        )
    try:
        async with open_store(worker.store, worker.group) as store:
            if not sys.stdout.isatty():
                reports = await store.workers()
                printing.show(columns(reports), rows(reports))
                if not reports:
                    printing.problem(
                        f"no worker of {worker.group} sends reports to this store: start one, or check --store"
                    )
                for line in await backlog(store):
                    printing.problem(line)  # the output stays one table
                return
            from rich.console import Group
            from rich.live import Live
            from rich.text import Text

            with Live(console=printing.console(), auto_refresh=False) as live:
                while True:
                    lines = map(Text, await backlog(store))
                    live.update(Group(table(worker.group, await store.workers()), *lines), refresh=True)
                    await asyncio.sleep(REFRESH_SECONDS)
    except StoreError as error:
        raise Failed(str(error)) from error
    except asyncio.CancelledError:
        return  # Ctrl-C


async def backlog(store: Store) -> list[str]:
    """One line for each topic with records in the outbox. It needs no running worker."""
    return list(map(str, await store.outbox.backlog())) if store.outbox else []


def columns(reports: list[WorkerStatus]) -> tuple[str, ...]:
    """Only a group with delayed messages has the column "waiting"."""
    return (*COLUMNS[:-1], "waiting", COLUMNS[-1]) if any(report.waiting for report in reports) else COLUMNS


def rows(reports: list[WorkerStatus]) -> list[tuple[object, ...]]:
    """One row for each partition. Only the first row of a worker has the values for the whole worker.

    The last column also says what the partition waits for.

    >>> from tautolog.worker.store import WorkerStatus
    >>> rows([WorkerStatus("host-7", "waiting for messages", 12.34, 0.5, {"orders-1": 0, "orders-0": 3}, finished=90)])
    [('host-7', 'orders-0', 3, 12.3, '50%', 90, 0, 0, 'waiting for messages'), ('host-7', 'orders-1', 0, '', '', '', '', '', '')]
    """
    found: list[tuple[object, ...]] = []
    delays = "waiting" in columns(reports)
    for report in reports:
        waiting = [sum(report.waiting.values()) if report.waiting else ""] if delays else []
        totals = (report.finished, report.retries, report.dead_letters, *waiting, report.doing)
        about: tuple[object, ...] = (round(report.rate, 1), f"{report.busy:.0%}", *totals)
        partitions: list[tuple[str, object]] = [*sorted(report.lag.items())]
        for partition in partitions or [("", "")]:
            wait = f"waits for {what}" if (what := report.waits.get(partition[0])) else ""
            doing = "; ".join(filter(None, (str(about[-1]), wait)))
            found.append((report.worker, *partition, *about[:-1], doing))
            about = ("",) * len(about)
    return found


def table(group: str, reports: list[WorkerStatus]) -> Table:
    """The table for a terminal."""
    from rich.table import Table

    lag = sum(sum(report.lag.values()) for report in reports)
    drawn = Table(
        title=f"{group}: {printing.count(len(reports), 'worker')}, lag {lag:,}", box=None, title_justify="left"
    )
    for name in columns(reports):
        drawn.add_column(name, justify="left" if name in {"worker", "partition", "doing"} else "right")
    for row in rows(reports):
        drawn.add_row(*map(str, row))
    return drawn
