"""Threads, blocking calls and signals in the simulator. Each test runs one forked process for each seed."""

from __future__ import annotations

import asyncio
import atexit
import http.client
import http.server
import os
import queue
import select
import signal
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

import pytest

sleep = vars(time)["sleep"]  # a test may not call it by its usual name, but here it takes no real time

OLD_CONDITION = threading.Condition()
OLD_QUEUE = queue.SimpleQueue()


class Counter(threading.local):
    def __init__(self, first, *, step):
        self.value, self.step = first, step


OLD_LOCAL = Counter(10, step=2)


def started(function, *arguments, **options):
    thread = threading.Thread(target=function, args=arguments, **options)
    thread.start()
    return thread


@pytest.mark.slow
def test_waits_take_simulated_time(project):
    def test(world):
        lock, began = threading.Lock(), time.monotonic()
        lock.acquire()
        assert not lock.acquire(timeout=10)
        assert not threading.Event().wait(10)
        assert not threading.Semaphore(0).acquire(timeout=10)
        for kind in (queue.Queue, queue.SimpleQueue):
            with pytest.raises(queue.Empty):
                kind().get(timeout=10)
        threading.Timer(10, lock.release).start()
        assert lock.acquire()
        with ThreadPoolExecutor(2) as pool:
            futures = {pool.submit(sleep, seconds): seconds for seconds in (30, 10, 5)}
            assert [futures[one] for one in as_completed(futures)] == [10, 5, 30]
        assert time.monotonic() - began == pytest.approx(90, abs=0.1)
        assert time.strftime("%Y") == str(time.gmtime().tm_year) == "2023"
        assert threading.enumerate() == [threading.main_thread()]

    assert not project.failure(test)


@pytest.mark.slow
def test_objects_that_are_older_than_the_run_work(project):
    def now(clock=time.monotonic):
        return clock()

    def count():
        OLD_LOCAL.value += OLD_LOCAL.step
        assert OLD_QUEUE.get() == "go"
        with OLD_CONDITION:
            OLD_QUEUE.put(OLD_LOCAL.value)
            OLD_CONDITION.notify()

    def test(world):
        OLD_LOCAL.value = 0
        started(count)
        sleep(1)
        with OLD_CONDITION:
            OLD_QUEUE.put("go")
            assert OLD_CONDITION.wait(5)
        assert now() == pytest.approx(1001, abs=0.1)
        assert (OLD_QUEUE.get(), OLD_LOCAL.value) == (12, 0)

    assert not project.failure(test)


@pytest.mark.slow
def test_nothing_is_patched_outside_a_test(project):
    def look():
        return (
            time.monotonic,
            threading.Thread.start,
            type(threading.Lock()).acquire,
            open,
            socket.getaddrinfo,
            Path.cwd(),
        )  # as the others

    before = look()
    assert not project.failure(lambda world: started(sleep, 1).join())
    assert look() == before


@pytest.mark.slow
def test_seed_chooses_the_order_of_threads(project, tmp_path_factory):
    orders = tmp_path_factory.mktemp("orders")

    def test(world):
        order, lock = [], threading.Lock()

        def add(name):
            for _ in range(4):
                with lock:
                    order.append(name)

        for thread in [started(add, name) for name in "abc"]:
            thread.join()
        (orders / "".join(order)).touch()

    assert not project.failure(test, seeds=6)
    first = set(orders.iterdir())
    assert not project.failure(test, seeds=6)
    assert len(first) > 3
    assert set(orders.iterdir()) == first


@pytest.mark.slow
def test_deadlock_is_found_with_the_lines_of_its_threads(project):
    def transfer(one, other):
        for _ in range(50):
            with one, other:
                pass

    def program():
        one, other = threading.Lock(), threading.Lock()
        started(transfer, one, other, name="forth")
        started(transfer, other, one, name="back")

    found = project.failure(lambda world: world.host("bank").run(program).result(), seeds=20, limit_seconds=5)
    assert found.count("with one, other:") == 2
    assert "bank, forth: " in found


@pytest.mark.slow
@pytest.mark.parametrize("step", ["clock", "event", "sleep"])
def test_busy_loop_lets_time_pass(project, step):
    def test(world):
        ended, call = [], {"clock": time.monotonic, "event": threading.Event().is_set, "sleep": lambda: sleep(0)}[step]
        threading.Timer(1, ended.append, [1]).start()
        while not ended:
            call()

    assert not project.failure(test)


