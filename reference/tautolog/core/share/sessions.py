"""Share sessions: the broker remembers the partitions that a member of a share group fetches.

Requests have increasing epochs. 0 starts a session, and -1 ends it. A session also ends with its connection. Then all records of the
member are released.
"""

from __future__ import annotations

from typing import Final

import attrs

from tautolog.core.coordinator.partitioned import unlink
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicIdPartition

RELOAD_AFTER_EXCEPTION = Part.SHARE

INITIAL_EPOCH: Final = 0
FINAL_EPOCH: Final = -1
LAST_EPOCH: Final = 2**31 - 1


@attrs.define(eq=False)
class ShareSession:
    """One session. `wanted` are the partitions, by topic id and index, in the order in which they are read."""

    group_id: str
    member_id: str
    connection: int
    epoch: int = INITIAL_EPOCH + 1
    wanted: dict[TopicIdPartition, None] = attrs.field(factory=dict)
    ended: bool = False


class ShareSessions:
    """The sessions of one broker."""

    def __init__(self) -> None:
        self._sessions: dict[tuple[str, str], ShareSession] = {}
        self._of_connection: dict[int, dict[ShareSession, None]] = {}
        self._of_group: dict[str, dict[ShareSession, None]] = {}

    def start(self, group_id: str, member_id: str, connection: int, most: int) -> ShareSession | ErrorCode:
        """Start a session. It replaces the last one of this member. There are at most `most` sessions."""
        before = self._sessions.get((group_id, member_id))
        if before is None and len(self._sessions) >= most:
            return ErrorCode.SHARE_SESSION_LIMIT_REACHED
        if before is not None:
            self.end(before)
        session = self._sessions[group_id, member_id] = ShareSession(group_id, member_id, connection)
        self._of_connection.setdefault(connection, {})[session] = None
        self._of_group.setdefault(group_id, {})[session] = None
        return session

    def find(self, group_id: str, member_id: str, epoch: int) -> ShareSession | ErrorCode:
        """Return the session of a request, and expect the next epoch."""
        session = self._sessions.get((group_id, member_id))
        if session is None:
            return ErrorCode.SHARE_SESSION_NOT_FOUND
        if epoch != FINAL_EPOCH:
            if epoch != session.epoch:
                return ErrorCode.INVALID_SHARE_SESSION_EPOCH
            session.epoch = 1 if epoch == LAST_EPOCH else epoch + 1
        return session

    def end(self, session: ShareSession) -> None:
        """Remove a session. Its member gets no more records."""
        session.ended = True
        if self._sessions.get((session.group_id, session.member_id)) is session:
            del self._sessions[session.group_id, session.member_id]
            unlink(self._of_connection, session.connection, session)
            unlink(self._of_group, session.group_id, session)

    def end_all(self) -> list[ShareSession]:
        """Remove all sessions, and return them."""
        sessions = list(self._sessions.values())
        for session in sessions:
            self.end(session)
        return sessions

    def of_connection(self, connection: int) -> list[ShareSession]:
        """Return the sessions that were started on a connection."""
        return list(self._of_connection.get(connection, ()))

    def has_group(self, group_id: str) -> bool:
        """Whether a group has a session."""
        return group_id in self._of_group
