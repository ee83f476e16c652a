"""The records of each partition: what was sent, where clients have seen it, and what may have removed it."""

from __future__ import annotations

from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from math import inf

import attrs

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.contents import Content
from tautolog.testing.stateful.model.faults import FaultsModel
from tautolog.testing.stateful.model.transactions import Transaction
from tautolog.testing.stateful.model.violations import Sighting, Suspicion, Violation, Violations
from tautolog.testing.stateful.results import NumberedRecord, Status


@attrs.define(eq=False)
class SentRecord:
    """A record that a producer has sent."""

    place: TopicPartition
    number: int
    content: Content
    producer: int
    transaction: Transaction | None
    moment: int
    sent_ms: int
    least_offset: int
    """The end of the partition, as far as clients knew it when the record was sent."""
    tracked: bool
    """False if the record may belong to a deleted topic of the same name, or to an accepted loss. Then its offset means nothing."""
    is_of_zombie: bool
    status: Status = "unknown"
    offset: int | None = None
    provisional_offset: int | None = None
    """The offset in an acknowledgement that does not promise its survival."""
    was_read: bool = False
    deleted: bool = False

    @property
    def is_durable(self) -> bool:
        """Whether consumers must get it. The acknowledgement of a repeated send may lack the offset."""
        committed = self.transaction is None or self.transaction.state == "committed"
        return self.tracked and (self.offset is not None or self.status == "ok") and committed

    @property
    def is_void(self) -> bool:
        """Whether consumers must never get it."""
        return self.status == "refused" or (self.transaction is not None and self.transaction.state == "aborted")


@attrs.define
class Partition:
    """The records that were sent, by number and by key, and in `log` those that clients have seen at an offset."""

    sent: dict[int, SentRecord] = attrs.field(factory=dict)
    by_key: dict[bytes | None, list[SentRecord]] = attrs.field(factory=lambda: defaultdict(list))
    log: dict[int, SentRecord] = attrs.field(factory=dict)
    end: int = 0
    acknowledged: dict[int, list[tuple[int, int, int]]] = attrs.field(factory=lambda: defaultdict(list))
    """For each producer, the moments, offsets and numbers of its acknowledged records, in the order of the sends."""
    gaps: dict[tuple[int, int], tuple[int, Sighting]] = attrs.field(factory=dict)
    """The offset ranges that a consumer has passed without getting a record, with the moment and the response of the first time."""
    listed_end: int = 0
    """The highest end offset that a leader has reported while there was no fault."""
    deleted_below: int = 0
    """The highest offset that a DeleteRecords has named."""


@attrs.define
class Topic:
    """Everything that may ever have removed records of a topic. A broker may learn late that a config was taken back."""

    partitions: dict[int, Partition] = attrs.field(factory=lambda: defaultdict(Partition))
    retention_ms: float = inf
    delete_retention_ms: float = inf
    policies: frozenset[str] = frozenset()
    """Each value that `cleanup.policy` has had."""
    was_deleted: bool = False
    in_doubt: bool = False
    """From a deletion until all brokers know the next topic of this name, a request can reach either of the two."""
    losses: list[tuple[float, float]] = attrs.field(factory=list)
    """The periods, in moments, during which the test accepts that the topic loses records."""
    loses_in_order: bool = True
    """Whether each accepted loss must keep transactions whole, and committed offsets within the log."""
    keeps_timestamps: bool = False
    """Whether a consumer has got a producer's timestamp. Otherwise the brokers may set their own."""

    @property
    def compacted(self) -> bool:
        return "compact" in self.policies

    def is_intact_since(self, moment: int) -> bool:
        """Whether all accepted losses have ended before this moment, and the topic was never deleted."""
        return not self.was_deleted and all(ended < moment for _, ended in self.losses)

    @property
    def reuses_offsets(self) -> bool:
        """Whether an offset may rightly have had two records. Then the position of a consumer means nothing."""
        return self.was_deleted or bool(self.losses)


