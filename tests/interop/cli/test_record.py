"""`tautolog record` with real brokers: each verdict, and the faults of `--chaos`."""

import json
import threading
from contextlib import closing

import pytest
from kafka import KafkaAdminClient, KafkaConsumer
from kafka.errors import UnknownError

from support.command import command
from support.sizes import needs_minutes, size
from tautolog.core.runtime.ports import StorageError
from tautolog.history.file import HistoryFile
from tautolog.local.chaos import Chaos
from tautolog.local.load import run as load
from tautolog.net.server.server import explain

SMALL = ("--seconds", 1, "--rate", 100, "--partitions", 2, "--consumers", 1)
LOAD = size(("--rate", 30), ())


def record(folder, *options):
    for name in ("history.jsonl", "history.log"):
        (folder / name).unlink(missing_ok=True)
    code, text = command("record", "--out", folder / "history.jsonl", "--json", *options)
    return code, json.loads(text)


def events(folder):
    return [json.loads(line) for line in (folder / "history.jsonl").read_text().splitlines()]


def before_the_last_read(monkeypatch, action):
    read = load.read_everything

    def changed(reader, recorder, places, seconds):
        read(reader, recorder, places, action(places) or seconds)

    monkeypatch.setattr(load, "read_everything", changed)


def test_healthy_cluster_holds_and_keeps_no_topic(broker, tmp_path):
    (config := tmp_path / "client.properties").write_text("group.id=billing\nclient.id=billing\n")
    code, result = record(tmp_path, "--bootstrap", broker.bootstrap, "--command-config", config, *SMALL)
    assert code == 0, result
    assert "billing" not in (tmp_path / "history.jsonl").read_text()
    assert result["counts"]["polled"] >= result["counts"]["acknowledged"] > 0
    assert {"send", "poll", "assigned", "commit", "committed", "final-read"} <= {e["f"] for e in events(tmp_path)}
    assert result["topic"] not in command("topic", "list", "--bootstrap", broker.bootstrap)[1]


def test_verbose_adds_the_rules_to_the_verdict(broker, tmp_path):
    options = "--out", tmp_path / "history.jsonl", "--bootstrap", broker.bootstrap, *SMALL
    code, text = command("record", "--verbose", *options)
    assert code == 0
    assert "history.jsonl: holds (checked " in text
    assert "\n  rules: producer=idempotent" in text


@pytest.mark.parametrize("acks", size(["1"], ["1", "all"]))
def test_lost_record_is_a_violation(broker, tmp_path, monkeypatch, acks):
    def lose(places):
        with closing(KafkaAdminClient(bootstrap_servers=broker.bootstrap)) as admin:
            admin.delete_records({places[0]: 1})

    before_the_last_read(monkeypatch, lose)
    code, result = record(tmp_path, "--bootstrap", broker.bootstrap, "--acks", acks, *SMALL)
    assert code == 1
    assert result["reason"].startswith("vanished: ")
    assert command("topic", "delete", result["topic"], "--bootstrap", broker.bootstrap)[0] == 0


def test_cluster_that_stays_down_is_unknown(serve, tmp_path, monkeypatch):
    broker = serve()
    before_the_last_read(monkeypatch, lambda _: broker.kill() or 1.0)
    code, result = record(tmp_path, "--bootstrap", broker.bootstrap, *SMALL)
    assert code == 2
    assert result["reason"].startswith("the last read failed")


def test_cluster_that_refuses_every_commit_is_unknown(broker, tmp_path, monkeypatch):
    def refuse(*_):
        raise UnknownError

    def impatient(self, wait=load.Load._wait_for_commit):
        with monkeypatch.context() as patch:
            patch.setattr(load, "WAIT_SECONDS", 2)
            wait(self)

    monkeypatch.setattr(KafkaConsumer, "commit", refuse)
    monkeypatch.setattr(load.Load, "_wait_for_commit", impatient)
    code, result = record(tmp_path, "--bootstrap", broker.bootstrap, *SMALL)
    assert (code, result["reason"].partition(" (")[0]) == (2, "the group could not commit an offset at the end")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--chaos", "kill,flood"), "there is no fault 'flood'"),
        (("--chaos", "kill", "--bootstrap", "a:1"), "leave out --bootstrap"),
        (("--chaos", "kill", "--out", "missing/history.jsonl"), "No such file"),
        (("--out", "history.log"), "must end in .jsonl"),
    ],
)
def test_wrong_usage(options, words):
    code, text = command("record", *options)
    assert code == 64
    assert words in text


@pytest.mark.quick
@pytest.mark.parametrize("name", ["history.jsonl", "history.log"])
def test_earlier_run_is_not_replaced(tmp_path, name):
    (tmp_path / name).write_text("evidence")
    code, text = command("record", "--chaos", "kill", "--out", tmp_path / "history.jsonl")
    assert (code, f"{name}: the file exists" in text, (tmp_path / name).read_text()) == (64, True, "evidence")


@pytest.mark.quick
def test_chaos_without_a_fault_is_incomplete(tmp_path):
    stopping = threading.Event()
    stopping.set()
    with HistoryFile(tmp_path / "history.jsonl") as recorder:
        Chaos(None, 3, ["kill"], recorder).run(int, 1, stopping)
    assert [event["f"] for event in events(tmp_path)] == ["incomplete"]


@pytest.mark.parametrize("error", [KeyError(7), StorageError("damaged")])
def test_broker_that_stops_by_itself_is_recorded(tmp_path, error):
    with HistoryFile(tmp_path / "history.jsonl") as recorder:
        Chaos(None, 3, [], recorder).record_failures(f"broker 1: INFO stopping\nbroker 2: ERROR {explain(error)[1]}\n")
    assert [(event["process"], event["f"]) for event in events(tmp_path)] == [("broker-2", "failed")]


def test_all_faults_of_chaos_lose_nothing(tmp_path):
    missing = {"kill", "pause", "cut-off"}
    for _ in range(3):  # on a busy machine, a run can end before its third fault
        code, result = record(tmp_path, "--chaos", "kill,pause,cut-off", "--seconds", size(20, 60), *LOAD)
        assert code == 0, result
        if not (missing := {fault for fault in missing if not result["counts"].get(fault)}):
            break
    assert not missing


@needs_minutes(40)
def test_many_kills_under_load_lose_nothing(tmp_path):
    """Several runs share the kills, so that each history stays small. Short segments let kills meet new files."""
    kills = 0
    while kills < size(1, 1000):
        code, result = record(
            tmp_path, "--chaos", "kill", "--seconds", size(6, 240), "--config", "segment.ms=5000", *LOAD
        )
        assert code == 0, result
        assert result["counts"]["kill"]
        kills += result["counts"]["kill"]
        print(result["counts"], flush=True)  # noqa: T201  # `pytest -s` shows the progress
