"""The files that each release wrote open whole.

The worker's stores are in `tests/interop/worker/`: `test_stores_of_releases.py` and `test_resets.py`.
"""

import json
import re
import shutil
import subprocess
import sys
import tarfile
from urllib.request import urlopen

import pytest
from tools.releases import COMMITS, STORED, files, outputs, since

from support.asking import ask_until
from support.command import command
from support.forking import Served
from support.inner_pytest import AS_A_USER
from support.sizes import size, sweep
from tautolog.net.disk.directory import SCHEMAS
from tautolog_spec.models import MODULES

ORDERS = {(f"key {number}", f"order {number}") for number in range(20)}


def each(name, releases=COMMITS):
    """Give a test this file of each release."""
    return pytest.mark.parametrize("file", [STORED / release / name for release in releases], ids=releases)


def test_each_stored_release_is_listed():
    assert {folder.name for folder in STORED.iterdir() if folder.is_dir()} == set(COMMITS)


def unpack(file, folder):
    with tarfile.open(file) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12 has Python 3.11.2, which lacks it
        archive.extractall(folder)


def document(*arguments):
    return json.loads(command(*arguments, "--json")[1])


def serving(folder, *arguments):
    """A broker on `folder`/data, with the configs of the broker that wrote it."""
    return Served(folder, dict(config.split("=") for config in outputs.CONFIGS), arguments=arguments)


def assert_has_the_orders(topic, *bootstrap):
    lines = command("consume", topic, "--from", "earliest", "--json", *bootstrap)[1].splitlines()
    records = list(map(json.loads, lines))
    assert sorted((record["key"], record["value"]) for record in records) == sorted(ORDERS)
    assert all("shop" in json.dumps(record["headers"]) for record in records)
    (described,) = document("topic", "describe", topic, *bootstrap)
    assert (len(described["partitions"]), described["configs"]["retention.ms"]["value"]) == (2, "-1")


@sweep(each=["file", "rules"])
@each("holds.jsonl.gz")
@pytest.mark.parametrize("rules", ["default", "simulation"])
def test_history_that_held_still_holds(file, rules):
    assert document("check", file, "--rules", rules)["verdict"] == "holds"


@pytest.mark.parametrize("anomaly", ["vanished", "committed-unread"])
@each("holds.jsonl.gz")
def test_violated_history_is_still_violated(file, anomaly):
    (checked,) = document("check", file.with_name(f"{anomaly}.jsonl.gz"))["files"]
    assert checked["verdict"] == "violated"
    assert anomaly in checked["forbidden"]


@each("traces.tar.xz")
def test_trace_of_each_model_conforms(file, tmp_path):
    unpack(file, tmp_path)
    traces = sorted((tmp_path / "traces").iterdir())
    assert len(traces) >= 15
    for trace in traces:
        assert trace.stem in MODULES
        code, text = command("conform", trace)
        events = len(trace.read_text(encoding="utf-8").splitlines()) - 1
        assert (code, text) == (0, f"{trace}: {events} events, conforms to {trace.stem}\n")


@each("traces.tar.xz")
def test_trace_with_an_impossible_state_is_refused(file, tmp_path):
    unpack(file, tmp_path)
    trace = tmp_path / "traces" / "delivery.jsonl"
    header, first, *_ = map(json.loads, trace.read_text(encoding="utf-8").splitlines())
    first["state"] = {name: [] for name in first["state"]}
    trace.write_text(f"{json.dumps(header)}\n{json.dumps(first)}\n", encoding="utf-8")
    assert command("conform", trace)[0] == 1


