"""The session timeouts of the members of consumer groups.

Heartbeats are frequent, so they do not move a timer. The timer compares the deadline when it runs.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.core.runtime.timers import Timer

RELOAD_AFTER_EXCEPTION = Part.GROUPS

MemberKey: TypeAlias = tuple[str, str]
"""A group id and a member id."""


class Sessions:
    """The deadlines of all members. `expired` is called for a member that sent no request in time."""

    def __init__(self, runtime: Runtime, expired: Callable[[str, str], None]) -> None:
        self._runtime = runtime
        self._expired = expired
        self._deadlines: dict[MemberKey, int] = {}
        self._timers: dict[MemberKey, Timer] = {}

    def expect(self, group_id: str, member_id: str, within_ms: int) -> None:
        """Expect the next request of this member within this time."""
        key = group_id, member_id
        deadline_ms = self._deadlines[key] = self._runtime.now.monotonic_ms + within_ms
        timer = self._timers.get(key)
        if timer is None or timer.deadline_ms > deadline_ms:
            if timer is not None:
                timer.cancel()
            self._set(key, deadline_ms)

    def forget(self, group_id: str, member_id: str) -> None:
        """The member is not in the group any more."""
        key = group_id, member_id
        self._deadlines.pop(key, None)
        timer = self._timers.pop(key, None)
        if timer is not None:
            timer.cancel()

    def __contains__(self, key: MemberKey) -> bool:
        """Return whether a request of this member is expected."""
        return key in self._deadlines

    def _set(self, key: MemberKey, deadline_ms: int) -> None:
        self._timers[key] = self._runtime.timers.at(deadline_ms, lambda: self._check(key))

    def _check(self, key: MemberKey) -> None:
        deadline_ms = self._deadlines[key]
        if deadline_ms > self._runtime.now.monotonic_ms:
            self._set(key, deadline_ms)
            return
        self.forget(*key)
        self._expired(*key)
