"""`burst` with real processes."""

from tautolog.experiments import burst_tcp
from tautolog.experiments.burst import LEAST


def test_a_scaled_group_starts_workers_and_catches_up(monkeypatch):
    # The first new worker starts 15 s after the others, and needs seconds to join on a busy machine. The backlog must last until then.
    monkeypatch.setattr(burst_tcp, "BURST_S", 20)
    monkeypatch.setattr(burst_tcp, "LONGEST_S", 150)
    (row,) = burst_tcp.measure(burst_tcp.EXPERIMENT.combinations({"workers": "scaled", "load": "even"}))
    assert row["most_workers"] > LEAST
    assert row["rebalances"] > 0
    assert row["catch_up_s"] is not None
