"""No well-formed request and no accepted config stops a node, or makes it contain an exception.

Each test sends extreme values to simulated brokers. Then time passes, logs are compacted, data expires, and the brokers start again,
because a stored value often fails long after its request. Seed 0 is the small size of each test.
"""

import itertools
import re

import pytest

from conformance import batches
from conformance.talk import CONVERSATIONS
from support.extremes import values
from support.extremes.lab import SETTINGS, Lab
from support.sizes import every, needs_minutes, seeds, sweep
from support.wire.raw_client import fetch_request, produce_request
from tautolog.core import api
from tautolog.core.configs import definitions
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.records.record import batch_records
from tautolog.sim.cluster import NODE_PORT, PORT

pytestmark = pytest.mark.slow

APIS = [(handler, PORT) for handler in api.handlers().values()]
APIS += [(handler, NODE_PORT) for key, handler in api.handlers(for_nodes=True).items() if key not in api.handlers()]
APIS += [(api.handlers()[1], NODE_PORT)]
COMPACTED = {"cleanup.policy": "compact,delete", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}


def create(lab, name, configs):
    """Create a topic with a replica on each broker. Return its leader as an index, or None if the topic is refused."""
    given = [CreatableTopicConfig(*item) for item in configs.items()]
    lab.ask(CreateTopicsRequest([CreatableTopic(name, 1, len(lab.brokers), [], given)], 5000), 7)
    if not lab.run(500, lambda: all(process.node.replicas.get(name, 0) for process in lab.brokers)):
        return None
    return lab.brokers[0].node.image.partition(name, 0).leader - 1


def assert_serves(lab):
    assert lab.ready()
    leader = create(lab, "afterwards", {})
    answer = lab.ask(produce_request("afterwards", batches.batch(b"value")), 9, leader)
    assert answer.responses[0].partition_responses[0].base_offset == 0


@sweep()
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("handler", "port"), every(3, APIS), ids=every(3, [f"{handler.name}-{port}" for handler, port in APIS])
)
@needs_minutes(20)
def test_each_field_of_each_api(handler, port, seed):
    """The first seed has one extreme value for each field, the others have all values in each version."""
    with Lab(f"{handler.name} {seed}") as lab:
        assert lab.ready()
        create(lab, "orders", COMPACTED)
        lab.ask(produce_request("orders", batches.batch(b"value", keys=(b"key",))), 9)
        topic_id = lab.brokers[0].node.image.topics["orders"].topic_id
        for kind in range(3):
            lab.ask(FindCoordinatorRequest("", kind, ["orders:AAAAAAAAAAAAAAAAAAAAAg:0"]), 6)
        known = {"string": "orders", "uuid": topic_id, "bytes": b"", "records": batches.batch(b"", keys=(b"",))}
        known |= {("acks", "int16"): -1, ("resource_type", "int8"): 2, ("transactional_id", "string"): "orders"}
        if port == NODE_PORT:
            known |= {("topic_name", "string"): "__cluster_metadata", "int32": 1}
            known["cluster_id", "string"] = lab.brokers[0].node.cluster_id
        for version in range(handler.first, handler.last + 1) if seed else {handler.first, handler.last}:
            lab.vary(values.complete(handler.name, version, known), version, None if seed else 2, port)
        lab.age()
        assert all(process.is_serving for process in lab.brokers) or port == NODE_PORT  # a node may refuse its peers


@sweep()
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("name", every(5, CONVERSATIONS))
def test_conversation_with_extreme_values(name, seed):
    """Some requests get an extreme value, so that it meets real members, producers and offsets. The later requests then use it."""
    with Lab(f"{name} {seed}") as lab:
        sent = {}

        def edit(body, version):
            sent.setdefault(type(body), []).append((body, version))
            fields = list(values.places(body, values.request_schema(body).fields, version))
            if not fields or lab.random.randrange(8):
                return body
            body, note = next(values.variants(lab.random, body, version, *lab.random.choice(fields)), (body, ""))
            lab.notes.append(note)
            return body

        assert lab.ready()
        lab.edit = edit
        lab.converse(name)
        for requests in lab.random.sample(list(sent.values()), len(sent) if seed else min(1, len(sent))):
            lab.vary(*lab.random.choice(requests), 1)
        lab.age()
        assert all(process.is_serving for process in lab.brokers)


STORING = [
    name for name, one in CONVERSATIONS.items() if re.search("groups|offsets|transactions|share", one.__module__)
]


@pytest.mark.quick("consumer_group_range-0", "txn_new_epoch_in_a_transaction-0")
@sweep()
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("name", every(5, STORING))
def test_impossible_values_in_internal_topics(name, seed):
    """The coordinators find their own records again, with extreme numbers at random places. Then the same clients come back."""
    with Lab(f"{name} {seed}") as lab:
        assert lab.ready()
        lab.converse(name)
        process = lab.brokers[0]
        for (topic, _), partition in process.node.replicas.partitions.items():
            if topic.startswith("__"):
                stored = [
                    (record.key, record.value)
                    for batch, chunk in partition.log.reader.batches(0)
                    for record in batch_records(chunk, batch)
                    if record.value and not batch.is_control
                ]
                for key, value in lab.random.sample(stored, min(len(stored), 12)):
                    changed = lab.random.choice([values.overwritten(lab.random, key), *[key] * 5])
                    partition.append_internal([(changed, values.overwritten(lab.random, value))], process.instant())
        process.kill()
        process.start()
        assert lab.ready()
        lab.converse(name)
        lab.age()
        assert_serves(lab)


