"""Creates, configures and deletes topics in committed metadata, without a controller or a quorum."""

from __future__ import annotations

from tautolog.core.lifecycle import own_features
from tautolog.core.metadata.image import PartitionImage, partition_record
from tautolog.core.metadata.records import (
    ClientQuotaRecord,
    ConfigRecord,
    Endpoint,
    PartitionChangeRecord,
    QuotaPart,
    RegisterBrokerRecord,
    RemoveTopicRecord,
    SupportedFeature,
    TopicRecord,
    encode,
)

TOPIC = 2
FEATURES = [SupportedFeature(f.name, f.min_supported_version, f.max_supported_version) for f in own_features()]
"""What the metadata has in the registration of a broker of this release."""


class WrittenMetadata:
    """Metadata for tests, as records that the quorum would commit."""

    def __init__(self, metadata, node_id, endpoint, next_id):
        self._metadata = metadata
        self._node_id = node_id
        self._next_id = next_id
        listeners = [Endpoint("PLAINTEXT", *endpoint)]
        self._commit(RegisterBrokerRecord(node_id, bytes(16), 0, listeners, FEATURES, None, fenced=False))

    @property
    def topics(self):
        return self._metadata.image.topics

    @property
    def by_id(self):
        return self._metadata.image.by_id

    def _commit(self, *records):
        self._metadata.commit([encode(record) for record in records], self._metadata.end_offset + len(records))

    def know(self, topic):
        """Add a topic with the state that it had in an earlier broker."""
        configs = [ConfigRecord(TOPIC, topic.name, *item) for item in topic.configs.items()]
        partitions = [
            partition_record(index, topic.topic_id, partition) for index, partition in enumerate(topic.partitions)
        ]
        self._commit(TopicRecord(topic.name, topic.topic_id), *configs, *partitions)

    def add(self, name, partitions=1, *, leader_epoch=0, **settings):
        topic_id, node = self._next_id(), self._node_id
        state = PartitionImage([node], [node], node, leader_epoch, 0)
        records = [partition_record(index, topic_id, state) for index in range(partitions)]
        self._commit(TopicRecord(name, topic_id), *_configs(name, settings), *records)
        return self.topics[name]

    make = add

    def grow(self, name, partitions):
        """Add partitions, so that the topic has this number."""
        topic, node = self.topics[name], self._node_id
        state = PartitionImage([node], [node], node, 0, 0)
        added = range(len(topic.partitions), partitions)
        self._commit(*(partition_record(index, topic.topic_id, state) for index in added))

    def elect(self, name, leader):
        """Give the first partition this leader, or none for -1."""
        self._commit(PartitionChangeRecord(0, self.topics[name].topic_id, leader=leader))

    def change(self, name, **settings):
        self._commit(*_configs(name, settings))

    def limit(self, key, rate, **entity):
        """Set a quota: `limit("producer_byte_rate", 1000, client_id="a", user=None)`."""
        parts = [QuotaPart(kind.replace("_", "-"), name) for kind, name in entity.items()]
        self._commit(ClientQuotaRecord(parts, key, rate))

    def drop(self, name):
        self._commit(RemoveTopicRecord(self.topics[name].topic_id))


def _configs(topic, settings):
    """Convert settings with the names of `LogConfig` to texts with Kafka's names."""
    for field, value in settings.items():
        name = "internal.segment.bytes" if field == "segment_bytes" else field.replace("_", ".")
        yield ConfigRecord(TOPIC, topic, name, ",".join(value) if isinstance(value, tuple) else str(value))
