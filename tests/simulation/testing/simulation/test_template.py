"""Simulated tests are forked from one template process, and cannot tell that from a fresh process."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from support.served import is_alive, wait_for
from support.sizes import size

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow
needs_template = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a template")

CONFTEST = """
import json, os, pathlib, signal, sys
import pytest

CLIENTS = sorted({"aiokafka", "kafka", "confluent_kafka", "redis", "fakeredis"} & sys.modules.keys())

@pytest.fixture
def note(request):
    def write(**facts):
        facts |= {"pid": os.getpid(), "parent": os.getppid(), "session": int(os.environ["SESSION"])}
        draft = pathlib.Path(__file__).with_name("draft")
        draft.write_text(json.dumps(facts))
        draft.rename(draft.with_name(f"{request.node.name}.json"))
    return write

@pytest.fixture
def probe(note):
    '''Describes the process, and saves the time of the seeds.'''
    note(
        clients=CLIENTS, folder=os.getcwd(), path=sys.path, program=sys.argv[0], umask=os.umask(0o22),
        blocked=list(signal.pthread_sigmask(signal.SIG_BLOCK, [])), hash=hash("a"), colour=os.environ.get("COLOUR"),
        first_test=FIRST_TEST,
    )
    pytest.skip()

def pytest_runtest_setup(item):
    if not item.config.option.sim_report:
        getattr(item.module, f"before_{item.name}", lambda: None)()

FIRST_TEST = os.environ.get("PYTEST_CURRENT_TEST")
os.environ.setdefault("SESSION", str(os.getpid()))
"""
HEAD = """
import os, signal, sys, time
import psutil, pytest
from tautolog.testing import simulated

def probing():
    return simulated(seeds=1, faults=())(lambda world, probe: None)
"""
OPTIONS = ("-p", "tautolog.testing.plugin", "-p", "no:cacheprovider", "-W", "error", "-rA")


@pytest.fixture(autouse=True)
def _project(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")  # the other plugins would take most of the time
    monkeypatch.delenv("SESSION", raising=False)
    pytester.makeconftest(CONFTEST)


def notes(test):
    return json.loads(Path(f"{test}.json").read_text("utf-8"))


def is_fork(test):
    return notes(test)["parent"] != notes(test)["session"]


CHANGES = """
UNCLOSED = open(f"{os.getpid()}.txt", "w")
UNCLOSED.write("flushed at the exit")

test_first = probing()

def before_test_moved():
    os.chdir("..")
    sys.path.insert(0, os.getcwd())

test_moved = probing()

def before_test_variables():
    os.environ.update(COLOUR="green", PYTHONPATH="/added")

test_variables = probing()

def before_test_umask():
    os.umask(0o27)

test_umask = probing()

def before_test_crash():
    [template] = psutil.Process().children()
    template.kill()
    os.waitid(os.P_PID, template.pid, os.WEXITED | os.WNOWAIT)

@pytest.fixture
def crash():
    os._exit(7)

@simulated(seeds=1, faults=())
def test_crash(world, crash): ...

@pytest.fixture
def kill_template(note):
    assert os.getppid() != int(os.environ["SESSION"])
    os.kill(os.getppid(), signal.SIGKILL)
    note()
    pytest.skip()

@simulated(seeds=1, faults=())
def test_template_is_killed(world, kill_template): ...
"""


@needs_template
def test_template_serves_until_the_session_changes_what_a_process_inherits(pytester):
    pytester.makepyfile(test_suite=HEAD + CHANGES)
    result = pytester.runpytest_subprocess(*OPTIONS)
    result.assert_outcomes(skipped=5, failed=1)
    result.stdout.fnmatch_lines(["*test_crash*", "The process of the simulation ended with exit code 7:"])
    names = ["test_first", "test_moved", "test_variables", "test_umask", "test_template_is_killed"]
    assert all(map(is_fork, names))
    templates = [notes(name)["parent"] for name in names]
    assert [templates.index(pid) for pid in templates] == [0, 0, 2, 3, 4]
    assert not any(map(is_alive, templates))

    first, moved, variables, umask, _ = map(notes, names)
    assert first["clients"] == []
    assert Path(f"{first['pid']}.txt").read_text("utf-8") == "flushed at the exit"
    assert moved | {"pid": 0} == first | {"pid": 0, "first_test": "test_suite.py::test_moved (call)"}
    assert variables["colour"] == "green"
    assert "/added" in variables["path"]
    assert umask["umask"] == 0o27

    pytester.runpytest_subprocess(*OPTIONS, "--sim-fresh", "-k", "test_first")
    assert not is_fork("test_first")
    ids = {"pid": 0, "parent": 0, "session": 0}
    assert notes("test_first") | ids == first | ids


LEAK_CHECKS = """
import unittest

