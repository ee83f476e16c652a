"""`tautolog recover` changes a directory only when it is told to, and refuses wrong input."""

import json
import shutil
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from support.command import command
from support.forking import Served
from tautolog.cli.main import tautolog
from tautolog.local.process import ChildProcess, until
from tautolog.local.python import TAUTOLOG
from tautolog.net.disk.directory import CONFIG


def files(root):
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def problems(broker):
    return json.loads(command("cluster", "health", "--json", "--bootstrap", broker.bootstrap)[1])["problems"]


@pytest.mark.parametrize("lost", ["", "1,", "one", "-1", "²"])
def test_lost_must_be_node_ids(lost, tmp_path):
    assert command("recover", tmp_path, f"--lost={lost}") == (64, f"--lost {lost}: write node ids, such as 1,2")


def test_only_an_accepted_recovery_of_a_stopped_node_changes_its_directory(tmp_path):
    root = tmp_path / "data" / "2"
    with Served(tmp_path, brokers=2) as cluster:
        assert command("topic", "create", "orders", "--bootstrap", cluster.bootstrap)[0] == 0
        assert "is in use" in command("recover", root, "--lost", 1, "--accept-data-loss")[1]
    before = files(root)
    code, text = command("recover", root.parent, "--lost", 1)
    assert (code, f"such as {root.parent / '1'}" in text) == (64, True)
    assert command("recover", root, "--lost", 5, "--accept-data-loss")[0] == 1
    shown = json.loads(command("recover", root, "--lost", 1, "--json")[1])
    assert (shown["recovered"], shown["node"], shown["voters"], shown["gone"]) == (False, 2, [1, 2], [])
    assert shown["in_sync"] + shown["behind"] == [{"topic": "orders", "partition": 0}]
    assert "add --restored" in command("recover", root)[1]
    assert json.loads(command("recover", root, "--restored", "--json")[1])["restored"]
    for _ in range(2):
        assert command("recover", root.parent / "1", "--restored", "--accept-data-loss")[0] == 0
    code, text = command("recover", root, "--restored", "--accept-data-loss")
    assert (code, "would create two clusters" in text) == (1, True)
    assert files(root) == before
    assert command("recover", root, "--lost", 1, "--accept-data-loss")[0] == 0
    assert command("fsck", root)[0] == 0
    assert "remains: start 2" in command("recover", root, "--lost", 1, "--accept-data-loss")[1]


def test_named_node_must_not_be_lost_and_only_a_lost_node_may_be_empty(tmp_path):
    assert command("recover", tmp_path, "--lost", "1,2", "--node", 2)[0] == 64
    assert command("recover", tmp_path, "--restored", "--node", 2)[0] == 64
    code, text = command("recover", tmp_path, "--lost", "1,2", "--node", 3, "--accept-data-loss")
    assert (code, text.startswith("nothing was changed"), files(tmp_path)) == (0, True, {})


def test_restore_on_each_host_makes_one_cluster_with_a_named_node_and_is_loud_without(tmp_path):
    restore = "--restored", "--accept-data-loss"
    roots = [tmp_path / "data" / str(node_id) for node_id in (1, 2, 3)]
    with Served(tmp_path, brokers=3) as cluster:
        assert command("topic", "create", "orders", "--bootstrap", cluster.bootstrap)[0] == 0
        assert command("recover", roots[1], *restore, "--node", 1)[0] == 0  # its node runs
    hosts = [shutil.copytree(root, tmp_path / f"host-{root.name}" / "data") for root in roots]
    before = [files(root) for root in roots]
    mistyped = CliRunner().invoke(tautolog, ["recover", str(roots[0]), *restore, "--node", "7"])
    assert "has no node 7" in mistyped.stderr
    skipped = json.loads(command("recover", roots[0], *restore, "--node", 2, "--json")[1])
    assert skipped == {"recovered": False, "skipped": True, "node": 1}
    codes, texts = zip(*(command("recover", root, *restore, "--node", 2) for root in roots), strict=True)
    assert codes == (0, 0, 0)
    assert ["nothing was changed" in text for text in texts] == [True, False, True]
    assert [files(root) for root in roots[::2]] == before[::2]
    with Served(tmp_path, brokers=3) as cluster:
        assert command("cluster", "health", "--wait", 60, "--bootstrap", cluster.bootstrap)[0] == 0

    for root, host in zip(roots, hosts, strict=True):
        assert "on no other node" in command("recover", host, *restore)[1].splitlines()[-1]
        shutil.rmtree(root)
        host.rename(root)
    cluster = Served(tmp_path, brokers=3)
    with ExitStack() as stack:
        stack.callback(cluster.stop)
        cluster.restart(1)  # alone, because a node that has seen the split does not become ready
        for root in roots[1:]:
            node = ChildProcess(root.name, [*TAUTOLOG, "serve", "--config", str(root / CONFIG)], cluster.log)
            stack.callback(node.end)
        first = SimpleNamespace(bootstrap=f"127.0.0.1:{cluster.address_of(1)[1]}")
        assert until(lambda: {problem["kind"] for problem in problems(first)} == {"other-quorum"}, 60)
        code, text = command("cluster", "health", "--bootstrap", first.bootstrap)
        assert (code, "Stop all nodes and keep all disks" in text, "new disk" in text) == (1, True, False)
        assert "the cluster is split" in cluster.log_text()


def test_command_that_a_start_names_accepts_the_damage_in_the_metadata(tmp_path):
    root = tmp_path / "data"
    with Served(tmp_path) as broker:
        for topic in ("damaged", "orders"):
            assert command("topic", "create", topic, "--bootstrap", broker.bootstrap)[0] == 0
    assert "its metadata is intact" in command("recover", root)[1]
    (segment,) = root.glob("__cluster_metadata-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"damaged", b"damagee"))
    for path in (segment.parent / "required-end", *root.glob("metadata-end")):
        path.unlink()  # as in the directory of an older release
    assert f"tautolog recover {root} --accept-data-loss" in command("fsck", root)[1]
    before = files(root)
    shown = json.loads(command("recover", root, "--json")[1])
    assert (shown["damaged_from"] > 0, shown["unknown_topics"], shown["unknown_partitions"]) == (True, [], [])
    assert files(root) == before
    assert "keep their data directories" in command("recover", root, "--accept-data-loss")[1]
    with Served(tmp_path) as broker:
        listed = command("topic", "list", "--bootstrap", broker.bootstrap)[1]
        assert "log.removals.paused\ttrue\tcluster" in command("cluster", "config", "--bootstrap", broker.bootstrap)[1]
        (problem,) = problems(broker)
        assert problem["advice"].endswith(f"log.removals.paused=false --bootstrap {broker.bootstrap}")
        assert command(*problem["advice"].rpartition(": tautolog ")[2].split())[0] == 0
        assert problems(broker) == []
    assert "orders" in listed
    assert "damage" not in listed

    (snapshot,) = segment.parent.glob("*.checkpoint")
    snapshot.write_bytes(snapshot.read_bytes()[:-1])
    assert f"tautolog recover {root} --accept-data-loss" in command("fsck", root)[1]
    assert command("recover", root, "--accept-data-loss")[0] == 0
    with Served(tmp_path) as broker:
        assert "orders" in command("topic", "list", "--bootstrap", broker.bootstrap)[1]
