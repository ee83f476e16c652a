"""Holds the answer to a Produce request back until its records are as safe as `acks` demands."""

from __future__ import annotations

from bisect import bisect_right
from functools import partial
from itertools import accumulate
from operator import contains
from typing import Final, NamedTuple, TypeAlias

from tautolog.core.partition.leader import leadership
from tautolog.core.partition.partition import Partition, needed_sync
from tautolog.core.runtime.node import Durable, FirstReplies, Request
from tautolog.core.runtime.timers import Timer
from tautolog.core.services import Services
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.produce import PartitionProduceResponse, ProduceRequest, ProduceResponse
from tautolog.protocol.records.batch import Batch

ALL: Final = -1
"""The value of `acks=all`."""


class SequenceGap(NamedTuple):
    """A batch that was refused for its sequence number. This broker must confirm that it leads before it says so."""

    batch: Batch
    log_end_offset: int
    """At the time of the refusal."""


Awaited: TypeAlias = tuple[Partition, int | SequenceGap, PartitionProduceResponse]
"""A batch whose result is not yet safe: its partition, the offset after it or its gap, and its part of the response."""


class DelayedAnswer:
    """Sends `response` when all `awaited` batches are committed, or with `acks=1` are no longer held for a sync.

    After the timeout of the request it is sent anyway, with an error for the batches that are missing. These stay in the log and may
    still be committed, so such an error does not tell the client that its records are lost.

    In a bundle, the first requests are answered as soon as their own batches are safe, because a later request may be for a slow partition.
    """

    __slots__ = (
        "_after",
        "_all_replicas",
        "_answered",
        "_broker",
        "_bundle",
        "_missing",
        "_partitions",
        "_progress",
        "_response",
        "_timer",
        "_token",
    )

    def __init__(
        self,
        broker: Services,
        request: Request,
        body: ProduceRequest,
        response: ProduceResponse,
        awaited: list[Awaited],
    ) -> None:
        self._broker = broker
        self._token, self._bundle = request.token, request.bundle
        self._answered = 0
        self._progress: Timer | None = None
        self._response = response
        self._all_replicas = body.acks == ALL
        self._missing = dict(enumerate(awaited))
        self._partitions = {partition: None for partition, _, _ in awaited}
        # The response needs no further sync if the commit of each of its batches has waited for that of this leader.
        awaits_all = len(awaited) == sum([len(topic.partition_responses) for topic in response.responses])
        self._after = Durable.NOTHING if awaits_all and self._all_replicas else Durable.DATA
        self._timer = broker.after(max(body.timeout_ms, 0), self._time_out)
        for number, (partition, condition, answer) in enumerate(awaited):
            if isinstance(condition, SequenceGap):
                self._confirm(number, partition, condition, answer)
            else:
                when = partition.when_committed if self._all_replicas else partition.when_flushed
                when(condition, partial(self._ended, number, partition, answer))
        if self._bundle and len(awaited) < len(response.responses[0].partition_responses) and self._progress is None:
            self._progress = broker.after(0, self._answer_first)

    def _confirm(self, number: int, partition: Partition, gap: SequenceGap, result: PartitionProduceResponse) -> None:
        def confirmed(error: ErrorCode) -> None:
            if not error and not isinstance(partition.log.local.producers.check(gap.batch), ErrorCode):
                # Another attempt has stored the batch meanwhile. Its producer must retry, and not begin a new epoch.
                error = ErrorCode.REQUEST_TIMED_OUT
            self._ended(number, partition, result, error)

        if partition.log_end_offset > gap.log_end_offset:
            # The commit of a later record proves the same, and the later requests of a bundle wait for that anyway.
            partition.when_committed(gap.log_end_offset + 1, confirmed)
        else:
            leadership.confirm(self._broker, partition, partial(contains, self._missing, number), confirmed)

    def _ended(self, number: int, partition: Partition, answer: PartitionProduceResponse, error: ErrorCode) -> None:
        if not error and self._all_replicas and not answer.error_code and not partition.has_min_isr():
            error = ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        if error:
            refuse(answer, error)
        if answer.error_code:
            self._after = Durable.DATA
        if self._missing.pop(number, None) and not self._missing:  # after the timeout, none is missing
            self._timer.cancel()
            if self._progress is not None:
                self._progress.cancel()
            self._broker.reply(self._token, self._response, self._needed_sync())
        elif self._bundle and self._missing and self._progress is None:
            # Usually this step commits the whole bundle, and then one answer is cheaper.
            self._progress = self._broker.after(0, self._answer_first)

    def _answer_first(self) -> None:
        """Answer the requests of a bundle that come before its first missing batch."""
        self._progress = None
        missing = {_key(answer) for _, _, answer in self._missing.values()}
        parts = self._response.responses[0].partition_responses
        first = next((at for at, part in enumerate(parts) if _key(part) in missing), 0)
        count = bisect_right(list(accumulate(self._bundle)), first)
        if count > self._answered:
            self._answered = count
            self._broker.outbox.append(FirstReplies(self._token, count, self._response, self._needed_sync()))

    def _needed_sync(self) -> Durable:
        """Once a part of the response has waited for a sync, the rest does too, because it must not overtake it."""
        if self._after is Durable.NOTHING:
            self._after = needed_sync(self._partitions)
        return self._after

    def _time_out(self) -> None:
        for _, _, answer in self._missing.values():
            refuse(answer, ErrorCode.REQUEST_TIMED_OUT)
        self._missing.clear()
        self._broker.reply(self._token, self._response)


def _key(result: PartitionProduceResponse) -> tuple[int, int, int]:
    """What tells the batches of a bundle apart. Refused ones have no offset."""
    return result.index, result.base_offset, result.error_code


def refuse(answer: PartitionProduceResponse, error: ErrorCode) -> None:
    """Turn the answer for an appended batch into an error."""
    answer.error_code = error
    answer.base_offset = answer.log_start_offset = -1
