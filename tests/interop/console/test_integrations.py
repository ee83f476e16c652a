"""`tautolog console` with a secured cluster, and with the stores of real workers."""

import asyncio
import re
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest

from support.observed import DEAD, ask, shown_places
from support.served import Program, wait_for
from support.servers import redis_setups
from support.wire.raw_client import RawClient
from support.wire.secured import Secured
from support.workers import running, until
from tautolog.worker import Worker


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with Secured(tmp_path_factory.mktemp("secured")) as broker:
        yield broker


@contextmanager
def console(*options):
    """Run the command, and yield the address that it prints."""
    line = [sys.executable, "-m", "tautolog", "console", "--listen=127.0.0.1:0", *options]
    with Program(line, stdout=subprocess.PIPE, text=True) as process:
        yield re.search(r"console at (\S+)", process.stdout.readline())[1]
        process.terminate()


def options_for(config, folder):
    file = folder / "client.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in config.items()), "utf-8")
    return "--bootstrap", config["bootstrap.servers"], "--command-config", str(file)


@pytest.mark.parametrize(
    "client",
    [
        {"listener": "SASL_SSL", "mechanism": "SCRAM-SHA-512"},
        {"listener": "SASL_SSL", "mechanism": "OAUTHBEARER"},
        {"listener": "SSL", "certificate": "ann"},
    ],
    ids=["scram", "oauth", "certificate"],
)
def test_console_reads_and_changes_a_secured_cluster(secured, tmp_path, client):
    topic, dead = tmp_path.name, f"{tmp_path.name}.dead"
    headers = {name: value.decode() for name, value in DEAD} | {"__dlq.errors.topic": topic}
    with console("--write", *options_for(secured.client_config(**client), tmp_path)) as url:
        assert ask(url.partition("#")[0], "state")[0] == 401
        problems = ask(url, "state")[1]["reading"]["health"]
        assert [problem["kind"] for problem in problems] == ["certificate-expired"]  # that of another listener
        for method, body in (
            ("create-topic", {"topic": topic}),
            ("create-topic", {"topic": dead}),
            ("send", {"topic": dead, "record": {"value": "v", "headers": headers}}),
            ("redrive", {"topic": dead}),
            ("reset-group", {"group": topic, "topic": topic, "to": "earliest"}),
            ("configs", {"topic": topic}),
            ("delete-topic", {"topic": dead, "confirmation": dead}),
        ):
            if method == "redrive":
                body["places"] = shown_places(url, dead, 0)
            status, response = ask(url, method, **body)
            assert status == 200, response
        assert [record["value"] for record in ask(url, "records", topic=topic)[1]["records"]] == ["v"]
        group = wait_for(lambda: ask(url, "state", group=topic)[1]["reading"]["group"])
        assert [row["lag"] for row in group["partitions"]] == [1]


@pytest.mark.parametrize(
    ("client", "reason"),
    [({"listener": "SASL_SSL", "password": "wrong"}, "refuses the user"), ({"listener": "EXPIRED"}, "expired")],
)
def test_console_that_cannot_connect_ends_with_the_reason(secured, tmp_path, client, reason):
    line = [sys.executable, "-m", "tautolog", "console", "--listen=127.0.0.1:0"]
    options = options_for(secured.client_config(**client), tmp_path)
    ended = subprocess.run([*line, *options], capture_output=True, text=True, timeout=120, check=False)
    assert (ended.returncode, reason in ended.stderr) == (1, True), ended.stderr


@pytest.mark.parametrize("kind", ["redis", "postgresql"])
def test_console_shows_a_worker_and_says_when_its_store_is_down(broker, tmp_path, request, kind):
    name = tmp_path.name
    with RawClient(broker.address) as client:
        client.create(name)
        client.produce(name, [b"1", b"2"])

    async def work(url):
        worker = Worker(name, bootstrap=broker.bootstrap, store=store)

        @worker.on(name)
        async def handle(message):
            pass

        async def finished():
            reports = (await asyncio.to_thread(ask, url, "workers"))[1]["workers"]
            await asyncio.sleep(0.2)
            return [(report["group"], report["finished"], report["lag"]) for report in reports]

        async def is_reported():
            return await finished() == [(name, 2, {f"{name}-0": 0})]

        async with running(worker):
            await until(is_reported)
            return await asyncio.to_thread(ask_without_store)  # a blocked loop would cost the worker its membership

    def ask_without_store():
        with console("--bootstrap", broker.bootstrap, "--store", unreachable) as other:
            return ask(other, "workers")

    with ExitStack() as stack:
        if kind == "redis":
            store = stack.enter_context(redis_setups.running(kind, tmp_path)).url
        else:
            store = request.getfixturevalue("postgresql").schema().url
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        unreachable = f"{kind}://ann:s3cret@127.0.0.1:{closed.getsockname()[1]}/0"
        status, response = asyncio.run(
            work(stack.enter_context(console("--bootstrap", broker.bootstrap, "--store", store)))
        )
    assert (status, "s3cret" in response["error"]) == (502, False), response
