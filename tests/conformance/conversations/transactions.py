"""Transactions: both protocol versions, fencing, records outside of a transaction, offsets in transactions, timeouts."""

from __future__ import annotations

from typing import Any

from conformance.batches import batch
from conformance.conversations import consumer_groups
from conformance.conversations import groups as classic
from conformance.conversations import offsets as committed
from conformance.conversations.producing import produce
from conformance.talk import Talk, conversation
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.describe_groups import DescribeGroupsRequest
from tautolog.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from tautolog.protocol.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
)

TRANSACTIONAL = 0x10
NOT_READY = {14, 15, 16, 51}
"""Errors of a coordinator that loads, or still writes the end of the last transaction. How often they come depends on time."""


def errors(answer: Any) -> set[int]:
    """All error codes in an answer, without 0."""
    if isinstance(answer, list):
        return {code for item in answer for code in errors(item)}
    if not isinstance(answer, Message):
        return set()
    own = {getattr(answer, name) for name in answer.__slots__ if name.endswith("error_code")}
    return own - {0} | {code for name in answer.__slots__ for code in errors(getattr(answer, name))}


def settled(talk: Talk, body: Message, version: int, who: str = "a") -> Any:
    """Ask until the coordinator is ready, and note the last answer."""
    answer = talk.until(lambda: talk.quietly(body, version, who), lambda a: not errors(a) & NOT_READY)
    talk.note(f"{type(body).__name__} {version}", answer)
    return answer


class Producer:
    """A transactional producer that sends single requests."""

    def __init__(self, talk: Talk, suffix: str = "id", timeout_ms: int = 60000) -> None:
        self.talk = talk
        self.name = talk.group(suffix)
        self.timeout_ms = timeout_ms
        find = FindCoordinatorRequest(self.name, 1, [self.name])
        talk.until(lambda: talk.quietly(find, 4, "setup"), lambda a: a.coordinators[0].error_code == 0)
        self.take(settled(talk, self.init_request(), 4))

    def init_request(self, producer_id: int = -1, epoch: int = -1) -> InitProducerIdRequest:
        """An InitProducerId request."""
        return InitProducerIdRequest(self.name, self.timeout_ms, producer_id, epoch)

    def take(self, answer: Any) -> None:
        """Use the producer id and the epoch of an answer."""
        self.producer_id, self.epoch = answer.producer_id, answer.producer_epoch

    def add(self, topic: str, *indexes: int, version: int = 3) -> Any:
        """AddPartitionsToTxn."""
        topics = [AddPartitionsToTxnTopic(topic, list(indexes))]
        return settled(
            self.talk, AddPartitionsToTxnRequest([], self.name, self.producer_id, self.epoch, topics), version
        )

    def send(self, topic: str, value: bytes, sequence: int, version: int = 10, index: int = 0) -> Any:
        """Produce one transactional record."""
        data = batch(
            value,
            attributes=TRANSACTIONAL,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            sequence=sequence,
        )
        part = TopicProduceData(topic, self.talk.ids.get(topic, bytes(16)), [PartitionProduceData(index, data)])
        return settled(self.talk, ProduceRequest(self.name, -1, 30000, [part]), version)

    def end(self, *, commit: bool, version: int = 3) -> Any:
        """EndTxn."""
        body = EndTxnRequest(self.name, self.producer_id, self.epoch, commit)
        return settled(self.talk, body, version)

    def wait_until_complete(self) -> None:
        """Wait until all partitions know the end of the transaction."""
        body = DescribeTransactionsRequest([self.name])
        self.talk.until(
            lambda: self.talk.quietly(body, 0, "setup"),
            lambda a: "Complete" in a.transaction_states[0].transaction_state,
        )

    def offsets(
        self, group: str, topic: str, offset: int, version: int = 3, generation: int = -1, member: str = ""
    ) -> Any:
        """TxnOffsetCommit of one offset."""
        part = TxnOffsetCommitRequestPartition(0, offset, -1, "note")
        body = TxnOffsetCommitRequest(
            self.name,
            group,
            self.producer_id,
            self.epoch,
            generation,
            member,
            None,
            [TxnOffsetCommitRequestTopic(topic, self.talk.ids.get(topic, b"?" * 16), [part])],
        )
        return settled(self.talk, body, version)


