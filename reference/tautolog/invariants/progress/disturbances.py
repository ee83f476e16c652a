"""Notices the faults that keep a process from its work. After each, all times of that process start again.

A fault may begin and end between two looks, so each is learned from a record that it leaves. A pause is no disturbance,
because it does not count in `Node.running_ms`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from tautolog.core.controller.brokers import STALLED_MS
from tautolog.core.runtime.node import Effect, Report, Synced
from tautolog.invariants.observer import Node
from tautolog.protocol.errors import ErrorCode
from tautolog.sim import probes

_SLOW_MS: Final = 60
"""A sync or a step that takes longer is slow."""


class _Sync(NamedTuple):
    mark: Any
    since_ms: int


class Disturbances:
    """The disturbances of one process."""

    def __init__(self, node: Node) -> None:
        self.disk_has_refused = False
        """Whether the process has ever reported an error of its disk."""
        self._node = node
        self._is_disturbed = False
        """Whether a disturbance has been noticed since the last look."""
        self._last_step_ms = 0
        self._syncs: list[_Sync] = []
        """The syncs that the process waits for, from the oldest on."""
        self._fault_counts: tuple[int, ...] = ()
        probes.CLOCK_COMPARE.around(node.broker.clock, self._notice_distrusted_clock)
        for coordinator in (node.broker.groups, node.broker.transactions):
            probes.JOURNAL_WRITE.around(coordinator.journal, self._notice_failed_write)
        probes.BROKERS_DUE.around(node.broker.brokers, self._notice_stalled_controller)

    @property
    def awaits_sync(self) -> bool:
        """Whether the process waits for a sync."""
        return bool(self._syncs)

    def take(self) -> bool:
        """Whether the process is disturbed now, or has been since the last call."""
        self._notice_injected_faults()
        was_disturbed = self._is_disturbed
        self._is_disturbed = False
        has_limited_disk = self._node.disk.capacity is not None  # any write may find it full
        return was_disturbed or has_limited_disk or self._awaits_slow_sync() or self._may_await_repair()

    def stepping(self, now_ms: int, arguments: tuple[Any, ...]) -> None:
        """A step with these arguments begins."""
        if now_ms - self._last_step_ms > _SLOW_MS:
            self._notice_slow_slice(now_ms)
        self._last_step_ms = now_ms
        if self._syncs and self._node.step == "durable":
            self._notice_slow_sync(arguments[0], now_ms)

    def produced(self, effect: Effect) -> None:
        """Remember each sync that the process asks for, and notice its reports about errors of the disk."""
        # A patient effect causes no sync, so its long wait says nothing about the disk.
        if type(effect) is Synced and effect.after and not effect.patient:
            self._syncs.append(_Sync(effect.mark, self._node.now_ms))
        elif type(effect) is Report and effect.level != "info" and _is_disk_error(effect.text):
            self._is_disturbed = True
            self.disk_has_refused = True

    def _notice_injected_faults(self) -> None:
        """A fault has resized this disk, has struck one of its calls, or has set the clock of any broker."""
        node = self._node
        counts = node.disk.capacity_changes, node.disk.system.faults.strikes, node.observer.clock_steps
        if counts != self._fault_counts:
            self._is_disturbed = True
        self._fault_counts = counts

    def _notice_slow_slice(self, now_ms: int) -> None:
        """A slice was long on a slow CPU, so the jobs that take turns with it are late."""
        broker = self._node.broker
        if not broker.slices.busy:
            return
        wake_ms = broker.next_wake()
        if wake_ms is not None and now_ms - wake_ms > _SLOW_MS:
            self._is_disturbed = True

    def _notice_slow_sync(self, mark: Any, now_ms: int) -> None:
        """The sync with this mark has ended, perhaps late."""
        for position, sync in enumerate(self._syncs):
            if sync.mark is mark:
                del self._syncs[position]
                if now_ms - sync.since_ms > _SLOW_MS:
                    self._is_disturbed = True
                return

    def _notice_distrusted_clock(self, compare: Callable[..., None], *arguments: Any, **options: Any) -> None:
        """Another node's wrong clock stops expiry until the next comparison, which may come before the next look."""
        clock = self._node.broker.clock
        was_trusted = clock.may_expire
        compare(*arguments, **options)
        if was_trusted and not clock.may_expire:
            self._is_disturbed = True

    def _notice_failed_write(self, write: Callable[..., ErrorCode], *arguments: Any, **options: Any) -> ErrorCode:
        """A coordinator reports only the first write that fails, so the reports do not show the others."""
        error = write(*arguments, **options)
        if error:
            self._is_disturbed = True
        return error

    def _notice_stalled_controller(
        self, end_session: Callable[..., None], node_id: int, epoch: int, due_ms: int, *rest: Any
    ) -> None:
        """A controller whose timer is late fences nobody yet, because it waits for the unread heartbeats."""
        if self._node.now_ms - due_ms > STALLED_MS:
            self._is_disturbed = True
        end_session(node_id, epoch, due_ms, *rest)

    def _awaits_slow_sync(self) -> bool:
        return self.awaits_sync and self._node.now_ms - self._syncs[0].since_ms > _SLOW_MS

    def _may_await_repair(self) -> bool:
        """A coordinator, a follower or the cleaner may wait for a repair, on this node or on another one."""
        nodes = self._node.observer.nodes.values()
        return any(node.disk.unrepaired or node.broker.repairs.unrepaired for node in nodes)


def _is_disk_error(text: str) -> bool:
    return "Input/output error" in text or "No space left" in text
