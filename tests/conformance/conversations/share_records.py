"""The records of share groups (KIP-932): acquired, acknowledged, released, and the state that the share coordinator stores.

The conversations do the work of the group coordinator themselves: they initialize the share-partitions.
"""

from __future__ import annotations

from typing import Any

from conformance.batches import NOW, batch
from conformance.conversations.configs import GROUP, change
from conformance.conversations.producing import produce
from conformance.conversations.transactions import Producer
from conformance.talk import Talk, conversation
from tautolog.protocol.messages import delete_share_group_state as deleting
from tautolog.protocol.messages import initialize_share_group_state as initializing
from tautolog.protocol.messages import read_share_group_state as reading
from tautolog.protocol.messages import read_share_group_state_summary as summing
from tautolog.protocol.messages import share_acknowledge as acknowledging
from tautolog.protocol.messages import share_fetch as fetching
from tautolog.protocol.messages import write_share_group_state as writing
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.records.record import Record, build, records

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
Batch = tuple[int, int, list[int]]
"""The first and the last offset, and an answer for each record or one for all."""


class Group:
    """A share group that reads one topic."""

    def __init__(self, talk: Talk, topic: str, start_offset: int = 0, suffix: str = "group", **configs: str) -> None:
        self.talk = talk
        self.name = talk.group(suffix)
        self.topic_id = talk.ids[topic]
        if configs:
            values = {name.replace("_", "."): value for name, value in configs.items()}
            change(talk, GROUP, self.name, *((name, 0, value) for name, value in values.items()))
            shown = DescribeConfigsRequest([DescribeConfigsResource(GROUP, self.name, list(values))], False, False)
            talk.until(
                lambda: talk.quietly(shown, 4, "setup"),
                lambda a: {c.name: c.value for c in a.results[0].configs} == values,
            )
        find = FindCoordinatorRequest(key_type=2, coordinator_keys=[f"group:{'A' * 22}:0"])
        talk.until(lambda: talk.quietly(find, 6, "setup"), lambda a: a.coordinators[0].error_code == 0)
        talk.until(
            lambda: talk.quietly(self.initial(0, start_offset), 0, "setup"),
            lambda a: a.results[0].partitions[0].error_code == 0,
        )

    def initial(self, state_epoch: int, start_offset: int, index: int = 0) -> Any:
        """InitializeShareGroupState."""
        part = initializing.PartitionData(index, state_epoch, start_offset)
        state = initializing.InitializeStateData(self.topic_id, [part])
        return initializing.InitializeShareGroupStateRequest(self.name, [state])

    def read(self, leader_epoch: int = 0, index: int = 0) -> Any:
        """ReadShareGroupState."""
        state = reading.ReadStateData(self.topic_id, [reading.PartitionData(index, leader_epoch)])
        return self.talk.ask(reading.ReadShareGroupStateRequest(self.name, [state]), 0, "coordinator")

    def released(self, deliveries: int) -> None:
        """Wait until records that were delivered so often are available, and this is stored."""
        state = reading.ReadStateData(self.topic_id, [reading.PartitionData(0, 0)])
        self.talk.until(
            lambda: self.talk.quietly(reading.ReadShareGroupStateRequest(self.name, [state]), 0, "coordinator"),
            lambda a: all(
                one.delivery_count == deliveries and one.delivery_state == 0
                for one in a.results[0].partitions[0].state_batches
            ),
        )

    def summary(self, version: int = 1, index: int = 0) -> Any:
        """ReadShareGroupStateSummary."""
        state = summing.ReadStateSummaryData(self.topic_id, [summing.PartitionData(index, 0)])
        return self.talk.ask(summing.ReadShareGroupStateSummaryRequest(self.name, [state]), version, "coordinator")

    def write(
        self,
        state_epoch: int,
        leader_epoch: int,
        start_offset: int,
        *batches: tuple[int, int, int, int],
        finished: int = 0,
        index: int = 0,
    ) -> Any:
        """WriteShareGroupState. A batch has the first and the last offset, the state and the delivery count."""
        states = [writing.StateBatch(*one) for one in batches]
        part = writing.PartitionData(index, state_epoch, leader_epoch, start_offset, finished, states)
        state = writing.WriteStateData(self.topic_id, [part])
        return self.talk.ask(writing.WriteShareGroupStateRequest(self.name, [state]), 1, "coordinator")

    def delete(self, index: int = 0) -> Any:
        """DeleteShareGroupState."""
        state = deleting.DeleteStateData(self.topic_id, [deleting.PartitionData(index)])
        return self.talk.ask(deleting.DeleteShareGroupStateRequest(self.name, [state]), 0, "coordinator")


