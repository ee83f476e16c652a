"""The experiment `systems` with real servers."""

import pytest

from tautolog.experiments.systems import comparison, loads
from tautolog.experiments.systems.harness import Plan
from tautolog.experiments.systems.kafka import Tautolog


@pytest.fixture(autouse=True)
def short(monkeypatch):
    monkeypatch.setattr(comparison, "PLAN", Plan(seconds=0.02, rounds=1, warm_s=0))
    monkeypatch.setattr(loads, "STORED", 1600)
    monkeypatch.setattr(comparison.RabbitMQ, "start_s", 240)  # Erlang starts slowly on a busy machine


def test_tautolog_alone():
    (row,) = comparison.run([{"system": "Tautolog"}])
    assert row["missing"] is None
    assert all(row[figure] > 0 for figure in comparison.FIGURES)
    assert row["cpu_s_per_gb"] > 0
    assert row["cpu_s_per_million_requests"] > 0
    (advice,) = comparison.advise([row])
    assert "choose by what a system can do" in advice


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=[pytest.mark.apache_kafka] * (name == "Apache Kafka")) for name in comparison.SYSTEMS],
)
def test_every_system_keeps_what_it_confirmed(name, tmp_path):
    kind = comparison.SYSTEMS[name]
    if (reason := kind.missing()) is not None:
        pytest.skip(reason)
    with kind(tmp_path / "data") as system, system.connect("orders", 1000, together=16) as client:
        count, _ = client.produce(4, count=1600)
        assert count == 1600
        client.read(count)  # an error if one is missing
        client.read(count)  # a turn reads the queue several times
        client.check_stored(count)
        with pytest.raises(OSError, match="1599 messages were confirmed, but the queue has 1600"):
            client.check_stored(count - 1)
        client.delete()


def test_a_system_that_does_not_start_has_a_row(monkeypatch):
    monkeypatch.setattr(Tautolog, "_command", lambda _: ["sh", "-c", "echo no disk; exit 1"])
    (row,) = comparison.run([{"system": "Tautolog"}])
    assert row["missing"] == "Tautolog did not start: no disk"
