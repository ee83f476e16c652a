"""What the metadata remembers about replicas that may lack committed records, and about elections that were not provably clean.

The controller needs it to elect by the logs, also after a change of the controller. A follower needs it to know whether the records that
its leader lacks may have been committed.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from tautolog.protocol.records.fields import BOOL, INT32, INT32S, INT64, UUID, Layout, array

MOST_ELECTIONS: Final = 8
SYNCS_FEATURE: Final = "tautolog.fsync.always"
"""A process registers with this feature if it syncs each record before it reports or commits it."""


class LostReplica(NamedTuple):
    """A replica has lost its log. It has it again when it runs with this directory, and its log ends at `end_offset` or later."""

    node_id: int
    directory_id: bytes
    end_offset: int = 0


class Loss(NamedTuple):
    """A replica should have had all committed records, but had lost its log. The partition has continued at `continued_at`.

    The first three fields are those of its `LostReplica`.
    """

    node_id: int
    directory_id: bytes
    end_offset: int
    continued_at: int

    @property
    def certain(self) -> bool:
        """Whether the lost log is known to have been longer."""
        return self.end_offset > self.continued_at


class DoubtfulElection(NamedTuple):
    """The leader of `leader_epoch` may have lacked committed records. Its log ended at `end_offset`, with a record of `last_epoch`."""

    leader_epoch: int
    last_epoch: int
    end_offset: int
    leaders_between: bool = False
    """Whether the partition has had a leader after `last_epoch`. That one may have committed records of older epochs."""
    trusted: list[int] = []  # noqa: RUF012  # never changed
    """The replicas that should have had all committed records at the time of the election."""
    seemed_complete: bool = False
    """Whether a trusted replica has taken part in the election, with no sign that its log was incomplete."""
    after_crash: bool = False
    """Whether each such replica may have lost committed records that it had not synced."""
    start_offset: int = 0
    start_epoch: int = -1
    """The start of another replica's log, which the winner must adopt (`elections_by_logs.missed_start`)."""

    def lacked(self, last_epoch: int, end_offset: int) -> bool:
        """Whether a log with this end surely has records that this leader lacked. A log without records has the epoch -1."""
        if not 0 <= last_epoch < self.leader_epoch:
            return False
        if self.last_epoch < 0:
            return end_offset > self.end_offset
        return (last_epoch, end_offset) > (self.last_epoch, self.end_offset)


