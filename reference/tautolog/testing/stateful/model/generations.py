"""Whether the generations of a group can be compared.

A broker may remove a group without members, and the next member then begins at the first generation again. No client is told so. But
a member is in its group for a whole session after each successful heartbeat, unless it leaves. So a generation that does not grow
is a new beginning if the group may have been empty, and otherwise a finding.
"""

from __future__ import annotations


class Generations:
    """The generations of one group. A member is known by the moment of its start."""

    def __init__(self) -> None:
        self.are_comparable = True
        self._highest = -1
        self._may_have_been_empty = True
        """Since the last assignment."""
        self._sessions_end_ms: dict[int, int] = {}

    def confirmed(self, member: int, session_ends_ms: int, now_ms: int) -> None:
        """The coordinator has accepted a request of a member, whose session has begun again at the earliest when it was sent."""
        if max(self._sessions_end_ms.values(), default=0) <= now_ms:
            self._may_have_been_empty = True
        self._sessions_end_ms[member] = session_ends_ms

    def left(self, member: int) -> None:
        """A member asks to leave, or is told that the group does not know it."""
        self._sessions_end_ms.pop(member, None)

    def assigned(self, member: int, generation: int, now_ms: int) -> None:
        """A member takes its assignment. After a pause, this may be one of a group that was removed long ago."""
        is_outdated = self._sessions_end_ms.get(member, 0) <= now_ms
        if (self._may_have_been_empty and generation <= self._highest) or (is_outdated and generation >= self._highest):
            self.are_comparable = False
        self._highest = max(self._highest, generation)
        self._may_have_been_empty &= is_outdated
