"""A kill is the end of a process: its modules, locks, files and transactions. Each seed has its own folder."""

from __future__ import annotations

import fcntl
import io
import logging
import os
import queue
import shutil
import signal
import sqlite3
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import anyio
import pytest
import redis

from support.sizes import size
from tautolog.sim import plan as plans
from tautolog.sim.faults import Fault
from tautolog.sim.shrinking import RUNS
from tautolog.testing.simulation import exploring
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings


def wait(seconds=None):
    threading.Event().wait(seconds)


COUNTER = """
    import results

    class Counter:
        calls = 0

        def main(self):
            self.calls += 1
            results.seen.append(self.calls)

    counter = Counter()

    def main():
        counter.main()

    if __name__ == "__main__":
        main()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    ["main", "lambda: main()", "lambda: shop.billing.main()", "counter.main", "helper", "'shop.billing:main'", "'shop.billing'", "'shop/billing.py'"],
)  # fmt: skip
def test_each_run_of_each_host_has_its_own_modules(project, program):
    project.write(shop__billing=COUNTER, results="seen = []")
    assert not project.failure(f"""
        import results, shop.billing
        from shop.billing import counter, main

        def helper():
            (lambda: main())()

        def test(world):
            one, other = world.host("one").run({program}), world.host("other").run({program})
            one.result(), other.result()
            one.restart()
            one.result()
            assert (results.seen, vars(counter)) == ([1, 1, 1], {{}})
    """)


@pytest.mark.slow
def test_lazy_object_of_the_test_is_not_evaluated(project):
    assert not project.failure("""
        from django.conf import settings

        def test(world):
            assert world.host("billing").run(lambda: settings.configure(PRICE=7) or settings.PRICE).result() == 7
            assert not settings.configured
    """)


@pytest.mark.slow
def test_failure_names_the_setting_that_shares_a_module(project):
    project.write(bank="_seen = []\ndef charge(): _seen.append(1)\ndef charges(): return _seen")
    test = """
        import bank

        def test(world):
            world.host("billing").run(bank.charge).result()
            assert bank.charges()
    """
    assert "@simulated(shared=['bank'])" in project.failure(test)
    assert not project.failure(test, shared=["bank"])


@pytest.mark.slow
def test_each_host_has_its_own_environment_arguments_and_metrics(project):
    project.write(
        service="""
        import os, sys, time, prometheus_client
        prometheus_client.Counter("orders", "The orders.")
        os.environ["ROLE"] += "!"
        time.sleep(1)  # the other host imports this module meanwhile
        open(os.environ["ROLE"] + sys.argv[1], "w").close()
        """
    )

    def test(world):
        for host in [world.host(name).run("service", number, env={"ROLE": name}) for number, name in enumerate("ab")]:
            host.result()
        assert (sorted(one.name for one in world.folder.glob("?!?")), os.environ.get("ROLE")) == (["a!0", "b!1"], None)

    assert not project.failure(test)


@pytest.mark.slow
def test_kill_releases_everything_and_runs_nothing(project):
    steps, lock, reentrant, jobs = [], threading.Lock(), threading.RLock(), queue.Queue()

    class Resource:
        def __del__(self):
            steps.append("del")

    def program():
        _resource, database = Resource(), sqlite3.connect("shop.db")
        database.executescript("CREATE TABLE orders (id); INSERT INTO orders VALUES (1), (2);")
        _unfinished = database.execute("SELECT * FROM orders")
        database.execute("INSERT INTO orders VALUES (3)")
        try:
            with lock, reentrant, Path("log").open("w") as log:
                fcntl.flock(log, fcntl.LOCK_EX)
                print("flushed", file=log, flush=True)
                print("buffered", file=log)
                jobs.get()
        finally:
            steps.append("finally")

    def test(world):
        host = world.host("service").run(program)
        wait(1)
        assert not lock.acquire(timeout=1)
        host.kill()
        threading.Timer(1, jobs.put, ["job"]).start()
        with lock, reentrant, Path("log").open() as log, sqlite3.connect("shop.db", timeout=0) as database:
            fcntl.flock(log, fcntl.LOCK_EX)
            database.execute("INSERT INTO orders VALUES (4)")
            assert database.execute("SELECT id FROM orders").fetchall() == [(1,), (2,), (4,)]
            assert (log.read(), jobs.get(), steps) == ("flushed\n", "job", [])

    assert not project.failure(test)


@pytest.mark.slow
def test_each_run_has_its_own_handlers_of_logging(project):
    def program(name):
        logging.basicConfig(filename=f"{name}.log", format="%(message)s")
        audit = logging.getLogger("audit")
        audit.addHandler(logging.FileHandler("audit.log"))
        wait(1)
        audit.warning(name)

    def test(world):
        one, other = (world.host(name).run(program, name) for name in "ab")
        wait(0.5)
        logging.getLogger("audit").addHandler(logging.FileHandler("test.log"))
        one.result(), other.result()
        one.restart()
        one.result()
        lines = ["".join(sorted(Path(f"{name}.log").read_text().split())) for name in ("audit", "test", "a", "b")]
        pytest.fail(" ".join(lines))

    found = project.failure(test)
    assert "Failed: aab aab aa b\n" in found
    assert "b warning: audit: b" in found


@pytest.mark.slow
@pytest.mark.parametrize("stop_s", [20, None])
def test_healed_waits_for_a_slow_stop_and_one_that_hangs_is_killed(project, stop_s):
    steps = []

    def program():
        stopping = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stopping.set())
        steps.append("runs")
        stopping.wait()
        wait(stop_s)
        steps.append("has stopped")

    def test(world):
        world.host("service").run(program)
        world.healed()
        wait(1)
        assert steps == (["runs", "has stopped", "runs"] if stop_s else ["runs", "runs"])

    assert not project.failure(test, faults=("stop",), fault_seconds=5, most_faults=1)


@pytest.mark.slow
def test_pool_that_hosts_share_works_after_a_kill_and_an_exit(project):
    pool = ThreadPoolExecutor(1)

    def test(world):
        host = world.host("service").run(lambda: (pool.submit(wait, 2).result(), os.getpid())[1])
        wait(1)
        host.restart()
        assert host.result() != pool.submit(os.getpid).result()

    assert not project.failure(test)


@pytest.mark.slow
@pytest.mark.parametrize("is_imported", [False, True], ids=["a host imports the pool", "pytest imports the pool"])
def test_each_process_has_its_own_worker_threads_of_anyio(project, monkeypatch, is_imported):
    if is_imported:
        anyio.run(anyio.sleep, 0)
    else:
        monkeypatch.delitem(sys.modules, "anyio._backends._asyncio", raising=False)
        monkeypatch.setattr("anyio._core._eventloop.loaded_backends", {})

    async def use_thread():
        assert await anyio.to_thread.run_sync(os.getpid) == os.getpid()

    async def serve():
        await use_thread()
        await anyio.sleep(2)

    def test(world):
        host = world.host("service").run(serve)
        wait(1)
        host.kill()  # its thread is idle
        host.restart()
        wait(1)
        world.host("neighbor").run(use_thread).result()
        host.result()
        host.restart()  # after an exit
        host.result()
        anyio.run(use_thread)

    assert not project.failure(test, limit_seconds=30)


@pytest.mark.slow
def test_log_names_the_line_at_which_a_program_failed(project):
    project.write(billing="def main():\n    int('x')")
    found = project.failure(lambda world: world.host("billing").run("billing:main").result(), limit_seconds=1)
    assert "'x', in billing.py:2: int('x')" in found


@pytest.mark.slow
@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_locked_database_is_awaited_in_simulated_time(project, journal):
    def hold():
        database = sqlite3.connect("shop.db")
        database.executescript(f"PRAGMA journal_mode = {journal}; CREATE TABLE orders (id);")
        with database:
            database.execute("INSERT INTO orders VALUES (1)")
            wait(10)

    def test(world):
        world.host("holder").run(hold)
        wait(1)
        database = sqlite3.connect("shop.db", timeout=2, isolation_level=None)
        for statement, seconds in ("SELECT 1", 3), ("BEGIN; SELECT * FROM orders", 3):
            database.executescript(statement)
            with pytest.raises(sqlite3.OperationalError, match="locked"):
                database.execute("INSERT INTO orders VALUES (2)")
            assert round(world.now) == seconds
        database.executescript("PRAGMA busy_timeout = 20000")
        database.executemany("INSERT INTO orders VALUES (?)", iter([(2,), (3,)]))
        assert (database.execute("SELECT id FROM orders").fetchall(), round(world.now)) == ([(1,), (2,), (3,)], 10)

    assert not project.failure(test)


@pytest.mark.slow
def test_sqlite_and_uuid1_have_the_simulated_clock_and_chance(project):
    def test(world):
        database = sqlite3.connect("shop.db")
        database.executescript("""
            CREATE TABLE leases (since DEFAULT CURRENT_TIMESTAMP); CREATE INDEX days ON leases (date(since));
            INSERT INTO leases DEFAULT VALUES;
        """)
        expired = "SELECT count(*) FROM leases WHERE since < datetime('now', '-30 seconds')"
        assert database.execute(expired).fetchone() == (0,)
        wait(32)
        assert database.execute(expired).fetchone() == (1,)
        seconds, day = database.execute("SELECT strftime('%s'), date('2020-02-28', '+1 day')").fetchone()
        assert (int(seconds), day) == (int(time.time()), "2020-02-29")
        with (project.root / ".drawn").open("a") as file:
            print(database.execute("SELECT random(), randomblob(8), time()").fetchone(), uuid.uuid1(), file=file)

    assert not project.failure(test)
    assert not project.failure(test)
    first, second = (project.root / ".drawn").read_text().splitlines()
    assert first == second


@pytest.mark.slow
def test_connections_that_a_program_forgets_are_closed(project):
    def test(world):
        before = os.open(os.devnull, os.O_RDONLY)
        for _ in range(50):
            sqlite3.connect("shop.db").execute("SELECT * FROM sqlite_master")
        assert os.open(os.devnull, os.O_RDONLY) < before + 25

    assert not project.failure(test)


@pytest.mark.slow
def test_each_seed_has_its_own_files_and_databases(project):
    (project.root / "data").mkdir()
    (project.root / "data/orders").write_text("old", encoding="utf-8")
    with closing(sqlite3.connect(project.root / "shop.db")) as database:
        database.execute("CREATE TABLE old (id)")

    def test(world):
        with Path("data/orders").open("a") as file:
            file.write(" new")
        assert (world.folder / "data/orders").read_text() == "old new"
        sqlite3.connect(project.root / "shop.db").execute("DROP TABLE old")
        sqlite3.connect(project.root / "new.db").execute("CREATE TABLE new (id)")
        assert (project.root / "new.db").exists()
        Path("new").mkdir()

    assert not project.failure(test, seeds=3)
    assert (project.root / "data/orders").read_text(encoding="utf-8") == "old"
    assert not list(project.root.glob("new*"))


def write(path):
    Path(path).write_text("new", encoding="utf-8")


def attach(name):
    database = sqlite3.connect("own.db")
    database.execute("ATTACH ? AS old", [str(name)])
    database.execute("DROP TABLE old.old")


CHANGES = {
    "chdir": lambda _: (os.chdir("shop"), write("orders")),
    "resolve": lambda _: write(Path("shop/orders").resolve()),
    "rename": lambda _: write(Path("shop").rename("moved") / "orders"),
    "rmtree": lambda _: shutil.rmtree("shop"),
    "chmod": lambda _: Path("shop/orders").chmod(0o400),
    "symlink": lambda _: Path("shop/link").symlink_to("orders"),
    "keywords": lambda _: os.remove(path="shop/orders"),  # noqa: PTH107  # it is under test
    "FileIO": lambda _: io.FileIO("shop/orders", "w").close(),
    "compiled code": lambda _: sqlite3.connect(":memory:").execute("VACUUM INTO 'state/copy.db'"),
    "attach": lambda _: attach("shop/shop.db"),
    "attach by the absolute path": lambda root: attach(root / "shop/shop.db"),
    "unlink database": lambda root: (root / "shop/shop.db").unlink(),
    "copy database": lambda root: shutil.copy("shop/orders", root / "shop/shop.db"),
}


@pytest.mark.slow
def test_no_change_reaches_the_project(project):
    """`shop` has code, so it begins as a link. `state` has only data."""
    project.write(shop__billing="")
    (project.root / "state").mkdir()
    (project.root / "shop/orders").touch()
    with closing(sqlite3.connect(project.root / "shop/shop.db")) as database:
        database.execute("CREATE TABLE old (id)")
    backup = shutil.copytree(project.root, project.root / ".backup")

    def content(root):
        return {one.name: (one.stat().st_mode, one.read_bytes()) for one in root.glob("[a-z]*/*")}

    wrong = []
    for name, change in CHANGES.items():
        if project.failure(lambda _, change=change: change(project.root)) or content(project.root) != content(backup):
            wrong.append(name)
            for folder in "shop", "state":
                shutil.rmtree(project.root / folder)
                shutil.copytree(backup / folder, project.root / folder)
    assert wrong == []


def in_sqlite(table, number):
    with closing(sqlite3.connect("shop.db")) as database, database:
        database.execute(f"CREATE TABLE IF NOT EXISTS {table} (id)")
        if number is not None:
            database.execute(f"INSERT INTO {table} VALUES (?)", [number])
        return {row[0] for row in database.execute(f"SELECT id FROM {table}")}


def in_file(name, number):
    with Path(name).open("a") as file:
        file.write("" if number is None else f"{number}\n")
    return set(map(int, Path(name).read_text().split()))


def in_redis(name, number):
    with redis.Redis("redis") as client:
        if number is not None:
            client.sadd(name, number)
        return set(map(int, client.smembers(name)))


@pytest.mark.slow
@pytest.mark.parametrize("add", [in_sqlite, in_file, in_redis])
def test_kill_falls_between_two_effects_and_the_plan_repeats_it(project, add, monkeypatch):
    monkeypatch.setattr(exploring, "shrink", partial(exploring.shrink, runs=size(0, RUNS)))

    def program():
        for number in sorted(set(range(10)) - add("seen", None)):
            add("seen", number)
            add("charged", number)

    def test(world):
        if add is in_redis:
            world.redis()
        world.host("billing").run(program).result()
        world.healed()
        assert add("charged", None) == set(range(10))

    assert "billing warning: is killed " in project.failure(test, seeds=20, faults=("kill",))
    [path] = project.root.glob(".tautolog/*.json")
    again = Explorer(test, Settings(), "test", project.root).replay(plans.read(path))
    assert "replay matches" in again.failure


def test_replay_that_differs_and_passes_tries_again(project):
    def test(world):
        world.host("billing").run(lambda: time.sleep(5))
        world.healed()
        assert world._world.choices.seed != 2

    def replay(seed, target="billing"):
        plan = plans.Plan(seed, (Fault(1000, "kill", (target,), 100),), digest="of an earlier run")
        return Explorer(test, Settings(), "test", project.root).replay(plan, tries=3)

    assert "It fails with another seed or slightly moved faults.\nSeed 2 fails" in replay(0).failure
    fixed = replay(3)
    assert (fixed.failure, fixed.doubts, "not reproduced in 3 tries" in fixed.output) == ("", [], True)
    [doubt] = replay(3, target="renamed").doubts
    assert doubt.startswith("No run has had a fault of the plan")