class Member:
    """One member, with its share session on its own connection."""

    def __init__(self, group: Group, who: str) -> None:
        self.group = group
        self.talk = group.talk
        self.who = who
        self.epoch = 0

    def request(self, *answers: Batch, epoch: int | None = None, parts: Any = None, **fields: Any) -> Any:
        """A ShareFetch request of partition 0 with the next epoch."""
        batches = [fetching.AcknowledgementBatch(*one) for one in answers]
        parts = [fetching.FetchPartition(0, 0, batches)] if parts is None else parts
        limits = {"max_wait_ms": 5000, "min_bytes": 1, "max_bytes": 1 << 20, "max_records": 500, "batch_size": 500}
        topics = [fetching.FetchTopic(self.group.topic_id, parts)] if parts else []
        return fetching.ShareFetchRequest(
            self.group.name, self.who, self._next(epoch), topics=topics, **limits | fields
        )

    def fetch(self, *answers: Batch, version: int = 2, **fields: Any) -> Any:
        """Fetch, and note the answer."""
        return self.talk.ask(self.request(*answers, **fields), version, self.who)

    def answer(
        self, *answers: Batch, epoch: int | None = None, renews: bool = False, version: int = 2, index: int = 0
    ) -> Any:
        """ShareAcknowledge."""
        batches = [acknowledging.AcknowledgementBatch(*one) for one in answers]
        topic = acknowledging.AcknowledgeTopic(
            self.group.topic_id, [acknowledging.AcknowledgePartition(index, batches)]
        )
        body = acknowledging.ShareAcknowledgeRequest(self.group.name, self.who, self._next(epoch), renews, [topic])
        return self.talk.ask(body, version, self.who)

    def _next(self, epoch: int | None) -> int:
        if epoch is not None:
            return epoch
        self.epoch += 1
        return self.epoch - 1


def filled(talk: Talk, *batches: int, partitions: int = 1) -> str:
    """A topic with batches of these sizes in partition 0."""
    topic = talk.topic(partitions=partitions)
    for size in batches:
        produce(talk, topic, batch(*[b"v"] * size))
    return topic


@conversation
def share_records_acknowledged(talk: Talk) -> None:
    """A member accepts, releases and rejects records. The share coordinator has the state before the answer."""
    group = Group(talk, filled(talk, 2, 2, 2))
    group.read()
    group.summary()
    member = Member(group, "a")
    member.fetch()
    member.fetch((0, 0, [ACCEPT]), max_wait_ms=1)
    group.read()
    member.answer((1, 2, [RELEASE]), (3, 3, [REJECT]))
    group.read()
    group.summary()
    member.fetch()
    member.answer((1, 2, [ACCEPT, REJECT]), (4, 5, [GAP, ACCEPT]))
    group.read()
    group.summary(version=0)
    member.fetch(epoch=-1)


@conversation
def share_acknowledgements_refused(talk: Talk) -> None:
    """A member can only acknowledge records that it has."""
    group = Group(talk, filled(talk, 3, 3, partitions=2))
    first, second = Member(group, "a"), Member(group, "b")
    first.fetch(max_records=3, batch_size=3)
    second.fetch(max_records=3)
    first.answer((3, 3, [ACCEPT]))
    first.answer((0, 1, [ACCEPT]), (1, 2, [ACCEPT]))
    first.answer((0, 2, [ACCEPT, ACCEPT]))
    first.answer((0, 0, []))
    first.answer((1, 1, [ACCEPT]), (0, 0, [ACCEPT]))
    first.answer((2, 1, [ACCEPT]))
    first.answer((0, 0, [9]))
    first.answer((0, 0, [RENEW]))
    first.answer((0, 0, [RENEW]), renews=True)
    first.answer((0, 0, [RENEW]), version=1)
    first.answer((5, 9, [ACCEPT]))
    first.answer((100, 100, [ACCEPT]))
    first.answer((0, 0, [ACCEPT]), index=1)
    first.answer((0, 0, [ACCEPT]), index=9)
    first.answer()
    group.read()
    first.answer((0, 1, [ACCEPT]))
    first.answer((0, 0, [ACCEPT]))
    first.answer((1, 2, [ACCEPT]))
    group.read()


