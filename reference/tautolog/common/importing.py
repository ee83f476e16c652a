"""Makes long imports faster."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_MAX_FROZEN_AT_START: Final = 1000
"""Python 3.12 freezes a few hundred objects by itself. A call of `gc.freeze` adds many thousands."""


@contextmanager
def without_collections() -> Iterator[None]:
    """Pause the garbage collector. Modules are no garbage, and it would look at them again and again."""
    was_enabled, modules = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            # These two move the new objects to the oldest generation, without a look at them. They would also undo the
            # caller's own `gc.freeze`, and then each later search would cover the whole heap.
            if len(sys.modules) > modules and gc.get_freeze_count() <= _MAX_FROZEN_AT_START:
                gc.freeze()
                gc.unfreeze()
            gc.enable()
