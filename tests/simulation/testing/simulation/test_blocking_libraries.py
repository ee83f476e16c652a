"""Libraries without asyncio run unmodified in the simulator, also when their host is killed."""

from __future__ import annotations

import threading

import pytest
import redis

pytestmark = pytest.mark.slow


def test_redis_client_blocks_and_reconnects(project):
    def test(world):
        server = world.redis()
        client = redis.from_url(server.url)
        waiting = world.host("reader").run(lambda: redis.from_url(server.url, socket_timeout=60).blpop(["jobs"], 30))
        threading.Event().wait(3)
        client.pipeline().rpush("jobs", "job").set("kept", 1).execute()
        assert waiting.result() == (b"jobs", b"job")
        server.restart()
        threading.Event().wait(1)
        assert client.get("kept") == b"1"

    assert not project.failure(test)


def test_django_starts_afresh_and_a_kill_rolls_back(project):
    project.write(
        settings="""
            from pathlib import Path
            INSTALLED_APPS = ["shop"]
            DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": Path(__file__).parent / "db.sqlite3"}}
        """,
        manage="""
            import os, sys
            from django.core.management import execute_from_command_line
            os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
            execute_from_command_line(sys.argv)
        """,
        shop__models="""
            from django.db import models
            class Order(models.Model):
                id = models.AutoField(primary_key=True)
        """,
        shop__management__commands__work="""
            import time
            from concurrent.futures import ThreadPoolExecutor
            from django.core.management import BaseCommand
            from django.db import transaction
            from shop.models import Order

            class Command(BaseCommand):
                def handle(self, **options):
                    with ThreadPoolExecutor() as pool:
                        list(pool.map(lambda _: Order.objects.create(), range(3)))
                    with transaction.atomic():
                        Order.objects.create()
                        time.sleep(10)
        """,
    )
    assert not project.failure("""
        import sqlite3, time

        def test(world):
            world.host("migration").run("manage.py", "migrate", "--run-syncdb").result()
            host = world.host("shop").run("manage.py", "work")
            time.sleep(5)
            host.restart()
            host.result()
            database = sqlite3.connect(__file__.replace("test_project.py", "db.sqlite3"))
            assert database.execute("SELECT count(*) FROM shop_order").fetchall() == [(7,)]
    """)
    assert not (project.root / "db.sqlite3").exists()


def test_fastapi_with_a_plain_endpoint_and_sqlalchemy(project):
    project.write(
        shop="""
        import time
        import fastapi, uvicorn
        from sqlalchemy import create_engine, func, orm, select

        class Base(orm.DeclarativeBase): ...

        class Order(Base):
            __tablename__ = "orders"
            id: orm.Mapped[int] = orm.mapped_column(primary_key=True)

        app, engine = fastapi.FastAPI(), create_engine("sqlite:///shop.db")
        Base.metadata.create_all(engine)

        @app.post("/")
        def order(seconds: int):
            with orm.Session(engine) as session, session.begin():
                session.add(Order())
                count = session.scalar(select(func.count(Order.id)))
                time.sleep(seconds)
                return count

        def main():
            uvicorn.run(app, host="0.0.0.0", port=80)
        """
    )
    assert not project.failure("""
        import threading, time
        import httpx, pytest

        def test(world):
            host = world.host("shop").run("shop:main")
            time.sleep(1)
            client = httpx.Client(base_url="http://shop", verify=False)
            assert client.post("/?seconds=1").json() == 1
            threading.Timer(1, host.restart).start()
            with pytest.raises(httpx.TransportError):
                client.post("/?seconds=3")
            time.sleep(1)
            assert client.post("/?seconds=0").json() == 2
            host.stop()
            assert world.until(lambda: not host.is_running, 10)
    """)


def test_worker_with_a_plain_handler_and_its_sqlite_store(project):
    project.write(
        orders="""
        import time
        from tautolog.worker import Worker

        worker = Worker("billing", bootstrap="kafka-1:9092", store="sqlite:///shop.db", guarantee="inbox")

        @worker.on("orders")
        def charge(order):
            order.transaction.execute("INSERT INTO charges VALUES (?)", [int(order.value)])
            time.sleep(0.5)
        """
    )
    test = """
        import sqlite3
        from kafka import KafkaProducer
        from orders import worker

        def test(world):
            cluster, database = world.kafka(topics={"orders": 1}), sqlite3.connect("shop.db")
            database.execute("CREATE TABLE charges (id)")
            producer = KafkaProducer(bootstrap_servers=cluster.bootstrap)
            for number in range(10):
                producer.send("orders", b"%d" % number)
            producer.close()
            host = world.host("billing").run(worker.run)
            assert world.until(lambda: len(database.execute("SELECT * FROM charges").fetchall()) == 3)
            host.restart()
            cluster.assert_processed("orders", lambda: database.execute("SELECT id FROM charges").fetchall())
    """
    assert not project.failure(test)
