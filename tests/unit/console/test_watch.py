"""The console tells when its last reading is old."""

from types import SimpleNamespace
from unittest.mock import Mock

from tautolog.client.reading.overview import Overview
from tautolog.console import watch


def test_reading_is_old_although_the_next_one_has_not_failed_yet(monkeypatch):
    clock = SimpleNamespace(time=lambda: 100.0)
    monkeypatch.setattr(watch, "time", clock)
    summary = {"time": 100_000, "topics": [], "groups": [], "totals": {"rate": 0, "lag": 0}}
    watching = watch.Watch(Mock(**{"read.return_value": Overview(summary, {}, {}, [])}))
    watching.read()
    assert watching.why_old() is None
    clock.time = lambda: 200.0
    assert "still waiting" in watching.why_old()
