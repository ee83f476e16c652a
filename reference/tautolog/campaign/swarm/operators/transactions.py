"""Commits offsets in transactions, request by request. Between the steps it describes the transaction, and sends what must be refused."""

from __future__ import annotations

from typing import Any, Final

from tautolog.campaign.swarm.operators.offsets import fetch_offsets
from tautolog.campaign.swarm.operators.operator import TRANSACTION, ClusterUnderTest, Operator, error_of
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import txn_offset_commit as committing
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest
from tautolog.sim.choices import Stream
from tautolog.sim.clients.scripts import Script
from tautolog.sim.guarantees import Guarantee

_TIMEOUT_MS: Final = 1500
_FENCED: Final = (
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.INVALID_TXN_STATE,
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.TRANSACTION_ABORTABLE,
)


class Transactions(Operator):
    """An operator whose name is also its transactional id and its group. Transaction number `n` commits the offset `n`."""

    name = "own-transactions"

    def __init__(self, cluster: ClusterUnderTest, stream: Stream) -> None:
        super().__init__(cluster, stream)
        self._topic = next(iter(cluster.topics))
        self._identities: list[tuple[int, int]] = []
        self._asked_to_commit: list[int] = []
        self._committed = -1
        self._ids_of_topic: set[bytes] = set()
        """The ids that the brokers had for the topic before the last acknowledged transaction."""

    def _topic_ids(self) -> set[bytes]:
        """The ids that the running brokers have for the topic."""
        images = [node.image for node in map(self.cluster.node, self.cluster.ids) if node is not None]
        return {image.topics[self._topic].topic_id for image in images if self._topic in image.topics}

    def step(self) -> Script[None]:
        """Run one transaction with a new epoch, as far as the faults allow. Some are left open."""
        name, stream = self.name, self.stream
        broker = yield from self.coordinator(name, TRANSACTION)
        of_group = yield from self.coordinator(name)
        if broker is None or of_group is None:
            return
        answer = yield from self.ask(broker, InitProducerIdRequest(name, _TIMEOUT_MS))
        self.expect_error(answer, 0, ErrorCode.CONCURRENT_TRANSACTIONS)
        if error_of(answer):
            return
        identity = answer.producer_id, answer.producer_epoch
        if any(earlier[0] == identity[0] and earlier >= identity for earlier in self._identities):
            self.complain(f"it gave out {identity} after {self._identities}", Guarantee.UNIQUE_IDS)
        self._identities.append(identity)
        number = len(self._identities)
        ids_of_topic = self._topic_ids()
        steps = [(broker, AddOffsetsToTxnRequest(name, *identity, name)), (of_group, self._commit(identity, number))]
        for to, body in steps:
            answer = yield from self.ask(to, body, until=4)
            self.expect_error(answer, 0, *_FENCED)
            if error_of(answer):
                return
        yield from stream.pick([self._describe, self._list, self._act_as_zombie])(broker, of_group)
        yield from self._check_offset(of_group)
        if stream.happens(800_000):
            commit = stream.happens(600_000)
            self._asked_to_commit += [number] * commit
            answer = yield from self.ask(broker, EndTxnRequest(name, *identity, commit))
            self.expect_error(answer, 0, *_FENCED)
            if commit and not error_of(answer):
                self._committed = number
                self._ids_of_topic = ids_of_topic

    def _commit(self, identity: tuple[int, int], offset: int) -> committing.TxnOffsetCommitRequest:
        parts = [committing.TxnOffsetCommitRequestPartition(0, offset)]
        topics = [committing.TxnOffsetCommitRequestTopic(self._topic, partitions=parts)]
        return committing.TxnOffsetCommitRequest(self.name, self.name, *identity, topics=topics)

    def _state(self, broker: int) -> Script[Any]:
        answer = yield from self.ask(broker, DescribeTransactionsRequest([self.name]))
        self.expect_error(answer, 0, ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)
        return error_of(answer) or answer.transaction_states[0]

    def _describe(self, broker: int, _of_group: int) -> Script[None]:
        state = yield from self._state(broker)
        # A timeout or a late InitProducerId raises the epoch.
        if not isinstance(state, int) and (state.producer_id, state.producer_epoch) == self._identities[-1]:
            found = state.transaction_state, state.transaction_timeout_ms, [topic.topic for topic in state.topics]
            self.expect("the open transaction", found, ("Ongoing", _TIMEOUT_MS, [OFFSETS_TOPIC]))

    def _list(self, broker: int, _of_group: int) -> Script[None]:
        body = ListTransactionsRequest(["Ongoing", "Sleeping"], [self._identities[-1][0]], -1, "own-.*")
        answer = yield from self.ask(broker, body)
        if not error_of(answer):
            self.expect("the unknown states", answer.unknown_state_filters, ["Sleeping"])
            for one in answer.transaction_states:
                self.expect(
                    "a listed transaction", (one.transactional_id, one.transaction_state), (self.name, "Ongoing")
                )

    def _act_as_zombie(self, broker: int, of_group: int) -> Script[None]:
        """Send a request with an earlier identity, or with an id that nobody has."""
        name, old = self.name, self.stream.pick([(1 << 40, 0), *self._identities[-3:-1]])
        topics = [AddPartitionsToTxnTopic(self._topic, [0])]
        to, body, until = self.stream.pick(
            [
                (broker, EndTxnRequest(name, *old, committed=True), 4),
                (broker, AddOffsetsToTxnRequest(name, *old, name), 99),
                (broker, AddPartitionsToTxnRequest([], name, *old, topics), 3),
                (of_group, self._commit(old, 1_000_000), 5),
            ]
        )
        answer = yield from self.ask(to, body, until=until)
        self.expect_error(answer, *_FENCED, guarantee=Guarantee.FENCED_PRODUCER)

    def _check_offset(self, of_group: int, *, stable: bool = False) -> Script[int | None]:
        """The offset of the group must be that of a transaction that may have committed. Return it, or None after an error."""
        found = yield from fetch_offsets(self, of_group, self.name, self._topic, stable=stable)
        if isinstance(found, int):
            return None
        offset: int = found.get(0, [-1])[0]
        if offset >= 0 and offset not in self._asked_to_commit:
            self.complain(f"offset {offset} is visible, but was never committed", Guarantee.ATOMIC_TRANSACTIONS)
        return offset

    def audit(self) -> Script[None]:
        """No transaction stays open, and the group has the offset of the last acknowledged commit, or a later one."""
        for pause_ms in self.retry_pauses(f"the transaction of {self.name} ends") if self._identities else ():
            yield pause_ms
            of_group = yield from self.coordinator(self.name)
            offset = None if of_group is None else (yield from self._check_offset(of_group, stable=True))
            if offset is None:
                continue
            # The deletion of a topic deletes its offsets.
            may_be_gone = self.cluster.offsets_expire or not self._ids_of_topic <= self._topic_ids()
            if offset < self._committed and not (offset < 0 and may_be_gone):
                self.complain(f"the group has offset {offset}, not {self._committed}", Guarantee.COMMITTED_OFFSETS)
            return
