"""Reads tiered topics at any offset and time. It also has its own topic, which it deletes, switches off and on, and may lose records of.

It expects no answer, because the checks in the brokers compare each answer and each object with the committed records.
"""

from __future__ import annotations

from typing import Final

from tautolog.campaign.swarm.operators.configs import SET
from tautolog.campaign.swarm.operators.operator import Operator
from tautolog.campaign.swarm.tiering import tiered_configs
from tautolog.core.configs.definitions import Resource
from tautolog.core.partition.partition import Partition
from tautolog.protocol.messages import delete_records as deleting
from tautolog.protocol.messages import incremental_alter_configs as altering
from tautolog.protocol.messages import offset_for_leader_epoch as epochs
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.records.record import Record, build
from tautolog.sim import requests
from tautolog.sim.clients.scripts import Script
from tautolog.sim.scheduler import EPOCH_WALL_MS

_PAUSE_MS: Final = 300
_SINCE: Final = {-2: 1, -3: 7, -4: 8, -5: 9}
"""The special timestamps of ListOffsets, each with its first version."""
_CHANGES: Final = (
    {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"},
    {"remote.storage.enable": "true"},
    {"remote.storage.enable": "true"},
    {"remote.log.copy.disable": "true", "local.retention.ms": "-2", "local.retention.bytes": "-2"},
    {"remote.log.copy.disable": "false", "local.retention.bytes": "1"},
    {"remote.log.copy.disable": "false", "local.retention.ms": "100"},
    {"retention.bytes": "2000"},
    {"retention.ms": "1000"},
    {"retention.ms": "-1", "retention.bytes": "-1"},
    {"remote.copy.lag.ms": "100"},
)


class Tiers(Operator):
    """Each request goes to a broker that has the partition. Only a fetch also goes to a follower."""

    name = "tiers"

    def step(self) -> Script[None]:
        """Read any tiered partition, or change the own topic."""
        replicas = [
            partition
            for broker in self.cluster.serving()
            for partition in self.cluster.node(broker).replicas.partitions.values()
            if partition.log.config.remote_storage_enable or partition.topic == self.name
        ]
        leaders = [partition for partition in replicas if partition.leads]
        own = [partition for partition in leaders if partition.topic == self.name]
        if not own:
            yield from self._create()
        elif self.stream.below(2):
            changes = [*[self._write] * 14, self._configure, self._configure, self._delete_records, self._move]
            yield from self.stream.pick([*changes, *changes, self._delete])(self.stream.pick(own))
        else:
            read = self.stream.pick([self._fetch, self._fetch, self._search, self._search, self._end_of_epoch])
            yield from read(self.stream.pick(replicas if read == self._fetch else leaders))

    # the own topic

    def _create(self) -> Script[None]:
        configs = tiered_configs(self.stream, _PAUSE_MS) | {
            "remote.storage.enable": self.stream.pick(["true", "true", "true", "false"]),
            "unclean.leader.election.enable": self.stream.pick(["true", "true", "false"]),
        }
        if configs["unclean.leader.election.enable"] == "true":
            configs["min.insync.replicas"] = "1"
        yield from self.ask(self.any_broker(), requests.create_topic(self.name, 1, configs))

    def _write(self, leader: Partition) -> Script[None]:
        pick, now_ms = self.stream.pick, EPOCH_WALL_MS + self.now_ms
        records = [
            Record(offset, now_ms - pick([0, 0, 50]), None, b"." * pick([5, 70, 300]), [])
            for offset in range(pick([1, 1, 3]))
        ]
        topic = TopicProduceData(self.name, leader.topic_id, [PartitionProduceData(0, build(records))])
        yield from self.ask(leader.node_id, ProduceRequest(None, 1, 1000, [topic]))

    def _configure(self, _: Partition) -> Script[None]:
        entries = [altering.AlterableConfig(name, SET, value) for name, value in self.stream.pick(_CHANGES).items()]
        resource = altering.AlterConfigsResource(Resource.TOPIC, self.name, entries)
        yield from self.ask(self.any_broker(), altering.IncrementalAlterConfigsRequest([resource]))

    def _delete_records(self, leader: Partition) -> Script[None]:
        topic = deleting.DeleteRecordsTopic(self.name, [deleting.DeleteRecordsPartition(0, self._offset(leader))])
        yield from self.ask(leader.node_id, deleting.DeleteRecordsRequest([topic], 100))

    def _move(self, leader: Partition) -> Script[None]:
        """A topic without unclean elections keeps its number of replicas, so that it survives the faults of the seed."""
        free = self.cluster.ids
        least = 1 if leader.log.config.min_insync_replicas == 1 else min(3, len(free))
        replicas = [free.pop(self.stream.below(len(free))) for _ in range(self.stream.between(least, len(free)))]
        yield from self.ask(self.any_broker(), requests.reassign(self.name, 0, replicas))

    def _delete(self, _: Partition) -> Script[None]:
        yield from self.ask(self.any_broker(), requests.delete_topic(self.name))

    # reads

    def _offset(self, replica: Partition) -> int:
        return self.stream.between(
            max(replica.log_start_offset - 1, 0), max(replica.high_watermark, replica.log_start_offset)
        )

    def _fetch(self, replica: Partition) -> Script[None]:
        pick = self.stream.pick
        part = FetchPartition(
            replica.index,
            fetch_offset=self._offset(replica),
            last_fetched_epoch=pick([-1, -1, self.stream.below(replica.leader_epoch + 1)]),
            partition_max_bytes=pick([1, 300, 1 << 20]),
        )
        topic = FetchTopic(replica.topic, replica.topic_id, [part])
        body = FetchRequest(max_wait_ms=pick([0, 60]), min_bytes=1, isolation_level=pick([0, 1]), topics=[topic])
        yield from self.ask(replica.node_id, body, 12)

    def _search(self, leader: Partition) -> Script[None]:
        past_ms = EPOCH_WALL_MS + self.stream.below(self.now_ms)
        timestamp = self.stream.pick([*_SINCE, past_ms, past_ms, past_ms])
        topic = ListOffsetsTopic(leader.topic, [ListOffsetsPartition(leader.index, -1, timestamp)])
        body = ListOffsetsRequest(-1, self.stream.below(2), [topic], 200)
        yield from self.ask(leader.node_id, body, max(2, _SINCE.get(timestamp, 0)))

    def _end_of_epoch(self, leader: Partition) -> Script[None]:
        wanted = epochs.OffsetForLeaderPartition(leader.index, -1, self.stream.below(leader.leader_epoch + 1))
        body = epochs.OffsetForLeaderEpochRequest(-1, [epochs.OffsetForLeaderTopic(leader.topic, [wanted])])
        yield from self.ask(leader.node_id, body)
