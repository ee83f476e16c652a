"""The special features of the SQLite store: effects in the user's tables, many processes, kill -9."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
import subprocess
import sys
import threading
from unittest import mock

import pytest

from support.workers import until
from tautolog.worker.store import Partition, Progress, StoreError, StoreUnavailable, open_store
from tautolog.worker.store.sqlite import store as module

ORDERS = Partition("t1", 0)
OTHER = Partition("t1", 1)
DONE = Progress({ORDERS: [range(1)]})


@pytest.fixture
def path(tmp_path):
    """A database with a table of the user."""
    path = tmp_path / "shop.db"
    with sqlite3.connect(path) as connection:
        connection.execute("CREATE TABLE stock (item TEXT PRIMARY KEY, amount INTEGER)")
        connection.execute("INSERT INTO stock VALUES ('apple', 10)")
    connection.close()
    return path


@pytest.fixture
def archive(tmp_path):
    """The name of a second database of the user."""
    name = str(tmp_path / "archive.db")
    with contextlib.closing(sqlite3.connect(name, isolation_level=None)) as connection:
        connection.execute("CREATE TABLE sales AS SELECT 1 AS number")
    return name


@pytest.fixture
def store(path, run):
    store = open_store(f"sqlite:///{path}", "shop")
    run(store.open())
    yield store
    run(store.close())


def apples(path):
    connection = sqlite3.connect(path)
    ((amount,),) = connection.execute("SELECT amount FROM stock")
    connection.close()
    return amount


async def sell(store, handler, progress=DONE):
    held = await store.lease([str(ORDERS)], "worker", 10, force=True)
    async with store.transaction(progress, held) as connection:
        handler(connection)


def take_one(connection):
    connection.execute("UPDATE stock SET amount = amount - 1")


def single(offset):
    return Progress({ORDERS: [range(offset, offset + 1)]})


def known(store, run):
    return run(store.load([ORDERS]))[ORDERS].finished


@pytest.mark.quick
def test_effect_and_progress_are_committed_together(store, path, run):
    run(sell(store, take_one))
    assert apples(path) == 9
    assert known(store, run) == [range(1)]


@pytest.mark.quick
def test_exception_saves_neither_effect_nor_progress(store, path, run):
    def fail(connection):
        with connection:
            take_one(connection)
            raise KeyError("no such customer")

    with pytest.raises(KeyError, match="no such customer"):
        run(sell(store, fail))
    assert apples(path) == 10
    assert known(store, run) == []


@pytest.mark.parametrize(
    "commit", [lambda c: c.commit(), lambda c: c.execute("COMMIT"), lambda c: c.__exit__(*[None] * 3)]
)
def test_handler_cannot_commit_early(store, path, run, commit):
    def commit_and_fail(connection):
        take_one(connection)
        commit(connection)
        raise KeyError

    with pytest.raises(KeyError):
        run(sell(store, commit_and_fail))
    assert apples(path) == 10
    run(sell(store, lambda connection: (take_one(connection), commit(connection))))
    assert apples(path) == 9


def test_rollback_in_a_handler_is_an_error(store, path, run):
    with pytest.raises(StoreError, match="raise an exception instead"):
        run(sell(store, lambda connection: (take_one(connection), connection.rollback())))
    assert apples(path) == 10
    assert known(store, run) == []


def test_cancelled_handler_saves_nothing_and_releases_the_database(store, path, run):
    async def cancelled():
        async def wait():
            held = await store.lease([str(ORDERS)], "worker", 10)
            async with store.transaction(DONE, held) as connection:
                take_one(connection)
                working.set()
                await asyncio.Event().wait()

        working = asyncio.Event()
        task = asyncio.create_task(wait())
        await working.wait()
        task.cancel()
        await asyncio.wait([task])
        await sell(store, take_one)

    run(cancelled())
    assert apples(path) == 9


@pytest.mark.quick
def test_handler_cancelled_before_its_start_leaves_no_transaction(store, path, run, monkeypatch):
    monkeypatch.setattr(store, "_begin_in_loop", lambda _: False)  # as while another process writes

    async def cancelled():
        held = await store.lease([str(ORDERS)], "worker", 10)
        selling = asyncio.create_task(store.transaction(DONE, held).__aenter__())
        while not store._connection.in_transaction:  # noqa: ASYNC110  # the thread sets it
            await asyncio.sleep(0)
        selling.cancel()
        await asyncio.wait([selling])
        await sell(store, take_one)

    run(cancelled())
    assert apples(path) == 9


@pytest.mark.quick
def test_groups_in_one_file_are_independent(store, path, run):
    run(store.save(Progress({ORDERS: [range(5)]}, ids=["a"])))
    other = open_store(f"sqlite:///{path}", "billing")
    run(other.open())
    assert known(other, run) == []
    assert run(other.seen(["a"])) == set()
    run(other.close())


def test_ids_of_other_processes_are_found_after_merges(store, path, run):
    other = open_store(f"sqlite:///{path}", "shop")
    run(other.open())
    for number in range(100):
        run((store, other)[number % 2].save(Progress(ids=[f"order {number}"])))
        assert run((other, store)[number % 2].seen(["order 0", f"order {number}", "x"])) == {
            "order 0",
            f"order {number}",
        }
    run(other.close())


def test_committed_data_survives_kill_9(path, run):
    script = f"""
