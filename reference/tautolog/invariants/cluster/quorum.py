"""The metadata quorum follows the rules of Raft (the models `quorum`, `quorum-voters` and `quorum-disks`).

* A voter has one vote in an epoch. It gives it only to a candidate with a log as new as its own, and only when the vote is durable.
* A candidate has the pre-votes of a majority. A leader has its votes, all committed metadata, and an epoch of its own.
* A follower fetches only from a durable offset. The leader commits what a majority has synced, with a record of its own epoch.
* A follower with another log or epoch is told so, and removes only what its leader lacks.
* The voters change one at a time, and a new one has all committed records. A node that asks for a vote itself takes it only from
  a disk that it no longer has, and not after an operator has removed it.
* Records are dropped only for a durable snapshot.
* The controller answers only when its records are committed, and with an error if it could not write them.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

from tautolog.core.quorum import state
from tautolog.core.quorum.follower import Follower
from tautolog.core.quorum.leader import Leader
from tautolog.core.quorum.records import ControlType, control_type, read_voters
from tautolog.core.quorum.voters import Voters
from tautolog.core.runtime.control import METADATA_TOPIC_ID
from tautolog.core.runtime.node import CONTROLLERS, METADATA_FOLDER, Call
from tautolog.invariants.cluster.confirmations import succeeded
from tautolog.invariants.logs import Entry, LogCopy
from tautolog.invariants.observer import Asked, Node, Observer, Rule
from tautolog.protocol.messages import (
    allocate_producer_ids,
    alter_client_quotas,
    alter_configs,
    alter_partition,
    alter_partition_reassignments,
    alter_user_scram_credentials,
    broker_heartbeat,
    broker_registration,
    create_acls,
    create_partitions,
    create_topics,
    delete_acls,
    delete_topics,
    elect_leaders,
    incremental_alter_configs,
    unregister_broker,
    update_features,
)
from tautolog.protocol.messages.add_raft_voter import AddRaftVoterRequest
from tautolog.protocol.messages.fetch import FetchRequest, FetchResponse
from tautolog.protocol.messages.remove_raft_voter import RemoveRaftVoterRequest
from tautolog.protocol.messages.vote import VoteRequest, VoteResponse
from tautolog.sim import probes
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.losses import Cause

_Voter: TypeAlias = tuple[int, bytes]
"""A node id and a directory id. With a new disk, a node is another voter."""
_WHOLE_FILE: Final = 1 << 20


def _voter(node: Node) -> _Voter:
    return node.node_id, node.broker.quorum.directory_id


def _is_majority(voters: Voters, members: list[_Voter]) -> bool:
    return 2 * len({node_id for node_id, directory in members if voters.has(node_id, directory)}) > len(voters)


class Elections(Rule):
    """Counts the votes itself."""

    requests = (VoteRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._votes: dict[int, dict[_Voter, int]] = {}
        """The candidate of each voter, in each epoch."""
        self._pre_votes: dict[int, list[_Voter]] = {}
        """The pre-votes that each node has got since it last was a candidate."""
        self._leaders: dict[int, Node] = {}
        self._seen: set[tuple[int, _Voter]] = set()
        """The candidacies that another voter has seen, by epoch."""

    def watch(self, node: Node) -> None:
        """Observe the changes of the role."""
        probes.QUORUM_BECOME_CANDIDATE.around(node.broker.quorum, partial(self._become_candidate, node))
        probes.QUORUM_BECOME_LEADER.around(node.broker.quorum, partial(self._become_leader, node))

    def _become_candidate(self, node: Node, become: Callable[[], None]) -> None:
        quorum = node.broker.quorum
        if not _is_majority(quorum.voters, [_voter(node), *self._pre_votes.get(node.node_id, ())]):
            text = f"controller {node.node_id} begins epoch {quorum.epoch + 1} without the pre-votes of a majority"
            node.fail(text, Guarantee.LEGAL_ELECTIONS)
        if len(quorum.voters) == 1:  # an only voter wins within the call, and nobody has to know of its vote
            self._votes.setdefault(quorum.epoch + 1, {})[_voter(node)] = node.node_id
        become()

    def calling(self, node: Node, call: Call) -> None:
        """A candidate has voted for itself."""
        if isinstance(call.body, VoteRequest) and not (data := call.body.topics[0].partitions[0]).pre_vote:
            if (node.broker.quorum.election.voted_id, node.broker.quorum.epoch) != (node.node_id, data.replica_epoch):
                text = f"controller {node.node_id} asks for votes in epoch {data.replica_epoch}, but its own vote is still free"
                node.fail(text, Guarantee.ONE_CONTROLLER)
            self._votes.setdefault(data.replica_epoch, {})[_voter(node)] = node.node_id

    def received(self, node: Node, asked: Asked) -> None:  # noqa: ARG002  # the check is about the sender
        """The vote of the candidate for itself is durable."""
        data = asked.body.topics[0].partitions[0]
        candidate = self.observer.nodes.get(data.replica_id)
        if candidate and not data.pre_vote and _voter(candidate)[1] == data.replica_directory_id:
            self._is_durable(candidate, data.replica_epoch, data.replica_id)
            self._seen.add((data.replica_epoch, _voter(candidate)))

    def answered(self, node: Node, asked: Asked, answer: VoteResponse) -> None:
        """Check a vote, and count it."""
        if not answer.topics or not answer.topics[0].partitions[0].vote_granted:
            return
        data, quorum = asked.body.topics[0].partitions[0], node.broker.quorum
        what = f"controller {node.node_id} votes for {data.replica_id} in epoch {data.replica_epoch}"
        if any(data.voter_directory_id) and data.voter_directory_id != quorum.directory_id:
            node.fail(f"{what}, in the name of its former disk", Guarantee.METADATA_SURVIVES)
        if data.replica_epoch < quorum.epoch:
            node.fail(f"{what}, although it is in epoch {quorum.epoch}", Guarantee.ONE_CONTROLLER)
        votes = self._votes.setdefault(data.replica_epoch, {})
        repeated = not data.pre_vote and votes.get(_voter(node)) == data.replica_id
        own = quorum.log.epoch_at(quorum.log.end_offset - 1) if quorum.log.end_offset else 0, quorum.log.end_offset
        if (data.last_offset_epoch, data.last_offset) < own and not repeated:
            node.fail(f"{what}, whose log is older than its own", Guarantee.METADATA_SURVIVES)
        if data.pre_vote:
            if isinstance(quorum.role, Leader):
                node.fail(f"{what} in a pre-vote, although it is the leader", Guarantee.LEGAL_ELECTIONS)
            follows = isinstance(quorum.role, Follower) and quorum.role.leader_id >= 0 and not quorum.role.leader_ended
            if follows and quorum.may_campaign:  # an observer gives up a silent leader without a change of its role
                node.fail(f"{what} in a pre-vote, although it has a leader", Guarantee.LEGAL_ELECTIONS)
            self._pre_votes.setdefault(data.replica_id, []).append(_voter(node))
        else:
            asked.leaving.append(partial(self._count, node, data.replica_epoch, data.replica_id))

    def _count(self, node: Node, epoch: int, candidate: int) -> None:
        self._is_durable(node, epoch, candidate)
        first = self._votes[epoch].setdefault(_voter(node), candidate)
        if first != candidate and (first != node.node_id or (epoch, _voter(node)) in self._seen):
            text = f"controller {node.node_id} votes for {first} and for {candidate} in epoch {epoch}"
            node.fail(text, Guarantee.ONE_CONTROLLER)
        self._votes[epoch][_voter(node)] = candidate  # its own candidacy was lost before anybody saw it

    @staticmethod
    def _is_durable(node: Node, epoch: int, candidate: int) -> None:
        if node.disk.losses.changed(Cause.CORRUPTION, state.PATH) or node.disk.number != node.disk_number:
            return
        stored = json.loads(node.disk.durable_read(state.PATH, 0, _WHOLE_FILE) or b"{}")
        stored_epoch = stored.get("leaderEpoch", -1)
        if stored_epoch < epoch or (stored_epoch == epoch and stored["votedId"] != candidate):
            text = f"the vote of controller {node.node_id} for {candidate} in epoch {epoch} leaves before it is durable"
            node.fail(text, Guarantee.ONE_CONTROLLER)

    def _become_leader(self, node: Node, become: Callable[[list[int]], None], granted: list[int]) -> None:
        quorum = node.broker.quorum
        what = f"controller {node.node_id} leads in epoch {quorum.epoch}"
        # A single voter needs no durable vote, so after a power cut it may have an epoch again of which nobody has a record.
        if self._leaders.setdefault(quorum.epoch, node) is not node and len(quorum.voters) > 1:
            node.fail(f"{what}, which had another process as its leader", Guarantee.ONE_CONTROLLER)
        votes = [voter for voter, candidate in self._votes.get(quorum.epoch, {}).items() if candidate == node.node_id]
        if not _is_majority(quorum.voters, votes):
            node.fail(f"{what} without the votes of a majority", Guarantee.ONE_CONTROLLER)
        self._pre_votes.pop(node.node_id, None)
        become(granted)


class MetadataLog(Rule):
    """Keeps a copy of each metadata log, and the offsets that the followers have reported."""

    requests = (FetchRequest,)

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._logs: dict[Node, LogCopy] = {}
        self._reported: dict[tuple[Node, int], dict[_Voter, int]] = {}
        """For each leader and epoch: the offset up to which each follower has the leader's records."""
        self._epochs: dict[int, int] = {}
        """The epoch of each committed batch, by its end offset."""
        self._end = self._end_epoch = 0
        """The end of the committed metadata, and the epoch of the leader that has committed it."""
        self._wrong_change: tuple[Node, str] | None = None
        """A fault of the plan changes the voters outside of a step, where nothing may raise."""

    def watch(self, node: Node) -> None:
        """Observe the log, its commits and the changes of the voters."""
        quorum = node.broker.quorum
        log = quorum.log.files

        def opened(open_log: Callable[[], Any]) -> Any:
            content = open_log()
            if quorum.log.has_loss and not node.disk.losses.of(
                Cause.OF_SYNCED_DATA | Cause.WRONG_READ, METADATA_FOLDER
            ):
                node.fail("the metadata log counts as damaged, although the disk is intact", Guarantee.NO_OPERATOR)
            self._logs[node] = LogCopy(log, node.disk)
            self._fits_its_snapshot(node)
            return content

        def append(append: Callable[..., None], data: Any, batches: Any, now: Any) -> None:
            if node not in self._logs:  # the opening puts back the batches behind damage that a snapshot replaces
                append(data, batches, now)
                return
            copy = self._log(node)
            voters, changed_at = quorum.voters, quorum.log.voters.latest_offset
            append(data, batches, now)
            for entry in copy.appended(data, batches):
                if isinstance(quorum.role, Leader) and entry.batch.is_control and copy.entries and voters.complete:
                    self._may_change_voters(node, copy, changed_at)
                    self._new_voters_follow(node, entry, voters)
                    self._one_disk_changes(node, entry, voters)

        probes.METADATA_LOG_OPEN.around(quorum.log, opened)
        probes.LOG_APPEND.around(log, append)
        probes.METADATA_LOG_TRUNCATE.around(quorum.log, partial(self._truncate, node))
        probes.QUORUM_ADVANCE_HIGH_WATERMARK.around(quorum, partial(self._advance, node))
        probes.QUORUM_BECOME_LEADER.around(quorum, partial(self._become_leader, node))
        probes.QUORUM_REFUSE_LEADER.around(quorum, partial(self._refuse_leader, node))
        probes.on_read_of.set(quorum.reader, partial(self._read, node, probes.on_read_of(quorum.reader)))

    def _refuse_leader(self, node: Node, refuse: Callable[[int], None], end_offset: int) -> None:
        """Each leader has all committed metadata, unless somebody has changed a node's metadata."""
        refuse(end_offset)
        if not any(other.disk.losses.ever(Cause.MISTAKE, METADATA_FOLDER) for other in self.observer.nodes.values()):
            node.fail(node.broker.quorum.conflict, Guarantee.METADATA_SURVIVES)

    def _read(self, node: Node, reached: Callable[[int], None], offset: int) -> None:
        """A node without a working disk applies only committed batches, too."""
        epoch = probes.last_epoch_of(node.broker.quorum.reader)
        if offset > self._end or self._epochs.get(offset, epoch) != epoch:
            text = f"controller {node.node_id} reads the metadata below offset {offset}, which is not committed"
            node.fail(text, Guarantee.METADATA_SURVIVES)
        reached(offset)

    def _log(self, node: Node) -> LogCopy:
        copy = self._logs[node]
        if copy.log.start_offset > copy.start:
            snapshot = node.broker.quorum.log.snapshot
            if snapshot.offset < copy.log.start_offset or not node.disk.durable_read(snapshot.path, 0, 1):
                text = (
                    f"the metadata below offset {copy.log.start_offset} is dropped before a snapshot of it is durable"
                )
                node.fail(text, Guarantee.METADATA_SURVIVES)
        copy.follow()
        return copy

    def _fits_its_snapshot(self, node: Node) -> None:
        """A crash may have interrupted the change from an old log to a fetched snapshot."""
        copy, snapshot = self._logs[node], node.broker.quorum.log.snapshot
        last = copy.at(snapshot.offset - 1)
        if copy.end < snapshot.offset or (last and last.epoch != snapshot.epoch):
            text = f"the metadata log does not continue its snapshot, which ends at offset {snapshot.offset}"
            node.fail(text, Guarantee.METADATA_SURVIVES)

    def _truncate(self, node: Node, truncate: Callable[[int], None], end_offset: int) -> None:
        """A follower removes something, and only what its leader lacks."""
        quorum, first = node.broker.quorum, self._log(node).at(end_offset)
        leader, what = self.observer.nodes.get(quorum.leader_id), f"controller {node.node_id}"
        if end_offset >= quorum.log.end_offset:
            node.fail(f"{what} has another log than its leader, but removes nothing", Guarantee.PROGRESS)
        if leader is not None and first is not None and leader in self._logs:
            leads = isinstance(leader.broker.quorum.role, Leader) and leader.broker.quorum.epoch == quorum.epoch
            if leads and self._logs[leader].has(first):
                text = f"{what} removes the metadata at offset {end_offset}, which its leader has"
                node.fail(text, Guarantee.METADATA_SURVIVES)
        truncate(end_offset)

    def _new_voters_follow(self, node: Node, entry: Entry, before: Voters) -> None:
        """A voter that lacks committed records could not help to commit the next ones."""
        quorum = node.broker.quorum
        reported = self._reported.get((node, quorum.epoch), {})
        for record in entry.records:
            for voter in read_voters(record).voters if control_type(record) == ControlType.KRAFT_VOTERS else ():
                known = reported.get((voter.voter_id, voter.voter_directory_id), -1)
                if voter.voter_id not in before and known < quorum.high_watermark:
                    self._wrong_change = (
                        node,
                        f"node {voter.voter_id} becomes a voter, but its disk lacks committed metadata",
                    )

    def _one_disk_changes(self, node: Node, entry: Entry, before: Voters) -> None:
        """In the model `quorum-voters` a voter is a disk, so a new disk in the place of an old one would be two changes."""
        asked = node.request
        by_itself = asked is not None and type(asked.body) is AddRaftVoterRequest and not asked.body.ack_when_committed
        for record in entry.records:
            if control_type(record) != ControlType.KRAFT_VOTERS:
                continue
            old, new = ([voter[:2] for voter in voters] for voters in (before, read_voters(record).voters))
            added, removed = [one for one in new if one not in old], [one for one in old if one not in new]
            running = [_voter(one) for one in self.observer.nodes.values() if not one.ended]
            if len(added) + len(removed) > 1:
                self._wrong_change = node, "one record changes more than one disk of the voters"
            elif by_itself and added and added[0][0] not in before.vacant:  # each simulated node is a first voter
                self._wrong_change = (
                    node,
                    f"node {added[0][0]} votes again by itself, although an operator has removed it",
                )
            elif by_itself and removed and removed[0] in running:
                self._wrong_change = node, f"node {removed[0][0]} loses its vote, although it runs with its disk"

    def _may_change_voters(self, node: Node, copy: LogCopy, changed_at: int) -> None:
        quorum = node.broker.quorum
        if copy.entries[-1].epoch != quorum.epoch:
            return  # the first record of its epoch
        if changed_at >= quorum.high_watermark or quorum.log.epoch_at(quorum.high_watermark - 1) != quorum.epoch:
            text = "the voters change while an earlier change, or the first record of the leader, is not committed"
            self._wrong_change = node, text

    def look(self, node: Node) -> None:
        """Report a change of the voters that was wrong."""
        if self._wrong_change is not None:
            self._wrong_change[0].fail(self._wrong_change[1], Guarantee.METADATA_SURVIVES)
        if node in self._logs:
            self._log(node)

    def _become_leader(self, node: Node, become: Callable[[list[int]], None], granted: list[int]) -> None:
        quorum, end = node.broker.quorum, self._end
        if end and quorum.epoch > self._end_epoch:
            last = self._log(node).at(end - 1)
            if quorum.log.end_offset < end or (last is not None and last.epoch != self._epochs.get(end)):
                text = f"controller {node.node_id} leads, but lacks committed metadata below offset {end}"
                node.fail(text, Guarantee.METADATA_SURVIVES)
        become(granted)

    def received(self, node: Node, asked: Asked) -> None:
        """Count the offset of a follower if its log is a part of the leader's. It must be durable."""
        body, quorum = asked.body, node.broker.quorum
        if asked.peer.listener != CONTROLLERS or not body.topics or body.topics[0].topic_id != METADATA_TOPIC_ID:
            return
        if body.replica_state.replica_id < 0:
            return  # a node that looks for its cluster asks for the epoch; it is no follower, and counts for no commit
        wanted, follower = body.topics[0].partitions[0], self.observer.nodes.get(body.replica_state.replica_id)
        offset, own = wanted.fetch_offset, self._log(node)
        last, snapshot, epoch = own.at(offset - 1), quorum.log.snapshot, wanted.last_fetched_epoch
        known = last.epoch if last else snapshot.epoch if 0 < offset == snapshot.offset else epoch
        if wanted.current_leader_epoch != quorum.epoch:
            asked.notes[self] = f"of epoch {wanted.current_leader_epoch} may continue in epoch {quorum.epoch}"
        elif known != epoch or not own.start <= offset <= own.end:
            asked.notes[self] = f"may continue after offset {offset} of epoch {epoch}, which is not in the leader's log"
        if self in asked.notes or follower is None:
            return
        voter = follower.node_id, wanted.replica_directory_id
        reported = self._reported.setdefault((node, quorum.epoch), {})
        if offset <= reported.get(voter, 0):
            return
        reported[voter] = offset
        if last is not None and voter == _voter(follower) and follower in self._logs and not follower.ended:
            if follower.disk.number != follower.disk_number:
                return  # the fetch has outlived the disk that had its log and its snapshot
            copy = self._log(follower)
            if copy.has(last) and not copy.is_durable(offset):
                text = f"controller {follower.node_id} reports the metadata below offset {offset} before it is synced"
                node.fail(text, Guarantee.METADATA_SURVIVES)

    def answered(self, node: Node, asked: Asked, answer: FetchResponse) -> None:
        """A follower whose log or epoch differs is told so."""
        if self in asked.notes and answer.responses:
            data = answer.responses[0].partitions[0]
            if not data.error_code and data.diverging_epoch.end_offset < 0 and data.snapshot_id.end_offset < 0:
                node.fail(f"a follower of the metadata log {asked.notes[self]}", Guarantee.METADATA_SURVIVES)

    def _advance(self, node: Node, advance: Callable[[int], None], offset: int) -> None:
        quorum = node.broker.quorum
        if offset > quorum.high_watermark:
            copy = self._log(node)
            if isinstance(quorum.role, Leader):
                self._may_commit(node, copy, offset)
                if offset > self._end:
                    self._end, self._end_epoch = offset, quorum.epoch
            if offset > min(self._end, copy.end):
                text = f"controller {node.node_id} takes the metadata below offset {offset} as committed, but it is not"
                node.fail(text, Guarantee.METADATA_SURVIVES)
            for entry in copy.between(quorum.high_watermark, offset):
                if self._epochs.setdefault(entry.end, entry.epoch) != entry.epoch:
                    text = f"at offset {entry.base}, controller {node.node_id} has other committed metadata than the others"
                    node.fail(text, Guarantee.METADATA_SURVIVES)
        advance(offset)

    def _may_commit(self, node: Node, copy: LogCopy, offset: int) -> None:
        quorum = node.broker.quorum
        what = f"the metadata below offset {offset} is committed"
        synced = [voter for voter, end in self._reported.get((node, quorum.epoch), {}).items() if end >= offset]
        if copy.is_durable(offset):
            synced.append(_voter(node))
        if not _is_majority(quorum.voters, synced):
            text = (
                f"{what}, but of the voters {quorum.voters.ids} only {sorted(one for one, _ in synced)} have synced it"
            )
            node.fail(text, Guarantee.METADATA_SURVIVES)
        last = copy.at(offset - 1)
        if last is not None and last.epoch != quorum.epoch:
            node.fail(f"{what} without a record of the leader's epoch", Guarantee.METADATA_SURVIVES)


