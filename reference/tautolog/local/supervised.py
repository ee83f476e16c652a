"""Starts a `supervisor` and sends it commands. It imports no broker, so that the process of a test starts fast."""

from __future__ import annotations

import json
import subprocess
import threading
from contextlib import suppress
from datetime import datetime
from itertools import count
from pathlib import Path
from typing import Any, Final, Self

from tautolog.local.python import module

ENDED: Final = "the brokers have ended"
"""How the error begins if the supervisor has died. Only its log says why."""


class Supervised:
    """A supervisor whose brokers have their data and their `log` in `folder`. Several threads may ask it."""

    def __init__(self, folder: Path) -> None:
        self.log = folder / "broker.log"
        self._folder = folder
        self._numbers = count(1)
        self._lock = threading.Lock()
        self._process: subprocess.Popen[str] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    @property
    def running(self) -> bool:
        """Whether the supervisor was started, and is not known to have ended."""
        return self._process is not None

    def start(self) -> None:
        """Start the supervisor. The command `start` gives it brokers."""
        command = [*module("tautolog.local.supervisor"), str(self._folder)]
        with self.log.open("a", encoding="utf-8") as log:
            self._process = subprocess.Popen(  # noqa: S603  # a program of this package
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, start_new_session=True
            )

    def stop(self) -> None:
        """End the brokers, and delete their data."""
        if self._process is not None:
            self._process.communicate()
            self._process = None

    def cause(self, fault: str, numbers: list[int], *arguments: object) -> None:
        """Begin or end a fault of these brokers, and note it in the log."""
        __tracebackhide__ = True
        now = datetime.now().astimezone().strftime("%H:%M:%S.%f")[:-3]
        with self.log.open("a", encoding="utf-8") as log:
            log.write(f"test: {now} {fault}: broker {', '.join(map(str, numbers))}\n")
        self.ask(fault, numbers, *arguments)

    def ask(self, *command: object) -> Any:
        """Call a method of the supervisor's `Cluster`, and return the result. Raises `RuntimeError` with the reason of a failure."""
        __tracebackhide__ = True
        if self._process is None or self._process.stdin is None or self._process.stdout is None:
            raise RuntimeError("this Kafka is not running: use it in a `with` block")
        with self._lock:
            number = next(self._numbers)
            answer: dict[str, Any] = {}
            with suppress(BrokenPipeError):
                self._process.stdin.write(f"{json.dumps([number, *command])}\n")
                self._process.stdin.flush()
                answers = map(json.loads, self._process.stdout)
                # A timeout can have interrupted the test before it read an older answer.
                answer = next((one for one in answers if one["number"] == number), {})
            if not answer:
                self.stop()
        if "result" not in answer:
            raise RuntimeError(f"{answer.get('error', ENDED)} (log: {self.log})")
        return answer["result"]
