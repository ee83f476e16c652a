"""Two services of `python -m benchmarks.applications`, each with the faults that show its bug."""

from __future__ import annotations

import shutil

import pytest
from benchmarks.applications import runs

from support.servers import postgresql_server
from support.sizes import every


@pytest.mark.parametrize(("version", "verdict"), every(2, [("bug", "violated"), ("correct", "holds")]))
def test_batch_that_is_left_at_sigterm(version, verdict):
    if not shutil.which("node") or not (runs.KAFKAJS / "node_modules").exists():
        pytest.skip("KafkaJS is not installed (npm ci --prefix examples/node_kafkajs)")
    seeds = "5" if version == "bug" else "1"
    outcome = runs.run("node-shutdown", version, ["--faults", "stop", "--moments", "after_fetch", "--seeds", seeds])
    assert outcome.verdict == verdict, outcome.output


def test_batch_that_is_dropped_after_an_error_of_the_database():
    if postgresql_server.find() is None:
        pytest.skip(postgresql_server.MISSING)
    with postgresql_server.PostgresqlServer() as postgresql:
        outcome = runs.run(
            "python-swallowed",
            "bug",
            ["--faults", "reset", "--moments", "before_request", "--timeout", "6"],
            postgresql,
        )
    assert outcome.verdict == "violated", outcome.output
    assert "has its connection reset" in outcome.output