class RecordsModel:
    """All topics of a run."""

    def __init__(
        self, violations: Violations, moment: Callable[[], int], now_ms: Callable[[], int], faults: FaultsModel
    ) -> None:
        self.topics: dict[str, Topic] = defaultdict(Topic)
        self._faults = faults
        self._violations, self._moment, self._now_ms = violations, moment, now_ms

    # topics

    def configure(self, name: str, config: Mapping[str, str]) -> Topic:
        """A client asks for these configs. Return the topic as it was, for `refused`."""
        topic, before = self.topics[name], attrs.evolve(self.topics[name])
        limits = {key: int(value) for key, value in config.items() if value.strip().isdecimal()}
        topic.policies |= {policy for policy in ("compact", "delete") if policy in config.get("cleanup.policy", "")}
        retention_ms = 0 if "retention.bytes" in limits else limits.get("retention.ms", inf)
        topic.retention_ms = min(topic.retention_ms, retention_ms)
        topic.delete_retention_ms = min(topic.delete_retention_ms, limits.get("delete.retention.ms", inf))
        return before

    def refused(self, name: str, before: Topic) -> None:
        """The brokers have refused the configs, so these remove no record."""
        self.topics[name] = attrs.evolve(before, loses_in_order=self.topics[name].loses_in_order)

    def delete(self, name: str) -> None:
        """A client asks to delete the topic."""
        self._forget(name)
        self.topics[name].was_deleted = self.topics[name].in_doubt = True

    def _forget(self, name: str) -> None:
        self.check_gaps([name])
        partitions = self.topics[name].partitions
        for index, partition in partitions.items():
            partitions[index] = Partition(partition.sent, partition.by_key, deleted_below=partition.deleted_below)
            for sent in partition.sent.values():
                sent.tracked = False

    def acknowledged_records(self, name: str) -> list[SentRecord]:
        """The records of a topic that no producer will send again."""
        partitions = self.topics[name].partitions.values()
        return [sent for partition in partitions for sent in partition.sent.values() if sent.status == "ok"]

    def created(self, name: str, earlier: Iterable[SentRecord]) -> None:
        """All brokers know a new topic. The `earlier` records were acknowledged before a client asked for it."""
        self.topics[name].in_doubt = False
        for sent in earlier:
            sent.deleted = True

    def deletes_below(self, place: TopicPartition, offset: int) -> int:
        """A client asks to delete the records below an offset. Return the earlier limit, for `deletion_refused`."""
        partition = self._partition(place)
        before, partition.deleted_below = partition.deleted_below, max(partition.deleted_below, offset)
        return before

    def deletion_refused(self, place: TopicPartition, before: int) -> None:
        """The brokers do not allow DeleteRecords, so it has removed nothing."""
        self._partition(place).deleted_below = before

    def shortened_topics(self) -> dict[str, str]:
        """The topics that may rightly lack records by now, each with the reason."""
        return {name: reason for name in self.topics if (reason := self.why_shortened(name))}

    def why_shortened(self, name: str) -> str:
        """What may have removed records of a topic by now, or an empty text. A config alone removes nothing."""
        topic = self.topics[name]
        if topic.reuses_offsets:
            return "the test has deleted it" if topic.was_deleted else "the test has accepted a loss"
        if any(partition.deleted_below for partition in topic.partitions.values()):
            return "DeleteRecords may have removed records"
        records = [sent for partition in topic.partitions.values() for sent in partition.sent.values()]
        if topic.retention_ms < inf and any(map(self.may_have_expired, records)):
            return "retention may have removed records"
        if topic.compacted and any(self._may_be_compacted(sent) or self._may_be_cleaned_up(sent) for sent in records):
            return "compaction may have removed records"
        return ""

    def _may_be_cleaned_up(self, sent: SentRecord) -> bool:
        """Compaction also removes the records of aborted transactions, and old markers."""
        is_old = self._age_ms(sent) >= self.topics[sent.place[0]].delete_retention_ms
        return sent.transaction is not None and (is_old or sent.transaction.state != "committed")

    # faults

    def may_lose(self, name: str, *, in_order: bool) -> None:
        """The test accepts that the topic loses any of its records, and those that are sent until the cluster is healthy again."""
        self._forget(name)
        self.topics[name].losses.append((self._moment(), inf))
        self.topics[name].loses_in_order &= in_order

    def losses_ended(self, moment: int) -> None:
        """The records that are sent from now on must survive again."""
        for topic in self.topics.values():
            topic.losses[:] = [(began, min(ended, moment)) for began, ended in topic.losses]

    # producers

    def send(
        self, record: NumberedRecord, content: Content, producer: int, transaction: Transaction | None
    ) -> SentRecord:
        """A producer sends a record."""
        place, topic, moment = (record.topic, record.partition), self.topics[record.topic], self._moment()
        partition = self._partition(place)
        tracked = not topic.in_doubt and all(ended < moment for _, ended in topic.losses)
        is_fenced = bool(transaction and transaction.ownership and transaction.ownership.is_fenced)
        sent = partition.sent[record.number] = SentRecord(
            place, record.number, content, producer, transaction, moment, self._now_ms(), partition.end, tracked, is_fenced
        )  # fmt: skip
        partition.by_key[content.key].append(sent)
        if transaction is not None:
            transaction.topics.add(record.topic)
        return sent

    def stamped(self, sent: SentRecord, timestamp_ms: int) -> None:
        """The producer has given the record its timestamp."""
        sent.content = sent.content._replace(timestamp_ms=timestamp_ms)

    def acknowledged_provisionally(self, sent: SentRecord, offset: int) -> None:
        """A leader has named the offset of a record whose loss the test accepts."""
        sent.provisional_offset = offset

    def sent(self, sent: SentRecord, status: Status, offset: int | None) -> None:
        """A send has ended."""
        sent.status = status
        if not sent.tracked:
            return
        if status == "refused" and sent.offset is not None:
            self._violated("forbidden-record", sent, "was refused after a consumer got it")
        if sent.is_of_zombie and not self.topics[sent.place[0]].reuses_offsets:
            self._violations.tested("zombie-write", "sends of replaced producers")
            if status == "ok":
                self._violated("zombie-write", sent, "was acknowledged, although its producer had been replaced")
        if status == "ok" and offset is not None:
            self._violations.tested("reordered-record", "acknowledged records")
            self._seen_at(sent, offset)
            acknowledged = self._partition(sent.place).acknowledged[sent.producer]
            index = bisect(acknowledged, (sent.moment,))
            for moment, its_offset, number in acknowledged[max(0, index - 1) : index + 1]:
                if (moment < sent.moment) != (its_offset < offset):
                    self._violated("reordered-record", sent, f"and record {number} have swapped their order")
            acknowledged.insert(index, (sent.moment, offset, sent.number))

    def acknowledged_again(self, sent: SentRecord, offset: int) -> None:
        """An idempotent producer has repeated a send that had succeeded."""
        self._seen_at(sent, offset)

    def _seen_at(self, sent: SentRecord, offset: int) -> None:
        partition = self._partition(sent.place)
        other = partition.log.setdefault(offset, sent)
        self._violations.tested("moved-record", "records seen again", sent.offset is not None)
        if other is not sent:
            self._violated("moved-record", other, f"was at offset {offset}, and now record {sent.number} is there")
        elif sent.offset not in {None, offset}:
            self._violated("moved-record", sent, f"is at the offsets {sent.offset} and {offset}")
        elif sent.provisional_offset not in {None, offset}:
            self._violated("moved-record", sent, f"was acknowledged at {sent.provisional_offset}, but is at {offset}")
        elif offset < sent.least_offset:
            self._violated("reordered-record", sent, f"is at offset {offset}, before records that were written earlier")
        sent.offset, partition.end = offset, max(partition.end, offset + 1)

    # consumers

    def polled(self, record: NumberedRecord, content: Content, position: int, *, committed_only: bool = True) -> None:
        """A consumer at `position` gets a record. `committed_only` is the isolation level `read_committed`."""
        assert record.offset is not None
        place = record.topic, record.partition
        partition = self._partition(place)
        sent = partition.sent.get(record.number) or partition.log.get(record.offset)
        self._violations.tested("forbidden-record", "polled records")
        if sent is None:
            text = f"offset {record.offset} of {key_of(place)} has a record that nobody has sent there"
            self._violations.append(Violation("forbidden-record", text, place))
            return
        self._violations.tested("changed-record", "polled records")
        if difference := sent.content.difference(content):
            self._violated("changed-record", sent, f"was read with {difference}")
            return
        self.topics[record.topic].keeps_timestamps |= content.timestamp_ms is not None
        if not committed_only:
            self._polled_uncommitted(sent, position, record.offset)
        elif sent.transaction is not None and not sent.transaction.may_commit:
            if self.topics[record.topic].loses_in_order:  # otherwise the marker of its abort may be lost
                text = f"was read, but its transaction is {sent.transaction.state}"
                self._violated("forbidden-record", sent, text, sent.transaction.if_visible())
        elif sent.is_void and sent.tracked:
            self._violated("forbidden-record", sent, "was read, but it was refused")
        elif sent.transaction is not None:
            sent.transaction.seen(self._moment() if sent.tracked else inf)
        if sent.tracked:
            sent.was_read |= committed_only
            self._seen_at(sent, record.offset)
        if not self.topics[record.topic].reuses_offsets:
            self._violations.tested("skipped-record", "polled records")
            if record.offset < position:
                self._violated(
                    "skipped-record", sent, f"was delivered to a consumer whose position was already {position}"
                )
        self.passed(place, position, record.offset)

    def _polled_uncommitted(self, sent: SentRecord, position: int, offset: int) -> None:
        """The outcome of a transaction makes no difference, except that compaction removes aborted records."""
        topic, log = self.topics[sent.place[0]], self.log(sent.place)
        if sent.status == "refused" and sent.tracked:
            self._violated("forbidden-record", sent, "was read, but it was refused")
        if not topic.compacted and not topic.reuses_offsets:
            self._violations.tested("skipped-record", "uncommitted records", not sent.is_durable)
            for skipped in (
                log[at] for at in range(position, min(offset, self._partition(sent.place).end)) if at in log
            ):
                text = f"is at offset {skipped.offset}, but a consumer with read_uncommitted went from {position} to {offset}"
                self._violated("skipped-record", skipped, text)

    def passed(self, place: TopicPartition, first: int, end: int) -> None:
        """A consumer has passed these offsets without getting a record."""
        if first < end and not self.topics[place[0]].reuses_offsets:
            self._partition(place).gaps.setdefault((first, end), (self._moment(), self._violations.sighting))

    def check_gaps(self, names: Iterable[str]) -> None:
        """Check what consumers have passed. This comes last, because a record in a gap can still be acknowledged or committed."""
        for name in names:
            for index, partition in self.topics[name].partitions.items():
                for (first, end), (moment, sighting) in partition.gaps.items():
                    for sent in self.durable((name, index), first, end):
                        if not self._may_be_compacted(sent, moment):
                            text = f"is at offset {sent.offset}, but a consumer at offset {first} went on to {end}"
                            with self._violations.checking(sighting):
                                self._missing("skipped-record", sent, text)

    def begins_at(self, place: TopicPartition, offset: int) -> None:
        """A consumer has asked for the first offset of a partition."""
        if not self.topics[place[0]].reuses_offsets:
            for sent in self.durable(place, 0, offset):
                if not self.may_be_removed(sent):
                    text = f"was at offset {sent.offset}, but the partition begins at offset {offset}"
                    self._missing("lost-record", sent, text)

    def out_of_range(self, place: TopicPartition, position: int, asked: int) -> None:
        """A leader says that it lacks the position of a consumer, which then reads everything again. It was asked after `asked`."""
        if not self._may_be_out_of_range(place, position, asked):
            text = f"a consumer was told that offset {position} of {key_of(place)} is out of range"
            self._violations.append(Violation("wrong-offset", text, place))

    def _may_be_out_of_range(self, place: TopicPartition, position: int, asked: int) -> bool:
        faults, partition = self._faults, self._partition(place)
        if faults.settings is None:
            return not faults.none_since(asked) or bool(self.why_shortened(place[0]))
        if self.reuses_offsets(place[0]) or (faults.may_have_shortened_logs and not faults.none_since(asked)):
            return True
        if position < partition.deleted_below or self._may_have_expired_through(place, position):
            return True
        # A deposed leader lacks only what was written after the fault that has deposed it.
        began = faults.stale_from(asked)
        return began is not None and position > max(
            (sent.least_offset for sent in partition.sent.values() if sent.moment < began), default=0
        )

    def _may_have_expired_through(self, place: TopicPartition, offset: int) -> bool:
        """Retention removes only the beginning of a log, so it cannot pass a record that must stay."""
        has_begun = any(map(self._is_past_retention, self._partition(place).sent.values()))
        return has_begun and all(map(self.may_be_removed, self.durable(place, 0, offset + 1)))

    def seen_records(self, names: Iterable[str]) -> list[SentRecord]:
        """The records of these topics that a client has seen at an offset."""
        partitions = [partition for name in names for partition in self.topics[name].partitions.values()]
        return [sent for partition in partitions for sent in partition.log.values()]

    def read(
        self, seen: Iterable[SentRecord], records: Sequence[NumberedRecord], ends: Mapping[TopicPartition, int]
    ) -> None:
        """Without a fault, a new consumer has got `records` up to the `ends`. Clients had `seen` records before it began."""
        self.require_found(seen, records, ends)
        for place, end in ends.items():
            partition = self._partition(place)
            if end < partition.listed_end and not self.topics[place[0]].reuses_offsets:
                text = f"the end of {key_of(place)} has gone back from {partition.listed_end} to {end}"
                self._violations.append(Violation("wrong-offset", text, place))
            self._violations.tested("wrong-offset", "reads to the end of a partition")
            partition.listed_end = end
        for record in records:
            self._track_survivor(record)

    def read_during_faults(
        self,
        polled: Iterable[SentRecord],
        records: Sequence[NumberedRecord],
        ends: Mapping[TopicPartition, int],
        asked: int,
    ) -> None:
        """The same during a fault, for the records that consumers had `polled` before the moment `asked`.

        A deposed leader may report an old end, but it has all records below that end.
        """
        if self._faults.settings is not None:
            is_current = self._faults.none_stale_since(asked)
            owed = [sent for sent in polled if is_current or (sent.offset or 0) < ends.get(sent.place, 0)]
            self.require_found(owed, records, ends)

    def require_found(
        self, seen: Iterable[SentRecord], records: Sequence[NumberedRecord], ends: Mapping[TopicPartition, int]
    ) -> None:
        """A read up to the `ends` must have found each durable record among the `seen` ones."""
        found = {record.number for record in records}
        for sent in seen:
            self._violations.tested("lost-record", "records read again", sent.is_durable and sent.number in found)
            if sent.is_durable and sent.number not in found:
                if (end := ends.get(sent.place, 0)) <= (sent.offset or 0):  # neither retention nor compaction lowers it
                    self._violated("lost-record", sent, f"was at offset {sent.offset}, but the partition ends at {end}")
                elif not self.may_be_removed(sent):
                    text = f"was at offset {sent.offset}, but a new consumer did not find it"
                    self._missing("lost-record", sent, text)

    def _track_survivor(self, record: NumberedRecord) -> None:
        """A record that is still there after an accepted loss must stay."""
        sent = self._partition((record.topic, record.partition)).sent.get(record.number)
        if sent is None or sent.tracked or sent.status != "ok" or sent.is_void or record.offset is None:
            return
        if self.topics[record.topic].is_intact_since(self._moment()):
            sent.tracked, sent.offset, sent.least_offset = True, None, 0
            self._seen_at(sent, record.offset)

    def last_read(self, records: Sequence[NumberedRecord], duration_ms: int) -> None:
        """Check the read of all topics after all other clients have stopped."""
        found: dict[SentRecord, int | None] = {}
        for record in records:
            if (sent := self._partition((record.topic, record.partition)).sent.get(record.number)) is None:
                continue
            if found.setdefault(sent, record.offset) != record.offset:
                self._violated("moved-record", sent, f"is at the offsets {found[sent]} and {record.offset}")
            if sent.deleted:
                self._violated("forbidden-record", sent, "was deleted with its topic, but the last read found it")
        visible = {sent.transaction: sent for sent in found if sent.transaction is not None}
        self._violations.tested("torn-transaction", "transactions read again", len(visible))
        for name, topic in self.topics.items():
            for sent in self.acknowledged_records(name):
                self._violations.tested("forbidden-record", "aborted records", sent.tracked and sent.is_void)
                if sent.offset is None and sent.is_durable and not self.may_be_removed(sent):
                    self._missing("lost-record", sent, "was acknowledged without an offset, and no consumer got it")
            # A slow read may get a value, and then miss its tombstone.
            if topic.compacted and duration_ms < topic.delete_retention_ms:
                for partition in topic.partitions.values():
                    for versions in partition.by_key.values():
                        self._check_last_version(versions, found)
            elif topic.loses_in_order and not self._may_have_removed_any(name):
                for sent in self.acknowledged_records(name):
                    if sent not in found and sent.transaction in visible:
                        text = f"is missing, but record {visible[sent.transaction].number} of its transaction was read"
                        self._missing("torn-transaction", sent, text)

    def _may_have_removed_any(self, name: str) -> bool:
        return self.was_deleted(name) or any(map(self.may_be_removed, self.acknowledged_records(name)))

    def _check_last_version(self, versions: Sequence[SentRecord], found: Collection[SentRecord]) -> None:
        """Compaction keeps the last record of a key. It removes a tombstone only after the earlier records."""
        placed = [sent for sent in versions if sent.is_durable and sent.offset is not None]
        last = max(placed, key=lambda sent: sent.offset or 0, default=None)
        if last is None or last in found or last.content.key is None or not all(sent.tracked for sent in versions):
            return
        if stale := [sent for sent in versions if sent in found]:
            text = f"was the last one of its key, but the last read found record {stale[-1].number} instead"
            self._missing("lost-record", last, text)
        elif not self.may_have_expired(last) and not any(map(self._is_old_tombstone, [last, *self._later(last)])):
            self._missing("lost-record", last, "was the last one of its key, but the last read did not find that key")

    # questions

    def topic_names(self) -> list[str]:
        return list(self.topics)

    def was_deleted(self, name: str) -> bool:
        return self.topics[name].was_deleted

    def has_accepted_loss(self, name: str) -> bool:
        return bool(self.topics[name].losses)

    def reuses_offsets(self, name: str) -> bool:
        return self.topics[name].reuses_offsets

    def is_compacted(self, name: str) -> bool:
        return self.topics[name].compacted

    def keeps_timestamps(self, name: str) -> bool:
        return self.topics[name].keeps_timestamps

    def known_end(self, place: TopicPartition) -> int:
        """The offset after the last record that a client has seen."""
        return self._partition(place).end

    def find(self, number: int) -> SentRecord | None:
        """The record with this number, if a producer has sent it."""
        partitions = (partition for topic in self.topics.values() for partition in topic.partitions.values())
        return next((partition.sent[number] for partition in partitions if number in partition.sent), None)

    def log(self, place: TopicPartition) -> Mapping[int, SentRecord]:
        """The records that clients have seen at an offset."""
        return self._partition(place).log

    def durable(self, place: TopicPartition, first: int, end: int) -> list[SentRecord]:
        """The durable records in an offset range."""
        log = self._partition(place).log
        offsets = range(first, end) if end - first < len(log) else log
        return [log[at] for at in offsets if first <= at < end and at in log and log[at].is_durable]

    def may_be_removed(self, sent: SentRecord) -> bool:
        """Whether retention, DeleteRecords or compaction may have removed it."""
        return self.may_have_expired(sent) or self._may_be_compacted(sent)

    def _age_ms(self, sent: SentRecord) -> float:
        """The highest age that a broker may compute."""
        return self._faults.highest_age_ms(sent.sent_ms)

    def deleted_below(self, place: TopicPartition) -> int:
        """The highest offset to which DeleteRecords may have moved the start of the partition."""
        return self._partition(place).deleted_below

    def may_have_expired(self, sent: SentRecord) -> bool:
        """Whether retention or DeleteRecords may have moved the start of its partition past it."""
        offset = sent.least_offset if sent.offset is None else sent.offset
        return offset < self.deleted_below(sent.place) or self._is_past_retention(sent)

    def _is_past_retention(self, sent: SentRecord) -> bool:
        topic = self.topics[sent.place[0]]
        return topic.policies != {"compact"} and self._age_ms(sent) >= topic.retention_ms

    def _is_old_tombstone(self, sent: SentRecord) -> bool:
        is_old = self._age_ms(sent) >= self.topics[sent.place[0]].delete_retention_ms
        return sent.content.value is None and is_old and not sent.is_void

    def _later(self, sent: SentRecord) -> list[SentRecord]:
        """The records of its key that may come after it in the log."""
        return [
            other
            for other in self._partition(sent.place).by_key[sent.content.key]
            if other is not sent
            and not other.deleted
            and (other.offset is None or not other.tracked or other.offset > (sent.offset or 0))
        ]

    def _may_be_compacted(self, sent: SentRecord, moment: float = inf) -> bool:
        """Whether compaction may have removed it until that moment."""
        return self.topics[sent.place[0]].compacted and (
            sent.content.key is None or self._is_old_tombstone(sent) or self.may_be_replaced(sent, moment)
        )

    def may_be_replaced(self, sent: SentRecord, moment: float = inf) -> bool:
        """Whether a later record of its key may have become visible until that moment."""
        in_order = self.topics[sent.place[0]].loses_in_order
        return any(
            other.moment < moment and (not other.is_void or not (other.tracked or in_order))
            for other in self._later(sent)
        )

    def _partition(self, place: TopicPartition) -> Partition:
        return self.topics[place[0]].partitions[place[1]]

    def if_missing(self, sent: SentRecord) -> tuple[Suspicion, ...]:
        """A stray abort can remove a record that nobody has read. So can compaction, after a stray commit of a later record with its key."""
        suspicions = () if sent.transaction is None or sent.was_read else sent.transaction.if_missing()
        for other in self._later(sent) if self.topics[sent.place[0]].compacted else ():
            suspicions += () if other.transaction is None else other.transaction.if_visible()
        return suspicions

    def _missing(self, name: str, sent: SentRecord, text: str) -> None:
        self._violated(name, sent, text, self.if_missing(sent))

    def _violated(self, name: str, sent: SentRecord, text: str, suspicions: tuple[Suspicion, ...] = ()) -> None:
        text = f"record {sent.number} of {key_of(sent.place)} {text}"
        self._violations.append(Violation(name, text, sent.place, sent.number, suspicions))
