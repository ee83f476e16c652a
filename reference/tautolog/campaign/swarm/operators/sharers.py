"""Plays three members of a share group that compete for one partition, and do not wait for each other.

They answer single records in any order, also those of other members and after their locks have ended. They end and replace their sessions,
and use wrong epochs in sessions and heartbeats.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

import attrs

from tautolog.campaign.swarm.operators.operator import Scene, error_of
from tautolog.campaign.swarm.operators.zombies import Zombies
from tautolog.core.errors import ErrorCode
from tautolog.core.messages import share_acknowledge as acknowledging
from tautolog.core.messages import share_fetch as fetching
from tautolog.core.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.core.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.core.records.record import build
from tautolog.core.share.in_flight import Answer
from tautolog.core.share.sessions import FINAL_EPOCH, INITIAL_EPOCH
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import Script

_ANSWERS: Final = (*[Answer.ACCEPT] * 3, *[Answer.RELEASE] * 4, Answer.REJECT, Answer.GAP, Answer.RENEW)
_NO_SESSION: Final = (ErrorCode.SHARE_SESSION_NOT_FOUND, ErrorCode.INVALID_SHARE_SESSION_EPOCH)


@attrs.define
class _Member:
    member_id: str
    epoch: int = 0
    session_epoch: int = INITIAL_EPOCH
    held: list[int] = attrs.field(factory=list)


class Sharers(Zombies):
    """Its name is also that of its topic and its group."""

    name = "sharers"

    def __init__(self, scene: Scene, stream: Stream) -> None:
        super().__init__(scene, stream)
        self._members = [_Member(f"member-{number}") for number in range(3)]
        self._assigned = False

    def step(self) -> Script[None]:
        """Write records, or let one member act."""
        stream, member = self.stream, self.stream.pick(self._members)
        topic = yield from self.own_topic()
        if topic is None:
            return
        leader, roll = topic.partitions[0].leader, stream.below(100)
        if roll < 10 or not self._assigned:
            yield from self._heartbeat(member)
        elif roll < 22:
            batch = bytes(build([(None, b"value")] * stream.pick([1, 3, 6]), timestamp=0))
            data = TopicProduceData(self.name, topic.topic_id, [PartitionProduceData(0, batch)])
            yield from self.send(leader, ProduceRequest(None, -1, 1000, [data]))
        elif roll < 27:
            yield from self.repeat()
        elif roll < 60 or not member.held or member.session_epoch == INITIAL_EPOCH:
            yield from self._fetch(leader, topic.topic_id, member)
        else:
            yield from self._acknowledge(leader, topic.topic_id, member)
            if stream.below(2):  # while the answers are being stored
                yield from self._fetch(leader, topic.topic_id, stream.pick(self._members))

    def _heartbeat(self, member: _Member) -> Script[None]:
        broker = yield from self.locate(self.name)
        if broker is None:
            return
        epoch = member.epoch and member.epoch + self.stream.pick([0, 0, 0, 0, -1, -2, 1])
        body = ShareGroupHeartbeatRequest(self.name, member.member_id, epoch, subscribed_topic_names=[self.name])
        answer = yield from self.send(broker, body)
        member.epoch = 0 if error_of(answer) else max(answer.member_epoch, 0)
        if member.epoch and answer.assignment is not None and answer.assignment.topic_partitions:
            self._assigned = True

    def _next_epoch(self, member: _Member) -> int:
        epoch = member.session_epoch
        if epoch != INITIAL_EPOCH and self.stream.happens(100_000):
            epoch = self.stream.pick([FINAL_EPOCH, FINAL_EPOCH, INITIAL_EPOCH, epoch + 1])
        member.session_epoch = epoch + 1
        return epoch

    def _fetch(self, leader: int, topic_id: bytes, member: _Member) -> Script[None]:
        stream, topics = self.stream, [fetching.FetchTopic(topic_id, [fetching.FetchPartition(0)])]
        body = fetching.ShareFetchRequest(self.name, member.member_id, self._next_epoch(member), topics=topics)
        body.max_wait_ms, body.min_bytes, body.max_bytes = stream.pick([0, 0, 100]), 1, stream.pick([1, 10_000])
        body.max_records, body.batch_size = stream.pick([1, 2, 10]), stream.pick([1, 10])
        body.share_acquire_mode = stream.below(2)
        yield from self.post(leader, body, partial(self._answered, member), 2)

    def _acknowledge(self, leader: int, topic_id: bytes, member: _Member) -> Script[None]:
        stream = self.stream
        offsets = sorted(set(stream.some(member.held, 600_000) or member.held[-1:]))
        if stream.happens(150_000):
            offsets = sorted({*offsets, *stream.pick(self._members).held[:1]})
        batches: list[acknowledging.AcknowledgementBatch] = []
        for offset in offsets:
            if not batches or batches[-1].last_offset + 1 != offset or stream.happens(200_000):
                batches.append(acknowledging.AcknowledgementBatch(offset, offset, []))
            batches[-1].last_offset = offset
            batches[-1].acknowledge_types.append(int(stream.pick(_ANSWERS)))
        member.held = [offset for offset in member.held if offset not in offsets]
        renews = any(Answer.RENEW in batch.acknowledge_types for batch in batches)
        topics = [acknowledging.AcknowledgeTopic(topic_id, [acknowledging.AcknowledgePartition(0, batches)])]
        body = acknowledging.ShareAcknowledgeRequest(
            self.name, member.member_id, self._next_epoch(member), renews, topics
        )
        yield from self.post(leader, body, partial(self._answered, member), 2)

    @staticmethod
    def _answered(member: _Member, answer: Any) -> None:
        if error_of(answer) in _NO_SESSION:
            member.session_epoch, member.held = INITIAL_EPOCH, member.held[-1:]
        elif isinstance(answer, fetching.ShareFetchResponse):
            spans = (span for topic in answer.responses for part in topic.partitions for span in part.acquired_records)
            member.held += (offset for span in spans for offset in range(span.first_offset, span.last_offset + 1))
