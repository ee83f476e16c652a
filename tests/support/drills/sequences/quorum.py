"""The drill of the deposed leader: its disk is slower than its followers, and it changes the voters when nobody hears it any more.

In the end one voter is left, and the drill plays candidates with logs just ahead of its own and just behind. It restarts between their
requests. The rules of the quorum check each commit and each vote.
"""

from __future__ import annotations

from itertools import product

from support.drills.quorum import QuorumDrill
from tautolog.core.quorum.member import TOPIC
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.protocol.messages.vote import VoteRequest, VoteRequestPartitionData, VoteRequestTopicData
from tautolog.sim.choices import Stream
from tautolog.sim.stepped.cluster import SteppedProcess, directory_id


class DeposedLeader(QuorumDrill):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, frozenset(), size=3)
        self._nodes.settings["metadata.log.max.record.bytes.between.snapshots"] = stream.pick(["1000", "400"])

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops a node."""
        self._settle()
        for scenario in (self._outrun_disk, self._change_voters_alone):
            if (leader := self._leader()) is not None:
                scenario(leader)
            self._settle()
        self._ask_for_votes(self._stream.pick(self._nodes.ids))

    def _outrun_disk(self, leader: SteppedProcess) -> None:
        leader.slowest_sync_ms = 60
        self._nodes.end(self._follower_of(leader))  # so each commit needs the leader's own copy
        for _ in range(4):
            self._write(leader, 1)
            self._nodes.run(15)
        self._nodes.run(120)

    def _change_voters_alone(self, leader: SteppedProcess) -> None:
        nodes, voter = self._nodes, self._nodes.voter(self._follower_of(leader))
        self._cut(leader.node_id)
        nodes.forward(leader, RemoveRaftVoterRequest(None, voter.voter_id, voter.voter_directory_id))
        self._wait("leader")

    def _follower_of(self, leader: SteppedProcess) -> int:
        return self._stream.pick([one for one in self._nodes.ids if one != leader.node_id])

    def _ask_for_votes(self, node_id: int) -> None:
        nodes, voter = self._nodes, self._nodes.processes[node_id]
        candidates = [one for one in nodes.ids if one != node_id]
        for other in candidates:
            nodes.end(other)
        nodes.run(20)
        nodes.start_node(node_id)
        for more_epochs, more_records in product((-1, 0, 1), repeat=2):
            quorum = voter.node.quorum
            epoch, end = quorum.epoch + 2, (quorum.log.last_epoch + more_epochs, quorum.log.end_offset + more_records)
            for candidate in candidates:
                # With its real disk, the rules would look there for the candidate's own vote.
                data = VoteRequestPartitionData(
                    0, epoch, candidate, directory_id(candidate, 99), voter.directory_id, *end
                )
                voter.request(VoteRequest(None, node_id, [VoteRequestTopicData(TOPIC, [data])]), peer=nodes.new_peer())
                nodes.run(25)
                if candidate == candidates[0] and more_epochs == more_records:
                    nodes.end(node_id, power=self._stream.below(2) == 0)
                    nodes.start_node(node_id)
