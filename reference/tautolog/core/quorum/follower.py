"""A member of the quorum that is not the leader: it copies the leader's log, or looks for a leader.

The offset of a fetch tells the leader that all earlier records are on this disk, and the leader may then commit them. So a fetch is
sent only after a sync. Before the follower appends, it removes records that the leader does not have. If it is too far behind, it
fetches a snapshot.

A voter starts an election if the leader does not answer within the fetch timeout. It starts one immediately if the leader's address
refuses the connection, because then the leader's process has ended.
"""

from __future__ import annotations

from functools import partial
from typing import Final, cast

from tautolog.core.quorum import given_up, snapshots
from tautolog.core.quorum.losses import UNKNOWN
from tautolog.core.quorum.member import TOPIC, Member
from tautolog.core.quorum.snapshots import Snapshot, SnapshotId
from tautolog.core.quorum.state import NOBODY
from tautolog.core.runtime.control import METADATA_FETCHES, METADATA_TOPIC_ID, VOTES
from tautolog.core.runtime.node import Durable, Failure, FailureKind, Outcome
from tautolog.core.runtime.ports import NewerDataError, StorageError
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.timers import Action, Timer, TimerName
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData
from tautolog.protocol.messages.fetch import ReplicaState as Replica
from tautolog.protocol.messages.fetch_snapshot import (
    FetchSnapshotRequest,
    FetchSnapshotRequestPartitionSnapshot,
    FetchSnapshotRequestSnapshotId,
    FetchSnapshotRequestTopicSnapshot,
    FetchSnapshotResponse,
)
from tautolog.protocol.records.errors import RecordsError

RELOAD_AFTER_EXCEPTION = Part.QUORUM

FETCH: Final = api_keys.FETCH, (17, 18)
FETCH_SNAPSHOT: Final = api_keys.FETCH_SNAPSHOT, (1, 1)
CHANNEL: Final = METADATA_FETCHES

STAGGER_MS: Final = 30
"""The delay between the elections of voters that lose their leader at the same time, so that one of them wins."""


