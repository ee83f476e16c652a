"""Django keeps a connection in each thread, and replaces a broken one only between web requests. A worker has none of these.

So after a restart of the database, every later run in that thread would fail. This module never imports Django.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any


def call_and_tidy(handler: Callable[[Any], object], argument: object) -> object:
    """Call a plain handler, and then close the broken connections of this thread. Django opens others when it needs them."""
    try:
        return handler(argument)
    finally:
        _close_broken()


def _close_broken() -> None:
    # Another thread may be in the middle of importing the module.
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is not None and sys.modules["django.conf"].settings.configured:
        for connection in connections.all(initialized_only=True):
            if connection.errors_occurred:
                connection.close_if_unusable_or_obsolete()