import asyncio, os, signal
from tautolog.worker.store import Partition, Progress, open_store
async def main():
    async with open_store("sqlite:///{path}", "shop") as store:
        held = await store.lease(["x"], "worker", 10)
        async with store.transaction(Progress({{Partition("t1", 0): [range(3)]}}), held) as connection:
            connection.execute("UPDATE stock SET amount = 7")
        async with store.transaction(Progress({{Partition("t1", 0): [range(3, 9)]}}), held) as connection:
            connection.execute("UPDATE stock SET amount = 1")
            os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(main())
"""
    assert subprocess.run([sys.executable, "-c", script], check=False).returncode == -9
    store = open_store(f"sqlite:///{path}", "shop")
    run(store.open())
    assert known(store, run) == [range(3)]
    run(store.close())
    assert apples(path) == 7


def test_retriable_error_if_the_file_is_locked(store, path, run, monkeypatch):
    other = sqlite3.connect(path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    store._connection.execute("PRAGMA busy_timeout = 1")
    with pytest.raises(StoreUnavailable, match="locked"):
        run(store.save(DONE))
    other.close()
    run(store.save(DONE))
    assert known(store, run) == [range(1)]


def test_relative_and_absolute_paths(tmp_path, run, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for url in ("sqlite:///here.db", f"sqlite:///{tmp_path}/there.db"):
        store = open_store(url, "shop")
        run(store.open())
        run(store.close())
    assert (tmp_path / "here.db").exists()
    assert (tmp_path / "there.db").exists()


@pytest.mark.quick
def test_error_names_the_file_that_cannot_be_opened(tmp_path, run):
    (tmp_path / "text.db").write_text("this is no database, but a long enough text to be taken for one" * 20)
    for name, reason in (("missing/state.db", "unable to open"), ("text.db", "not a database")):
        with pytest.raises(StoreError, match=f"{name}.*{reason}"):
            run(open_store(f"sqlite:///{tmp_path / name}", "shop").open())


def test_an_id_takes_at_most_12_bytes(store, run, monkeypatch):
    monkeypatch.setattr(module, "LARGEST_CHUNK", 1 << 14)
    pages = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
    before = store._connection.execute(pages).fetchone()[0]
    for start in range(0, 100_000, 1000):
        run(store.save(Progress(ids=[f"order {number}" for number in range(start, start + 1000)])))
    assert (store._connection.execute(pages).fetchone()[0] - before) / 100_000 <= 12


def test_connection_can_be_used_after_a_cancelled_call(store, run):
    async def cancelled():
        for number in range(50):
            saving = asyncio.create_task(store.save(Progress({ORDERS: [range(2 * number, 2 * number + 1)]})))
            await asyncio.sleep(0)
            saving.cancel()
            await store.save(Progress({OTHER: [range(number, number + 1)]}))
            await asyncio.wait([saving])
            assert saving.cancelled()

    run(cancelled())
    assert run(store.load([OTHER]))[OTHER].finished == [range(50)]


@pytest.mark.quick
def test_most_messages_need_no_thread_but_each_checkpoint_has_one(store, path, run, monkeypatch):
    monkeypatch.setattr(module, "CHECKPOINT_PAGES", 10)
    submit = mock.Mock(wraps=store._threads.submit)
    monkeypatch.setattr(store._threads, "submit", submit)
    messages = 3 * module.COMMITS_IN_LOOP

    async def scenario():
        checkpoints = 0
        must_sync = True  # the header of a new log
        for offset in range(messages):
            size, calls = path.stat().st_size, submit.call_count
            async with store.transaction(single(offset), {}) as connection:
                connection.execute("INSERT INTO stock VALUES (?, zeroblob(5000))", [offset])
            has_checkpoint = path.stat().st_size > size
            assert submit.call_count - calls == (has_checkpoint or must_sync), offset
            checkpoints += has_checkpoint
            must_sync = has_checkpoint
        return checkpoints

    assert run(scenario()) == 2
    assert known(store, run) == [range(messages)]


@pytest.mark.quick
def test_event_loop_does_not_wait_for_the_writer_of_another_process(store, path, run):
    """The other writer commits in the event loop, so a wait there would last for the whole timeout."""
    statements = []
    store._connection.set_trace_callback(lambda text: statements.append((text, threading.current_thread())))

    async def take():
        async with store.transaction(DONE, {}) as connection:
            take_one(connection)
            return connection.execute("PRAGMA busy_timeout").fetchone()

    async def scenario():
        with contextlib.closing(sqlite3.connect(path)) as other:
            take_one(other)
            taking = asyncio.create_task(take())
            await until(lambda: sum(text.startswith("BEGIN") for text, _ in statements) == 2)
            other.commit()
        return await taking

    assert (run(scenario()), apples(path)) == ((module.BUSY_SECONDS * 1000,), 8)
    first, second = (index for index, (text, _) in enumerate(statements) if text.startswith("BEGIN"))
    assert statements[first - 1][0] == "PRAGMA busy_timeout = 0"
    assert statements[second][1] is not threading.current_thread()


@pytest.mark.quick
@pytest.mark.parametrize(
    "statement",
    [
        "INSERT INTO sales VALUES (2)",
        "UPDATE archive.sales SET number = 2",
        "DELETE FROM archive.sales",
        "CREATE TABLE archive.returns (number)",
        "ALTER TABLE archive.sales ADD COLUMN price",
        "DROP TABLE archive.sales",
    ],
)
def test_handler_can_only_read_an_attached_database(store, path, archive, run, statement):
    """SQLite would commit the progress first, so a full disk could finish the message without its row."""

    async def scenario():
        async with store.transaction(DONE, {}) as connection:
            connection.execute("ATTACH ? AS archive", [archive])
            with pytest.raises(sqlite3.NotSupportedError, match="attached database archive"):
                connection.execute(statement)
            connection.execute("CREATE TEMP TABLE sold AS SELECT * FROM archive.sales")
            connection.execute("UPDATE stock SET amount = amount - (SELECT sum(number) FROM sold)")

    run(scenario())
    assert apples(path) == 9


@pytest.mark.quick
def test_event_loop_commits_nothing_beside_an_attached_database(store, archive, run):
    """Without a write-ahead log in that file, the commit waits for the readers of other processes."""
    threads = set()
    store._connection.set_trace_callback(lambda text: text == "COMMIT" and threads.add(threading.current_thread()))

    async def scenario():
        for offset in range(3):
            async with store.transaction(single(offset), {}) as connection:
                if offset == 0:
                    connection.execute("ATTACH ? AS archive", [archive])
                connection.execute("SELECT * FROM archive.sales")

    run(scenario())
    assert threads
    assert threading.current_thread() not in threads


@pytest.mark.quick
def test_usual_message_needs_seven_statements_of_the_store(store, run):
    statements = []

    async def scenario():
        held = await store.lease([str(ORDERS)], "worker", 10)
        for offset in range(3):
            statements.clear()
            async with store.transaction(single(offset), held):
                pass

    store._connection.set_trace_callback(lambda text: statements.append(text.split()[0]))
    run(scenario())
    assert statements == ["PRAGMA", "BEGIN", "PRAGMA", "SELECT", "SELECT", "UPDATE", "COMMIT"]


@pytest.mark.quick
@pytest.mark.parametrize("misuse", ["none", "pragma", "kept"])
def test_only_saves_sync_and_checkpoint_whatever_an_earlier_handler_has_done(store, run, misuse):
    """The store sets a pragma only if it believes that the value differs."""
    normal, full = 1, 2
    kept = []

    def settings(connection):
        return [connection.execute(f"PRAGMA {name}").fetchone()[0] for name in ("synchronous", "wal_autocheckpoint")]

    async def scenario():
        for offset in range(0, 6, 2):
            async with store.transaction(single(offset), {}) as transaction:
                if misuse == "pragma":
                    transaction.execute("PRAGMA wal_autocheckpoint = 1")
                elif misuse == "kept":
                    kept.append(transaction.for_message(0))
            async with store.transaction(single(offset + 1), {}) as transaction:
                assert settings(transaction) == [normal, 0]
            await store.save(Progress())
            assert settings(store._connection) == [full, module.CHECKPOINT_PAGES]

    run(scenario())


@pytest.mark.quick
def test_finished_message_leaves_no_row_of_its_attempts(store, run):
    run(store.save(Progress(attempts={ORDERS: {1: 1, 2: 1}})))
    run(sell(store, take_one, single(1)))
    run(store.save(Progress({OTHER: [range(3, 4)]}, attempts={OTHER: {3: 1}})))
    assert store._connection.execute("SELECT number, place FROM tautolog_attempts").fetchall() == [(0, 2)]