class ControllerAnswers(Rule):
    """The controller answers from its own image, which is ahead of the committed metadata."""

    requests = (
        allocate_producer_ids.AllocateProducerIdsRequest,
        alter_client_quotas.AlterClientQuotasRequest,
        alter_configs.AlterConfigsRequest,
        alter_partition.AlterPartitionRequest,
        alter_partition_reassignments.AlterPartitionReassignmentsRequest,
        alter_user_scram_credentials.AlterUserScramCredentialsRequest,
        broker_heartbeat.BrokerHeartbeatRequest,
        broker_registration.BrokerRegistrationRequest,
        create_acls.CreateAclsRequest,
        create_partitions.CreatePartitionsRequest,
        create_topics.CreateTopicsRequest,
        delete_acls.DeleteAclsRequest,
        delete_topics.DeleteTopicsRequest,
        elect_leaders.ElectLeadersRequest,
        incremental_alter_configs.IncrementalAlterConfigsRequest,
        unregister_broker.UnregisterBrokerRequest,
        update_features.UpdateFeaturesRequest,
        AddRaftVoterRequest,
        RemoveRaftVoterRequest,
    )

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._unwritten: Asked | None = None
        """The last request for which the log has refused records."""

    def watch(self, node: Node) -> None:
        """Notice the writes that fail."""

        def write(write: Callable[..., Any], *arguments: Any) -> Any:
            refusal = write(*arguments)
            asked = node.request
            # A broker sends the request of its own client again. A heartbeat has no error for this, and is repeated anyway.
            if refusal is not None and asked is not None and asked.peer.listener == CONTROLLERS:
                self._unwritten = None if type(asked.body) is broker_heartbeat.BrokerHeartbeatRequest else asked
            return refusal

        probes.CONTROLLER_WRITE.around(node.broker.controller, write)

    def received(self, node: Node, asked: Asked) -> None:
        """Remember the end of the log. The request of another node depends on all of it, that of a client on what it adds."""
        asked.notes[self] = 0 if asked.peer.listener == CONTROLLERS else node.broker.quorum.log.end_offset

    def handled(self, node: Node, asked: Asked) -> None:
        """Remember the records on which the answer depends."""
        quorum = node.broker.quorum
        depends = quorum.leader is not None and quorum.log.end_offset > asked.notes[self]
        asked.notes[self] = quorum.epoch, quorum.log.end_offset if depends else 0

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        """Check that the metadata records of a confirmed request are written and committed."""
        epoch, end = asked.notes[self]
        quorum = node.broker.quorum
        if asked is self._unwritten and succeeded(answer):
            node.fail(f"{type(asked.body).__name__} is confirmed, but its write has failed", Guarantee.ADMIN_CHANGES)
        # A broker forwards the request of its client to the next controller. With a full disk, only its reader knows that epoch.
        same_controller = epoch == max(quorum.epoch, quorum.reader.epoch) or asked.peer.listener == CONTROLLERS
        if quorum.high_watermark < end and same_controller and succeeded(answer):
            text = f"{type(asked.body).__name__} is confirmed, but the metadata below offset {end} is not committed"
            node.fail(text, Guarantee.CONFIRMED_IS_COMMITTED)
