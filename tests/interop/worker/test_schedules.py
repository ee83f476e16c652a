"""Schedules with real processes and clocks, also on Apache Kafka, and the commands that meet their topics."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
import subprocess
import sys
import urllib.request
from itertools import pairwise

import psycopg
import pytest
from click.testing import CliRunner

from support.asking import ask_until
from support.served import TIMEOUT_S, wait_for
from support.workers import QUICK, Environment, running, until
from tautolog.cli.main import tautolog
from tautolog.worker import Reject, WorkerError, once

APP = f"""
import os
from tautolog.worker import Tick, Worker
worker = Worker("GROUP", kafka={QUICK!r})

def note(name, tick):
    with open(name, "a") as file:
        print(tick.at.isoformat(), tick.previous.isoformat(), tick.offset, os.getpid(), file=file)

@worker.every(1, zone="Asia/Kathmandu")
async def poll(tick: Tick):
    note("poll", tick)

@worker.every(1, processes=1)
def compute(tick: Tick):
    note("compute", tick)

@worker.every("0 0 29 2 *")
def leap(tick: Tick):
    pass
"""


def test_scaled_workers_run_each_tick_once_and_report_it(bootstrap, tmp_path):
    group = f"my {Environment(bootstrap).group}"
    (tmp_path / "app.py").write_text(APP.replace("GROUP", group))
    command = [sys.executable, "-m", "tautolog", "work", "app:worker", "--bootstrap", bootstrap]

    def calls(name):
        path = tmp_path / name
        return [tuple(line.split()) for line in path.read_text().splitlines()] if path.exists() else []

    def wait_for_more_calls():
        wanted = {name: len(calls(name)) + 2 for name in ("poll", "compute")}
        wait_for(lambda: all(len(calls(name)) >= count for name, count in wanted.items()))

    def metrics():
        url = re.search(r"http://\S+/metrics", (tmp_path / "log").read_text())[0]
        with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
            return response.read().decode()

    def shows_ticks():
        status = subprocess.run([*command, "--status"], cwd=tmp_path, capture_output=True, text=True, check=True).stdout
        rows = r"poll-0.*last tick \S+Z, next \S+Z", r"leap-0.*no tick yet, next \d+-02-29T00:00:00Z"
        return all(re.search(row, status) for row in rows)

    options = ["--scale", "2", "--metrics", "127.0.0.1:0", "--log-level", "info"]
    with (tmp_path / "log").open("w") as log, subprocess.Popen([*command, *options], cwd=tmp_path, stderr=log) as work:
        try:
            wait_for_more_calls()
            os.kill(int(calls("poll")[-1][-1]), signal.SIGKILL)
            wait_for_more_calls()
            ask_until(lambda: re.search(r'next_tick_timestamp_seconds\{.*schedule="leap".*\} [\d.]+e\+09', metrics()))
            ask_until(lambda: re.search(r'last_tick_timestamp_seconds\{.*schedule="poll"', metrics()))
            ask_until(shows_ticks)
        finally:
            work.terminate()
    assert work.returncode == 0
    for name in ("poll", "compute"):
        ticks = sorted({call[:3] for call in calls(name)})
        assert all(later[1] == earlier[0] for earlier, later in pairwise(ticks)), ticks
    assert calls("poll")[0][0].endswith("+05:45")


def test_dead_tick_is_redriven_but_no_reset_runs_old_ticks(bootstrap, tmp_path):
    env, calls = Environment(bootstrap), []
    worker = env.worker(store=f"sqlite:///{tmp_path}/state.db", guarantee="transactional")

    async def command(*arguments):
        return await asyncio.to_thread(CliRunner().invoke, tautolog, [*arguments, "--bootstrap", bootstrap])

    @worker.every(1)
    async def report(tick):
        calls.append((tick.at, tick.previous))
        if len(calls) == 1:
            raise Reject("the printer is out of paper")

    async def scenario():
        async with running(worker):
            await until(lambda: len(calls) >= 3)
            redrive = await command("dead-letters", "redrive", f"{env.group}.every.dead", "--all")
            assert (redrive.exit_code, redrive.output) == (0, f"redrove 1 message to {env.group}.every.report\n")
            await until(lambda: calls.count(calls[0]) == 2 and calls[-1] != calls[0])
        reset = "group", "reset", env.group, "--topic", f"{env.group}.every.report", "--to"
        for backwards in (["earliest"], ["1", "--again"], ["earliest", "--dry-run"]):
            refusal = await command(*reset, *backwards)
            assert (refusal.exit_code, "would run its old ticks again" in refusal.output) == (1, True)
        assert (await command(*reset, "latest")).exit_code == 0

    asyncio.run(scenario())
    calls.remove(calls[0])
    assert all(later[1] == earlier[0] for earlier, later in pairwise(sorted(calls)))


def test_command_that_a_stop_names_lets_a_schedule_go_on(broker, tmp_path):
    env, calls = Environment(broker.bootstrap), []

    async def work(store):
        worker, wanted = env.worker(store=f"sqlite:///{tmp_path}/{store}.db", guarantee="inbox"), len(calls) + 2
        worker.every(1, name="report")(lambda tick: calls.append(tick.at))
        async with running(worker) as (task,):
            await until(lambda: task.done() or len(calls) >= wanted)

    asyncio.run(work("first"))
    with pytest.raises(WorkerError, match="the store has been emptied or replaced") as stop:
        asyncio.run(work("second"))
    rebuild = shlex.split(str(stop.value).split("`")[1])[1:]
    assert CliRunner().invoke(tautolog, [*rebuild, "--bootstrap", env.bootstrap]).exit_code == 0
    asyncio.run(work("second"))
    assert calls == sorted(set(calls))


def test_ticks_run_again_after_a_restore_has_taken_back_the_effects_of_once(broker, postgresql):
    env, schema, effects = Environment(broker.bootstrap), postgresql.schema(), []

    def report(tick):
        with psycopg.connect(schema.url) as connection, once(tick, connection) as is_new:
            if is_new:
                effects.append(tick.at)

    async def work(count):
        worker = env.worker(store=schema.url)
        worker.every(1)(report)
        async with running(worker) as (task,):
            await until(lambda: task.done() or len(effects) >= count)

    asyncio.run(work(1))
    tables = [name for (name,) in schema.ask("SELECT tablename FROM pg_tables WHERE schemaname = current_schema()")]
    for table in tables:
        schema.ask(f"CREATE TABLE backup_{table} AS TABLE {table}")
    kept = len(effects)
    asyncio.run(work(kept + 3))
    for table in tables:
        schema.ask(f"DELETE FROM {table}")
        schema.ask(f"INSERT INTO {table} OVERRIDING SYSTEM VALUE TABLE backup_{table}")
    lost = effects[kept:]
    effects.clear()
    asyncio.run(work(len(lost)))
    assert effects[: len(lost)] == lost
