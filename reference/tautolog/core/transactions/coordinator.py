"""The transaction coordinator: the transactional ids of this broker (KIP-98, KIP-890).

A producer with a transactional id gets a producer id and an epoch. A later producer with the same id gets the next epoch, which fences the
earlier one. When a transaction ends, the coordinator first writes its decision into `__transaction_state`. When this record is committed,
the client gets its answer, and `markers` writes the end into each partition. The state is in `transaction`, and the model `transactions`
explains why this is correct. `tautolog.core.partition.produce.flushes` has the order in which these writes become durable.

While markers are missing, each request of the producer gets CONCURRENT_TRANSACTIONS, whatever its id and epoch. The producer already
has the identity of its next transaction then, and any other error would be fatal for it (KAFKA-18464, KAFKA-18660). Only the begin of that
transaction may wait for the markers instead (`early_begins`).

A transaction that is open for longer than its timeout is aborted.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, TypeAlias

import attrs

from tautolog.common.steps import ENTRY, RECORD
from tautolog.core.channel import BrokerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.coordinator.backlog import RETRY_MS
from tautolog.core.coordinator.journal import Journal, Replay, partition_of
from tautolog.core.coordinator.partitioned import Partitioned
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.replicas import Replicas
from tautolog.core.producer_ids import ProducerIds
from tautolog.core.runtime.clock import ExpiryCheck
from tautolog.core.runtime.node import Durable
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Job, Work
from tautolog.core.runtime.timers import Action, Timer, TimerName
from tautolog.core.transactions.early_begins import EarlyBegins
from tautolog.core.transactions.markers import Markers
from tautolog.core.transactions.records import read_key, read_transaction, transaction_key, transaction_value
from tautolog.core.transactions.transaction import COMMITTED, DECIDED, NO_EPOCH, NO_ID, State, Transaction, check_change
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.records.errors import RecordsError
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.TRANSACTIONS

MARKERS_WAIT_MS: Final = 1000
"""The longest time for which a response waits for markers."""
_WRITE: Final = 10 * RECORD
"""The cost of one write, or of one request for markers."""


class ProducerIdentity(NamedTuple):
    """The producer id and the epoch of a producer, or the reason why it has none."""

    error: ErrorCode
    producer_id: int = NO_ID
    epoch: int = -1


Then: TypeAlias = Callable[[ProducerIdentity], None]


class TransactionCoordinator:
    """The transactional ids of this broker."""

    def __init__(
        self,
        runtime: Runtime,
        metadata: Metadata,
        config: BrokerConfig,
        replicas: Replicas,
        channel: BrokerChannel,
        producer_ids: ProducerIds,
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._highest_epoch = runtime.limits.highest_producer_epoch
        self._producer_ids = producer_ids
        self._markers = Markers(runtime, metadata, channel)
        self._timeouts: dict[str, Timer] = {}
        self._early = EarlyBegins(runtime)
        self._started = False
        self._expiry: Job | None = None
        self.journal = Journal(
            runtime,
            metadata,
            config,
            replicas,
            topic=TRANSACTIONS_TOPIC,
            load=self._load,
            unload=self._unload,
            independent=True,
        )
        self.transactions: Partitioned[str, Transaction] = Partitioned(self.journal.partitions)

    # loading

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata."""
        if not self._started:
            self._started = True
            self._expire_later()
        self.journal.changed(changes)

    def reload(self) -> None:
        """Load all transactions from the log again, because an exception may have left them half changed."""
        self.journal.reload()

    def _unload(self, index: int | None) -> Work:
        for name in self.transactions.keys_in(index):
            if name in self.transactions:
                self._remember(name, None)
            yield RECORD

    def _load(self, index: int, replay: Replay) -> Work:
        """Coordinate the transactions of a partition: continue those whose end is decided, and watch the open ones."""
        count = self.journal.partitions()
        for key, value in replay.latest.items():
            yield 2 * RECORD + len(value) // 4
            what = f"the record at offset {replay.offsets[key]}"
            try:
                name = read_key(key)
                what = f"the state of the transactional id {name[:200]!r}"
                transaction = read_transaction(name, value)
            except RecordsError as error:
                replay.skip(what, error)
                continue
            if partition_of(name, count) != index:
                replay.skip(what, "it belongs to another partition")
                continue
            self._remember(name, transaction)
            if transaction.state in DECIDED:
                self._runtime.reached.add(Situation.INHERITED_DECISION)
                self._write_markers(transaction)
            if transaction.state in (State.ONGOING, *DECIDED):
                yield _WRITE  # so that not all of them end in the same later step

    def _remember(self, name: str, transaction: Transaction | None) -> None:
        """Replace the state of a transactional id. None removes it."""
        timer = self._timeouts.pop(name, None)
        if timer is not None:
            timer.cancel()
        if transaction is None or transaction.state not in COMMITTED:
            self._early.forget(name)
        if transaction is None:
            del self.transactions[name]
            return
        self.transactions[name] = transaction
        if transaction.state is State.ONGOING:
            open_ms = max(0, self._runtime.now.wall_ms - transaction.started_ms)  # a clock may have been ahead
            left_ms = max(0, transaction.timeout_ms - open_ms)
            self._timeouts[name] = self._runtime.after(left_ms, partial(self._time_out, transaction))

    def _write(self, transaction: Transaction) -> ErrorCode:
        """Write a new state to the log, and then use it."""
        name = transaction.transactional_id
        check_change(self.transactions.get(name), transaction)
        error = self.journal.write(name, [(transaction_key(name), transaction_value(transaction))])
        if not error:
            self._remember(name, transaction)
        return error

    def _not_ready(self, name: str) -> ErrorCode:
        """Return an error if no request for this transactional id can be answered now."""
        error = self.journal.check(name) if name else ErrorCode.INVALID_REQUEST
        transaction = self.transactions.get(name)
        if not error and transaction is not None and transaction.state in DECIDED:
            return ErrorCode.CONCURRENT_TRANSACTIONS
        return error

    # InitProducerId

    def init(self, name: str, timeout_ms: int, known_as: tuple[int, int], then: Then) -> None:
        """Give a new producer its id and epoch (`init_producer_id` in the model).

        `known_as` is the id and epoch of a producer that continues after an error, or has -1.
        """
        error = self._not_ready(name)
        transaction = self.transactions.get(name)
        if error:
            then(ProducerIdentity(error))
        elif transaction is None:
            self._with_new_id(then, lambda new_id: self._create(name, timeout_ms, new_id, known_as, then))
        elif known_as[0] != NO_ID and not _is_current(transaction, *known_as, self._highest_epoch):
            # A producer that was replaced must not take the id back from its successor by recovering from an error (KIP-360).
            then(ProducerIdentity(ErrorCode.PRODUCER_FENCED))
        elif known_as[0] != NO_ID and known_as != transaction.identity and transaction.epoch <= self._highest_epoch:
            self._init_again(transaction, timeout_ms, then)
        elif transaction.state is State.ONGOING:
            # Nobody knows whether the open transaction is whole, so it is aborted. The client tries again, and gets its epoch then.
            self._fence(transaction, last_epoch=known_as[1])
            then(ProducerIdentity(ErrorCode.CONCURRENT_TRANSACTIONS))
        elif transaction.is_exhausted(self._highest_epoch):
            self._with_new_id(then, lambda new_id: self._replace_id(transaction, timeout_ms, new_id, known_as, then))
        else:
            # The next epoch fences the earlier producer, which may only be paused. It may repeat this request with its old epoch
            # only if it has asked for the new one itself.
            following = transaction.raised(self._highest_epoch)
            if Protection.KIP_98_INIT_PRODUCER_ID_EPOCH in self._runtime.without:
                following = transaction
            last_epoch = transaction.epoch if known_as[0] != NO_ID else NO_EPOCH
            self._begin(attrs.evolve(following, last_epoch=last_epoch), timeout_ms, then)

    def _init_again(self, transaction: Transaction, timeout_ms: int, then: Then) -> None:
        """The producer has its new epoch already: from the end of its last transaction, or with a lost response.

        The request may also be a late copy. So it changes nothing once a transaction has begun in the new epoch.
        """
        is_unused = transaction.state is State.EMPTY or (
            transaction.new_epochs and transaction.state is not State.ONGOING
        )
        if is_unused and (transaction.state, transaction.timeout_ms) != (State.EMPTY, timeout_ms):
            self._begin(transaction, timeout_ms, then)
        else:
            then(ProducerIdentity(ErrorCode.NONE, *transaction.identity))

    def _with_new_id(self, then: Then, action: Callable[[int], None]) -> None:
        def taken(new_id: int | ErrorCode) -> None:
            if isinstance(new_id, ErrorCode):
                then(ProducerIdentity(new_id))
            else:
                action(new_id)

        self._producer_ids.take(taken)

    def _create(self, name: str, timeout_ms: int, new_id: int, known_as: tuple[int, int], then: Then) -> None:
        if name in self.transactions or self.journal.check(name):  # changed while this request waited for the id
            self.init(name, timeout_ms, known_as, then)
        else:
            self._begin(Transaction(name, new_id, 0, timeout_ms, self._runtime.now.wall_ms), timeout_ms, then)

    def _replace_id(
        self, transaction: Transaction, timeout_ms: int, new_id: int, known_as: tuple[int, int], then: Then
    ) -> None:
        if self.transactions.get(transaction.transactional_id) is not transaction:
            self.init(transaction.transactional_id, timeout_ms, known_as, then)
        else:
            fresh = transaction.with_id(new_id)
            if known_as[0] == NO_ID:  # the last producer has not asked for this id
                fresh = attrs.evolve(fresh, previous_producer_id=NO_ID)
            self._begin(fresh, timeout_ms, then)

    def _begin(self, transaction: Transaction, timeout_ms: int, then: Then) -> None:
        now_ms = self._runtime.now.wall_ms
        fresh = attrs.evolve(transaction, state=State.EMPTY, timeout_ms=timeout_ms, updated_ms=now_ms, started_ms=-1)
        error = self._write(fresh)
        then(ProducerIdentity(error) if error else ProducerIdentity(ErrorCode.NONE, fresh.producer_id, fresh.epoch))

    # AddPartitionsToTxn and AddOffsetsToTxn

    def check(self, name: str, producer_id: int, epoch: int) -> Transaction | ErrorCode:
        """Return the state of a transactional id, if this is its current producer and its last transaction has ended."""
        error = self._not_ready(name)
        if error:
            return error
        transaction = self.transactions.get(name)
        if transaction is None or transaction.producer_id != producer_id:
            return ErrorCode.INVALID_PRODUCER_ID_MAPPING
        # A batch of an ended transaction would otherwise be committed with the next one.
        late = epoch != transaction.epoch
        if Protection.KIP_890_PRODUCE_EPOCH in self._runtime.without:
            late = False
        return ErrorCode.PRODUCER_FENCED if late or epoch > self._highest_epoch else transaction

    def too_early(self, name: str, identity: tuple[int, int], connection: int, again: Action, refuse: Action) -> None:
        """`check` has returned CONCURRENT_TRANSACTIONS for a client. Handle its request `again`, or `refuse` it (see `early_begins`)."""
        if self.transactions[name].identity == identity:
            self._early.wait(name, connection, again, refuse)
        else:
            refuse()

    def add(self, transaction: Transaction, partitions: Sequence[TopicPartition], *, new_epochs: bool) -> ErrorCode:
        """Add partitions to a transaction, or begin one with them (`add_partition` in the model). Call `check` first."""
        ongoing = transaction.state is State.ONGOING
        known = transaction.partitions if ongoing else ()
        added = tuple(partition for partition in dict.fromkeys(partitions) if partition not in transaction.open_in)
        if not added and ongoing:
            return ErrorCode.NONE
        now_ms = self._runtime.now.wall_ms
        return self._write(
            attrs.evolve(
                transaction,
                state=State.ONGOING,
                partitions=known + added,
                started_ms=transaction.started_ms if ongoing else now_ms,
                updated_ms=now_ms,
                new_epochs=new_epochs,
            )
        )

    # EndTxn

    def end(
        self, name: str, producer_id: int, epoch: int, *, commit: bool, new_epoch: bool, connection: int, then: Then
    ) -> None:
        """Commit or abort a transaction (`prepare_commit` and `prepare_abort` in the model).

        With `new_epoch`, the producer gets a new epoch. Then it may also abort a transaction that the coordinator does not
        know, because a late record could begin it (`abort_unknown_transaction` in the model).
        """
        error = self._not_ready(name)
        transaction = self.transactions.get(name)
        if error or transaction is None:
            then(ProducerIdentity(error or ErrorCode.INVALID_PRODUCER_ID_MAPPING))
            return
        state = transaction.state
        ended = state not in {State.EMPTY, State.ONGOING}
        other_epoch = epoch != transaction.epoch
        if Protection.KAFKA_17754_END_TXN_EPOCH in self._runtime.without and state is State.ONGOING:
            other_epoch = False

        if (
            new_epoch
            and ended
            and transaction.new_epochs
            and transaction.repeats(producer_id, epoch, self._highest_epoch)
        ):
            self._end_in_previous_epoch(transaction, then, commit=commit)
        elif transaction.producer_id != producer_id:
            then(ProducerIdentity(ErrorCode.INVALID_PRODUCER_ID_MAPPING))
        elif other_epoch or epoch > self._highest_epoch:
            # The sender was replaced, or this is a late copy of an earlier request, which would end the next transaction half
            # way (KAFKA-17754).
            then(ProducerIdentity(ErrorCode.PRODUCER_FENCED))
        elif state is State.ONGOING:
            if commit and not new_epoch:
                self._early.committed(name, connection)
            self._decide(transaction, then, commit=commit, new_epoch=new_epoch)
        elif new_epoch and commit:
            # No transaction has begun in this epoch, so there is nothing to commit.
            then(ProducerIdentity(ErrorCode.INVALID_TXN_STATE))
        elif new_epoch:
            # The producer gives up a transaction whose first batch may still be on its way. The new epoch fences that batch.
            self._abort_empty(transaction, then)
        else:
            then(self._end_without_transaction(transaction, epoch, commit=commit))

    def _end_without_transaction(self, transaction: Transaction, epoch: int, *, commit: bool) -> ProducerIdentity:
        """Answer a producer whose transactions all have the same epoch, while none is open."""
        if not commit and transaction.transactional_id in self._early:
            # The transaction has no partitions, so nothing is left to abort.
            return ProducerIdentity(ErrorCode.NONE, transaction.producer_id, epoch)
        if transaction.state is State.EMPTY:
            return ProducerIdentity(ErrorCode.INVALID_TXN_STATE)
        return _repeated_end(transaction, commit=commit)  # the request can only repeat the last end

    def _end_in_previous_epoch(self, transaction: Transaction, then: Then, *, commit: bool) -> None:
        """Answer a producer that does not know the epoch after its transaction: its answer was lost, or the coordinator has aborted it."""
        if commit and transaction.state is State.COMPLETE_ABORT:
            # Applications start again after this error, but treat INVALID_TXN_STATE as their own bug (KAFKA-20785).
            then(ProducerIdentity(ErrorCode.PRODUCER_FENCED))
        elif transaction.epoch > self._highest_epoch:
            # The abort has used the last epoch. It did not take a new id, because a timeout must not wait for the controller.
            self._abort_empty(transaction, then)
        else:
            then(_repeated_end(transaction, commit=commit))

    def _abort_empty(self, transaction: Transaction, then: Then) -> None:
        empty = attrs.evolve(transaction, state=State.ONGOING, partitions=(), started_ms=self._runtime.now.wall_ms)
        self._decide(empty, then, commit=False, new_epoch=True)

    def _decide(self, transaction: Transaction, then: Then, *, commit: bool, new_epoch: bool) -> None:
        """Write the decision to the log. If the epochs of the producer are used up, it gets a new id first."""
        before = self.transactions[transaction.transactional_id]

        def replace(new_id: int) -> None:
            if self.transactions.get(transaction.transactional_id) is before:
                self._prepare(attrs.evolve(raised, next_producer_id=new_id), then, commit=commit)
            else:
                then(ProducerIdentity(ErrorCode.CONCURRENT_TRANSACTIONS))

        raised = attrs.evolve(
            transaction.raised(self._highest_epoch) if new_epoch else transaction, new_epochs=new_epoch
        )
        if new_epoch and transaction.is_exhausted(self._highest_epoch):
            self._with_new_id(then, replace)
        else:
            self._prepare(raised, then, commit=commit)

    def _prepare(self, transaction: Transaction, then: Then, *, commit: bool) -> None:
        now_ms = self._runtime.now.wall_ms
        state = State.PREPARE_COMMIT if commit else State.PREPARE_ABORT
        decided = attrs.evolve(transaction, state=state, updated_ms=now_ms)
        error = self._write(decided)
        if error:
            then(ProducerIdentity(error))
            return
        # The answer need not wait for the markers: when the decision is committed, each later coordinator carries it out.
        following = decided.completed(now_ms=now_ms)
        identity = ProducerIdentity(ErrorCode.NONE, following.producer_id, following.epoch)
        if self._runtime.syncs_at_intervals and len(self._metadata.image.brokers) == 1:
            self._respond_after_markers(decided, identity, then)
        else:
            self._write_markers(decided)
            then(identity)

    def _respond_after_markers(self, decided: Transaction, identity: ProducerIdentity, then: Then) -> None:
        """On a single broker, a client sees the end of its transaction as soon as it has the response, and users' tests rely on that.

        With `--fsync interval` the markers wait for a sync, so the response does, too. The next transaction would wait for it anyway.
        """
        waiting = [then]

        def respond() -> None:
            timer.cancel()
            if waiting:
                is_current = self.transactions.get(decided.transactional_id) is decided
                waiting.pop()(identity if is_current else ProducerIdentity(ErrorCode.NOT_COORDINATOR))

        timer = self._runtime.after(MARKERS_WAIT_MS, respond)
        self._write_markers(decided, respond)

    def _time_out(self, transaction: Transaction) -> None:
        if self.transactions.get(transaction.transactional_id) is transaction:
            self._runtime.reached.add(Situation.TRANSACTION_TIMEOUT)
            name, timeout_ms = transaction.transactional_id, transaction.timeout_ms
            self._runtime.report(
                "info", f"aborting transaction {name}, because it has exceeded its timeout of {timeout_ms} ms"
            )
            self._fence(transaction)

    def _fence(self, transaction: Transaction, last_epoch: int = NO_EPOCH) -> None:
        """Abort an ongoing transaction with a new epoch, so that its producer cannot commit it (`abort_on_timeout`).

        If the producer itself has asked for this, it repeats its request with `last_epoch`.
        """
        name = transaction.transactional_id
        if self.transactions.get(name) is not transaction:
            return

        def decided(identity: ProducerIdentity) -> None:
            if identity.error and self.transactions.get(name) is transaction:
                self._timeouts[name].cancel()
                self._timeouts[name] = self._runtime.after(RETRY_MS, partial(self._fence, transaction, last_epoch))

        # The producer does not know of the abort. In the same epoch, its next batches would begin a new transaction, and it
        # would commit only the second half of its work (KAFKA-6119).
        fenced = attrs.evolve(transaction.raised(self._highest_epoch), last_epoch=last_epoch, new_epochs=True)
        if Protection.KAFKA_6119_TIMEOUT_EPOCH in self._runtime.without:
            fenced = attrs.evolve(transaction, last_epoch=NO_EPOCH, new_epochs=False)
        self._prepare(fenced, decided, commit=False)

    def _write_markers(self, transaction: Transaction, written: Action = lambda: None) -> None:
        """Write the end of a transaction into its partitions, when the decision is committed and durable.

        Before that, the next coordinator might not find the decision, and could abort what some partitions have committed.
        """
        name = transaction.transactional_id
        partition = self.journal.partition(name)
        if partition is None:
            return

        def complete() -> None:
            written()
            self._complete(transaction)

        write = partial(
            self._markers.write,
            transaction,
            partition.leader_epoch,
            lambda: self.transactions.get(name) is transaction,
            complete,
        )

        def committed(error: ErrorCode) -> None:
            if not error:  # else the partition has a new leader or was opened again, and its load continues
                self._runtime.when_durable(write, Durable.DATA, forced=False)

        self.journal.when_committed(name, committed)

    def _complete(self, transaction: Transaction) -> None:
        """All partitions have their markers (`complete_transaction` in the model)."""
        if self.transactions.get(transaction.transactional_id) is not transaction:
            return
        if self._write(transaction.completed(now_ms=self._runtime.now.wall_ms)):
            self._runtime.after(RETRY_MS, partial(self._complete, transaction))
        else:
            self._early.completed(transaction.transactional_id)

    # expiry

    def _expire_later(self) -> None:
        interval_ms = self._config.get_int("transaction.remove.expired.transaction.cleanup.interval.ms")
        self._runtime.after(interval_ms, self._expire, TimerName.TRANSACTIONAL_ID_EXPIRY)

    def _expire(self) -> None:
        self._expire_later()
        if self._expiry is None or not self._expiry.running:
            self._expiry = self._runtime.slices.start("the expiry of transactional ids", self._expiring(), self.reload)

    def _expiring(self) -> Work:
        """Remove transactional ids that were not used for `transactional.id.expiration.ms`. After a failure, the next round does."""
        expiry = self._runtime.clock.expiry(ExpiryCheck.TRANSACTIONAL_IDS)
        expiration_ms = self._config.get_int("transactional.id.expiration.ms")
        for name in list(self.transactions):
            yield ENTRY
            transaction = self.transactions.get(name)
            if (
                transaction is None
                or transaction.state in (State.ONGOING, *DECIDED)
                or not expiry.reaches(transaction.updated_ms, expiration_ms)
            ):
                continue
            if not self.journal.write(name, [(transaction_key(name), None)]):
                self._remember(name, None)
            yield _WRITE


def _repeated_end(transaction: Transaction, *, commit: bool) -> ProducerIdentity:
    """Answer an EndTxn for a transaction that has ended."""
    if (transaction.state in COMMITTED) is not commit:
        return ProducerIdentity(
            ErrorCode.INVALID_TXN_STATE
        )  # a decision is final, because consumers may have seen its markers
    return ProducerIdentity(ErrorCode.NONE, transaction.producer_id, transaction.epoch)


def _is_current(transaction: Transaction, producer_id: int, epoch: int, highest_epoch: int) -> bool:
    """Whether a producer that continues after an error is the last one with this transactional id."""
    if producer_id != transaction.producer_id:
        return producer_id == transaction.previous_producer_id and epoch >= highest_epoch and transaction.epoch == 0
    return epoch in {transaction.epoch, transaction.last_epoch}
