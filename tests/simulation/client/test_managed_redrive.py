"""`dead-letters redrive` against the mocks of managed Kafkas, and with messages that fit only when compressed."""

import base64
import json
import random
import time

import pytest

from support.managed_limits import ManagedLimits
from support.simulated_commands import Commands
from support.sizes import sweep
from tautolog.protocol.errors import ErrorCode
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=(), limit_seconds=2000)
DAY_MS = 86_400_000


def bury(run, *values, codec="none"):
    about = {"__dlq.errors.topic": "orders", "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"}
    for value in values:
        letter = json.dumps({"value": value, "headers": about})
        run.ok("produce", "orders.dead", "--json", "--compression", codec, stdin=letter.encode())


def states(run):
    return [line.split("\t")[-1] for line in run.ok("dead-letters", "list", "orders.dead").splitlines()]


@sweep()
@pytest.mark.quick("week")
@pytest.mark.parametrize(
    ("max_days", "letter_days", "state_days"),
    [(1, 1, 1), (7, 7, 7), (30, 30, 30), (90, 7, 90)],
    ids=["day", "week", "month", "longer than the letters"],
)
@calm
def test_redrive_meets_a_maximum_retention_without_compression(world, monkeypatch, max_days, letter_days, state_days):
    limits = ManagedLimits(world, monkeypatch)
    limits.max_retention_ms = max_days * DAY_MS
    limits.compression_error = ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT
    kafka = world.kafka(1, {"orders": 1})
    kafka.create_topic("orders.dead", 1, {"retention.ms": str(letter_days * DAY_MS)})
    run = Commands(kafka)
    bury(run, "3 apples")
    run.ok("dead-letters", "redrive", "orders.dead", "--all")
    assert (run.values("orders"), states(run)) == (["3 apples"], ["redriven"])
    assert str(state_days * DAY_MS) in run.ok("topic", "describe", "orders.dead.state", "--json")


@calm
def test_advice_for_the_states_needs_no_longer_retention_than_the_letters_have(world):
    kafka = world.kafka(1, {"orders": 1, "orders.dead": 1})
    kafka.create_topic("orders.dead.state", 1, {"retention.ms": str(DAY_MS)})
    run = Commands(kafka)
    bury(run, "3 apples")
    code, said = run("dead-letters", "redrive", "orders.dead", "--all")
    assert code == 1
    assert f"topic alter orders.dead.state --config retention.ms={7 * DAY_MS}" in said
    run.ok("topic", "alter", "orders.dead.state", "--config", f"retention.ms={7 * DAY_MS}")
    run.ok("dead-letters", "redrive", "orders.dead", "--all")


@pytest.mark.quick
@calm
def test_discarded_letter_that_outlives_its_mark_is_not_open_again(world):
    """Both topics have one retention, but a later letter keeps the segment of the first one."""
    kafka = world.kafka(1, {"orders": 1}, {"log.retention.check.interval.ms": 1000, "log.initial.task.delay.ms": 0})
    for topic in ("orders.dead", "orders.dead.state"):
        kafka.create_topic(topic, 1, {"retention.ms": "20000"})
    run = Commands(kafka)
    bury(run, "fraud")
    run.ok("dead-letters", "discard", "orders.dead", "--all")
    time.sleep(15)
    bury(run, "3 apples")
    time.sleep(10)
    assert run.values("orders.dead.state") == []
    code, output = run("dead-letters", "redrive", "orders.dead", "--all")
    assert (code, "left out 1 letter" in output) == (1, True)
    assert (run.values("orders"), states(run)) == (["3 apples"], ["unknown", "redriven"])


@pytest.mark.parametrize("refusal", [None, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE], ids=["zstd", "no compression"])
@calm
def test_redrive_compresses_as_much_as_the_source_needs(world, monkeypatch, refusal):
    limits = ManagedLimits(world, monkeypatch)
    kafka = world.kafka(1)
    for topic in ("orders", "orders.dead"):
        kafka.create_topic(topic, 1, {"max.message.bytes": "60000"})
    run = Commands(kafka)
    far_repetitions = base64.b64encode(random.Random(0).randbytes(39_000)).decode() * 4  # gzip looks back 32 KB
    values = ["first", "x" * 2_000_000, far_repetitions, "last"]
    bury(run, *values, codec="zstd")
    limits.compression_error = refusal
    code, said = run("dead-letters", "redrive", "orders.dead", "--all")
    if refusal:
        assert (code, states(run)) == (1, ["redriven", "open", "open", "open"]), said
    else:
        assert (code, run.values("orders")) == (0, values), said
