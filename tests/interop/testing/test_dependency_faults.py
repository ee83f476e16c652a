"""Error responses and outages find the usual bugs, and blame no service that backs off or crashes."""

from __future__ import annotations

import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.sizes import matrix, size
from tautolog.testing.application.check import Different, Lost, NotRecovered, Unfinished

BILLING = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "ledger_program.py")]


class Ledger(BaseHTTPRequestHandler):
    def do_POST(self):
        if order := self.rfile.read(int(self.headers["Content-Length"])):
            self.server.orders.append(order)
        self.send_response_only(204)
        self.end_headers()


@pytest.fixture
def billing(kafka, monkeypatch):
    """Run a mode of the program under faults."""
    monkeypatch.setattr("tautolog.testing.application.equality.experiment.SHRINK_S", -1)
    with ThreadingHTTPServer(("127.0.0.1", 0), Ledger) as server:
        server.orders = orders = []
        threading.Thread(target=server.serve_forever, args=[0.02]).start()

        def survive(mode, **options):
            for topic in ("orders", "dead"):
                kafka.topic(topic, exact=True)
            env = {"REAL_PORT": f"+{server.server_port}"}  # the sign keeps the test from replacing it
            program = kafka.run([*BILLING, mode], env=env, dependencies={"ledger": f"127.0.0.1:{server.server_port}"})
            usual = {"allow": "duplicates", "dead_letters": "none", "seeds": 1, "timeout": 4, "reset": orders.clear}
            return program.assert_survives("orders", orders.copy, **usual | options)

        yield survive
        server.shutdown()


COMPARE = {"compare": True, "records": 12}


@pytest.mark.parametrize("check", size([COMPARE], [COMPARE, {}]))
def test_crash_at_the_next_fault_does_not_hide_a_503_that_was_taken_for_success(billing, check):
    with pytest.raises(Different if check else Lost, match="gets 503 Service Unavailable from ledger"):
        billing("careless", faults=["fail-request", "reset"], moments="before_request", **check)


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
@pytest.mark.parametrize(
    ("faults", "words"), [("outage", "cannot reach"), (["fail-request", "outage"], "gets error responses from")]
)
def test_record_that_is_dropped_after_six_tries_is_lost(billing, check, faults, words):
    with pytest.raises(Different if check else Lost, match=rf"(?s){words} ledger for 1.5 s.*never drop a record"):
        billing("impatient", faults=faults, outage=1.5, **check)


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
def test_dead_letter_that_kafka_rejects_must_not_be_committed(billing, check):
    with pytest.raises(Different if check else Lost, match=r"(?s)tries to produce to dead.*the record in dead"):
        billing("unawaited", faults=["fail-request", "reject-produce"], dead_letters="dead", **check)


@pytest.mark.kafka(partitions=2)
@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
def test_partition_that_is_never_resumed_hangs(billing, check):
    with pytest.raises(NotRecovered, match=r"hung after fail-request.*stopped working on partition \d of orders"):
        billing("pauses", faults="fail-request", **check)


def test_backoff_after_an_outage_or_shorter_errors_does_not_count_against_the_timeout(billing, kafka, monkeypatch):
    """The service stays silent for 5 s after the outage, and for 10 s after the errors. The timeout is 4 s."""
    monkeypatch.setattr("tautolog.testing.application.schedule.ERRORS_S", 5)
    billing("backs-off", faults=["fail-request", "outage"], outage=10)
    assert "gets error responses from ledger for 5 s" in kafka.programs[0].output
    assert "cannot reach ledger for 10 s" in kafka.programs[0].output
    assert "after an error" not in kafka.programs[0].output


def test_exits_during_an_outage_do_not_count(billing, kafka, monkeypatch):
    monkeypatch.setattr("tautolog.testing.application.giving_up.EXITS", 2)
    assert billing("crashes", faults="outage", outage=3, timeout=10)
    assert "the ledger has failed" in kafka.programs[0].output


LOSSES = [
    ("commits-at-stop", "from_request", r"(?s)cannot reach ledger.*SIGTERM while ledger is away"),
    ("skips-at-start", "after_fetch", "has started, and cannot reach Kafka"),
]


@pytest.mark.parametrize(("check", "loss"), matrix([{}, {"compare": True}], LOSSES))
def test_record_that_is_skipped_at_sigterm_or_at_the_next_start_is_lost(billing, check, loss):
    mode, moment, story = loss
    with pytest.raises(Different if check else Lost, match=story):
        billing(mode, faults="stop-during-outage", moments=moment, timeout=2, outage=3, **check)


@pytest.mark.parametrize("check", size([{}], [{}, COMPARE]))
def test_consumer_whose_retries_run_out_at_its_start_hangs(billing, check):
    options = {"faults": "stop-during-outage", "moments": "after_fetch", "outage": 6, "start_timeout": 10}
    with pytest.raises(NotRecovered, match=r"(?s)hung after stop-during-outage.*has not fetched.*--start-timeout"):
        billing("dies-at-start", **options, **check)


@pytest.mark.parametrize("mode", size(["crashes"], ["crashes", "stoppable"]))
def test_correct_service_holds_under_a_pair_however_often_it_exits(billing, kafka, monkeypatch, mode):
    monkeypatch.setattr("tautolog.testing.application.giving_up.EXITS", 2)
    struck = billing(mode, faults="stop-during-outage", timeout=10, outage=3)
    pairs = {("stop_during_outage", "after_fetch"): 1, ("stop_during_outage", "from_request"): 1}
    assert struck == pairs | {("outage", "after_fetch"): 1}
    assert (kafka.programs[0].output.count("has ended") > 2) == (mode == "crashes")


def test_service_that_only_greets_the_proxy_is_unknown(billing):
    with pytest.raises(Unfinished, match="no fault has reached ledger, because the program bypasses its proxy"):
        billing("bypasses", faults=["reset", "fail-commit"], moments=["before_request", "before_commit"])
