"""A transaction has one decision, and each of its partitions gets it. These are the steps of the model `transactions`.

* A producer id is given out once, and each new producer of a transactional id gets a higher epoch.
* The state of a transactional id changes only for its current producer. The core itself checks the order of the states.
* A partition takes the records of a transaction only while the committed state has this partition in an open transaction.
* A marker is written only for a decision that is committed and durable. A transaction is complete only when all markers are committed.
* A transaction times out, and a transactional id expires, no earlier than allowed.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.core.groups.records import read_offset
from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import CONTROLLERS, Call
from tautolog.core.transactions.records import read_key, read_transaction, transaction_key
from tautolog.core.transactions.transaction import COMMITTED, DECIDED, State, Transaction
from tautolog.invariants.cluster.confirmations import confirm, coordinator_log, succeeded
from tautolog.invariants.logs import Committed, Entry
from tautolog.invariants.observer import Asked, Node, Observer, Replica, Rule
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from tautolog.protocol.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from tautolog.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from tautolog.protocol.messages.txn_offset_commit import TxnOffsetCommitRequest
from tautolog.protocol.messages.write_txn_markers import WriteTxnMarkersRequest, WriteTxnMarkersResponse
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee

_NEW_EPOCH_SINCE: Final = 5
_OWN_EPOCHS: Final = 2
"""The transaction version in which each transaction has its own epoch."""
_OPEN: Final = (State.ONGOING, *DECIDED)


def repeats_init(old: Transaction, new: Transaction) -> bool:
    """Whether an InitProducerId has returned the unused epoch that its producer had been given before.

    It need not fence anybody. The previous epoch is still valid, so no other producer has taken the id since then.
    """
    is_unused = old.state is State.EMPTY or (old.new_epochs and old.state not in _OPEN)
    has_previous = old.last_epoch == old.epoch - 1 >= 0 or (old.epoch == 0 and old.previous_producer_id >= 0)
    is_same = (new.identity, new.last_epoch) == (old.identity, old.last_epoch)
    return new.state is State.EMPTY and is_unused and has_previous and is_same


def _is_write_of(body: TxnOffsetCommitRequest, entry: Entry) -> bool:
    """Whether a batch has only offsets of this request. Its producer may also get a marker, or write other offsets."""
    batch = entry.batch
    if batch.is_control or (batch.producer_id, batch.producer_epoch) != (body.producer_id, body.producer_epoch):
        return False
    wanted = {part.committed_offset for topic in body.topics for part in topic.partitions}
    return all(record.value and read_offset(record.value).offset in wanted for record in entry.records)


class Transactions(Rule):
    """Follows the records of `__transaction_state`, and compares the partitions and the answers with them."""

    requests = (
        InitProducerIdRequest,
        AddPartitionsToTxnRequest,
        AddOffsetsToTxnRequest,
        EndTxnRequest,
        TxnOffsetCommitRequest,
        WriteTxnMarkersRequest,
    )

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._decoded: dict[bytes, Transaction] = {}
        self._owners: dict[int, str | None] = {}
        """The transactional id that has got each producer id. None stands for an idempotent producer."""
        self._committed: dict[int, Transaction] = {}
        """The last committed state of each producer id."""
        self._decisions: dict[tuple[int, int, bool], Transaction] = {}
        """The committed decisions, by producer id, epoch and whether they commit."""
        self._replaced: set[tuple[str, int, int]] = set()
        """The producers whose open transaction a successor has asked to abort."""
        self._seen_open_ms: dict[tuple[Node, str, int], int] = {}
        """When a transaction has reached the log of a process, by its transactional id and its start."""
        self._lost = False

    def watch(self, node: Node) -> None:
        """Notice whom an InitProducerId replaces. That is not known at its arrival, because it may wait for a block of ids."""

        def init(init: Callable[..., None], name: str, *rest: Any) -> None:
            if current := self._current(node, name):
                self._replaced.add((name, current[2].producer_id, current[2].epoch))
            init(name, *rest)

        probes.TRANSACTIONS_INIT.around(node.broker.transactions, init)

    # the log of the coordinator

    def _state(self, entry: Entry) -> Transaction | None:
        record = entry.records[0]
        if record.key is None or record.value is None:
            return None
        if (found := self._decoded.get(record.key + record.value)) is None:
            found = self._decoded[record.key + record.value] = read_transaction(read_key(record.key), record.value)
        return found

    @staticmethod
    def _last(replica: Replica, key: bytes | None) -> Entry | None:
        return next((one for one in reversed(replica.entries) if one.records and one.records[0].key == key), None)

    def _current(self, node: Node, name: str) -> tuple[Replica, Entry, Transaction] | None:
        """The last record of a transactional id in the log of this node."""
        replica = coordinator_log(node, TRANSACTIONS_TOPIC, name)
        entry = replica and self._last(replica, transaction_key(name))
        state = entry and self._state(entry)
        return (replica, entry, state) if replica and entry and state else None

    def replicating(self, replica: Replica, entry: Entry) -> None:
        """Note when a possible coordinator learns of an open transaction."""
        if replica.committed.topic == TRANSACTIONS_TOPIC and entry.records:
            self._note_open(replica.node, self._state(entry))

    def _note_open(self, node: Node, state: Transaction | None) -> None:
        if state is not None and state.state is State.ONGOING:
            self._seen_open_ms.setdefault((node, state.transactional_id, state.started_ms), node.now_ms)

    def _longest_open_ms(self, node: Node, state: Transaction) -> int:
        """The age of a transaction by the monotonic clock, or by any time of day that the process has had meanwhile."""
        seen_ms = self._seen_open_ms.get((node, state.transactional_id, state.started_ms), node.started_ms)
        return max(node.now_ms - seen_ms, node.highest_wall_ms(seen_ms) - state.started_ms)

    def appending(self, replica: Replica, entry: Entry) -> None:
        """Check a new state, a marker, or the first batch of a transaction."""
        batch = entry.batch
        if replica.committed.topic == TRANSACTIONS_TOPIC:
            last = self._last(replica, entry.records[0].key)
            self._check_change(replica, self._state(last) if last else None, self._state(entry))
            self._note_open(replica.node, self._state(entry))
        elif self._lost or not batch.is_transactional:
            return
        elif batch.is_control:
            self._check_marker(replica, entry)
        elif batch.producer_id not in replica.open and replica.leader_epoch == replica.committed.leader_epoch:
            state = self._committed.get(batch.producer_id)
            partition = replica.committed.topic, replica.committed.partition
            if state and state.state is State.ONGOING and batch.producer_epoch < state.epoch:
                text = f"a batch of epoch {batch.producer_epoch} joins the transaction of epoch {state.epoch}, at {entry.base}"
                replica.fail(text, Guarantee.FENCED_PRODUCER)
            if state is None or state.state not in _OPEN or partition not in state.partitions:
                text = f"producer {batch.producer_id} begins a transaction at offset {entry.base} that no coordinator will end"
                replica.fail(text, Guarantee.ATOMIC_TRANSACTIONS)

    def _check_change(self, replica: Replica, old: Transaction | None, new: Transaction | None) -> None:
        node = replica.node
        if new is None:
            expiration_ms = node.broker.config.get_int("transactional.id.expiration.ms")
            if old and (old.state in _OPEN or self.observer.latest_wall_ms - old.updated_ms < expiration_ms):
                text = f"the transactional id {old.transactional_id} expires too early, in the state {old.state.title}"
                node.fail(text, Guarantee.NO_EARLY_EXPIRY)
            return
        name, highest_epoch = new.transactional_id, node.broker.limits.highest_producer_epoch
        for producer_id in {new.producer_id, new.next_producer_id} - {-1}:
            if old is None or producer_id not in {old.producer_id, old.next_producer_id}:
                self._give_out(node, producer_id, name)
        if old is None:
            return
        if old.producer_id != new.producer_id:
            if not old.is_exhausted(highest_epoch):
                text = f"transaction {name} gets another producer id, although {old.producer_id} has epochs left"
                node.fail(text, Guarantee.FENCED_PRODUCER)
            return
        body = node.request and node.request.body
        ends = isinstance(body, EndTxnRequest) and body.transactional_id == name
        # Only an end that the producer has asked for can keep its epoch, because it must learn of each other one.
        fences = (new.state is State.EMPTY and not repeats_init(old, new)) or (new.state in DECIDED and not ends)
        held = min(old.epoch, highest_epoch)  # no producer gets the epoch after the last one
        if new.epoch < max(old.epoch, held + fences):
            text = f"transaction {name} goes to {new.state.title} with epoch {new.epoch}, after epoch {old.epoch}"
            node.fail(text, Guarantee.FENCED_PRODUCER)
        if new.state is State.ONGOING is old.state and new.started_ms != old.started_ms:
            node.fail(f"the timeout of transaction {name} begins again", Guarantee.PROGRESS)
        if isinstance(body, EndTxnRequest) and ends and new.state in DECIDED:
            if (body.producer_id, body.producer_epoch) != (old.producer_id, held):
                text = f"an EndTxn of epoch {body.producer_epoch} ends transaction {name} of epoch {old.epoch}"
                node.fail(text, Guarantee.FENCED_PRODUCER)
        elif new.state is State.PREPARE_ABORT and new.next_producer_id < 0:
            open_ms = self._longest_open_ms(node, old)
            if open_ms < old.timeout_ms - 2 and (name, old.producer_id, old.epoch) not in self._replaced:
                text = f"transaction {name} is aborted after {open_ms} ms, but its timeout is {old.timeout_ms} ms"
                node.fail(text, Guarantee.NO_EARLY_EXPIRY)

    def _give_out(self, node: Node, producer_id: int, name: str | None) -> None:
        if producer_id in self._owners:
            first, second = (one or "an idempotent producer" for one in (self._owners[producer_id], name))
            node.fail(f"the producer id {producer_id} is given to {first}, and again to {second}", Guarantee.UNIQUE_IDS)
        self._owners[producer_id] = name

    def committing(self, replica: Replica, entry: Entry) -> None:
        """Remember the committed states. A complete transaction is open in none of its partitions."""
        if replica.committed.topic != TRANSACTIONS_TOPIC or not entry.records or not (state := self._state(entry)):
            return
        completes = state.state in {State.COMPLETE_COMMIT, State.COMPLETE_ABORT}
        before = self._committed.get(state.producer_id)
        if completes and before is None:  # the epochs of its producer id were used up
            before = self._committed.pop(state.previous_producer_id, None)
        self._remember(state)
        image = replica.node.broker.image
        for topic, index in before.partitions if before and completes and not self._lost else ():
            known = image.topics.get(topic)
            committed = known and self.observer.committed.get((known.topic_id, index))
            if before and committed and not committed.unclean and before.producer_id in committed.open:
                text = f"transaction {state.transactional_id} is complete, but {topic}-{index} has no committed marker"
                replica.node.fail(text, Guarantee.ATOMIC_TRANSACTIONS)

    def _remember(self, state: Transaction) -> None:
        self._committed[state.producer_id] = state
        if state.state in DECIDED:
            self._decisions[state.producer_id, state.epoch, state.state in COMMITTED] = state

    def began_again(self, committed: Committed) -> None:
        """If committed states are lost, the partitions may have transactions that no coordinator knows."""
        if committed.topic == TRANSACTIONS_TOPIC:
            self._lost = self._lost or committed.lost
            for entry in committed.entries:
                if entry.records and (state := self._state(entry)):
                    self._remember(state)

    # markers

    def _check_marker(self, replica: Replica, marker: Entry) -> None:
        batch, asked = marker.batch, replica.node.request
        if asked and isinstance(asked.body, WriteTxnMarkersRequest):
            repeats = any(one.transaction_version >= _OWN_EPOCHS for one in asked.body.markers)
            if asked.peer.listener != CONTROLLERS and not repeats:
                return  # an operator ends a transaction
        else:
            self._is_decided(replica.node, batch.producer_id, durable=True)
        decision = self._decisions.get((batch.producer_id, batch.producer_epoch, marker.commits))
        what = f"the marker of producer {batch.producer_id} and epoch {batch.producer_epoch} at offset {marker.base}"
        if decision is None:
            replica.fail(f"{what} has no committed decision", Guarantee.ATOMIC_TRANSACTIONS)
        ended = replica.open.get(batch.producer_id)
        if decision.new_epochs and ended and ended.first.batch.producer_epoch == batch.producer_epoch:
            replica.fail(f"{what} ends the transaction after its own", Guarantee.ATOMIC_TRANSACTIONS)

    def calling(self, node: Node, call: Call) -> None:
        """The coordinator sends markers only for a committed decision."""
        if isinstance(call.body, WriteTxnMarkersRequest):
            for marker in call.body.markers:
                self._is_decided(node, marker.producer_id, durable=False)  # the call itself waits for a sync

    def _is_decided(self, node: Node, producer_id: int, *, durable: bool) -> None:
        current = self._current(node, self._owners.get(producer_id) or "")
        if current is None or not current[0].leads or current[2].state not in DECIDED:
            return  # it is about to unload the transaction
        replica, entry, state = current
        if entry.end > replica.high_watermark:
            problem, guarantee = "committed", Guarantee.ATOMIC_TRANSACTIONS
        elif durable and self.observer.always and not replica.is_durable(entry.end):
            problem, guarantee = "synced", Guarantee.DURABLE
        else:
            return
        node.fail(f"transaction {state.transactional_id} gets markers before its decision is {problem}", guarantee)

    # answers

    def received(self, node: Node, asked: Asked) -> None:
        """Remember the state before the request."""
        body = asked.body
        if isinstance(body, InitProducerIdRequest) and (current := self._current(node, body.transactional_id or "")):
            asked.notes[self] = current[2]
        elif isinstance(body, TxnOffsetCommitRequest) and (log := coordinator_log(node, OFFSETS_TOPIC, body.group_id)):
            # A retry writes nothing, and waits for the batch of its first attempt.
            asked.notes[self] = log, log.last_of[body.producer_id].base if body.producer_id in log.open else log.end

    def handled(self, node: Node, asked: Asked) -> None:
        """Remember the state after the request."""
        body = asked.body
        if isinstance(body, AddPartitionsToTxnRequest):
            asked.notes[self] = [(one, self._current(node, one.transactional_id)) for one in body.transactions]
        elif isinstance(body, AddOffsetsToTxnRequest):
            waits = OFFSETS_TOPIC not in node.broker.image.topics  # for the topic, so it takes effect in a later step
            asked.notes[self] = [] if waits else [(body, self._current(node, body.transactional_id))]
        elif isinstance(body, WriteTxnMarkersRequest):
            asked.notes[self] = {
                (marker.producer_id, topic.name, index): (replica, replica.last_of.get(marker.producer_id), marker)
                for marker in body.markers
                for topic in marker.topics
                for index in topic.partition_indexes
                if (replica := node.replica(topic.name, index)) is not None
            }

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """A success agrees with the records."""
        body = asked.body
        if isinstance(answer, WriteTxnMarkersResponse):
            self._markers_written(asked, answer)
        elif not succeeded(answer):
            return
        elif isinstance(answer, InitProducerIdResponse):
            self._initialized(node, asked, answer)
        elif isinstance(answer, EndTxnResponse):
            self._ended(node, asked, answer)
        elif isinstance(body, TxnOffsetCommitRequest):
            replica, start = asked.notes.get(self, (None, 0))
            for entry in replica.between(start, replica.end) if replica else ():
                if _is_write_of(body, entry):
                    confirm(asked, replica, entry)
                    break
        else:
            for part, current in asked.notes[self]:
                state = current and current[2]
                topics = getattr(part, "topics", ())
                wanted = {(topic.name, index) for topic in topics for index in topic.partitions}
                if not state or (state.producer_id, state.epoch) != (part.producer_id, part.producer_epoch):
                    text = f"transaction {part.transactional_id} accepts partitions from epoch {part.producer_epoch}"
                    node.fail(f"{text}, but its epoch is {state and state.epoch}", Guarantee.FENCED_PRODUCER)
                if wanted and (state.state is not State.ONGOING or not wanted <= set(state.partitions)):
                    text = f"the partitions {sorted(wanted)} are confirmed, but not in the open transaction {part.transactional_id}"
                    node.fail(text, Guarantee.ATOMIC_TRANSACTIONS)

    def _initialized(self, node: Node, asked: Asked, answer: InitProducerIdResponse) -> None:
        body, identity = asked.body, (answer.producer_id, answer.producer_epoch)
        if body.transactional_id is None:
            self._give_out(node, answer.producer_id, None)
            return
        before = asked.notes.get(self)
        if before and body.producer_id < 0 and identity[0] == before.producer_id and identity[1] <= before.epoch:
            text = f"a new producer of {body.transactional_id} gets epoch {identity[1]}, after epoch {before.epoch}"
            node.fail(text, Guarantee.FENCED_PRODUCER)
        self._confirm_first(node, asked, lambda state: (state.producer_id, state.epoch) == identity)

    def _ended(self, node: Node, asked: Asked, answer: EndTxnResponse) -> None:
        body = asked.body
        raised = asked.version >= _NEW_EPOCH_SINCE
        if raised and (answer.producer_id, answer.producer_epoch) == (body.producer_id, body.producer_epoch):
            text = f"transaction {body.transactional_id} ends, but its producer keeps epoch {body.producer_epoch}"
            node.fail(text, Guarantee.FENCED_PRODUCER)
        last = self._committed.get(body.producer_id)
        if not raised and not body.committed and last and last.epoch == body.producer_epoch and last.state in COMMITTED:
            return  # the next transaction has no partition yet, so its abort decides nothing (`early_begins`)
        if (body.producer_id, body.producer_epoch + raised, body.committed) not in self._decisions and not self._lost:
            text = f"the end of transaction {body.transactional_id} is confirmed, but no such decision is committed"
            node.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)

    def _confirm_first(self, node: Node, asked: Asked, matches: Any) -> None:
        """Confirm the first record of the request's transactional id that `matches`."""
        name = asked.body.transactional_id
        replica = coordinator_log(node, TRANSACTIONS_TOPIC, name)
        if replica is None:
            return
        for entry in reversed(replica.committed.entries):
            if entry.records and (state := self._state(entry)) and state.transactional_id == name and matches(state):
                if self._lost or entry.end <= replica.durable_end or asked is node.request:
                    confirm(asked, replica, entry)
                return
        if not self._lost:
            node.fail(f"{name} gets an id and an epoch that no committed record has", Guarantee.CONFIRMED_IS_COMMITTED)

    def _markers_written(self, asked: Asked, answer: WriteTxnMarkersResponse) -> None:
        for result in answer.markers:
            for topic in result.topics:
                for part in topic.partitions:
                    found = asked.notes[self].get((result.producer_id, topic.name, part.partition_index))
                    if found is None or found[1] is None:
                        continue
                    replica, last, marker = found
                    if not part.error_code:
                        confirm(asked, replica, last)
                    elif (
                        part.error_code == ErrorCode.INVALID_PRODUCER_EPOCH
                        and last.batch.is_control
                        and last.batch.producer_epoch == marker.producer_epoch
                    ):
                        text = f"the repeated marker of producer {marker.producer_id} is refused, so its transaction cannot end"
                        replica.fail(text, Guarantee.PROGRESS)
