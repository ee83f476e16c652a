"""Causes random faults in real brokers while clients use them, and writes each fault into the history.

There is one fault at a time. The next one begins when the cluster acknowledges records again, so each fault meets a working
cluster. The replicas need not be in sync at that time. After `run`, all brokers work.
"""

from __future__ import annotations

import random
import re
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import cycle
from typing import Final

from tautolog.common.fault_names import FaultNames
from tautolog.history.file import HistoryFile
from tautolog.local.supervised import Supervised

FAULTS: Final = {
    "kill": ("kill", "restart", 1.0),
    "pause": ("pause", "resume", 6.0),
    "cut-off": ("cut_off", "resume", 9.0),
}
"""Name -> how the fault begins, how it ends, and its longest time in seconds.

A pause can be longer than the session of a broker, and `cut-off` can be longer than the session of a consumer.
"""
NAMES: Final = FaultNames(FAULTS)
SEVERAL: Final = 0.25
"""The probability that a fault gets a random number of brokers instead of one."""
_FAILED: Final = re.compile(r"^broker (\d+): .*(the broker (?:is stopping|cannot run).*)$", re.MULTILINE)


class Chaos:
    """Causes the `faults` in turn. `counts` has the number of brokers that each of them has affected.

    `counts` and the history spell each fault as `faults` does, because the caller looks for it there.
    """

    def __init__(self, cluster: Supervised, brokers: int, faults: Sequence[str], recorder: HistoryFile) -> None:
        self.counts = Counter(dict.fromkeys(faults, 0))
        self._cluster = cluster
        self._numbers = range(1, brokers + 1)
        self._faults = cycle(faults)
        self._recorder = recorder
        self._random = random.SystemRandom()

    def run(self, acknowledged: Callable[[], int], seconds: float, stopping: threading.Event) -> None:
        """Cause faults until the time is over or `stopping` is set. `acknowledged` counts the records of the producers."""
        deadline, before = time.monotonic() + seconds, 0
        while not stopping.wait(self._random.uniform(0.1, 0.7)) and (left := deadline - time.monotonic()) > 0:
            if acknowledged() > before:
                try:
                    self._cause(next(self._faults), left, stopping)
                except RuntimeError as error:  # a broker did not start
                    self._recorder.event("cluster", "info", "incomplete", str(error))
                    return
                before = acknowledged()
        if not self.counts.total():
            reason = "the run has ended before its first fault; give it more --seconds"
            self._recorder.event("cluster", "info", "incomplete", reason)

    def _cause(self, fault: str, left_seconds: float, stopping: threading.Event) -> None:
        begin, end, longest_seconds = FAULTS[NAMES.require(fault, "faults")]
        numbers = self._numbers
        size = self._random.randint(1, len(numbers)) if self._random.random() < SEVERAL else 1
        chosen = sorted(self._random.sample(numbers, size))
        names = [f"broker-{number}" for number in chosen]
        self._recorder.event("nemesis", "info", fault, names)
        self._cluster.cause(begin, chosen)
        self.counts[fault] += size
        stopping.wait(min(self._random.uniform(0, longest_seconds), left_seconds))
        self._cluster.cause(end, chosen)
        self._recorder.event("nemesis", "info", end, names)

    def record_failures(self, log: str) -> None:
        """Record each broker that stopped by itself, according to the `log` of the brokers. A restart would hide this."""
        for number, text in _FAILED.findall(log):
            self._recorder.event(f"broker-{number}", "info", "failed", text)
