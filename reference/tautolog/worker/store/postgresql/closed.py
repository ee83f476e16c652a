"""The closed connection of libpq that the connection object of a handler gets when its attempt has ended.

The handler may still be converting a result then: in a thread after its timeout, in another task, or in a later `fetch`
of an array. psycopg asks the connection for its encoding to do that. Before 3.3.7 it does not expect a connection that
knows none, and ends the process with a segmentation fault. A connection that has broken still knows its encoding, so
these versions get one that was really open.
"""

from __future__ import annotations

import contextlib
import re

import psycopg
from psycopg import pq
from psycopg.pq.abc import PGconn

from tautolog.worker.store.postgresql.pool import PooledConnection

NEEDS_ENCODING = tuple(map(int, re.findall(r"\d+", psycopg.__version__)[:3])) < (3, 3, 7)
NEVER_OPENED = pq.PGconn.connect_start(b"=")  # libpq refuses these settings before it opens a socket
NEVER_OPENED.finish()


def broken(link: PooledConnection) -> PGconn:
    """End the session of an idle connection, and return what is left. `close` would make it forget its encoding."""
    link.cut()
    while not link.broken:
        with contextlib.suppress(psycopg.OperationalError):
            link.pgconn.consume_input()
    return link.pgconn
