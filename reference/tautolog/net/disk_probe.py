"""Tries whether the data directory takes writes. An idle broker would not notice a full, failing or stalled disk by itself.

Only a thread of its own touches the disk, so a stalled disk blocks neither the broker nor the health check.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import threading
import time
from pathlib import Path
from typing import Final, NamedTuple

LEAST_FREE_BYTES: Final = 2 << 20
"""With less, a small write may succeed, but batches of the usual maximal size do not."""
FRESH_S: Final = 1.0
"""How long a result counts, and how long a caller waits for a new one."""
STALLED_S: Final = 10.0


class Disk(NamedTuple):
    """The result of a probe. `size_bytes` is 0 if the sizes are unknown."""

    problem: str | None = None
    size_bytes: int = 0
    free_bytes: int = 0


class DiskProbe:
    """Probes one directory when it is asked. Any thread may ask."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._began = 0.0
        self._last = Disk()

    def look(self) -> Disk:
        """Return the state of the disk. While a slow probe runs, that is the last result."""
        with self._lock:
            if self._thread is None or (not self._thread.is_alive() and time.monotonic() >= self._began + FRESH_S):
                self._began = time.monotonic()
                self._thread = threading.Thread(target=self._probe, name="disk-probe", daemon=True)
                self._thread.start()
            thread, began = self._thread, self._began
        thread.join(max(0, began + FRESH_S - time.monotonic()))
        if thread.is_alive() and (seconds := time.monotonic() - began) >= STALLED_S:
            return self._last._replace(problem=f"the disk has not finished a write for {seconds:.0f} s")
        return self._last

    def _probe(self) -> None:
        size = free = 0
        problem = None
        try:
            size, _, free = shutil.disk_usage(self._folder)
            if size and free < LEAST_FREE_BYTES:  # the probe must not take the last bytes from the broker
                problem = f"the disk is full: {free} bytes are free"
            else:
                with tempfile.TemporaryFile(dir=self._folder) as file:
                    file.write(bytes(4096))
                    file.flush()
                    os.fsync(file.fileno())
        except OSError as error:
            problem = f"the data directory cannot be written: {error.strerror or error}"
        self._last = Disk(problem, size, free)
