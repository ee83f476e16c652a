"""A share group from its first offset to its dead letters, with reads from the disk and starts of the broker.

* A new group begins where `share.auto.offset.reset` says, also if the broker starts again before the first acknowledgement.
* Each record is accepted or gets a dead letter, which names it and has its value. Without a fault it gets only one.
* A record is delivered at most as often as permitted, and not again after its end was confirmed.
"""

from collections import Counter

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.known_logs import KnownCluster
from tautolog.core.configs.definitions import Resource
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import share_acknowledge as acknowledging
from tautolog.protocol.messages import share_fetch as fetching
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tautolog.protocol.records.record import batch_records, records
from tautolog.sim import requests

GROUP, MEMBER, DEAD = "workers", "member", "dlq.jobs"
MOST_DELIVERIES = 3
RECENT = "by_duration:PT5S"
TROUBLES = ("none", "failed reads", "restart", "new topic")
ANSWERS = (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT, *[AcknowledgeType.RELEASE] * 3)


class Group(KnownCluster):
    def __init__(self, draws, trouble):
        self.trouble = trouble
        super().__init__(draws, {"errors.deadletterqueue.auto.create.topics.enable": "true"})
        self.value_bytes = [10, 150, 400]
        self.epoch, self.backoff_ms = 0, 1
        self.deliveries = Counter()
        self._ended = {}
        """The offsets whose last answer is confirmed, and whether each needs a dead letter."""

    def _begin(self, log):
        """Let the group begin among older records, and return its first offset."""
        draws = self.draws
        self.append([log])
        reset = draws.choose("share.auto.offset.reset", ["earliest", "latest", RECENT, RECENT])
        self.run(5100 if reset == RECENT else 0)
        recent = log.end()
        self.append([log])
        first = {"earliest": 0, "latest": log.end(), RECENT: recent}[reset]
        configs = {
            "share.auto.offset.reset": reset,
            "share.delivery.count.limit": MOST_DELIVERIES,
            "errors.deadletterqueue.topic.name": DEAD,
            "errors.deadletterqueue.copy.record.enable": "true",
        }
        (result,) = self.admin(requests.alter_configs(GROUP, configs, Resource.GROUP)).responses
        assert result.error_message is None, "the error of the configs of a group"
        self.coordinated(FindCoordinatorRequest(GROUP, 0), 3)
        answer = self.coordinated(ShareGroupHeartbeatRequest(GROUP, MEMBER, 0, None, [log.topic]), 1)
        for _ in range(20):
            if answer.assignment and answer.assignment.topic_partitions:
                break
            self.run(30)
            answer = self.coordinated(ShareGroupHeartbeatRequest(GROUP, MEMBER, answer.member_epoch), 1)
        self.work(log, {one.offset: one for one in log.records() if one.offset >= first})
        return first

    def work(self, log, owed):
        """Fetch once, and answer each record."""
        topic_id = self.image.topics[log.topic].topic_id
        wanted = [fetching.FetchTopic(topic_id, [fetching.FetchPartition(log.index)])]
        body = fetching.ShareFetchRequest(GROUP, MEMBER, self.epoch, 300, 1, max_records=9, batch_size=9, topics=wanted)
        parts = self._ask(body)
        if any(part.error_code == ErrorCode.KAFKA_STORAGE_ERROR for part in parts):
            # If its check fails too, a range counts as damaged until the repair reads it again.
            self.run(self.backoff_ms)
            self.backoff_ms = min(4 * self.backoff_ms, 5000)
        values = {one.offset: one.value for part in parts for one in records(part.records or b"")}
        acquired = (run for part in parts for run in part.acquired_records)
        answers, kinds = {}, self.draws.pick([[AcknowledgeType.REJECT], ANSWERS, ANSWERS])
        for offset in (one for run in acquired for one in range(run.first_offset, run.last_offset + 1)):
            if not next(batch for batch in log.batches if offset < batch.end).records:
                answers[offset] = AcknowledgeType.GAP
                continue
            assert offset in owed, f"a member gets offset {offset}, which is finished or has another value"
            assert offset not in self._ended, f"a member gets offset {offset}, which is finished or has another value"
            assert values.get(offset) == owed[offset].value, (
                f"a member gets offset {offset}, which is finished or has another value"
            )
            self.deliveries[offset] += 1
            answers[offset] = self.draws.pick(kinds)
        if not answers:
            return
        self.draws.step(f"the member answers { {offset: kind.name for offset, kind in answers.items()} }")
        runs = [acknowledging.AcknowledgementBatch(offset, offset, [kind]) for offset, kind in answers.items()]
        topics = [acknowledging.AcknowledgeTopic(topic_id, [acknowledging.AcknowledgePartition(log.index, runs)])]
        if self.trouble == "failed reads" and self.draws.below(2):
            self.processes[1].forget_reads()
            self.draws.detail("two reads fail")
            self.processes[1].disk.fail("read", "jobs-*.log", times=2)
        (part,) = self._ask(acknowledging.ShareAcknowledgeRequest(GROUP, MEMBER, self.epoch, topics=topics))
        assert part.error_code == 0, "the error of an acknowledgement"
        for offset, kind in answers.items():
            if offset in owed and (kind is not AcknowledgeType.RELEASE or self.deliveries[offset] == MOST_DELIVERIES):
                self._ended[offset] = kind is not AcknowledgeType.ACCEPT

    def _ask(self, body):
        answer = self.ask(1, body, 1)
        assert (answer and answer.error_code) == 0, "the error of a share session"
        self.epoch += 1
        return [part for topic in answer.responses for part in topic.partitions]

    def letters(self):
        partition = self.leading(DEAD)
        stored = () if partition is None else partition.log.reader.batches(0)
        return [one for batch, data in stored for one in batch_records(data, batch)]

    def compare(self, owed):
        assert not (left := owed.keys() - self._ended.keys()), (
            f"offset {min(left)} is not delivered, or not as often as permitted"
        )
        dead = sorted(offset for offset, is_dead in self._ended.items() if is_dead)

        def offset_of(letter):
            return int(bytes(dict(letter.headers)["__dlq.errors.offset"] or b""))

        def missing():
            written = set(map(offset_of, self.letters()))
            return [f"offset {offset} has no dead letter" for offset in dead if offset not in written]

        self.wait(missing, 1500 if self.trouble == "none" else 9000)
        self.run(2500)
        found = [(offset_of(one), one.value) for one in self.letters()]
        found = sorted(set(found) if self.trouble == "restart" else found)
        assert found == [(one, owed[one].value) for one in dead], "the list of the dead letters"


@pytest.mark.quick("none")
@pytest.mark.parametrize("trouble", TROUBLES)
@drawn(size(2, 100))
def test_each_record_is_accepted_or_gets_one_dead_letter(trouble, draws):
    group = Group(draws, trouble)

    group.start()
    (log,) = group.known("jobs", 1, {"internal.segment.bytes": 1400})
    if group.trouble != "new topic":
        configs = {"errors.deadletterqueue.group.enable": "true", "max.message.bytes": draws.pick([900, 1 << 20])}
        group.known(DEAD, 1, configs)
    group.cool(draws.pick([0, 50, 100]))
    first = group._begin(log)
    transaction = group.begin("jobs")
    for _ in range(draws.between(3, 6)):
        group.append([log], draws.pick([None, transaction]))
        if transaction.sequences:
            transaction = group.finish(transaction, commit=True)
    owed = {one.offset: one for one in log.records() if one.offset >= first}
    for number in range(40):
        if group.trouble == "restart" and number in {0, 2}:
            group.restart(1)
            group.wait(group.unsettled)
            group.epoch = 0
        group.processes[1].forget_reads()
        group.work(log, owed)
        if owed.keys() <= group._ended.keys():
            break
    group.compare(owed)
