"""The limit of file descriptors. Each connection and each segment needs one, and the usual limit is only 1,024."""

from __future__ import annotations

import contextlib
import sys

MOST = 65_536


def raise_limit() -> int:
    """Raise the limit of this process as far as it may, up to `MOST`, and return it."""
    if sys.platform == "win32":  # a worker may run there
        return MOST
    import resource  # noqa: PLC0415  # Windows lacks it

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = MOST if hard == resource.RLIM_INFINITY else min(hard, MOST)
    if soft < wanted:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            return wanted
    return soft
