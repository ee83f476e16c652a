"""Writes what the metadata quorum did in a run as a trace of the model `quorum`.

`QuorumTrace.observe` looks at a voter after each of its steps and notes the changes: its epoch, its vote, its role, its log and its
high watermark. The voter does not know that it is observed.

A voter syncs its vote and its log before it tells others about them. So the trace leaves out what is no longer on the
disk when the voter starts again: nobody has heard of it. There are two exceptions. A follower can fetch a record that
the leader has not synced, so the trace keeps the records that a leader has lost, and the leader restarts after the last
one. And a refusal or a pre-vote may name an epoch that is not durable. In the model a voter never returns to an earlier
epoch, so the trace ends at the first step of another voter that needs such a lost epoch.

A follower acknowledges its records when the disk has synced them. If it first leaves its epoch or truncates its log,
the trace has the acknowledgement right before that step, because its fetch may still reach the old leader.

A fetched snapshot replaces the log only when it is durable. By then the voter may be in a later epoch, whose leader it
does not know. The model fetches from the leader of the voter's epoch, so the trace has that fetch in the earlier epoch.

Each record of the model is one record of the metadata log. The trace has only some of them, in all logs: the last records of the
logs that an election compares, the first record of each epoch, the first record of each truncation, and a sample of the others.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any, Final

import attrs

from tautolog.core.broker import Broker
from tautolog.core.quorum import state
from tautolog.core.quorum.election import Election
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.state import NOBODY, ElectionState
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.invariants.refinement.subjects import AFTER_UNKNOWN_STEP, SubjectTrace, UnknownStep
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.sim import probes
from tautolog.sim.disk import SimDisk
from tautolog.sim.losses import Cause

SAMPLE: Final = 10
"""The number of records in the trace that no election and no truncation needs."""

MOST_EPOCHS: Final = 64
"""A trace with more epochs is shortened, because the states of the model would be too large for a check."""
LOST_EPOCH: Final = "a power cut or a failed sync has taken an epoch from a voter, and another voter has relied on it"
_VOTER_REQUESTS: Final = AddRaftVoterRequest, RemoveRaftVoterRequest


@attrs.frozen
class Change:
    """One change of a voter, with the name of the model's action. `offset` is the first record of the change, or a log end."""

    time_ns: int
    voter: int
    epoch: int
    action: str
    offset: int = 0
    epochs: tuple[int, ...] = ()
    """For `append` and `fetch`: the epoch of each new record. For `become_candidate`: that of the last record."""
    candidate: int = NOBODY


@attrs.define
class Voter:
    """The last observed state of one voter. -1 means never."""

    incarnation: Quorum | None = None
    """Each start of the voter creates a new object."""
    election: ElectionState = attrs.field(factory=ElectionState)
    log: list[int] = attrs.field(factory=list)
    """The epoch of each record."""
    high_watermark: int = 0
    led: int = -1
    """The last epoch in which it became the leader."""
    gave_up: int = -1
    """The last epoch in which it had no contact with a leader."""
    fetched: tuple[int, int] = (-1, 0)
    """The epoch and the offset of its last fetch."""
    unsynced: list[tuple[Change, Callable[[], bool]]] = attrs.field(factory=list)
    """The acknowledgements that the trace does not have yet, each with a function that says whether it is synced."""


