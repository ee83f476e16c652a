"""Sets up Python's garbage collector for a broker."""

from __future__ import annotations

import gc


def start() -> None:
    """Collect garbage from now on. The objects that exist already are never looked at."""
    gc.freeze()
    gc.set_threshold(20_000, 20, 50)  # messages have no reference cycles, so the collector can run rarely
    gc.enable()
