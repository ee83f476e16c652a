"""What the probes and the metrics know about a worker. None of it goes through the store, so it stays true in an outage.

| probe | fails | because |
|---|---|---|
| liveness | while a handler hangs, or the event loop is blocked | a restart helps |
| readiness | also before the worker has joined its group, in an outage of Kafka or the store, and while it stops | it processes nothing |
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Callable, Collection
from typing import NamedTuple

from tautolog.worker.store import WorkerStatus

STALE_SECONDS = 10.0
"""An event loop that has not given its vitals for this time is blocked."""
BLOCKED = f"its event loop has been blocked for more than {STALE_SECONDS:g} s"
NOT_JOINED = "it is not in its group"
NO_STORE = "the store is not responding"


class RunningJob(NamedTuple):
    """A job whose handler runs: its partition, the number of its messages, and the time for which its attempt has run."""

    partition: str
    messages: int
    seconds: float


class Vitals(NamedTuple):
    """The state of one worker at one moment.

    Attributes:
        worker: Its name.
        status: Its last report, if it has made one.
        runnable: For each partition, the part of the lag that more workers could process now.
        not_ready: The reason why it processes nothing.
        not_alive: The reason why it should be restarted.
        blocked: For each partition with `wait_on`, the messages that wait for a dependency, and the longest wait in seconds.
        cpu: The share of one core that its process uses. Only a process with a supervisor measures it.
        stopped: For each partition that waiting messages have stopped, the limit and the key.
        counts: Each of its counters by name, with its value for each topic.
        owes_save: The store refuses the progress of effects that it has executed, so the worker must not be killed.
        running: The jobs that ran at its last report.

    """

    worker: str
    status: WorkerStatus | None = None
    runnable: dict[str, int] = {}  # noqa: RUF012  # nobody changes it
    not_ready: str | None = NOT_JOINED
    not_alive: str | None = None
    blocked: dict[str, tuple[int, float]] = {}  # noqa: RUF012  # nobody changes it
    cpu: float = 0.0
    stopped: dict[str, tuple[str, str]] = {}  # noqa: RUF012  # nobody changes it
    counts: dict[str, dict[str, int]] = {}  # noqa: RUF012  # nobody changes it
    owes_save: bool = False
    running: tuple[RunningJob, ...] = ()

    def line(self) -> bytes:
        """The vitals as one line, for the supervisor."""
        return json.dumps([self.worker, self.status and self.status.stored(), *self[2:]]).encode() + b"\n"

    @classmethod
    def from_line(cls, line: bytes) -> Vitals:
        """Read the result of `line`."""
        worker, status, *others, running = json.loads(line)
        jobs = tuple(map(RunningJob._make, running))
        return cls(worker, status and WorkerStatus.from_stored(status), *others)._replace(running=jobs)


class Health:
    """The state of one `Worker`, which its memberships write. An earlier membership may still have a handler that hangs."""

    def __init__(self) -> None:
        self.status: WorkerStatus | None = None
        self.runnable: dict[str, int] = {}
        self.running: tuple[RunningJob, ...] = ()
        self.not_ready: str | None = NOT_JOINED
        self.blocked: dict[str, tuple[int, float]] = {}
        self.stopped: dict[str, tuple[str, str]] = {}
        self.counts: dict[str, dict[str, int]] = {}
        self.hangs: dict[object, str] = {}
        self.owed_saves: Callable[[], Collection[object]] = tuple

    @property
    def hang(self) -> str | None:
        """Describe a handler that hangs."""
        return next(iter(self.hangs.values()), None)

    def vitals(self, worker: str) -> Vitals:
        """The present state. Call this in the event loop of the worker, which shows that it is not blocked."""
        return Vitals(
            worker,
            self.status,
            self.runnable,
            self.not_ready,
            self.hang,
            blocked=self.blocked,
            stopped=self.stopped,
            counts=self.counts,
            owes_save=bool(self.owed_saves()),
            running=self.running,
        )


def name_of(pid: int | None = None) -> str:
    """Return the name of the worker in a process of this machine, by default in this process."""
    return f"{socket.gethostname()}-{pid or os.getpid()}"
