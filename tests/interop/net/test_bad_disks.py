"""Three real brokers, of which one has a full or a stalled disk: a real producer goes on, and `cluster health` is red meanwhile."""

import json
import re
import sys
from contextlib import closing

import pytest
from kafka import KafkaProducer

from support.asking import ask_until
from support.command import command
from support.served import wait_for
from support.sizes import size
from support.storage import disks
from tautolog.local.python import TAUTOLOG
from tautolog.local.served import Served

STALLING = """
import os, sys, time

call, sign = sys.argv.pop(1), sys.argv.pop(1)

def stalling(descriptor, *more, real=getattr(os, call)):
    while os.path.exists(sign) and "/data/2" in os.readlink(f"/proc/self/fd/{descriptor}"):
        time.sleep(0.05)
    return real(descriptor, *more)

setattr(os, call, stalling)
if call == "fsync":
    os.fdatasync = stalling
from tautolog.cli.main import main
main()
"""


def kinds_of_problems(cluster):
    _, text = command("cluster", "health", "--json", "--bootstrap", cluster.bootstrap)
    return {problem["kind"] for problem in json.loads(text)["problems"]}


def outlives(cluster, kind, begin, end):
    def write():
        sent = [producer.send("t", bytes(10_000), partition=index) for index in range(3)]
        return [one.get(60).offset for one in sent]

    assert not command("topic", "create", "t", "--partitions", "3", "--bootstrap", cluster.bootstrap)[0]
    with closing(KafkaProducer(bootstrap_servers=cluster.bootstrap.split(","), acks="all")) as producer:
        assert write() == [0, 0, 0]
        begin()
        assert write() == [1, 1, 1]
        wait_for(lambda: re.search("broker 2 (does not work|has stopped sending heartbeats)", cluster.log_text()))
        assert write() == [2, 2, 2]
        # The log line comes before each broker knows the new in-sync replicas.
        ask_until(lambda: {kind, "under-replicated"} <= kinds_of_problems(cluster))
        end()
        assert not command("cluster", "health", "--wait", "60", "--bootstrap", cluster.bootstrap)[0]
        assert write() == [3, 3, 3]
    assert cluster.log_text().count("the disk works again") <= 1
    assert "Traceback" not in cluster.log_text()


@pytest.mark.skipif(disks.missing() is not None, reason=str(disks.missing()))
def test_full_disk(tmp_path):
    with (
        disks.Disk(tmp_path / "data" / "2", 32) as disk,
        Served(tmp_path, brokers=3, program=(*disk.prefix, *TAUTOLOG)) as cluster,
    ):
        outlives(cluster, "disk-full", disk.fill, disk.free)


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize(
    ("call", "fsync", "kind"),
    [
        ("fsync", "interval", "disk-stalled"),
        *size([], [("fsync", "always", "disk-stalled"), ("pwrite", "interval", "broker-down")]),
    ],
)
def test_stalled_disk(tmp_path, call, fsync, kind):
    sign = tmp_path / "stalled"
    with Served(tmp_path, brokers=3, fsync=fsync, program=(sys.executable, "-c", STALLING, call, str(sign))) as cluster:
        outlives(cluster, kind, sign.touch, sign.unlink)
