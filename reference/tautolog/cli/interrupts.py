"""Lets a command clean up when `timeout`, systemd, Kubernetes or a lost terminal ends it."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def sigterm_as_ctrl_c() -> Iterator[None]:
    """In this block or decorated function, SIGTERM raises `KeyboardInterrupt`. So does SIGHUP without `nohup`."""
    if threading.current_thread() is not threading.main_thread():  # no other thread gets signals
        yield
        return
    numbers = [signal.SIGTERM]
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:  # Windows has none
        numbers.append(signal.SIGHUP)
    before = {number: signal.signal(number, signal.default_int_handler) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
