"""`produce` writes all lines of its input, or says which of them it has written."""

import io
import json
import re
import threading
import time

import pytest

from support.simulated_commands import Commands
from tautolog.client.admin import configs
from tautolog.client.errors import Failed
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=())
DAY_MS = 86_400_000


class Pipe(io.RawIOBase):
    """Yields each piece of a generator as one read. The generator may do anything in between."""

    def __init__(self, pieces):
        self._pieces = pieces

    def readable(self):
        return True

    def readinto(self, buffer):
        piece = next(self._pieces, b"")
        buffer[: len(piece)] = piece
        return len(piece)


def aged(*days):
    """One JSON line for each age, whose value is its number. None has no timestamp."""
    now_ms = int(time.time() * 1000)
    return "".join(
        json.dumps({"value": number, "timestamp": None if age is None else now_ms - age * DAY_MS}) + "\n"
        for number, age in enumerate(days, 1)
    ).encode()


@pytest.mark.parametrize("acks", ["all", "1", "0"])
@calm
def test_lines_arrive_after_connections_were_closed(world, acks):
    kafka = world.kafka(1, {"alarms": 1})
    run, (broker,) = Commands(kafka), kafka.brokers

    def pieces():
        for line in (b"first\n", b"second\n"):
            broker.kill()
            broker.restart()
            time.sleep(15)
            yield line
            time.sleep(1)
        time.sleep(601)  # the broker closes an idle connection
        yield b"third\n"

    assert run("produce", "alarms", "--acks", acks, stdin=Pipe(pieces())) == (0, "produced 3 records to alarms\n")
    time.sleep(1)
    assert run.values("alarms") == ["first", "second", "third"]


@calm
def test_first_line_waits_for_a_broker_that_is_down(world):
    kafka = world.kafka(1, {"alarms": 1})
    run, (broker,) = Commands(kafka), kafka.brokers

    def pieces():
        broker.kill()
        threading.Timer(20, broker.restart).start()
        yield b"first\n"

    assert run("produce", "alarms", stdin=Pipe(pieces()))[0] == 0
    assert run.values("alarms") == ["first"]


@pytest.mark.parametrize(("partitions", "count"), [(1, 90), (3, 40), (3, 90)])
@calm
def test_refusal_names_its_line_and_the_lines_that_are_written(world, partitions, count):
    run = Commands(world.kafka(1, {"orders": partitions}))
    code, said = run("produce", "orders", "--json", stdin=aged(*[0] * 30, -1, *[0] * (count - 31)))
    written = sorted(map(int, run.values("orders")))
    gaps = sorted({*range(1, written[-1])} - {*written})
    assert code == 1
    cause, progress = said.rstrip().split("; written to orders")
    assert re.fullmatch(r"tautolog: line 31: .* \(INVALID_TIMESTAMP\)", cause)
    expected = {
        (1, 90): " before that: 30 records, the last from line 30",
        (3, 40): ": 36 records, which are all up to line 39 except lines 31, 34, 37; to lose none, continue at line 31",
        (3, 90): ": 70 records, which are all before line 31, and all but 20 from there to line 90; "
        "to lose none, continue at line 31, which repeats the later ones",
    }
    assert progress == expected[partitions, count]
    assert (len(written), gaps) == {
        (1, 90): (30, []),
        (3, 40): (36, [31, 34, 37]),
        (3, 90): (70, [*range(31, 90, 3)]),
    }[partitions, count]


@calm
def test_interruption_writes_the_lines_that_were_read(world):
    run = Commands(world.kafka(1, {"orders": 3}))

    def pieces():
        yield b"1\n2\n3\n4\nhalf of 5"
        raise KeyboardInterrupt

    code, said = run("produce", "orders", stdin=Pipe(pieces()))
    assert code != 0
    assert "interrupted; written to orders before that: 4 records, the last from line 4\n" in said
    assert sorted(run.values("orders")) == ["1", "2", "3", "4"]


@pytest.mark.parametrize("is_interrupted", [False, True])
@calm
def test_lines_without_a_response_have_an_unknown_outcome(world, is_interrupted):
    kafka = world.kafka(1, {"orders": 1})

    def pieces():
        yield b"1\n2\n"
        time.sleep(1)
        kafka.brokers[0].pause()
        yield b"3\n4\n"
        if is_interrupted:
            raise KeyboardInterrupt

    code, said = Commands(kafka)("produce", "orders", stdin=Pipe(pieces()))
    assert code != 0
    assert "at least 2 records, with all before line 3; the outcome of lines 3 to 4 is unknown; " in said
    assert "continue at line 3, which may repeat records" in said


@calm
def test_advice_for_expired_records_keeps_them_once(world):
    run = Commands(world.kafka(1))
    _, said = run("produce", "new", "--json", stdin=aged(30, 20))
    assert "they are written; to keep them, run `tautolog topic alter new --config retention.ms=-1" in said
    assert "produce again only those that the topic no longer has" in said
    run.ok("topic", "alter", "new", "--config", "retention.ms=-1")
    assert len(run.values("new")) == 2


@calm
def test_expired_records_get_a_warning_and_fail_if_even_the_newest_is_one(world, monkeypatch):
    kafka = world.kafka(1)
    run = Commands(kafka)
    code, said = run("produce", "new", "--json", stdin=aged(30, 20))
    assert code == 1
    assert said.count("line 1: its timestamp is older than retention.ms=604800000 of topic new") == 1
    assert "even the newest record is older than" in said
    for ages in ((1, 30, 30), (None, 30)):
        code, said = run("produce", "new", "--json", stdin=aged(*ages))
        assert (code, re.findall(r"line \d+", said)) == (0, ["line 2"])
    keeping = {"retention.ms": "-1", "message.timestamp.type": "LogAppendTime", "cleanup.policy": "compact"}
    for topic, value in keeping.items():
        kafka.create_topic(topic, 1, {topic: value})
        line = b'{"key": "k", "timestamp": "1999-01-01T00:00:00Z"}'
        assert run("produce", topic, "--json", stdin=line) == (0, f"produced 1 record to {topic}\n")

    def denied(*_):
        raise Failed("TOPIC_AUTHORIZATION_FAILED")

    monkeypatch.setattr(configs, "of_topics", denied)
    assert run("produce", "new", "--json", stdin=aged(30)) == (0, "produced 1 record to new\n")
