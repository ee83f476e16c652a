"""A history in a file that threads and processes share.

Each event is appended with one write. So the lines have the real order of the events, and a crash loses none. The checkers treat an
operation that is still open at the end as unknown.
"""

from __future__ import annotations

import threading
import time
from pathlib import Path
from typing import Any, Final, Self

from tautolog.history.events import event, line
from tautolog_files.outputs import FileKind, require_replaceable

HISTORY: Final = FileKind("a history", rb'\{[^\n]*"(process|format)" *:')


class HistoryFile:
    """Begins a new history, or adds to one with `append`.

    `time` is on the wall clock, because the checkers order events by it. A monotonic clock begins again after a reboot,
    and differs between the hosts whose files are joined.

    Raises:
        OSError: the file cannot be written, or it exists and is no history.

    """

    def __init__(self, path: Path, *, append: bool = False) -> None:
        self.path = path
        require_replaceable(path, HISTORY)
        if not append:
            path.unlink(missing_ok=True)
        self._file = path.open("ab", buffering=0)
        self._lock = threading.Lock()
        self._failure: OSError | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        with self._lock:
            self._file.close()

    def event(self, process: int | str, kind: str, f: str, value: Any, **fields: Any) -> None:
        """Write one event. It is dropped after `close`, because the thread of a client may get an answer later.

        If the write fails, all later ones fail too, because a history with a gap could show a violation that did not happen.
        """
        with self._lock:
            if self._file.closed:
                return
            rest = line(event(time.time_ns(), process, kind, f, value) | fields)
            while rest and self._failure is None:
                try:
                    rest = rest[self._file.write(rest) :]  # the write that fills a disk is short, and has no error
                except OSError as error:
                    self._failure = error
            if self._failure is not None:
                raise OSError(self._failure.errno, self._failure.strerror, str(self.path))
