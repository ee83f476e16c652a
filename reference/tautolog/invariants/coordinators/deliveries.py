"""What the members of a share group can rely on (KIP-932).

* A member keeps a record for the whole time of its lock, also after a renewal. Nobody else gets it or acknowledges it meanwhile.
* An acknowledgement is confirmed only when it is stored, and a record is not archived while its dead letter can still be written.
* A fetch gets no deleted record, and not more records than a strict limit allows.
* A session takes each epoch once. It ends with its connection, and its locks end with it.

The model `share` checks the single states of a record (`refinement/share/`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NoReturn

from tautolog.core.runtime.ports import Instant
from tautolog.core.share.batches import Batch, Stored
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


class _Locks:
    """What the leader of one share-partition has told its members: who has each record, and until when."""

    def __init__(self, node: Node, shared: SharePartition, live: InFlight) -> None:
        self._node, self._live = node, live
        self._given: dict[int, Lock] = {}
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

    def _fail(self, text: str) -> NoReturn:
        self._node.fail(f"{self.name}: {text}", Guarantee.SHARED_RECORDS)

    def _acquire(
        self, acquire: Callable[..., list[Batch]], request: AcquireLimits, log: Sequence[LogBatch], now_ms: int
    ) -> list[Batch]:
        acquired = acquire(request, log, now_ms)
        offsets = [offset for batch in acquired for offset in range(batch.first_offset, batch.last_offset + 1)]
        for offset in offsets:
            if (lock := self._given.get(offset)) is not None and lock.deadline_ms > now_ms:
                self._fail(f"{request.member_id} gets offset {offset}, which {lock.member_id} still has")
            self._given[offset] = Lock(request.member_id, now_ms + self._live.limits.lock_ms)
        if request.strict and len(offsets) > request.records:
            self._fail(f"{request.member_id} gets {len(offsets)} records, but its limit is {request.records}")
        return acquired

    def _acknowledge(
        self,
        acknowledge: Callable[..., StateChanges | ErrorCode],
        member_id: str,
        batches: Sequence[Acknowledged],
        now_ms: int,
    ) -> StateChanges | ErrorCode:
        failed, start_offset = self.failed, self._live.start_offset
        result = acknowledge(member_id, batches, now_ms)
        self.failed = failed  # a refused acknowledgement is taken back like one that cannot be stored
        for first, last, answers in () if isinstance(result, ErrorCode) else batches:
            for offset in range(max(first, start_offset), last + 1):
                lock = self._given.pop(offset, None)
                if not failed and (lock is None or lock.member_id != member_id):
                    self._fail(f"{member_id} acknowledges offset {offset}, which it does not have")
                if answers[offset - first if len(answers) > 1 else 0] == AcknowledgeType.RENEW:
                    self._given[offset] = Lock(member_id, now_ms + self._live.limits.lock_ms)
        return result

    def _settle(self, settle: Callable[..., None], number: int, now_ms: int, *, stored: bool) -> None:
        if stored and self.answer:
            self._fail(f"a write counts as stored after {self.answer.name}")
        self.failed |= not stored and any(
            stretch.write == number and stretch.before for stretch in self._live.stretches
        )
        settle(number, now_ms, stored=stored)

    def _expire(self, expire: Callable[[int], StateChanges], now_ms: int) -> StateChanges:
        changes = expire(now_ms)
        for batch in changes.batches:
            for offset in range(batch.first_offset, batch.last_offset + 1):
                if (lock := self._given.pop(offset, None)) is not None and lock.deadline_ms > now_ms:
                    self._fail(
                        f"{lock.member_id} loses offset {offset} {lock.deadline_ms - now_ms} ms before its lock ends"
                    )
        return changes

    def _end_session(self, end: Callable[[str], StateChanges], member_id: str) -> StateChanges:
        self._given = {offset: lock for offset, lock in self._given.items() if lock.member_id != member_id}
        return end(member_id)


def _find(node: Node, find: Callable[[Key], Any], key: Key) -> Any:
    """A fetch meets no record that is deleted."""
    shared = find(key)
    live = shared.in_flight if isinstance(shared, SharePartition) else None
    if live is not None and live.start_offset < shared.partition.log_start_offset:
        node.fail(f"share group {key.group_id} uses a former log start offset", Guarantee.PROGRESS)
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
    """Checks the share-partitions and the share sessions of each leader."""

    requests = (ShareFetchRequest, ShareAcknowledgeRequest)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._locks: dict[SharePartition, _Locks] = {}
        self._closed: set[tuple[Node, int]] = set()

    def watch(self, node: Node) -> None:
        """Observe each share-partition."""

        def begin(begin: Callable[..., InFlight], shared: SharePartition, state: Stored) -> InFlight:
            live = begin(shared, state)
            self._locks[shared] = _Locks(node, shared, live)
            return live

        def written(written: Callable[..., None], shared: SharePartition, queue: Any, error: ErrorCode) -> None:
            self._locks[shared].answer = error
            written(shared, queue, error)

        leader = node.broker.share_fetches.leader
        probes.SHARE_LEADER_BEGIN.around(leader, begin)
        probes.SHARE_LEADER_FIND.around(leader, partial(_find, node))
        probes.SHARE_LEADER_ACKNOWLEDGE.around(leader, partial(_acknowledge, node))
        probes.SHARE_LEADER_WRITTEN.around(leader, written)
        _watch_dead_letters(node)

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
                locks = self._locks.get(shared)
                if locks is None or locks.failed or shared.in_flight is None:
                    continue
                for stretch in shared.in_flight.stretches:
                    if stretch.lock is not None and (group_id, stretch.lock.member_id) not in sessions:
                        text = f"{locks.name}: {stretch.lock.member_id} keeps offset {stretch.first} without a session"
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
