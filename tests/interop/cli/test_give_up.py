"""A partition whose records are gone waits, and the advice of `cluster health` leads to a healthy cluster."""

import json
import re
import shutil

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.served import wait_for
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect


def at(served, *arguments, **options):
    return command(*arguments, "--bootstrap", served.bootstrap, **options)


def problem(served, kind):
    """Wait until `cluster health` reports this kind, and return it."""
    found = []

    def reported():
        found[:] = [
            one for one in json.loads(at(served, "cluster", "health", "--json")[1])["problems"] if one["kind"] == kind
        ]
        return found

    ask_until(reported)
    return found[0]


def follow(served, advice):
    steps = re.findall(r"tautolog (cluster .+?)(?=, |;|$)", advice)
    assert steps
    for words in steps:
        code, text = command(*words.split())
        assert code == 0, (words, text)
    assert at(served, "cluster", "health", "--wait", "60")[0] == 0


def values(served):
    return at(served, "consume", "orders", "--from", "earliest")[1].split()


def create(served, *options):
    assert at(served, "topic", "create", "orders", "--partitions", "1", *options)[0] == 0
    assert at(served, "produce", "orders", stdin=b"apples\n")[0] == 0


def test_only_replica_waits_for_its_folder_or_for_the_operator(tmp_path):
    with Served(tmp_path) as served:
        create(served)
        served.stop()
        (folder,) = served.data.glob("orders-0@*")
        folder.rename(tmp_path / "elsewhere")
        for _ in range(2):
            assert problem(served.restart(), "replica-lost")["partitions"]
        served.stop()
        (tmp_path / "elsewhere").rename(folder)
        assert values(served.start()) == ["apples"]

        served.stop()
        shutil.rmtree(folder)
        advice = problem(served.start(), "replica-lost")["advice"]
        assert at(served, "cluster", "give-up", "orders:1") == (1, f"{served.bootstrap} has no partition orders:1")
        assert at(served, "cluster", "give-up", "orders")[0] == at(served, "cluster", "give-up")[0] == 64
        assert "orders:0 would continue" in at(served, "cluster", "give-up", "orders:0", "--dry-run")[1]
        assert problem(served, "no-leader")
        follow(served, advice)
        assert at(served, "produce", "orders", stdin=b"pears\n")[0] == 0
        assert values(served.restart()) == ["pears"]


def test_intact_replica_leads_if_the_last_one_has_lost_its_folder(tmp_path):
    with Served(tmp_path, {"min.insync.replicas": 1}, brokers=3) as served:
        # The third broker keeps the quorum. Without one, the last replica may never learn that it commits alone, and then it can lose nothing.
        create(served, "--replication-factor", "2")
        intact, last = served.data.glob("*/orders-0@*")
        served.end(int(intact.parent.name))
        assert values(served) == ["apples"]
        served.end(int(last.parent.name))
        shutil.rmtree(last)
        served.restart(int(intact.parent.name)).restart(int(last.parent.name))
        assert at(served, "cluster", "health", "--wait", "60")[0] == 0
        assert values(served) == ["apples"]
        follow(served, problem(served, "records-maybe-lost")["advice"])
        assert "records-maybe-lost" not in at(served, "cluster", "health", "--json")[1]


def test_dead_broker_with_the_only_replica(tmp_path):
    with Served(tmp_path, brokers=4) as served:
        create(served, "--replication-factor", "1")
        (folder,) = served.data.glob("*/orders-0@*")
        served.kill(int(folder.parent.name))
        problem(served, "no-leader")
        with connect(
            Cluster(served.bootstrap, {})
        ) as link:  # a broker that has just ended is still listed for a moment
            wait_for(lambda: len(link.metadata([]).brokers) == 3)
        follow(served, problem(served, "broker-down")["advice"])
        assert at(served, "produce", "orders", stdin=b"pears\n")[0] == 0
        assert values(served) == ["pears"]