@pytest.mark.slow
def test_loop_of_tiny_timeouts_needs_few_steps(project):
    def test(world):
        for _ in range(100):
            select.select([], [], [], 1e-6)
        assert world.now > 1

    assert not project.failure(test)


@pytest.mark.slow
def test_coroutine_that_blocks_stops_its_loop_but_not_the_threads(project):
    async def test(world):
        steps = []
        asyncio.get_running_loop().call_later(1, steps.append, "loop")
        threading.Timer(2, steps.append, ["thread"]).start()
        sleep(3)
        assert steps == ["thread"]
        await asyncio.to_thread(sleep, 1)
        assert steps == ["thread", "loop"]

    assert not project.failure(test)


@pytest.mark.slow
def test_program_may_need_the_loop_before_its_coroutine(project):
    async def test(world):
        assert await world.host("a").run(lambda: asyncio.gather(asyncio.sleep(1, "x"))).result() == ["x"]
        assert await world.host("b").run(lambda: asyncio.sleep(1, asyncio.get_running_loop())).result()

    assert not project.failure(test)


@pytest.mark.slow
def test_sockets_connect_hosts(project):
    class Hello(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"x" * 1_000_000)

    def test(world):
        server = world.host("web").run(lambda: http.server.ThreadingHTTPServer(("", 80), Hello).serve_forever())
        sleep(1)
        client = http.client.HTTPConnection("web", timeout=5)
        client.request("GET", "/")
        assert client.getresponse().read() == b"x" * 1_000_000
        with socket.create_connection(("web", 80), timeout=2) as idle:
            with pytest.raises(TimeoutError):
                idle.recv(1)
            assert select.select([idle], [idle], [], 1) == ([], [idle], [])
            server.kill()
            assert idle.recv(1) == b""
        sleep(1)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("web", 80))
        with pytest.raises(socket.gaierror):
            socket.create_connection(("elsewhere", 80))

    assert not project.failure(test)


@pytest.mark.slow
def test_plain_program_runs_its_own_event_loop(project):
    async def serve():
        stopping = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
        async with await asyncio.start_server(lambda _, writer: (writer.write(b"hi"), writer.close()), port=7):
            await stopping.wait()
        return "stopped"

    async def read():
        reader, writer = await asyncio.open_connection("server", 7)
        return await reader.read(), writer.close()

    def test(world):
        server = world.host("server").run(lambda: asyncio.run(serve()))
        sleep(1)
        assert asyncio.run(read())[0] == b"hi"
        server.stop()
        assert server.result() == "stopped"

    assert not project.failure(test)


@pytest.mark.slow
def test_stopped_process_ends_after_its_threads_and_atexit(project):
    steps = []

    def program():
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        atexit.register(steps.append, "atexit")
        pool = ThreadPoolExecutor()
        pool.submit(lambda: (sleep(5), steps.append("thread")))
        started(threading.Event().wait, daemon=True)
        try:
            sleep(100)
        finally:
            steps.append("finally")

    def test(world):
        host = world.host("service").run(program)
        sleep(1)
        host.stop()
        host.result()
        assert (steps, round(world.now)) == (["finally", "thread", "atexit"], 5)

    assert not project.failure(test)


@pytest.mark.slow
def test_pause_stops_all_threads(project):
    def test(world):
        ticks = []
        host = world.host("service").run(lambda: threading.Timer(2, lambda: ticks.append(world.now)).start())
        sleep(1)
        host.pause()
        sleep(9)
        host.resume()
        host.result()
        assert ticks == [pytest.approx(10, abs=0.1)]

    assert not project.failure(test)


@pytest.mark.slow
@pytest.mark.parametrize("end", [lambda: os._exit(1), lambda: os.kill(os.getpid(), signal.SIGTERM)])
def test_program_that_ends_itself_at_once_starts_again(project, end):
    steps = []

    def program():
        steps.append("start")
        try:
            end()
        finally:
            steps.append("finally")

    def test(world):
        world.host("service").run(program)
        sleep(1.5)
        assert steps == ["start", "start"]

    assert not project.failure(test)
