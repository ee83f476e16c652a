"""`worker.send` gets its record acknowledged or raises: in real web servers, after a fork, and at the exit of a script."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from aiokafka import AIOKafkaConsumer, TopicPartition

from support.served import TIMEOUT_S
from support.workers import Environment

PATCH = "from gevent import monkey; monkey.patch_all()\n"
HEAD = """
import asyncio, atexit, os, sys, threading
from tautolog.worker import SendError, Worker
worker = Worker("shop", bootstrap=os.environ["BOOTSTRAP"], kafka={"request_timeout_ms": 30_000})
def send(value):
    return worker.send(os.environ["TOPIC"], value)
"""
WEB = """
from django.utils.asyncio import async_unsafe
from fastapi import FastAPI

if "--preload" in sys.argv:
    send("import")

def view(number):
    try:
        send(number if number != "large" else "x" * 5_000_000)
    except SendError:
        return "refused"
    async_unsafe(print)(end="")  # as each query of Django, this raises if it sees an event loop
    return "sent"

def wsgi(environ, start_response):
    answer = view(environ["PATH_INFO"][1:])
    start_response("200 OK", [])
    return [b'"%b"' % answer.encode()]

asgi = FastAPI()
asgi.get("/{number}")(view)
"""
GUNICORN = "gunicorn web:wsgi --bind fd://{fd} --no-control-socket --worker-tmp-dir . --timeout 120"


@pytest.fixture
def shop(broker):
    shop = Environment(broker.bootstrap)
    asyncio.run(shop.create())
    return shop


def environment(shop):
    """The host has a name, because its lookup needs a thread."""
    return os.environ | {"BOOTSTRAP": shop.bootstrap.replace("127.0.0.1", "localhost"), "TOPIC": shop.topic}


def written(shop):
    """The values that the topic has now. It does not wait for more."""

    async def read():
        async with AIOKafkaConsumer(bootstrap_servers=shop.bootstrap) as consumer:
            (end,) = (await consumer.end_offsets([TopicPartition(shop.topic, 0)])).values()
        return [one.value.decode() for one in await shop.read(shop.topic, end)]

    return asyncio.run(read())


@pytest.mark.parametrize(
    ("command", "first"),
    [
        pytest.param(f"{GUNICORN} -k gevent", "", id="gevent"),
        pytest.param(f"{GUNICORN} -k gevent --preload", "", id="gevent-after-fork"),
        pytest.param(f"{GUNICORN} -k gevent --preload", PATCH, id="gevent-before-fork"),
        pytest.param(f"{GUNICORN} --threads 4 --workers 2 --preload", "", id="threads-after-fork"),
        pytest.param("uvicorn web:asgi --fd {fd}", "", id="uvicorn"),
    ],
)
def test_each_request_has_its_record_or_an_error(shop, tmp_path, command, first):
    (tmp_path / "web.py").write_text(first + HEAD + WEB)
    numbers = [str(number) for number in range(20)]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        words = [sys.executable, "-m", *command.format(fd=listener.fileno()).split()]
        server = subprocess.Popen(words, cwd=tmp_path, env=environment(shop), pass_fds=[listener.fileno()])
    try:
        with httpx.Client(base_url=url, timeout=2 * TIMEOUT_S, trust_env=False) as web, ThreadPoolExecutor(5) as users:
            answers = list(users.map(lambda number: web.get(f"/{number}").json(), [*numbers, "large"]))
        found = written(shop)
    finally:
        server.terminate()
        server.wait(2 * TIMEOUT_S)
    assert answers == [*["sent"] * 20, "refused"]
    assert sorted(one for one in found if one != "import") == sorted(numbers)


SCRIPTS = {
    "forgotten await": """
async def main():
    send("a"), send("b")
asyncio.run(main())
""",
    "sys.exit in a loop": """
async def main():
    send("a"), send("b")
    sys.exit()
asyncio.run(main())
""",
    "atexit": """
atexit.register(send, "b")
atexit.register(send, "a")
""",
    "no thread can start": """
def refuse(_):
    raise RuntimeError("can't create new thread at interpreter shutdown")
threading.Thread.start = refuse
send("a"), send("b")
""",
    "thread that outlives the main one": """
threading.Thread(target=lambda: (threading.main_thread().join(), send("a"), send("b"))).start()
""",
    "child that exits": """
send("a")
if not os.fork():
    sys.exit()
os.wait()
send("b")
""",
    "child of a handler": """
from tautolog.worker.message import CURRENT_ATTEMPT, Outbox
CURRENT_ATTEMPT.set(Outbox(worker.outgoing))
if not os.fork():
    send("a"), send("b")
    os._exit(0)
os.wait()
""",
    "gevent": """
send("a"), send("b")
""",
    "gevent beside an event loop": """
import gevent
gevent.spawn(asyncio.run, asyncio.sleep(1000))
gevent.sleep(0)
send("a"), send("b")
os._exit(0)
""",
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_ends_quietly_with_its_records_written(shop, name):
    script = (PATCH if name.startswith("gevent") else "") + HEAD + SCRIPTS[name]
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", script]
    ended = subprocess.run(
        command, env=environment(shop), capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False
    )
    assert (ended.returncode, ended.stderr, written(shop)) == (0, "", ["a", "b"])