def leftovers():
    process = psutil.Process()
    sockets = [socket for socket in process.net_connections("unix") if socket.fd > 2]
    return process.children() + sockets if process.pid == int(os.environ["SESSION"]) else []

@pytest.fixture(scope="class")
def checked():
    yield
    assert not leftovers()

@pytest.mark.usefixtures("checked")
class TestWithFixture:
    @simulated(seeds=1, faults=())
    def test_first(self, world, probe): ...

class TestWithoutFixture:
    @simulated(seeds=1, faults=())
    def test_second(self, world, probe): ...

test_third = probing()

def test_plain():
    assert not leftovers()

@pytest.mark.usefixtures("probe_elsewhere")
class TestOfUnittest(unittest.TestCase):
    @simulated(seeds=1, faults=())
    def test_fourth(self, world): ...

    def tearDown(self):
        assert not leftovers()

@pytest.fixture
def probe_elsewhere(request):
    if request.config.option.sim_report:
        request.getfixturevalue("probe")
"""


@needs_template
def test_other_tests_and_teardowns_see_no_process_and_no_socket_of_the_template(pytester):
    pytester.makepyfile(test_suite=HEAD + LEAK_CHECKS)
    pytester.runpytest_subprocess(*OPTIONS).assert_outcomes(passed=1, skipped=4)
    assert all(map(is_fork, ["test_first", "test_second", "test_third"]))
    assert notes("test_second")["parent"] == notes("test_third")["parent"]
    assert not is_fork("test_fourth")


OTHER_MODULE = """
import sqlite3, sys, types
sys.modules["sqlite3"] = types.ModuleType("sqlite3")
vars(sys.modules["sqlite3"]).update(vars(sqlite3))
"""
OTHER_CLASS = "import queue\nqueue.Queue = type('Queue', (queue.Queue,), {})"
OTHER_FILE = """
import os, secrets, shutil, sys
os.makedirs("vendor", exist_ok=True)
shutil.copy(secrets.__file__, "vendor")
sys.path.insert(0, "vendor")
"""
LATE_FILE = """
import secrets, shutil
if int(os.environ["SESSION"]) != os.getpid() and not os.path.exists("secrets.py"):
    shutil.copy(secrets.__file__, ".")
"""
LOGGING = "import logging.config\nlogging.config.dictConfig({'version': 1})"
HOOK = "import psutil\ndef pytest_runtest_call():\n    assert not psutil.Process().children()"
THREAD = "import threading, time\nthreading.Thread(target=time.sleep, args=[999], daemon=True).start()"
OBSTACLES = {
    "module": ("conftest", OTHER_MODULE, "a conftest.py or a plugin changes sqlite3"),
    "hook": ("conftest", HOOK, "a conftest.py has the hook pytest_runtest_call"),
    "logger": ("conftest", LOGGING, "a conftest.py or a plugin changes the logger"),
    "thread": ("sitecustomize", THREAD, "a thread starts with each Python process"),
    "class": ("conftest", OTHER_CLASS, "a conftest.py or a plugin changes queue.Queue"),
    "file": ("conftest", OTHER_FILE, "a conftest.py or a plugin changes secrets"),
    "late file": ("conftest", LATE_FILE, "a conftest.py or a plugin changes secrets"),
    "assertion": ("conftest", "import sys\nassert 'greenlet' not in sys.modules", "assert 'greenlet' not in"),
    "tracer": ("sitecustomize", "import sys\nsys.setprofile(lambda *_: None)", "a debugger or a coverage tool"),
}


@needs_template
@pytest.mark.parametrize("obstacle", size(list(OBSTACLES)[:2], list(OBSTACLES)))
def test_fresh_process_runs_the_test_if_a_fork_would_differ(pytester, obstacle):
    file, code, reason = OBSTACLES[obstacle]
    with Path(f"{file}.py").open("a", encoding="utf-8") as module:
        module.write(f"\n{code}")
    failing = "@pytest.fixture\ndef broken(note):\n    note()\n    raise KeyError('its own error')\n"
    pytester.makepyfile(test_suite=f"{HEAD}{failing}@simulated(seeds=1, faults=())\ndef test_it(world, broken): ...")
    result = pytester.runpytest_subprocess(*OPTIONS)
    result.stdout.fnmatch_lines(["*KeyError: 'its own error'", "*could not be forked*", f"*{reason}*"])
    assert not is_fork("test_it")


@needs_template
def test_module_that_the_template_cannot_import_is_named_in_a_warning(pytester):
    pytester.makepyfile(test_suite=f"{HEAD}test_it = probing()")
    result = pytester.runpytest_subprocess(*OPTIONS, "-o", "sim_preload=aiokafak")
    result.assert_outcomes(skipped=1, warnings=1)
    result.stdout.fnmatch_lines(["*the setting sim_preload has no effect*", "*No module named 'aiokafak'"])


def test_other_systems_start_a_fresh_process(pytester):
    other_system = "from tautolog.testing.simulation.template import handle\nhandle.is_supported = lambda: False\n"
    pytester.makepyfile(test_suite=f"{HEAD}{other_system}test_it = probing()")
    pytester.runpytest_subprocess(*OPTIONS).assert_outcomes(skipped=1)
    assert not is_fork("test_it")


DIGESTS = """
import asyncio, random, uuid

