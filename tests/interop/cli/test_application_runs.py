"""What `tautolog test` does before and between the runs of a program."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from support.sizes import size
from tautolog.local.python import TAUTOLOG

FORWARDER = """if True:
    import functools, os, signal, sys
    from pathlib import Path
    from time import monotonic, sleep
    from confluent_kafka import Producer

    if Path("left").exists():
        Path("has-seen-left").touch()
    if Path("table").exists() and not Path("has-started-slowly").exists():
        Path("has-started-slowly").touch()
        sleep(6)
    Path("table").touch()
    stopping, position = [], Path("position")
    signal.signal(signal.SIGTERM, lambda *_: stopping.append(True))
    producer = functools.cache(lambda: Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}))
    due = None
    with open("input", "a+b") as lines:
        lines.seek(int(position.read_text()) if position.exists() else 0)
        while not stopping:
            while line := lines.readline():
                producer().produce("events", line.strip())
                due = due or monotonic() + 5
            if sys.argv[1] == "timed" and due and monotonic() > due:
                position.write_text(str(lines.tell()))
                due = None
            sleep(0.02)
        if not producer().flush(0.1) or sys.argv[1] == "careless":
            position.write_text(str(lines.tell()))
    os._exit(0)
"""
"""It connects only for its first input, and its start for the first run outlasts the wait for a first result.
If it is careless, it saves its position although its last flush has failed.
If it is timed, it saves its position 5 s after an input, without a flush."""


def tautolog_test(folder, *words):
    environment = os.environ | {"TMPDIR": str(folder)}
    command = [*TAUTOLOG, "test", *words]
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("option", "code", "resets"), [("--compare", 2, 1), ("--records=3", 64, 0)])
def test_reset_runs_once_before_the_first_run_and_only_if_the_options_are_right(tmp_path, option, code, resets):
    """A reset such as `rm state` works once after each run, and it deletes the user's data."""
    (log := tmp_path / "resets").touch()
    options = ["--topic", "orders", "--results", "sold", "--reset", "echo >> resets", "--start-timeout", "1"]
    done = tautolog_test(tmp_path, *options, option, "--", "sleep", "600")
    assert (done.returncode, len(log.read_text())) == (code, resets), done.stdout + done.stderr


@pytest.mark.parametrize(("habit", "code"), size([("careless", 1)], [("careless", 1), ("timed", 1), ("careful", 0)]))
def test_lazy_forwarder_is_reset_first_and_stopped_while_kafka_is_away(tmp_path, habit, code):
    """One run shows all that, because it is long. A wait for the start timeout would end this test."""
    (tmp_path / "left").touch()
    needs_a_table = "rm -f left input position; test -e table"
    options = ["--load-command", "echo {n} >> input && echo {n}", "--results-topic", "events", "--records", "10"]
    options += ["--reset", needs_a_table, "--faults", "stop-during-outage", "--allow", "duplicates", "--seeds", "1"]
    options += ["--dead-letters", "none", "--timeout", size("6", "15"), "--start-timeout", "3600", "--verbose"]
    options += ["--outage", "3"]
    done = tautolog_test(tmp_path, *options, "--", sys.executable, "-c", FORWARDER, habit)
    assert done.returncode == code, done.stdout + done.stderr
    assert ("gets SIGTERM while Kafka is away" in done.stdout) == (habit != "careful")
    assert ("late in an outage of Kafka" in done.stdout) == (habit == "timed")
    assert not (tmp_path / "has-seen-left").exists()
    assert "It may need tables that the program creates" in done.stderr
    assert " s  the end of stop-during-outage at before_produce" in done.stderr
