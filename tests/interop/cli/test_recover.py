"""`tautolog recover` changes a directory only when it is told to, and refuses wrong input."""

import json

import pytest

from support.command import command
from tautolog.local.served import Served


def files(root):
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def problems(broker):
    return json.loads(command("cluster", "health", "--json", "--bootstrap", broker.bootstrap)[1])["problems"]


@pytest.mark.parametrize("lost", ["", "1,", "one", "-1", "²"])
def test_lost_must_be_node_ids(lost, tmp_path):
    assert command("recover", tmp_path, f"--lost={lost}") == (64, f"--lost {lost}: write node ids, such as 1,2")


@pytest.mark.slow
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


@pytest.mark.slow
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
