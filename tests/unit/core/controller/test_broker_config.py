"""A broker config can have several values. These tests show which one is used."""

import pytest

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.errors import InvariantBroken


def test_defaults_are_those_of_kafka():
    config = BrokerConfig({})
    assert config.get_int("num.partitions") == 1
    assert config.get_bool("auto.create.topics.enable") is True
    assert config.get_str("group.consumer.migration.policy") == "bidirectional"
    assert config.get_list("group.consumer.assignors") == ["uniform", "range"]
    assert config.get_int("group.initial.rebalance.delay.ms") == 3000


def test_config_without_value_is_empty():
    config = BrokerConfig({})
    assert config.text("broker.rack") is None
    assert config.get_str("broker.rack") == ""
    assert config.get_list("advertised.listeners") == []


def test_dynamic_values_override_static_ones_until_removed():
    config = BrokerConfig({"message.max.bytes": "10"})
    assert config.get_int("message.max.bytes") == 10
    config.change(for_all={"message.max.bytes": "20"}, for_this={})
    assert config.get_int("message.max.bytes") == 20
    config.change(for_all={"message.max.bytes": "20"}, for_this={"message.max.bytes": "30"})
    assert config.get_int("message.max.bytes") == 30
    config.change(for_all={}, for_this={})
    assert config.get_int("message.max.bytes") == 10


def test_wrong_type_raises_an_invariant_error():
    config = BrokerConfig({})
    with pytest.raises(InvariantBroken):
        config.get_int("delete.topic.enable")
    with pytest.raises(InvariantBroken):
        config.get_bool("num.partitions")


def test_invalid_settings_get_an_error_message():
    assert BrokerConfig.check({"num.partitions": "3", "broker.rack": "a"}) is None
    assert BrokerConfig.check({"no.such.name": "3"}) == "Unknown broker config name: no.such.name"
    assert BrokerConfig.check({"num.partitions": "many"}) == (
        "Invalid value many for configuration num.partitions: Not a number of type INT"
    )


@pytest.mark.parametrize(
    ("name", "ending"),
    [
        ("num.partition", " (similar: num.partitions)"),
        ("retention.bytes", ", which is a topic config; its default for all topics is log.retention.bytes"),
        ("retention.ms", ", which is a topic config; its default for all topics is log.retention.ms"),
        ("file.delete.delay.ms", "its default for all topics is log.segment.delete.delay.ms"),
        ("remote.log.copy.disable", "set it for each topic, because it has no default in the broker"),
        ("consumer.session.timeout.ms", "its default for all groups is group.consumer.session.timeout.ms"),
    ],
)
def test_unknown_name_comes_with_the_config_that_was_meant(name, ending):
    complaint = BrokerConfig.check({name: "1"})
    assert complaint.startswith(f"Unknown broker config name: {name}")
    assert complaint.endswith(ending)
