"""A busy broker uses the memory of its answers again, and returns it when it is idle, or after a while."""

import platform
import subprocess
import sys
from pathlib import Path

import pytest

from support.served import wait_for
from support.wire.raw_client import FETCH, RawClient, fetch_request
from tautolog.local.served import Served
from tautolog.protocol.messages.fetch import FetchPartition

PARTITIONS = 24
PAGES = PARTITIONS * 900_000 // 4096


@pytest.fixture(autouse=True)
def without_settings_of_glibc(monkeypatch):
    """A broker leaves such settings as they are. A local cluster of Dask puts one into the environment of the tests."""
    for name in ("MALLOC_TRIM_THRESHOLD_", "MALLOC_MMAP_THRESHOLD_", "MALLOC_ARENA_MAX", "GLIBC_TUNABLES"):
        monkeypatch.delenv(name, raising=False)


def page_faults(pid):
    return int(Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[7])


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has these settings")
def test_large_answers_need_no_new_pages_and_an_idle_broker_returns_them(tmp_path):
    request = fetch_request("large", 0, max_bytes=50_000_000)
    request.topics[0].partitions = [FetchPartition(index, partition_max_bytes=10**6) for index in range(PARTITIONS)]
    with Served(tmp_path) as broker, RawClient(broker.address) as client:
        assert client.create("large", PARTITIONS) == 0
        for index in range(PARTITIONS):
            assert client.produce("large", [bytes(900_000)], index) == (0, 0)
        idle_mb = broker.resident_mb()

        def is_whole():
            return all(part.records for part in client.ask(FETCH, 11, request).responses[0].partitions)

        assert wait_for(is_whole)  # the responses to a new connection begin small
        before = page_faults(broker.pid)
        for _ in range(10):
            assert wait_for(is_whole)
        assert page_faults(broker.pid) - before < 4 * PAGES
        assert wait_for(lambda: broker.resident_mb() < idle_mb + 10)


BURST = """
import asyncio, os, sys
from tautolog.local.process import resident_mb
from tautolog.net import allocator

def burst():
    return [b"x" * (1 << 20) for _ in range(40)]

async def main():
    allocator.IDLE_S, allocator.IDLE_SHARE = 0.01, float(sys.argv[1])
    allocator.share_arena()
    allocator.start()
    before = resident_mb(os.getpid())
    buffers = await asyncio.to_thread(burst) if sys.argv[2] == "thread" else burst()
    buffers.clear()
    assert resident_mb(os.getpid()) > before + 30, "the memory is not kept"
    for _ in range(10 * allocator.KEPT_ROUNDS):
        await asyncio.sleep(allocator.IDLE_S)
        if resident_mb(os.getpid()) < before + 10:
            return
    raise AssertionError("the memory is not returned")

asyncio.run(main())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="it needs glibc")
@pytest.mark.parametrize("idle_share", ["-1", "inf"], ids=["always busy", "always idle"])
@pytest.mark.parametrize("place", ["loop", "thread"])
def test_the_memory_of_a_burst_is_returned_under_a_steady_load(idle_share, place):
    done = subprocess.run([sys.executable, "-c", BURST, idle_share, place], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
