"""`@simulated` and its options, in pytest processes of their own."""

from __future__ import annotations

from pathlib import Path

import coverage
import pytest

from support.sizes import size

pytest_plugins = ["pytester"]


def run(pytester, *options):
    """Run pytest, and return what it printed."""
    return pytester.runpytest_subprocess("-p", "no:cacheprovider", *options).stdout.str()


@pytest.mark.slow
def test_doublecheck_finds_a_test_that_reads_the_real_world(pytester):
    pytester.makepyfile("""
import asyncio
from pathlib import Path

import pytest
from tautolog.testing import simulated

@simulated(faults=())
async def test_other_run_each_time(world):
    with Path(__file__).with_name("runs").open("a") as file:
        file.write("x")
    await asyncio.sleep(Path(__file__).with_name("runs").stat().st_size)
""")
    output = run(pytester, "--sim-seeds", "2", "--sim-doublecheck")
    assert "The same seed gave two different runs. This happened with the seeds 0, 1." in output
    assert Path("runs").read_text("utf-8") == "xxxx"


CONFTEST = """
import os, pathlib, threading, uuid, warnings
from unittest import mock

import pytest
import prices

def note(text):
    with pathlib.Path(__file__).with_name("notes").open("a") as file:
        print(text, file=file)

def pytest_addoption(parser):
    parser.addoption("--variant", default="old")
    parser.addoption("--region", default="none")

@pytest.fixture(scope="session", autouse=True)
def server():
    note("server up")
    os.environ["SERVER"] = "up"
    yield {"port": 80}
    note("server down")

@pytest.fixture(scope="session")
def locked():
    note("lock up")
    yield threading.Lock()
    note("lock down")

@pytest.fixture(scope="session")
def discounted():
    note("discount")
    prices.TABLE["tea"] = 1

@pytest.fixture(scope="session")
def name():
    return uuid.uuid4().hex

@pytest.fixture(scope="session")
def patched():
    with mock.patch("platform.system", lambda: "Patched"):
        yield

@pytest.fixture
def order(request, record_property):
    note("order")
    print("printed by a fixture")
    warnings.warn("warned by a fixture")
    record_property("colour", "green")
    return request.config.getoption("--variant"), request.config.getoption("--region")

@pytest.fixture
def broken_teardown():
    yield
    raise OSError("the teardown fails")
"""
SUITE = """
import os, pathlib, platform, time
import prices
from tautolog.testing import simulated

@simulated(seeds=2, faults=())
def test_first(world, order, server, name, patched, discounted):
    assert (order, server, os.environ["SERVER"]) == (("new", "eu"), {"port": 80}, "up")
    assert (platform.system(), prices.TABLE, time.tzname[0]) == ("Patched", {"tea": 1}, "UTC")
    assert world.host("shop").run("prices:total", 2).result() == 4
    pathlib.Path(__file__).with_name("name").write_text(name)
    print("printed by a seed")

def test_plain(server, name, locked):
    assert pathlib.Path("name").read_text() == name
    server["port"] = 81

@simulated(seeds=1, faults=())
def test_second(world, server, locked, broken_teardown):
    assert server == {"port": 81}
"""
PRICES = """import threading, time
TABLE = {}
def total(count):
    results = []
    def add():
        time.sleep(1)
        results.append(2)
    threads = [threading.Thread(target=add) for _ in range(count)]
    for thread in threads:
        thread.start()
    time.sleep(2)
    if not results:
        return None
    return sum(results)
"""


