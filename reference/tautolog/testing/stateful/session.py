"""One run of a `Cluster`: its time, its topics and its clients."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from math import inf
from typing import Any, Final

from tautolog.core.runtime.node import Request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import ZERO_UUID
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Seeded
from tautolog.sim.clients.link import Failure, Outcome
from tautolog.testing.stateful.background.clock import BackgroundClock
from tautolog.testing.stateful.brokers.features import DEPENDENTS, api_name
from tautolog.testing.stateful.brokers.placement import Placement
from tautolog.testing.stateful.brokers.simulator import SimulatorTransport
from tautolog.testing.stateful.brokers.transport import Transport, UnreadableResponseError
from tautolog.testing.stateful.brokers.unusable import (
    DeadBrokerError,
    MalformedResponseError,
    MissingApiError,
    RefusedError,
    SlowBrokerError,
    UnusableKafkaError,
)
from tautolog.testing.stateful.checks.deadlines import BrokerDeadline
from tautolog.testing.stateful.checks.history import ClusterHistory, key_of
from tautolog.testing.stateful.clients.admin import NAME as ADMIN
from tautolog.testing.stateful.clients.admin import NO_RESPONSE, ClusterAdmin
from tautolog.testing.stateful.clients.base import POLL_MS, Surroundings
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.entries import without_result
from tautolog.testing.stateful.clients.producers import RecordedProducer, RecordedTransactions
from tautolog.testing.stateful.clients.refusals import Refusals
from tautolog.testing.stateful.clients.topic_policy import REPLICAS, TopicPolicy
from tautolog.testing.stateful.faults.nemesis import Nemesis
from tautolog.testing.stateful.model import Model
from tautolog.testing.stateful.model.faults import DOWN, KnownSettings
from tautolog.testing.stateful.model.records import SentRecord
from tautolog.testing.stateful.model.violations import Violation
from tautolog.testing.stateful.results import CallResult, NumberedRecord

RECOVERY_MS: Final = 90_000
"""How long each wait may last when there are no faults."""
REPLICATION_MS: Final = 5000
"""How long a read waits for a record to reach the followers, which `acks=1` acknowledges before."""
LAST_ATTEMPT_MS: Final = 4000
"""How long the run tries to delete its topics and groups on a Kafka that is dead or slow."""
CLEANING_MS: Final = 12_000
"""The same after a wrong response or a refusal. It outlasts the session of a member that cannot leave its group."""
READER, LAST_PRODUCER = "reader", "last-producer"
_AFTER_A_FAILURE_MS: Final = 3000
"""Replaces `RECOVERY_MS` when one such wait has failed, because the verdict is known then."""
_KEEP_ALL: Final = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
"""The model cannot know the defaults of the brokers."""


class Session:
    """The clients and the faults of one run."""

    def __init__(self, transport: Transport, seed: int, placement: Placement, settings: KnownSettings | None) -> None:
        self.transport, self.placement = transport, placement
        self.model = Model(lambda: transport.now_ns() / 1e6, transport.time_scale, settings)
        self.history = ClusterHistory(transport.now_ns)
        self.refusals = Refusals(transport)
        self.around = Surroundings(transport, Seeded(seed), self.model, self.history, self.refusals)
        self._policy = TopicPolicy(self.refusals, is_real=transport.is_real)
        self.producers: dict[str, RecordedProducer] = {}
        self.consumers: dict[str, RecordedConsumer] = {}
        self.other_groups: list[str] = []
        """The groups to delete, beside those of the `consumers`."""
        self.partitions: dict[str, int] = {}
        """The most partitions that each topic was asked to have."""
        self.created: dict[str, int] = {}
        """The partition count of each topic that must exist."""
        self.deleted: dict[bytes, str] = {}
        """The topics whose deletion has succeeded, by their ids."""
        self.next_number = count(1).__next__
        self.unfinished: list[str] = []
        """What a cluster without faults has failed to do."""
        self._reader: RecordedConsumer | None = None
        self._read: list[NumberedRecord] = []
        self._nemesis: Nemesis | None = None
        self.may_exist: dict[str, None] = {}
        """The topics whose creation was not refused."""
        self.deletions: set[str] = set()
        """The topics that the test has asked to delete, with any result."""
        self._late_deletions: set[str] = set()
        """The topics whose deletion by name has had no result. It may still delete a later topic of that name."""
        self.unusable: UnusableKafkaError | None = None
        """Why this Kafka cannot be tested any further. Each later wait raises it again."""
        self._cleans_until_ms: float | None = None
        if isinstance(transport, SimulatorTransport):  # the responses of real brokers are checked when they are decoded
            transport.after_response.append(self._check_entries)
        faults: dict[int, list[str]] = {}
        self.admin = ClusterAdmin(self.around, self.wait, faults)  # it waits before there is a nemesis
        self.clock = BackgroundClock(self.around)
        self.nemesis = self._nemesis = Nemesis(self.around, self.admin, self.clock, faults)

    def _check_entries(self, request: Request, outcome: Outcome) -> None:
        if not isinstance(outcome, Failure) and (entry := without_result(request, outcome)):
            with self.model.violations.seen_by(str(request.client_id), api_name(request.key)):
                text = f"a response in version {request.version} has no result for {entry}"
                self.model.violations.append(Violation("wrong-response", text))

    def require(self, problem: str) -> bool:
        """Fail the run if there is a problem. Return whether there is none."""
        if problem and not self.unfinished:  # later problems are mostly its consequences
            self.unfinished.append(self.refusals.errors.explain(problem))
        return not problem

    def has_failed(self) -> bool:
        """Whether the run has broken a guarantee, as far as is known without the checkers."""
        return bool(self.unfinished or (self.model.violations and self.model.blame().of_brokers))

    @contextmanager
    def optional(self, feature: str) -> Iterator[None]:
        """If the brokers refuse a client that starts in this block, end these clients, and go on without the feature."""
        producers, consumers = dict(self.producers), dict(self.consumers)
        self.refusals.is_optional = True
        try:
            yield
        except RefusedError:
            cause = self.refusals.cause
            if cause is None or cause.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:  # each feature needs the topics
                raise
            for name in [*self.producers, *self.consumers]:
                if name not in producers and name not in consumers:
                    self._kill(name)
            self.producers, self.consumers, self.unusable = producers, consumers, None
            self.refusals.go_on()
            for name in (feature, *DEPENDENTS.get(feature, ())):
                self.refusals.skip(name, cause)
                self.refusals.lacks.setdefault(name, str(cause))
        finally:
            self.refusals.is_optional = False

    # time

    def now_ms(self) -> int:
        """The time since the run began."""
        return self.transport.now_ns() // 1_000_000

    def wait(self, duration_ms: int, done: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass until `done()`, and return whether it holds. Faults end when their time is over."""
        end_ms, nemesis = self.now_ms() + duration_ms, self._nemesis
        due = nemesis.due if nemesis else []
        refusals = self.refusals
        while (unusable := self.unusable or refusals.fatal) is None:
            if nemesis is not None:
                nemesis.catch_up()
            if done() or self.now_ms() >= end_ms:
                return done()
            try:
                until_ms = min(end_ms, nemesis.next_end_ms if nemesis else inf)
                self.transport.run(int(until_ms) - self.now_ms(), lambda: bool(due or refusals.fatal) or done())
            except UnusableKafkaError as error:
                if self._cleans_until_ms is not None and isinstance(error, MalformedResponseError | MissingApiError):
                    # The other APIs may work, and one wrong response must not leave all topics behind.
                    self._cleans_until_ms = min(self._cleans_until_ms, self.now_ms() + CLEANING_MS)
                else:
                    self.unusable = error
            except UnreadableResponseError as error:
                with self.model.violations.seen_by(error.client):
                    self.model.violations.append(Violation("wrong-response", str(error)))
                raise
        self.unusable = unusable
        raise unusable

    def outcome(self, result: CallResult, timeout_ms: int) -> CallResult:
        """Wait until a client has ended a call."""
        self._wait_until(
            BrokerDeadline(timeout_ms, self.now_ms, self.refusals),
            lambda: result.status != "unknown" or bool(result.error),
        )
        return result

    def _wait_until(self, deadline: BrokerDeadline, done: Callable[[], bool]) -> bool:
        while not self.wait(deadline.left_ms(), done):
            if deadline.left_ms() <= 0:
                return False
        return True

    def repeat(self, attempt: Callable[[], bool], timeout_ms: int = RECOVERY_MS) -> bool:
        """Try with growing pauses, and return whether an attempt has succeeded."""
        deadline, pause_ms = self._deadline(timeout_ms), 10
        while not attempt():
            if deadline.left_ms() <= 0:
                return False
            self.wait(pause_ms)
            pause_ms = min(2 * pause_ms, 5 * POLL_MS)
        return True

    def _deadline(self, timeout_ms: int) -> BrokerDeadline:
        return BrokerDeadline(
            min(timeout_ms, _AFTER_A_FAILURE_MS) if self.unfinished else timeout_ms, self.now_ms, self.refusals
        )

    def heal(self) -> CallResult:
        """End all faults, and wait until the cluster is whole. If it does not become whole, the run fails."""
        self.nemesis.end_all()
        result = CallResult()

        def settled() -> bool:
            stopping = [f"broker {broker} is still shutting down" for broker in self.transport.stopping_brokers()]
            result.error = self.admin.unsettled(self.partitions) or ", ".join(stopping)
            return not result.error

        if self.repeat(settled):
            result.status = "ok"
            self.nemesis.healed()
        self.require(result.error and f"the cluster has not healed: {result.error}")
        return result

    # clients; each one kills an earlier client of its name

    def start_producer(self, name: str, **options: Any) -> RecordedProducer:
        self._kill(name)
        producer = self.producers[name] = RecordedProducer(self.around, name, **options)
        return producer

    def start_transactional(
        self, name: str, transactional_id: str, library: str, version: int, **options: Any
    ) -> RecordedTransactions:
        self._kill(name)
        for earlier in self.transactional_producers():
            if earlier.transactional_id == transactional_id:
                earlier.replace()
        options |= {"version": version, "purges": library == "librdkafka"}
        producer = self.producers[name] = RecordedTransactions(self.around, name, transactional_id, **options)
        return producer

    def start_consumer(
        self, name: str, group: str, topics: Sequence[str], protocol: str, **options: Any
    ) -> RecordedConsumer:
        self._kill(name)
        member = self.consumers[name] = RecordedConsumer(self.around, name, group, protocol, **options)
        member.subscribe(topics)
        return member

    def _kill(self, name: str) -> None:
        if (earlier := self.producers.get(name) or self.consumers.get(name)) is not None:
            earlier.kill()

    def transactional_producers(self) -> list[RecordedTransactions]:
        """Those that run."""
        producers = self.producers.values()
        return [producer for producer in producers if isinstance(producer, RecordedTransactions) and producer.is_alive]

    def groups(self) -> list[str]:
        return list(dict.fromkeys(str(consumer.group) for consumer in self.consumers.values()))

    def members(self, group: str) -> list[RecordedConsumer]:
        return [consumer for consumer in self.consumers.values() if consumer.group == group and consumer.is_member]

    # topics

    def create_topic(
        self, name: str, partitions: int, replicas: int, config: Mapping[str, str], *, adapts: bool = False
    ) -> CallResult:
        """Create a topic, and wait a little until the brokers know it.

        The defaults that a policy refuses are left out. If it `adapts`, so are the `replicas` and the entries of `config`.
        """
        defaults = _KEEP_ALL | {"min.insync.replicas": str(min(2, replicas))}
        settings = {**defaults, **config, REPLICAS: str(replicas)}
        optional = [key for key in settings if adapts or (key in defaults and key not in config)]
        self.partitions[name] = max(partitions, self.partitions.get(name, 0))
        earlier = self.model.records.acknowledged_records(name)
        self.nemesis.excuse_losses()

        def attempt(chosen: dict[str, str]) -> CallResult:
            ask = partial(self._create_as_saved, name, partitions, int(chosen.pop(REPLICAS, -1)), chosen)
            return self._configure(name, chosen, ask)

        existed = name in self.may_exist
        self.may_exist[name] = None  # a malformed response would end this call
        result, left_out = self._policy.create(settings, optional, attempt, lambda: self.admin.last_error)
        (topic_id, reported), result.value = result.value or (None, {}), None
        self.model.records.configure(name, self._policy.defaults(left_out, reported))
        if result.status == "refused" and result.error != ErrorCode.TOPIC_ALREADY_EXISTS.name and not existed:
            del self.may_exist[name]

        placed: dict[int, list[int]] = {}

        def is_known(broker: int) -> bool:
            if DOWN & {*self.nemesis.active.get(broker, ())}:
                # A broker that is down catches up before it serves clients again.
                return True
            found = (self.admin.topics(broker, [name]) or {}).get(name)
            if found is not None:
                placed.update({part.partition_index: part.replica_nodes for part in found.partitions})
            return found is not None and (found.topic_id == topic_id or ZERO_UUID in {found.topic_id, topic_id})

        known = result.ok and self.repeat(lambda: all(map(is_known, self.admin.brokers)), self.admin.timeout_ms)
        if result.ok and self.transport.is_real:  # the simulator also sees the topics that the brokers create
            self.placement.created(name, [placed[index] for index in sorted(placed)])
        if known and name not in self._late_deletions:
            self.model.records.created(name, earlier)
            self.created[name] = partitions
        return result

    def _create_as_saved(self, name: str, partitions: int, replicas: int, config: Mapping[str, str]) -> CallResult:
        """Ask real brokers for the placement of the saved run. If they refuse it, they choose."""
        if self.transport.is_real and (saved := self.placement.wanted(name, partitions, replicas)):
            result = self.admin.create_topic(name, partitions, replicas, config, saved)
            if result.status != "refused":
                return result
            self.refusals.skip("the saved placement", self.admin.last_error)
        return self.admin.create_topic(name, partitions, replicas, config)

    def configure_topic(self, name: str, config: Mapping[str, str]) -> CallResult:
        """Set configs of a topic."""
        self.admin.require("alter configs")
        result = self._configure(name, config, partial(self.admin.configure_topic, name, config))
        if self._policy.refuses(result):
            self.refusals.skip(f"changes of {', '.join(config)}", self.admin.last_error)
        return result

    def require_created(self, topic: str, result: CallResult) -> None:
        """Raise `RefusedError` if the brokers do not allow a topic without which the test would be idle."""
        if result.status == "refused" and (self.transport.is_real or "create topics" in self.refusals.skipped):
            reason = self.refusals.skipped.get("create topics", self.admin.last_error)
            raise RefusedError(f"this Kafka refuses to create the topic {topic}: {reason}")

    def _configure(self, name: str, config: Mapping[str, str], ask: Callable[[], CallResult]) -> CallResult:
        """The model hears of the configs first, because a consumer can see their effect before the response arrives."""
        before, result = self.model.records.configure(name, config), ask()
        if result.status == "refused":
            self.model.records.refused(name, before)
        return result

    def delete_topic(self, name: str) -> CallResult:
        self.admin.require("delete topics")
        topics = self.admin.topics(self.admin.any_broker, [name])
        if not topics:
            return CallResult("refused", error=NO_RESPONSE if topics is None else "UNKNOWN_TOPIC_OR_PARTITION")
        self.model.records.delete(name)
        self.deletions.add(name)
        self.created.pop(name, None)
        result = self.admin.delete_topic(name, topics[name].topic_id)
        if result.ok and topics[name].topic_id != ZERO_UUID:
            self.deleted[topics[name].topic_id] = name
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

    def poll(
        self,
        consumer: RecordedConsumer,
        max_records: int,
        timeout_ms: int,
        transform: Callable[[list[NumberedRecord]], object] | None = None,
    ) -> CallResult:
        """Wait for records, and take them."""
        consumer.host.resume()
        self.wait(timeout_ms, lambda: consumer.has_records)
        return self.outcome(consumer.poll(max_records, transform), RECOVERY_MS)

    def committed(self, group: str, place: TopicPartition, timeout_ms: int) -> CallResult:
        """Ask for a committed offset. A deposed coordinator may respond with an old one, which does not count."""
        asked, results = self.model.moment(), []
        self.model.groups.asks_for_offset(group, place)

        def answered() -> bool:
            results.append(self.admin.committed(group, place))
            return results[-1].ok

        if self.repeat(answered, timeout_ms) and self.model.faults.none_stale_since(asked):
            with self.model.violations.seen_by(ADMIN, "OffsetFetch"):
                self.model.groups.fetched_offset(group, place, results[-1].value, asked)
        return results[-1]

    def read(self, names: Sequence[str], timeout_ms: int, *, last: bool = False) -> CallResult:
        """Read topics with a new consumer, from their beginning to their present end."""
        began_ms, asked, model = self.now_ms(), self.model.moment(), self.model.records
        seen, faults = model.seen_records(names), self.model.faults
        polled = [sent for sent in seen if sent.was_read]
        deadline = BrokerDeadline(timeout_ms, self.now_ms, self.refusals)
        awaited = polled if faults.none_stale_since(asked) else []
        ends = self.end_offsets(names, timeout_ms, seen if faults.none_since(asked) or last else awaited)
        if ends is None:
            return CallResult(
                value=[], error=self.refusals.errors.explain("the end of a partition is not known", ADMIN)
            )
        reader = self._start_reader(list(ends))
        self._read, unread = self.drain([reader], ends, deadline.left_ms())
        if not unread:
            with self.model.violations.seen_by(READER):
                if faults.none_since(asked) or last:
                    model.read(seen, self._read, ends)
                else:
                    model.read_during_faults(polled, self._read, ends, asked)
        if not last:
            reader.kill()
        elif not unread:
            self.history.note_last_read(reader.process, reader.markers)
            with self.model.violations.seen_by(READER):
                model.last_read(self._read, (self.now_ms() - began_ms) * self.transport.time_scale)
        records = sorted(self._read, key=lambda record: (record.topic, record.partition))
        return CallResult("unknown" if unread else "ok", records, unread)

    def read_on(self) -> str:
        """Let the consumer of the last read go on to the present end. Return the problem, if there is one."""
        assert self._reader is not None
        seen = self.model.records.seen_records(self.partitions)
        ends = self.end_offsets(list(self.partitions), RECOVERY_MS, seen)
        if ends is None:
            return "the end of a partition is not known"
        self._reader.assign(list(ends))
        records, unread = self.drain([self._reader], ends, RECOVERY_MS)
        if not unread:
            self.model.records.read(seen, [*self._read, *records], ends)
        return unread

    def read_followers(self, ends: Mapping[TopicPartition, int]) -> str:
        """Read each follower up to the `ends`. Return the problem, if there is one.

        Otherwise a replica that has diverged would show only if a later fault happened to make it the leader.
        """
        model, topics = self.model, self.admin.topics(self.admin.any_broker, self.partitions) or {}
        followers = {
            (name, partition.partition_index): [node for node in partition.isr_nodes if node != partition.leader_id]
            for name, topic in topics.items()
            for partition in topic.partitions
            if ends.get((name, partition.partition_index))
        }
        seen = model.records.seen_records(topics)
        for rank in range(max(map(len, followers.values()), default=0)):
            chosen = {place: nodes[rank] for place, nodes in followers.items() if rank < len(nodes)}
            wanted = {place: ends[place] for place in chosen}
            reader = self._start_reader(list(chosen))
            reader.fetch_from(chosen)
            with model.violations.on_followers(chosen):
                records, unread = self.drain([reader], wanted, RECOVERY_MS)
                if unread:
                    return f"on a follower, {unread}"
                owed = [sent for sent in seen if (sent.offset or 0) < wanted.get(sent.place, 0)]
                model.records.require_found(owed, records, wanted)
        return ""

    def _start_reader(self, places: Sequence[TopicPartition]) -> RecordedConsumer:
        if self._reader is not None:
            self._reader.kill()
        self._reader = RecordedConsumer(self.around, READER, max_wait_ms=POLL_MS)
        self._reader.assign(places)
        return self._reader

    def end_offsets(
        self, names: Sequence[str], timeout_ms: int, seen: Sequence[SentRecord] = ()
    ) -> dict[TopicPartition, int] | None:
        """The high watermarks of all partitions. They get some time to pass the `seen` records."""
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

        return ends if self.repeat(all_found, timeout_ms) else None

    def drain(
        self, consumers: Sequence[RecordedConsumer], ends: Mapping[TopicPartition, int], timeout_ms: int
    ) -> tuple[list[NumberedRecord], str]:
        """Poll until the consumers have reached the ends. Return the records, and the problem if they have not."""
        records: list[NumberedRecord] = []
        deadline, unread = self._deadline(timeout_ms), dict(ends)

        def has_news() -> bool:
            for place, end in list(unread.items()):
                if any(consumer.has_reached(place, end) for consumer in consumers):
                    del unread[place]
            return not unread or any(consumer.has_records for consumer in consumers)

        while self._wait_until(deadline, has_news) and unread and deadline.left_ms() >= 0:
            for consumer in consumers:
                if consumer.has_records:
                    records += self.outcome(consumer.poll(500), RECOVERY_MS).value
        if not unread:
            return records, ""
        place = min(unread)
        blocked = [offset for consumer in consumers if (offset := consumer.blocked_at(place)) is not None]
        has_transactions = any(place[0] in transaction.topics for transaction in self.model.transactions.begun)
        cause = "a transaction is still open at offset" if has_transactions else "its last stable offset stays at"
        why = f": {cause} {max(blocked)}" if blocked else ""
        return records, f"{key_of(place)} is not read to its end{why}"

    # the end

    def clean(self, *, keep: bool) -> list[str]:
        """End the faults, and delete the topics and groups of this run, unless they are to `keep`. Return the real names of those that are left."""
        left: list[tuple[str, Callable[[str], bool], str]]
        left = [(name, self._topic_is_gone, "delete topics") for name in self.may_exist]
        left += [(group, self.admin.delete_group, "delete groups") for group in (*self.groups(), *self.other_groups)]
        limit_ms = RECOVERY_MS if (is_usable := self.unusable is None) else CLEANING_MS
        if isinstance(self.unusable, DeadBrokerError | SlowBrokerError):
            limit_ms = LAST_ATTEMPT_MS
        self.unusable, self._cleans_until_ms = None, inf
        self.refusals.go_on()
        self.unfinished = []  # the deletions get their full time
        for producer in self.producers.values():
            producer.kill()
        for consumer in self.consumers.values():
            consumer.close(for_good=True)
        if self._reader is not None:
            self._reader.kill()
        self.nemesis.end_all()
        with suppress(UnusableKafkaError):
            if not is_usable:
                self.admin.timeout_ms = LAST_ATTEMPT_MS
            elif self.model.faults.unhealed:
                self.heal()
            self._cleans_until_ms, throttled_ms = self.now_ms() + limit_ms, self.refusals.throttled_ms
            untried = [entry for entry in left if entry[2] not in self.admin.lacks and not keep]

            def has_time() -> bool:
                return self.now_ms() < (self._cleans_until_ms or 0) + self.refusals.throttled_ms - throttled_ms

            def all_gone() -> bool:
                for entry in list(untried):
                    (name, delete, _), refusals = entry, self.admin.refusals
                    if has_time() and delete(name):
                        left.remove(entry)
                    if entry not in left or self.admin.refusals > refusals:
                        untried.remove(entry)
                return not untried or not has_time()

            self.repeat(all_gone)
        return [self.transport.prefix + name for name, _, _ in left]

    def _topic_is_gone(self, name: str) -> bool:
        topics = self.admin.topics(self.admin.any_broker, [name])
        return topics == {} or self.admin.delete_topic(name, topics[name].topic_id if topics else ZERO_UUID).ok
