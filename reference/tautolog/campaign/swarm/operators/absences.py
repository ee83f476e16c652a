"""Lets logs lose their beginning while a replica is away, and then gives up the replica that has stayed.

Independent faults rarely do that: a follower must miss records, its leader must delete them and fail before the
follower catches up, and the follower must write other records at their offsets. So `draw_absences` plans the order of
the faults, and the operator has a partition for each pair of brokers. It expects no response, because the checks in the
brokers compare each log with the committed records.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from tautolog.campaign.swarm.features import Focus, Mix
from tautolog.campaign.swarm.operators.operator import Operator
from tautolog.core.controller.partitions import UNCLEAN
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.partition.partition import Partition
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tautolog.protocol.records.record import build
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import Script
from tautolog.sim.faults import Fault
from tautolog.sim.scheduler import EPOCH_WALL_MS

_MIN_INSYNC: Final = "min.insync.replicas"


class Absences(Operator):
    """An operator that looks into the brokers to find the partitions that lack a replica or a leader."""

    name = "absences"
    focus = Focus.ABSENCES

    def step(self) -> Script[None]:
        """Write to each leader or delete its records, and give up the records of each partition without a leader."""
        planned = [(broker, body) for broker in self.cluster.serving() for body in self._requests(broker)]
        for broker, body in planned:
            yield from self.ask(broker, body, then=lambda _response: None)

    def _requests(self, broker: int) -> Iterator[Message]:
        node, is_controller = self.cluster.node(broker), broker in self.cluster.controllers()
        topic = node.image.topics.get(self.name)
        if topic is None:
            if is_controller:
                pairs = [list(pair) for pair in combinations(self.cluster.ids, 2)]
                yield requests.place_topic(self.name, pairs, self._configs())
            return
        for index, state in enumerate(topic.partitions):
            partition = node.replicas.get(self.name, index)
            if state.leader == NO_LEADER and is_controller:
                yield ElectLeadersRequest(UNCLEAN, [TopicPartitions(self.name, [index])])
            elif partition is not None and partition.leads and (len(state.isr) == 1 or self.stream.happens(300_000)):
                yield self._write_or_delete(partition)

    def _configs(self) -> dict[str, str]:
        pick = self.stream.pick
        # With two in-sync replicas in the other topics, faults may destroy a disk, and so the only copy of this one.
        may_lose = self.cluster.settings[_MIN_INSYNC] != "1"
        return {
            _MIN_INSYNC: "1",
            "unclean.leader.election.enable": "true" if may_lose else "false",
            "cleanup.policy": pick(["delete", "compact,delete", "compact,delete"]),
            "segment.ms": pick(["100", "300"]),
            **pick([{}, {}, {"retention.ms": "1000"}, {"retention.bytes": "800"}]),
        }

    def _write_or_delete(self, leader: Partition) -> Message:
        """After an unclean election, the log must soon pass the start of the absent one, and rarely deletes.

        Otherwise the returning replica would be out of range, or a deletion would hide the loss of the new records.
        """
        stream, has_given_up = self.stream, leader.doubts.unclean.leader_epoch >= 0
        if stream.happens(20_000 if has_given_up else 250_000):
            offset = max(leader.high_watermark - stream.pick([0, 1, stream.below(10)]), 0)
            return requests.delete_records(self.name, offset, leader.index, timeout_ms=100)
        count = stream.pick([1, 8, 20] if has_given_up else [1, 1, 3])
        keys = [stream.pick([b"a", b"a", b"b", b"%d" % self.now_ms]) for _ in range(count)]
        batch = build([(key, b"%d" % self.now_ms) for key in keys], timestamp=EPOCH_WALL_MS + self.now_ms)
        return requests.produce(self.name, batch, leader.index, topic_id=leader.topic_id, acks=1)


def draw_absences(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> Iterator[Fault]:
    """A broker leaves, and returns without a link to a second one. Then that one leaves, so a majority always runs."""
    first = stream.pick(brokers)
    second = stream.pick([broker for broker in brokers if broker != first])
    tenth_ms = 100 * mix.seconds
    first_ms = after_ms + stream.between(tenth_ms // 2, tenth_ms)
    second_ms, away_ms = first_ms + 4 * tenth_ms, stream.between(3 * tenth_ms, 5 * tenth_ms)
    kinds = ["stop", "stop", "stop", "kill"]  # after a clean stop, no session has to expire
    yield Fault(first_ms, stream.pick(kinds), (first,), 3 * tenth_ms)
    yield Fault(first_ms + 2 * tenth_ms, "cut", (first, second), 2 * tenth_ms + away_ms)
    yield Fault(second_ms, stream.pick(kinds), (second,), away_ms)
