"""Runs `tautolog serve` as a user does: one broker or a cluster on free ports, which can be killed and restarted on the same data."""

from __future__ import annotations

import os
import signal
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, Self

from tautolog.core.runtime.node import Address
from tautolog.local.process import STOP_S, ChildProcess, Starter, resident_mb, start_fresh, until
from tautolog.local.python import TAUTOLOG
from tautolog.net.addresses import read_address, read_listeners
from tautolog.net.disk.directory import CONFIG

QUICK_GROUPS: Final = {"group.initial.rebalance.delay.ms": 300}
"""The setting for a short run: by default, a new group waits three seconds for more members."""


class Served:
    """Brokers with their data and their log in `folder`. Use it with `with`, or call `start` and `stop`.

    Args:
        folder: gets `data` and `broker.log`.
        settings: broker configs.
        brokers: with more than one, they are numbered from 1.
        fsync: the value of `--fsync`.
        arguments: more options of `tautolog serve`.
        program: replaces `python -m tautolog`.
        starter: starts each process.

    """

    def __init__(
        self,
        folder: Path,
        settings: Mapping[str, object] | None = None,
        *,
        brokers: int = 1,
        fsync: str = "always",
        arguments: Sequence[str] = (),
        program: Sequence[str] = TAUTOLOG,
        starter: Starter = start_fresh,
    ) -> None:
        self.folder = folder
        self.data = folder / "data"
        self.log = folder / "broker.log"
        self.settings = dict(settings or {})
        self.count = brokers
        self.fsync = fsync
        self.arguments = arguments
        self.program = program
        self._starter = starter
        self.port = 0
        """The port of the first broker. 0 takes a free one; a single broker keeps it after a restart."""
        self.process: ChildProcess | None = None
        self._addresses = ""
        self._restarted: dict[int, ChildProcess] = {}
        """The brokers of a cluster that were started again, and so are no children of `process`."""

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *error: object) -> None:
        self.stop()

    @property
    def bootstrap(self) -> str:
        """The addresses for clients."""
        return self._addresses if self.count > 1 else f"127.0.0.1:{self.port}"

    @property
    def address(self) -> Address:
        """The host and the port of the first broker."""
        return "127.0.0.1", self.port

    @property
    def pid(self) -> int:
        """The process id of `tautolog serve`."""
        return self._running().pid

    def address_of(self, number: int) -> Address:
        """Return where a broker of a cluster listens for clients, whatever it advertises."""
        configs = tomllib.loads(self._file(number, CONFIG).read_text(encoding="utf-8"))
        return next(iter(read_listeners(configs, "listeners").values()))

    def pid_of(self, number: int) -> int:
        """Return the process id of a broker of a cluster."""
        return int(self._file(number, "pid").read_text(encoding="utf-8"))

    def log_text(self) -> str:
        """Return the log so far."""
        return self.log.read_text(encoding="utf-8") if self.log.exists() else ""

    def resident_mb(self) -> float:
        """Return the resident memory of `tautolog serve` in MB."""
        return resident_mb(self.pid)

    def command(self) -> list[str]:
        """Return the command line."""
        listen = f"127.0.0.1:{self.port if self.count == 1 else 0}"  # the ports after a free one may be in use
        command = [*self.program, "serve", "--data", str(self.data), "--listen", listen, "--fsync", self.fsync]
        if self.count > 1:
            command += ["--brokers", str(self.count)]
        for name, value in self.settings.items():
            command += ["--set", f"{name}={value}"]
        return [*command, *self.arguments]

    def start(self) -> Self:
        """Start all brokers, and wait until they are ready. Raises `StartError` with the end of the log."""
        self.launch()
        self.await_ready()
        return self

    def launch(self) -> None:
        """Start without waiting, for nodes that are ready only together with others."""
        self.process = self._launch(self.command())

    def await_ready(self) -> None:
        """Wait for the brokers after `launch`."""
        self._addresses = self._running().await_ready_line()
        _, self.port = read_address("the address of the broker", self._addresses.partition(",")[0])

    def restart(self, *numbers: int) -> Self:
        """Start brokers that have ended, by default all. They start together, because a broker needs a majority to be ready."""
        if self.count == 1 or not numbers:
            self.stop()
            return self.start()
        for number in numbers:
            if number in self._restarted:
                self._restarted[number].end()
            self._restarted[number] = self._launch(
                [*self.program, "serve", "--config", str(self._file(number, CONFIG))]
            )
        for number in numbers:
            self._restarted[number].await_ready_line()
        return self

    def send(self, what: signal.Signals, number: int) -> None:
        """Send a signal to a broker of a cluster."""
        os.kill(self.pid_of(number), what)

    def kill(self, number: int = 1) -> None:
        """End a broker with kill -9. What is only in its memory is lost; what it wrote to files is not."""
        self.end(number, signal.SIGKILL)

    def end(self, number: int, what: signal.Signals = signal.SIGTERM) -> None:
        """Send a signal to a broker, and wait until it has ended."""
        own = self._running() if self.count == 1 else self._restarted.get(number)
        if own is not None:
            own.end(what)
            return
        pid = self.pid_of(number)
        os.kill(pid, what)
        if not until(lambda: not _exists(pid), STOP_S):
            raise TimeoutError(f"broker {number} is still running {STOP_S:g} s after {what.name}")

    def ended(self) -> int:
        """Wait until `tautolog serve` ends by itself, and return its exit code."""
        return self._running().wait()

    def stop(self) -> int | None:
        """Stop all brokers with SIGTERM. Return the exit code of `tautolog serve`, or None if it did not run."""
        code_counts = self.process is not None and not self.process.ended()
        processes = [one for one in (self.process, *self._restarted.values()) if one is not None]
        self._restarted.clear()
        for process in processes:
            process.ask_to_end()
        codes = [process.wait() for process in processes]
        return codes[0] if code_counts else None

    def _launch(self, command: Sequence[str]) -> ChildProcess:
        name = f"the broker with the log {self.log}"
        return ChildProcess(name, command, self.log, piped=True, starter=self._starter)

    def _running(self) -> ChildProcess:
        assert self.process is not None, "call start() first"
        return self.process

    def _file(self, number: int, name: str) -> Path:
        return self.data / str(number) / name


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
