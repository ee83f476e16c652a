"""Runs PgBouncer in transaction mode, in front of a `PostgresqlServer`."""

from __future__ import annotations

import contextlib
import shutil
import signal

import psycopg
import pytest

from support.servers.postgresql_server import Schema, unprivileged
from tautolog.local.ports import free_port
from tautolog.local.process import ChildProcess


@contextlib.contextmanager
def pgbouncer(server, database, options=""):
    """Yield a `Schema` whose URL leads through the pooler. `options` belong to the line of this database."""
    program = shutil.which("pgbouncer") or pytest.skip("pgbouncer is not installed")
    folder, port = server.folder, free_port()
    (folder / "pgbouncer.ini").write_text(
        f"[databases]\n{database} = host=127.0.0.1 port={server.port} user=postgres {options}\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\nauth_type = any\n"
        "pool_mode = transaction\ndefault_pool_size = 3\nserver_round_robin = 1\n"
    )
    schema = Schema(server, "public")
    schema.url = f"postgresql://postgres@127.0.0.1:{port}/{database}"
    command = [*unprivileged(folder), program, str(folder / "pgbouncer.ini")]
    bouncer = ChildProcess("PgBouncer", command, folder / "pgbouncer.log")
    try:
        bouncer.await_answer(lambda: psycopg.pq.PGconn.ping(schema.url.encode()) == psycopg.pq.Ping.OK)
        yield schema
    finally:
        bouncer.end(signal.SIGKILL)  # older releases ignore SIGQUIT
