"""Each topic that a worker creates is as safe as the topic whose messages it takes over."""

from __future__ import annotations

import asyncio

import pytest
from aiokafka.admin import NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType

from support.wire.admin import Admin
from tautolog.client.inheritance import FOR_EVER, Source, inherited
from tautolog.testing import simulated
from tautolog.worker import Worker

SAFE = {"min.insync.replicas": "3", "unclean.leader.election.enable": "false", "flush.messages": "1"}
CARELESS_CLUSTER = {"default.replication.factor": 1, "unclean.leader.election.enable": "true"}


async def settings_of(admin, topic):
    (response,) = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)])
    (description,) = await admin.describe_topics([topic])
    configs = {name: value for name, value, *_ in response.resources[0][4]}
    return configs | {"replicas": min(len(partition["replicas"]) for partition in description["partitions"])}


@simulated(seeds=1, faults=())
async def test_new_topics_are_as_safe_as_a_source_that_is_safer_than_the_defaults(world):
    cluster = await world.kafka(3, {}, CARELESS_CLUSTER)
    own = SAFE | {"retention.ms": "9000000000", "max.message.bytes": "5000000"}
    worker = Worker("shop", bootstrap=cluster.bootstrap, store="memory:")
    worker.on("orders", delayed=True)(print)
    worker.on("created-later")(print)
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topics([NewTopic("orders", 1, 3, topic_configs=own)])
        await asyncio.sleep(1)
        await worker.run(lambda _: worker.stop())
        expected = SAFE | {"replicas": 3, "max.message.bytes": "5008192"}
        assert (expected | {"retention.ms": "9000000000"}).items() <= (await settings_of(admin, "orders.dead")).items()
        for topic in ("orders.wait.shop", "orders.due.shop"):
            assert (expected | FOR_EVER).items() <= (await settings_of(admin, topic)).items()
        assumed = {"replicas": 3, "min.insync.replicas": "2", "unclean.leader.election.enable": "false", **FOR_EVER}
        assert assumed.items() <= (await settings_of(admin, "created-later.dead")).items()


@pytest.mark.parametrize(
    ("sources", "needed"),
    [
        ([{"retention.ms": "1000"}], {"retention.ms": "604800000"}),
        ([{"retention.ms": "-1"}, {"retention.ms": "9000000000"}], {"retention.ms": "-1"}),
        ([{"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}], {}),
        ([{"cleanup.policy": "compact", "retention.ms": "1000"}], {"cleanup.policy": "delete", **FOR_EVER}),
    ],
)
def test_new_topic_takes_the_safest_value_and_no_careless_one(sources, needed):
    safety = inherited([Source(1, configs, configs.keys()) for configs in sources])
    assert (safety.replicas, safety.needed) == (None, needed)