@conversation
def share_sessions(talk: Talk) -> None:
    """A session has increasing epochs. It ends with epoch -1 or with its connection, and its records are released."""
    group = Group(talk, filled(talk, 2, 2))
    first, second = Member(group, "a"), Member(group, "b")
    first.fetch(epoch=5)
    first.fetch(epoch=-1)
    first.fetch((0, 0, [ACCEPT]), epoch=0)
    first.answer((0, 0, [ACCEPT]), epoch=0)
    first.answer((0, 0, [ACCEPT]), epoch=1)
    first.fetch(max_records=2)
    first.fetch(epoch=7)
    first.answer((0, 0, [ACCEPT]), epoch=7)
    first.fetch(epoch=0)
    second.fetch(max_wait_ms=100)
    first.answer((0, 0, [ACCEPT]), epoch=-1)
    second.fetch()
    group.read()
    talk.connections.pop("b").socket.close()
    group.released(deliveries=2)
    Member(group, "c").fetch()
    second.fetch()
    talk.ask(fetching.ShareFetchRequest(None, "a", 0), 2)
    talk.ask(fetching.ShareFetchRequest(group.name, None, 0), 2)
    talk.ask(fetching.ShareFetchRequest(group.name, "", 0), 2)


@conversation
def share_fetch_waits(talk: Talk) -> None:
    """A fetch waits for new records, or for records that another member releases."""
    topic = filled(talk, 2)
    group = Group(talk, topic)
    first, second = Member(group, "a"), Member(group, "b")
    first.fetch()
    talk.send(second.request(max_wait_ms=20000), 2, "b")
    talk.silent("b", 0.2)
    first.answer((1, 1, [RELEASE]))
    talk.receive("b")
    talk.send(second.request(max_wait_ms=20000), 2, "b")
    produce(talk, topic, batch(b"new"))
    talk.receive("b")
    second.fetch(max_wait_ms=100)


@conversation
def share_delivery_limit(talk: Talk) -> None:
    """Records that are released again and again are delivered in smaller parts, and then archived."""
    topic = filled(talk, 4, 4)
    for limit in (2, 4):
        group = Group(talk, topic, suffix=f"limit-{limit}", share_delivery_count_limit=str(limit))
        member = Member(group, f"member-{limit}")
        found = member.fetch()
        for _ in range(6):
            acquired = [part.acquired_records for topic in found.responses for part in topic.partitions]
            answers = [(one.first_offset, one.last_offset, [RELEASE]) for part in acquired for one in part]
            if not answers:
                break
            member.answer(*answers)
            found = member.fetch(max_wait_ms=100)
        group.read()


@conversation
def share_locks_expire(talk: Talk) -> None:
    """A record is available again when its lock expires. A member can renew the lock."""
    group = Group(talk, filled(talk, 1, 1), share_record_lock_duration_ms="1000")
    first, second = Member(group, "a"), Member(group, "b")
    first.fetch(batch_size=1)
    talk.send(second.request(max_wait_ms=20000), 2, "b")
    talk.silent("b", 0.6)
    first.answer((1, 1, [RENEW]), renews=True)
    talk.receive("b")
    first.answer((0, 0, [ACCEPT]))
    first.answer((1, 1, [ACCEPT]))
    second.answer((0, 0, [ACCEPT]))
    group.read()


