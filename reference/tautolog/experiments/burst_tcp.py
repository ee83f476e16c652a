"""`burst` with real processes: each combination of settings has a broker, a producer and `tautolog work --scale`.

All combinations run at the same time. The burst takes 10 seconds, less than in the simulator. It begins soon after the
workers have joined, so the first decision of the scaling policy is about the burst.
"""

from __future__ import annotations

import contextlib
import json
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import attrs
from kafka import KafkaProducer
from kafka.admin import KafkaAdminClient

from tautolog.experiments import burst
from tautolog.experiments.burst import (
    FACTOR,
    LEAST,
    LOOK_S,
    MOST,
    NORMAL,
    PARTITIONS,
    SCALED,
    TOPIC,
    WORKERS,
    partition_of,
)
from tautolog.experiments.burst_worker import worker
from tautolog.experiments.experiment import Row, Settings
from tautolog.local.load.clients import PATIENT, silence_client_log
from tautolog.local.process import ChildProcess
from tautolog.local.python import TAUTOLOG
from tautolog.local.served import QUICK_GROUPS, Served

BEGIN_S, BURST_S, LONGEST_S = 2, 10, 45
"""Seconds of normal load, seconds of the burst, and how long a group may take to catch up."""
JOIN_S: Final = 120.0
PAUSE_S: Final = 0.25


class BurstTrial:
    """One combination of settings: a topic, the sent messages and the finished ones."""

    def __init__(self, folder: Path, bootstrap: str, settings: Settings) -> None:
        self.settings = settings
        self.history = folder / "history.jsonl"
        self.finished = False
        self._admin = KafkaAdminClient(bootstrap_servers=bootstrap, **PATIENT)
        self._admin.create_topics({TOPIC: {"num_partitions": settings[PARTITIONS], "replication_factor": 1}})
        self._producer = KafkaProducer(bootstrap_servers=bootstrap, **PATIENT)
        self._created_s = time.monotonic()
        self._begin_s: float | None = None
        self._begin_wall_ns = 0
        self._look_s = 0.0
        self._sent = self._done = 0
        self._lags: list[int] = []
        self._most_lag = self._most_workers = 0
        self._paused_s = 0.0
        self._catch_up_s: float | None = None

    def close(self) -> None:
        self._producer.close(timeout=5)
        self._admin.close()

    def go_on(self) -> None:
        """Send the messages that are due, and check the progress of the group."""
        group = self._admin.describe_groups([worker.group])[worker.group]
        workers = len(group["members"]) if group["group_state"] == "Stable" else 0
        now_s = time.monotonic()
        if self._begin_s is None:
            if now_s > self._created_s + JOIN_S:
                raise TimeoutError(
                    f"the workers did not join their group within {JOIN_S:g} s; the machine may be overloaded, so try again"
                )
            if workers == LEAST:
                self._begin_s = self._look_s = now_s
                self._begin_wall_ns = time.time_ns()
            return
        self._most_workers = max(self._most_workers, workers)
        elapsed_s = now_s - self._begin_s
        after_s = elapsed_s - BEGIN_S - BURST_S
        due = NORMAL * (elapsed_s + (FACTOR - 1) * min(max(0, elapsed_s - BEGIN_S), BURST_S))
        while self._sent < due:
            self._sent += 1
            self._producer.send(TOPIC, b"x", partition=partition_of(self._sent, self.settings))
        self._look(now_s)
        lag = self._sent - self._done
        self._most_lag = max(self._most_lag, lag)
        if elapsed_s >= len(self._lags) * LOOK_S:
            self._lags.append(lag)
        if after_s >= 0 and lag <= 2 * NORMAL:
            self._catch_up_s = round(after_s, 1)
        self.finished = self._catch_up_s is not None or after_s >= LONGEST_S

    def _look(self, now_s: float) -> None:
        """Count the finished messages."""
        offsets = self._admin.list_group_offsets([worker.group])[worker.group]
        done = sum(max(0, one.offset) for one in offsets.values())
        if done == self._done:
            self._paused_s += now_s - self._look_s
        self._done, self._look_s = done, now_s

    def result(self) -> Row:
        """Return the measurements since the workers joined."""
        joined: Counter[str] = Counter()
        for line in self.history.read_text(encoding="utf-8").splitlines():
            event = json.loads(line)
            if event["f"] == "assigned" and event["type"] == "ok" and event["time"] > self._begin_wall_ns:
                joined[event["process"].partition("/")[0]] += 1
        return {
            **self.settings,
            "catch_up_s": self._catch_up_s,
            "most_lag": self._most_lag,
            "most_workers": self._most_workers,
            "rebalances": max(joined.values(), default=0),
            "paused_s": round(self._paused_s, 1),
            "lag": tuple(self._lags),
        }


@contextlib.contextmanager
def processed(brokers: Served, settings: Settings) -> Iterator[BurstTrial]:
    """Run the workers of a broker in this block."""
    folder = brokers.folder
    scale = f"{LEAST}..{MOST}" if settings[WORKERS] == SCALED else str(LEAST)
    command = [*TAUTOLOG, "work", "tautolog.experiments.burst_worker:worker", "--scale", scale]
    command += ["--bootstrap", brokers.bootstrap, "--store", f"sqlite:///{folder}/store.sqlite"]
    with contextlib.closing(BurstTrial(folder, brokers.bootstrap, settings)) as trial:
        command += ["--history", str(trial.history), "--log-level", "error"]
        workers = ChildProcess("the workers", command, folder / "workers.log", folder=folder)
        try:
            yield trial
        finally:
            workers.end()


def measure(combinations: Sequence[Settings]) -> list[Row]:
    """Send a burst to each group, and wait until all groups have caught up. At the end, all processes are stopped."""
    silence_client_log()
    with tempfile.TemporaryDirectory(prefix="tautolog-experiment-") as folder, contextlib.ExitStack() as stack:
        # all brokers first: the workers need the processors for a while when they start
        places = [
            stack.enter_context(Served(Path(folder, str(number)), QUICK_GROUPS, fsync="interval"))
            for number in range(len(combinations))
        ]
        trials = [
            stack.enter_context(processed(brokers, settings))
            for brokers, settings in zip(places, combinations, strict=True)
        ]
        while running := [trial for trial in trials if not trial.finished]:
            for trial in running:
                trial.go_on()
            time.sleep(PAUSE_S)
        return [trial.result() for trial in trials]


EXPERIMENT: Final = attrs.evolve(
    burst.EXPERIMENT,
    title=f"Five times the normal volume for {BURST_S} seconds: how long does the group need to catch up?",
    axes={**burst.EXPERIMENT.axes, PARTITIONS: (8,)},
    columns={**burst.EXPERIMENT.columns, "catch_up_s": f"s to catch up (at most {LONGEST_S})"},
    measure_all=measure,
)
