"""One start of a program, until its processes have ended, and the faults that strike it.

A fault begins without a wait, so it begins while the proxy holds a message. A run that is paused or cut off loses its sessions at
once, as after an absence of a minute.
"""

from __future__ import annotations

import asyncio
import signal
import time
from typing import Final

from tautolog.client.traffic import Place, Traffic
from tautolog.history.consumption import Kind, command_of
from tautolog.local.programs.names import FAULTS, GRACE_S
from tautolog.local.programs.process_tree import POLL_S, ProcessTree
from tautolog.local.programs.sessions import Sessions

CONNECTED_S: Final = 1.0
JOINED_S: Final = 2.0
"""A run that fetches nothing is taken to be up so long after its first socket, or after it has joined a group."""
SEARCH_S: Final = 0.5
"""The time between two searches for that socket, each of which stops the proxy for some milliseconds."""


class Run:
    """The processes of one start of a `command`. `name` is its name in the events."""

    def __init__(self, command: str, name: str, tree: ProcessTree, sessions: Sessions, traffic: Traffic) -> None:
        self.command = command
        self.name = name
        self.tree = tree
        self.sessions = sessions
        self.started_at = time.monotonic()
        self.fault: str | None = None
        """The fault that lasts now."""
        self.reachable = asyncio.Event()
        """While this event is not set, the proxy holds back the bytes of this run."""
        self.reachable.set()
        self.connections: set[asyncio.WriteTransport] = set()
        self.has_ended = False
        self.has_left = False
        """Whether the run has left its group, and has not joined again."""
        self.commits = 0
        """The number of the run's commits that Kafka has stored."""
        self.commits_at_errors: list[int] = []
        """That number at the end of each error that the run has met."""
        self.refusals = 0
        """How many of these errors are refused commits after a fault of the processes."""
        self.has_fetched = False
        self._traffic = traffic
        self._kill_at = 0.0
        self._up_at: float | None = None
        self._searched_at = time.monotonic()

    def connected(self) -> None:
        """Note that it has a socket."""
        self._up_at = self._up_at or time.monotonic() + CONNECTED_S

    def joined(self) -> None:
        """Note that it has joined a group."""
        if not self.has_fetched:
            self._up_at = time.monotonic() + JOINED_S

    def fetched(self) -> None:
        """Note that it asks for records."""
        self.has_fetched = True

    def is_up(self) -> bool:
        """Whether its start is over, as far as one can see from outside."""
        if self.has_ended:
            return False
        if self._up_at is None and time.monotonic() > self._searched_at + SEARCH_S:
            if self.tree.has_socket():
                self.connected()
            self._searched_at = time.monotonic()
        return self.has_fetched or (self._up_at is not None and time.monotonic() >= self._up_at)

    def has_commit(self, place: Place) -> bool:
        """Whether any run of its command has committed an offset in a partition."""
        committers = (actor for (_, other), actor in self._traffic.committers.items() if other == place)
        return any(command_of(actor) == self.command for actor in committers)

    @property
    def is_absent(self) -> bool:
        """Whether its groups would wait for it in vain."""
        return self.has_ended or not self.reachable.is_set()

    def strike(self, fault: str, when: str = "") -> None:
        """Begin one of the `FAULTS`. It replaces the fault that lasts. `when` is for the story."""
        if self.has_ended or self.fault == "kill":
            return
        if fault != "kill":
            self.resume()
        self.fault = fault
        if fault == "kill":
            self.tree.send(signal.SIGKILL)
            self._reconnect()
        elif fault == "stop":
            self.renew_grace()
            self.tree.send(signal.SIGTERM)
        else:
            self.reachable.clear()
            if fault == "pause":
                self.tree.send(signal.SIGSTOP)
        words = f"{FAULTS[fault]} {when}".strip()
        self.note("fault", f"{words}, and its session ends" if self.is_absent else words)

    def renew_grace(self) -> None:
        """Let the time from SIGTERM to SIGKILL begin now."""
        self._kill_at = time.monotonic() + GRACE_S

    def resume(self) -> None:
        """End a pause or a cut. After a cut, the connections are broken, and what was under way is lost."""
        if self.fault == "pause":
            self.tree.send(signal.SIGCONT)
            self.reachable.set()
            self.note("fault", "continues")
        elif self.fault == "cut_off":
            self._reconnect()
            self.note("fault", "reaches Kafka again")
        else:
            return
        self.fault = None

    def note(self, kind: Kind, text: str) -> None:
        """Add an event of this run."""
        self._traffic.note(self.name, kind, text)

    def break_connections(self) -> None:
        """Break the connections to Kafka. What was under way is lost."""
        while self.connections:
            self.connections.pop().abort()

    def _reconnect(self) -> None:
        self.break_connections()
        self.reachable.set()

    async def until_ended(self) -> str:
        """Wait for the end of the first process, and kill the others, as the end of a container does. Return how it ended."""
        while self.tree.code is None or (self.fault == "stop" and self.tree.members()):  # a shell ends first
            if self.fault == "stop" and time.monotonic() > self._kill_at:
                self.strike("kill", f"because it still runs after {GRACE_S:g} s")
            await asyncio.sleep(POLL_S)
        code = self.tree.code
        await self.end(f"ends with exit code {code}" if code >= 0 else f"ends by signal {-code}")
        return f"exit code {code}" if code >= 0 else f"signal {-code}"

    async def end(self, words: str) -> None:
        """Kill what is left of the run, and end its sessions."""
        if not self.has_ended:
            await self.tree.kill()
            if not self.reachable.is_set():
                self._reconnect()
            self.note("ended", "" if self.fault == "kill" else words)
            self.has_ended = True
        await self.sessions.abort_transactions()
        await self.sessions.leave_groups()
