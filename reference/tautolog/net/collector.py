"""Sets up Python's garbage collector for a broker.

The collector counts objects, not bytes, so minutes can pass between two collections. Therefore no buffer may hang on a reference cycle.
An exception makes one if a variable of a function that it has passed still holds it, and its traceback keeps the records of all callers.
So keep the text of an exception, and raise a new one later. A nested function that refers to itself makes a cycle, too.

A full collection may never come, so topics, groups and connections must be freed by their reference counts alone.
"""

from __future__ import annotations

import gc


def start() -> None:
    """Collect garbage from now on. The objects that exist already are never looked at."""
    gc.freeze()
    # A collection stops the broker for about a microsecond for each two objects that it looks at. So the young generations stay small:
    # at most 40,000 objects. Messages have no reference cycles, so a full collection can wait for 20 million new objects.
    gc.set_threshold(10_000, 2, 500)
    gc.enable()
