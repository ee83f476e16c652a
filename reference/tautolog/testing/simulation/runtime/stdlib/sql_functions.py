"""SQLite's functions for the time and for random numbers, with the host's clock and the seed's chance.

SQLite reads the real ones. A lease in a table would then never expire, and `DEFAULT CURRENT_TIMESTAMP` would change each replay.
"""

from __future__ import annotations

import os
import sqlite3
import time  # noqa: TID251  # in a simulated program, it has the host's clock
from functools import partial
from typing import Any, Final

from tautolog.testing.simulation.runtime.threads import interruptions

_MOMENTS: Final = {
    "date": (0,), "time": (0,), "datetime": (0,), "julianday": (0,), "unixepoch": (0,), "strftime": (1,), "timediff": (0, 1),
}  # fmt: skip
"""The arguments of each function that can be 'now'. The first is 'now' if it is missing."""
_KEYWORDS: Final = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}
_execute: Final = sqlite3.Cursor.execute


def _of_moment(plain: sqlite3.Connection, name: str, *given: Any) -> Any:
    """Let SQLite's own function do the work, with the simulated time in place of 'now'."""
    arguments, places = list(given), _MOMENTS[name]
    if len(arguments) == places[0]:
        arguments.append("now")
    for place in places:
        if place < len(arguments) and isinstance(arguments[place], str) and arguments[place].lower() == "now":
            with interruptions(allowed=False):
                seconds, milliseconds = divmod(time.time_ns() // 1_000_000, 1000)
            arguments[place] = f"{time.strftime('%Y-%m-%d %H:%M:%S', time.gmtime(seconds))}.{milliseconds:03}"
    [(result,)] = _execute(sqlite3.Cursor(plain), f"SELECT {name}({','.join('?' * len(arguments))})", arguments)
    return result


def replace_in(connection: sqlite3.Connection, plain: sqlite3.Connection) -> None:
    """Replace the functions of a new connection. `plain` is one that keeps SQLite's own."""
    define = partial(sqlite3.Connection.create_function, connection)
    for name in _MOMENTS:
        define(name, -1, partial(_of_moment, plain, name), deterministic=True)  # else no index could use it
    for keyword, name in _KEYWORDS.items():
        define(keyword, 0, partial(_of_moment, plain, name))
    define("random", 0, lambda: int.from_bytes(os.urandom(8), "big", signed=True))
    define("randomblob", 1, lambda size: os.urandom(max(1, int(size or 0))))