def read(talk: Talk, topic: str, *, committed: bool, offset: int = 0) -> Any:
    """Fetch from one partition, with or without `read_committed`."""
    part = FetchPartition(0, -1, offset, -1, -1, 1 << 20)
    body = FetchRequest(isolation_level=int(committed), topics=[FetchTopic(topic, bytes(16), [part])])
    return talk.ask(body, 12)


def ended(talk: Talk, topic: str) -> None:
    """Wait until no transaction is open in the partition."""
    body = DescribeProducersRequest([TopicRequest(topic, [0])])
    talk.until(
        lambda: talk.quietly(body, 0, "setup"),
        lambda a: all(p.current_txn_start_offset == -1 for p in a.topics[0].partitions[0].active_producers),
    )


def ends(talk: Talk, topic: str) -> None:
    """Note the end of the partition for both isolation levels."""
    for isolation in (0, 1):
        wanted = ListOffsetsTopic(topic, [ListOffsetsPartition(0, -1, -1)])
        talk.ask(ListOffsetsRequest(-1, isolation, [wanted]), 7)


@conversation
def txn_version_1(talk: Talk) -> None:
    """One committed and one aborted transaction, seen by both kinds of consumers."""
    topic = talk.topic()
    producer = Producer(talk)
    for number, commit in enumerate((True, False, True)):
        producer.add(topic, 0)
        producer.send(topic, b"one", 2 * number)
        producer.send(topic, b"two", 2 * number + 1)
        ends(talk, topic)
        producer.end(commit=commit)
        ended(talk, topic)
    ends(talk, topic)
    read(talk, topic, committed=True)
    read(talk, topic, committed=False)
    read(talk, topic, committed=True, offset=4)
    read(talk, topic, committed=True, offset=6)
    talk.ask(DescribeProducersRequest([TopicRequest(topic, [0])]), 0)


@conversation
def txn_version_2(talk: Talk) -> None:
    """Without AddPartitionsToTxn, and with a new epoch after each transaction."""
    topic = talk.topic()
    producer = Producer(talk)
    for commit in (True, False, True):
        producer.send(topic, b"one", 0, version=12)
        producer.send(topic, b"two", 1, version=12)
        producer.take(producer.end(commit=commit, version=5))
        ended(talk, topic)
    read(talk, topic, committed=True)
    talk.ask(DescribeProducersRequest([TopicRequest(topic, [0])]), 0)


@conversation
def txn_end_repeated(talk: Talk) -> None:
    """EndTxn comes again, for the same and for the other outcome, and without a transaction."""
    topic = talk.topic()
    for version in (3, 4, 5):
        producer = Producer(talk, f"id-{version}")
        producer.end(commit=True, version=version)
        answer = producer.end(commit=False, version=version)
        if answer.producer_epoch >= 0:
            producer.take(answer)
        for commit in (True, False):
            producer.add(topic, 0)
            answer = producer.end(commit=commit, version=version)
            producer.end(commit=commit, version=version)
            producer.end(commit=not commit, version=version)
            if version == 5:
                producer.take(answer)


@conversation
def txn_fenced_producer(talk: Talk) -> None:
    """A second producer with the same transactional id fences the first one."""
    topic, group = talk.topic(), talk.group()
    first = Producer(talk)
    first.add(topic, 0)
    first.send(topic, b"lost", 0)
    second = Producer(talk)
    ended(talk, topic)
    for version in (0, 1, 2, 3):
        first.add(topic, 0, version=version)
    for version in (0, 1, 2, 3, 4, 5):
        first.end(commit=True, version=version)
    for version in (0, 1, 2, 4):
        settled(talk, AddOffsetsToTxnRequest(first.name, first.producer_id, first.epoch, group), version)
    for version in (9, 11, 12):
        first.send(topic, b"late", 1, version=version)
    for version in (3, 4, 5):
        settled(talk, first.init_request(first.producer_id, first.epoch), version)
    second.add(topic, 0)
    second.send(topic, b"mine", 0)
    second.end(commit=True)
    ended(talk, topic)
    first.send(topic, b"late", 1)
    read(talk, topic, committed=True)


