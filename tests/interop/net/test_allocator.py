"""A busy broker uses the memory of its answers again, and an idle one returns it."""

import platform
from pathlib import Path

import pytest

from support.raw_client import FETCH, RawClient, fetch_request
from support.served import wait_for
from tautolog.local.served import Served
from tautolog.protocol.messages.fetch import FetchPartition

PARTITIONS = 24
PAGES = PARTITIONS * 900_000 // 4096


def page_faults(pid):
    return int(Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[7])


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has these settings")
def test_large_answers_need_no_new_pages_and_an_idle_broker_returns_them(tmp_path):
    request = fetch_request("large", 0, max_bytes=50_000_000)
    request.topics[0].partitions = [FetchPartition(index, partition_max_bytes=10**6) for index in range(PARTITIONS)]
    with Served(tmp_path) as broker, RawClient(broker.address) as client:
        assert client.create("large", PARTITIONS) == 0
        for index in range(PARTITIONS):
            assert client.produce("large", [bytes(900_000)], index) == (0, 0)
        idle_mb, before = broker.resident_mb(), page_faults(broker.pid)
        for _ in range(10):
            assert all(part.records for part in client.ask(FETCH, 11, request).responses[0].partitions)
        assert page_faults(broker.pid) - before < 4 * PAGES
        assert wait_for(lambda: broker.resident_mb() < idle_mb + 10)