@pytest.mark.slow
def test_options_fixtures_and_coverage_are_as_in_any_other_test(pytester, monkeypatch):
    """One session for all, because each start of pytest takes a second."""
    monkeypatch.setenv("TZ", "JST-9")
    pytester.makeconftest(CONFTEST)
    pytester.makeini("[pytest]\naddopts = --region eu --cov=prices --cov-branch --junitxml=junit.xml")
    pytester.makepyfile(test_suite=SUITE, prices=PRICES)
    output = run(pytester, "--variant", "new", "-rP", "--basetemp=kept")

    assert "1 failed, 2 passed" in output
    assert "Error in the teardown of the test" in output
    assert "OSError: the teardown fails" in output
    for text in ("printed by a fixture", "UserWarning: warned by a fixture", "Seed 1:\nprinted by a seed"):
        assert text in output
    assert 'name="colour" value="green"' in Path("junit.xml").read_text("utf-8")

    # A fixture that patches, or whose value cannot be copied, runs in both processes, but never in both at once.
    notes = ["server up", "discount", "discount", "order", *["lock up", "lock down"] * 2, "server down"]
    assert Path("notes").read_text("utf-8").splitlines() == notes
    assert "the fixture locked was torn down and set up again" in output

    measured = coverage.Coverage(config_file=False)
    measured.load()
    assert measured.analysis("prices.py")[2] == [13]
    assert {(6, 7), (12, 14)} <= set(measured.get_data().arcs(str(Path("prices.py").resolve())))


DJANGO_TEST = """
import pytest
from shop.models import Charge
from tautolog.testing import simulated

@pytest.fixture
def first(db):
    Charge.objects.create(amount=1)

@simulated(seeds=2, faults=(), limit_seconds=1)
def test_charge(world, first):
    assert world.host("shop").run("shop.service:main").result() == [1]
    assert [charge.amount for charge in Charge.objects.all()] == [1, 2]
"""
DJANGO_SERVICE = """
import django

def main():
    django.setup()
    from shop.models import Charge
    before = [charge.amount for charge in Charge.objects.all()]
    Charge.objects.create(amount=2)
    return before
"""
DATABASES = [{"NAME": "shop.db"}, {"NAME": ":memory:"}, {"NAME": "shop.db", "TEST": {"NAME": "test.db"}}]


@pytest.mark.slow
@pytest.mark.parametrize("database", size(DATABASES[:1], DATABASES))
def test_hosts_have_the_database_of_pytest_django(pytester, database):
    databases = {"default": {"ENGINE": "django.db.backends.sqlite3", **database}}
    pytester.makeini("[pytest]\nDJANGO_SETTINGS_MODULE = shop.settings\npythonpath = .")
    files = {
        "shop/__init__": "",
        "shop/settings": f"INSTALLED_APPS = ['shop']\nDATABASES = {databases}",
        "shop/models": "from django.db import models\nclass Charge(models.Model):\n    amount = models.IntegerField()",
        "shop/service": DJANGO_SERVICE,
    }
    pytester.makepyfile(test_shop=DJANGO_TEST, **files)
    assert "1 passed" in run(pytester)
    assert not Path("shop.db").exists()


WORK_TEST = """
import pytest
from tautolog.testing import simulated
from tautolog.worker import Worker

pytest.register_assert_rewrite("migrate")  # as pytest does for an installed package with a plugin

@simulated(seeds=1, faults=())
async def test_work(world):
    kafka = await world.kafka(topics={"orders": 1})
    host = world.host("shop")
    world.host("setup").run("migrate")
    assert await world.until((world.folder / "migrated").exists, 120)
    host.run("tautolog", "work", "shop:worker", "--bootstrap", kafka.bootstrap)
    for name in ("first", "after a restart"):
        await Worker("test", bootstrap=kafka.bootstrap).send("orders", name)
        assert await world.until((world.folder / name).exists, 120)
        host.kill()
        host.restart()
"""
WORKER = """
from pathlib import Path
from tautolog.worker import Worker

worker = Worker("shop")
worker.on("orders")(lambda message: Path(message.value.decode()).write_text("handled"))
"""


@pytest.mark.slow
def test_host_runs_the_work_command(pytester):
    pytester.makepyfile(test_shop=WORK_TEST, shop=WORKER, migrate="open('migrated', 'w').close()")
    assert "1 passed" in run(pytester)
