"""The plugin of `--cpu-times=N`: a run ends with the CPU time of each folder, and of the N costliest files and tests.

Durations mislead, because tests wait for brokers and for each other. A test is charged for its process of pytest and
for all descendants, also those that still run. So it pays for the start of a shared fixture if it comes first, and for
what shared servers do meanwhile. A process that outlives its parent is not counted any further.
"""

import os
import time
from collections import Counter
from contextlib import suppress

import psutil
import pytest

START = "(start and collection)"
SCAN_AFTER_S = 0.1
"""The search for descendants costs more than most tests, so after quick ones it waits for this long."""


def descendants_s():
    """The CPU time of all descendants. That of an ended process has gone to the parent that waited for it."""
    own = os.times()
    total = own.children_user + own.children_system
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


class CpuTimes:
    """With xdist, the workers measure, and their reports carry the times to the process that prints them."""

    def __init__(self, count):
        self._count = count
        self._own_s = self._descendants_s = self._scanned_at = 0.0
        self._unreported = {}
        self._total, self._of_descendants = Counter(), Counter()

    def _charge(self, name):
        own_before, descendants_before = self._own_s, self._descendants_s
        if time.monotonic() - self._scanned_at >= SCAN_AFTER_S:
            self._descendants_s, self._scanned_at = descendants_s(), time.monotonic()
        self._own_s = time.process_time()
        self._unreported[name] = self._own_s - own_before, max(self._descendants_s - descendants_before, 0)

    def pytest_collection_finish(self):
        self._charge(START)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = yield
        if call.when == "teardown":
            self._charge(item.nodeid)
            report.cpu_times, self._unreported = self._unreported, {}
        return report

    def pytest_runtest_logreport(self, report):
        for name, (own, descendants) in getattr(report, "cpu_times", {}).items():
            file = name.partition("::")[0]
            folder = "/".join(file.split("/")[:-1][: 3 if file.startswith("tests/") else 1])
            rows = [("folder", START)] if name == START else [("folder", folder), ("file", file), ("test", name)]
            for row in (("folder", "(all)"), *rows):
                self._total[row] += own + descendants
                self._of_descendants[row] += descendants

    def pytest_terminal_summary(self, terminalreporter):
        for kind, count in {"test": self._count, "file": self._count, "folder": 0}.items():
            terminalreporter.section(f"CPU seconds by {kind}: in all, and in child processes")
            rows = [row for row, _ in self._total.most_common() if row[0] == kind]
            for row in rows[: count or None]:
                terminalreporter.write_line(f"{self._total[row]:8.1f} {self._of_descendants[row]:8.1f}  {row[1]}")