@pytest.mark.quick
def test_conversations_reach_their_end_without_extreme_values():
    """Else the test above would send its values to brokers without members and producers."""
    names = list(CONVERSATIONS)[::12]
    for name in names:
        with Lab(name) as lab:
            assert lab.ready()
            assert lab.converse(name), name


def write_and_read(lab, name, sent):
    """Send batches to a topic. Then search and read them."""
    leader = lab.brokers[0].node.image.partition(name, 0).leader - 1
    for data in sent:
        lab.ask(produce_request(name, data), 9, leader)
    times = [ListOffsetsPartition(0, -1, lab.random.choice([-3, *values.numbers("int64")]))]
    lab.ask(ListOffsetsRequest(-1, 0, [ListOffsetsTopic(name, times)]), 7, leader)
    lab.ask(fetch_request(name, 0), 11, leader)


def rounds(lab, names, odd_batches):
    """Each topic gets odd batches and a tombstone that stays. Later records replace only some records of these batches."""
    for number in range(3):
        now_ms = lab.brokers[0].instant().wall_ms
        honest = batches.batch(None, b"value", keys=(b"deleted %d" % number, b"a"), timestamp=now_ms)
        for name in names:
            write_and_read(lab, name, [*(values.odd_batch(lab.random) for _ in range(odd_batches)), honest])
        lab.jump(20_000)
        assert lab.ready()
    lab.age()
    assert_serves(lab)


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("policy", every(3, ["compact", "delete", "compact,delete"]))
def test_topic_configs_at_their_limits(policy, seed):
    """The first seed has one topic for each limit. The others combine limits and odd batches, on three brokers."""
    choices = [(name, text) for name, one in definitions.topic().items() for text in values.limits(one)]
    with Lab(f"{policy} {seed}", brokers=3 if seed else 1) as lab:
        assert lab.ready()
        names = []
        for number, choice in enumerate(choices):
            others = lab.random.sample(choices, 2 if seed else 0)
            configs = COMPACTED | {"cleanup.policy": policy} | dict([*others, choice])
            if create(lab, f"topic-{number}", configs) is not None:
                names.append(f"topic-{number}")
        assert len(names) > len(choices) // 2
        rounds(lab, names, 3 if seed else 0)


@pytest.mark.parametrize("seed", seeds(1))
def test_odd_batches(seed):
    kinds = itertools.product(
        [{"cleanup.policy": "compact"}, {"cleanup.policy": "compact"}, {"cleanup.policy": "delete"}],
        [{"compression.type": "producer"}, {"compression.type": "lz4"}, {"compression.type": "uncompressed"}],
        [{}, {"message.timestamp.after.max.ms": str(2**63 - 1)}, {"message.timestamp.type": "LogAppendTime"}],
    )
    with Lab(seed, brokers=3 if seed % 2 else 1) as lab:
        assert lab.ready()
        names = []
        for number, (policy, compression, times) in enumerate(kinds):
            names.append(f"topic-{number}")
            assert create(lab, names[-1], COMPACTED | policy | compression | times) is not None
        rounds(lab, names, 20)


def broker_limits():
    found = [(name, text) for name, one in definitions.broker().items() for text in values.limits(one)]
    return [item for item in found if item[0] not in {"node.id", "broker.id"}]


@sweep()
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("part", every(4, range(16)))
def test_broker_and_group_configs_at_their_limits(part, seed):
    """The parts of a seed have each limit once. With such configs, a broker may be unable to serve. It must not fail."""
    choices = broker_limits()
    Lab(seed).random.shuffle(choices)
    settings = {}
    for name, text in choices[part::16]:
        if not BrokerConfig.check(SETTINGS | settings | {name: text}):
            settings[name] = text
    group_limits = [(name, text) for name, one in definitions.group().items() for text in values.limits(one)]
    with Lab(f"{part} {seed}", settings, brokers=3 if seed % 4 == 3 else 1) as lab:
        lab.ready()
        for name in lab.random.sample(list(CONVERSATIONS), 8 if seed else 3):
            group = f"{name}.group".replace("_", "-")
            for config, text in lab.random.sample(group_limits, 3):
                resource = altering.AlterConfigsResource(
                    Resource.GROUP, group, [altering.AlterableConfig(config, 0, text)]
                )
                lab.ask(altering.IncrementalAlterConfigsRequest([resource]), 1)
            lab.converse(name)
        lab.age()
        assert all(process.node is not None for process in lab.brokers)
