"""Several worker processes with one supervisor. It restarts crashed workers, and no worker continues without it."""

from __future__ import annotations

import asyncio
import itertools
import os
import re
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from support.served import TIMEOUT_S, is_alive, wait_for
from support.workers import QUICK, Environment, until
from tautolog.worker import Worker
from tautolog.worker.supervising import supervisor
from tautolog.worker.supervising.autoscaler import Autoscaler

APP = f"""
import asyncio
from tautolog.worker import Worker
worker = Worker("GROUP", kafka={QUICK!r})
@worker.on("GROUP")
async def process(order):
    await asyncio.sleep(0.02)
"""
numbers = itertools.count()
COMMAND = (sys.executable, "-m", "tautolog", "work")


class Supervised:
    """`tautolog work --scale 2`, and the processes that it started."""

    def __init__(self, folder, group, *options):
        (folder / "app.py").write_text(APP.replace("GROUP", group))
        self.process = subprocess.Popen(
            [*COMMAND, *options], cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        self.seen = set()

    def children(self):
        pid = self.process.pid
        found = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        self.seen.update(found)
        return found

    def left(self):
        return [pid for pid in self.seen if is_alive(int(pid))]


@pytest.fixture
def supervised(broker, tmp_path):
    started = []

    def start(*options, scale="2", group=None):
        command = ("app:worker", "--bootstrap", broker.bootstrap, "--scale", scale, *options)
        started.append(Supervised(tmp_path, group or f"supervised-{next(numbers)}", *command))
        return started[-1]

    yield start
    for one in started:
        if one.process.poll() is None:
            one.process.kill()
        one.process.communicate()


@pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="it looks for child processes in /proc")
def test_killed_worker_is_restarted_and_sigterm_ends_all(supervised, tmp_path):
    shop = supervised()
    assert b" is ready" in shop.process.stdout.readline()
    first = shop.children()
    assert len(first) == 2
    os.kill(int(first[0]), signal.SIGKILL)
    wait_for(lambda: len(set(shop.children()) - {first[0]}) == 2)
    shop.process.terminate()
    assert shop.process.wait(TIMEOUT_S) == 0
    assert shop.left() == []
    assert b"ended with exit code -9 and is started again" in shop.process.stderr.read()


@pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="it looks for child processes in /proc")
def test_workers_end_if_their_supervisor_is_killed(supervised):
    shop = supervised()
    assert b"; 2 workers" in shop.process.stdout.readline()
    assert len(shop.children()) == 2
    shop.process.kill()
    wait_for(lambda: shop.left() == [])


LONG_JOB = """
import asyncio, os, pathlib
from tautolog.worker import Worker
worker = Worker("GROUP", stop_seconds=0.5)
@worker.on("GROUP")
async def process(order):
    pathlib.Path("begun").write_text(str(os.getpid()))
    await asyncio.sleep(4)
    pathlib.Path("finished").touch()
"""


def test_removed_process_finishes_its_job_and_ends(broker, tmp_path, monkeypatch):
    env, begun = Environment(broker.bootstrap, partitions=1), tmp_path / "begun"
    (tmp_path / "app.py").write_text(LONG_JOB.replace("GROUP", env.topic))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Autoscaler, "decide", lambda *_: 0 if begun.exists() else 1)
    monkeypatch.setattr(supervisor, "LEAVE_SECONDS", 0)
    worker = Worker(env.topic, scale="1..2", stop_seconds=0.5)
    worker.on(env.topic)(print)

    async def scale_down():
        await env.create()
        await env.send((b"key", b"value"))
        processes = supervisor.Supervisor(worker, [*COMMAND, "app:worker", "--bootstrap", broker.bootstrap], print)
        running = asyncio.create_task(processes.run())
        try:
            await asyncio.to_thread(wait_for, lambda: begun.exists() and begun.read_text())
            await asyncio.to_thread(wait_for, lambda: not is_alive(int(begun.read_text())))
        finally:
            processes.stop()
            await running

    asyncio.run(scale_down())
    assert (tmp_path / "finished").exists()


