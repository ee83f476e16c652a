"""After a restart, the controller has all confirmed changes, for any commands and disk errors.

A model consists of a few dictionaries. The broker and the model must both have each confirmed command, and neither may have
a refused one. A broker that starts on the same disk, cleanly or after a power cut, must have the same state.
"""

import hypothesis.strategies as st
import pytest
from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from support.broker.whole_broker import WholeBroker
from support.sizes import size
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.config_changes import Change, ConfigOperation
from tautolog.core.runtime.ports import StorageError
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.create_partitions import CreatePartitionsTopic

NAMES = st.sampled_from(["a", "c.d", "c_d", "__consumer_offsets", "a/b", ""])
CONFIGS = st.dictionaries(
    st.sampled_from(["retention.ms", "retention.bytes", "segment.bytes", "nope"]),
    st.sampled_from(["2000000", "1"]),
    max_size=2,
)
KINDS = st.sampled_from(
    [
        (Resource.BROKER, "", "log.retention.ms"),
        (Resource.BROKER, "1", "log.segment.bytes"),
        (Resource.BROKER, "1", "my.own"),
        (Resource.GROUP, "g", "share.isolation.level"),
        (Resource.CLIENT_METRICS, "m", "metrics"),
    ]
)
VALUES = st.sampled_from(["2000000", "read_committed", None])
FULL = ErrorCode.KAFKA_STORAGE_ERROR


class Metadata(RuleBasedStateMachine):
    @initialize()
    def start(self):
        self.world = WholeBroker()
        self.topics = {}
        self.configs = {(Resource.BROKER, ""): {"min.insync.replicas": "1", "min.insync.replicas.auto": "true"}}
        self.epochs = 0
        self.producer_ids = []

    @property
    def controller(self):
        return self.world.controller

    def succeeded(self, refusal):
        """Whether a command was carried out. A storage error is allowed only if the disk fails."""
        error = refusal if isinstance(refusal, ErrorCode) else refusal.error
        disk = self.world.disk
        assert error is not FULL or disk.failing or disk.full

    @rule(name=NAMES, count=st.sampled_from([-1, 0, 1, 2]), configs=CONFIGS)
    def create_topic(self, name, count, configs):
        made = self.controller.create_topic(name, count, configs)
        twins = [other for other in self.topics if other.replace("_", ".") == name.replace("_", ".")]
        if isinstance(made, ErrorCode):
            self.succeeded(made)
            good = name not in {"", "a/b"} and not twins and count != 0
            assert made is FULL or not good or made is ErrorCode.INVALID_CONFIG
        else:
            assert twins == []
            self.topics[name] = [made.topic_id, max(count, 1), dict(configs), [self.epochs] * max(count, 1)]

    @rule(name=NAMES)
    def delete_topic(self, name):
        error = self.controller.delete_topic(name)
        if error is ErrorCode.NONE:
            del self.topics[name]
        else:
            assert error in {FULL, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
            assert error is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION or name not in self.topics
            self.succeeded(error)

    @rule(name=NAMES, count=st.integers(-1, 6))
    def more_partitions(self, name, count):
        (refusal,) = self.controller.create_partitions([CreatePartitionsTopic(name, count, None)])
        if refusal is None:
            assert count > self.topics[name][1]
            born = self.topics[name][3]
            born += [self.epochs] * (count - len(born))
            self.topics[name][1] = count
        else:
            self.succeeded(refusal)

    @rule(
        name=NAMES,
        config=st.sampled_from(["retention.ms", "segment.ms", "nope"]),
        value=st.sampled_from(["5", "x", None]),
    )
    def configure_topic(self, name, config, value):
        operation = ConfigOperation.DELETE if value is None else ConfigOperation.SET
        refusal = self.controller.alter_configs(Resource.TOPIC, name, [Change(config, operation, value)])
        if refusal is not None:
            self.succeeded(refusal)
        elif value is None:
            self.topics[name][2].pop(config, None)
        else:
            self.topics[name][2][config] = value

    @rule(kind=KINDS, value=VALUES)
    def configure(self, kind, value):
        kind, resource, config = kind
        operation = ConfigOperation.DELETE if value is None else ConfigOperation.SET
        refusal = self.controller.alter_configs(kind, resource, [Change(config, operation, value)])
        if refusal is not None:
            self.succeeded(refusal)
            return
        values = self.configs.setdefault((kind, resource), {})
        values.pop(config, None)
        if value is not None:
            values[config] = value
        if not values:
            del self.configs[kind, resource]

    @rule(count=st.integers(1, 3))
    def producer_id(self, count):
        for _ in range(count):
            given = self.controller.next_producer_id()
            if given is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:  # a producer gets this for any error of the controller
                self.succeeded(FULL)
            else:
                assert given not in self.producer_ids
                self.producer_ids.append(given)

    @rule(state=st.sampled_from(["works", "works", "fails", "is full"]))
    def disk(self, state):
        self.world.disk.failing, self.world.disk.full = state == "fails", state == "is full"

    @rule()
    def snapshot(self):
        try:
            broker = self.world.broker
            broker.quorum.log.write_snapshot(broker.snapshot(), broker.metadata.end_offset)
            self.world.settle()
        except StorageError:
            assert self.world.disk.failing or self.world.disk.full

    @rule(power_cut=st.booleans())
    def restart(self, power_cut):
        self.world.disk.failing = self.world.disk.full = False
        if power_cut:
            self.world.disk.power_cut()
        self.world.restart()
        self.epochs += 1

    @invariant()
    def state_equals_the_model(self):
        topics = {t.name: [t.topic_id, len(t.partitions), t.configs] for t in self.controller.topics.values()}
        assert topics == {name: model[:3] for name, model in self.topics.items()}
        assert list(self.controller.by_id.values()) == list(self.controller.topics.values())
        stored = {key: configs for key, configs in self.controller.state.configs.items() if key[1] != "founding"}
        assert stored == self.configs
        for name, model in self.topics.items():
            epochs = [partition.leader_epoch for partition in self.controller.topics[name].partitions]
            assert epochs == [2 * (self.epochs - born) for born in model[3]]  # without a leader, then with one
        assert self.controller.state.partition_count == sum(model[1] for model in self.topics.values())

    @invariant()
    def every_partition_has_a_log(self):
        expected = {(name, index) for name, model in self.topics.items() for index in range(model[1])}
        assert set(self.world.broker.replicas.partitions) == expected


Metadata.TestCase.settings = settings(max_examples=size(40, 1000), stateful_step_count=40)
TestMetadata = pytest.mark.slow(Metadata.TestCase)
