"""The drill of a share group from its first offset to its dead letters, with reads from the disk and starts of the broker.

* A new group begins where `share.auto.offset.reset` says, also if the broker starts again before the first acknowledgement.
* Each record is accepted or gets a dead letter, which names it and has its value. Without a fault it gets only one.
* A record is delivered at most as often as permitted, and not again after its end was confirmed.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, Final

from support.drills.expecting import expect, fail
from support.drills.requests.known import KnownCluster, KnownLog
from tautolog.core.configs.definitions import Resource
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import share_acknowledge as acknowledging
from tautolog.protocol.messages import share_fetch as fetching
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.protocol.records.record import Record, batch_records, records
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_GROUP, _MEMBER, _DEAD = "workers", "member", "dlq.jobs"
_MOST_DELIVERIES: Final = 3
_RECENT: Final = "by_duration:PT5S"
_TROUBLES: Final = ("none", "failed reads", "restart", "new topic")
_ANSWERS: Final = (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT, *[AcknowledgeType.RELEASE] * 3)


class DeadLetterDrill(KnownCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._trouble = stream.pick(_TROUBLES)
        super().__init__(stream, {"errors.deadletterqueue.auto.create.topics.enable": "true"})
        self.value_bytes = [10, 150, 400]
        self._epoch, self._backoff_ms = 0, 1
        self._deliveries: Counter[int] = Counter()
        self._ended: dict[int, bool] = {}
        """The offsets whose last answer is confirmed, and whether each needs a dead letter."""

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream = self.stream
        self.start()
        (log,) = self.known("jobs", 1, {"internal.segment.bytes": 1400})
        if self._trouble != "new topic":
            configs = {"errors.deadletterqueue.group.enable": "true", "max.message.bytes": stream.pick([900, 1 << 20])}
            self.known(_DEAD, 1, configs)
        self.cool(stream.pick([0, 50, 100]))
        first = self._begin(log)
        transaction = self.begin("jobs")
        for _ in range(stream.between(3, 6)):
            self.append([log], stream.pick([None, transaction]))
            if transaction.sequences:
                transaction = self.finish(transaction, commit=True)
        owed = {one.offset: one for one in log.records() if one.offset >= first}
        for number in range(40):
            if self._trouble == "restart" and number in {0, 2}:
                self.restart(1)
                self.wait(self.unsettled)
                self._epoch = 0
            self.processes[1].forget_reads()
            self._work(log, owed)
            if owed.keys() <= self._ended.keys():
                break
        self._compare(owed)

    def _begin(self, log: KnownLog) -> int:
        """Let the group begin among older records, and return its first offset."""
        stream = self.stream
        self.append([log])
        reset = stream.pick(["earliest", "latest", _RECENT, _RECENT])
        self.run(5100 if reset == _RECENT else 0)
        recent = log.end()
        self.append([log])
        first = {"earliest": 0, "latest": log.end(), _RECENT: recent}[reset]
        configs = {
            "share.auto.offset.reset": reset,
            "share.delivery.count.limit": _MOST_DELIVERIES,
            "errors.deadletterqueue.topic.name": _DEAD,
            "errors.deadletterqueue.copy.record.enable": "true",
        }
        (result,) = self.admin(requests.alter_configs(_GROUP, configs, Resource.GROUP)).responses
        expect("the error of the configs of a group", result.error_message, None, Guarantee.ADMIN_CHANGES)
        self.coordinated(FindCoordinatorRequest(_GROUP, 0), 3)
        answer = self.coordinated(ShareGroupHeartbeatRequest(_GROUP, _MEMBER, 0, None, [log.topic]), 1)
        for _ in range(20):
            if answer.assignment and answer.assignment.topic_partitions:
                break
            self.run(30)
            answer = self.coordinated(ShareGroupHeartbeatRequest(_GROUP, _MEMBER, answer.member_epoch), 1)
        self._work(log, {one.offset: one for one in log.records() if one.offset >= first})
        return first

    def _work(self, log: KnownLog, owed: dict[int, Record]) -> None:
        """Fetch once, and answer each record."""
        topic_id = self.image.topics[log.topic].topic_id
        wanted = [fetching.FetchTopic(topic_id, [fetching.FetchPartition(log.index)])]
        body = fetching.ShareFetchRequest(
            _GROUP, _MEMBER, self._epoch, 300, 1, max_records=9, batch_size=9, topics=wanted
        )
        parts = self._ask(body)
        if any(part.error_code == ErrorCode.KAFKA_STORAGE_ERROR for part in parts):
            # If its check fails too, a range counts as damaged until the repair reads it again.
            self.run(self._backoff_ms)
            self._backoff_ms = min(4 * self._backoff_ms, 5000)
        values = {one.offset: one.value for part in parts for one in records(part.records or b"")}
        acquired = (run for part in parts for run in part.acquired_records)
        answers, kinds = {}, self.stream.pick([_ANSWERS, _ANSWERS, [AcknowledgeType.REJECT]])
        for offset in (one for run in acquired for one in range(run.first_offset, run.last_offset + 1)):
            if not next(batch for batch in log.batches if offset < batch.end).records:
                answers[offset] = AcknowledgeType.GAP
                continue
            if offset not in owed or offset in self._ended or values.get(offset) != owed[offset].value:
                fail(f"a member gets offset {offset}, which is finished or has another value", Guarantee.SHARED_RECORDS)
            self._deliveries[offset] += 1
            answers[offset] = self.stream.pick(kinds)
        if not answers:
            return
        runs = [acknowledging.AcknowledgementBatch(offset, offset, [kind]) for offset, kind in answers.items()]
        topics = [acknowledging.AcknowledgeTopic(topic_id, [acknowledging.AcknowledgePartition(log.index, runs)])]
        if self._trouble == "failed reads" and self.stream.below(2):
            self.processes[1].forget_reads()
            self.processes[1].disk.fail("read", "jobs-*.log", times=2)
        (part,) = self._ask(acknowledging.ShareAcknowledgeRequest(_GROUP, _MEMBER, self._epoch, topics=topics))
        expect("the error of an acknowledgement", part.error_code, 0, Guarantee.SHARED_RECORDS)
        for offset, kind in answers.items():
            if offset in owed and (kind is not AcknowledgeType.RELEASE or self._deliveries[offset] == _MOST_DELIVERIES):
                self._ended[offset] = kind is not AcknowledgeType.ACCEPT

    def _ask(self, body: Any) -> list[Any]:
        answer = self.ask(1, body, 1)
        expect("the error of a share session", answer and answer.error_code, 0, Guarantee.NO_FATAL_ERRORS)
        self._epoch += 1
        return [part for topic in answer.responses for part in topic.partitions]

    def _letters(self) -> list[Record]:
        partition = self.leading(_DEAD)
        stored = () if partition is None else partition.log.batches(0)
        return [one for batch, data in stored for one in batch_records(data, batch)]

    def _compare(self, owed: dict[int, Record]) -> None:
        if left := owed.keys() - self._ended.keys():
            fail(f"offset {min(left)} is not delivered, or not as often as permitted", Guarantee.SHARED_RECORDS)
        dead = sorted(offset for offset, is_dead in self._ended.items() if is_dead)

        def offset_of(letter: Record) -> int:
            return int(bytes(dict(letter.headers)["__dlq.errors.offset"] or b""))

        def missing() -> list[str]:
            written = set(map(offset_of, self._letters()))
            return [f"offset {offset} has no dead letter" for offset in dead if offset not in written]

        self.wait(missing, 1500 if self._trouble == "none" else 9000)
        self.run(2500)
        found = [(offset_of(one), one.value) for one in self._letters()]
        found = sorted(set(found) if self._trouble == "restart" else found)
        expect(
            "the list of the dead letters", found, [(one, owed[one].value) for one in dead], Guarantee.SHARED_RECORDS
        )
