"""The commands with their default settings, against a mock of each limit that managed Kafkas document."""

import json
import math
import time

import pytest

from support.managed_limits import EVENT_HUBS_REQUEST_BYTES, ManagedLimits, batches_of
from support.simulated_commands import Commands
from tautolog.protocol.errors import ErrorCode
from tautolog.testing import simulated

calm = simulated(seeds=1, faults=(), limit_seconds=2000)
WEEK_MS = 7 * 86_400_000


def numbered(count, width=1):
    return [str(number).zfill(width) for number in range(count)]


def as_input(lines):
    return "".join(f"{line}\n" for line in lines).encode()


def event_hubs(world, monkeypatch):
    """The tier Standard."""
    limits = ManagedLimits(world, monkeypatch)
    limits.limit_requests(EVENT_HUBS_REQUEST_BYTES)
    limits.compression_error = ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT
    limits.max_retention_ms = WEEK_MS
    return limits


@pytest.mark.parametrize("acks", ["all", "0"])
@calm
def test_requests_fit_into_the_limit_of_event_hubs_at_once(world, monkeypatch, acks):
    limits = event_hubs(world, monkeypatch)
    run, lines = Commands(world.kafka(1, {"orders": 8})), numbered(80, 20_000)
    run.ok("produce", "orders", "--acks", acks, stdin=as_input(lines))
    time.sleep(2)
    assert sorted(run.values("orders")) == lines
    assert not limits.refused


@calm
def test_requests_shrink_to_a_lower_limit_and_a_record_above_it_gets_advice(world, monkeypatch):
    limits = ManagedLimits(world, monkeypatch)
    limits.limit_requests(50_000)
    run, lines = Commands(world.kafka(1, {"orders": 8})), numbered(16, 10_000)
    run.ok("produce", "orders", stdin=as_input(lines))
    assert sorted(run.values("orders")) == lines
    assert limits.refused
    code, said = run("produce", "orders", "-X", "delivery.timeout.ms=2000", stdin=bytes(60_000))
    assert code == 1
    assert "may be above its limit" in said


@calm
def test_produce_waits_while_it_is_throttled(world, monkeypatch):
    limits = ManagedLimits(world, monkeypatch)
    run = Commands(world.kafka(1, {"orders": 1}))
    limits.throttle(22)
    run.ok("produce", "orders", stdin=as_input(numbered(100)))
    assert run.values("orders") == numbered(100)
    limits.throttle(math.inf)
    code, said = run("produce", "orders", "-X", "delivery.timeout.ms=2000", stdin=b"late\n")
    assert code == 1
    assert said.endswith("may be throttling; nothing was written to orders\n")


@calm
def test_record_that_a_gateway_refuses_for_good_is_named(world, monkeypatch):
    limits = ManagedLimits(world, monkeypatch)
    limits.violates = lambda request: any(b"secret" in batch for batch in batches_of(request))
    run = Commands(world.kafka(1, {"orders": 1}))
    code, said = run("produce", "orders", stdin=b"a\nb\nsecret\nc\n")
    assert code == 1
    assert "line 3: " in said
    assert "(POLICY_VIOLATION); written to orders before that: 2 records" in said
    assert run.values("orders") == ["a", "b"]


@calm
def test_compression_that_the_user_has_chosen_is_not_left_out(world, monkeypatch):
    event_hubs(world, monkeypatch)
    code, said = Commands(world.kafka(1, {"orders": 1}))("produce", "orders", "--compression", "gzip", stdin=b"a\n")
    assert code == 1
    assert "try --compression none; nothing was written" in said


@pytest.mark.parametrize("refusal", ["UNSUPPORTED_FOR_MESSAGE_FORMAT", "UNSUPPORTED_COMPRESSION_TYPE"])
@calm
def test_restore_meets_all_limits_and_leaves_a_shorter_retention_to_the_user(world, monkeypatch, refusal):
    """A restore compresses the records of a topic with a size limit."""
    limits = event_hubs(world, monkeypatch)
    limits.compression_error = ErrorCode[refusal]
    kafka = world.kafka(1)
    kafka.create_topic("orders", 8, {"retention.ms": "-1", "retention.bytes": str(1 << 30)})
    run, lines, file = Commands(kafka), numbered(80, 20_000), world.folder / "orders.gz"
    run.ok("produce", "orders", stdin=as_input(lines))
    run.ok("backup", "orders", file)
    code, said = run("restore", file, "--topic", "copy")
    assert code == 1
    assert "retention.ms=-1: change a config with --config" in said
    limits.throttle(5)
    run.ok("restore", file, "--topic", "copy", "--config", f"retention.ms={WEEK_MS}")
    assert sorted(run.values("copy")) == lines


@calm
def test_daily_commands_work_on_event_hubs(world, monkeypatch):
    limits = event_hubs(world, monkeypatch)
    run = Commands(world.kafka(1))
    for topic in ("orders", "orders.dead"):
        run.ok("topic", "create", topic)
    about = {"__dlq.errors.topic": "orders", "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"}
    letters = [json.dumps({"value": value, "headers": about}) for value in ("again", "never")]
    run.ok("produce", "orders.dead", "--json", stdin=as_input(letters))
    limits.throttle(5)
    run.ok("dead-letters", "discard", "orders.dead", "--partition", 0, "--offset", 1)
    limits.throttle(5)
    run.ok("dead-letters", "redrive", "orders.dead", "--all")
    assert run.values("orders") == ["again"]
    assert "redriven" in run.ok("dead-letters", "list", "orders.dead")
    run.ok("group", "reset", "shop", "--topic", "orders", "--to", "earliest")
    for command in ("group describe shop", "group list", "topic describe orders", "topic list", "topic delete orders"):
        run.ok(*command.split())
