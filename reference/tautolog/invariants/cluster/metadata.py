"""A snapshot hides no change of the metadata, and the voters follow the metadata log.

* A broker that jumps from an old image to a snapshot tells its parts each deleted topic, and each partition, config and broker that
  differs. Few runs have such a broker, so a stand-in does it after a deletion.
* The voters are those of the last record in the log, also after a truncation. A snapshot has the voters and the epoch of its offset.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

from tautolog.common.steps import finish
from tautolog.core.configs.definitions import Resource
from tautolog.core.metadata import displaced
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.metadata.records import MetadataRecord, RemoveTopicRecord, TopicRecord
from tautolog.core.quorum.records import ControlType, Voter, control_type, read_voters
from tautolog.core.quorum.snapshots import Snapshot, SnapshotId
from tautolog.core.quorum.voters import Voters
from tautolog.invariants.observer import Node, Observer, Rule
from tautolog.protocol.records.batch import Batch
from tautolog.protocol.records.record import batch_records
from tautolog.protocol.topic_partition import TopicIdPartition
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee


class _Known(NamedTuple):
    """What the subscribers know of an image."""

    topics: dict[bytes, str]
    partitions: dict[TopicIdPartition, int]
    configs: dict[tuple[int, str], dict[str, str]]
    brokers: dict[int, tuple[int, bool, bool]]
    acls: list[bytes]


def _known(image: Image) -> _Known:
    topics = image.topics.values()
    configs = image.configs | {(Resource.TOPIC, topic.name): topic.configs for topic in topics}
    return _Known(
        {topic.topic_id: topic.name for topic in topics},
        {(one.topic_id, index): state.partition_epoch for one in topics for index, state in enumerate(one.partitions)},
        {key: dict(values) for key, values in configs.items()},
        {one.node_id: (one.epoch, one.fenced, one.in_controlled_shutdown) for one in image.brokers.values()},
        list(image.acls.by_id),
    )


def _untold(old: _Known, new: _Known, changes: Changes) -> Iterator[str]:
    deleted = {topic.topic_id for topic in changes.deleted}
    for topic_id, name in old.topics.items():
        if (topic_id in deleted) == (topic_id in new.topics):
            yield f"that topic {name} {'stays' if topic_id in deleted else 'is deleted'}"
    for (topic_id, index), epoch in new.partitions.items():
        if old.partitions.get((topic_id, index)) != epoch and (topic_id, index) not in changes.partitions:
            yield f"the change of {new.topics[topic_id]}-{index}"
    whole = (Resource.BROKER, "") in changes.configs  # the configs of all topics depend on these
    for (kind, name), values in new.configs.items():
        told = (kind, name) in changes.configs or (whole and kind == Resource.TOPIC)
        if old.configs.get((kind, name), {}) != values and not told:
            yield f"the new configs of {'the notes' if kind == displaced.RESOURCE else Resource(kind).name.lower()} {name!r}"
    for node_id, state in new.brokers.items():
        if old.brokers.get(node_id) != state and node_id not in changes.brokers:
            yield f"the change of broker {node_id}"
    if old.acls != new.acls and not changes.acls:
        yield "the change of the ACLs"


class Publishing(Rule):
    """Compares the changes that the subscribers get after a snapshot with the difference of the images."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._before_deletion: tuple[int, Image] | None = None
        self._end_offset = 0

    def watch(self, node: Node) -> None:
        probes.METADATA_APPLY.around(node.broker.metadata, partial(self._apply, node))

    def _apply(self, node: Node, apply: Callable[..., None], records: list[MetadataRecord], end_offset: int) -> None:
        is_news, self._end_offset = end_offset > self._end_offset, max(end_offset, self._end_offset)
        kinds = set(map(type, records)) if is_news else set()
        if RemoveTopicRecord in kinds and self._before_deletion is None:
            self._before_deletion = node.broker.metadata.end_offset, node.broker.image.copy()
        apply(records, end_offset)
        if TopicRecord in kinds and self._before_deletion is not None:
            self._jump(node, *self._before_deletion)
            self._before_deletion = None

    def _jump(self, node: Node, offset: int, image: Image) -> None:
        behind, old, told = Metadata(), _known(image), list[Changes]()
        behind.image, behind.end_offset = image, offset
        behind.publish()
        behind.subscribe(told.append)
        finish(behind.restoring(node.broker.snapshot(), node.broker.metadata.end_offset))
        for text in _untold(old, _known(node.broker.image), told[0] if told else Changes()):
            who = f"a broker that gets a snapshot instead of the metadata from offset {offset} on"
            node.fail(f"{who} does not learn {text}", Guarantee.ADMIN_CHANGES)


