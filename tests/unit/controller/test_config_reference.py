"""The reference page of the configs is up to date."""

from tautolog.cli import config_reference
from tautolog.core.configs import definitions


def test_page_is_up_to_date():
    page = config_reference.PAGE.read_text(encoding="utf-8")
    assert page == config_reference.render(), "run python -m tautolog.cli.config_reference"


def test_every_config_has_a_row():
    page = config_reference.render()
    tables = (definitions.topic, definitions.broker, definitions.group, definitions.client_metrics)
    listed = [d for table in tables for d in table().values() if not d.internal]
    assert sum(line.startswith("| `") for line in page.splitlines()) == len(listed)


def test_page_marks_the_configs_that_the_code_uses():
    brokers, topics, groups = config_reference.acted_on()
    assert {"num.partitions", "auto.create.topics.enable", "delete.topic.enable", "log.retention.hours"} <= brokers
    assert "num.io.threads" not in brokers
    assert {"retention.ms", "unclean.leader.election.enable"} <= topics
    assert "remote.storage.enable" not in topics
    assert "consumer.session.timeout.ms" in groups
    assert "group.consumer.session.timeout.ms" in brokers
    assert "streams.num.warmup.replicas" not in groups
