"""The share group of a simulated run: its configs, and members that accept, release, reject and renew records, often too late."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from tautolog.campaign.applications import Application, SharedState, key_of, value_of
from tautolog.core.broker import Broker
from tautolog.core.share.in_flight import AcknowledgeType
from tautolog.core.share.records import Key
from tautolog.sim.choices import Stream
from tautolog.sim.clients.share_consumer import Acquired, RequestEnded, Sent, ShareConsumer

GROUP: Final = "workers"
TOPIC: Final = "orders"
TOPICS: Final = {TOPIC: 2}
"""There are more members than partitions, so that members compete for records."""
DEAD_LETTERS: Final = "dlq.orders"
LIMIT: Final = "group.share.delivery.count.limit"
LOCK_MS: Final = 1000

_ANSWERS: Final = (
    *[AcknowledgeType.ACCEPT] * 4,
    *[AcknowledgeType.RELEASE] * 4,
    AcknowledgeType.REJECT,
    AcknowledgeType.RENEW,
)


def broker_settings(stream: Stream, brokers: int) -> dict[str, str]:
    """Choose the configs of the brokers. The default timeouts are longer than a run."""
    return {
        LIMIT: str(stream.pick([2, 3, 5])),
        "errors.deadletterqueue.auto.create.topics.enable": "true",
        "log.message.timestamp.after.max.ms": str(2**63 - 1),  # else dead letters wait for ever if two clocks differ
        "group.share.min.record.lock.duration.ms": str(LOCK_MS),
        "group.share.record.lock.duration.ms": str(LOCK_MS),
        "group.share.min.session.timeout.ms": "4000",
        "group.share.session.timeout.ms": "4000",
        "group.share.min.heartbeat.interval.ms": "1000",
        "group.share.heartbeat.interval.ms": "1000",
        "group.share.assignment.interval.ms": "0",
        "share.coordinator.write.timeout.ms": str(stream.pick([1500, 300, 5000])),
        "share.coordinator.state.topic.num.partitions": str(stream.pick([1, 2])),
        "share.coordinator.state.topic.replication.factor": str(min(3, brokers)),
        "share.coordinator.state.topic.min.isr": str(min(2, brokers)),
    }


def group_configs(stream: Stream, shared: SharedState) -> dict[str, str]:
    """Choose the configs of the group. In half of the runs, it has dead letters."""
    shared.dead_letters = stream.pick([False, True])
    return {
        "share.auto.offset.reset": "earliest",
        "errors.deadletterqueue.topic.name": DEAD_LETTERS if shared.dead_letters else "",
        "errors.deadletterqueue.copy.record.enable": "true",
    }


def unfinished(brokers: Sequence[Broker], shared: SharedState) -> list[str]:
    """The partitions in which the group has not reached the end."""
    shares = [
        found
        for broker in brokers
        if TOPIC in broker.image.topics
        for index in range(shared.topics[TOPIC])
        if (found := broker.share_fetches.leader.get(Key(GROUP, broker.image.topics[TOPIC].topic_id, index)))
    ]
    # a former leader that is cut off keeps its records in flight
    led = {one.key.partition: one.in_flight for one in sorted(shares, key=lambda one: one.leader_epoch)}
    waiting = []
    for (topic, index), end in shared.ends.items():
        records = led.get(index)
        start = 0 if records is None else records.start_offset
        if topic == TOPIC and start < end:
            waiting.append(f"{GROUP} at {key_of(TOPIC, index)}: at {start} of {end}")
    return waiting


def unaccounted(brokers: Sequence[Broker], shared: SharedState) -> list[str]:
    """The accepted records that the final read lacks, and the others that lack a dead letter."""
    if not shared.read:
        return []
    read = {(index, offset) for (topic, index), offsets in shared.read.items() if topic == TOPIC for offset in offsets}
    unknown = [
        (index, offset)
        for index, offset in shared.accepted - read
        if offset < shared.ends.get((TOPIC, index), 0) and ((TOPIC, index), offset) not in shared.lost_ns
    ]
    lost = read.difference(shared.accepted, *map(_dead_letters, brokers)) if shared.dead_letters else set()
    return [
        f"{GROUP} at {key_of(TOPIC, index)}: offset {offset} {text}"
        for found, text in (
            (unknown, "was delivered, but is not a committed record"),
            (lost, "is not accepted and has no dead letter"),
        )
        for index, offset in sorted(found)
    ]


def _dead_letters(broker: Any) -> set[tuple[int, int]]:
    """The partitions and offsets that have dead letters, if this broker leads the dead-letter topic."""
    partition = broker.replicas.get(DEAD_LETTERS, 0)
    if partition is None or not partition.leads:
        return set()
    with broker.storage.without_faults():
        letters = [dict(record.headers) for record in partition.log.reader.records(0)]
    return {(int(one["__dlq.errors.partition"]), int(one["__dlq.errors.offset"])) for one in letters}


class SharingApplication(Application):
    """Works on its records in parallel. After the workload has ended, it accepts all records. `limit` is the delivery limit."""

    client: ShareConsumer

    def __init__(self, client: ShareConsumer, shared: SharedState, stream: Stream, owner: str, limit: int) -> None:
        super().__init__(client, shared, stream, owner)
        self._limit = limit
        self._processes: dict[tuple[str, int | None], int] = {}
        """The process in the history for the fetches from each broker, and for the answers in each of its partitions."""

    def _begin(self) -> None:
        self._every(lambda: self.stream.between(100, 500), self._poll)

    def _poll(self) -> None:
        if self.shared.quiet:
            self.client.max_records = 500
        elif self.stream.happens(300_000):
            self.client.commit(self.client.now, close=self.stream.happens(500_000))
        self.client.poll(self.client.now)

    def _work(self, acquired: Acquired) -> None:
        if not self.shared.quiet and self.stream.happens(400_000):
            self.client.after(self.stream.below(2 * LOCK_MS), partial(self._answer, acquired))
        else:
            self._answer(acquired)

    def _answer(self, acquired: Acquired) -> None:
        answer = AcknowledgeType.ACCEPT if self.shared.quiet else self.stream.pick(_ANSWERS)
        self.client.answer(acquired, answer)
        if answer is AcknowledgeType.ACCEPT:
            self.shared.accepted.add((acquired.record.partition, acquired.record.offset))
        elif answer is AcknowledgeType.RENEW:
            self.client.after(LOCK_MS, partial(self._answer, acquired))

    def _look(self) -> None:
        for event in self.client.take():
            if isinstance(event, Sent):
                self._sent(event)
            else:
                self._ended(event)

    def _sent(self, sent: Sent) -> None:
        for index, answers in sent.answers.items():
            self._invoke(sent, index, "share-acknowledge", _answers(index, answers))
        if sent.partitions:
            self._invoke(sent, None, "share-fetch", _fetched(sent, []), **{"delivery-limit": self._limit})

    def _ended(self, ended: RequestEnded) -> None:
        sent = ended.sent
        for index, answers in sent.answers.items():
            self._complete(sent, index, ended.answered[index], "share-acknowledge", _answers(index, answers))
        if sent.partitions:
            self._complete(sent, None, ended.outcome, "share-fetch", _fetched(sent, ended.records))
        for acquired in ended.records:
            self._work(acquired)

    def _invoke(self, sent: Sent, index: int | None, f: str, value: Any, **extra: int) -> None:
        recorder, broker = self.shared.recorder, sent.broker.host
        if (broker, index) not in self._processes:
            self._processes[broker, index] = recorder.new_process(self.owner)
        recorder.invoke(self._processes[broker, index], f, value, group=GROUP, broker=broker, **extra)

    def _complete(self, sent: Sent, index: int | None, outcome: str, f: str, value: Any) -> None:
        self.shared.recorder.complete(self._processes[sent.broker.host, index], outcome, f, value)
        if outcome == "info":  # as in Jepsen: after an unknown result another process number continues
            del self._processes[sent.broker.host, index]


def _answers(index: int, answers: dict[int, AcknowledgeType]) -> dict[str, Any]:
    """A history has only records, so the gaps are left out."""
    rows = [[offset, answer.name.lower()] for offset, answer in answers.items() if answer is not AcknowledgeType.GAP]
    return {key_of(TOPIC, index): sorted(rows)}


def _fetched(sent: Sent, records: list[Acquired]) -> dict[str, Any]:
    found: dict[str, Any] = {key_of(TOPIC, index): [] for index in sent.partitions}
    for record, deliveries, _ in records:
        found.setdefault(key_of(TOPIC, record.partition), []).append([record.offset, value_of(record), deliveries])
    return found
