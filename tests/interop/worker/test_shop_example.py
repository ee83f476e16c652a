"""`examples/shop.py` books each order once while its web server, its worker, the broker and the database are killed."""

from __future__ import annotations

import asyncio
import signal
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import httpx
import pytest

from support.servers import postgresql_server
from support.workers import Environment
from tautolog.local.ports import free_port
from tautolog.local.process import ChildProcess

EXAMPLES = Path(__file__).parents[3] / "examples"
ORDERS, STOCK = 60, 500
QUICK = """
from shop import worker
worker.kafka |= {"session_timeout_ms": 3000, "heartbeat_interval_ms": 200}
"""


@pytest.mark.skipif(not postgresql_server.find(), reason=postgresql_server.MISSING)
def test_each_order_is_booked_and_reminded_once(serve, tmp_path):
    settings = {"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000"}
    broker, port = serve(settings=settings), free_port()
    (tmp_path / "quick.py").write_text(f"import sys\nsys.path.append({str(EXAMPLES)!r}){QUICK}")
    commands = {
        "web": ["uvicorn", "shop:app", "--app-dir", str(EXAMPLES), "--port", str(port)],
        "worker": ["tautolog", "work", "quick:worker"],
    }
    with ExitStack() as stack:
        database, parts = stack.enter_context(postgresql_server.PostgresqlServer()), {}
        connection = {"DATABASE_URL": database.url, "TAUTOLOG_BOOTSTRAP": broker.bootstrap, "REMIND_SECONDS": "3"}
        web = stack.enter_context(httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=60, trust_env=False))

        def restart(name):
            if name in parts:
                parts[name].end(signal.SIGKILL)
            command, log = [sys.executable, "-m", *commands[name]], tmp_path / f"{name}.log"
            parts[name] = ChildProcess(name, command, log, environment=connection, folder=tmp_path)
            stack.callback(parts[name].end, signal.SIGKILL)

        async def eventually(condition):
            async with asyncio.timeout(120):
                while True:
                    with suppress(httpx.TransportError):
                        if condition():
                            return
                    await asyncio.sleep(0.1)

        async def place(*numbers, product="tea"):
            for number in numbers:
                order = {"id": str(number), "customer": f"c{number % 7}", "product": product, "quantity": 2}
                await eventually(lambda order=order: web.post("/orders", json=order).status_code == 202)

        def booked(number):
            return eventually(lambda: web.get(f"/orders/{number}").json()["booked"])

        async def scenario():
            env = Environment(broker.bootstrap, partitions=2)
            for env.topic in ("reminders", "orders"):
                await env.create()
            restart("worker")
            restart("web")
            await eventually(lambda: web.put("/products/tea", json={"stock": STOCK}).is_success)
            assert web.post("/orders", json={"id": "0"}).status_code == 422
            await place(99, product="coffee")
            await env.send((b"c1", b'{"id": "98"}'))
            await place(*range(20))
            await booked(0)
            paid = web.post("/orders/0/payment").json()
            await place(*range(10, 30))  # ten for the second time
            database.kill()
            assert (
                web.post("/orders", json={"id": "30", "customer": "c", "product": "tea", "quantity": 2}).status_code
                == 503
            )
            database.start()
            await place(*range(30, 40))
            await booked(30)
            await place(*range(40, 50))
            broker.kill()
            await place(*range(45, 55))  # it needs no Kafka
            assert database.ask("SELECT count(*) FROM tautolog_outbox WHERE topic = 'orders'")[0][0] >= 5
            parts["worker"].end(signal.SIGKILL)  # its relay has a page, and the lease
            restart("web")
            broker.restart()
            restart("worker")
            await place(*range(50, ORDERS))
            done = "SELECT count(*) FROM orders WHERE paid OR reminders > 0"
            await eventually(lambda: database.ask(done) == [(ORDERS,)])
            return paid, await env.read("orders.dead", 2)

        paid, letters = asyncio.run(scenario())
        assert parts["worker"].end() == 0
        reminders = dict(database.ask("SELECT id::integer, reminders FROM orders WHERE booked"))
        assert reminders == dict.fromkeys(range(ORDERS), 1) | {0: paid["reminders"]}
        assert database.ask("SELECT stock FROM products") == [(STOCK - 2 * ORDERS,)]
        assert database.ask("SELECT * FROM tautolog_outbox") == []
    assert "failed, run" not in (tmp_path / "worker.log").read_text()
    reasons = b" ".join(value for letter in letters for _, value in letter.headers)
    assert b"there is not enough coffee" in reasons
    assert b"customer" in reasons