@conversation
def txn_unknown(talk: Talk) -> None:
    """Unknown transactional ids, producer ids and partitions, and empty names."""
    topic = talk.topic(partitions=2)
    producer = Producer(talk)
    producer.add(topic, 0, 7)
    producer.add("nowhere", 0)
    producer.name, name = talk.group("other"), producer.name
    producer.add(topic, 0)
    producer.end(commit=True)
    producer.end(commit=True, version=5)
    producer.send(topic, b"x", 0)
    producer.name = ""
    producer.add(topic, 0)
    producer.end(commit=True)
    producer.name = name
    producer.producer_id += 1000
    producer.add(topic, 0)
    producer.end(commit=True)
    producer.end(commit=True, version=5)
    producer.send(topic, b"x", 0)
    for timeout_ms in (0, -1, 900_001):
        producer.timeout_ms = timeout_ms
        settled(talk, producer.init_request(), 4)


@conversation
def txn_records_outside(talk: Talk) -> None:
    """Records for a partition that does not take part, in each version of Produce."""
    topic = talk.topic(partitions=2)
    producer = Producer(talk)
    for version in (8, 10, 11):
        producer.send(topic, b"x", 0, version=version)
    producer.add(topic, 1)
    for version in (8, 10, 11):
        producer.send(topic, b"x", 0, version=version)
    producer.send(topic, b"x", 0, version=10, index=1)
    plain = batch(b"x", producer_id=producer.producer_id, producer_epoch=producer.epoch, sequence=1)
    data = TopicProduceData(topic, talk.ids[topic], [PartitionProduceData(1, plain)])
    talk.ask(ProduceRequest(None, -1, 30000, [data]), 10)
    producer.end(commit=False)


def fetch_offsets(talk: Talk, group: str) -> None:
    """Note the committed offsets of a group, with and without `require_stable`."""
    for stable in (False, True):
        talk.ask(OffsetFetchRequest("", None, [OffsetFetchRequestGroup(group, None, -1, None)], stable), 9)


@conversation
def txn_offsets(talk: Talk) -> None:
    """Offsets of a group become visible with the commit, and vanish with an abort."""
    topic, group = talk.topic(), talk.group()
    producer = Producer(talk)
    find = FindCoordinatorRequest(group, 0, [group])
    talk.until(lambda: talk.quietly(find, 4, "setup"), lambda a: a.coordinators[0].error_code == 0)
    for offset, commit in ((5, True), (9, False)):
        settled(talk, AddOffsetsToTxnRequest(producer.name, producer.producer_id, producer.epoch, group), 3)
        producer.offsets(group, topic, offset)
        producer.offsets(group, "nowhere", offset)
        fetch_offsets(talk, group)
        producer.end(commit=commit)
        producer.wait_until_complete()
        fetch_offsets(talk, group)
    for version in (3, 4):
        producer.offsets(group, topic, 20, version=version)
    producer.offsets(group, topic, 30, version=5)
    producer.take(producer.end(commit=True, version=5))
    producer.offsets(group, topic, 40, generation=7, member="nobody")
    producer.offsets(group, topic, 40, 5, generation=7, member="nobody")
    producer.offsets(talk.group("other"), topic, 40, generation=7, member="nobody")


@conversation
def txn_offsets_by_topic_id(talk: Talk) -> None:
    """Version 6 of TxnOffsetCommit: an unknown id, an unknown group, a wrong member epoch."""
    topic, group = talk.topic(), consumer_groups.group(talk)
    producer, member = Producer(talk), consumer_groups.A
    producer.offsets(group, topic, 1, 6, generation=7, member=member)
    epoch = consumer_groups.join(talk, group, member, topic).member_epoch
    producer.offsets(group, topic, 2, 6, generation=epoch, member=member)
    producer.offsets(group, "nowhere", 3, 6, generation=epoch, member=member)
    for version in (5, 6):
        producer.offsets(group, topic, 4, version, generation=epoch + 1, member=member)
    producer.end(commit=True, version=5)
    producer.wait_until_complete()
    fetch_offsets(talk, group)


