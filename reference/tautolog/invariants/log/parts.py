"""Lets the parts of each log check their own state (`Log.check_invariants`), also those of the metadata log."""

from __future__ import annotations

from tautolog.core.errors import FailedInvariant
from tautolog.core.log.log import Log
from tautolog.invariants.observer import Node, Observer, Rule
from tautolog.sim.guarantees import CheckFailed


class LogInvariants(Rule):
    """Most logs of a run are idle, so it checks only those that have changed since the last look."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._checked: dict[Log, object] = {}

    def look(self, node: Node) -> None:
        """The invariants hold between two steps."""
        for log in (node.broker.quorum.log.files, *(replica.log for replica in node.replicas.values())):
            state = log.local.end_offset, log.local.reader.version, log.checkpoints.written
            if self._checked.get(log) != state:
                self._checked[log] = state
                try:
                    log.check_invariants()
                except FailedInvariant as error:
                    raise CheckFailed(node.node_id, f"{log.folder}: {error}", error.invariant) from error
