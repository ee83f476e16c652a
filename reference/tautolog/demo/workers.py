"""Starts and stops the worker processes of the demo, and reads their results."""

from __future__ import annotations

import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from tautolog.demo.orders import SCHEMA

STOP_SECONDS = 60.0


class Workers:
    """`tautolog work` with `count` processes. Their store and log are in `folder`; they add to the history there."""

    def __init__(self, folder: Path, history: Path, count: int) -> None:
        self.database = folder / "store.sqlite"
        self.log = folder / "workers.log"
        self.arguments = ["--store", f"sqlite:///{self.database.absolute()}", "--history", str(history.absolute())]
        self.arguments += ["--scale", str(count), "--log-level", "error"]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, bootstrap: str) -> None:
        """Create the table of results and start the processes. They join the group when they are ready."""
        with closing(sqlite3.connect(self.database)) as database:
            database.execute(SCHEMA)
            database.commit()
        command = [sys.executable, "-m", "tautolog", "work", "tautolog.demo.orders:worker"]
        command += ["--bootstrap", bootstrap, *self.arguments]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)  # noqa: S603  # a command of this package

    @property
    def running(self) -> bool:
        """Whether the workers are running."""
        return self.process is not None and self.process.poll() is None

    def stop(self) -> int:
        """Send SIGTERM, and SIGKILL after a minute; return the exit code."""
        if self.process is None:
            return 0
        self.process.terminate()
        try:
            return self.process.wait(STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            return self.process.wait()

    def processed(self) -> int:
        """The number of orders in the results."""
        with closing(sqlite3.connect(self.database)) as database:
            (count,) = database.execute("SELECT coalesce(sum(orders), 0) FROM totals").fetchone()
            return int(count)
