"""The voters of the metadata quorum, and their changes in the log.

A node uses the last set of voters in its own log, even if it is not committed yet. If that record is truncated, the
set before it is valid again.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from tautolog.core.quorum.records import Voter, VotersRecord
from tautolog.core.runtime.node import Address
from tautolog.core.runtime.reloading import Part
from tautolog.protocol.messages._base import ZERO_UUID

RELOAD_AFTER_EXCEPTION = Part.QUORUM


class Voters:
    """One set of voters. It is immutable.

    It also remembers why other nodes have no vote, because each later leader must know that. They never count for a majority.
    """

    __slots__ = ("_by_id", "lost", "removed", "vacant")

    def __init__(
        self,
        voters: Iterable[Voter],
        vacant: Iterable[Voter] = (),
        removed: Iterable[int] = (),
        lost: Iterable[bytes] = (),
    ) -> None:
        self._by_id = _by_id(voters)
        self.vacant = _by_id(vacant)
        """The former voters whose node gets the vote again when it asks, with the disk that it has then."""
        self.removed = tuple(sorted(removed))
        """The nodes that an operator has removed. Only an operator adds them again."""
        self.lost = tuple(lost)
        """The directories that a recovery from a lost majority has given up. They may have another history, and never return."""

    @classmethod
    def of(cls, record: VotersRecord) -> Voters:
        """Return the set in a record."""
        return cls(record.voters, record.vacant, record.removed, record.lost)

    @property
    def record(self) -> VotersRecord:
        """The record with this set."""
        return VotersRecord(list(self), 0, list(self.vacant.values()), list(self.removed), list(self.lost))

    def __iter__(self) -> Iterator[Voter]:
        return iter(self._by_id.values())

    def __len__(self) -> int:
        return len(self._by_id)

    def __contains__(self, node_id: int) -> bool:
        return node_id in self._by_id

    def get(self, node_id: int) -> Voter | None:
        """The voter with this id, or None."""
        return self._by_id.get(node_id)

    def has(self, node_id: int, directory_id: bytes) -> bool:
        """Return whether this node with this disk is a voter. Without a directory id, only the node id is compared."""
        voter = self._by_id.get(node_id)
        return voter is not None and (
            ZERO_UUID in {voter.voter_directory_id, directory_id} or voter.voter_directory_id == directory_id
        )

    @property
    def complete(self) -> bool:
        """Whether the directory id of every voter is known."""
        return all(voter.voter_directory_id != ZERO_UUID for voter in self)

    @property
    def majority(self) -> int:
        """The number of voters in a majority."""
        return len(self._by_id) // 2 + 1

    @property
    def ids(self) -> list[int]:
        """The voters' node ids, ascending."""
        return list(self._by_id)

    def endpoint(self, node_id: int) -> Address | None:
        """Return the address of this voter."""
        voter = self._by_id.get(node_id) or self.vacant.get(node_id)
        return None if voter is None else address(voter)

    def plus(self, voter: Voter) -> Voters:
        """Return a set with one more voter, or with new endpoints of this voter."""
        node_id = voter.voter_id
        removed = (other for other in self.removed if other != node_id)
        return Voters([*_without(self, node_id), voter], _without(self.vacant.values(), node_id), removed, self.lost)

    def minus(self, node_id: int) -> Voters:
        """Return a set from which an operator has removed this node."""
        removed = {*self.removed, node_id}
        return Voters(_without(self, node_id), _without(self.vacant.values(), node_id), removed, self.lost)

    def vacated(self, node_id: int) -> Voters:
        """Return a set without this voter, in which its node may ask for the vote again."""
        return Voters(_without(self, node_id), [*self.vacant.values(), self._by_id[node_id]], self.removed, self.lost)


def _by_id(voters: Iterable[Voter]) -> Mapping[int, Voter]:
    return {voter.voter_id: voter for voter in sorted(voters, key=lambda voter: voter.voter_id)}


def _without(voters: Iterable[Voter], node_id: int) -> list[Voter]:
    return [voter for voter in voters if voter.voter_id != node_id]


def address(voter: Voter) -> Address:
    """Host and port of a voter's first endpoint."""
    endpoint = voter.endpoints[0]
    return endpoint.host, endpoint.port


class VoterHistory:
    """The sets of voters by the offsets of their records. `first` is valid before the first record."""

    def __init__(self, first: Voters) -> None:
        self._first = first
        self._sets: list[tuple[int, Voters]] = []

    @property
    def latest(self) -> Voters:
        """The current set."""
        return self._sets[-1][1] if self._sets else self._first

    @property
    def latest_offset(self) -> int:
        """The offset of the record with the current set, or -1 if there is no record."""
        return self._sets[-1][0] if self._sets else -1

    def at(self, offset: int) -> Voters:
        """The set that was valid just before `offset`."""
        return next((voters for since, voters in reversed(self._sets) if since < offset), self._first)

    def add(self, offset: int, voters: Voters) -> None:
        """Add the set from the record at `offset`."""
        self._sets.append((offset, voters))

    def truncate(self, end_offset: int) -> None:
        """Remove the sets of records from `end_offset` on."""
        while self._sets and self._sets[-1][0] >= end_offset:
            self._sets.pop()
