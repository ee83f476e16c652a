"""No config is ignored in silence: it works, the log names it, or it is refused."""

import os

import pytest

from support.broker.whole_broker import WholeBroker
from tautolog.core.configs import definitions, support
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Effect, Resource
from tautolog.core.metadata.records import ConfigRecord
from tautolog.net.config_notices import Notices
from tautolog.net.disk.directory import Refused, claim
from tautolog.net.options import combine
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_configs as replacing
from tautolog.protocol.messages import incremental_alter_configs as altering

REFUSED = [one for one in definitions.broker().values() if one.effect is Effect.REFUSED]


def change(world, configs, *, validate_only=False):
    changes = [altering.AlterableConfig(name, int(value is None), value) for name, value in configs.items()]
    resource = altering.AlterConfigsResource(Resource.BROKER, "1", changes)
    return world.ask(altering.IncrementalAlterConfigsRequest([resource], validate_only), 1).responses[0]


def replace(world, configs, *, validate_only=False):
    given = [replacing.AlterableConfig(*item) for item in configs.items()]
    resource = replacing.AlterConfigsResource(Resource.BROKER, "1", given)
    return world.ask(replacing.AlterConfigsRequest([resource], validate_only), 2).responses[0]


def notices(world):
    lines = []
    Notices(world.broker.config, world.broker.metadata, lines.append).start()
    return lines


def test_each_refused_config_has_a_rule_and_each_rule_a_config():
    known = [one for kind in Resource for one in definitions.of(kind).values()]
    assert all(one.rule for one in known if one.effect is Effect.REFUSED)
    assert {one.rule for one in known} == {"", *support.RULES}


@pytest.mark.parametrize("config", REFUSED, ids=lambda one: one.name)
def test_only_the_value_that_asks_for_something_is_refused(config):
    rule = support.RULES[config.rule]
    if config.default is not None:
        assert BrokerConfig.check({config.name: config.default}) is None
    if not rule.only_running:
        value = {"boolean": "true", "list": "classic"}.get(config.type, "other")
        for name in (config.name, f"listener.name.a.{config.name}"):
            assert rule.reason in BrokerConfig.check({name: value})


def test_no_topic_config_has_a_rule_because_the_creation_would_not_apply_it():
    assert [one.name for one in definitions.topic().values() if one.rule] == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("listener.name.a.authorizer.class.name", definitions.STANDARD_AUTHORIZER),
        ("listener.name.a.plain.ssl.client.auth", "required"),
        ("listener.name.a.min.insync.replicas", "2"),
        ("group.consumer.assignors", "uniform,com.example.Mine"),
        ("log.flush.scheduler.interval.ms", "-1"),
    ],
)
def test_form_of_a_working_config_that_would_not_work_is_refused(name, value):
    assert name in BrokerConfig.check({name: value})


@pytest.mark.parametrize("send", [change, replace])
@pytest.mark.parametrize("validate_only", [False, True])
def test_running_broker_refuses_what_it_cannot_do(send, validate_only):
    world = WholeBroker()
    world.broker.config.try_security = lambda _config, names: f"cannot load {names[0]}"
    for name, value in {
        "ssl.cipher.suites": "A",
        "listeners": "A://:1",
        "listener.name.a.ssl.key.location": "x",
    }.items():
        answer = send(world, {name: value}, validate_only=validate_only)
        assert (answer.error_code, name in answer.error_message) == (ErrorCode.INVALID_REQUEST, True)
    assert not world.broker.image.configs.get((Resource.BROKER, "1"))


def test_stored_refused_value_causes_a_warning_and_blocks_nothing():
    world = WholeBroker()
    lines = notices(world)
    world.controller.write([ConfigRecord(Resource.BROKER, "1", "ssl.provider", "*")])
    assert not change(world, {"message.max.bytes": "5"}).error_code
    assert ["delete it: ssl.provider=* is refused" in line for line in lines] == [True]
    world.restart()
    assert not replace(world, {"ssl.provider": "*", "message.max.bytes": "6"}).error_code
    assert not change(world, {"ssl.provider": None}).error_code


def test_log_names_the_configs_without_an_effect():
    world = WholeBroker(num_io_threads=4, num_partitions=2, listener_name_a_fetch_max_bytes=2000)
    lines = notices(world)
    world.controller.create_topic("orders", 1, {"preallocate": "true", "retention.ms": "5"})
    change(world, {"no.such": "1"})
    assert [line.partition(": ")[2] for line in lines] == [
        "listener.name.a.fetch.max.bytes, num.io.threads",
        "preallocate (topic orders)",
        "no.such (unknown config) (broker 1)",
    ]


def test_metadata_log_dir_must_be_the_data_directory(tmp_path):
    combine({"metadata.log.dir": str(tmp_path)}, tmp_path, None, None)
    with pytest.raises(Refused, match="always in the data directory"):
        combine({"metadata.log.dir": str(tmp_path / "fast")}, tmp_path, None, None)


def test_broker_id_is_the_id_of_the_node(tmp_path):
    assert combine({"broker.id": "0"}, tmp_path, None, None).node_id == 0
    with pytest.raises(Refused, match="two names"):
        combine({"broker.id": "0", "node.id": "1"}, tmp_path, None, None)


def test_directory_that_has_ignored_broker_id_keeps_its_id(tmp_path, caplog):
    os.close(claim(tmp_path)[1])
    assert combine({"broker.id": "7"}, tmp_path, None, None).node_id == 1
    assert "broker.id=7 has no effect" in caplog.text
