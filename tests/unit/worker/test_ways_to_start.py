"""A worker's settings mean the same in `tautolog work`, in `run` and in the test client, or the worker says that they do not."""

from __future__ import annotations

import asyncio
import threading
from unittest import mock

import pytest

from tautolog.worker import AsyncTestClient, TestClient, UsageError, Worker, running
from tautolog.worker.handling.handler_task import HandlerTask
from tautolog.worker.worker import apply_command_line


@pytest.fixture
def started(monkeypatch):
    """Calls `run` with both variables set, and returns the cluster and the store that it would open."""
    monkeypatch.setenv("TAUTOLOG_BOOTSTRAP", "127.0.0.1:1")
    monkeypatch.setenv("TAUTOLOG_STORE", "sqlite:///of-variable")
    monkeypatch.setattr(running, "run", run := mock.AsyncMock())

    def start(worker):
        asyncio.run(worker.run())
        options = run.call_args.args[0]
        return options.bootstrap, options.store

    return start


def test_variables_are_the_defaults(started, caplog):
    assert started(Worker("shop")) == ("127.0.0.1:1", "sqlite:///of-variable")
    assert caplog.text == ""


def test_second_store_is_refused_unless_the_command_line_has_chosen_it(started):
    worker = Worker("shop", store="memory:")
    with pytest.raises(UsageError, match="TAUTOLOG_STORE"):
        started(worker)
    apply_command_line(worker, {"store": "sqlite:///of-option"})
    assert started(worker)[1] == "sqlite:///of-option"


def test_run_names_what_only_the_command_applies(started, monkeypatch, caplog):
    monkeypatch.setenv("TAUTOLOG_COMMAND_CONFIG", "client.properties")
    assert started(Worker("shop", bootstrap="127.0.0.1:9092", scale=3))[0] == "127.0.0.1:9092"
    assert all(name in caplog.text for name in ("TAUTOLOG_BOOTSTRAP", "TAUTOLOG_COMMAND_CONFIG", "scale=3"))


def test_retry_after_a_timeout_waits_for_the_thread_in_any_event_loop(monkeypatch):
    worker, begun, released, events = Worker("shop"), threading.Event(), threading.Event(), []
    wait = HandlerTask.wait_for_threads
    monkeypatch.setattr(HandlerTask, "wait_for_threads", lambda task: released.set() or wait(task))

    def slow():
        begun.set()
        released.wait(60)
        events.append("thread")

    @worker.on("orders", timeout=0.01, retries=1)
    async def handler(message):
        if message.attempt == 1:
            result = asyncio.get_running_loop().run_in_executor(None, slow)
            begun.wait(60)
            await result
        events.append("retry")
        released.set()

    with TestClient(worker) as client:
        client.send("orders", 1)
    assert events == ["thread", "retry"]


@pytest.mark.parametrize("stops", [True, False])
def test_run_within_a_test_client_waits_for_its_stop_or_for_the_end_of_the_client(stops):
    worker, handled = Worker("shop", bootstrap="127.0.0.1:1"), []
    worker.on("orders")(handled.append)

    async def scenario():
        async with AsyncTestClient(worker) as client:
            run = asyncio.create_task(worker.run())
            await client.send("orders", 1)
            assert not run.done()
            if stops:
                worker.stop()
                await run
            await client.send("orders", 2)
        await run

    asyncio.run(scenario())
    assert len(handled) == 2