class QuorumTrace:
    """The trace of one run."""

    model: Final = "quorum"

    def __init__(self) -> None:
        self._voters: dict[int, Voter] = {}
        self._changes: list[Change] = []
        self._forgotten: list[Change] = []
        """The changes in the epochs that their voters have lost."""

    # observing

    def observe(self, quorum: Quorum, time_ns: int, disk: SimDisk | None = None) -> None:
        """Note what a step of this voter has changed. Without a `disk`, each fetched record counts as synced."""
        known = self._voters.setdefault(quorum.node_id, Voter())
        self._acknowledge_synced(time_ns)
        if known.incarnation is not quorum:
            known.incarnation = quorum
            known.unsynced.clear()
            self._forget_election(quorum, known)
            self._forget_records(quorum, known)
        if quorum.epoch > known.election.epoch or self._unchanged(quorum, known) < len(known.log):
            self._changes += [attrs.evolve(change, time_ns=time_ns) for change, _ in known.unsynced]
            known.unsynced.clear()
        self._observe_own_records(quorum, known, time_ns)

        def note(action: str, epoch: int = quorum.epoch, **details: Any) -> None:
            self._changes.append(Change(time_ns, quorum.node_id, epoch, action, **details))

        role = quorum.role
        before, known.election = known.election, quorum.election
        if quorum.epoch > before.epoch:
            if isinstance(role, Follower) and quorum.election.voted_id != quorum.node_id:
                note("learn_epoch")
            else:
                if known.gave_up < before.epoch:
                    note("grant_pre_vote", before.epoch)
                note("become_candidate", offset=len(known.log), epochs=tuple(known.log[-1:]))
        vote = quorum.election.voted_id
        if vote not in {NOBODY, quorum.node_id} and (quorum.epoch, vote) != (before.epoch, before.voted_id):
            note("grant_vote", offset=len(known.log), candidate=vote)
        if known.gave_up < quorum.epoch and (
            isinstance(role, Election) or (isinstance(role, Follower) and role.leader_id == NOBODY)
        ):
            known.gave_up = quorum.epoch
            note("grant_pre_vote")
        if known.led < quorum.epoch and isinstance(role, Leader):
            known.led = quorum.epoch
            note("become_leader")
        self._observe_log(quorum, known, note)
        if self._has_new_position(quorum, known):
            change = Change(time_ns, quorum.node_id, quorum.epoch, "acknowledge", known.fetched[1])
            if disk is None or isinstance(role, Leader):  # the position of a leader is its durable end
                self._changes.append(change)
            else:
                known.unsynced.append((change, disk.watch_sync(METADATA_FOLDER, ".log")))
        committed, known.high_watermark = known.high_watermark, quorum.high_watermark
        if isinstance(role, Leader) and quorum.high_watermark > committed:
            note("advance_high_watermark", offset=quorum.high_watermark)

    def _acknowledge_synced(self, time_ns: int) -> None:
        """Look at the disks of all voters, because the end of a sync is no step of a follower."""
        for voter in self._voters.values():
            while voter.unsynced:
                change, is_synced = voter.unsynced[0]
                if not is_synced():
                    break
                del voter.unsynced[0]
                self._changes.append(attrs.evolve(change, time_ns=time_ns))

    def _has_new_position(self, quorum: Quorum, known: Voter) -> bool:
        before = known.fetched
        if isinstance(quorum.role, Leader):
            known.fetched = quorum.epoch, quorum.role.durable_end
        elif _has_leader(quorum):
            known.fetched = quorum.epoch, quorum.log.end_offset
        return known.fetched != before

    def _observe_log(self, quorum: Quorum, known: Voter, note: Any) -> None:
        log, role = quorum.log, quorum.role
        noted, old_position = len(self._changes), _position(known.log, len(known.log))
        start = self._unchanged(quorum, known)
        if start < len(known.log):
            note("truncate", offset=start, epochs=tuple(known.log[start:]))
            del known.log[start:]
        if log.end_offset > start:
            epochs = self._epochs(quorum, start)
            note("append" if isinstance(role, Leader) else "fetch", offset=start, epochs=tuple(epochs))
            known.log += epochs
        if not _has_leader(quorum) and log.snapshot.offset == log.end_offset and len(self._changes) > noted:
            self._backdate_snapshot(quorum.node_id, noted, old_position)

    def _backdate_snapshot(self, node_id: int, noted: int, old_position: tuple[int, int]) -> None:
        """Move the changes from `noted` on, which install a snapshot, to the last epoch in which the voter has fetched.

        Since then it has voted with its old log, which ended at `old_position`. The model compares the new log instead.
        So nothing is moved if that could hide a wrong step. A correct vote for a candidate that lacks the snapshot is
        left out: that candidate lacks committed records, and the model must reject its election anyway.
        """
        earlier, installed = self._changes[:noted], self._changes[noted:]
        own = [(place, change) for place, change in enumerate(earlier) if change.voter == node_id]
        epoch = max((change.epoch for _, change in own if change.action == "acknowledge"), default=None)
        later = {place: change for place, change in own if epoch is not None and change.epoch > epoch}
        # A quorum has the snapshot's records, and refuses its pre-votes to a voter without them.
        if epoch is None or not later or any(change.action == "become_candidate" for change in later.values()):
            return
        requests = {
            (change.epoch, change.voter): _position(change.epochs, change.offset)
            for change in earlier
            if change.action == "become_candidate"
        }
        votes = {
            place: requests.get((change.epoch, change.candidate))
            for place, change in later.items()
            if change.action == "grant_vote"
        }
        log = self._voters[node_id].log
        for place, request in reversed(votes.items()):
            if request is None or request < old_position:
                return
            if request < _position(log, len(log)):
                del earlier[place]
            else:
                earlier[place] = attrs.evolve(earlier[place], offset=len(log))
        first = min(later)
        earlier[first:first] = [attrs.evolve(change, epoch=epoch, time_ns=later[first].time_ns) for change in installed]
        self._changes = earlier

    def _unchanged(self, quorum: Quorum, known: Voter) -> int:
        """How many of its known records the log still has. A snapshot of the leader may replace any number of them."""
        end = min(len(known.log), quorum.log.end_offset)
        while end and known.log[end - 1] != self._epoch_at(quorum, end - 1):
            end -= 1
        return end

    def _epochs(self, quorum: Quorum, start: int) -> list[int]:
        """The epochs of the records from `start` on."""
        return [self._epoch_at(quorum, offset) for offset in range(start, quorum.log.end_offset)]

    def _epoch_at(self, quorum: Quorum, offset: int) -> int:
        """The epoch of a record. If a snapshot has replaced it, each log with the snapshot's last record had it."""
        log = quorum.log
        if offset >= max(log.start_offset, log.snapshot.offset):
            return log.epoch_at(offset)
        end, epoch = log.snapshot.offset, log.snapshot.epoch
        logs = (voter.log for voter in self._voters.values() if voter.log[end - 1 : end] == [epoch])
        return next((epochs[offset] for epochs in logs), epoch)

    # restarts

    def first_use_of_lost_epoch(self, voters: Collection[int], excused: Collection[int]) -> Change | None:
        """Return the first change that the model allows only with an epoch which an `excused` voter has lost."""
        forgotten = [change for change in self._forgotten if change.voter in excused]
        lost_candidacies = {(change.epoch, change.voter) for change in forgotten if change.action == "become_candidate"}
        lost_epochs = {epoch for epoch, _ in lost_candidacies} - self._epochs_of_early_votes(lost_candidacies)
        begun: set[int] = set()
        gave_up: dict[int, int] = {}
        for change in self._changes if forgotten else ():
            if change.action == "grant_pre_vote":
                gave_up[change.voter] = change.epoch
            elif change.action == "learn_epoch" and change.epoch in lost_epochs and change.epoch not in begun:
                return change
            elif change.action == "become_candidate":
                begun.add(change.epoch)
                granted = {voter for voter, epoch in gave_up.items() if epoch >= change.epoch - 1}
                lost = {grant.voter for grant in forgotten if _is_pre_vote_for(grant, change)}
                if len(granted) <= len(voters) // 2 < len(granted | lost):
                    return change
        return None

    def _epochs_of_early_votes(self, lost_candidacies: Collection[tuple[int, int]]) -> set[int]:
        """The epochs in which a lost candidacy has got a vote. Its request has left before the sync, which is a bug."""
        early: set[int] = set()
        repeated: set[tuple[int, int]] = set()
        for change in self._changes:
            candidacy = change.epoch, change.candidate
            if change.action == "become_candidate":
                repeated.add((change.epoch, change.voter))
            elif change.action == "grant_vote" and candidacy in lost_candidacies and candidacy not in repeated:
                early.add(change.epoch)
        return early

    def _observe_own_records(self, quorum: Quorum, known: Voter, time_ns: int) -> None:
        """Note what a leader has appended, before any change of its role. The same step may have ended its leadership.

        A single voter may also have led whole epochs in starts that have failed, and that nobody has observed.
        """

        def note(action: str, epoch: int, **details: Any) -> None:
            self._changes.append(Change(time_ns, quorum.node_id, epoch, action, **details))

        is_alone = len(self._voters) == 1 and isinstance(quorum.role, Leader)
        while True:
            epoch, start = known.election.epoch, len(known.log)
            written = list(takewhile(epoch.__eq__, self._epochs(quorum, start)))
            if written and is_alone and known.led < epoch:
                known.led = epoch
                note("become_leader", epoch)
            if written and known.led == epoch:
                note("append", epoch, offset=start, epochs=tuple(written))
                known.log += written
            if not is_alone or epoch + 1 >= quorum.epoch:
                return
            note("grant_pre_vote", epoch)
            note("become_candidate", epoch + 1, offset=len(known.log), epochs=tuple(known.log[-1:]))
            known.election = ElectionState(epoch + 1, NOBODY, quorum.node_id)

    def _forget_election(self, quorum: Quorum, known: Voter) -> None:
        """Remove the epochs and votes of this voter that are not on its disk."""
        saved = quorum.election
        if len(self._voters) == 1 and isinstance(quorum.role, Leader):
            saved = ElectionState(self._last_lasting_epoch(quorum, known), NOBODY, quorum.node_id)
            known.log = [epoch for epoch in known.log if epoch <= saved.epoch]
            known.led = min(known.led, saved.epoch)

        def kept(change: Change) -> bool:
            if change.voter != quorum.node_id or change.epoch < saved.epoch:
                return True
            if change.epoch > saved.epoch:
                return False
            return change.action != "grant_vote" or change.candidate == saved.voted_id

        lost = [change for change in self._changes if not kept(change)]
        self._forgotten += lost
        self._changes = [change for change in self._changes if kept(change)]
        known.election = ElectionState(min(saved.epoch, known.election.epoch), NOBODY, saved.voted_id)
        known.gave_up = min(known.gave_up, saved.epoch)
        if lost:  # it may have given up only in a lost epoch
            grants = (change for change in self._changes if change.action == "grant_pre_vote")
            known.gave_up = max((change.epoch for change in grants if change.voter == quorum.node_id), default=-1)

    def _last_lasting_epoch(self, quorum: Quorum, known: Voter) -> int:
        """The last epoch that counts of a single voter, which has just elected itself again.

        It leads before any sync. So a power cut can take an epoch, or the records with which it was elected. Nobody has
        heard of such an epoch, unless it has committed a record.
        """
        same = _same(known.log, self._epochs(quorum, 0))
        lost = (change for change in self._changes if change.action == "become_candidate" and change.offset > same)
        committing = (change.epoch for change in self._changes if change.action == "advance_high_watermark")
        return max([min([quorum.epoch, *(change.epoch for change in lost)]) - 1, *committing])

    def _forget_records(self, quorum: Quorum, known: Voter) -> None:
        """Undo the last changes of this voter's log, until it is the beginning of the log on its disk."""
        saved = self._epochs(quorum, 0)
        if quorum.log.snapshot.offset >= quorum.log.end_offset:
            saved = known.log[: len(saved)]  # `_observe_log` notes a snapshot that it has not seen yet
        known.fetched = -1, 0
        for place in reversed(range(len(self._changes))):
            if known.log == saved[: len(known.log)]:
                self._vote_with(quorum.node_id, known.log, place + 1)
                return
            change = self._changes[place]
            if change.voter != quorum.node_id:
                continue
            same = _same(known.log, saved)  # a single voter has already appended in its next epoch
            if change.action == "acknowledge" and change.offset > same:
                del self._changes[place]
            elif change.action == "truncate":
                known.log[change.offset :] = change.epochs
                del self._changes[place]
            elif change.action == "append" and change.offset < len(known.log):
                lost = max(same, known.log.index(change.epoch))
                del known.log[lost:]
                self._changes.insert(place + 1, attrs.evolve(change, action="restart_leader", offset=lost, epochs=()))
            elif change.action == "fetch":
                del known.log[max(same, change.offset) :]
                self._changes[place] = attrs.evolve(change, epochs=tuple(known.log[change.offset :]))

    def _vote_with(self, node_id: int, log: Sequence[int], first: int) -> None:
        """Give this log to the votes and candidacies of a voter from the change `first` on.

        A power cut may keep a vote, and take the records that it has compared. The vote has not left before, because
        it waits for their sync. So only a repeated one can count, which the voter gives with the remaining records.
        """
        for place in range(first, len(self._changes)):
            change = self._changes[place]
            if change.voter == node_id and change.action == "grant_vote":
                self._changes[place] = attrs.evolve(change, offset=len(log))
            elif change.voter == node_id and change.action == "become_candidate":
                self._changes[place] = attrs.evolve(change, offset=len(log), epochs=tuple(log[-1:]))

    # writing

    def document(self, voters: Sequence[int] = (), before: Change | None = None) -> list[dict[str, Any]]:
        """Return the lines of the trace (`docs/reference/traces.md`). By default, each observed node is a voter."""
        changes = list(takewhile(lambda change: change is not before, self._changes))
        numbers = {node_id: number for number, node_id in enumerate(sorted(voters or self._voters))}
        written = _QuorumWriter(_selected(changes), numbers)
        events = [
            {"action": action, "values": values, "node": f"broker-{change.voter}", "time": change.time_ns}
            for change in changes
            for action, values in written.events(change)
        ]
        bounds = {
            "Replica": len(numbers),
            "Epoch": 1 + max((change.epoch for change in changes), default=0),
            "Offset": max(len(written.selected), 1),
        }
        return [{"model": self.model, "bounds": bounds}, *events]


