"""The topics that a node creates before it accepts clients."""

import asyncio
from types import SimpleNamespace

import pytest

from tautolog.cli.server import topics
from tautolog.core.configs.broker import BrokerConfig
from tautolog.net import first_topics


class Files(dict):
    """The small files of a node, which outlast a start."""

    replace = dict.__setitem__

    def size(self, path):
        return len(self.get(path, b""))

    def read(self, path, *_):
        return self[path]


def start(entry, configs, settings=(), others=(), files=None):
    """A client creates the topic while the node waits for other brokers. Return the refusals and the warnings."""
    image = SimpleNamespace(topics={}, brokers={1: SimpleNamespace(fenced=False)})
    broker, said = SimpleNamespace(image=image, config=BrokerConfig(dict(settings))), []
    broker.small_files, broker.durable = Files() if files is None else files, lambda mark: mark()
    driver = SimpleNamespace(step=lambda step: step())

    async def create():
        existing = SimpleNamespace(configs=configs, partitions=[0])
        asyncio.get_running_loop().call_soon(image.topics.update, {"users": existing, "orders": existing})
        wanted = topics.read([entry, *others])
        return await first_topics.create(
            broker, driver, wanted, 3, lambda _level, text: said.append(text), is_sole=False
        )

    return asyncio.run(create()), said


@pytest.mark.parametrize("config", ["retention.ms=-1", "retention.ms=604800001"])
def test_topic_that_would_lose_records_which_its_entry_keeps_is_refused(config):
    refused, said = start(f"users:1:3:{config}", {})
    assert refused["users"].endswith(f"tautolog topic alter users --config {config}")
    assert "To accept the topic as it is, remove that config from the entry" in refused["users"]
    assert not said


KEEP_ALL = "users --config cleanup.policy=delete --config retention.ms=-1 --config retention.bytes=-1"


@pytest.mark.parametrize(
    ("configs", "removed"),
    [("compact", "those without a key"), ("retention.ms=-1:retention.bytes=9", "records by the size of the log")],
)
def test_command_for_an_entry_that_keeps_some_records_and_removes_others_keeps_all(configs, removed):
    refused, _ = start(f"users:1:3:{configs}", {})
    _, (warning,) = start(f"users:1:3:{configs}", {}, {"log.removals.paused": "true"})
    for text in (refused["users"], warning):
        assert removed in text
        assert text.endswith(KEEP_ALL)


@pytest.mark.parametrize(
    ("entry", "configs", "removed"),
    [
        ("compact", {"retention.ms": "-1"}, "the earlier records of each key"),
        ("cleanup.policy=delete", {"cleanup.policy": "compact"}, "records by their age"),
        ("retention.ms=1000", {"retention.ms": "-1"}, "records by their age"),
        ("min.compaction.lag.ms=0", {"cleanup.policy": "compact", "min.compaction.lag.ms": "9"}, "the earlier records"),
        ("delete.retention.ms=1", {"cleanup.policy": "compact"}, "tombstones"),
    ],
)
def test_command_that_removes_records_says_so_and_is_absent_from_a_paused_start(entry, configs, removed):
    refused, (warning,) = start(f"users:1:3:{entry}", configs)
    assert not refused
    assert f"Its entry would remove {removed}" in warning
    assert "topic alter" in warning
    _, (warning,) = start(f"users:1:3:{entry}", configs, {"log.removals.paused": "true"})
    assert "topic alter" not in warning


def test_refused_start_names_no_command_that_removes_records_of_another_topic():
    refused, (warning,) = start("users:1:3:retention.ms=1000", {}, others=["orders:1:3:retention.ms=-1"])
    assert list(refused) == ["orders"]
    assert warning.endswith("Its entry would remove records by their age")


def test_warning_names_what_the_own_retention_of_a_topic_removes():
    _, (warning,) = start("users:1:3:retention.ms=-1", {"retention.ms": "1000"})
    assert "Unlike its entry, it removes records by their age" in warning


def test_start_with_paused_removals_gets_a_warning_with_a_command_that_a_shell_accepts():
    entry = "users:1:3:retention.ms=-1:leader.replication.throttled.replicas=*"
    refused, (warning,) = start(entry, {}, {"log.removals.paused": "true"})
    assert not refused
    assert warning.endswith("users --config retention.ms=-1 --config 'leader.replication.throttled.replicas=*'")


@pytest.mark.parametrize(
    ("entry", "configs"),
    [
        ("users:2", {}),
        ("users:1:3:compact,delete", {}),
        ("users:1:3:retention.ms=604800000", {}),
        ("users:1:3:retention.bytes=1000", {}),
        ("users:1:3:retention.ms=-1", {"retention.ms": "1000"}),
        ("users:1:3:retention.ms=-1", {"cleanup.policy": "compact"}),
    ],
)
def test_any_other_difference_gets_a_warning(entry, configs):
    refused, (warning,) = start(entry, configs)
    assert not refused
    assert "topic users already exists with a different" in warning


def test_topic_that_matches_its_entry_gets_no_warning():
    assert start("users:1:3:compact", {"cleanup.policy": "compact", "segment.ms": "5"}) == ({}, [])


def test_warning_names_a_command_that_applies_the_entry():
    _, (warning,) = start("users:2:3:segment.ms=9:retention.ms=5", {"retention.ms": "5"})
    assert warning.endswith("tautolog topic alter users --config segment.ms=9 --partitions 2")


OWN = {"retention.ms": "1000"}


@pytest.mark.parametrize("before", ["users:1:3:retention.ms=1000", "users:1:3", "orders:1:3"])
def test_entry_that_was_changed_to_keep_more_is_refused_until_the_topic_follows(before):
    files, entry = Files(), "users:1:3:retention.ms=-1"
    assert not start(before, OWN, files=files)[0]
    for _ in range(2):
        assert start(entry, OWN, files=files)[0]["users"].endswith("topic alter users --config retention.ms=-1")
        assert not start(entry, OWN, {"log.removals.paused": "true"}, files=files)[0]
    assert start(entry, {"retention.ms": "-1"}, files=files) == ({}, [])


def test_topic_that_was_altered_after_its_entry_is_not_refused():
    files, entry = Files(), "users:1:3:retention.ms=-1"
    start("users:1:3:retention.ms=5", {"retention.ms": "5"}, files=files)
    start(entry, {"retention.ms": "-1"}, files=files)
    for _ in range(2):
        assert not start(entry, OWN, files=files)[0]


def test_entry_that_was_changed_to_keep_less_is_not_refused():
    files = Files()
    start("users:1:3:retention.ms=1000", OWN, files=files)
    assert not start("users:1:3:retention.ms=5", OWN, files=files)[0]


def test_entry_is_stored_although_another_one_is_refused():
    files = Files()
    refused, _ = start("users:1:3:retention.ms=1000", OWN, others=["orders:1:3:compact"], files=files)
    assert list(refused) == ["orders"]
    assert "users" in start("users:1:3:retention.ms=-1", OWN, files=files)[0]
