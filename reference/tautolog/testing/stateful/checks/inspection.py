"""Looks at all that the brokers have stored: after a failover, and at the end of a run."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from itertools import product
from typing import Final

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.background.workload import BackgroundWork
from tautolog.testing.stateful.brokers.real.transport import SocketTransport
from tautolog.testing.stateful.brokers.simulator import SimulatorTransport
from tautolog.testing.stateful.brokers.transport import WrongStepError
from tautolog.testing.stateful.brokers.unusable import UnusableKafkaError
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.clients.admin import NAME as ADMIN
from tautolog.testing.stateful.clients.consumers import RecordedConsumer
from tautolog.testing.stateful.clients.producers import RecordedProducer, RecordedTransactions
from tautolog.testing.stateful.contents import content_of
from tautolog.testing.stateful.model.violations import Sighting
from tautolog.testing.stateful.results import CallResult
from tautolog.testing.stateful.session import LAST_PRODUCER, RECOVERY_MS, Session

ONCE_MORE_MS: Final = 30_000
"""How long a healthy cluster may refuse a kind of work."""


def inspect(session: Session, work: BackgroundWork | None, after_ms: int) -> CallResult:
    """Suspend the workload, heal the cluster after `after_ms`, and check the records and the committed offsets.

    Busy clients can hide a loss: the next commit replaces a lost one, and the next marker ends a hanging transaction.
    """
    if _settle(session, work, after_ms):
        blocked = {
            topic
            for producer in session.transactional_producers()
            for topic in (producer.transaction.topics if producer.transaction else ())
        }
        topics = [topic for topic in session.partitions if topic not in blocked]
        if session.require(session.read(topics, RECOVERY_MS).error):
            _committed_offsets(session, topics)
            _await_features(session, work)
    if work is not None:
        work.is_suspended = False
    return CallResult(error=session.unfinished[0]) if session.unfinished else CallResult("ok")


def _settle(session: Session, work: BackgroundWork | None, after_ms: int) -> bool:
    if work is not None:
        work.is_suspended = True
    session.wait(after_ms)
    if session.heal().ok and work is not None and not session.repeat(work.wind_down):
        session.require(_calls_without_result(session))
    return not session.unfinished


def _await_features(session: Session, work: BackgroundWork | None) -> None:
    """An election is among the things that they wait for, so the cluster must become whole once more."""
    if work is not None and work.features and not session.has_failed():
        if not session.repeat(lambda: not work.pending()):
            for violation in work.pending():
                session.model.violations.append(violation)
        session.heal()


def _calls_without_result(session: Session) -> str:
    clients: list[RecordedProducer | RecordedConsumer] = [*session.producers.values(), *session.consumers.values()]
    waiting = [client.name for client in clients if client.is_alive and not client.is_idle]
    return ", ".join(f"a call of {name} has no result" for name in waiting)


def _places(session: Session, group: str, among: Collection[TopicPartition]) -> list[TopicPartition]:
    """The partitions that a group reads. In a topic that was deleted, its positions mean nothing."""
    topics = {topic for member in session.consumers.values() if member.group == group for topic in member.topics}
    return [place for place in among if place[0] in topics and not session.model.records.was_deleted(place[0])]


def _committed_offsets(session: Session, topics: Sequence[str]) -> dict[tuple[str, TopicPartition], int]:
    offsets, existing = {}, session.leaders(topics) or {}
    for group in session.groups():
        for place in _places(session, group, existing):
            result = session.committed(group, place, RECOVERY_MS)
            if not session.require(result.error and f"group {group} gets no offset of {key_of(place)}: {result.error}"):
                return {}
            offsets[group, place] = result.value or 0
    if not session.unfinished:
        _ask_every_broker(session, dict(offsets.keys()))
    lossy = [topic for topic in topics if session.model.records.has_accepted_loss(topic)]
    ends = (session.end_offsets(lossy, RECOVERY_MS) if lossy else None) or {}
    for (group, place), offset in offsets.items():
        session.model.groups.resumes_at(group, place, offset, ends.get(place, offset))
    return offsets


def _ask_every_broker(session: Session, places: Mapping[str, TopicPartition]) -> None:
    """A client with outdated metadata can ask any broker, which must either refuse or know the offset."""
    for (group, place), broker in product(places.items(), session.admin.brokers):
        asked, result = session.model.moment(), session.admin.committed(group, place, broker)
        if result.ok:
            with session.model.violations.checking(Sighting(session.now_ms(), ADMIN, "OffsetFetch", broker)):
                session.model.groups.fetched_offset(group, place, result.value, asked)


def finish(session: Session, work: BackgroundWork | None) -> CallResult | None:
    """End the faults, let the clients finish their work, read everything, and try each kind of work once more. Return that read.

    Return None if a wrong step of a broker ends the run. Raises `UnusableKafkaError`, unless the brokers had broken a guarantee before they became unusable.
    """
    try:
        last_read, ended_ms = _finish(session, work), session.now_ms()
        if session.unfinished and session.transport.is_real:
            session.admin.await_brokers(RECOVERY_MS)  # the work may have failed because a broker has just died
        if session.unfinished and isinstance(session.transport, SocketTransport):
            session.transport.health.require_speed(ended_ms - 2 * ONCE_MORE_MS, ONCE_MORE_MS // 2)
        if isinstance(session.transport, SimulatorTransport) and not session.has_failed():
            session.transport.check_stored_state()
    except WrongStepError:
        return None
    except UnusableKafkaError as error:
        if not session.model.blame().of_brokers:
            raise
        return CallResult(value=[], error=str(error))
    return last_read


def _finish(session: Session, work: BackgroundWork | None) -> CallResult:
    topics, model = list(session.partitions), session.model
    for consumer in session.consumers.values():
        consumer.host.resume()
    _settle(session, work, 0)
    _await_features(session, work)
    if work is not None and work.misbehaving is not None and not session.has_failed():
        work.misbehaving.audit()
    for producer in session.transactional_producers():
        producer.end(commit=False)
    session.repeat(lambda: not _calls_without_result(session))
    session.require(_calls_without_result(session))
    offsets = _committed_offsets(session, topics)
    ends = session.end_offsets(topics, RECOVERY_MS) or {}
    for group in session.groups():
        _finish_group(session, group, ends)
    last_read = session.read(topics, RECOVERY_MS, last=True)
    model.records.check_gaps(topics)
    if session.require(last_read.error):
        if any(begun.state == "committed" and begun.status == "unknown" for begun in model.transactions.begun):
            _committed_offsets(session, topics)  # perhaps only the last read has shown that commit
        model.processing.check(offsets)
        if not session.repeat(lambda: not _wrong_topic(session, ends), ONCE_MORE_MS):
            session.require(_wrong_topic(session, ends))
    session.history.close()
    if not session.has_failed():
        _OnceMore(session, ends).run()
    if not session.has_failed():
        session.require(session.read_followers(ends))
    session.history.note("cluster", "quiet", {"converged": not session.unfinished, "waiting": session.unfinished})
    return last_read


def _wrong_topic(session: Session, existing: Collection[TopicPartition]) -> str:
    """All other checks visit only the partitions that the brokers list. An accepted loss can also undo a change of a topic."""
    has_loss = session.model.records.has_accepted_loss
    for name, partitions in session.created.items():
        for place in product([name], range(partitions)):
            if place not in existing and not has_loss(name):
                return f"{key_of(place)} was created, but does not exist"
    names = dict.fromkeys(name for name in session.deleted.values() if not has_loss(name))
    listed = session.admin.topics(session.admin.any_broker, names) if names else None
    left = [name for name, topic in (listed or {}).items() if topic.topic_id in session.deleted]
    return ", ".join(f"the topic {name} was deleted, but still exists" for name in left)


def _finish_group(session: Session, group: str, ends: Mapping[TopicPartition, int]) -> None:
    """The group processes all records. If no member reads a topic any more, one that has left starts again."""
    for former in [member for member in session.consumers.values() if member.group == group]:
        if not {topic for member in session.members(group) for topic in member.topics}.issuperset(former.topics):
            session.start_consumer(former.name, group, former.topics, former.protocol)
    wanted = {place: ends[place] for place in _places(session, group, ends)}
    if unread := session.drain(session.members(group), wanted, RECOVERY_MS)[1]:
        session.require(f"in group {group}, {unread}")
    session.repeat(lambda: not _unbalanced(session.members(group), wanted))
    session.require(_unbalanced(session.members(group), wanted))


def _unbalanced(members: Sequence[RecordedConsumer], places: Collection[TopicPartition]) -> str:
    """A member can hear late that it has lost a partition, but it must hear it in the end."""
    for place in places:
        if len(owners := [member.name for member in members if place in member.owned]) > 1:
            return f"{' and '.join(owners)} both keep {key_of(place)}"
    outside = [
        member for member in members if member.waits_to_join and {*member.topics} & {topic for topic, _ in places}
    ]
    return ", ".join(f"{member.name} cannot join group {member.group}" for member in outside)


class _OnceMore:
    """Brokers that refuse everything would break no other guarantee. So each kind of work of the run must succeed once more."""

    def __init__(self, session: Session, ends: Mapping[TopicPartition, int]) -> None:
        self._session, self._ends = session, ends

    def run(self) -> None:
        session, places, counts = self._session, list(self._ends), self._session.around.counts.copy()
        last = session.start_producer(LAST_PRODUCER, idempotent="idempotence" not in session.admin.lacks)
        for place in places:
            self._require(f"{key_of(place)} takes no record", partial(self._send, last, place))
        for producer in session.producers.values() if places else ():
            if producer.is_alive and producer is not last and not isinstance(producer, RecordedTransactions):
                self._require(f"{producer.name} cannot send", partial(self._send, producer, places[0]))
        transactional = [
            producer for producer in session.transactional_producers() if places and not producer.is_replaced
        ]
        for producer in transactional:
            attempt = partial(self._transact, producer, places if producer is transactional[0] else places[:1])
            self._require(f"{producer.name} cannot commit a transaction", attempt)
        for producer in transactional[:1]:
            self._require(f"{producer.name} cannot abort a transaction", partial(self._abort, producer))
        for group in session.groups():
            self._require(f"group {group} cannot commit an offset", partial(self._commit, group))
        if not session.unfinished:
            session.require(session.read_on())
        session.around.counts.subtract(session.around.counts - counts)  # the statistics are about the test's own work

    def _require(self, problem: str, attempt: Callable[[], CallResult]) -> None:
        results: list[CallResult] = []

        def succeeded() -> bool:
            results.append(self._session.outcome(attempt(), ONCE_MORE_MS))
            return results[-1].ok

        if not self._session.unfinished and not self._session.repeat(succeeded, ONCE_MORE_MS):
            self._session.require(f"{problem}: {results[-1].error or 'no result'}")

    def _send(self, producer: RecordedProducer, place: TopicPartition) -> CallResult:
        number = self._session.next_number()
        return producer.send(place, content_of(number, f"last-{number}"))

    def _owner(self, group: str) -> tuple[RecordedConsumer, list[TopicPartition]] | None:
        places = _places(self._session, group, self._ends)
        return next(((owner, places) for owner in self._session.members(group) if owner.polled(places).offsets), None)

    def _transact(self, producer: RecordedTransactions, outputs: Sequence[TopicPartition]) -> CallResult:
        for place in outputs:
            self._send(producer, place)
        for member, places in filter(None, map(self._owner, list(producer.groups))):
            sent = self._session.outcome(producer.send_offsets(member, member.polled(places)), ONCE_MORE_MS)
            for place in sent.value:  # a member seldom asks just while an offset is pending
                self._session.committed(str(member.group), place, 0)
        return producer.end(commit=True)

    def _abort(self, producer: RecordedTransactions) -> CallResult:
        self._session.outcome(self._send(producer, next(iter(self._ends))), ONCE_MORE_MS)
        result = self._session.outcome(producer.end(commit=False), ONCE_MORE_MS)
        return CallResult(error=producer.last_error) if producer.last_error else result

    def _commit(self, group: str) -> CallResult:
        if not _places(self._session, group, self._ends):
            return CallResult("ok")
        if (owner := self._owner(group)) is not None:
            result = self._session.outcome(owner[0].commit(owner[1]), ONCE_MORE_MS)
            if not result.ok or result.value:
                return self._session.committed(group, min(result.value), ONCE_MORE_MS) if result.ok else result
        return CallResult(error="no member has a partition")
