"""Three voters of the metadata quorum, with all orders of their messages, timers, appends and restarts.

A restart loses no data, because the model `quorum` does not describe this.
"""

from __future__ import annotations

from functools import partial
from typing import ClassVar

from support.broker.stepper import NoDelays
from support.clusters.quorum_world import Machine, QuorumNode
from support.searches.core_parts import Process, Search
from support.searches.core_search import Behaviour, event, fingerprint
from tautolog.core.log.checkpoints.manifest_entry import ManifestEntry
from tautolog.core.log.log import Log
from tautolog.core.quorum import state as quorum_state
from tautolog.core.quorum.leader import MemberProgress
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.voters import VoterHistory
from tautolog.core.runtime.node import Request
from tautolog.core.runtime.timers import Timer, Timers
from tautolog.invariants.refinement.quorum import QuorumTrace
from tautolog.sim.disk import SimDisk
from tautolog.sim.stepped.cluster import directory_id

VOTERS = [Voter(n, directory_id(n), [VoterEndpoint("CONTROLLER", "host", n)]) for n in (1, 2, 3)]

DESCRIBED = {
    QuorumNode: lambda runtime: (runtime.timers, set(runtime._calls.values())),
    Timers: lambda timers: {timer.action for *_, timer in timers._heap if timer.action is not None},
    Timer: lambda timer: timer.action is not None,
    SimDisk: quorum_state.load,
    Log: lambda log: [log.epochs.epoch_at(offset) for offset in range(log.end_offset)],
    ManifestEntry: lambda entry: entry.folder,  # a part of the log, to which the manifest refers
    VoterHistory: lambda voters: voters.latest_offset,
    MemberProgress: lambda progress: (progress.end_offset, progress.high_watermark),
    Machine: lambda machine: machine.leads,
}
IGNORED = {
    "MetadataLog.opened_timestamp_ms",  # a clock
    *("Quorum._addresses", "Quorum._attempts", "Quorum._configured", "Quorum._failures", "Quorum.timing"),
    "Follower._heard_ms",  # only an observer uses it
    *("Election.attempt", "Leader._began", "Leader._granted", "MetadataLog.unsnapshotted_bytes"),
}


class VoterProcess(Process):
    """One voter."""

    def __init__(self, messages, node_id, without):
        super().__init__(messages, node_id)
        self._without = without
        self._disk = SimDisk()
        self._trace = QuorumTrace()

    def key(self):
        return fingerprint((self._quorum, self._trace), DESCRIBED, IGNORED, lambda one: getattr(one, "_left", False))

    def start(self):
        """Start, or start again with the data on the disk."""
        self._run(QuorumNode(self._disk, NoDelays(), self._without, self._node_id, VOTERS, directory_id(self._node_id)))
        self._runtime.start(self._now())
        self._quorum = self._runtime.quorum

    def wake(self):
        """The next timer expires that has an effect."""
        before = self.key()
        while (deadline := self._runtime.next_wake()) is not None:
            self._now_ms = max(self._now_ms, deadline)
            self._runtime.wake(self._now())
            self._settle()
            if self._sent or self.key() != before:
                return

    def append(self):
        if self._quorum.leader is not None:
            self._quorum.append([b"value"])

    def receive(self, sender, call):
        key, body = self._messages[call]
        self._runtime.receive(self._now(), None, Request(key, 0, None, body, (sender, call)))

    def _observe(self):
        self._trace.observe(self._quorum, 0)
        self._events += [one for change in self._trace._changes for one in events(change)]
        self._trace._changes.clear()


class QuorumSearch(Search):
    """The incidents are `wake`, `append` and `start`."""

    part = "voter"
    texts: ClassVar = {"wake": "waits until its next timer expires", "append": "appends a record", "start": "restarts"}

    def __init__(self, *incidents, without=frozenset()):
        elections, appends = (sum(name == one for _, name in incidents) for one in ("wake", "append"))
        model = Behaviour("quorum", {"Replica": 3, "Epoch": elections + 1, "Offset": 2 + elections + appends})
        super().__init__(partial(VoterProcess, without=without), model, (), incidents)


def events(change):
    """Yield the events of the model for one change."""
    voter, epoch, action, end = change.voter - 1, change.epoch, change.action, change.offset

    match action:
        case "learn_epoch" | "grant_pre_vote":
            yield event(action, voter=voter, epoch=epoch)
        case "become_candidate":
            yield event(action if end else "become_candidate_with_empty_log", candidate=voter, epoch=epoch)
        case "grant_vote":
            name = action if end else "grant_vote_with_empty_log"
            yield event(name, voter=voter, epoch=epoch, candidate=change.candidate - 1)
        case "become_leader":
            yield event(action, candidate=voter, epoch=epoch)
        case "truncate":
            yield event(action, follower=voter, epoch=epoch, offset=end)
        case "append":
            for offset, _ in enumerate(change.epochs, end):
                yield event(action, leader=voter, epoch=epoch, offset=offset)
        case "fetch":
            for offset, of in enumerate(change.epochs, end):
                name = action if offset else "fetch_first_record"
                yield event(name, follower=voter, epoch=epoch, offset=offset, of=of)
        case "acknowledge":
            for offset in range(end):
                yield event(action, follower=voter, epoch=epoch, offset=offset, necessary=False)
        case "advance_high_watermark":
            yield event(action, leader=voter, epoch=epoch, offset=end - 1)
