"""Lets a command clean up when `timeout`, systemd or Kubernetes ends it."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def sigterm_as_ctrl_c() -> Iterator[None]:
    """In this block or decorated function, SIGTERM raises `KeyboardInterrupt`."""
    if threading.current_thread() is not threading.main_thread():  # no other thread gets signals
        yield
        return
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
