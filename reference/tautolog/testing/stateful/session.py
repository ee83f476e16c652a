"""One run of a `Cluster`: its time, its faults and its topics, and the steps that end it."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from math import inf
from typing import Final

import attrs

from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Seeded
from tautolog.testing.stateful.admin import NO_RESPONSE, ClusterAdmin
from tautolog.testing.stateful.clients import (
    POLL_MS,
    REQUEST_MS,
    RecordedConsumer,
    RecordedProducer,
    RecordedTransactions,
    Surroundings,
)
from tautolog.testing.stateful.history import ClusterHistory, key_of
from tautolog.testing.stateful.model import Model, Sent
from tautolog.testing.stateful.results import CallResult, NumberedRecord
from tautolog.testing.stateful.transport import Transport
from tautolog.testing.stateful.unusable import UnusableKafkaError

RECOVERY_MS: Final = 90_000
"""How long each wait may last when there are no faults."""
REPLICATION_MS: Final = 5000
"""How long a read waits for a record to reach the followers, which `acks=1` acknowledges before."""
LAST_ATTEMPT_MS: Final = 4000
"""How long the run tries to delete its topics and groups on a Kafka that is unusable."""
READER, LAST_PRODUCER = "reader", "last-producer"
_DOWN: Final = frozenset({"stop", "kill", "power-off", "wipe"})
_OUT_OF_THE_QUORUM: Final = _DOWN | {"pause", "fill-disk"}
_KEEP_ALL: Final = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
"""The model cannot know the defaults of the brokers."""


class Session:
    """The clients and the faults of one run."""

    def __init__(self, transport: Transport, seed: int) -> None:
        self.transport = transport
        self.model = Model(lambda: self.now_ms() * transport.time_scale)
        self.history = ClusterHistory(transport.now_ns)
        self.around = Surroundings(transport, Seeded(seed), self.model, self.history)
        self.producers: dict[str, RecordedProducer] = {}
        self.consumers: dict[str, RecordedConsumer] = {}
        self.partitions: dict[str, int] = {}
        """The most partitions that each topic was asked to have."""
        self.next_number = count(1).__next__
        self._faults: dict[int, list[str]] = {}
        self._ends_ms: dict[int, float] = {}
        self._settled = True
        self._late_deletions: set[str] = set()
        """The topics whose deletion by name has had no result. It may still delete a later topic of that name."""
        self.unusable: UnusableKafkaError | None = None
        """Why this Kafka cannot be tested any further. Each later wait raises it again."""
        self.admin = ClusterAdmin(self.around, self.wait, self._faults)

    # time

    def now_ms(self) -> int:
        """The time since the run began."""
        return self.transport.now_ns() // 1_000_000

    def wait(self, duration_ms: int, done: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass until `done()`, and return whether it holds. Faults end when their time is over."""
        end_ms = self.now_ms() + duration_ms
        while self.unusable is None:
            self._repair([broker for broker, due_ms in self._ends_ms.items() if due_ms <= self.now_ms()])
            if done() or self.now_ms() >= end_ms:
                return done()
            try:
                self.transport.run(int(min([end_ms, *self._ends_ms.values()])) - self.now_ms(), done)
            except UnusableKafkaError as error:
                self.unusable = error
        raise self.unusable

    def outcome(self, result: CallResult, timeout_ms: int) -> CallResult:
        """Wait until a client has ended a call."""
        self.wait(timeout_ms, lambda: result.status != "unknown" or bool(result.error))
        return result

    def _repeat(self, attempt: Callable[[], bool], timeout_ms: int = RECOVERY_MS) -> bool:
        end_ms, pause_ms = self.now_ms() + timeout_ms, 10
        while not attempt():
            if self.now_ms() >= end_ms:
                return False
            self.wait(pause_ms)
            pause_ms = min(2 * pause_ms, 5 * POLL_MS)
        return True

    # faults

    def strike(self, fault: str, broker: int, for_ms: int | None) -> None:
        """Begin a fault. All faults of a broker end together, with the last one."""
        self._settled, self.admin.timeout_ms = False, REQUEST_MS
        faults = self._faults.setdefault(broker, [])
        if fault not in faults:
            faults.append(fault)
            self.history.note("nemesis", fault, {"target": [f"broker-{broker}"]})
            self.transport.strike(fault, broker)
        due_ms = inf if for_ms is None else self.now_ms() + for_ms
        self._ends_ms[broker] = max(self._ends_ms.get(broker, 0), due_ms)

    def _repair(self, brokers: Sequence[int]) -> None:
        if not brokers:
            return
        absent = [other for other, faults in self._faults.items() if _OUT_OF_THE_QUORUM & {*faults}]
        if self.transport.starts_need_majority and 2 * len({*absent} - {*brokers}) >= len(self.admin.brokers):
            brokers = sorted({*brokers, *absent})
        self.history.note("nemesis", "heal", {"target": [f"broker-{broker}" for broker in brokers]})
        for broker in brokers:
            self._ends_ms.pop(broker, None)  # the broker has no end if the function that stops it has raised
        self.transport.repair({broker: self._faults.pop(broker) for broker in brokers})

    def heal(self) -> CallResult:
        """End all faults, and wait until the cluster is whole."""
        self._repair(list(self._faults))
        result = CallResult()

        def settled() -> bool:
            result.error = self.admin.unsettled(self.partitions)
            return not result.error

        self._settled = self._repeat(settled)
        if self._settled:
            result.status, self.admin.timeout_ms = "ok", 15 * REQUEST_MS
        return result

    # topics

    def create_topic(self, name: str, partitions: int, replicas: int, config: Mapping[str, str]) -> CallResult:
        """Create a topic, and wait a little until the brokers know it."""
        config = _KEEP_ALL | {"min.insync.replicas": str(min(2, replicas)), **config}
        self.partitions[name] = max(partitions, self.partitions.get(name, 0))
        earlier = self.model.acknowledged_records(name)
        ask = partial(self.admin.create_topic, name, partitions, replicas, config)
        result = self._configure(name, config, ask)
        topic_id, result.value = result.value, None

        def is_known(broker: int) -> bool:
            if _DOWN & {*self._faults.get(broker, ())}:
                # A broker that is down catches up before it serves clients again.
                return True
            found = (self.admin.topics(broker, [name]) or {}).get(name)
            return found is not None and (found.topic_id == topic_id or ZERO_UUID in {found.topic_id, topic_id})

        known = result.ok and self._repeat(lambda: all(map(is_known, self.admin.brokers)), self.admin.timeout_ms)
        if known and name not in self._late_deletions:
            self.model.created(name, earlier)
        return result

    def configure_topic(self, name: str, config: Mapping[str, str]) -> CallResult:
        """Set configs of a topic."""
        self.admin.require("alter configs")
        return self._configure(name, config, partial(self.admin.configure_topic, name, config))

    def _configure(self, name: str, config: Mapping[str, str], ask: Callable[[], CallResult]) -> CallResult:
        """The model hears of the configs first, because a consumer can see their effect before the response arrives."""
        before, result = self.model.configure(name, config), ask()
        if result.status == "refused":
            self.model.refused(name, before)
        return result

    def delete_topic(self, name: str) -> CallResult:
        self.admin.require("delete topics")
        topics = self.admin.topics(self.admin.any_broker, [name])
        if not topics:
            return CallResult("refused", error=NO_RESPONSE if topics is None else "UNKNOWN_TOPIC_OR_PARTITION")
        self.model.delete(name)
        result = self.admin.delete_topic(name, topics[name].topic_id)
        if result.status == "unknown" and not self.admin.deletes_by_id(topics[name].topic_id):
            self._late_deletions.add(name)
        return result

    def leaders(self, names: Iterable[str]) -> dict[TopicPartition, int] | None:
        """The leader of each partition that exists, or -1. None if the broker does not respond."""
        topics = self.admin.topics(self.admin.any_broker, names)
        if topics is None:
            return None
        leaders = {(name, part.partition_index): part.leader_id for name in topics for part in topics[name].partitions}
        return dict(sorted(leaders.items()))

    # reading

    def poll(self, consumer: RecordedConsumer, max_records: int, timeout_ms: int) -> CallResult:
        """Wait for records, and take them."""
        consumer.host.resume()
        self.wait(timeout_ms, lambda: consumer.has_records)
        return self.outcome(consumer.poll(max_records), RECOVERY_MS)

    def committed(self, group: str, place: TopicPartition, timeout_ms: int) -> CallResult:
        """Ask for a committed offset. A deposed coordinator may respond with an old one, so it counts only without faults."""
        asked, results = self.model.moment(), []

        def answered() -> bool:
            results.append(self.admin.committed(group, place))
            return results[-1].ok

        if self._repeat(answered, timeout_ms) and self._settled:
            self.model.fetched_offset(group, place, results[-1].value, asked)
        return results[-1]

    def read(self, names: Sequence[str], timeout_ms: int, *, last: bool = False) -> CallResult:
        """Read topics with a new consumer, from their beginning to their present end.

        A deposed leader may respond with an old end, so a missing record counts only without faults.
        """
        end_ms = self.now_ms() + timeout_ms
        seen = self.model.seen_records(names) if self._settled or last else []
        ends = self._end_offsets(names, timeout_ms, seen)
        if ends is None:
            return CallResult(value=[], error="the end of a partition is not known")
        reader = RecordedConsumer(self.around, READER)
        reader.assign(list(ends))
        records, unread = self._drain([reader], ends, end_ms - self.now_ms())
        if not unread:
            self.model.read(seen, records, ends)
        if last and not unread:
            shortened = self.model.shortened_topics()
            markers = {key_of(place): found for place, found in reader.markers.items() if place[0] not in shortened}
            self.history.note("cluster", "final-read", {"process": reader.process, "markers": markers})
            self.model.last_read(records)
        reader.host.kill()
        records.sort(key=lambda record: (record.topic, record.partition))
        return (
            CallResult("unknown", records, f"{unread} is not read to its end") if unread else CallResult("ok", records)
        )

    def _end_offsets(
        self, names: Sequence[str], timeout_ms: int, seen: Sequence[Sent] = ()
    ) -> dict[TopicPartition, int] | None:
        ends: dict[TopicPartition, int] = {}
        replicated_ms = self.now_ms() + REPLICATION_MS

        def all_found() -> bool:
            ends.clear()
            leaders = self.leaders(names)
            for place, leader in (leaders or {}).items():
                if (end := self.admin.end_offset(leader, place)) is None:
                    return False
                ends[place] = end
            is_behind = any(ends.get(sent.place, 0) <= (sent.offset or 0) for sent in seen)
            return leaders is not None and (not is_behind or self.now_ms() >= replicated_ms)

        return ends if self._repeat(all_found, timeout_ms) else None

    def _drain(
        self, consumers: Sequence[RecordedConsumer], ends: Mapping[TopicPartition, int], timeout_ms: int
    ) -> tuple[list[NumberedRecord], str]:
        """Poll until the consumers have reached the ends. Return the records, and a partition that they have not finished."""
        records: list[NumberedRecord] = []
        end_ms, unread = self.now_ms() + timeout_ms, dict(ends)

        def has_news() -> bool:
            for place, end in list(unread.items()):
                if any(consumer.has_reached(place, end) for consumer in consumers):
                    del unread[place]
            return not unread or any(consumer.has_records for consumer in consumers)

        while self.wait(end_ms - self.now_ms(), has_news) and unread and self.now_ms() <= end_ms:
            for consumer in consumers:
                if consumer.has_records:
                    records += self.outcome(consumer.poll(500), RECOVERY_MS).value
        return records, key_of(min(unread)) if unread else ""

    # the end

    def finish(self) -> CallResult:
        """End the faults, let the clients finish their work, and read everything. Return the last read."""
        for consumer in self.consumers.values():
            consumer.host.resume()
        problems = [self.heal().error, self._finish_calls(), self._finish_groups()]
        self._end_clients()
        last_read = self.read(list(self.partitions), RECOVERY_MS, last=True)
        waiting = [problem for problem in (*problems, last_read.error, self._write_once_more()) if problem]
        self.history.note("cluster", "quiet", {"converged": not waiting, "waiting": waiting})
        return last_read

    def _end_clients(self) -> None:
        for producer in self.producers.values():
            producer.host.kill()
        for consumer in self.consumers.values():
            consumer.close()

    def _finish_calls(self) -> str:
        for producer in self.producers.values():
            if isinstance(producer, RecordedTransactions):
                producer.end(commit=False)
        clients: list[RecordedProducer | RecordedConsumer] = [*self.producers.values(), *self.consumers.values()]
        self.wait(RECOVERY_MS, lambda: all(client.is_idle for client in clients))
        return ", ".join(f"a call of {client.name} has no result" for client in clients if not client.is_idle)

    def _write_once_more(self) -> str:
        """Brokers that refuse everything would break no other guarantee. The history has ended with the last read, so it lacks this."""
        unrecorded = attrs.evolve(self.around, history=ClusterHistory(self.transport.now_ns))
        idempotent = "idempotence" not in self.admin.lacks
        producer = self.producers[LAST_PRODUCER] = RecordedProducer(unrecorded, LAST_PRODUCER, idempotent=idempotent)
        results: dict[TopicPartition, CallResult] = {}

        def all_written() -> bool:
            places = [place for place in self.leaders(self.partitions) or () if not results.get(place, CallResult()).ok]
            for topic, index in places:
                results[topic, index] = producer.send(NumberedRecord(topic, index, "last", self.next_number(), None), 0)
            self.wait(RECOVERY_MS, lambda: producer.is_idle)
            return all(results[place].ok for place in places)

        if self._repeat(all_written):
            return ""
        return ", ".join(
            f"{key_of(place)} takes no record: {last.error}" for place, last in results.items() if not last.ok
        )

    def _finish_groups(self) -> str:
        """Each group processes all records, and gets its offsets back. In a topic that was deleted, their positions mean nothing."""
        problems = []
        for group in dict.fromkeys(str(consumer.group) for consumer in self.consumers.values()):
            members = [consumer for consumer in self.consumers.values() if consumer.group == group]
            topics = sorted({topic for member in members for topic in member.topics})
            ends = self._end_offsets(
                [topic for topic in topics if not self.model.topics[topic].was_deleted], RECOVERY_MS
            )
            if unread := self._drain(members, ends or {}, RECOVERY_MS)[1]:
                problems.append(f"group {group} has not read {unread} to its end")
            errors = {key_of(place): self.committed(group, place, RECOVERY_MS).error for place in ends or ()}
            problems += [f"group {group} gets no offset of {key}: {error}" for key, error in errors.items() if error]
        return ", ".join(problems)

    def clean(self) -> list[str]:
        """End the faults, and delete the topics and groups of this run. Return the real names of those that are left."""
        groups = dict.fromkeys(str(consumer.group) for consumer in self.consumers.values())
        left = [(name, self._topic_is_gone, "delete topics") for name in self.partitions]
        left += [(group, self.admin.delete_group, "delete groups") for group in groups]
        is_usable, self.unusable = self.unusable is None, None
        self._end_clients()
        self._repair(list(self._faults))
        with suppress(UnusableKafkaError):
            if not is_usable:
                self.admin.timeout_ms = LAST_ATTEMPT_MS
            elif not self._settled:
                self.heal()
            end_ms = self.now_ms() + (RECOVERY_MS if is_usable else LAST_ATTEMPT_MS)

            def all_gone() -> bool:
                for name, delete, feature in list(left):
                    if feature not in self.admin.lacks and self.now_ms() < end_ms and delete(name):
                        left.remove((name, delete, feature))
                return all(feature in self.admin.lacks for _, _, feature in left)

            self._repeat(all_gone, end_ms - self.now_ms())
        return [self.transport.prefix + name for name, _, _ in left]

    def _topic_is_gone(self, name: str) -> bool:
        topics = self.admin.topics(self.admin.any_broker, [name])
        return topics == {} or (topics is not None and self.admin.delete_topic(name, topics[name].topic_id).ok)
