"""Reads the replicas and configs of a topic, from which `client/inheritance.py` derives those of a new topic."""

from __future__ import annotations

from aiokafka import TopicPartition

from tautolog.client.inheritance import USUAL_REPLICAS, Source
from tautolog.client.protocol import Api
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.connection import UnsupportedError
from tautolog.worker.connections.refusals import AnswerError, topic_error

DESCRIBE_CONFIGS = Api(api_keys.DESCRIBE_CONFIGS, 1, 4)
TOPIC_RESOURCE = 2
SET_ON_TOPIC = 1
"""The `config_source` of a config that the topic does not take from the cluster."""


async def source_of(cluster: KnownCluster, name: str) -> Source:
    """Describe a source. A missing one may be created in any way later, so it counts as a safe one."""
    if name not in cluster.topics:
        return Source(min(USUAL_REPLICAS, len(cluster.brokers)), None)
    if (source := await described(cluster, name)) is None:
        raise AnswerError(f"the leader of topic {name} does not know it yet")
    return source


async def described(cluster: KnownCluster, name: str) -> Source | None:
    """Describe a topic of `cluster.topics`. Return None if its leader does not know it yet. Raises `KafkaError`."""
    replicas = cluster.topics[name].replicas
    request = DescribeConfigsRequest([DescribeConfigsResource(TOPIC_RESOURCE, name, None)])
    node = cluster.leader(TopicPartition(name, 0)).node
    if node not in cluster.brokers:
        node = min(cluster.brokers)
    try:
        _, answer = await cluster.ask(node, DESCRIBE_CONFIGS, request)
    except UnsupportedError:  # some managed services have no such request
        return Source(replicas, None, why_unknown="the broker does not support DescribeConfigs")
    for result in answer.results:
        if result.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            return Source(replicas, None, why_unknown="the broker returned TOPIC_AUTHORIZATION_FAILED")
        if result.error_code == ErrorCode.NONE:
            configs = [config for config in result.configs if config.value is not None]
            own = {config.name for config in configs if config.config_source == SET_ON_TOPIC}
            return Source(replicas, {config.name: config.value for config in configs}, own)
        if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            raise topic_error(result.error_code, name)
    return None
