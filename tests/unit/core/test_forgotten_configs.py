"""A start that lacks a config of the last one deletes nothing because of that."""

import pytest

from support.broker.stepper import WALL_MS
from support.broker.whole_broker import WholeBroker
from tautolog.core.configs.effective import log_config
from tautolog.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from tautolog.protocol.records.record import Record, build
from tautolog.sim import requests

MONTH_MS = 30 * 86_400_000


def start_again(world, settings=()):
    world.settings = dict(settings)
    world.restart()


def warnings(world):
    return [problem.text for problem in world.broker.problems.now() if problem.kind == "config-forgotten"]


def start_after_retention(world):
    world.monotonic_ms += 31_000
    for _ in range(20):
        world.broker.wake(world.now())
        world.settle()
    return world.broker.replicas.partitions["ledger", 0].log_start_offset


@pytest.mark.parametrize(
    ("kept", "chosen"),
    [
        ("log.retention.ms=-1", "log.retention.hours=168"),
        ("log.retention.hours=1000", "log.retention.ms=604800000"),
        ("log.cleanup.policy=compact", "log.cleanup.policy=delete"),
    ],
)
def test_old_records_stay_until_a_value_is_given(kept, chosen):
    world = WholeBroker(**dict([kept.split("=")]))
    world.controller.create_topic("ledger", 1, {})
    world.ask(requests.produce("ledger", build([Record(0, WALL_MS - MONTH_MS, b"key", b"old")]), 0), 9)
    for _ in range(2):
        start_again(world)
        assert start_after_retention(world) == 0
        (warning,) = warnings(world)
        assert kept in warning
    assert any(warning in line for line in world.reports)
    start_again(world, [chosen.split("=")])
    assert (start_after_retention(world), warnings(world)) == (1, [])
    start_again(world)
    assert not warnings(world)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("log.cleaner.enable", "false"),
        ("log.cleaner.delete.retention.ms", str(MONTH_MS)),
        ("log.cleaner.min.compaction.lag.ms", "1"),
        ("offsets.retention.minutes", "100000"),
        ("producer.id.expiration.ms", str(MONTH_MS // 2)),
        ("transactional.id.expiration.ms", str(MONTH_MS // 2)),
    ],
)
def test_other_configs_that_keep_something_stay_in_force(name, value):
    world = WholeBroker(**{name: value})
    start_again(world)
    assert (world.broker.config.text(name), len(warnings(world))) == (value, 1)


def test_config_that_kept_less_returns_to_its_default():
    world = WholeBroker(log_retention_hours=1, log_retention_bytes=5, log_cleanup_policy="compact,delete")
    start_again(world)
    assert log_config(world.broker.config, {}) == log_config(WholeBroker().broker.config, {})
    assert not warnings(world)


def test_value_that_is_set_while_the_broker_runs_ends_the_warning():
    world = WholeBroker(log_retention_hours=-1)
    start_again(world)
    change = AlterConfigsResource(4, "", [AlterableConfig("log.retention.ms", 0, "5")])
    assert not world.ask(IncrementalAlterConfigsRequest([change]), 1).responses[0].error_code
    assert (log_config(world.broker.config, {}).retention_ms, warnings(world)) == (5, [])


@pytest.mark.parametrize(("hours", "kept_ms"), [(168, -1), (1, 86_400_000)])
def test_value_in_another_unit_that_was_overridden_is_no_choice(hours, kept_ms):
    """Kafka's server.properties has `log.retention.hours=168`."""
    world = WholeBroker(log_retention_hours=hours, log_retention_ms=kept_ms)
    for _ in range(2):
        start_again(world, {"log.retention.hours": str(hours)})
        assert (log_config(world.broker.config, {}).retention_ms, len(warnings(world))) == (kept_ms, 1)
    start_again(world, {"log.retention.hours": "2"})
    assert (log_config(world.broker.config, {}).retention_ms, warnings(world)) == (7_200_000, [])


@pytest.mark.parametrize("choice", ["another line", "--set"])
def test_line_of_the_file_that_was_overridden_is_no_choice(choice):
    overridden = {"config.file.overridden": '{"log.retention.ms": "5000"}'}
    world = WholeBroker(log_retention_ms=86_400_000, **overridden)
    for _ in range(2):
        start_again(world, {"log.retention.ms": "5000"})
        assert (log_config(world.broker.config, {}).retention_ms, len(warnings(world))) == (86_400_000, 1)
    chosen = {"log.retention.ms": "6000"} if choice == "another line" else {"log.retention.ms": "5000"} | overridden
    start_again(world, chosen)
    assert (log_config(world.broker.config, {}).retention_ms, warnings(world)) == (int(chosen["log.retention.ms"]), [])


@pytest.mark.parametrize(("days", "stays"), [(30, True), (7.5, False)])
def test_first_start_after_an_upgrade_keeps_what_the_last_release_has_kept(days, stays, monkeypatch):
    world = WholeBroker()
    world.controller.create_topic("ledger", 1, {})
    record = Record(0, WALL_MS - int(days * 86_400_000), b"key", b"old")
    world.ask(requests.produce("ledger", build([record]), 0), 9)
    with monkeypatch.context() as patch:
        patch.setattr("tautolog.core.forgotten_configs._is_unlisted", lambda _: True)
        start_again(world)
    for _ in range(2):
        assert (start_after_retention(world), len(warnings(world))) == (0, 1) if stays else not warnings(world)
        start_again(world)
    start_again(world, {"log.retention.hours": "168"})
    assert (start_after_retention(world), warnings(world)) == (1, [])