class Follower:
    """One term as a follower."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._runtime = member.runtime
        self._timer: Timer | None = None
        self._asked = 0
        self._left = self._telling = False
        self._refused = False
        """Whether the last fetch was answered with an error."""
        self._lacking: dict[SnapshotId, int] = {}
        """The last snapshot that was refused, so that it is not fetched again, and the committed offset that it lacks."""
        self.leader_id = member.election.leader_id
        self.leader_ended = False
        """Whether the leader's address has refused a connection."""
        self._heard_ms = member.runtime.now.monotonic_ms

    @property
    def has_leader(self) -> bool:
        """Whether this member takes its leader for alive. Otherwise the member grants pre-votes.

        An observer starts no election, but it gives up a silent leader, too. The last record of that leader may have made it a voter,
        and then nobody can be elected without it.
        """
        silent = self._runtime.now.monotonic_ms - self._heard_ms >= self._member.timing.fetch_timeout_ms
        return self.leader_id != NOBODY and not self.leader_ended and (self._member.may_campaign or not silent)

    def start(self, delay_ms: int | None = None) -> None:
        """Follow the leader or wait for one. A voter without a leader starts an election after `delay_ms`."""
        if self.leader_id == NOBODY:
            self._expect(delay_ms)
            if self._member.seeks_leader:
                self._seek()
        else:
            self._expect()
            self._fetch(self.leader_id)

    def _over(self) -> bool:
        return self._left

    def leave(self) -> None:
        """End this term. Late answers have no effect."""
        self._left = True
        if self._timer is not None:
            self._timer.cancel()

    def _expect(self, delay_ms: int | None = None) -> None:
        """The leader has answered: restart the fetch timeout."""
        self._heard_ms = self._runtime.now.monotonic_ms
        if self._timer is not None:
            self._timer.cancel()
        if self._member.may_campaign:
            timing = self._member.timing
            if delay_ms is None and self.leader_id == NOBODY:
                delay_ms = timing.election_timeout_ms + self._member.chance_ms(timing.election_timeout_ms)
            self._timer = self._runtime.after(
                timing.fetch_timeout_ms if delay_ms is None else delay_ms, self._member.start_election
            )

    def _expect_as_new_voter(self) -> None:
        """The log has changed, and may have made this observer a voter, or ended a loss. The leader may be lost before its next answer."""
        if not self._left and (self._timer is None or self._timer.action is None):
            self._expect()

    def _seek(self) -> None:
        """Ask one voter after the other for the leader."""
        others = self._member.contacts()
        if self._left or not others:
            return
        self._asked += 1
        self._fetch(others[self._asked % len(others)])

    def _fetch_in(self, delay_ms: int, fetch: Action) -> None:
        self._runtime.after(delay_ms, fetch, TimerName.METADATA_FETCH, self)

    def _retry(self) -> None:
        if not self._left:
            if self.leader_id == NOBODY:
                self._seek()
            else:
                self._fetch(self.leader_id)

    # fetching

    def _fetch(self, node_id: int) -> None:
        if self._left:
            return
        member = self._member
        address = member.address(node_id)
        if address is None:
            self._fetch_in(member.timing.retry_backoff_ms, self._retry)
            return
        log = member.log
        wanted = FetchPartition(
            0,
            member.epoch,
            log.end_offset,
            log.last_epoch if log.end_offset else -1,
            log.start_offset,
            member.timing.fetch_max_bytes,
            member.directory_id,
            member.high_watermark,
        )
        wait_ms = member.timing.fetch_timeout_ms // 4
        body = FetchRequest(
            cluster_id=member.cluster_id,
            replica_state=Replica(member.node_id, -1),
            max_wait_ms=wait_ms,
            max_bytes=member.timing.fetch_max_bytes,
            topics=[FetchTopic(TOPIC, METADATA_TOPIC_ID, [wanted])],
            rack_id=log.checksum_of_epoch(log.last_epoch),  # the quorum has no other use for this field
        )
        # The leader counts the fetch offset for a commit, so a power cut must not take these records.
        after = Durable.METADATA
        if Protection.QUORUM_FLUSH_BEFORE_FETCH in member.without:
            after = Durable.NOTHING
        self._runtime.call(
            address,
            CHANNEL,
            *FETCH,
            body,
            partial(self._fetched, node_id, (log.end_offset, log.last_epoch)),
            timeout_ms=member.timing.request_timeout_ms + wait_ms,
            after=after,
            progress=partial(self._receiving, node_id),
        )

    def _receiving(self, node_id: int) -> None:
        """A large answer arrives slowly. So the leader is alive, and it must learn that this member is, or it would resign.

        The sign of life is a request for a snapshot that does not exist, because it is cheap and each version answers it.
        """
        member = self._member
        address = member.address(node_id)
        if self._left or node_id != self.leader_id or address is None:
            return
        # A leader that has resigned still answers, and must not postpone the election of the next one.
        if self._refused:
            return
        self._expect()
        if not self._telling:
            self._telling = True
            body = self._snapshot_request(SnapshotId(-1, -1), 0)
            timeout_ms = member.timing.request_timeout_ms
            self._runtime.call(
                address,
                VOTES,
                *FETCH_SNAPSHOT,
                body,
                self._sign_of_life_answered,
                timeout_ms=timeout_ms,
                after=Durable.NOTHING,
            )

    def _sign_of_life_answered(self, _outcome: Outcome) -> None:
        self._telling = False

    def _fetched(self, node_id: int, position: tuple[int, int], outcome: Outcome) -> None:
        if given_up.is_refusal(outcome) and self._member.is_voter and node_id in self._member.voters.vacant:
            self._keep_disk()
            return
        given_up.check_answer(self._runtime, outcome)
        if self._left:
            return
        if isinstance(outcome, Failure):
            self._failed(node_id, outcome)
            return
        answer = cast("FetchResponse", outcome.message)
        self._refused = bool(answer.error_code or not answer.responses or answer.responses[0].partitions[0].error_code)
        if answer.error_code or not answer.responses:
            reason = _name(answer.error_code)
            if answer.error_code == ErrorCode.INCONSISTENT_CLUSTER_ID:
                reason = f"its cluster.id is not {self._member.cluster_id}"
            self._runtime.report(
                "warning",
                f"voter {node_id} rejects this node's fetch requests: {reason}; check the configs of both nodes",
            )
            self._fetch_in(self._member.timing.request_timeout_ms, self._retry)
            return
        for endpoint in answer.node_endpoints:
            self._member.note_address(endpoint.node_id, endpoint.host, endpoint.port)
        data = answer.responses[0].partitions[0]
        if data.error_code == ErrorCode.UNKNOWN_TOPIC_ID:
            # This is a listener for clients. A single broker has no other one, so its first records name that address.
            self._member.not_reached(node_id)
        self._member.learn_epoch(data.current_leader.leader_epoch, data.current_leader.leader_id, node_id)
        if self._over():  # `learn_epoch` may have ended this term
            return
        self._end_unknown_loss()
        log = self._member.log
        replaced = position != (log.end_offset, log.last_epoch)  # by a snapshot that an earlier term has fetched
        if data.error_code or node_id != self.leader_id or replaced:
            self._fetch_in(self._member.timing.retry_backoff_ms, self._next(node_id))
            return
        self._expect()
        try:
            again = self._take(data)
        except NewerDataError:
            raise
        except (StorageError, RecordsError) as error:
            self._runtime.report(
                "error",
                f"fetched metadata cannot be appended: {error}; if this persists, check the disks of this node and of the active controller",
            )
            self._fetch_in(self._member.timing.request_timeout_ms, self._retry)
            return
        finally:  # some batches may have been appended before an error
            self._expect_as_new_voter()
        if again:
            self._fetch(node_id)
        if not self._over() and not self._member.behind and data.diverging_epoch.epoch < 0:
            self._member.caught_up()

    def _keep_disk(self) -> None:
        """A node that this quorum awaits calls this disk lost. So both were recovered, and an operator must choose."""
        if not self._left:
            self._expect()
            self._refuse(self._member.committed.position[1] - 1)

    def _end_unknown_loss(self) -> None:
        """A log that was removed is whole again if it has all that its leader has committed, or that any voter knows as committed."""
        member = self._member
        if member.log.losses.required == UNKNOWN:
            has_copied = not member.behind and member.committed.position[0] == member.epoch > 0
            if has_copied or member.least_for_vote == member.log.position:
                member.log.losses.end_unknown()
                member.committed.save()
                self._expect_as_new_voter()

    def _take(self, data: PartitionData) -> bool:
        """Process an answer of the leader (`fetch_first_record`, `fetch` and `truncate` in the model).

        Return whether to fetch again immediately.
        """
        member = self._member
        log = member.log
        member.behind = data.snapshot_id.end_offset >= 0 or data.high_watermark > log.end_offset
        if data.snapshot_id.end_offset >= 0:
            snapshot = SnapshotId(data.snapshot_id.end_offset, data.snapshot_id.epoch)
            lacked = self._lacking.get(snapshot, member.committed.lacked_from(snapshot))
            if lacked is not None:
                return self._refuse(lacked)
            self._fetch_snapshot(snapshot, bytearray())
            return False
        if data.diverging_epoch.epoch >= 0:
            # That epoch may end earlier in either log, and the records behind the earlier end differ. If this log lacks the epoch,
            # more may differ, and the next fetch finds it.
            _, own_end = log.end_of_epoch(data.diverging_epoch.epoch)
            return self._truncate(min(own_end, data.diverging_epoch.end_offset))
        if data.records:
            log.append_fetched(data.records)
            member.behind = data.high_watermark > log.end_offset
        # The leader has compared the logs, so this log is a prefix of the leader's log. The leader may have committed
        # more than it has sent.
        self._member.advance_high_watermark(min(data.high_watermark, log.end_offset))
        return True

    def _truncate(self, end_offset: int) -> bool:
        member = self._member
        if end_offset < member.committed.position[1]:
            return self._refuse(end_offset)
        self._runtime.reached.add(Situation.METADATA_TRUNCATION)
        member.log.truncate(end_offset)
        return True

    def _refuse(self, end_offset: int) -> bool:
        """Keep the log. The next fetches only show that the leader is alive, so that this voter does not disturb the others."""
        self._member.refuse_leader(end_offset)
        self._fetch_in(self._member.timing.fetch_timeout_ms // 4, self._retry)
        return False

    def _failed(self, node_id: int, failure: Failure) -> None:
        if failure.kind is not FailureKind.RESET:
            self._member.not_reached(node_id)
        others = self._member.others()
        if failure.kind is FailureKind.REFUSED and node_id == self.leader_id and not self._member.seeks_leader:
            self.leader_ended = True
            turn = sum(other < self._member.node_id for other in others if other != node_id)
            self._expect(STAGGER_MS * turn + self._member.chance_ms(STAGGER_MS // 2))
            return
        again = failure.kind is FailureKind.RESET and node_id == self.leader_id
        if again:
            self._fetch_in(0, self._retry)
        else:
            self._fetch_in(self._member.timing.retry_backoff_ms, self._next(node_id))

    def _next(self, node_id: int) -> Action:
        """Decide what to do after a failed fetch.

        An observer starts no election, but asks the other nodes for the leader.
        """
        return self._seek if node_id == self.leader_id and self._member.seeks_leader else self._retry

    # snapshots

    def _snapshot_request(self, snapshot: SnapshotId, position: int) -> FetchSnapshotRequest:
        member = self._member
        wanted = FetchSnapshotRequestPartitionSnapshot(
            0,
            member.epoch,
            FetchSnapshotRequestSnapshotId(snapshot.offset, snapshot.epoch),
            position,
            member.directory_id,
        )
        return FetchSnapshotRequest(
            member.cluster_id,
            member.node_id,
            member.timing.fetch_max_bytes,
            [FetchSnapshotRequestTopicSnapshot(TOPIC, [wanted])],
        )

    def _fetch_snapshot(self, snapshot: SnapshotId, got: bytearray) -> None:
        member = self._member
        address = member.address(self.leader_id)
        if address is None or self._left:
            return
        body = self._snapshot_request(snapshot, len(got))
        timeout_ms = member.timing.request_timeout_ms
        then = partial(self._got_snapshot, snapshot, got)
        self._runtime.call(
            address,
            CHANNEL,
            *FETCH_SNAPSHOT,
            body,
            then,
            timeout_ms=timeout_ms,
            after=Durable.NOTHING,
            progress=partial(self._receiving, self.leader_id),
        )

    def _got_snapshot(self, snapshot: SnapshotId, got: bytearray, outcome: Outcome) -> None:
        if self._left:
            return
        if isinstance(outcome, Failure):
            self._failed(self.leader_id, outcome)
            return
        answer = cast("FetchSnapshotResponse", outcome.message)
        data = answer.topics[0].partitions[0] if answer.topics else None
        if answer.error_code or data is None or data.error_code or data.position != len(got):
            self._fetch_in(self._member.timing.retry_backoff_ms, self._retry)  # the leader has a newer one by now
            return
        self._expect()
        got += data.unaligned_records or b""
        if len(got) < data.size:
            self._fetch_snapshot(snapshot, got)
            return
        whole = bytes(got)
        try:
            epochs = snapshots.decode(whole, snapshot.path).epochs
            is_vacant = self.leader_id in self._member.voters.vacant
            lacked = self._member.committed.lacked_from(snapshot, epochs, must_name_epoch=is_vacant)
            if lacked is None:
                self._member.log.install(snapshot, whole, self._installed)
            else:
                self._lacking = {snapshot: lacked}
                self._refuse(lacked)
        except (StorageError, RecordsError) as error:
            self._runtime.report(
                "error",
                f"a snapshot of the metadata cannot be used: {error}; if this persists, check the disks of this node and of the active controller",
            )
            self._fetch_in(self._member.timing.request_timeout_ms, self._retry)

    def _installed(self, content: Snapshot) -> None:
        self._runtime.reached.add(Situation.FETCHED_SNAPSHOT)
        self._member.restored(content)
        self._expect_as_new_voter()
        self._retry()


def _name(code: int) -> str:
    return ErrorCode(code).name if code in ErrorCode.__members__.values() else str(code)
