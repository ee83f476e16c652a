"""The check without ids, with real processes."""

from __future__ import annotations

import socket
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.sizes import size
from tautolog.testing.application.check import Circling, Different, Unfinished
from tautolog.testing.application.equality.rules import EqualityCheck

SHAPED = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "shaped_program.py")]


def query(folder, text):
    def rows():
        with closing(sqlite3.connect(folder / "shop.db")) as database:
            return database.execute(text).fetchall()

    return rows


def test_balances_hold_with_a_reset_and_prove_nothing_without_one(kafka, tmp_path):
    """The program skips the orders that it knows, so each run would have the results of the first."""
    program, balances = kafka.run([*SHAPED, "balance"], cwd=tmp_path), query(tmp_path, "SELECT * FROM balances")
    arguments = {"compare": True, "faults": "kill", "moments": "before_commit", "seeds": 1, "records": 5}
    with pytest.raises(Unfinished, match="the results of the run before are still there"):
        program.assert_survives("orders", balances, **arguments)
    assert program.assert_survives("orders", balances, reset="rm shop.db", **arguments) == {
        ("kill", "before_commit"): 1
    }


def test_record_that_circles_in_each_run_is_a_finding(kafka, tmp_path):
    kafka.topic("orders", exact=True)
    with pytest.raises(Circling, match=r"(?s)record '2' circles.*The topic orders has it \d+ times"):
        kafka.run([*SHAPED, "circle"], cwd=tmp_path).assert_survives(
            "orders", results_topics="lines", ignore="at", records=5, timeout=10
        )


@pytest.mark.parametrize("mode", size(["web!"], ["web!", "web"]))
def test_web_service_needs_an_outbox(kafka, tmp_path, monkeypatch, mode):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]

    def order(number):
        with urlopen(f"http://127.0.0.1:{port}/{number}") as response:
            return response.read()

    def check():
        kafka.run([*SHAPED, mode], cwd=tmp_path, env={"PORT": port}).assert_survives(
            results=query(tmp_path, "SELECT id FROM orders"),
            ignore=["order"] * (mode == "web!"),
            results_topics="events",
            load_command=order,
            reset="rm -f shop.db",
            allow="duplicates",
            faults="kill",
            moments="before_produce",
            seeds=1,
            records=10,
        )

    if mode == "web":
        check()
    else:
        monkeypatch.setattr("tautolog.testing.application.equality.experiment.SHRINK_S", size(-1, 25))
        attempt = EqualityCheck.compare  # the record never comes, and a short timeout would also limit the start
        monkeypatch.setattr(EqualityCheck, "compare", lambda self, task, **_: attempt(self, task, is_patient=False))
        with pytest.raises(Different, match=r"(?s)is not accepted.*missing in events"):
            check()