@conversation
def txn_described(talk: Talk) -> None:
    """DescribeTransactions and ListTransactions in each state."""
    topic = talk.topic(partitions=2)
    producer = Producer(talk)
    describe = DescribeTransactionsRequest([producer.name, "nobody", ""])
    talk.ask(describe, 0)
    producer.add(topic, 1, 0)
    talk.ask(describe, 0)
    mine = [producer.producer_id]
    talk.ask(ListTransactionsRequest(["Ongoing", "Nonsense"], mine), 0)
    talk.ask(ListTransactionsRequest(["Empty"], mine), 1)
    talk.ask(ListTransactionsRequest([], mine, 3_600_000), 1)
    talk.ask(ListTransactionsRequest([], mine, 0), 1)
    for pattern in ("", "txn.*", "txn", ".*described.*", "(", "[a-z-]+"):
        talk.ask(ListTransactionsRequest([], mine, -1, pattern), 2)
    for commit in (True, False):
        producer.add(topic, 1)
        producer.end(commit=commit)
        producer.wait_until_complete()
        talk.ask(describe, 0)


@conversation
def txn_timeout(talk: Talk) -> None:
    """The coordinator aborts a transaction after its timeout. Its producer cannot continue."""
    topic = talk.topic()
    for version in (3, 5):
        producer = Producer(talk, f"id-{version}", timeout_ms=1500)
        producer.add(topic, 0)
        producer.send(topic, b"x", 0)
        ended(talk, topic)
        producer.end(commit=True, version=version)
        producer.end(commit=False, version=version)
        producer.add(topic, 0)
        producer.send(topic, b"x", 1)
        producer.take(settled(talk, producer.init_request(), 4))
        producer.add(topic, 0)
    read(talk, topic, committed=True)


@conversation
def txn_markers(talk: Talk) -> None:
    """An administrator ends a transaction with WriteTxnMarkers, with correct and wrong epochs."""
    topic = talk.topic()
    Producer(talk)
    producer = Producer(talk)
    producer.add(topic, 0)
    producer.send(topic, b"x", 0)

    def mark(epoch: int, coordinator_epoch: int, version: int = 1, name: str = topic, index: int = 0) -> None:
        places = [WritableTxnMarkerTopic(name, [index])]
        marker = WritableTxnMarker(producer.producer_id, epoch, False, places, coordinator_epoch, version)
        talk.ask(WriteTxnMarkersRequest([marker]), 2)

    mark(producer.epoch - 1, 0)
    mark(producer.epoch, -1)
    ends(talk, topic)
    mark(producer.epoch, 5)
    mark(producer.epoch, 4)
    mark(producer.epoch, 0, index=9)
    mark(producer.epoch, 0, name="nowhere")
    mark(producer.epoch, 5, version=2)
    mark(producer.epoch + 1, 5, version=2)
    mark(producer.epoch + 1, 5, version=2)
    talk.ask(DescribeProducersRequest([TopicRequest(topic, [0])]), 0)


@conversation
def unchanged_position_of_a_lost_partition(talk: Talk) -> None:
    """A member has lost a partition, and repeats its last position in a commit and in a transaction."""
    topic, name = talk.topic(partitions=2), consumer_groups.group(talk)
    member = consumer_groups.A
    first = consumer_groups.join(talk, name, member, topic).member_epoch
    committed.commit(talk, name, topic, 1, generation=first, member=member, index=1)
    consumer_groups.join(talk, name, consumer_groups.B, topic, who="b")
    consumer_groups.beat(talk, name, member, first)
    epoch = consumer_groups.beat(talk, name, member, first, {topic: [0]}).member_epoch
    committed.commit(talk, name, topic, 1, generation=epoch, member=member, index=1)
    producer = Producer(talk)
    parts = [TxnOffsetCommitRequestPartition(0, 7), TxnOffsetCommitRequestPartition(1, 1, -1, "note")]
    topics = [TxnOffsetCommitRequestTopic(topic, talk.ids[topic], parts)]
    body = TxnOffsetCommitRequest(
        producer.name, name, producer.producer_id, producer.epoch, epoch, member, None, topics
    )
    settled(talk, body, 5)
    producer.end(commit=True, version=5)
    producer.wait_until_complete()
    committed.fetch(talk, name, {topic: [0, 1]})


def described(talk: Talk, producer: Producer) -> None:
    """Note the state of a transactional id."""
    talk.ask(DescribeTransactionsRequest([producer.name]), 0)


