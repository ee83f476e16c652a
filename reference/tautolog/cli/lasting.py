"""Hides a command's own modules from the garbage collector, which would search them while it starts and as it exits."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tautolog.common.importing import without_collections

_owns_process = False


def own_process() -> None:
    """Note that the process runs only this command. In any other process, freezing would keep the caller's garbage."""
    global _owns_process  # noqa: PLW0603  # it describes the process
    _owns_process = True


@contextmanager
def lasting_imports() -> Iterator[None]:
    """Import modules that stay until the end.

    Use it only before any code of the user has run: Python never finalizes frozen objects in a reference cycle, so it
    would not flush a file among them.
    """
    modules = len(sys.modules)
    with without_collections():
        yield
        if _owns_process and len(sys.modules) > modules:
            gc.freeze()