@pytest.fixture
def digests(note, request):
    yield
    report = request.config.pluginmanager.get_plugin("tautolog-inner").outcome.report
    note(digests=report.digests, faults=report.faults)

async def produce(bootstrap):
    from aiokafka import AIOKafkaProducer
    async with AIOKafkaProducer(bootstrap_servers=bootstrap) as producer:
        while True:
            for key in {"a", "b", "c", None}:
                await producer.send("orders", f"{key} {uuid.uuid4()} {random.random()} {time.time()}".encode())
            await asyncio.sleep(1)

test_before = probing()

@simulated(seeds=SEEDS, fault_seconds=5)
async def test_orders(world, digests):
    kafka = await world.kafka(topics={"orders": 2})
    world.host("shop").run(produce, kafka.bootstrap)
    await world.healed()
"""


@needs_template
def test_seed_has_one_digest_in_a_later_fork_and_alone_in_a_fresh_process(pytester):
    count = size(2, 20)
    pytester.makepyfile(test_suite=f"{HEAD}SEEDS = {count}\n{DIGESTS}")
    options = (*OPTIONS, "-W", "default")
    pytester.runpytest_subprocess(*options).assert_outcomes(passed=1, skipped=1)
    forked = notes("test_orders")
    assert is_fork("test_orders")
    assert forked["faults"]
    assert len(set(forked["digests"].values())) == count

    preloading = ("-o", "sim_preload=aiokafka fakeredis")  # it imports numpy, which starts threads
    pytester.runpytest_subprocess(*options, *preloading).assert_outcomes(passed=1, skipped=1)
    assert is_fork("test_orders")
    assert notes("test_before")["clients"] == ["aiokafka", "fakeredis", "redis"]
    assert notes("test_orders")["digests"] == forked["digests"]

    pytester.runpytest_subprocess(*options, "--sim-fresh", "-k", "test_orders").assert_outcomes(passed=1)
    assert not is_fork("test_orders")
    assert notes("test_orders")["digests"] == forked["digests"]


ENDLESS = """
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell lets its background jobs ignore the signal

@pytest.fixture
def resource():
    yield os.path.abspath("running")
    open("torn down", "w").close()

@simulated(seeds=1, faults=())
def test_it(world, resource):
    open(resource, "w").close()
    while True:
        pass
"""


@needs_template
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL], ids=["interrupted", "killed"])
def test_no_process_outlives_pytest_and_the_fixtures_are_torn_down(pytester, number):
    pytester.makepyfile(test_suite=HEAD + ENDLESS)
    with subprocess.Popen([sys.executable, "-m", "pytest", *OPTIONS], start_new_session=True) as session:
        try:
            wait_for(Path("running").exists)
            template, fork, seed = psutil.Process(session.pid).children(recursive=True)
            session.send_signal(number)
            wait_for(lambda: not any(is_alive(process.pid) for process in (session, template, fork)))
            assert not is_alive(seed.pid)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(session.pid, signal.SIGKILL)
    assert Path("torn down").exists()
