"""The metrics of one broker.

Names that begin with `kafka_` are those of the JMX exporter with its rules for Kafka, and those of kafka_exporter for groups. So
existing dashboards and alerts find them. Each broker reports its own replicas, and the groups that it coordinates.

The methods run on the event loop of the broker. They only copy numbers. Another thread makes the text (`tautolog.net.monitor.monitor`).
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import accumulate, groupby
from operator import itemgetter
from typing import Any, Final, NamedTuple, TypeAlias

from tautolog.core.broker import Broker
from tautolog.core.disk_state import DiskProblem
from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.offsets import Start
from tautolog.core.metadata.publisher import Changes
from tautolog.core.runtime.ports import Instant
from tautolog.core.runtime.problems import SET_ASIDE
from tautolog.core.runtime.traffic import Traffic
from tautolog.net.disk.disk_probe import Space
from tautolog.net.monitor import health
from tautolog.net.monitor.meter import Meter
from tautolog.net.server.node import Driver
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicIdPartition

LEADERS_S: Final = 1.5
"""How long the lag waits for the end offsets from other brokers."""
SHARE_PARTITIONS_AT_ONCE: Final = 32
_Lag: TypeAlias = tuple[str, str, int, int]
"""The group, the topic, the partition and the number of records."""
_SharePartition: TypeAlias = tuple[str, bytes, int]
"""The group, the id of the topic, and the partition."""
_REPLICAS: Final = "kafka_server_replicamanager_"
_CONTROLLER: Final = "kafka_controller_kafkacontroller_"


class Family(NamedTuple):
    """One metric. A row has the values of the labels, and then the number. The name of a counter ends in `_total`.

    The number of a histogram is a pair: the cumulative counts of its buckets, and its sum.
    """

    name: str
    text: str
    labels: Sequence[str]
    rows: Sequence[tuple[Any, ...]]


def _single(name: str, text: str, number: float) -> Family:
    return Family(name, text, (), [(number,)])


def of_disk(disk: Space, problem: DiskProblem | None) -> Iterator[Family]:
    """The metrics of the data directory."""
    yield _single("tautolog_disk_writable", "1 if the data directory takes writes.", problem is None)
    if disk.size_bytes:
        yield _single("tautolog_disk_size_bytes", "The size of the file system with the data.", disk.size_bytes)
        yield _single("tautolog_disk_free_bytes", "The free bytes of the file system with the data.", disk.free_bytes)


def of_certificates(ends: Mapping[str, datetime]) -> Family:
    """The metric of the listeners with TLS."""
    text = "The time at which the certificate of a listener expires, or one of its CAs."
    rows = [(listener, end.timestamp()) for listener, end in ends.items()]
    return Family("tautolog_certificate_expiration_timestamp_seconds", text, ["listener"], rows)


class Metrics:
    """Reads the metrics of a broker. Create it before the broker starts."""

    def __init__(self, broker: Broker, driver: Driver, meter: Meter) -> None:
        self._broker = broker
        self._driver = driver
        self._meter = meter
        self._traffic: defaultdict[bytes, Traffic] = defaultdict(Traffic)
        self._in_sync: dict[TopicIdPartition, tuple[int, ...]] = {}
        self._shrinks = self._expands = 0
        broker.traffic = self._traffic
        broker.metadata.subscribe(self._changed)

    def _changed(self, changes: Changes) -> None:
        """Forget deleted topics. Count the changes of in-sync replicas for the partitions that this broker leads."""
        for deleted in changes.deleted:
            self._traffic.pop(deleted.topic_id, None)
            for index in range(len(deleted.partitions)):
                self._in_sync.pop((deleted.topic_id, index), None)
        for partition in changes.partitions:
            topic = self._broker.image.by_id.get(partition[0])
            if topic is not None:
                state = topic.partitions[partition[1]]
                before = set(self._in_sync.get(partition, state.isr))
                self._in_sync[partition] = tuple(state.isr)
                if state.leader == self._broker.node_id:
                    self._shrinks += not before.issubset(state.isr)
                    self._expands += not before.issuperset(state.isr)

    async def everything(self) -> list[Family]:
        found = [*await self.clients(), *await self._groups()]
        for part in (
            self._topics,
            self._requests,
            self._queues,
            self._replicas,
            self._logs,
            self._remote,
            self._controller,
            self._health,
        ):
            found += part()
            await asyncio.sleep(0)  # clients are served between the parts
        return found

    async def clients(self) -> list[Family]:
        clients = self._meter.clients.items()
        return [
            Family(f"tautolog_client_{field}_total", text, ["client_id"], [(n, getattr(c, field)) for n, c in clients])
            for field, text in (
                ("requests", "Requests of a client."),
                ("bytes_in", "Bytes of the requests of a client."),
                ("bytes_out", "Bytes of the answers to a client."),
            )
        ]

    def _topics(self) -> Iterator[Family]:
        topics = self._broker.image.topics.values()
        for field, text in (
            ("bytes_in", "Bytes of the record batches that producers have written."),
            ("bytes_out", "Bytes of the record batches that were sent to consumers."),
            ("messages_in", "Records that producers have written."),
            ("messages_out", "Records that were sent to consumers, counted as offsets."),
        ):
            rows = [(topic.name, getattr(self._traffic[topic.topic_id], field)) for topic in topics]
            yield Family(f"kafka_server_brokertopicmetrics_{field.replace('_', '')}_total", text, ["topic"], rows)

    def _requests(self) -> Iterator[Family]:
        used = [times for times in self._meter.times if any(times.counts)]
        counts = [(times.name, sum(times.counts)) for times in used]
        yield Family("kafka_network_requestmetrics_requests_total", "Answered requests.", ["request"], counts)
        rows = [(times.name, (list(accumulate(times.counts)), 1000 * times.seconds)) for times in used]
        yield Family("kafka_network_requestmetrics_totaltimems", "Milliseconds until the answer.", ["request"], rows)

    def _queues(self) -> Iterator[Family]:
        queues = self._driver.queues.by_name().items()
        rows = [(name, queue.total) for name, queue in queues]
        yield Family("tautolog_queue_bytes", "Bytes that a queue holds for clients.", ["queue"], rows)
        rows = [(name, queue.limited) for name, queue in queues]
        yield Family(
            "tautolog_queue_limited_total", "How often a crowded queue has slowed a client down.", ["queue"], rows
        )

    def _replicas(self) -> Iterator[Family]:
        yield _single(
            "tautolog_contained_exceptions_total", "Bugs that ended a request or a task.", self._driver.contained
        )
        yield _single(
            "tautolog_set_aside_partitions",
            "Partitions whose log cannot be opened, or whose retention or compaction has failed.",
            len(self._broker.replicas.failures),
        )
        repairs, scrubber = self._broker.repairs, self._broker.scrubber
        yield _single(
            "tautolog_damaged_ranges", "Damaged ranges in the logs that are not repaired.", repairs.unrepaired
        )
        yield _single("tautolog_damage_found_total", "Damaged ranges that were found.", repairs.found)
        yield _single("tautolog_damage_repaired_total", "Damaged ranges that were repaired.", repairs.repaired)
        yield _single("tautolog_scrub_bytes_total", "Bytes that the background check has read.", scrubber.checked_bytes)
        yield _single("tautolog_scrub_passes_total", "Complete passes of the background check.", scrubber.passes)
        held = self._broker.replicas.partitions.values()
        led = [partition for partition in held if partition.leads]
        behind = [partition for partition in led if len(partition.isr) < len(partition.replicas)]
        stopped = sum(not partition.has_min_isr() for partition in behind)
        for name, text, number in (
            ("partitioncount", "Replicas on this broker.", len(held)),
            ("leadercount", "Partitions that this broker leads.", len(led)),
            ("underreplicatedpartitions", "Led partitions with a replica that is not in sync.", len(behind)),
            ("underminisrpartitioncount", "Led partitions with too few in-sync replicas for acks=all.", stopped),
            ("isrshrinks_total", "Changes that removed an in-sync replica of a led partition.", self._shrinks),
            ("isrexpands_total", "Changes that added an in-sync replica to a led partition.", self._expands),
        ):
            yield _single(_REPLICAS + name, text, number)

    def _logs(self) -> Iterator[Family]:
        held = self._broker.replicas.partitions.values()
        for name, field, text in (
            ("size", "size_bytes", "Bytes of a replica."),
            ("logstartoffset", "start_offset", "The first offset of a replica."),
            ("logendoffset", "end_offset", "The next offset of a replica."),
        ):
            rows = [(partition.topic, partition.index, getattr(partition.log, field)) for partition in held]
            yield Family(f"kafka_log_log_{name}", text, ["topic", "partition"], rows)

    def _remote(self) -> Iterator[Family]:
        store = self._broker.object_store
        if not store.url:
            return
        yield _single(
            "tautolog_remote_storage_up", "0 while the requests to the object store fail.", not store.outages.reason
        )
        for name, field, text in (
            ("requests", "requests", "Finished requests to the object store."),
            ("failures", "failures", "Requests to the object store that failed or got no answer."),
            ("bytes", "size_bytes", "Bytes that were written to the object store or read from it."),
        ):
            rows = [(operation, getattr(counts, field)) for operation, counts in store.outages.counts.items()]
            yield Family(f"tautolog_remote_storage_{name}_total", text, ["operation"], rows)
        tiering, led = self._broker.tiering, [one for one in self._broker.replicas.partitions.values() if one.leads]
        yield _single(
            "tautolog_remote_copy_lag_bytes",
            "Bytes of complete segments that wait for their upload.",
            tiering.lag_bytes(),
        )
        yield _single(
            "tautolog_remote_removed_objects_total",
            "Objects that were removed from the store.",
            tiering.removed_objects,
        )
        reads = self._broker.replicas.remote_reads
        yield _single(
            "tautolog_remote_fetch_bytes_total", "Bytes of remote records that were read for clients.", reads.sent_bytes
        )
        yield _single("tautolog_remote_cache_bytes", "Bytes in the cache of the remote reads.", reads.cache.size)
        yield _single("tautolog_remote_queued_reads", "Remote reads that wait for their turn.", reads.cache.queued)
        yield _single(
            "tautolog_remote_damage_found_total", "Missing or damaged objects that reads have met.", reads.damage.found
        )
        sizes = [(one.topic, one.index, one.remote.size_bytes) for one in led if one.remote.start_offset >= 0]
        yield Family(
            "tautolog_remote_size_bytes", "Bytes of a led partition in the object store.", ["topic", "partition"], sizes
        )

    def _controller(self) -> Iterator[Family]:
        """Only the active controller reports the numbers of the cluster. So the sum over all nodes is right."""
        image, active = self._broker.image, self._broker.quorum.leader is not None
        fenced = sum(broker.fenced for broker in image.brokers.values())
        offline = sum(state.leader < 0 for topic in image.topics.values() for state in topic.partitions)
        for name, text, number in (
            ("activecontrollercount", "1 on the active controller.", 1),
            ("activebrokercount", "Brokers that are not fenced.", len(image.brokers) - fenced),
            ("fencedbrokercount", "Brokers that are fenced.", fenced),
            ("globaltopiccount", "Topics of the cluster.", len(image.topics)),
            ("globalpartitioncount", "Partitions of the cluster.", image.partition_count),
            ("offlinepartitionscount", "Partitions without a leader.", offline),
        ):
            yield _single(_CONTROLLER + name, text, number if active else 0)

    def _health(self) -> Iterator[Family]:
        """Other nodes than the active controller have no numbers of the quorum, because 0 spare voters would be an alarm."""
        rows = [(kind, health.SEVERITIES[kind], number) for kind, number in health.problems(self._broker).items()]
        text = "The nodes or partitions with a problem that `tautolog cluster health` reports."
        yield Family("tautolog_cluster_problems", text, ["kind", "severity"], rows)
        aside = Counter(
            (one.topic, one.partition, one.offsets, one.why, health.SEVERITIES[SET_ASIDE[one.acknowledged]])
            for one in self._broker.replicas.aside.entries.values()
        )
        text = "Ranges of records that this broker has set aside, until `tautolog cluster set-aside` saves or discards them."
        labels = ["topic", "partition", "offsets", "why", "severity"]
        yield Family("tautolog_set_aside_ranges", text, labels, [(*row, number) for row, number in aside.items()])
        if (quorum := health.quorum(self._broker)) is not None:
            counting = sum(voter.follows for voter in quorum.voters.values())
            yield _single("tautolog_quorum_voters", "Voters of the metadata quorum.", len(quorum.voters))
            yield _single("tautolog_quorum_counting_voters", "Voters that follow the log with their disk.", counting)
            yield _single("tautolog_quorum_spare_voters", "How many more voters may fail.", quorum.spare)

    async def _groups(self) -> list[Family]:
        """The committed offsets and the lags. A partition has no lag while its leader does not answer.

        One commit in a topic gives all its partitions a lag, because records also wait in those without a commit.
        """
        topics = self._broker.image.topics
        ids = {name: topic.topic_id for name, topic in topics.items()}
        offsets = [
            (group.group_id, topic, index, committed.offset)
            for group in self._broker.groups.groups.values()
            for topic, partitions in group.offsets.items()
            for index, committed in partitions.items()
            if topic in topics and 0 <= index < len(topics[topic].partitions) and committed.offset >= 0
        ]
        commits = {(group, topic, index): offset for group, topic, index, offset in offsets}
        read_topics = dict.fromkeys((group, topic) for group, topic, _ in commits)
        counts = {topic: len(topics[topic].partitions) for _, topic in read_topics}
        by_leader: defaultdict[int, set[TopicIdPartition]] = defaultdict(set)
        for topic, count in counts.items():
            for index in range(count):
                by_leader[topics[topic].partitions[index].leader].add((ids[topic], index))
        logs: dict[TopicIdPartition, range] = {}
        share_lags = asyncio.create_task(self._all_share_lags())
        for found in await asyncio.gather(*map(self._offsets, by_leader.values())):
            logs |= found
        lags = [
            (group, topic, index, max(0, log.stop - max(log.start, commits.get((group, topic, index), 0))))
            for group, topic in read_topics
            for index in range(counts[topic])
            if (log := logs.get((ids[topic], index))) is not None
        ]
        lags += await share_lags
        labels = ["consumergroup", "topic", "partition"]
        return [
            Family("kafka_consumergroup_current_offset", "The committed offset of a group.", labels, offsets),
            Family("kafka_consumergroup_lag", "Records that a group has not committed or finished.", labels, lags),
        ]

    async def _offsets(self, partitions: set[TopicIdPartition]) -> dict[TopicIdPartition, range]:
        """Ask one leader for the offsets that its logs have, up to the high watermarks."""
        finder = self._broker.groups.share_offsets
        starts, ends = await asyncio.gather(
            self._ask(finder.find_starts, list(partitions)), self._ask(finder.find_ends, list(partitions))
        )
        return {
            partition: range(starts[partition], ends[partition])
            for partition in starts.keys() & ends.keys()
            if not isinstance(starts[partition], ErrorCode) and not isinstance(ends[partition], ErrorCode)
        }

    async def _all_share_lags(self) -> list[_Lag]:
        """Each share-partition costs a request, so they are asked for in slices, and clients are served in between.

        A slice waits for the one before it only briefly, because a silent coordinator must not hide the other lags.
        """
        topics = self._broker.image.by_id
        wanted = [
            (group.group_id, (topic_id, index))
            for group in self._broker.groups.groups.values()
            if isinstance(group, ShareGroup)
            for topic_id in dict.fromkeys(topic_id for topic_id, _ in group.partitions.initialized)
            if topic_id in topics
            for index in range(len(topics[topic_id].partitions))
        ]
        names = {topic_id: topics[topic_id].name for _, (topic_id, _) in wanted}
        starts = range(0, len(wanted), SHARE_PARTITIONS_AT_ONCE)
        tasks: list[asyncio.Task[dict[_SharePartition, Start]]] = []
        for start in starts:
            groups = groupby(wanted[start : start + SHARE_PARTITIONS_AT_ONCE], key=itemgetter(0))
            begun = [asyncio.create_task(self._starts(name, [*map(itemgetter(1), rows)])) for name, rows in groups]
            tasks += begun
            await asyncio.wait(begun, timeout=LEADERS_S / len(starts))
        found = {place: start for task in tasks for place, start in (await task).items() if not start.error}
        lags = {place: start.lag for place, start in found.items() if start.lag >= 0}
        lags |= await self._lags_without_start(found)
        return [(group, names[topic_id], index, lag) for (group, topic_id, index), lag in lags.items()]

    async def _starts(self, group_id: str, partitions: list[TopicIdPartition]) -> dict[_SharePartition, Start]:
        """The start offsets and the lags of a share group in these partitions."""
        starts = await self._ask(self._broker.groups.share_offsets.describe, group_id, partitions)
        return {(group_id, *partition): start for partition, start in starts.items()}

    async def _lags_without_start(self, starts: dict[_SharePartition, Start]) -> dict[_SharePartition, int]:
        """All records count in a partition without a start offset, if the group has one elsewhere in the topic."""
        read_topics = {place[:2] for place, start in starts.items() if start.offset >= 0}
        places = [place for place, start in starts.items() if start.offset < 0 and place[:2] in read_topics]
        if not places:
            return {}
        logs = await self._offsets({place[1:] for place in places})
        return {place: len(logs[place[1:]]) for place in places if place[1:] in logs}

    async def _ask(self, question: Callable[..., None], *arguments: Any) -> dict[TopicIdPartition, Any]:
        """Call a function of the core whose last argument gets the answer. The answer is empty after `LEADERS_S`."""
        answer: asyncio.Future[dict[TopicIdPartition, Any]] = asyncio.get_running_loop().create_future()

        def step(now: Instant) -> None:
            self._broker.now = now
            question(*arguments, answer.set_result)

        self._driver.step(step)
        await asyncio.wait([answer], timeout=LEADERS_S)
        return answer.result() if answer.done() else {}