class VoterSets(Rule):
    """Keeps the sets of voters in each metadata log, with the offsets of their records."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._sets: dict[Node, list[tuple[int, list[Voter]]]] = {}

    def watch(self, node: Node) -> None:
        """Observe each change of the log. Those below `MetadataLog` are what happens to the files."""
        quorum = node.broker.quorum
        log, sets = quorum.log, self._sets.setdefault(node, [])
        first = (-1, list(log.voters.latest))

        def opened(open_log: Callable[[], Snapshot]) -> Snapshot:
            content = open_log()
            sets[:] = [first, *((offset, list(voters)) for offset, voters in probes.voter_sets_of(log.voters))]
            return content

        def append(append: Callable[..., None], data: Any, batches: Sequence[Batch], now: Any) -> None:
            append(data, batches, now)
            for batch in batches:
                for record in batch_records(data, batch) if batch.is_control else ():
                    if control_type(record) == ControlType.KRAFT_VOTERS:
                        sets.append((record.offset, read_voters(record).voters))

        def truncate(truncate: Callable[[int], None], end_offset: int) -> None:
            truncate(end_offset)
            sets[:] = [one for one in sets if one[0] < log.end_offset]
            self.look(node)

        def restored(restored: Callable[[Snapshot], None], content: Snapshot) -> None:
            sets[:] = [first] if content.voters is None else [first, (log.snapshot.offset - 1, list(content.voters))]
            self.look(node)
            restored(content)

        probes.METADATA_LOG_OPEN.around(log, opened)
        probes.LOG_APPEND.around(log.files, append)
        probes.METADATA_LOG_TRUNCATE.around(log, truncate)
        probes.QUORUM_RESTORED.around(quorum, restored)
        probes.METADATA_LOG_WRITE_SNAPSHOT.around(log, partial(self._write_snapshot, node))

    def _write_snapshot(
        self, node: Node, write: Callable[..., Any], values: Any, voters: Voters, snapshot: SnapshotId
    ) -> Any:
        log, offset = node.broker.quorum.log.files, node.broker.metadata.end_offset
        wanted = [one for since, one in self._sets[node] if since < offset or since < 0][-1]
        epoch = log.epochs.epoch_at(offset - 1) if offset > log.start_offset else snapshot.epoch
        if (snapshot, list(voters)) != ((offset, epoch), wanted):
            text = f"the snapshot of the metadata below offset {offset} of epoch {epoch} is {tuple(snapshot)}, with the voters"
            node.fail(f"{text} {voters.ids} for {[one.voter_id for one in wanted]}", Guarantee.METADATA_SURVIVES)
        return write(values, voters, snapshot)

    def look(self, node: Node) -> None:
        """The node uses the last set."""
        quorum, sets = node.broker.quorum, self._sets[node]
        if sets and (quorum.log.voters.latest_offset, list(quorum.voters)) != sets[-1]:
            used = f"the voters {quorum.voters.ids} of offset {quorum.log.voters.latest_offset}"
            logged = f"{[one.voter_id for one in sets[-1][1]]} at offset {sets[-1][0]}"
            node.fail(f"controller {node.node_id} uses {used}, but its log has {logged}", Guarantee.METADATA_SURVIVES)
