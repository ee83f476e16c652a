"""Writes the end of transactions into their partitions.

The coordinator sends a marker to the leader of each partition, and repeats it until the leader has answered. All brokers can be leaders,
so the transaction stays in its state until the last one is back.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, cast

import attrs

from tautolog.common.text import count
from tautolog.core.channel import BrokerChannel
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.runtime.node import Answer, Outcome
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Action
from tautolog.core.transactions.transaction import State, Transaction
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from tautolog.protocol.topic_partition import TopicPartition

RELOAD_AFTER_EXCEPTION = Part.TRANSACTIONS

WRITE: Final = api_keys.WRITE_TXN_MARKERS, (1, 2)
CHANNEL: Final = "markers"
TIMEOUT_MS: Final = 5000
RETRY_MS: Final = 20, 1000
"""The first and the longest pause. Each is twice as long as the one before."""
QUIET_ROUNDS: Final = 15
"""After this number of attempts, which take about 10 s, the broker warns, because consumers with `read_committed` wait
for the marker."""

VERSIONS: Final = 1, 2
"""Without and with an epoch for each transaction."""


@attrs.define(eq=False)
class _Ending:
    """One transaction whose markers are being written. `left` are the partitions without an answer."""

    transaction: Transaction
    coordinator_epoch: int
    is_current: Callable[[], bool]
    done: Action
    left: dict[TopicPartition, None]
    answers: int = 0
    pause_ms: int = RETRY_MS[0]
    rounds: int = 0


class Markers:
    """Sends the markers of one coordinator."""

    def __init__(self, runtime: Runtime, metadata: Metadata, channel: BrokerChannel) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._channel = channel

    def write(
        self, transaction: Transaction, coordinator_epoch: int, is_current: Callable[[], bool], done: Action
    ) -> None:
        """Write the markers of a transaction, and call `done` after the last answer.

        This stops when `is_current` returns False, because then another broker is the coordinator.
        """
        self._send(_Ending(transaction, coordinator_epoch, is_current, done, dict.fromkeys(transaction.partitions)))

    def _send(self, ending: _Ending) -> None:
        if not ending.is_current():
            return
        by_leader: dict[int, dict[str, list[int]]] = {}
        for topic, index in list(ending.left):
            state = self._metadata.image.partition(topic, index)
            if state is None:  # the topic was deleted
                del ending.left[topic, index]
            else:
                by_leader.setdefault(state.leader, {}).setdefault(topic, []).append(index)
        if not ending.left:
            ending.done()
            return
        ending.answers = len(by_leader)
        for leader, topics in by_leader.items():
            body = self._request(ending, topics)
            self._channel.send_repeatable(
                leader, CHANNEL, *WRITE, body, partial(self._written, ending), usual_ms=TIMEOUT_MS
            )

    def _request(self, ending: _Ending, topics: dict[str, list[int]]) -> WriteTxnMarkersRequest:
        transaction = ending.transaction
        marker = WritableTxnMarker(
            transaction.producer_id,
            transaction.epoch,
            transaction.state is State.PREPARE_COMMIT,
            [WritableTxnMarkerTopic(name, indexes) for name, indexes in topics.items()],
            ending.coordinator_epoch,
            VERSIONS[transaction.new_epochs],
        )
        return WriteTxnMarkersRequest([marker])

    def _written(self, ending: _Ending, outcome: Outcome) -> None:
        """Note the answer of a leader (`confirm_commit_marker` and `confirm_abort_marker` in the model)."""
        # A partition that has a later transaction of this producer has ended this one, and would refuse the marker for ever.
        done = {ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH}
        if Protection.KAFKA_19999_MARKER_AGAIN in self._runtime.without:
            done = {ErrorCode.NONE}
        if isinstance(outcome, Answer):
            for topic in cast("WriteTxnMarkersResponse", outcome.message).markers[0].topics:
                for answer in topic.partitions:
                    if answer.error_code in done:
                        ending.left.pop((topic.name, answer.partition_index), None)
                    if answer.error_code == ErrorCode.INVALID_PRODUCER_EPOCH:
                        partition = f"{topic.name}-{answer.partition_index}"
                        name = ending.transaction.transactional_id
                        self._runtime.report(
                            "warning",
                            f"{partition} rejected the marker of transaction {name}, because it knows a later producer epoch; "
                            "this is normal for a retried marker, but if read_committed consumers stall, see `tautolog transaction list --hanging`",
                        )
        ending.answers -= 1
        if ending.answers == 0:
            again = partial(self._send, ending)
            if ending.left:
                ending.rounds += 1
                if ending.rounds == QUIET_ROUNDS:
                    self._warn(ending)
                self._runtime.after(ending.pause_ms, again)
                ending.pause_ms = min(2 * ending.pause_ms, RETRY_MS[1])
            else:
                again()

    def _warn(self, ending: _Ending) -> None:
        topic, index = next(iter(ending.left))
        name = ending.transaction.transactional_id
        text = (
            f"transaction {name[:200]!r} cannot complete: its marker is still missing "
            f"in {count(len(ending.left), 'partition')}, such as {topic}-{index}; see `tautolog cluster health`"
        )
        self._runtime.report("warning", text)
