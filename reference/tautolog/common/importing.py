"""Makes long imports faster."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def without_collections() -> Iterator[None]:
    """Pause the garbage collector. Modules are no garbage, and it would look at them again and again."""
    was_enabled, modules = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            # These two move the new objects to the oldest generation, without a look at them. They also undo the caller's own
            # `gc.freeze`, so they run only if something was imported.
            if len(sys.modules) > modules:
                gc.freeze()
                gc.unfreeze()
            gc.enable()
