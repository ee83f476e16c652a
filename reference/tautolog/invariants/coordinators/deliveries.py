"""The records of a share-partition change only as KIP-932 says, and share sessions and share states fence their former users.

The leader keeps stretches of records with indexes. These checks repeat each of its changes for one record at a time, and compare.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Any, Final, NamedTuple, NoReturn

from tautolog.core.runtime.ports import Instant
from tautolog.core.share.batches import FINISHED, NO_OFFSET, Batch, RecordState, Stored
from tautolog.core.share.in_flight import (
    Acknowledged,
    AcknowledgeType,
    AcquireLimits,
    InFlight,
    Lock,
    LogBatch,
    StateChanges,
)
from tautolog.core.share.leader import SharePartition
from tautolog.core.share.records import Key
from tautolog.core.share.sessions import FINAL_EPOCH, INITIAL_EPOCH
from tautolog.invariants.observer import Asked, Node, Observer, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
from tautolog.protocol.messages.share_fetch import ShareFetchRequest
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_PASSING: Final = (
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.LEADER_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.REQUEST_TIMED_OUT,
)


class _Record(NamedTuple):
    state: RecordState = RecordState.AVAILABLE
    deliveries: int = 0
    lock: Lock | None = None
    before: Lock | None = None
    """The lock of the member whose acknowledgement is being stored."""


class _Model:
    """Observes the records in flight of one share-partition."""

    def __init__(self, node: Node, shared: SharePartition, live: InFlight) -> None:
        self._node, self._shared, self._live = node, shared, live
        self._leader_epoch = shared.partition.leader_epoch if shared.current else -1
        self.answer = ErrorCode.NONE
        """The result of the last write."""
        self.name = f"share group {shared.key.group_id} in {shared.partition.topic}-{shared.key.partition}"
        self.failed = False
        """Whether an acknowledgement could not be stored. That gives records back, also to a member without a session."""
        probes.IN_FLIGHT_ACQUIRE.around(live, self._acquire)
        probes.IN_FLIGHT_ACKNOWLEDGE.around(live, self._acknowledge)
        probes.IN_FLIGHT_SETTLE.around(live, self._settle)
        probes.IN_FLIGHT_EXPIRE.around(live, self._expire)
        probes.IN_FLIGHT_END_SESSION.around(live, self._end_session)

    def _records(self) -> dict[int, _Record]:
        found: dict[int, _Record] = {}
        for stretch in self._live.stretches:
            record = _Record(stretch.state, stretch.deliveries, stretch.lock, stretch.before)
            found |= dict.fromkeys(range(stretch.first, stretch.last + 1), record)
        return found

    def _fail(self, text: str) -> NoReturn:
        self._node.fail(f"{self.name}: {text}", Guarantee.SHARED_RECORDS)

    def _check_leader(self) -> None:
        partition = self._shared.partition
        if not partition.leads or partition.leader_epoch != self._leader_epoch:
            self._fail(
                f"the records in flight of leader epoch {self._leader_epoch} are used in {partition.leader_epoch}"
            )

    def _compare(self, wanted: dict[int, _Record], cause: str) -> None:
        """The start offset passes exactly the records that are finished and stored."""
        first = next(
            (at for at, one in wanted.items() if one.state not in FINISHED or one.before), self._live.end_offset
        )
        found = self._records()
        if self._live.start_offset != first:
            self._fail(f"after {cause}, the start offset is {self._live.start_offset}, not {first}")
        for offset, record in wanted.items():
            if offset >= first and found.get(offset) != record:
                self._fail(f"after {cause}, offset {offset} is {found.get(offset)}, not {record}")

    def _freed(self, record: _Record) -> _Record:
        limits = self._live.limits
        spent = record.deliveries >= limits.deliveries
        return _Record(self._given_up() if spent else RecordState.AVAILABLE, record.deliveries)

    def _given_up(self) -> RecordState:
        return RecordState.ARCHIVING if self._live.limits.dead_letters else RecordState.ARCHIVED

    def _acquire(
        self, acquire: Callable[..., list[Batch]], request: AcquireLimits, log: Sequence[LogBatch], now_ms: int
    ) -> list[Batch]:
        self._check_leader()
        wanted, end = self._records(), self._live.end_offset
        acquired = acquire(request, log, now_ms)
        wanted |= dict.fromkeys(range(end, self._live.end_offset), _Record())
        aborted = {at for one in log if one.aborted for at in range(one.first_offset, one.last_offset + 1)}
        for earlier, batch in pairwise([LogBatch(-1, -1), *log]):
            if batch.aborted:  # new offsets that compaction has emptied share the state of the next batch
                aborted.update(range(max(earlier.last_offset + 1, end), batch.first_offset))
        for offset, record in wanted.items() if log else ():
            absent = offset in aborted or offset < min(log[0].first_offset, end)
            if absent and record.state is RecordState.AVAILABLE and not record.before:
                wanted[offset] = record._replace(state=RecordState.ARCHIVED)
        taken = {at: one.deliveries for one in acquired for at in range(one.first_offset, one.last_offset + 1)}
        for offset, deliveries in taken.items():
            if wanted.get(offset) != _Record(deliveries=deliveries - 1):
                self._fail(f"offset {offset} gets delivery {deliveries}, but it was {wanted.get(offset)}")
            lock = Lock(request.member_id, now_ms + self._live.limits.lock_ms)
            wanted[offset] = _Record(RecordState.ACQUIRED, deliveries, lock)
        if request.strict and len(taken) > request.records:
            self._fail(f"{request.member_id} gets {len(taken)} records, but its limit is {request.records}")
        self._compare(wanted, f"a fetch of {request.member_id}")
        return acquired

    def _acknowledge(
        self,
        acknowledge: Callable[..., StateChanges | ErrorCode],
        member_id: str,
        batches: Sequence[Acknowledged],
        now_ms: int,
    ) -> StateChanges | ErrorCode:
        self._check_leader()
        before, live = self._records(), self._live
        wanted, possible = dict(before), all(one.last_offset < live.end_offset for one in batches)
        for first, last, answers in batches if possible else ():
            for offset in range(max(first, live.start_offset), last + 1):
                record, answer = wanted[offset], answers[offset - first if len(answers) > 1 else 0]
                possible = possible and record.lock is not None and record.lock.member_id == member_id
                if answer == AcknowledgeType.RENEW:
                    wanted[offset] = record._replace(lock=Lock(member_id, now_ms + live.limits.lock_ms))
                    continue
                ends = {AcknowledgeType.ACCEPT: RecordState.ACKNOWLEDGED, AcknowledgeType.GAP: RecordState.ARCHIVED}
                state = (ends | {AcknowledgeType.REJECT: self._given_up()}).get(
                    AcknowledgeType(answer), self._freed(record).state
                )
                wanted[offset] = _Record(state, record.deliveries, None, before[offset].lock)
        failed, result = self.failed, acknowledge(member_id, batches, now_ms)
        self.failed = failed  # a refused acknowledgement is taken back like one that cannot be stored
        if possible == isinstance(result, ErrorCode):
            self._fail(f"it {'refuses' if possible else 'takes'} the answers {list(batches)} of {member_id}")
        self._compare(wanted if possible else before, f"an acknowledgement of {member_id}")
        return result

    def _settle(self, settle: Callable[..., None], number: int, now_ms: int, *, stored: bool) -> None:
        if stored and self.answer:
            self._fail(f"a write counts as stored after {self.answer.name}")
        wanted = self._records()
        for stretch in self._live.stretches:
            if stretch.write == number and stretch.before is not None:
                record = _Record(stretch.state, stretch.deliveries)
                if not stored:
                    self.failed, holds = True, stretch.before.deadline_ms > now_ms
                    record = (
                        _Record(RecordState.ACQUIRED, stretch.deliveries, stretch.before)
                        if holds
                        else self._freed(record)
                    )
                wanted |= dict.fromkeys(range(stretch.first, stretch.last + 1), record)
        settle(number, now_ms, stored=stored)
        self._compare(wanted, "a write" if stored else "a failed write")

    def _expire(self, expire: Callable[[int], StateChanges], now_ms: int) -> StateChanges:
        return self._free(partial(expire, now_ms), lambda lock: lock.deadline_ms <= now_ms, "the end of locks")

    def _end_session(self, end: Callable[[str], StateChanges], member_id: str) -> StateChanges:
        return self._free(partial(end, member_id), lambda lock: lock.member_id == member_id, "the end of a session")

    def _free(self, free: Callable[[], StateChanges], ends: Callable[[Lock], bool], cause: str) -> StateChanges:
        wanted = {at: self._freed(one) if one.lock and ends(one.lock) else one for at, one in self._records().items()}
        changes = free()
        self._compare(wanted, cause)
        return changes


def _find(node: Node, find: Callable[[Key], Any], key: Key) -> Any:
    """A fetch meets the present limits of its group, and no record that is deleted."""
    shared = find(key)
    if isinstance(shared, SharePartition) and (live := shared.in_flight) is not None:
        limits = node.broker.share_fetches.leader.limits(key.group_id)
        if live.start_offset < shared.partition.log_start_offset or live.limits != limits:
            node.fail(f"share group {key.group_id} uses a former log start offset or former limits", Guarantee.PROGRESS)
    return shared


def _acknowledge(
    node: Node, acknowledge: Callable[..., None], key: Key, member_id: str, batches: Any, then: Callable[..., None]
) -> None:
    """Only a renewal needs no write. Records below the start offset may be finished only in memory."""
    at_once = all(set(batch.answers) == {AcknowledgeType.RENEW} for batch in batches)
    returned = False

    def confirm(error: ErrorCode) -> None:
        if not (error or returned or at_once):
            text = f"share group {key.group_id} confirms the answers of {member_id} without a write"
            node.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)
        then(error)

    acknowledge(key, member_id, batches, confirm)
    returned = True


def _watch_dead_letters(node: Node) -> None:
    """A record is not archived while its dead letter can still be written."""
    letters, failure = probes.dead_letters_of(node.broker.share_fetches.leader), ErrorCode.NONE

    def produce(produce: Callable[..., None], name: str, index: int, records: Any, then: Callable[..., None]) -> None:
        def produced(error: ErrorCode) -> None:
            nonlocal failure
            failure = error
            then(error)
            failure = ErrorCode.NONE

        produce(name, index, records, produced)

    def write(
        write: Callable[..., None], group_id: str, source: Any, stretches: Any, then: Callable[..., None]
    ) -> None:
        def written(offset: int | None) -> None:
            if offset is not None and failure in _PASSING:
                node.fail(
                    f"share group {group_id} gives up dead letters after {failure.name}", Guarantee.SHARED_RECORDS
                )
            then(offset)

        write(group_id, source, stretches, written)

    probes.DEAD_LETTERS_PRODUCE.around(letters, produce)
    probes.DEAD_LETTERS_WRITE.around(letters, write)


class Deliveries(Rule):
    """Checks the share-partitions and the share sessions of each leader, and the epochs in each share coordinator."""

    requests = (ShareFetchRequest, ShareAcknowledgeRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._models: dict[SharePartition, _Model] = {}
        self._closed: set[tuple[Node, int]] = set()

    def watch(self, node: Node) -> None:
        """Give each share-partition a model."""
        coordinator = node.broker.share_coordinator

        def begin(begin: Callable[..., InFlight], shared: SharePartition, state: Stored) -> InFlight:
            live = begin(shared, state)
            self._models[shared] = _Model(node, shared, live)
            return live

        def read(read: Callable[..., Any], key: Any, leader_epoch: int) -> Any:
            before, state = probes.share_states_of(coordinator).get(key), read(key, leader_epoch)
            if isinstance(state, Stored) and before is not None and leader_epoch < before.leader_epoch:
                node.fail(
                    f"the former leader of epoch {leader_epoch} reads a state of {key.group_id}",
                    Guarantee.SHARED_RECORDS,
                )
            if (
                isinstance(state, Stored)
                and (stored := probes.share_states_of(coordinator)[key].leader_epoch) != leader_epoch
            ):
                text = f"the leader of epoch {leader_epoch} reads a state of {key.group_id}, but that of {stored} may write it"
                node.fail(text, Guarantee.SHARED_RECORDS)
            return state

        def write(write: Callable[..., ErrorCode], key: Any, changed: Stored) -> ErrorCode:
            before, error = probes.share_states_of(coordinator).get(key), write(key, changed)
            if before is not None and not error:
                late = changed.leader_epoch < before.leader_epoch or changed.state_epoch < before.state_epoch
                if late or probes.share_states_of(coordinator)[key].start_offset != max(
                    before.start_offset, changed.start_offset
                ):
                    node.fail(
                        f"the state {before} of {key.group_id} takes the change {changed}", Guarantee.SHARED_RECORDS
                    )
            return error

        def initialize(initialize: Callable[..., ErrorCode], key: Any, state_epoch: int, start: int) -> ErrorCode:
            before, error = probes.share_states_of(coordinator).get(key), initialize(key, state_epoch, start)
            after = probes.share_states_of(coordinator).get(key)
            if before is not None and after is not None and after != before:
                late = 0 <= state_epoch < before.state_epoch or (state_epoch, start) == (before.state_epoch, NO_OFFSET)
                if error or late or after.leader_epoch != before.leader_epoch:
                    text = f"an initialization in epoch {state_epoch} changes the state {before} of {key.group_id} to {after}"
                    node.fail(text, Guarantee.SHARED_RECORDS)
            return error

        leader = node.broker.share_fetches.leader
        probes.SHARE_LEADER_BEGIN.around(leader, begin)
        probes.SHARE_LEADER_FIND.around(leader, partial(_find, node))
        probes.SHARE_LEADER_ACKNOWLEDGE.around(leader, partial(_acknowledge, node))
        probes.SHARE_LEADER_WRITTEN.around(leader, partial(self._written, node))
        probes.SHARE_COORDINATOR_INITIALIZE.around(coordinator, initialize)
        _watch_dead_letters(node)
        probes.SHARE_COORDINATOR_READ.around(coordinator, read)
        probes.SHARE_COORDINATOR_WRITE.around(coordinator, write)

    def _written(
        self, node: Node, written: Callable[..., None], shared: SharePartition, queue: Any, error: ErrorCode
    ) -> None:
        model = self._models[shared]
        model.answer = error
        written(shared, queue, error)
        if error and error is not ErrorCode.COORDINATOR_NOT_AVAILABLE and shared.current and not shared.writes:
            node.fail(f"{model.name} keeps its state after {error.name}", Guarantee.SHARED_RECORDS)

    def stepping(self, node: Node, now: Instant, arguments: tuple[Any, ...]) -> None:  # noqa: ARG002  # at any time
        """Note the connections that end."""
        if node.step == "disconnected":
            self._closed.add((node, arguments[0].connection))

    def look(self, node: Node) -> None:
        """A session ends with its connection, and a lock with its session."""
        fetches = node.broker.share_fetches
        sessions = probes.sessions_by_member_of(probes.share_sessions_of(fetches))
        for (group_id, member_id), session in sessions.items():
            if (node, session.connection) in self._closed:
                node.fail(f"the share session of {member_id} in {group_id} outlives its connection", Guarantee.PROGRESS)
        for group_id, group in probes.share_partitions_of(fetches.leader).items():
            for shared in group.values():
                model = self._models.get(shared)
                for stretch in shared.in_flight.stretches if shared.in_flight and model and not model.failed else ():
                    if model and stretch.lock is not None and (group_id, stretch.lock.member_id) not in sessions:
                        text = f"{model.name}: {stretch.lock.member_id} keeps offset {stretch.first} without a session"
                        node.fail(text, Guarantee.PROGRESS)

    def received(self, node: Node, asked: Asked) -> None:
        """Remember the session and the epoch that it expects."""
        body = asked.body
        session = probes.sessions_by_member_of(probes.share_sessions_of(node.broker.share_fetches)).get(
            (body.group_id or "", body.member_id or "")
        )
        asked.notes[self] = session, session and session.epoch

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """A session takes each epoch once, and ends with the last one."""
        (session, expected), epoch = asked.notes[self], asked.body.share_session_epoch
        if epoch == INITIAL_EPOCH:
            return
        right = session is not None and (session.ended if epoch == FINAL_EPOCH else epoch == expected != session.epoch)
        refused = answer.error_code == ErrorCode.INVALID_SHARE_SESSION_EPOCH
        if (not right and not answer.error_code) or (refused and epoch == expected):
            text = (
                f"a request of epoch {epoch} gets error {answer.error_code} in a share session that expects {expected}"
            )
            node.fail(text, Guarantee.SHARED_RECORDS)
