"""An injected error response is one that the real server could have sent. A real replica and a real deadlock are the oracles."""

from __future__ import annotations

import asyncio
import socket
import threading
from contextlib import contextmanager, nullcontext
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import AsyncMock, Mock

import asyncpg
import httpx
import psycopg
import psycopg2
import pytest
import redis

from support.served import wait_for
from support.servers import redis_server
from tautolog.local.programs.dependencies import Dependency
from tautolog.local.programs.faults import Route
from tautolog.local.programs.protocols.redis import ALLOWED_ON_REPLICAS, WRITES


@contextmanager
def proxy(port, *choices):
    """Yield the port of a proxy. `choices` say for each request that can be refused whether it is, and the later ones pass."""
    answers = iter(choices)
    refuses = AsyncMock(side_effect=lambda *_: next(answers, False))
    injector = AsyncMock(is_down=Mock(return_value=False), refuses=refuses)
    dependency, loop = Dependency("db", Route("127.0.0.1", port)), asyncio.new_event_loop()
    loop.run_until_complete(dependency.serve(injector, lambda _: Mock(fault=None), print))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield dependency.port
    finally:
        asyncio.run_coroutine_threadsafe(dependency.close(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


# Redis


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    if redis_server.find() is None:
        pytest.skip(redis_server.MISSING)
    server = redis_server.RedisServer(tmp_path_factory.mktemp("redis")).start()
    yield server
    server.stop()


@contextmanager
def as_replica(server):
    with socket.socket() as silent_primary:
        silent_primary.bind(("127.0.0.1", 0))
        server.ask("REPLICAOF", *silent_primary.getsockname())
        yield
        server.ask("REPLICAOF", "NO", "ONE")


def reply(stream):
    line = stream.readline()
    count = int(line[1:]) if line[:1] in b"$*%" else -1
    if line.startswith(b"$") and count >= 0:
        return line + stream.read(count + 2)
    return line + b"".join(reply(stream) for _ in range(count * (2 if line.startswith(b"%") else 1)))


def replies(connection, commands):
    """Send commands in one piece, and return the bytes of their replies."""
    connection.sendall(b"".join(redis.Connection().pack_commands(map(str.split, commands))))
    with connection.makefile("rb") as stream:
        return b"".join(reply(stream) for _ in commands)


@pytest.mark.parametrize(
    ("before", "refused", "after"),
    [
        ([], ["GET a", "SET a 2", "GET a", "rpush b 1"], []),
        (["HELLO 3"], ["SET a 2 NX"], ["SET a 3"]),
        ([], ["MULTI", "GET a", "SET a 2", "INCR c", "EXEC", "MULTI", "GET a", "EXEC"], []),
        (["WATCH a", "MULTI"], ["SET a 2"], ["SET c 1", "EXEC"]),
        (["MULTI"], ["SET a 2", "DISCARD"], []),
    ],
)
def test_refused_writes_have_the_replies_and_the_effect_of_a_replica(store, before, refused, after):
    def conversation(port, meanwhile):
        store.ask("FLUSHALL")
        store.ask("SET", "a", 1)
        with socket.create_connection(("127.0.0.1", port), 60) as connection:
            replies(connection, before)
            with meanwhile:
                found = replies(connection, refused)
            return found, replies(connection, [*after, "MGET a b c"])

    with proxy(store.port, True) as port:
        injected = conversation(port, nullcontext())
    assert injected == conversation(store.port, as_replica(store))
    assert b"-READONLY" in injected[0]


@pytest.mark.parametrize("commands", [["GET a"], ["SET a 1", "EVAL return 0"], ["SET a 1", "EXEC"]])
def test_nothing_is_refused_unless_the_reply_of_a_replica_is_known(store, commands):
    with proxy(store.port, True) as port, socket.create_connection(("127.0.0.1", port), 60) as connection:
        assert b"READONLY" not in replies(connection, commands)


def test_redis_agrees_on_which_commands_write(store):
    with store.client() as client:
        flags = {name.encode(): command["flags"] for name, command in client.command().items()}
    known = (WRITES | ALLOWED_ON_REPLICAS) & flags.keys()
    assert {name for name in known if "write" in flags[name]} == WRITES & known
    assert len(known) > 120


def test_client_of_redis_goes_on_after_a_refused_write_of_many_packets(store):
    with proxy(store.port, True) as port, redis.Redis("127.0.0.1", port, retry=None) as client:
        with pytest.raises(redis.ReadOnlyError):
            client.set("large", bytes(3 << 20))
        assert (client.exists("large"), client.set("large", bytes(3 << 20)), client.strlen("large")) == (
            0,
            True,
            3 << 20,
        )


# PostgreSQL

LOCKING = "UPDATE stock SET n = n + 1 WHERE id = 1 RETURNING n"


def in_transaction(connection, statement):
    connection.execute("BEGIN")
    connection.execute(statement)


def prepared(connection, statement):
    connection.execute(statement + " -- prepared", prepare=True)


def in_pipeline(connection, statement):
    with connection.pipeline():
        for text in ("SELECT 1", statement, "INSERT INTO stock VALUES (3, 0)"):
            connection.execute(text)


def in_one_query(connection, statement):
    connection.execute(f"/* a comment */ BEGIN; {statement}; INSERT INTO stock VALUES (3, 0); COMMIT")


def after_savepoint(connection, statement):
    connection.execute("BEGIN; SELECT 1")
    with connection.transaction():
        connection.execute(statement)


@pytest.fixture
def stock(postgresql):
    schema = postgresql.schema()
    schema.ask("CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, 0)")
    return schema


@contextmanager
def in_deadlock(schema, victim):
    """Another session has the row, and waits for a lock of the victim. Only the victim looks for deadlocks soon."""
    victim.execute("SET deadlock_timeout = 1; SELECT pg_advisory_lock(1)")
    with psycopg.connect(schema.url) as other:
        other.execute("SET deadlock_timeout = '1h'; SELECT FROM stock FOR UPDATE")
        waiting = threading.Thread(target=other.execute, args=["SELECT pg_advisory_xact_lock(1)"])
        waiting.start()
        wait_for(lambda: schema.ask("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"))
        try:
            yield
        finally:
            victim.close()
            waiting.join()


def through(schema, port):
    return schema.url.replace(f":{schema.server.port}/", f":{port}/")


@pytest.mark.parametrize(
    ("run", "statement"),
    [
        *((run, LOCKING) for run in (in_transaction, prepared, in_pipeline, in_one_query, after_savepoint)),
        (in_transaction, "SELECT n FROM stock WHERE id = 1 FOR UPDATE"),
        (prepared, "WITH gone AS (DELETE FROM stock RETURNING id) SELECT * FROM gone"),
    ],
)
def test_refused_statement_has_the_error_and_the_effect_of_a_deadlock(stock, run, statement):
    def outcome(url, meanwhile):
        with psycopg.connect(url, autocommit=True) as connection, meanwhile(connection):
            with pytest.raises(psycopg.errors.DeadlockDetected) as raised:
                run(connection, statement)
            error, status = raised.value.diag, connection.info.transaction_status
            end = connection.execute("COMMIT").statusmessage
            rows = connection.execute("SELECT * FROM stock").fetchall()
        return error.severity, error.message_primary, error.message_hint, error.source_function, status, end, rows

    with proxy(stock.server.port, True) as port:
        injected = outcome(through(stock, port), lambda _: nullcontext())
    assert injected == outcome(stock.url, partial(in_deadlock, stock))


def test_statement_that_waits_for_no_row_is_never_refused(stock):
    with proxy(stock.server.port, True) as port, psycopg.connect(through(stock, port)) as connection:
        for statement in (
            "SELECT * FROM stock FOR UPDATE SKIP LOCKED",
            "WITH words AS (SELECT ') UPDATE stock' AS text) SELECT * FROM words",
            "SELECT $$ FOR UPDATE; $$",
            "SELECT 1 -- FOR UPDATE",
        ):
            connection.execute(statement)
            prepared(connection, statement)


def test_other_clients_repeat_their_statement_after_the_deadlock(stock):
    async def with_asyncpg(port):
        connection = await asyncpg.connect(host="127.0.0.1", port=port, user="postgres")
        statement = await connection.prepare(f"UPDATE {stock.name}.stock SET n = n + $1")
        await statement.fetch(1)
        with pytest.raises(asyncpg.DeadlockDetectedError):
            await statement.executemany([[100], [100]])
        await statement.fetch(1)
        await connection.close()

    with proxy(stock.server.port, False, True, False, True) as port:
        asyncio.run(with_asyncpg(port))
        connection = psycopg2.connect(through(stock, port))
        with pytest.raises(psycopg2.errors.DeadlockDetected), connection:
            connection.cursor().execute(LOCKING)
        with connection:
            connection.cursor().execute(LOCKING)
        connection.close()
    assert stock.ask("SELECT n FROM stock") == [(3,)]


# HTTP


class Ledger(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.server.got.append(self.rfile.read(int(self.headers["Content-Length"]))[:1])
        self.server.may_respond.wait(60)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n")


@pytest.fixture
def ledger():
    with ThreadingHTTPServer(("127.0.0.1", 0), Ledger) as server:
        server.got, server.may_respond = [], threading.Event()
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("headers", [{}, {"Connection": "Upgrade", "Upgrade": "h2c"}])
def test_request_with_a_503_never_reaches_the_server(ledger, headers):
    ledger.may_respond.set()
    with (
        proxy(ledger.server_port, False, True) as port,
        httpx.Client(headers=headers, trust_env=False, verify=False) as client,
    ):
        responses = [
            client.post(f"http://127.0.0.1:{port}", content=letter * (1 << 20), timeout=60) for letter in "abc"
        ]
    assert ([response.status_code for response in responses], ledger.got) == ([200, 503, 200], [b"a", b"c"])


def test_503_does_not_overtake_the_response_to_an_earlier_request(ledger):
    request = b"POST / HTTP/1.1\r\nHost: ledger\r\nContent-Length: 1\r\n\r\n"
    with proxy(ledger.server_port, False, True) as port, socket.create_connection(("127.0.0.1", port), 60) as link:
        link.sendall(request + b"a")
        wait_for(lambda: ledger.got)
        link.sendall(request + b"b")
        link.shutdown(socket.SHUT_WR)
        ledger.may_respond.set()
        with link.makefile("rb") as responses:
            assert responses.read().count(b"200 OK") == 2
