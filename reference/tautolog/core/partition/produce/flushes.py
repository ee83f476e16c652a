"""Syncs the log of a partition ahead of `--fsync`: because its topic demands it, or because another log will refer to its records.

A step cannot wait for the disk, so such a batch is *held* until the sync has ended: the high watermark stays below it, its producer gets no
response, and a follower does not tell its leader that it has the batch. So a batch that each replica holds is committed only when it is
durable on each in-sync replica. The sync covers only the logs that somebody waits for (`tautolog.net.server.durability`), and
a follower keeps fetching its other partitions (`follower/flushing.py`).

`flush.messages` holds the batch that reaches it, because Kafka syncs inside that append. `flush.ms` holds nothing. It only limits how
long a record stays unsynced.

**The order of the syncs with `--fsync interval`.** The periodic sync makes the logs durable one by one, so a power cut takes a different
suffix of each. A transaction spans several logs. Each of its writes begins only when the previous one is committed, and each replica holds
all of them (`SyncOrder.holds`). So they become durable in this order:

1. The partition's entry in the transaction, in `__transaction_state`. AddPartitionsToTxn and the leader's verification wait for its
   commit. Records that outlived their entry would get no marker, and the transaction would hang.
2. The records, and the offsets in `__consumer_offsets`. Produce and TxnOffsetCommit wait for their commit, and the client waits for these
   responses before it commits. A decision that outlived them would commit half a transaction.
3. The decision. `TransactionCoordinator._write_markers` waits for its commit. If a commit marker outlived it, the coordinator would abort
   the other partitions.
4. The markers. WriteTxnMarkers waits for their commit. After a completion that outlived a marker, nobody would write that marker again.
5. The completion. If it is lost, the coordinator repeats the markers. No later transaction of this producer has records yet, because
   its entry follows the completion in the same log.

A killed process leaves its unsynced writes in the page cache, where its successor finds them. So a log that is opened holds all that it
does not know to be committed (`SyncOrder.holds_recovered`).

Share groups need an order, too. These syncs are on the leader alone, because a follower cannot tell which batches they concern. After
a power cut of all replicas, the election prefers the longest log.

* A record is durable before a share state names it (`ShareLeader._write_state`). Otherwise the group would skip the next record at its offset.
* A group's intent to initialize or delete a state is durable before the request (`Journal.after_flush`), and the changed state before the
  response (`ShareCoordinator._write`). Otherwise the group could rely on a state that does not exist.
* The group's record that a state exists is durable before a member gets the partition (`ShareHeartbeats._initialized`).
  Otherwise the group would initialize the state again, and so reset its progress.
* A dead letter is durable before its record is archived. Here each replica holds the batches, because the topic has a config for it.

The other references need no sync here. A committed offset is limited when it is read (`tautolog.core.groups.offset_limits`). Producer states
are rebuilt from the batches of their own log. The cleaner reads only segments below the recovery point, so a record that replaces another one
is durable. A log that ends before its remote segments continues after them (`tautolog.core.remote.restarting`).

`--fsync always` needs none of this, not even for the two configs. There a follower's fetch and a coordinator's response
wait for all earlier writes, and a commit for the leader's sync (`durable_end.py`). `--fsync never` guarantees no order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Final

from tautolog.core.errors import require
from tautolog.core.log.config import LogConfig
from tautolog.core.log.log import Log
from tautolog.core.metadata.image import Topic
from tautolog.core.metadata.names import INTERNAL, TRANSACTIONS_TOPIC
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.records.batch import TRANSACTIONAL, Batch

NEVER: Final = 2**63 - 1
"""The default of both configs."""


def wants_flushes(config: LogConfig) -> bool:
    """Whether a topic sets one of the two configs."""
    return config.flush_messages != NEVER or config.flush_ms != NEVER


class SyncOrder:
    """Which batches of a topic each replica holds with `--fsync interval`."""

    __slots__ = ("_holds_all", "_is_internal", "runtime")

    def __init__(self, runtime: Runtime, topic: Topic) -> None:
        self.runtime = runtime
        takes_dead_letters = topic.configs.get("errors.deadletterqueue.group.enable", "").strip().lower() == "true"
        self._holds_all = topic.name == TRANSACTIONS_TOPIC or takes_dead_letters
        self._is_internal = topic.name in INTERNAL

    @classmethod
    def of(cls, runtime: Runtime, topic: Topic) -> SyncOrder | None:
        """Return the order for a topic, or None if `--fsync` needs none."""
        if Protection.TRANSACTION_SYNC_ORDER in runtime.without:
            return None
        return cls(runtime, topic) if runtime.syncs_at_intervals else None

    def holds(self, batches: Sequence[Batch]) -> bool:
        """Whether another log will refer to one of these batches. Markers are transactional batches, too."""
        for batch in batches:  # `any` is slower, and each append pays for this
            if batch.attributes & TRANSACTIONAL:
                return True
        return self._holds_all

    def holds_recovered(self, log: Log) -> bool:
        """Whether a log that was just opened may have batches that were held, and that are still not durable."""
        transactional = (
            producer.current_txn_first_offset >= 0 or producer.coordinator_epoch >= 0
            for producer in log.producers.producers.values()
        )
        return log.checkpoints.recovery_point < log.end_offset and (
            self._holds_all or self._is_internal or any(transactional)
        )


class Flushes:
    """The syncs of the log in `folder`, which is durable below `durable_to`. `released` is called when held records have become durable."""

    __slots__ = ("_covered_to", "_end_offset", "_folder", "_released", "_runtime", "_timer", "held")

    def __init__(self, runtime: Runtime, folder: str, durable_to: int, released: Action) -> None:
        self.held: deque[int] = deque()
        """The first offset of each append that waits for its sync."""
        self._runtime = runtime
        self._folder = folder
        self._released = released
        self._covered_to = self._end_offset = durable_to  # the syncs that have been requested cover all records below
        self._timer: Timer | None = None

    def appended(self, first_offset: int, end_offset: int, config: LogConfig, *, hold: bool = False) -> None:
        """The log has new records between these offsets. With `hold`, they are held whatever the configs say."""
        self._covered_to = min(self._covered_to, first_offset)  # it is lower after a truncation
        self._end_offset = end_offset
        if hold or end_offset - self._covered_to >= config.flush_messages:
            self.held.append(first_offset)
            self._sync(self._release)
        elif end_offset > self._covered_to and config.flush_ms != NEVER:
            deadline_ms = self._runtime.now.monotonic_ms + max(config.flush_ms, 0)
            if self._timer is None or deadline_ms < self._timer.deadline_ms:  # earlier after a change of the config
                self._cancel()
                self._timer = self._runtime.timers.at(deadline_ms, partial(self._sync, lambda: None))

    def close(self) -> None:
        """Forget the partition, because a reference cycle would keep it in memory."""
        self._released = lambda: None

    def _sync(self, then: Action) -> None:
        self._cancel()
        self._covered_to = self._end_offset
        self._runtime.sync_folder(self._folder, then)

    def _cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _release(self) -> None:
        require(self.held, "each sync releases the append that has requested it", self._folder)
        self.held.popleft()
        self._released()
