"""Does once, in the parent of several brokers, what each fork would do at its start."""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module
from typing import Final

from tautolog.core.configs import definitions

IMPORTED_AT_START: Final = ("ctypes", "encodings.idna", "uvloop")


def prepare_forks() -> None:
    """Import the libraries that a broker imports late, and read the tables of configs."""
    for name in IMPORTED_AT_START:
        with suppress(ImportError):  # a broker also runs without them
            import_module(name)
    definitions.broker_defaults()