class WatchedQuorum:
    """The trace of the voters of a simulated cluster. It ends only for a cause that a fault or a request confirms."""

    def __init__(self) -> None:
        self._trace = QuorumTrace()
        self._voters: list[int] = []
        self._disks: dict[int, int] = {}
        """The number of the first disk of each node."""
        self._has_voter_request = False
        self._before_step: dict[int, Callable[[], None]] = {}
        self._ended = ""
        self._unknown: UnknownStep | None = None
        self._excused: set[int] = set()
        """The voters whose saved epoch a power cut or a failed sync has changed."""
        self._checked: list[int] = []
        """The time of each observed step."""
        self._unchecked = 0

    def watch(self, broker: Broker, disk: SimDisk) -> Callable[[Broker, Any, int], None]:
        """Observe a process that has not started yet. Return the function to call after each of its steps."""
        if self._disks.setdefault(broker.node_id, disk.number) != disk.number and broker.node_id in self._voters:
            self._ended = self._ended or f"the disk of broker {broker.node_id} is replaced"
        if disk.losses.changed(Cause.POWER_CUT, state.PATH):
            self._excused.add(broker.node_id)
        last: tuple[object, ...] = ()

        def before_step(*_: object) -> None:
            if last and broker.quorum.voters is not last[-1]:  # a fault acts as an administrator, between two steps
                self._has_voter_request = True

        def observe(broker: Broker, message: Any, time_ns: int) -> None:
            nonlocal last
            if type(message) in _VOTER_REQUESTS:
                self._has_voter_request = True
            quorum = broker.quorum
            role = quorum.role
            position = role.durable_end if type(role) is Leader else getattr(role, "leader_id", None)
            now = quorum.election, role, position, quorum.log.end_offset, quorum.high_watermark, quorum.voters
            if now != last:
                last = now
                self._changed(quorum, disk, time_ns)

        self._before_step.get(broker.node_id, before_step)()  # the last process may have ended right after that fault
        self._before_step[broker.node_id] = before_step
        for step in probes.STEPS:
            step.before(broker, before_step)
        return observe

    def _changed(self, quorum: Quorum, disk: SimDisk, time_ns: int) -> None:
        self._voters = self._voters or quorum.voters.ids
        if quorum.node_id not in self._voters and not self._has_voter_request:
            return  # an observer has no part in the model
        if not self._ended and self._unknown is None:
            self._check_limits(quorum, disk, time_ns)
        if self._ended or self._unknown is not None:
            self._unchecked += 1
        elif quorum.node_id in self._voters:
            self._checked.append(time_ns)
            self._trace.observe(quorum, time_ns, disk)

    def _check_limits(self, quorum: Quorum, disk: SimDisk, time_ns: int) -> None:
        """End the trace if the model cannot have this state."""
        has_other_voters = quorum.voters.ids != self._voters
        if quorum.epoch >= MOST_EPOCHS:
            self._ended = f"the quorum has reached epoch {MOST_EPOCHS}"
        elif disk.losses.ever(Cause.OF_SYNCED_DATA | Cause.WRONG_READ | Cause.SPOILING, METADATA_FOLDER):
            self._ended = f"the metadata log of broker {quorum.node_id} is damaged"
        elif has_other_voters and self._has_voter_request:
            self._ended = "the voters change"
        elif has_other_voters:
            text = f"the voters are {quorum.voters.ids} instead of {self._voters}, and nobody has asked for that"
            self._unknown = UnknownStep(text, quorum.node_id, time_ns)
        elif quorum.log.has_loss:
            text = "the metadata log has lost synced records, and no fault has damaged it"
            self._unknown = UnknownStep(text, quorum.node_id, time_ns)

    def traces(self) -> list[SubjectTrace]:
        """Return the trace so far, if a voter has started."""
        if not self._voters:
            return []
        use = self._trace.first_use_of_lost_epoch(self._voters, self._excused)
        ended, checked = self._ended, len(self._checked)
        if use is not None:
            ended = LOST_EPOCH
            checked = bisect_left(self._checked, use.time_ns)
        count = self._unchecked + len(self._checked) - checked
        unchecked = {ended or AFTER_UNKNOWN_STEP: count} if count else {}
        parts = [self._trace.document(self._voters, before=use)]
        return [SubjectTrace(QuorumTrace.model, "", parts, checked, unchecked, ended, self._unknown)]


