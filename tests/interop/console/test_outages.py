"""While a part of the cluster is down, the console and the commands say what they cannot see."""

import json
import os
import signal

from click.testing import CliRunner

from support.asking import ask_until
from support.observed import ask, console_url
from tautolog.cli.main import tautolog
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect

GROUPS = "abc"
"""Each has its own partition of the offsets topic."""


def start(serve, replicas):
    """Start three brokers. Each leads one partition of `orders` with ten records, and coordinates one group."""
    settings = {"offsets.topic.num.partitions": 3, "offsets.topic.replication.factor": replicas}
    cluster = serve(settings, brokers=3, arguments=("--console=127.0.0.1:0",))
    runner = CliRunner(env={"TAUTOLOG_BOOTSTRAP": cluster.bootstrap})
    records = "\n".join(json.dumps({"value": "v", "partition": number % 3}) for number in range(30))
    for line in (
        f"topic create orders --partitions 3 --replication-factor {replicas}",
        "produce orders --json",
        *(f"group reset {name} --topic orders --to earliest" for name in GROUPS),
    ):
        result = runner.invoke(tautolog, line, input=records)
        assert result.exit_code == 0, result.output
    url = console_url(cluster)
    ask_until(lambda: reading(url).get("totals", {}).get("lag") == 90)
    return cluster, url, lambda line: runner.invoke(tautolog, line)


def reading(url):
    return ask(url, "state")[1].get("reading", {})


def test_offline_partition_is_missing_from_no_total_in_silence(serve, tab, monkeypatch):
    cluster, url, run = start(serve, replicas=1)
    with connect(Cluster(cluster.bootstrap, {})) as link:
        group_of = {link.coordinator(name): name for name in GROUPS}
    cluster.end(3)
    ask_until(lambda: reading(url)["totals"]["offline"] == 2)

    state = reading(url)
    (orders,) = (row for row in state["topics"] if row["topic"] == "orders")
    assert (orders["state"], orders["records"], orders["at_least"]["records"]) == ("offline", None, 20)
    assert (state["totals"]["lag"], state["totals"]["at_least"]["lag"], state["lags"][-1][1]) == (None, 40, None)
    tab.visit(f"{url}#groups", f"{group_of[1]}\tEmpty\tclassic\torders\t0\t0\t≥ 20")
    tab.shows(f"{group_of[3]}\tUnknown\tclassic\torders\t?\t?\t?")
    tab.visit(f"{url}#records?name=orders", "20 records found. The search is incomplete. Partition")
    tab.visit(f"{url}#tail?name=orders", "Incomplete. 20 received")
    tab.visit("about:blank", "")

    monkeypatch.setattr("tautolog.client.cluster.TIMEOUT_SECONDS", 0)
    monkeypatch.setattr("tautolog.client.admin.groups.TIMEOUT_SECONDS", 0)
    described = run(f"group describe {group_of[1]}")
    assert (described.exit_code, described.stdout.count("\t10\t10\t")) == (1, 2)
    assert "the lag is unknown in 1 partition" in described.stderr
    listed = run("group list")
    assert (listed.exit_code, listed.stdout.count("Empty"), "may be incomplete" in listed.stderr) == (1, 2, True)
    assert run("topic describe orders").stderr == ""
    assert "COORDINATOR_NOT_AVAILABLE" in run(f"group describe {group_of[3]}").stderr


def test_nothing_is_in_sync_without_a_controller(serve, tab, monkeypatch):
    cluster, url, run = start(serve, replicas=3)
    os.kill(cluster.pid_of(3), signal.SIGSTOP)  # otherwise it could still help to move the partition of broker 2
    cluster.kill(2)
    cluster.kill(3)
    tab.visit(f"{url}#cluster", "may be out of date")
    tab.shows("Under-replicated\n?\nOffline\n?")
    tab.visit(f"{url}#topics", "orders\tunknown\t3\t3\t≥ 10")
    tab.visit(f"{url}#groups", "Groups ≥ 3")

    monkeypatch.setattr("tautolog.client.cluster.TIMEOUT_SECONDS", 0)
    described = run("topic describe orders")
    assert described.stdout.count("\t0\t10\n") == 1
    assert ("may be out of date" in described.stderr, described.stderr.count("orders:")) == (True, 2)

    cluster.stop()
    tab.shows("These numbers are from")
    assert tab.run("getComputedStyle(document.querySelector('.state'), '::before').content") == '"was "'
    tab.visit("about:blank", "")
    tab.errors.clear()  # the console has ended, too
