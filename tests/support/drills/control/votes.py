"""The drill of the votes: three controllers, of which some lose their disks or return with older copies.

* A new disk gets the vote of the old one by itself, unless an operator has removed the node. A voter with a wrong address is refused.
* A second process with the id of a running voter does not take its vote.
* Voters with older copies never make another one give up committed metadata, and the cluster says so.
* After a recovery from a lost majority, the metadata is kept, new disks get their votes, and a disk that was given up stops.
"""

from __future__ import annotations

from copy import copy
from typing import Final

from support.checked_nodes import CheckedNodes
from support.drills.expecting import expect, fail
from tautolog.core.configs.definitions import Resource
from tautolog.core.controller.recovery import ClusterRecovery
from tautolog.core.quorum.records import Voter
from tautolog.core.runtime.ports import DiskGivenUpError
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest, Listener
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.stepped.cluster import directory_id

_TIMEOUT_MS: Final = 600
_SUBJECT: Final = Resource.CLIENT_METRICS, "drill"


class VoteDrill:
    """One drill. The checks of the steps are off, because these faults go beyond their guarantees."""

    def __init__(self, stream: Stream) -> None:
        self._script = stream.pick([self._replace, self._restore, self._recover])
        settings = {
            "process.roles": "controller",
            "controller.quorum.fetch.timeout.ms": str(_TIMEOUT_MS),
            "controller.quorum.request.timeout.ms": str(_TIMEOUT_MS),
            "controller.quorum.election.timeout.ms": "200",
            "controller.quorum.retry.backoff.ms": "150",
        }
        self._nodes = CheckedNodes(stream, [1, 2, 3], settings, frozenset(), rules=(), synced=True)

    def run(self) -> None:
        """Raises `CheckFailed`, or the error that stops a node."""
        for node_id in self._nodes.ids:
            self._nodes.start_node(node_id)
        self._expect_voters(1, 2, 3)
        self._script()

    def _expect_voters(self, *ids: int) -> None:
        nodes = self._nodes

        def vote() -> bool:
            leader = nodes.controller()
            quorum = leader and leader.node.quorum
            return bool(
                quorum and list(quorum.log.voters.at(quorum.high_watermark)) == [nodes.voter(one) for one in ids]
            )

        if not nodes.run(30 * _TIMEOUT_MS, vote):
            fail(f"the voters do not become {ids} with their present disks", Guarantee.PROGRESS)

    def _ask(self, body: Message) -> None:
        if (leader := self._nodes.controller()) is not None:
            self._nodes.forward(leader, body)
        self._nodes.run(_TIMEOUT_MS)

    def _write(self) -> None:
        self._ask(requests.alter_configs(_SUBJECT[1], {"interval.ms": 1000}, _SUBJECT[0]))

    def _replace(self) -> None:
        nodes = self._nodes
        node_id = nodes.stream.pick(nodes.ids)
        nodes.wipe(node_id)
        nodes.start_node(node_id)
        self._expect_voters(1, 2, 3)
        node_id = next(one.node_id for one in nodes.up.values() if one is not nodes.controller())
        voter, others = nodes.voter(node_id), [one for one in nodes.ids if one != node_id]
        self._intrude(voter)
        self._ask(RemoveRaftVoterRequest(None, node_id, voter.voter_directory_id))
        for wrong in (voter.endpoints[0]._replace(port=1), nodes.voter(others[0]).endpoints[0]):
            self._ask(AddRaftVoterRequest(None, 1000, node_id, voter.voter_directory_id, [Listener(*wrong)]))
        self._expect_voters(*others)
        self._ask(AddRaftVoterRequest(None, 1000, node_id, voter.voter_directory_id, [Listener(*voter.endpoints[0])]))
        self._expect_voters(1, 2, 3)

    def _intrude(self, voter: Voter) -> None:
        """A second process with the id of a running voter has copied the log to another disk, and asks for the vote."""
        nodes, disk = self._nodes, directory_id(voter.voter_id, 99)
        nodes.run(_TIMEOUT_MS + 50)
        if (leader := nodes.controller()) is not None:
            quorum = leader.node.quorum
            quorum.leader.disks[voter.voter_id, disk] = copy(quorum.leader.progress_of(voter))
            listeners = [Listener(*voter.endpoints[0])]
            body = AddRaftVoterRequest(None, 1000, voter.voter_id, disk, listeners, ack_when_committed=False)
            leader.request(body, peer=nodes.new_peer())
            expect(
                "the voters after the request of a second process",
                quorum.voters.ids,
                nodes.ids,
                Guarantee.LEGAL_ELECTIONS,
            )
            del quorum.leader.disks[voter.voter_id, disk]

    def _restore(self) -> None:
        nodes = self._nodes
        nodes.run(50)
        copies = {node_id: nodes.processes[node_id].disk.directory() for node_id in (1, 2)}
        self._write()
        for node_id in nodes.ids:
            nodes.end(node_id)
        for node_id, directory in copies.items():
            nodes.processes[node_id].disk.exchange(directory)
            nodes.start_node(node_id)
        self._expect_voters(1, 2, 3)
        nodes.start_node(3)
        node = nodes.up[3].node
        end_offset = node.quorum.log.end_offset
        nodes.run(4 * _TIMEOUT_MS)
        found = node.quorum.log.end_offset >= end_offset, [one.kind for one in node.problems.now()]
        what = "whether a voter keeps committed metadata that its leader lacks, and its problems,"
        expect(what, found, (True, ["metadata-conflict"]), Guarantee.METADATA_SURVIVES)

    def _recover(self) -> None:
        nodes, kept = self._nodes, self._nodes.processes[1]
        self._write()
        kept.kill()
        old = [nodes.processes[node_id].replace_disk() for node_id in (2, 3)]
        kept.disk.open()
        ClusterRecovery(Runtime(kept.disk, nodes.stream), 1, kept.directory_id, [2, 3]).write()
        kept.disk.close()
        for node_id in nodes.ids:
            nodes.start_node(node_id)
            if node_id == 1:
                self._expect_voters(1)
        self._expect_voters(1, 2, 3)
        expect(
            "the config after a recovery",
            nodes.image.configs.get(_SUBJECT),
            {"interval.ms": "1000"},
            Guarantee.METADATA_SURVIVES,
        )
        nodes.processes[3].replace_disk(old[1])
        for duration_ms in (10 * _TIMEOUT_MS, 0):  # the second start is refused at once
            try:
                nodes.start_node(3)
                nodes.run(duration_ms)
            except DiskGivenUpError:
                nodes.end(3)
            else:
                fail("a disk that a recovery has given up goes on", Guarantee.ONE_CONTROLLER)