def _has_leader(quorum: Quorum) -> bool:
    role = quorum.role
    return isinstance(role, Leader) or (isinstance(role, Follower) and role.leader_id != NOBODY)


def _is_pre_vote_for(change: Change, candidacy: Change) -> bool:
    is_in_time = change.epoch == candidacy.epoch - 1 and change.time_ns <= candidacy.time_ns
    return change.action == "grant_pre_vote" and is_in_time


def _position(epochs: Sequence[int], end: int) -> tuple[int, int]:
    """What an election compares: the epoch of the last record, and the log end."""
    return epochs[-1] if epochs else 0, end


def _same(first: Sequence[int], second: Sequence[int]) -> int:
    """The length of the common beginning of two logs."""
    pairs = enumerate(zip(first, second, strict=False))
    return next((offset for offset, (left, right) in pairs if left != right), min(len(first), len(second)))


def _selected(changes: Sequence[Change]) -> list[int]:
    """The offsets of the records that the trace has."""
    needed: set[int] = set()
    others: set[int] = set()
    epochs: set[int] = set()
    for change in changes:
        if change.action in {"become_candidate", "grant_vote"} and change.offset:
            needed.add(change.offset - 1)
        elif change.action in {"truncate", "restart_leader"} or (
            change.action == "append" and change.epoch not in epochs
        ):
            needed.add(change.offset)
        if change.action == "append":
            epochs.add(change.epoch)
            others.add(change.offset + len(change.epochs) - 1)
    rest = sorted(others - needed)
    return sorted(needed.union(rest[:: len(rest) // SAMPLE + 1]))


class _QuorumWriter:
    """Turns changes into events of the model. `selected` has the offsets of the records in the trace."""

    def __init__(self, selected: list[int], numbers: Mapping[int, int]) -> None:
        self.selected = selected
        self._numbers = numbers
        self._logs: dict[int, list[int]] = {}
        self._leaders: dict[int, list[int]] = {}
        """Epoch -> the log that its leader has made available."""
        self._requests: dict[tuple[int, int], dict[str, int]] = {}
        """Epoch and candidate -> the end of its log in the vote request."""
        self._acknowledged: dict[tuple[int, int], int] = {}
        self._committed = (-1, -1)

    def events(self, change: Change) -> Iterator[tuple[str, dict[str, int]]]:
        """The events of one change: the action and its parameters."""
        voter, epoch, action = self._numbers[change.voter], change.epoch, change.action
        log = self._logs.setdefault(voter, [])
        end = bisect_left(self.selected, change.offset)
        match action:
            case "learn_epoch" | "grant_pre_vote":
                yield action, {"voter": voter, "epoch": epoch}
            case "become_candidate":
                last = {"offset": end - 1, "of": log[end - 1]} if end else {}
                self._requests[epoch, voter] = last
                name = action if end else "become_candidate_with_empty_log"
                yield name, {"candidate": voter, "now": epoch - 1, "epoch": epoch, **last}
            case "grant_vote":
                values = {"voter": voter, "epoch": epoch, "candidate": self._numbers[change.candidate]}
                if end:
                    request = self._requests.get((epoch, values["candidate"]), {})
                    yield action, {**values, **request, "own": log[end - 1], "end": end - 1}
                else:
                    yield "grant_vote_with_empty_log", values
            case "become_leader":
                self._leaders[epoch] = list(log)
                yield action, {"candidate": voter, "epoch": epoch}
            case "truncate":
                if end < len(log):
                    yield action, {"follower": voter, "epoch": epoch, "offset": end, "of": log[end]}
                    del log[end:]
            case "restart_leader":
                yield action, {"leader": voter, "epoch": epoch, "offset": end}
                del log[end:]
            case "append" | "fetch":
                yield from self._appended(change, log, end)
            case "acknowledge":
                yield from self._matching(voter, epoch, end)
            case "advance_high_watermark":
                if end and self._committed != (epoch, end):
                    self._committed = epoch, end
                    yield (
                        action,
                        {"leader": voter, "epoch": epoch, "offset": end - 1, "of": self._leaders[epoch][end - 1]},
                    )

    def _appended(self, change: Change, log: list[int], start: int) -> Iterator[tuple[str, dict[str, int]]]:
        voter, epoch = self._numbers[change.voter], change.epoch
        for offset in range(start, bisect_left(self.selected, change.offset + len(change.epochs))):
            of = change.epochs[self.selected[offset] - change.offset]
            if change.action == "append":
                self._leaders[epoch].append(of)
                yield "append", {"leader": voter, "epoch": epoch, "offset": offset}
            elif log:
                last = {"end": len(log) - 1, "own": log[-1]}
                yield "fetch", {"follower": voter, "epoch": epoch, "offset": offset, "of": of, **last}
            else:
                yield "fetch_first_record", {"follower": voter, "epoch": epoch, "offset": offset, "of": of}
            log.append(of)

    def _matching(self, voter: int, epoch: int, end: int) -> Iterator[tuple[str, dict[str, int]]]:
        """The records that a fetch acknowledges: those before `end`, up to the first difference to the leader's log."""
        log, leader = self._logs[voter], self._leaders.get(epoch, [])
        for offset in range(self._acknowledged.get((epoch, voter), 0), min(end, len(leader))):
            if log[offset] != leader[offset]:
                return
            self._acknowledged[epoch, voter] = offset + 1
            yield "acknowledge", {"follower": voter, "epoch": epoch, "offset": offset, "of": log[offset]}