@conversation
def share_renewals(talk: Talk) -> None:
    """A ShareFetch that renews locks wants no records. A group can refuse renewals."""
    topic = filled(talk, 2)
    group = Group(talk, topic)
    member = Member(group, "a")
    member.fetch()
    nothing = {"max_wait_ms": 0, "min_bytes": 0, "max_bytes": 0, "max_records": 0}
    member.fetch((0, 0, [RENEW]), is_renew_ack=True, epoch=1)
    member.fetch((0, 0, [RENEW]), is_renew_ack=True, **nothing)
    member.fetch((0, 0, [RENEW]), **nothing)
    member.answer((0, 1, [RENEW, ACCEPT]), renews=True)
    group.read()
    refusing = Member(Group(talk, topic, suffix="other", share_renew_acknowledge_enable="false"), "b")
    refusing.fetch()
    refusing.answer((0, 0, [RENEW]), renews=True)


@conversation
def share_acquire_modes(talk: Talk) -> None:
    """A member gets whole batches, or exactly as many records as it wants."""
    group = Group(talk, filled(talk, 10, 10, 10))
    member = Member(group, "a")
    member.fetch(max_records=4, batch_size=3, share_acquire_mode=1)
    member.fetch(max_records=4, share_acquire_mode=1)
    member.fetch(max_records=4)
    member.answer((12, 13, [RELEASE]), (15, 16, [RELEASE]))
    member.fetch(max_records=1)
    member.fetch(max_records=500, batch_size=4)
    member.fetch(max_records=0, max_wait_ms=1)


@conversation
def share_first_offset(talk: Talk) -> None:
    """A new group begins at the end, at the start or at a time (`share.auto.offset.reset`)."""
    topic = filled(talk, 2)
    latest = Member(Group(talk, topic, -1, "latest"), "a")
    latest.fetch(max_wait_ms=200)
    produce(talk, topic, batch(b"new"))
    latest.fetch()
    latest.group.read()
    latest.answer((2, 2, [ACCEPT]))
    latest.group.read()
    for number, reset in enumerate(("earliest", "by_duration:P9999D", "by_duration:PT1H")):
        group = Group(talk, topic, -1, f"reset-{number}", share_auto_offset_reset=reset)
        Member(group, f"member-{number}").fetch(max_wait_ms=200)


@conversation
def share_read_committed(talk: Talk) -> None:
    """With `read_committed`, a group gets no records of open and aborted transactions."""
    topic = talk.topic()
    producer = Producer(talk)
    group = Group(talk, topic, share_isolation_level="read_committed")
    member, other = Member(group, "a"), Member(Group(talk, topic, suffix="uncommitted"), "b")
    for number, commit in enumerate((False, True)):
        producer.add(topic, 0)
        producer.send(topic, b"in a transaction", 2 * number)
        producer.send(topic, b"the same one", 2 * number + 1)
        if not number:
            opened = talk.quietly(member.request(max_wait_ms=200), 2, "a")
            talk.note(
                "uncommitted records", [p.acquired_records for t in opened.responses for p in t.partitions if p.records]
            )
            other.fetch()
        producer.end(commit=commit)
        producer.wait_until_complete()
    produce(talk, topic, batch(b"after"))
    found = talk.until(lambda: talk.quietly(member.request(), 2, "a"), lambda a: a.responses)
    talk.note("committed", found)
    member.answer((2, 6, [GAP, ACCEPT, ACCEPT, GAP, ACCEPT]))
    member.fetch(max_wait_ms=200)


@conversation
def share_states(talk: Talk) -> None:
    """The requests to the share coordinator: epochs, changed states, unknown share-partitions."""
    group = Group(talk, talk.topic())
    coordinator = "coordinator"
    group.write(0, 0, -1, (5, 9, 0, 1), (10, 12, 2, 1), finished=3)
    group.read()
    group.write(0, 0, 6, (7, 7, 4, 2))
    group.read()
    group.summary()
    talk.ask(group.initial(2, 7), 0, coordinator)
    group.read()
    talk.ask(group.initial(1, 3), 0, coordinator)
    group.write(1, 0, 8)
    group.read(leader_epoch=5)
    group.write(2, 4, 8)
    group.write(2, -1, 9)
    group.read(leader_epoch=4)
    group.read(leader_epoch=5)
    group.delete()
    group.delete()
    group.read()
    group.summary()
    group.write(0, 0, 1)
    group.read(index=9)
    group.summary(index=9)
    group.write(0, 0, 1, index=9)
    group.delete(index=9)
    talk.ask(group.initial(0, 0, index=9), 0, coordinator)
    group.name = ""
    group.read()


