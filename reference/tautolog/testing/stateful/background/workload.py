"""Clients that work in the background during all calls of a `Cluster`, because a fault of an idle cluster shows nothing.

The seed decides what they do, so a replay needs only the call that has started them. Each has a random stream of its own, so it
goes on much as before when Hypothesis removes a fault.

They work in rounds of a few milliseconds. So their requests are in flight together, which finds races, and they share the fetches
and the syncs of the brokers, which saves CPU time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, Literal

from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.background.base import (
    INPUT,
    OUTPUT,
    PARTITIONS,
    PREFIX,
    PROCESSORS,
    READERS,
    Background,
    Style,
)
from tautolog.testing.stateful.background.swarm import FEATURES
from tautolog.testing.stateful.background.swarm.feature import Equipment
from tautolog.testing.stateful.clients.base import REQUEST_MS
from tautolog.testing.stateful.clients.consumers import Polled, RecordedConsumer
from tautolog.testing.stateful.clients.producers import RecordedProducer, RecordedTransactions
from tautolog.testing.stateful.misbehaving import MisbehavingClients
from tautolog.testing.stateful.model.violations import Violation
from tautolog.testing.stateful.results import CallResult, NumberedRecord
from tautolog.testing.stateful.session import Session

CLIENT_FAULTS: Final = ("kill", "stop", "pause", "stall", "replace")
_CHURN: Final = (*CLIENT_FAULTS, "pause", "stop")
"""`kill` and `replace` are rarer, because they leave a dead member, which blocks its group for a whole session."""
FETCH_BYTES: Final = 4096
"""Small, so that a few records are a backlog that needs several fetches."""
TRANSACTION_MS: Final = 5000
"""Shorter than a long fault, so that transactions also time out."""
FAULT_DURATIONS_MS: Final = (100, 100, 400, 1000, 3000, 8000)
"""The longest fault of an application outlasts its session and its transaction."""
_ROUND_MS: Final = 2
_HURRIED_MS: Final = 200
_MOST_IN_FLIGHT: Final = 20
_RECENT_CLAIMS: Final = 4


class _Application:
    """One process with a producer, a consumer, or both. `name` is that of its main client."""

    needs = ""
    """The feature without which it is left out."""
    writes: tuple[int, ...] = (keys.PRODUCE,)
    """The API keys with which its main client changes something."""
    internal_topics: tuple[str, ...] = ()

    def __init__(self, shared: Background, equipment: Equipment, name: str, transactional_id: str) -> None:
        self.name, self.transactional_id = name, transactional_id
        self.state: Literal["running", "paused", "down"] = "down"
        self.clients: list[RecordedProducer | RecordedConsumer] = []
        self.chance = shared.style.choices.stream(name)
        self._shared, self._session, self._equipment = shared, shared.session, equipment
        self._hold = CallResult("ok")

    def start(self) -> None:
        """Start the clients."""

    def work(self) -> None:
        """Make a few calls, without waiting for their results."""

    def wind_down(self) -> None:
        """End the open transaction."""
        for client in self.clients:
            if isinstance(client, RecordedTransactions):
                client.end(commit=False)

    def perhaps_hold(self) -> None:
        """Let one of the next requests arrive after its timeout, when the application has gone on."""
        percent = self._shared.style.late_percent
        if percent and self._hold.status != "unknown" and self.chance.below(100) < percent:
            for_ms = self.chance.between(REQUEST_MS, 2 * REQUEST_MS)
            api = self.chance.pick(self.writes)
            self._hold = self._session.nemesis.hold(api, "request", self.name, for_ms, is_step=False)

    def _one_in(self, times: int) -> bool:
        return not self.chance.below(times)

    def _send(self, producer: RecordedProducer, place: TopicPartition, padding: int = 0) -> None:
        self._shared.send(producer, self.chance, place, padding)

    def _start_transactional(self) -> RecordedTransactions:
        style, timeout_ms = self._shared.style, TRANSACTION_MS * self._session.transport.time_scale
        start = partial(
            self._session.start_transactional,
            self.name,
            self.transactional_id,
            style.library,
            style.transaction_version,
        )
        return self._equipment.producer(start, transaction_timeout_ms=timeout_ms, linger_ms=1)

    def _start_consumer(self, name: str, group: str, topics: list[str]) -> RecordedConsumer:
        consumer = self._equipment.consumer(
            partial(self._session.start_consumer, name, group, topics, self._shared.style.group_protocol),
            self.transactional_id,
            max_partition_bytes=FETCH_BYTES,
            assignors=[self._shared.assignor],
            heartbeat_interval_ms=1000,
            max_wait_ms=1000,
            rebalance_ms=self._shared.style.rebalance_ms,
        )
        partitions = self._shared.style.partitions
        consumer.node.membership.rely_on_leader({consumer.prefix + topic: partitions[topic] for topic in topics})
        return consumer


class _Writer(_Application):
    """Sends a few records, and sometimes a backlog in several batches that are in flight together."""

    def start(self) -> None:
        self._producer = self._equipment.producer(
            partial(self._session.start_producer, self.name),
            idempotent="idempotence" not in self._session.admin.lacks,
            compression=self.chance.pick(("uncompressed", "uncompressed", "gzip")),
            batch_size=FETCH_BYTES // 2,
            linger_ms=1,
        )
        self.clients = [self._producer]

    def work(self) -> None:
        place = self.chance.pick(self._shared.places)
        records, padding = (self.chance.between(6, 12), 900) if self._one_in(16) else (self.chance.between(1, 2), 0)
        for _ in range(min(records, _MOST_IN_FLIGHT - self._producer.in_flight)):
            self._send(self._producer, place, padding)


class _Transactor(_Application):
    """Commits and aborts transactions, which often stay open for a while."""

    needs = "transactions"
    internal_topics = (TRANSACTIONS_TOPIC,)
    writes = (keys.PRODUCE, keys.END_TXN)

    def start(self) -> None:
        self._producer = self._start_transactional()
        self.clients = [self._producer]

    def work(self) -> None:
        producer = self._producer
        if producer.is_ending or not producer.started.ok:
            return
        was_open = producer.transaction is not None
        if not was_open or self._one_in(3):
            for place in self.chance.some(self._shared.places, 500_000) or [self.chance.pick(self._shared.places)] * 2:
                self._send(producer, place)
        if not self._one_in(4 if was_open else 2):
            producer.end(commit=not was_open or not self._one_in(2))


class _Subscriber(_Application):
    """Commits its records a turn after it has polled them, so a pause leaves it with an outdated commit."""

    needs = "groups"
    internal_topics = (OFFSETS_TOPIC,)
    writes = (keys.OFFSET_COMMIT,)

    def start(self) -> None:
        self._consumer = self._start_consumer(self.name, READERS, list(self._shared.style.partitions))
        self.clients = [self._consumer]

    def work(self) -> None:
        if self._consumer.is_idle and self._consumer.has_uncommitted:
            self._consumer.commit()
        if self._consumer.has_records:
            self._consumer.poll(self.chance.pick((500, 500, 2)))
        if self._one_in(2 if self._consumer.waits_to_join else 8):
            self._commit_as_zombie()

    def _commit_as_zombie(self) -> None:
        """A pause makes a zombie only after a whole session, and that zombie seldom wakes up during a rebalance."""
        if self._session.nemesis.accepted_losses:  # the coordinator may rightly return to an earlier generation
            return
        if claims := self._session.model.groups.outdated_claims(READERS):
            self._consumer.commit_as(self.chance.pick(claims[-_RECENT_CLAIMS:]))


class _Processor(_Application):
    """A consume-transform-produce loop. It may wait after its outputs and after its offsets, so that faults fall between them."""

    needs = "offsets in transactions"
    internal_topics = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
    writes = (keys.PRODUCE, keys.TXN_OFFSET_COMMIT, keys.END_TXN)
    _unsent: Polled | None = None

    def start(self) -> None:
        self._producer, self._unsent = self._start_transactional(), None
        self._consumer = self._start_consumer(f"{self.name}-consumer", PROCESSORS, [INPUT])
        self.clients = [self._consumer, self._producer]

    def work(self) -> None:
        if self._producer.is_idle:
            if self._consumer.has_records and not self._consumer.in_transaction:
                self._consumer.poll(500, self._transform)
        elif self._unsent is not None:
            self._producer.send_offsets(self._consumer, self._unsent)
            self._unsent = None
            if self._one_in(2):
                self._producer.end(commit=True)
        else:
            self._producer.end(commit=not self._one_in(3))

    def _transform(self, records: list[NumberedRecord]) -> None:
        for record in records:
            self._producer.send_output(self._consumer, record, (OUTPUT, 0), self._shared.next_number())
        self._unsent = self._consumer.polled()
        if self._one_in(2):
            self.work()

    def wind_down(self) -> None:
        self._unsent = None
        super().wind_down()


APPLICATIONS: Final[dict[str, type[_Application]]] = {
    f"{PREFIX}writer": _Writer,
    **{f"{PREFIX}transactor-{number}": _Transactor for number in (1, 2)},
    **{f"{PREFIX}reader-{number}": _Subscriber for number in (1, 2)},
    **{f"{PREFIX}processor-{number}": _Processor for number in (1, 2)},
}


def topics_of(applications: Sequence[str], input_partitions: int) -> dict[str, int]:
    """The partition count of each topic of a workload. Only processors need a second topic."""
    has_output = any(APPLICATIONS[name] is _Processor for name in applications)
    return {**(PARTITIONS if has_output else {}), INPUT: input_partitions}


class BackgroundWork:
    """The applications and the features that work in the background."""

    def __init__(self, session: Session, style: Style) -> None:
        self.is_suspended = False
        self._session, self._shared = session, Background(session, style)
        self.features = [FEATURES[name](self._shared) for name in style.features]
        self._equipment = Equipment(self.features)
        self.applications = {
            name: kind(self._shared, self._equipment, name, name)
            for name, kind in APPLICATIONS.items()
            if name in style.applications and kind.needs not in session.admin.lacks
        }
        self._recoveries: dict[str, Callable[[], None]] = {}
        """What ends the fault of each application that has one."""
        for application in self.applications.values():
            self._start(application)
        for feature in self.features:
            feature.start(self._equipment)
        self.misbehaving = MisbehavingClients(session, style, lambda: self.is_suspended) if style.misbehaving else None
        self._chance = style.choices.stream(f"{PREFIX}rounds")
        self._plan_round()

    def _start(self, application: _Application) -> None:
        application.start()
        application.state = "running"

    def compact_internal_topics(self) -> None:
        """Let coordinators load compacted logs within a run. Only simulated brokers belong to the test, and may be changed so."""
        admin, config = self._session.admin, {"segment.ms": "4000", "min.cleanable.dirty.ratio": "0.1"}
        kinds = [APPLICATIONS[name] for name in self._shared.style.applications]
        topics = sorted({topic for kind in kinds for topic in kind.internal_topics})
        self._session.repeat(lambda: all(admin.configure_topic(topic, config).ok for topic in topics), REQUEST_MS)

    def _plan_round(self) -> None:
        delay_ms = self._chance.between(1, 2 * self._shared.style.every_ms)
        self._session.clock.after(delay_ms, self._begin_round)
        self._session.clock.after(delay_ms, self._plan_round)
        if self._chance.below(100) < self._shared.style.churn_percent and self.applications:
            self._plan_churn(delay_ms)

    def _plan_churn(self, delay_ms: int) -> None:
        """Often the peer of the application fails, too, around the start or the end of its fault, when their group rebalances."""
        chance = self._chance
        name, for_ms = chance.pick(list(self.applications)), chance.pick(FAULT_DURATIONS_MS)
        faults = [(name, delay_ms + chance.below(4 * _ROUND_MS), for_ms)]
        for peer in self.applications:
            if peer != name and APPLICATIONS[peer] is APPLICATIONS[name] and chance.below(3):
                at_ms = delay_ms + chance.pick((0, for_ms)) + chance.between(-500, 500)
                faults.append((peer, max(0, at_ms), chance.pick(FAULT_DURATIONS_MS)))
        for victim, at_ms, lasts_ms in faults:
            self._session.clock.after(at_ms, partial(self._churn, victim, chance.pick(_CHURN), lasts_ms))

    def _churn(self, name: str, fault: str, for_ms: int) -> None:
        if not self.is_suspended and name not in self._recoveries:
            self.disturb(name, fault, for_ms)

    def _begin_round(self) -> None:
        """Give most applications a turn now."""
        for application in () if self.is_suspended else self.applications.values():
            if application.chance.below(4):
                self._session.clock.after(application.chance.below(_ROUND_MS), partial(self._turn, application))
        for feature in () if self.is_suspended else self.features:
            feature.work()

    def _turn(self, application: _Application) -> None:
        if application.state == "running" and not self.is_suspended:
            application.perhaps_hold()
            application.work()

    def take_turn(self, name: str) -> None:
        """Give one application or one feature a turn now."""
        if name in self.applications:
            self._turn(self.applications[name])
        else:
            next(feature for feature in self.features if feature.name == name).take_turn()

    def bring_about(self, moment: CallResult, timeout_ms: int) -> None:
        """Begin more rounds than usual, until a fault or a hold has met its moment."""
        for left_ms in range(timeout_ms, 0, -_HURRIED_MS):
            if moment.status == "unknown":
                self._begin_round()
                self._session.outcome(moment, min(left_ms, _HURRIED_MS))

    def disturb(self, name: str, fault: str, for_ms: int) -> None:
        """Inject one of `CLIENT_FAULTS`. An earlier fault of the application ends first."""
        self._recover(name)
        application = self.applications[name]
        self._session.nemesis.note(fault, name)
        if fault in {"kill", "stop"}:
            self._end(application, orderly=fault == "stop")
            recovery = partial(self._start, application)
        else:
            application.state = "paused"
            for client in application.clients:
                if fault == "stall":
                    client.is_stalled = True
                else:
                    client.host.pause()
            recovery = partial(self._resume, application)
        if fault == "replace":
            spare = f"{name}-spare" if application.name == name else name
            self.applications[name] = type(application)(
                self._shared, self._equipment, spare, application.transactional_id
            )
            self._start(self.applications[name])
        self._recoveries[name] = recovery
        self._session.clock.after(for_ms, partial(self._recover, name, recovery))

    def _end(self, application: _Application, *, orderly: bool) -> None:
        application.state = "down"
        if orderly:
            application.wind_down()
        for client in application.clients:
            if not orderly:
                client.kill()
            elif isinstance(client, RecordedConsumer):
                client.close()

    def _resume(self, application: _Application) -> None:
        """The application goes on before it hears what has happened meanwhile. One that was replaced tries to commit, and ends."""
        application.state = "running"
        application.work()
        for client in application.clients:
            client.is_stalled = False
            client.host.resume()
        if application not in self.applications.values():
            application.work()
            self._end(application, orderly=True)

    def _recover(self, name: str, only: Callable[[], None] | None = None) -> None:
        if name in self._recoveries and only in {None, self._recoveries[name]}:
            self._recoveries.pop(name)()

    def wind_down(self) -> bool:
        """End the faults and the open transactions of the suspended applications. Return whether all their calls have ended."""
        for name in self.applications:
            self._recover(name)
            self.applications[name].wind_down()
        clients = [client for application in self.applications.values() for client in application.clients]
        return all(client.is_idle for client in clients) and all(feature.is_idle for feature in self.features)

    def pending(self) -> list[Violation]:
        """What the healed and quiet cluster still owes the features."""
        return [violation for feature in self.features if (violation := feature.pending()) is not None]

    def stop(self) -> None:
        """Make no more calls, and start no application again."""
        self.is_suspended = True
        self._recoveries.clear()
        for feature in self.features:
            feature.stop()
