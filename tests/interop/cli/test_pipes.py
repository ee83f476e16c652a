"""The commands as processes in a pipe that is quiet, non-blocking or full."""

import fcntl
import json
import os
import signal
import subprocess
import sys
import termios
import time
from contextlib import ExitStack, suppress

import pytest

from support.command import command
from support.served import TIMEOUT_S, wait_for


@pytest.fixture
def topic(broker, tmp_path):
    assert command("topic", "create", tmp_path.name, "--partitions", 1, "--bootstrap", broker.bootstrap)[0] == 0
    return tmp_path.name


@pytest.fixture
def start(broker):
    with ExitStack() as stack:

        def started(*arguments, **options):
            words = [sys.executable, "-m", "tautolog", *arguments, "--bootstrap", broker.bootstrap]
            options = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE, "bufsize": 0, **options}
            process = stack.enter_context(subprocess.Popen(words, **options))
            stack.callback(process.kill)
            return process

        yield started


@pytest.fixture
def values(broker):
    return lambda topic: command("consume", topic, "--bootstrap", broker.bootstrap)[1].splitlines()


def unread_bytes(pipe):
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder)


def feed_with_a_pause(start, arguments, first, rest):
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    os.write(writer, first)
    process = start(*arguments, stdin=reader)
    wait_for(lambda: not unread_bytes(reader))
    with suppress(subprocess.TimeoutExpired):
        process.wait(0.5)
    os.write(writer, rest)
    os.close(writer)
    assert process.wait(TIMEOUT_S) == 0, process.stderr.read()
    assert not os.get_blocking(reader), "the program that shares the pipe relies on its flag"
    os.close(reader)


@pytest.mark.parametrize(
    ("options", "first", "rest"), [([], b"one\ntw", b"o\n"), (["--json"], b'{"value": "one"}\n{"val', b'ue": "two"}')]
)
def test_pause_in_a_non_blocking_input_is_not_its_end(start, topic, values, options, first, rest):
    feed_with_a_pause(start, ["produce", topic, *options], first, rest)
    assert values(topic) == ["one", "two"]


def test_restore_waits_for_a_non_blocking_input(broker, start, topic, values, tmp_path):
    command("produce", topic, "--bootstrap", broker.bootstrap, stdin=b"one\n")
    command("backup", topic, tmp_path / "saved.gz", "--bootstrap", broker.bootstrap)
    saved = (tmp_path / "saved.gz").read_bytes()
    feed_with_a_pause(start, ["restore", "-", "--topic", f"{topic}.copy"], saved[:30], saved[30:])
    assert values(f"{topic}.copy") == ["one"]


@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_full_non_blocking_output_loses_nothing(broker, start, topic, unbuffered):
    lines = b"".join(b"%0999d\n" % number for number in range(400))
    command("produce", topic, "--bootstrap", broker.bootstrap, stdin=lines)
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    process = start("consume", topic, stdout=writer, env=os.environ | {"PYTHONUNBUFFERED": unbuffered})
    os.close(writer)
    wait_for(lambda: unread_bytes(reader))
    with suppress(subprocess.TimeoutExpired):
        process.wait(0.5)
    with os.fdopen(reader, "rb") as output:
        assert output.read() == lines
    assert process.wait(TIMEOUT_S) == 0


def test_refusal_ends_produce_although_its_input_is_quiet(start, topic, values):
    records = [{"value": "one"}, {"value": "two", "timestamp": int(time.time() + 86_400) * 1000}]
    process = start("produce", topic, "--json")
    process.stdin.write("".join(json.dumps(record) + "\n" for record in records).encode() + b'{"value": "thr')
    assert process.wait(TIMEOUT_S) == 1
    said = process.stderr.read().decode()
    assert said.startswith("tautolog: line 2: ")
    assert said.endswith(f"(INVALID_TIMESTAMP); written to {topic} before that: 1 record, the last from line 1\n")
    assert values(topic) == ["one"]


def on_hangup(handler):
    """A process inherits an ignored signal, so a test must not depend on how pytest was started."""
    return {"preexec_fn": lambda: signal.signal(signal.SIGHUP, handler)}


def test_produce_under_nohup_survives_a_hangup(start, topic, values):
    process = start("produce", topic, **on_hangup(signal.SIG_IGN))
    process.stdin.write(b"one\n")
    wait_for(lambda: values(topic) == ["one"])
    process.send_signal(signal.SIGHUP)
    process.communicate(b"two\n", TIMEOUT_S)
    assert (process.returncode, values(topic)) == (0, ["one", "two"])


@pytest.mark.parametrize("name", ["SIGTERM", "SIGHUP"])
def test_signal_names_the_last_line_and_writes_no_half_line(start, topic, values, name):
    process = start("produce", topic, **on_hangup(signal.SIG_DFL))
    process.stdin.write(b"one\ntwo\nthr")
    wait_for(lambda: values(topic) == ["one", "two"])
    process.send_signal(signal.Signals[name])
    assert process.wait(TIMEOUT_S) == 130
    assert (
        f"interrupted; written to {topic} before that: 2 records, the last from line 2"
        in process.stderr.read().decode()
    )
    assert values(topic) == ["one", "two"]
