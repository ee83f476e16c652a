"""A message queue that runs as processes on this machine: find, start, measure and stop it.

Each system listens on free ports of 127.0.0.1, and has its data in one folder. All started processes are stopped.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar, Self

from tautolog.experiments.systems.client import Client
from tautolog.local.ports import free_port
from tautolog.local.process import ChildProcess


class System(ABC):
    """One server.

    It confirms a message when the operating system has it, because not all systems can wait for the disk.
    """

    name: ClassVar[str]
    program: ClassVar[str]
    install: ClassVar[str]
    """The instruction for installing the server."""
    start_s: ClassVar[float] = 60.0
    """The start has failed if the server does not answer within this time."""
    compiles: ClassVar[bool] = False
    """Whether load makes it faster: a Java virtual machine compiles what it runs often."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.port = free_port()
        self.process: ChildProcess | None = None

    @property
    def bootstrap(self) -> str:
        """The address for clients."""
        return f"127.0.0.1:{self.port}"

    @classmethod
    def find(cls) -> str | None:
        """The path of the server's program."""
        return shutil.which(cls.program, path=os.environ.get("PATH", "") + ":/usr/sbin:/usr/local/sbin")

    @classmethod
    def missing(cls) -> str | None:
        """Return the reason why it cannot run, with an instruction, or None."""
        return None if cls.find() else f"{cls.program} is not installed: {cls.install}"

    @classmethod
    def version(cls) -> str:
        """The version that would run."""
        said = subprocess.run([cls.find() or cls.program, "--version"], capture_output=True, text=True, check=True)
        found = re.search(r"\d+(\.\d+)+", said.stdout)
        return found[0] if found else "unknown"

    @abstractmethod
    def connect(self, queue: str, size: int = 100, together: int = 1) -> Client:
        """A client with a new queue. Raises `OSError` while the server is not ready."""

    @abstractmethod
    def _command(self) -> list[str]:
        """The command line of the server."""

    def _environment(self) -> Mapping[str, str]:
        return {}

    def _answers(self) -> bool:
        try:
            with self.connect("first") as client:
                client.delete()
        except OSError:
            return False
        return True

    def start(self) -> float:
        """Start the server, and return the seconds until it answers.

        After a restart the server has the same port. Raises `StartError`.
        """
        self.launch()
        return self.await_ready()

    def launch(self) -> None:
        """Start it without waiting."""
        self.folder.mkdir(parents=True, exist_ok=True)
        self.process = ChildProcess(
            self.name, self._command(), self.folder / "server.log", environment=self._environment()
        )

    def await_ready(self) -> float:
        """Wait for it after `launch`."""
        assert self.process is not None
        return self.process.await_answer(self._answers, self.start_s)

    def kill(self) -> None:
        """Stop it with kill -9."""
        if self.process is not None:
            self.process.end(signal.SIGKILL)

    def stop(self) -> None:
        """Stop it with SIGTERM, and with SIGKILL after 20 s."""
        if self.process is not None:
            self.process.end(seconds=20)

    def pids(self) -> list[int]:
        """The ids of its processes."""
        return [] if self.process is None else self.process.pids()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()
