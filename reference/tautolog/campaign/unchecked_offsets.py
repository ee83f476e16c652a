"""Finds the two cases in which a group may get an offset beyond the records that have survived a power cut.

* A consumer resumes after the power cut, its coordinator knows of no possible loss yet, and `offsets.leader.wait.ms` is 0.
* A commit from before the loss is stored after the election, and its coordinator does not see that it is beyond the end of the log.

The simulated consumers do not validate leader epochs. So that group then skips the new records at the lost offsets, or finds its
position out of range and reads the partition again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from math import inf
from typing import Any, NamedTuple

from tautolog.campaign.applications import key_of
from tautolog.core.groups.loading import read_key
from tautolog.core.groups.offset_limits import LEADER_WAIT
from tautolog.core.groups.records import OffsetKey, read_offset
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.invariants.coordinators.offsets import fetched_offsets
from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.world import World


class LostBatch(NamedTuple):
    """A power cut at `cut_ns` has taken these offsets, and the leader of `leader_epoch` has started without them."""

    partition: TopicPartition
    offsets: range
    leader_epoch: int
    cut_ns: int


class GroupOffset(NamedTuple):
    """An offset that a coordinator has returned or stored while it knew this `leader_epoch` of the partition."""

    group: str
    partition: TopicPartition
    offset: int
    leader_epoch: int
    time_ns: int


class UncheckedOffsets(Rule):
    """Notes the offsets that coordinators return and store. Only a later loss shows which of them matter."""

    requests = (OffsetFetchRequest,)

    def __init__(self, observer: Observer, world: World) -> None:
        super().__init__(observer)
        self._world = world
        self._returned: list[GroupOffset] = []
        self._stored: list[GroupOffset] = []

    def received(self, node: Node, asked: Asked) -> None:
        """Note what the coordinator knows now, because its response may wait for its log until after the election."""
        topics = () if node.broker.config.get_int(LEADER_WAIT) else node.broker.image.topics.values()
        asked.notes[self] = {
            (topic.name, index): state.leader_epoch
            for topic in topics
            for index, state in enumerate(topic.partitions)
            if state.isr or state.elr
        }

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        for group, topic, index, offset in fetched_offsets(node, asked, answer):
            if (epoch := asked.notes[self].get((topic.name, index))) is not None:
                self._returned.append(GroupOffset(group, (topic.name, index), offset, epoch, self._world.now_ns))

    def appending(self, replica: Replica, entry: Entry) -> None:
        if replica.committed.topic != OFFSETS_TOPIC or entry.batch.is_control:
            return
        for record in entry.records:
            if record.key and record.value and isinstance(key := read_key(record.key), OffsetKey):
                partition, offset = (key.topic, key.partition), read_offset(record.value).offset
                state, own = replica.node.broker.image.partition(*partition), replica.node.replicas.get(partition)
                if state is not None and not (own is not None and own.leads and offset > own.end):
                    self._stored.append(
                        GroupOffset(key.group_id, partition, offset, state.leader_epoch, self._world.now_ns)
                    )

    @no_hook
    def beyond(self, losses: list[LostBatch], events: list[Any]) -> Iterator[tuple[GroupOffset, range]]:
        """Yield each unchecked offset with the lost offsets below it. `events` is the history."""
        sent_ns = _sending_times(events, self._stored)
        for lost in losses:
            early = [
                returned
                for returned in self._returned
                if returned.time_ns >= lost.cut_ns and returned.leader_epoch < lost.leader_epoch
            ]
            late = [
                stored
                for stored in self._stored
                if stored.leader_epoch >= lost.leader_epoch and sent_ns[stored] <= lost.cut_ns
            ]
            for unchecked in (*early, *late):
                if unchecked.partition == lost.partition and unchecked.offset > lost.offsets.start:
                    yield unchecked, range(lost.offsets.start, min(lost.offsets.stop, unchecked.offset))


def _sending_times(events: list[Any], commits: list[GroupOffset]) -> dict[GroupOffset, float]:
    """For each stored commit, the last time before it at which a member began to commit this offset."""
    invoked: defaultdict[tuple[str, str, int], list[int]] = defaultdict(list)
    for event in events:
        for key, offset in event["value"].items() if (event["f"], event["type"]) == ("commit", "invoke") else ():
            invoked[event["group"], key, offset].append(event["time"])

    def sent_ns(commit: GroupOffset) -> float:
        times = invoked[commit.group, key_of(*commit.partition), commit.offset]
        return max((time_ns for time_ns in times if time_ns <= commit.time_ns), default=inf)

    return {commit: sent_ns(commit) for commit in commits}
