"""Work must go on while one broker has a lasting fault. All other checks require progress only after `heal`.

The fault strikes a whole cluster, so the quorum and the other brokers are healthy. Which work is owed then follows from Metadata and
from `min.insync.replicas`, and never from the inner state of a broker:

* A broker that is down or unreachable must be replaced within `limit_ms`. Then each partition with enough other replicas takes
  records and shows them to `read_committed` consumers. Transactions and groups go on if their coordinators' logs have enough, too.
* A slow disk stays in use, so only work that needs no sync of it is owed, and without delay: the sends to a topic without transactions.
  With `fsync="always"`, that leaves only the partitions that have no replica on this disk. With a tiny queue of records
  (`small_limits`), it leaves none, because one transactional batch that waits for the disk fills this queue.

Its clients have their own topics and their own group. They work beside the background workload, which may hold them up.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import count
from typing import Final

from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.limits import SHIPPED
from tautolog.net.server.node import Fsync
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.background import base as background
from tautolog.testing.stateful.brokers.simulator import SLOW_DISK, SLOW_SYNC_MS, SimulatorTransport
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.base import POLL_MS, REQUEST_MS
from tautolog.testing.stateful.clients.producers import RecordedProducer
from tautolog.testing.stateful.contents import content_of
from tautolog.testing.stateful.model.violations import Violation
from tautolog.testing.stateful.results import CallResult
from tautolog.testing.stateful.session import RECOVERY_MS, Session

PREFIX: Final = "progress-"
PLAIN, TRANSACTIONAL = PREFIX + "plain", PREFIX + "transactional"
GROUP: Final = PREFIX + "group"
OUTAGES: Final = ("kill", "stop", "power-off", "pause", "isolate", "isolate-one-way", "fill-disk")
"""The faults after which other brokers must take over. The brokers cannot notice one that only cuts clients off."""
FAULTS: Final = (*OUTAGES, SLOW_DISK)
FIRST_NUMBER: Final = 9_000_001
CLIENTS_MS: Final = 20_000
"""The part of the limit for the clients: their timeouts and retries, the session of a member, and the timeout of a transaction."""
UNSYNCED_MS: Final = SLOW_SYNC_MS // 2
"""The limit for a send that needs no sync of a slow disk."""
_SLOW_DISK_MS: Final = 5 * SLOW_SYNC_MS
"""How long those sends are timed."""


class ProgressCheck:
    """Checks the lasting faults of one run."""

    def __init__(self, session: Session, transport: SimulatorTransport) -> None:
        self._session, self._admin, self._fsync = session, session.admin, transport.fsync
        self._has_tiny_queue = transport.world.limits.record_bytes < SHIPPED.record_bytes
        self._next_number = count(FIRST_NUMBER).__next__
        # The failed broker may be the controller, whose successor begins the sessions of the brokers again.
        self.limit_ms = CLIENTS_MS + 2 * transport.failover_ms
        self._circumstances = ""
        self._end_ms = 0
        self._has_stalled = False
        self._earlier_faults = 0
        self._own_faults: set[tuple[str, str]] = set()

    def outlast(self, fault: str, inject: Callable[[], CallResult]) -> CallResult:
        """Heal the cluster, call `inject`, require the work that is owed, and heal again. The value is the broker with the fault."""
        session = self._session
        self._earlier_faults = len(session.nemesis.record)
        if not (session.heal().ok and session.require(self._start())):
            return CallResult(error=session.unfinished[0])
        injected = inject()
        if injected.ok:
            (broker,) = injected.value
            self._own_faults = {(fault, f"broker-{broker}"), ("cut-off", f"broker-{broker}")}
            self._circumstances = (
                f"although only broker {broker} has had a fault ({fault} at {session.now_ms() / 1000:.3f} s)"
            )
            if fault.startswith(
                "isolate"
            ):  # Kafka's consumers can stay with a deposed leader for as long as it responds
                session.nemesis.inject("cut-off", [broker], None, None)
            self._has_stalled = False
            (self._beside_a_slow_disk if fault == SLOW_DISK else self._after_an_outage)(broker)
        if session.heal().ok:
            self._stop()
        return CallResult(error="work has stalled") if self._has_stalled else injected

    # the clients

    def _start(self) -> str:
        """Let each client work once, and leave a transaction open. Return the problem, if there is one."""
        session, brokers, lacks = self._session, len(self._admin.brokers), self._admin.lacks
        for topic, replicas in ((PLAIN, min(2, brokers)), (TRANSACTIONAL, min(3, brokers))):
            if topic not in session.partitions:
                config = {"min.insync.replicas": str(max(1, replicas - 1))}
                if not (created := session.create_topic(topic, min(3, brokers), replicas, config)).ok:
                    return f"the topic {topic} was not created: {created.error}"
        self._writer = session.start_producer(PREFIX + "writer", idempotent="idempotence" not in lacks)
        results = [self._send(self._writer, place) for place in self._places(PLAIN)]
        self._transactor = self._member = None
        if "transactions" not in lacks:
            name, version = PREFIX + "transactor", self._admin.transaction_version
            self._transactor = session.start_transactional(name, name, "java", version)
            session.outcome(self._transactor.started, RECOVERY_MS)
            results += [self._send(self._transactor, place) for place in self._places(TRANSACTIONAL)]
        if "groups" not in lacks:
            self._member = session.start_consumer(PREFIX + "member", GROUP, [PLAIN, TRANSACTIONAL], "classic")
            results.append(self._member.started)
        failed = [result for result in results if not session.outcome(result, RECOVERY_MS).ok]
        return f"a client has not started to work without a fault: {failed[0]}" if failed else ""

    def _stop(self) -> None:
        if (transactor := self._transactor) is not None:
            transactor.end(commit=False)
            self._session.wait(RECOVERY_MS, lambda: transactor.is_idle)
        if self._member is not None:
            self._member.close()

    def _places(self, topic: str) -> list[TopicPartition]:
        return [(topic, index) for index in range(self._session.partitions[topic])]

    def _send(self, producer: RecordedProducer, place: TopicPartition) -> CallResult:
        return producer.send(place, content_of(self._next_number(), None))

    def _stalled(self, problem: str) -> None:
        """It is no violation if another fault has struck meanwhile, such as a hold that an earlier step has planned."""
        self._has_stalled = True
        others = {*self._session.nemesis.record[self._earlier_faults :]} - self._own_faults
        if all(target.startswith(background.PREFIX) for _, target in others):
            self._session.model.violations.append(Violation("stalled", f"{problem}, {self._circumstances}"))

    # an outage

    def _after_an_outage(self, broker: int) -> None:
        for place in self._places(PLAIN):
            self._require(
                f"{self._writer.name} cannot send to {key_of(place)}", partial(self._send, self._writer, place)
            )
        has_transactions = self._survive([TRANSACTIONS_TOPIC], broker)
        if self._transactor is not None and has_transactions:
            for _ in range(2):  # the second transaction needs the markers of the first
                self._require(f"{self._transactor.name} cannot commit a transaction", self._transact)
        readable = [PLAIN, *[TRANSACTIONAL] * has_transactions]
        if self._member is not None and self._survive([OFFSETS_TOPIC], broker):
            self._require(f"{self._member.name} cannot read and commit", partial(self._consume, readable))
        # A transaction of the workload that waits for one of its partitions may keep the records of the others invisible.
        busy = [topic for topic in background.PARTITIONS if topic in self._session.partitions]
        needed = [*busy, TRANSACTIONS_TOPIC, OFFSETS_TOPIC]

        def read() -> CallResult:
            topics = readable + busy * self._survive(needed, broker)  # a reassignment may change the answer
            return self._session.read(topics, min(self._left_ms, 5 * REQUEST_MS))

        self._require("a new consumer cannot read to the end", read)

    @property
    def _left_ms(self) -> int:
        return max(0, self._end_ms - self._session.now_ms())

    def _survive(self, topics: Iterable[str], broker: int) -> bool:
        """Whether each partition has `min.insync.replicas` replicas on the other brokers."""
        for name, topic in (self._admin.topics(self._admin.any_broker, topics) or {}).items():
            least = self._admin.min_insync_replicas(name)
            for partition in topic.partitions:
                if least is None or len({*partition.replica_nodes} - {broker}) < min(
                    least, len(partition.replica_nodes)
                ):
                    return False
        return True

    def _require(self, problem: str, attempt: Callable[[], CallResult]) -> None:
        results: list[CallResult] = []

        def succeeded() -> bool:
            results.append(self._session.outcome(attempt(), self._left_ms))
            return results[-1].ok

        if self._has_stalled:
            return
        self._session.model.violations.tested("stalled", "calls during an outage")
        self._end_ms = self._session.now_ms() + self.limit_ms
        if not self._session.repeat(succeeded, self._left_ms):
            error = next((result.error for result in reversed(results) if result.error), "no result")
            self._stalled(f"{problem} within {self.limit_ms / 1000:g} s ({error})")

    def _transact(self) -> CallResult:
        assert self._transactor is not None
        for place in self._places(TRANSACTIONAL):
            self._send(self._transactor, place)
        return self._transactor.end(commit=True)

    def _consume(self, topics: Sequence[str]) -> CallResult:
        assert self._member is not None
        if (ends := self._session.end_offsets(topics, self._left_ms)) is None:
            return CallResult(error="the end of a partition is not known")
        if unread := self._session.drain([self._member], ends, self._left_ms)[1]:
            return CallResult(error=unread)
        return self._member.commit(list(ends))

    # a slow disk

    def _beside_a_slow_disk(self, broker: int) -> None:
        """Transactions keep the disk busy meanwhile. A send does not count if its partition has got another leader."""
        session, end_ms = self._session, self._session.now_ms() + _SLOW_DISK_MS
        if self._has_tiny_queue:
            return
        while (epochs := self._unsynced_partitions(broker)) and session.now_ms() < end_ms:
            if self._transactor is not None and not self._transactor.is_ending:
                self._transact()
            sent_ms, sends = session.now_ms(), {place: self._send(self._writer, place) for place in epochs}
            session.wait(UNSYNCED_MS, lambda sends=sends: all(send.ok for send in sends.values()))  # type: ignore[misc]  # mypy cannot infer a default
            session.model.violations.tested("stalled", "sends beside a slow disk", len(sends))
            for place in [place for place, send in sends.items() if not send.ok]:
                session.outcome(sends[place], self.limit_ms)
                waited_ms = session.now_ms() - sent_ms
                if self._unsynced_partitions(broker).get(place) == epochs[place]:
                    self._stalled(
                        f"the Produce of {self._writer.name} to {key_of(place)} at {sent_ms / 1000:.3f} s needs no sync of "
                        f"the slow disk, but has waited for {waited_ms} ms (the limit is {UNSYNCED_MS} ms)"
                    )
                    return
            session.wait(2 * POLL_MS)

    def _unsynced_partitions(self, broker: int) -> dict[TopicPartition, int]:
        """The leader epoch of each partition whose records are acknowledged without a sync on this broker."""
        topic = (self._admin.topics(self._admin.any_broker, [PLAIN]) or {}).get(PLAIN)
        return {
            (PLAIN, partition.partition_index): partition.leader_epoch
            for partition in (topic.partitions if topic else ())
            if self._fsync is not Fsync.ALWAYS or broker not in partition.replica_nodes
        }