OWES = """
from tautolog.worker import Worker
worker = Worker("GROUP", guarantee="inbox", stop_seconds=0)
@worker.on("GROUP")
async def book(payment):
    payment.transaction.incr("balance").lpush("tautolog:{GROUP}:place", "so the save of a record fails")
    await worker.send("GROUP.dead", "receipt")
"""


def test_process_that_owes_redis_a_save_is_not_killed(broker, empty_redis, tmp_path, monkeypatch):
    env = Environment(broker.bootstrap, partitions=1)
    (tmp_path / "app.py").write_text(OWES.replace("GROUP", env.topic))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(supervisor, "LEAVE_SECONDS", 4)
    worker = Worker(env.topic, scale="1..2", stop_seconds=0, store=empty_redis.url)
    worker.on(env.topic)(print)
    place = f"tautolog:{{{env.topic}}}:place"

    async def stop_while_it_owes():
        await env.create()
        await env.send((b"key", b"value"))
        processes = supervisor.Supervisor(worker, [*COMMAND, "app:worker", "--bootstrap", broker.bootstrap], print)
        running = asyncio.create_task(processes.run())
        try:
            await until(lambda: processes.vitals()[0].owes_save)
            processes.stop()
            await asyncio.wait([running], timeout=supervisor.LEAVE_SECONDS + 1)
        finally:
            processes.stop()
            empty_redis.ask("DEL", place)
            await running

    asyncio.run(stop_while_it_owes())
    assert empty_redis.ask("EXISTS", place) == 1


LIFESPAN = """
import os
from tautolog.worker import Worker
def lifespan(worker):
    try:
        os.mkdir("failed")
    except FileExistsError:
        yield
        os.mkdir(f"ended-{os.getpid()}")
    else:
        raise OSError("no database")
worker = Worker("GROUP", lifespan=lifespan)
worker.on("GROUP")(print)
"""


@pytest.mark.skipif(not Path("/proc/self/task").exists(), reason="it looks for child processes in /proc")
def test_each_process_has_a_lifespan_and_starts_again_after_its_failure(supervised, tmp_path, monkeypatch):
    monkeypatch.setitem(globals(), "APP", LIFESPAN)
    shop = supervised()
    assert b" is ready" in shop.process.stdout.readline()
    children = shop.children()
    shop.process.terminate()
    _, errors = shop.process.communicate(timeout=TIMEOUT_S)
    assert sorted(path.name for path in tmp_path.glob("ended-*")) == sorted(f"ended-{pid}" for pid in children)
    assert (len(children), shop.process.returncode) == (2, 0)
    assert b"the lifespan failed at its start: OSError: no database" in errors
    assert b"ended with exit code 1" in errors


def test_metrics_health_and_status(supervised, tmp_path):
    shop = supervised("--metrics", "127.0.0.1:0", "--log-level", "info")
    port = next(
        found[1] for line in shop.process.stderr if (found := re.search(rb"metrics at http://127.0.0.1:(\d+)", line))
    )
    url = f"http://127.0.0.1:{port.decode()}"
    assert shop.process.stdout.readline()

    def get(path):
        try:
            with urllib.request.urlopen(url + path, timeout=TIMEOUT_S) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    assert get("/health") == (200, "ok\n")
    wait_for(lambda: get("/ready") == (200, "ok\n"))
    finished = r'tautolog_worker_finished_total{group="supervised-[0-9]+",topic="[^"]+",worker="([^"]+)"} 0.0'
    wait_for(lambda: len(set(re.findall(finished, get("/metrics")[1]))) == 2)
    names = set(re.findall(finished, get("/metrics")[1]))
    status = subprocess.run(
        [*COMMAND, "app:worker", "--status"], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    assert {line.split("\t")[0] for line in status.stdout.splitlines()} == names
