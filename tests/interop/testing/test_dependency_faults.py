"""Error responses and outages find the usual bugs, and blame no service that backs off or crashes."""

from __future__ import annotations

import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tautolog.testing.application.check import Different, Lost

pytestmark = pytest.mark.slow

BILLING = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "ledger_program.py")]


class Ledger(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.orders.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(204)
        self.end_headers()


@pytest.fixture
def billing(kafka):
    """Run a mode of the program under faults."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Ledger) as server:
        server.orders = orders = []
        threading.Thread(target=server.serve_forever, args=[0.02]).start()

        def survive(mode, **options):
            kafka.topic("orders", exact=True)
            program = kafka.run([*BILLING, mode], dependencies={"ledger": f"127.0.0.1:{server.server_port}"})
            usual = {"allow": "duplicates", "dead_letters": "none", "seeds": 1, "timeout": 4, "reset": orders.clear}
            return program.assert_survives("orders", orders.copy, **usual | options)

        yield survive
        server.shutdown()


def test_503_that_is_taken_for_success_loses_a_record(billing):
    with pytest.raises(Lost, match=r"(?s)gets 503 Service Unavailable from ledger.*which is past it"):
        billing("careless", faults="fail-request")


def test_record_that_is_dropped_after_six_tries_is_lost_in_an_outage(billing):
    with pytest.raises(Lost, match=r"(?s)cannot reach ledger for 1.5 s.*which is past it"):
        billing("impatient", faults="outage", outage=1.5)


def test_comparison_has_error_responses_and_an_outage(billing, kafka):
    with pytest.raises(Different, match="cannot reach ledger"):
        billing("impatient", compare=True, records=12, faults=["fail-request", "outage"], outage=1.5)
    assert "fail-request: " in kafka.programs[0].output


def test_backoff_after_an_outage_does_not_count_against_the_timeout(billing, kafka):
    """The service pauses for 10 s, so it is silent for more than the timeout after the outage."""
    assert billing("backs-off", faults="outage", outage=5) == {("outage", "from_request"): 1}
    assert "after an error" not in kafka.programs[0].output


def test_exits_during_an_outage_do_not_count(billing, kafka, monkeypatch):
    monkeypatch.setattr("tautolog.testing.application.giving_up.EXITS", 2)
    assert billing("crashes", faults="outage", outage=3, timeout=10)
    assert "the ledger has failed" in kafka.programs[0].output
