"""Tells the controller how far each sole replica is synced, so that a restored backup of its log is noticed.

A restored log looks intact, and a sole replica has no follower that could dispute it. It would assign the lost offsets to new
records. So the metadata keeps its synced end (`Doubts.synced_end`), and a start that finds a shorter log reports a loss
(`log_reports`). Unsynced records do not count, because an ordinary power cut may take them, and must not stop the partition.

Changed end offsets are sent at each checkpoint interval, when the broker begins to lead, and before a clean shutdown. Each costs
one metadata record.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Final, cast

import attrs

from tautolog.common.steps import ENTRY
from tautolog.core.channel import ControllerChannel
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Metadata
from tautolog.core.partition.losses.log_reports import AT_ONCE, REPORT_LOGS
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Answer, Durable, Outcome
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.messages.report_logs import ReportedLog, ReportLogsRequest, ReportLogsResponse
from tautolog.protocol.topic_partition import TopicPartition

INTERVAL: Final = "log.flush.offset.checkpoint.interval.ms"
SOON_MS: Final = 100
"""The pause in which a start opens more logs, so that they share one sync."""
STOP_MS: Final = 1000
"""A stop does not wait longer for the disk and the controller."""


@attrs.define(eq=False, repr=False, slots=False)
class SyncedEnds:
    """The reports of one broker about its `partitions`. A round that fails is not repeated, because the next one sends the same."""

    _runtime: Runtime
    _channel: ControllerChannel
    _metadata: Metadata
    _config: BrokerConfig
    _partitions: Mapping[TopicPartition, Partition]
    _node_id: int
    _timer: Timer | None = None
    _rounds: int = 0
    """The number of the newest round. An older round stops sending."""

    def leads(self, partition: Partition) -> None:
        """This broker has begun to lead a partition, or its replicas have changed."""
        if len(partition.replicas) == 1:
            self._send_within(SOON_MS if _has_new_end(partition) else self._config.get_int(INTERVAL))

    def before_stop(self, then: Action) -> None:
        """Send the last ends, and call `then` once."""
        waiting = [then]

        def end() -> None:
            if waiting:
                waiting.pop()()

        self._runtime.after(STOP_MS, end)
        self._begin(end)

    def _send_within(self, delay_ms: int) -> None:
        deadline_ms = self._runtime.now.monotonic_ms + max(delay_ms, SOON_MS)
        if self._timer is None or deadline_ms < self._timer.deadline_ms:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._runtime.timers.at(deadline_ms, self._due)

    def _due(self) -> None:
        self._timer = None
        self._send_within(self._config.get_int(INTERVAL))
        self._begin(lambda: None)

    def _begin(self, then: Action) -> None:
        self._rounds += 1
        self._runtime.slices.start("the report of synced ends", self._collecting(self._rounds, then), then)

    def _collecting(self, number: int, then: Action) -> Work:
        logs = []
        for partition in list(self._partitions.values()):
            if _has_new_end(partition):
                log = partition.log
                offsets = log.start_offset, log.high_watermark, log.end_offset
                logs.append(
                    ReportedLog(
                        partition.topic_id,
                        partition.index,
                        partition.leader_epoch,
                        *offsets,
                        [],
                        partition.was_in_sync,
                        0,
                    )
                )
            yield ENTRY
        if logs:
            self._runtime.when_durable(partial(self._send, number, logs, then), Durable.DATA)
        else:
            then()

    def _send(self, number: int, logs: list[ReportedLog], then: Action) -> None:
        own = self._metadata.image.brokers.get(self._node_id)
        if own is None or not logs or number != self._rounds:  # a later round has newer ends
            then()
            return

        def responded(outcome: Outcome) -> None:
            accepted = isinstance(outcome, Answer) and not cast("ReportLogsResponse", outcome.message).error_code
            self._send(number, logs[AT_ONCE:] if accepted else [], then)

        self._channel.send(*REPORT_LOGS, ReportLogsRequest(self._node_id, own.epoch, logs[:AT_ONCE]), responded)


def _has_new_end(partition: Partition) -> bool:
    return partition.leads and len(partition.replicas) == 1 and partition.log.end_offset != partition.doubts.synced_end