@conversation
def share_coordinators_found(talk: Talk) -> None:
    """The key of a share coordinator names a group, a topic id and a partition."""
    Group(talk, talk.topic())
    keys = [f"group:{'A' * 22}:0", "group", "group:topic", "group:topic:0", f"group:{'A' * 22}:x", ""]
    talk.ask(FindCoordinatorRequest(key_type=2, coordinator_keys=keys), 6)
    talk.ask(FindCoordinatorRequest(key_type=3, coordinator_keys=keys[:1]), 6)
    talk.ask(FindCoordinatorRequest(key_type=2, coordinator_keys=keys[:1]), 5)


def dead_letter_topic(talk: Talk, suffix: str, partitions: int = 1, enabled: str = "true", **configs: str) -> str:
    """Create a topic whose name has the prefix of dead-letter topics."""
    own, talk.name = talk.name, f"dlq.{talk.name}"
    topic = talk.topic(suffix, partitions, errors_deadletterqueue_group_enable=enabled, **configs)
    talk.name = own
    return topic


def note_dead_letters(group: Group, topic: str, last_offset: int) -> None:
    """Wait until the records up to this offset are finished. Then note all dead letters."""
    talk = group.talk
    state = reading.ReadShareGroupStateRequest(
        group.name, [reading.ReadStateData(group.topic_id, [reading.PartitionData(0, 0)])]
    )

    def finished(answer: Any) -> bool:
        part = answer.results[0].partitions[0]
        end = max([part.start_offset, *(one.last_offset + 1 for one in part.state_batches)])
        return end > last_offset and all(one.delivery_state in {2, 4} for one in part.state_batches)

    talk.until(lambda: talk.quietly(state, 0, "coordinator"), finished)
    wanted = FetchTopic(topic, partitions=[FetchPartition(0, fetch_offset=0, partition_max_bytes=1 << 20)])
    part = talk.quietly(FetchRequest(topics=[wanted]), 12, "setup").responses[0].partitions[0]
    letters = [[list(map(list, one.headers)), one.key, one.value] for one in records(part.records or b"")]
    talk.note(topic, [part.error_code, *sorted(letters)])


@conversation
def share_dead_letters(talk: Talk) -> None:
    """Rejected records get dead letters (KIP-1191). So do records whose last delivery ends with a release or with the session."""
    topic = talk.topic()
    produce(talk, topic, bytes(build([Record(0, NOW, b"k", b"%d" % n, [("own", b"h")]) for n in range(6)])))
    for copies in ("true", "false"):
        letters = dead_letter_topic(talk, copies, partitions=2)
        configs = {"errors_deadletterqueue_topic_name": letters, "errors_deadletterqueue_copy_record_enable": copies}
        group = Group(talk, topic, 0, copies, share_delivery_count_limit="2", **configs)
        member = Member(group, copies)
        member.fetch()
        member.answer((0, 2, [ACCEPT, REJECT, GAP]), (3, 5, [RELEASE]))
        member.fetch()
        member.answer((3, 4, [REJECT, RELEASE]), epoch=-1)
        note_dead_letters(group, letters, 5)


@conversation
def share_dead_letters_refused(talk: Talk) -> None:
    """A record is archived without a dead letter if the topic does not allow one."""
    topic = talk.topic()
    produce(talk, topic, batch(b"x" * 2000))
    names = [
        dead_letter_topic(talk, "disabled", enabled="false"),
        talk.topic("without-prefix", errors_deadletterqueue_group_enable="true"),
        "dlq.missing",
        dead_letter_topic(talk, "compacted", cleanup_policy="compact"),
        dead_letter_topic(talk, "small", max_message_bytes="1000"),
    ]
    for number, name in enumerate(names):
        configs = {"errors_deadletterqueue_topic_name": name, "errors_deadletterqueue_copy_record_enable": "true"}
        member = Member(Group(talk, topic, 0, str(number), **configs), str(number))
        talk.quietly(member.request(), 2, member.who)
        member.answer((0, 0, [REJECT]))
        note_dead_letters(member.group, name, 0)
    for name in ("__internal", "dlq.not valid", ""):
        change(talk, GROUP, talk.group(), ("errors.deadletterqueue.topic.name", 0, name))
