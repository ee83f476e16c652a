"""Real brokers start from directories that were moved, copied or restored."""

import json
import re
import shutil
import tomllib
from contextlib import ExitStack

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.served import TIMEOUT_S
from support.tiered.tiered_topics import SETTINGS, TOPIC, ask, assert_has, await_upload, create, problems, write


def test_two_copies_of_a_cluster_run_side_by_side(tmp_path):
    with Served(tmp_path / "original", brokers=3) as original:
        command("produce", "orders", "--bootstrap", original.bootstrap, stdin=b"seed\n")
        configs = tomllib.loads((original.data / "1" / "node.toml").read_text("utf-8"))
    assert not any(value.startswith("/") for value in configs.values())
    shutil.copytree(original.data, tmp_path / "copy" / "data")
    with ExitStack() as running:
        running.callback(original.stop)
        original.restart(1, 2, 3)  # from their files, so at the ports that the metadata of the copy has, too
        copy = running.enter_context(Served(tmp_path / "copy", brokers=3))
        for name, cluster in (("original", original), ("copy", copy)):
            command("produce", "orders", "--bootstrap", cluster.bootstrap, stdin=f"{name}\n".encode())
        for name, cluster in (("original", original), ("copy", copy)):
            assert "is healthy" in ask(cluster, "cluster", "health", "--wait", str(TIMEOUT_S))
            assert ask(cluster, "consume", "orders") == f"seed\n{name}\n"
    assert "controller.former.addresses" in (copy.data / "1" / "node.toml").read_text("utf-8")


def test_restored_broker_reads_again_after_the_advised_commands(serve, tmp_path):
    store = tmp_path / "store"
    broker = serve(SETTINGS, arguments=["--remote-storage", str(store)])
    create(broker)
    write(broker, range(600))
    await_upload(broker, 600)
    broker.stop()
    shutil.copytree(broker.data, tmp_path / "backup")
    bases = sorted({int(one.name[:20]) for one in store.rglob("*.data")})
    ask(broker.start(), "topic", "delete-records", TOPIC, "--before", str(bases[2]))
    ask_until(lambda: min(int(one.name[:20]) for one in store.rglob("*.data")) == bases[2])
    broker.stop()
    shutil.rmtree(broker.data)
    (tmp_path / "backup").rename(broker.data)
    broker.start()
    for kind in ("remote-storage-read-only", "remote-data-missing"):
        ask_until(lambda kind=kind: kind in problems(broker))
        found = json.loads(command("cluster", "health", "--json", "--bootstrap", broker.bootstrap)[1])["problems"]
        advice = next(one["advice"] for one in found if one["kind"] == kind)
        ask(broker, *re.search(r": tautolog ([^:]+) --bootstrap \S+$", advice)[1].split())
    ask_until(lambda: "remote-data-missing" not in problems(broker))
    assert_has(broker, range(bases[2], 600))
