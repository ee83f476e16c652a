"""Real brokers with a real store: a directory, or SeaweedFS."""

import asyncio
import json
import re
import signal
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from support.asking import ask_until
from support.forking import Served
from support.served import wait_for
from support.servers.s3_server import KEY, SECRET
from support.sizes import needs_minutes, size
from support.storage import disks
from support.tiered.tiered_topics import (
    SETTINGS,
    SIZE,
    TOPIC,
    ask,
    assert_has,
    await_upload,
    create,
    partition,
    problems,
    write,
)
from tautolog.client.remote_restore.bucket import Bucket
from tautolog.core.remote import keys
from tautolog.local.python import TAUTOLOG
from tautolog.net.stores.directory import UPLOADS


def objects(url):
    found = asyncio.run(Bucket(url, read_only=True).objects(""))
    return [one for one in found if "/=claim/" not in one.key]


def metric(served, name):
    address = re.findall(r"metrics at (\S+)", served.log_text())[-1]
    with urllib.request.urlopen(address) as answer:
        return float(re.search(rf"^{re.escape(name)} (\S+)$", answer.read().decode(), re.MULTILINE)[1])


@pytest.mark.parametrize("url", size(["s3"], ["directory", "s3"]), indirect=True)
def test_two_clusters_on_one_prefix_keep_their_own_records(serve, url):
    """Even with the same cluster id and the same topic."""
    options = ["--remote-storage", url, "--metrics", "127.0.0.1:0"]
    one, other = clusters = [serve(SETTINGS | {"cluster.id": "same"}, arguments=options) for _ in range(2)]
    for cluster, word in zip(clusters, (b"one", b"other"), strict=True):
        create(cluster)
        write(cluster, range(500), word)
        await_upload(cluster, 500)
    assert_has(one, range(500), b"one")
    row = partition(one)
    assert ask(one, "topic", "describe", TOPIC).split()[-2:] == [str(row["local_bytes"]), str(row["remote_bytes"])]
    topics = json.loads(ask(one, "top", "--json", "--interval", "100ms"))["topics"]
    (shown,) = (topic for topic in topics if topic["topic"] == TOPIC)
    assert (
        shown["remote_bytes"]
        == row["remote_bytes"]
        == metric(one, 'tautolog_remote_size_bytes{partition="0",topic="events"}')
    )
    configs = ask(one, "cluster", "config", "--broker", 1, "--all")
    assert url in configs
    assert not any(secret in configs + one.log_text() for secret in (KEY, SECRET))
    ask(one, "topic", "delete", TOPIC)
    ask_until(lambda: len({found.key.split("/")[2] for found in objects(url)}) == 1)
    assert_has(other.restart(), range(500), b"other")
    assert [cluster.stop() for cluster in clusters] == [0, 0]


@pytest.mark.parametrize("kind", size(["directory"], ["directory", "s3"]))
def test_outage_stops_nothing_but_uploads_and_is_reported(serve, request, tmp_path, kind):
    server = request.getfixturevalue("s3") if kind == "s3" else None
    url = server.url if server else str(tmp_path / "store")
    broker = serve(SETTINGS, arguments=["--remote-storage", url, "--metrics", "127.0.0.1:0"])
    create(broker)
    write(broker, range(300))
    await_upload(broker, 300)
    with ExitStack() as outage:
        if server:
            server.process.send(signal.SIGSTOP)
            outage.callback(server.process.send, signal.SIGCONT)
        else:
            outage.callback(Path(url, UPLOADS).rename(tmp_path / "away").rename, Path(url, UPLOADS))
        write(broker, range(300, 900))
        wait_for(lambda: f"the remote storage {url} is down" in broker.log_text())
        assert problems(broker) == {"remote-storage-down"}
        assert metric(broker, "tautolog_remote_storage_up") == 0
        assert metric(broker, "tautolog_remote_copy_lag_bytes") > 400 * SIZE
        assert_has(broker, range(300, 900))
    await_upload(broker, 900)
    wait_for(lambda: "available again" in broker.log_text())
    assert_has(broker, range(900))
    assert problems(broker) == set()


def unpublished(url):
    found = [upload for one in objects(url) if (upload := keys.upload_of(one.key))]
    return {name for name, _ in found} - {name for name, suffix in found if suffix == keys.PUBLISHED}


def test_leaders_that_are_killed_during_uploads_lose_nothing_and_leave_nothing(serve, url):
    kills = size(1, 4)
    # The rate makes an upload last long enough for the test to see it.
    slow = {"remote.log.manager.copy.max.bytes.per.second": 4 << 20}
    cluster = serve(SETTINGS | slow, brokers=3, arguments=["--remote-storage", url])
    create(cluster)
    for turn in range(kills):
        ask_until(lambda: len(partition(cluster)["isr"]) == 3)
        leader, before = partition(cluster)["leader"], unpublished(url)
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(write, cluster, range(500 * turn, 500 * (turn + 1)))
            wait_for(lambda before=before: unpublished(url) - before)
            cluster.kill(leader)
            writing.result()
        cluster.restart(leader)
    await_upload(cluster, 500 * kills)
    assert_has(cluster, range(500 * kills))
    ask_until(lambda: not unpublished(url))
    ask_until(
        lambda: sum(one.size for one in objects(url) if one.key.endswith(".data")) == partition(cluster)["remote_bytes"]
    )
    assert "is complete" in ask(cluster, "restore", "--remote-storage", url, TOPIC, "--check")


@pytest.mark.skipif(bool(disks.missing()), reason=str(disks.missing()))
@needs_minutes(10)
def test_brokers_take_more_than_their_disks_hold(s3, tmp_path):
    """The disks are nested mounts of one namespace, because one command starts all brokers."""
    disk_mb, local_mb, written = size((60, 8, 10**8), (300, 64, 3 * 10**9))
    mounts = "".join(f'mkdir -p "$0/{n}" && mount -t tmpfs -o size={disk_mb}m none "$0/{n}" && ' for n in (1, 2, 3))
    numbers = range(written // SIZE)
    with disks.Disk(tmp_path / "data", 1) as disk:
        subprocess.run([*disk.prefix, "sh", "-c", f"{mounts} true", tmp_path / "data"], check=True)
        with Served(
            tmp_path, brokers=3, arguments=["--remote-storage", s3.url], program=[*disk.prefix, *TAUTOLOG]
        ) as cluster:
            options = ["--config", "remote.storage.enable=true", "--config", f"local.retention.bytes={local_mb}MiB"]
            options += size(["--config", "segment.bytes=4MiB"], [])
            ask(cluster, "topic", "create", TOPIC, *options)
            write(cluster, numbers)
            assert_has(cluster, numbers)
            ask_until(lambda: partition(cluster)["remote_bytes"] > 0.9 * written)
            ask_until(lambda: problems(cluster) == set())
