"""Knows the committed batches that a later leader of their partition has lacked.

`tautolog.sim.losses` says what a fault has taken from one disk. Mostly another replica still has it, and no client may notice anything.
This rule says what the cluster has lost, and checks nothing itself.
"""

from __future__ import annotations

import attrs

from tautolog.invariants.logs import Committed, Entry
from tautolog.invariants.observer import Observer, Replica, Rule
from tautolog.sim.losses import Place


@attrs.define
class _Shown:
    """The batches that the leaders of a partition have shown to clients, and that its newest leader has."""

    entries: dict[Place, Entry] = attrs.field(factory=dict)
    end: int = 0
    leader_epoch: int = -1


class LostRecords(Rule):
    """Compares the log of each new leader with the commits of the earlier ones."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._shown: dict[Committed, _Shown] = {}
        self.lost: dict[Committed, list[Entry]] = {}
        """The lost batches of each partition that has some."""

    def leading(self, replica: Replica) -> None:
        """Tell the other rules of each batch that this leader lacks."""
        shown = self._shown.setdefault(replica.committed, _Shown())
        if replica.leader_epoch < shown.leader_epoch:
            return
        shown.leader_epoch, shown.end = replica.leader_epoch, 0
        for entry in [entry for entry in shown.entries.values() if _lacks(replica, entry)]:
            del shown.entries[entry.place]
            self.lost.setdefault(replica.committed, []).append(entry)
            for rule in self.observer.hooks["losing"]:
                rule(replica, entry)
        self.advanced(replica, 0)

    def advanced(self, replica: Replica, before: int) -> None:  # noqa: ARG002  # the rule has its own position
        shown = self._shown.get(replica.committed)
        if replica.leads and shown is not None and shown.leader_epoch == replica.leader_epoch:
            end = replica.log.high_watermark
            shown.entries.update((entry.place, entry) for entry in replica.between(shown.end, end))
            shown.end = end


def _lacks(leader: Replica, entry: Entry) -> bool:
    """Below the end of the log, a gap comes from retention or compaction."""
    own = leader.at(entry.base)
    return entry.end > leader.end or (own is not None and own.epoch != entry.epoch)