@conversation
def txn_new_epoch_in_a_transaction(talk: Talk) -> None:
    """A producer asks for a new epoch and timeout while its transaction is open, and after it has ended one."""
    topic, producer = talk.topic(), Producer(talk)
    producer.add(topic, 0)
    producer.timeout_ms = 50_000
    for _ in range(2):
        response = settled(talk, producer.init_request(producer.producer_id, producer.epoch), 4)
        described(talk, producer)
    producer.take(response)
    for commit in (False, True):
        producer.add(topic, 0)
        producer.end(commit=commit, version=5)
        producer.wait_until_complete()
        producer.timeout_ms -= 10_000
        producer.take(settled(talk, producer.init_request(producer.producer_id, producer.epoch), 4))
        described(talk, producer)


@conversation
def txn_without_partitions(talk: Talk) -> None:
    """Offsets of unknown topics begin no transaction. The abort of an empty one has a start time."""
    producer, group = Producer(talk), consumer_groups.group(talk)
    for version in (3, 5, 6):
        producer.offsets(group, "nowhere", 1, version)
        described(talk, producer)
    producer.end(commit=False, version=5)
    producer.wait_until_complete()
    described(talk, producer)


@conversation
def txn_first_offsets_of_a_group(talk: Talk) -> None:
    """A group exists from its first commit, also while that is in a transaction, and after its abort."""
    topic, producer, group = talk.topic(), Producer(talk), consumer_groups.group(talk)
    producer.offsets(group, topic, 1, 5)
    talk.ask(DescribeGroupsRequest([group]), 6)
    producer.end(commit=False, version=5)
    producer.wait_until_complete()
    talk.ask(DescribeGroupsRequest([group]), 6)
    talk.ask(DeleteGroupsRequest([group]), 2)


@conversation
def txn_offsets_with_long_metadata(talk: Talk) -> None:
    """A wrong epoch counts before metadata that is too large."""
    topic, producer, group = talk.topic(), Producer(talk), consumer_groups.group(talk)
    topics = [
        TxnOffsetCommitRequestTopic(topic, talk.ids[topic], [TxnOffsetCommitRequestPartition(0, 1, -1, "x" * 5000)])
    ]
    for epoch in (producer.epoch + 1, producer.epoch):
        settled(
            talk, TxnOffsetCommitRequest(producer.name, group, producer.producer_id, epoch, -1, "", None, topics), 5
        )
    producer.end(commit=False, version=5)


@conversation
def txn_marker_with_log_append_time(talk: Talk) -> None:
    """A marker has the timestamp type of its topic."""
    topic, producer = talk.topic(message_timestamp_type="LogAppendTime"), Producer(talk)
    producer.send(topic, b"x", 0, 12)
    producer.end(commit=True, version=5)
    producer.wait_until_complete()
    read(talk, topic, committed=True)


@conversation
def txn_offsets_before_the_assignment(talk: Talk) -> None:
    """Between JoinGroup and SyncGroup, a transaction may commit with the new generation. A plain commit may not."""
    topic, producer, group = talk.topic(), Producer(talk), talk.group()
    classic.ready(talk)
    member, generation = classic.joined(talk, group)
    committed.commit(talk, group, topic, 1, generation=generation, member=member)
    for version in (5, 6):
        producer.offsets(group, topic, 2, version, generation=generation, member=member)
    producer.end(commit=True, version=5)


@conversation
def txn_records_do_not_end_a_committed_fetch(talk: Talk) -> None:
    """The first fetch that ever waits for a partition goes on waiting when an open transaction grows."""
    topic, producer = talk.topic(), Producer(talk)
    produce(talk, topic, batch(b"stable"))
    producer.send(topic, b"open", 0, 12)
    wanted = FetchTopic(topic, bytes(16), [FetchPartition(0, -1, 1, -1, -1, 1 << 20)])
    talk.send(FetchRequest(max_wait_ms=15_000, min_bytes=1, isolation_level=1, topics=[wanted]), 12, "reader")
    talk.silent("reader", 0.3)
    producer.send(topic, b"more", 1, 12)
    talk.silent("reader", 0.3)
    producer.end(commit=True, version=5)
    talk.receive("reader")
