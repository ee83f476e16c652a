"""One member of a classic group: its data, its assignment, and its waiting requests.

This module has only data. The rules are in `group` and `rebalances`.
"""

from __future__ import annotations

from collections.abc import Container

from tautolog.core.groups.group import Protocols
from tautolog.core.runtime.node import Token
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.timers import Timer

RELOAD_AFTER_EXCEPTION = Part.GROUPS


class Parked:
    """A request that waits for its answer: its group, its token and its version."""

    __slots__ = ("group_id", "token", "version")

    def __init__(self, group_id: str, token: Token, version: int) -> None:
        self.group_id = group_id
        self.token = token
        self.version = version


class ClassicGroupMember:
    """One member. A member with an `instance_id` is static (KIP-345): it keeps its assignment after a restart.

    `join` and `sync` are its waiting requests. `is_new` is true until the end of its first rebalance; until then,
    it sends no heartbeats. The member is removed at `session_deadline_ms` (monotonic clock), unless it sends a
    request before.
    """

    __slots__ = (
        "assignment",
        "client_host",
        "client_id",
        "instance_id",
        "is_new",
        "join",
        "member_id",
        "protocols",
        "rebalance_timeout_ms",
        "session_deadline_ms",
        "session_timeout_ms",
        "session_timer",
        "sync",
    )

    def __init__(
        self,
        member_id: str,
        instance_id: str | None,
        *,
        client_id: str,
        client_host: str,
        session_timeout_ms: int,
        rebalance_timeout_ms: int,
        protocols: Protocols,
        assignment: bytes = b"",
    ) -> None:
        self.member_id = member_id
        self.instance_id = instance_id
        self.client_id = client_id
        self.client_host = client_host
        self.session_timeout_ms = session_timeout_ms
        self.rebalance_timeout_ms = rebalance_timeout_ms
        self.protocols = protocols
        self.assignment = assignment
        self.join: Parked | None = None
        self.sync: Parked | None = None
        self.is_new = False
        self.session_deadline_ms = 0
        self.session_timer: Timer | None = None

    def metadata(self, protocol: str | None) -> bytes:
        """Return the metadata of the member for one protocol."""
        return next((metadata for name, metadata in self.protocols if name == protocol), b"")

    def vote(self, candidates: Container[str]) -> str | None:
        """Return the member's first protocol that is a candidate."""
        return next((name for name, _ in self.protocols if name in candidates), None)

    def excused(self) -> bool:
        """Whether the member may be silent, because it waits for the others.

        This does not apply to a new member, because its client may be gone.
        """
        return not self.is_new and (self.join is not None or self.sync is not None)

    def renamed(self, member_id: str) -> ClassicGroupMember:
        """Return the same static member with a new member id and without waiting requests."""
        return ClassicGroupMember(
            member_id,
            self.instance_id,
            client_id=self.client_id,
            client_host=self.client_host,
            session_timeout_ms=self.session_timeout_ms,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            protocols=self.protocols,
            assignment=self.assignment,
        )
