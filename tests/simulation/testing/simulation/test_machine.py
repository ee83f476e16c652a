"""A simulated program sees nothing of the real machine, and finds servers at the addresses that it has in its code."""

from __future__ import annotations

import asyncio
import datetime as dt
import multiprocessing
import os
import platform
import resource
import shutil
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from zoneinfo import ZoneInfo

import attrs
import psutil
import pytest
import redis
from confluent_kafka import Producer
from kafka import KafkaProducer

from tautolog.sim import plan as plans
from tautolog.testing.simulation.exploring import Explorer
from tautolog.testing.simulation.run import Settings, processors_of

pytestmark = pytest.mark.slow
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="it asks what only Linux has")


def most_at_once():
    """How many of 40 requests `asyncio.to_thread` runs at the same time."""
    running, counts = [], []

    def request():
        running.append(None)
        counts.append(len(running))
        time.sleep(1)
        running.pop()

    async def main():
        await asyncio.gather(*(asyncio.to_thread(request) for _ in range(40)))
        return max(counts)

    return main()


@on_linux
def test_each_way_to_count_processors_gives_the_same_number(project):
    def count():
        return {
            os.cpu_count(),
            getattr(os, "process_cpu_count", os.cpu_count)(),
            multiprocessing.cpu_count(),
            len(os.sched_getaffinity(0)),
            os.sysconf("SC_NPROCESSORS_ONLN"),
            psutil.cpu_count(),
            psutil.cpu_count(logical=False),
            len(psutil.cpu_percent(percpu=True)),
            len(psutil.Process().cpu_affinity()),
            Path("/proc/cpuinfo").read_text("utf-8").count("processor"),
            ThreadPoolExecutor()._max_workers - 4,
        }

    def test(world):
        assert world.host("a").run(count).result() == {13}
        assert world.host("b").run(most_at_once).result() == 17

    assert not project.failure(test, processors=13)


def test_seeds_draw_few_and_many_processors():
    drawn = {processors_of(Settings(), seed) for seed in range(30)}
    assert min(drawn) == 1
    assert max(drawn) > 32


def test_plan_has_the_processors_and_an_older_one_gets_those_of_its_seed(project, monkeypatch):
    def test(world):
        raise AssertionError(f"{os.cpu_count()} processors")

    with monkeypatch.context() as patch:
        patch.setattr(os, "cpu_count", lambda: 13)
        assert "13 processors" in project.failure(test)
    [path] = project.root.glob(".tautolog/*.json")
    plan = plans.read(path)

    def replay(plan):
        return Explorer(test, Settings(), "test", project.root).replay(plan).failure

    assert "replay matches" in (failure := replay(plan))
    assert "13 processors" in failure
    assert f"{processors_of(Settings(), 0)} processors" in replay(attrs.evolve(plan, settings={}))


@on_linux
def test_ids_name_no_real_process(project):
    real, most = os.getpid(), int(Path("/proc/sys/kernel/pid_max").read_text("utf-8"))

    def look():
        process = psutil.Process()
        assert min(os.getpid(), os.getppid(), os.getpgrp(), os.getsid(0), threading.get_native_id()) > most
        assert (process.pid, process.parent().pid, process.children()) == (os.getpid(), os.getppid(), [])
        assert (process.name(), process.memory_info().rss, process.cpu_percent(0.1)) == ("python", 64 << 20, 0)
        assert psutil.pids() == [os.getppid(), os.getpid()]
        assert Path("/proc/self").resolve().name == str(os.getpid())
        assert not Path(f"/proc/{real}").exists()
        return os.getpid()

    def test(world):
        earlier = world.host("a").run(look).result()
        os.kill(os.getppid(), 0)
        for ask in (lambda: os.kill(earlier, 0), lambda: os.getpgid(real), lambda: os.sched_getaffinity(real)):
            with pytest.raises(ProcessLookupError):
                ask()

    assert not project.failure(test)


@on_linux
def test_each_host_is_an_idle_machine_with_its_own_name_and_limits(project, monkeypatch):
    def look(name):
        names = socket.gethostname(), socket.getfqdn(), platform.node(), os.uname().nodename, os.environ["HOSTNAME"]
        assert {*names, Path("/etc/hostname").read_text("utf-8").strip()} == {name}
        assert os.getloadavg() == (0, 0, 0)
        assert psutil.virtual_memory().total == os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") == 16 << 30
        assert shutil.disk_usage(".").free == 128 << 30
        assert not Path("/sys/fs/cgroup").exists()
        assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss == 64 << 10
        assert (resource.getrlimit(resource.RLIMIT_NOFILE)[0], os.nice(1)) == (1024, 1)
        resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))  # the real limit would let the next host open no file
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (3, 3)
        assert time.clock_gettime(time.CLOCK_REALTIME) == pytest.approx(time.time(), abs=0.1)
        began = time.process_time()
        time.sleep(5)
        assert time.process_time() - began == pytest.approx(5, abs=0.1)

    def test(world):
        for name in "ab":
            world.host(name).run(look, name).result()

    monkeypatch.delenv("HOSTNAME", raising=False)
    assert not project.failure(test)


def test_time_zone_is_utc_unless_a_host_has_its_own(project, monkeypatch):
    def hours():
        time.sleep(1)  # the other host runs meanwhile
        return dt.datetime.now().astimezone().utcoffset() / dt.timedelta(hours=1)

    def test(world):
        hosts = world.host("a").run(hours, env={"TZ": "JST-9"}), world.host("b").run(hours)
        assert [host.result() for host in hosts] == [9, 0]
        with Path("/etc/localtime").open("rb") as file:
            assert dt.datetime.now(ZoneInfo.from_file(file)).tzname() == "UTC"

    monkeypatch.delenv("TZ", raising=False)
    assert not project.failure(test)


def test_aliases_lead_to_the_servers(project):
    def send():
        for address in ("localhost:9092", "127.0.0.1:9092", "kafka.shop.svc:29092", "10.0.0.7:9092"):
            producer = Producer({"bootstrap.servers": address})
            producer.produce("orders", b"1")
            assert producer.flush(10) == 0
            assert KafkaProducer(bootstrap_servers=address).send("orders", b"2").get(10).offset % 2 == 1
        assert redis.Redis().incr("orders") == 1
        socket.create_connection(("registry", 80)).close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("kafka.shop.svc", 9092))
        with socket.create_server(("", 9092)), socket.create_connection(("localhost", 9092)) as own:
            assert own.getpeername() == ("shop", 9092)

    def test(world):
        with pytest.raises(ValueError, match="'kafka' is not an address"):
            world.kafka(aliases="kafka")
        world.kafka(2, {"orders": 1}, aliases="localhost:9092, kafka.shop.svc:29092,10.0.0.7:9092")
        with pytest.raises(ValueError, match="already leads to kafka-1"):
            world.redis(aliases=["127.0.0.1:9092"])
        world.redis(aliases=["localhost:6379"])
        world.schema_registry(aliases=["registry:80"])
        world.host("shop").run(send).result()

    assert not project.failure(test, limit_seconds=30)