class Doubts(NamedTuple):
    """The doubts about one partition. The first three end when replicas join the in-sync replicas."""

    lost: list[LostReplica] = []  # noqa: RUF012  # never changed
    crashed: list[int] = []  # noqa: RUF012  # never changed
    """The replicas that would be eligible, but for an unclean shutdown. They have all committed records if their disks have kept them."""
    disputed: bool = False
    """Whether the last leader has lost its leadership because a follower has records that it lacks."""
    elections: list[DoubtfulElection] = []  # noqa: RUF012  # never changed
    heard: list[int] = []  # noqa: RUF012  # never changed
    """The broker epochs of the replicas whose logs the last election in `elections` has compared."""
    unclean: DoubtfulElection = DoubtfulElection(-1, -1, 0)
    """The last unclean election that an operator has asked for or configured."""
    losses: list[Loss] = []  # noqa: RUF012  # never changed
    """Each of them stays until an operator accepts it, or the old disk returns."""
    synced_by: int = -1
    synced_end: int = 0
    """The only replica, `synced_by`, has synced the records below this offset. A move keeps this until another replica is in sync."""
    crashed_synced: list[int] = []  # noqa: RUF012  # never changed
    """Those of `crashed` whose processes had `SYNCS_FEATURE`. Their next processes may have another mode."""

    def with_crashed(self, node_id: int, *, synced: bool) -> Doubts:
        """Add a replica to `crashed`. If it is there already, its first crash counts."""
        if node_id in self.crashed:
            return self
        crashed_synced = [*self.crashed_synced, node_id] if synced else self.crashed_synced
        return self._replace(crashed=sorted([*self.crashed, node_id]), crashed_synced=crashed_synced)

    def with_crashed_among(self, node_ids: Collection[int]) -> Doubts:
        """Take all other replicas out of `crashed`."""
        return self._replace(
            crashed=[node for node in self.crashed if node in node_ids],
            crashed_synced=[node for node in self.crashed_synced if node in node_ids],
        )

    def has_synced_all(self, node_id: int, leader_epoch: int) -> bool:
        """Whether the leader of a new epoch had synced all committed records before its crash, and shows no loss."""
        if node_id not in self.crashed_synced or self.has_lost(node_id) or self.disputed:
            return False
        return all(election.seemed_complete for election in self.elections if election.leader_epoch == leader_epoch)

    def has_lost(self, node_id: int) -> bool:
        """Whether this replica has lost its log."""
        return any(one.node_id == node_id for one in self.lost)

    def remaining(self, replicas: list[int], isr: list[int], *, joined: bool) -> Doubts:
        """Return the doubts after a change of the partition. If a replica has `joined`, the leader may commit without the others."""
        if self.synced_end and not (self.synced_by in replicas and {*isr} <= {self.synced_by}):
            return self.without_synced_end().remaining(replicas, isr, joined=joined)
        if not (self.lost or self.crashed or self.disputed):
            return self
        return self.with_crashed_among(() if joined else replicas)._replace(
            lost=[one for one in self.lost if one.node_id in replicas and not (joined and one.node_id in isr)],
            disputed=self.disputed and not joined,
        )

    def without_synced_end(self) -> Doubts:
        """Return the doubts for a log that may become shorter on purpose."""
        return self._replace(synced_by=-1, synced_end=0)

    def after(self, election: DoubtfulElection, heard: list[int]) -> Doubts:
        """Add an election. If there are too many, the two oldest become one that covers both."""
        elections = [*self.elections, election]
        if len(elections) > MOST_ELECTIONS:
            first, second = elections[:2]
            between = first.leaders_between or second.leaders_between
            trusted = sorted({*first.trusted, *second.trusted})
            elections[:2] = [DoubtfulElection(second.leader_epoch, *min(first[1:3], second[1:3]), between, trusted)]
        return self.without_synced_end()._replace(elections=elections, heard=heard)

    def with_losses(self, losses: list[Loss]) -> Doubts:
        """Add losses. If there are too many, those that are certain stay."""
        found = sorted(dict.fromkeys([*self.losses, *losses]), key=lambda one: not one.certain)
        return self._replace(losses=found[:MOST_ELECTIONS])

    def gave_up(self, last_epoch: int, end_offset: int) -> bool:
        """Whether an operator has accepted the loss of a log with this end."""
        unclean = self.unclean
        had = last_epoch == unclean.last_epoch and end_offset <= unclean.end_offset
        return last_epoch < unclean.leader_epoch and not had

    def passed_over(self, last_epoch: int, end_offset: int) -> list[DoubtfulElection]:
        """Return the elections because of which the last record of a log may have been committed, although the leader lacks it."""
        return [
            one
            for one in self.elections
            if one.lacked(last_epoch, end_offset) or (one.leaders_between and 0 <= last_epoch < one.leader_epoch)
        ]


NO_DOUBTS: Final = Doubts()
_ELECTION: Final = Layout(
    DoubtfulElection,
    {
        "leader_epoch": INT32,
        "last_epoch": INT32,
        "end_offset": INT64,
        "leaders_between": BOOL,
        "trusted": INT32S,
        "seemed_complete": BOOL,
        "after_crash": BOOL,
    },
    {0: ("start_offset", INT64), 1: ("start_epoch", INT32)},
)
_LOST: Final = {"node_id": INT32, "directory_id": UUID, "end_offset": INT64}
DOUBTS: Final = Layout(
    Doubts,
    {
        "lost": array(Layout(LostReplica, _LOST).kind),
        "crashed": INT32S,
        "disputed": BOOL,
        "elections": array(_ELECTION.kind),
        "heard": array(INT64),
        "unclean": _ELECTION.kind,
        "losses": array(Layout(Loss, _LOST | {"continued_at": INT64}).kind),
        "synced_by": INT32,
        "synced_end": INT64,
    },
    {0: ("crashed_synced", INT32S)},
)
