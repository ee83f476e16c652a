"""A server whose standard error is a pipe that nobody reads."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest
from click.testing import CliRunner

from support.served import wait_for
from tautolog.cli.main import tautolog
from tautolog.common.standard_error import MAX_LOG_BYTES
from tautolog.local.python import TAUTOLOG


@contextmanager
def behind_full_pipe(command, *, with_output=False):
    """Yield a process whose first write to standard error would block, and a function that reads all its lines."""
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    with suppress(BlockingIOError):
        while True:
            os.write(writing, b"\n" * 512)
    os.set_blocking(writing, True)
    output = writing if with_output else subprocess.PIPE
    with (
        os.fdopen(reading, encoding="utf-8") as log,
        subprocess.Popen(command, stdout=output, stderr=writing, text=True, start_new_session=True) as process,
    ):
        os.close(writing)
        try:
            yield process, lambda: list(filter(None, log.read().splitlines()))
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


def script(text):
    start = "import logging, os, signal, sys\nfrom tautolog.cli import logs\nlogs.start('info', 'json')\n"
    return [sys.executable, "-c", start + text]


@pytest.mark.parametrize("options", [[], ["--brokers=2", "--dev"]], ids=["one broker", "forks after a warning"])
def test_broker_serves_and_stops_while_nobody_reads_its_output(tmp_path, options):
    ready = tmp_path / "ready"
    command = [*TAUTOLOG, "serve", f"--data={tmp_path}/data", "--listen=127.0.0.1:0", f"--ready-file={ready}", *options]
    with behind_full_pipe(command, with_output=True) as (process, _):
        wait_for(lambda: ready.exists() and ready.read_text("utf-8"))
        bootstrap = ["--bootstrap", json.loads(ready.read_text("utf-8"))["bootstrap"]]
        for arguments in (["topic", "create"], ["produce"], ["consume"]):
            result = CliRunner().invoke(tautolog, [*arguments, "orders", *bootstrap], input="paid\n")
        assert result.output == "paid\n"
        process.terminate()
        assert process.wait(60) == 0


def test_each_line_is_written_in_order_or_counted_at_its_place():
    count = MAX_LOG_BYTES // 400
    text = f"""
for number in range({count}):
    logging.getLogger("tautolog" if number % 3 else "tautolog.audit").warning("%-500d", number)
print("the reason for the exit", file=sys.stderr)
print(flush=True)
logs.standard_error.drain(60)
"""
    with behind_full_pipe(script(text)) as (process, read):
        process.stdout.readline()
        lines = read()
    lines.remove("the reason for the exit")
    *kept, note = [json.loads(line)["message"] for line in lines]
    assert list(map(int, kept)) == list(range(len(kept)))
    assert MAX_LOG_BYTES <= sum(len(line) + 1 for line in lines) < MAX_LOG_BYTES + 8192
    audit_lines = sum(number % 3 == 0 for number in range(len(kept), count))
    assert list(map(int, re.findall(r"\d+", note))) == [count - len(kept) - audit_lines, audit_lines]


LAST_WORDS = """
import time
from tautolog.cli.main import main
from tautolog.local.process import Fork
from tautolog.net import run
from tautolog.net.server.server import DiskTooSlow

write = os.write
os.write = lambda *arguments: time.sleep(0.2) or write(*arguments)  # a slow reader

def end(*_):
    logging.error("last words")
    return DiskTooSlow()
"""


@pytest.mark.parametrize(
    "end",
    ["end()", "Fork(end, None).wait()", "run.run = end; sys.argv[1:] = ['serve']; main()"],
    ids=["normal", "of a fork", "with a stalled disk"],
)
def test_exit_waits_for_the_last_line(tmp_path, end):
    ended = subprocess.run(script(LAST_WORDS + end), cwd=tmp_path, capture_output=True, text=True, check=True)
    assert ended.stderr.count("last words") == 1


def test_file_has_the_last_line_of_a_killed_process(tmp_path):
    text = "import threading; threading.Thread = None; logging.error('last words'); os.kill(os.getpid(), 9)"
    with (tmp_path / "log").open("wb") as log:
        subprocess.run(script(text), stderr=log, check=False)
    assert json.loads((tmp_path / "log").read_text("utf-8"))["message"] == "last words"