@each("plan.json", COMMITS[1:])  # 0.1 had no plans
def test_plan_shows_its_failure(file, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    replayed = document("replay", file)
    assert replayed["verdict"] == "violated"
    assert "vanished" in replayed["anomalies"]


@each("plan-with-inputs.json", since(14))
def test_plan_gives_its_inputs_to_the_test(file, tmp_path):
    (tmp_path / "test_shop.py").write_text(files.TEST_WITH_INPUTS.replace("amount < 17", "amount != 17"))
    shutil.copy(file, tmp_path)
    arguments = [sys.executable, "-m", "pytest", "-q", *AS_A_USER, "--sim-plan", file.name]
    replayed = subprocess.run(arguments, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (replayed.returncode, "assert 17 != 17" in replayed.stdout) == (1, True), replayed.stdout


@each("orders.backup", COMMITS[1:])  # 0.1 had no backups
def test_backup_is_restored(file, broker):
    bootstrap = ("--bootstrap", broker.bootstrap)
    topic = f"restored-{file.parent.name}"
    assert command("restore", file, "--topic", topic, *bootstrap)[0] == 0
    assert_has_the_orders(topic, *bootstrap)


@pytest.mark.parametrize("release", size([COMMITS[0], COMMITS[-1]], COMMITS))
def test_data_directory_grows_into_a_cluster_that_survives_its_loss(release, tmp_path):
    settings = {"allow.anonymous.listeners": "PLAINTEXT", "authorizer.class.name": ""}  # it can have users and ACLs
    unpack(STORED / release / "data.tar.xz", tmp_path / "old")
    (tmp_path / "data").mkdir()
    (tmp_path / "old" / "data").rename(tmp_path / "data" / "1")
    with Served(tmp_path, settings, brokers=3) as cluster:
        bootstrap = "--bootstrap", cluster.bootstrap
        assert command("cluster", "replicate", 3, *bootstrap)[0] == 0
        if release not in since(14):  # it has stored the former default of 1, for which health would advise this
            code, text = command("cluster", "config", "min.insync.replicas.auto=true", *bootstrap)
            assert code == 0, text
        ask_until(lambda: [row["counts"] for row in document("cluster", "voters", *bootstrap)] == [True] * 3)
    shutil.rmtree(tmp_path / "data" / "1")
    with Served(tmp_path, settings, brokers=3) as cluster:
        bootstrap = "--bootstrap", cluster.bootstrap
        code, health = command("cluster", "health", "--wait", 60, *bootstrap)
        # If broker 1 has stopped last, it was the only in-sync replica, and nobody can know that it took no more records.
        doubt = r"warning: .* without the log that broker 1 has lost: acknowledged records may be gone.*\n.*\n"
        assert (code, re.sub(doubt, "", health)) == (0, "the cluster is healthy\n")
        assert_has_the_orders("orders", *bootstrap)
        (group,) = document("group", "describe", "billing", *bootstrap)
        assert [row["committed"] for row in group["partitions"]] == [1, 1]


@each("data.tar.xz")
def test_data_directory_is_served(file, tmp_path, monkeypatch):
    unpack(file, tmp_path)
    monkeypatch.chdir(tmp_path)
    assert document("fsck", "data")[0]["findings"] == []
    with serving(tmp_path) as broker:
        bootstrap = "--bootstrap", broker.bootstrap
        assert_has_the_orders("orders", *bootstrap)
        assert document("topic", "describe", "names", *bootstrap)[0]["configs"]["cleanup.policy"]["value"] == "compact"
        (group,) = document("group", "describe", "billing", *bootstrap)
        assert [row["committed"] for row in group["partitions"]] == [1, 1]
        if file.parent.name != "94a5fb4":  # it had no users, ACLs and quotas
            for kind in ("user", "acl", "quota"):
                assert "alice" in command(kind, "list", *bootstrap)[1]


@each("schemas.json", since(14))
def test_registry_has_the_schemas_that_were_appended_before_a_crash(file, tmp_path, monkeypatch):
    assert len(file.read_text(encoding="utf-8").splitlines()) == len(files.SCHEMAS)
    unpack(file.with_name("data.tar.xz"), tmp_path)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "data" / SCHEMAS).mkdir(exist_ok=True)
    shutil.copy(file, tmp_path / "data" / SCHEMAS)
    address = f"127.0.0.1:{outputs.free_port()}"
    with serving(tmp_path, "--registry", address):
        for version, schema in enumerate(files.SCHEMAS, 1):
            with urlopen(f"http://{address}/subjects/orders-value/versions/{version}") as response:
                assert json.load(response)["schema"] == schema


@each("dead-letters.tar.xz", since(14))
def test_dead_letters_keep_their_states(file, tmp_path, monkeypatch):
    unpack(file, tmp_path)
    monkeypatch.chdir(tmp_path)
    with serving(tmp_path) as broker:
        bootstrap = "--bootstrap", broker.bootstrap
        rows = command("dead-letters", "list", "parcels.dead", *bootstrap)[1].splitlines()
        assert [row.split()[-1] for row in rows] == ["redriven", "discarded", "open"]
        assert command("dead-letters", "redrive", "parcels.dead", "--all", *bootstrap)[0] == 0
        parcels = command("consume", "parcels", "--from", "earliest", *bootstrap)[1].split()
        assert parcels == ["first", "second", "third", "first", "third"]


@each("recovered.tar.xz", since(14))
def test_recovered_cluster_is_served(file, tmp_path):
    unpack(file, tmp_path)
    assert list(tmp_path.glob("data/*/orders-*/compared-to"))
    for node in (1, 2, 3):
        assert document("fsck", tmp_path / "data" / str(node))[0]["findings"] == []
    with Served(tmp_path, {}, brokers=3) as cluster:
        bootstrap = "--bootstrap", cluster.bootstrap
        code, health = command("cluster", "health", "--wait", 60, *bootstrap)
        assert (code, "replicas-" in health, "old-min-insync" in health) == (0, False, False), health
        assert_has_the_orders("orders", *bootstrap)
