"""Starts, kills and stops the broker processes of the demo."""

from __future__ import annotations

import os
import re
import select
import signal
import subprocess
import sys
import time
import tomllib
from pathlib import Path

START_SECONDS = 120.0
READY = re.compile(r"ready on (\S+) ")


class BrokerStartError(Exception):
    """The broker did not start. The message has the reason."""


class Brokers:
    """One broker, or a cluster of `count` brokers, with its data in `folder`.

    `defect` names a defect of `tautolog.demo.defects`, for one broker only. `settings` are broker configs, with `_`
    for `.`.
    """

    def __init__(self, folder: Path, count: int = 1, defect: str | None = None, **settings: int | str) -> None:
        self.folder = folder
        self.data = folder / "data"
        self.count = count
        self.defect = defect
        self.settings = {"group_initial_rebalance_delay_ms": 300, **settings}
        self.bootstrap = "127.0.0.1:0"
        """The addresses for clients, once the brokers are started."""
        self.processes: list[subprocess.Popen[str]] = []

    def start(self, *options: str) -> None:
        """Start all brokers and wait until they are ready. `options` are more options of `tautolog serve`."""
        arguments = ["--data", str(self.data), "--listen", self.bootstrap, *options]
        if self.count > 1:
            arguments += ["--brokers", str(self.count)]
        for name, value in self.settings.items():
            arguments += ["--set", f"{name.replace('_', '.')}={value}"]
        self.bootstrap, _ = self._serve(*arguments)

    def address(self, number: int) -> tuple[str, int]:
        """Return where broker `number` of a cluster listens for clients, whatever it advertises."""
        configs = tomllib.loads((self.data / str(number) / "node.toml").read_text(encoding="utf-8"))
        host, port = configs["listeners"].split(",")[0].removeprefix("PLAINTEXT://").rsplit(":", 1)
        return host, int(port)

    def kill(self, number: int) -> None:
        """Send SIGKILL to broker `number`. Data in its memory is lost; data that it wrote to files is not."""
        if self.count == 1:
            self.processes[-1].kill()
            self.processes[-1].wait()
        else:
            self.send(signal.SIGKILL, number)

    def pid(self, number: int) -> int:
        """Return the process id of broker `number` of a cluster."""
        return int((self.data / str(number) / "pid").read_text(encoding="utf-8"))

    def send(self, what: signal.Signals, number: int) -> None:
        """Send a signal to broker `number` of a cluster."""
        os.kill(self.pid(number), what)

    def restart(self, number: int) -> float:
        """Start broker `number` again, and return the seconds until it was ready."""
        if self.count > 1:
            return self._serve("--config", str(self.data / str(number) / "node.toml"))[1]
        return self._serve("--data", str(self.data), "--listen", self.bootstrap)[1]

    def stop(self) -> None:
        """Send SIGTERM to all processes, and SIGKILL to those that run after 15 s."""
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            try:
                process.wait(15.0)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
            if process.stdout is not None:
                process.stdout.close()
        self.processes.clear()

    def _serve(self, *arguments: str) -> tuple[str, float]:
        """Run `tautolog serve`; return the addresses for clients and the seconds until it was ready."""
        module = ["tautolog"] if self.defect is None else ["tautolog.demo.defects", self.defect]
        command = [sys.executable, "-m", *module, "serve", *arguments]
        began = time.monotonic()
        with (self.folder / "broker.log").open("a", encoding="utf-8") as log:
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)  # noqa: S603  # a command of this package
        self.processes.append(process)
        assert process.stdout is not None
        ready, _, _ = select.select([process.stdout], [], [], START_SECONDS)
        found = READY.search(process.stdout.readline() if ready else "")
        if found is None:
            self.stop()
            path = self.folder / "broker.log"
            lines = path.read_text(encoding="utf-8").splitlines() or ["(it is empty)"]
            raise BrokerStartError(f"the broker did not start; the end of {path}: {lines[-1]}")
        return found[1], time.monotonic() - began
