"""The requests of a fixed test about one group. Its members speak the classic protocol, and act only when called."""

from __future__ import annotations

import struct
from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext
from typing import Any, Final

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages import offset_fetch
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.heartbeat import HeartbeatRequest
from tautolog.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from tautolog.protocol.messages.leave_group import LeaveGroupRequest, MemberIdentity
from tautolog.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from tautolog.sim import requests
from tautolog.sim.clients.cluster import coordinator_in, find_coordinator
from tautolog.sim.clients.link import Destination, Outcome
from tautolog.testing.conformance.fixed.probe import BrokerProbe, Timeout
from tautolog.testing.conformance.fixed.topic import OwnTopic

SESSION_MS: Final = 45_000
"""The default of Kafka's consumers. Such a member sends heartbeats only while a test waits for a change."""
OF_MEMBERSHIP: Final = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.FENCED_INSTANCE_ID,
)
_JOIN_RETRIES: Final = 19
_LAST_WITH_NAMES: Final = 9
_FIRST_WITH_GROUPS: Final = 8
_FIRST_WITH_MEMBERS: Final = 3


class Group:
    """A group, which the run deletes at its end."""

    def __init__(self, kafka: BrokerProbe, name: str = "billing") -> None:
        self.kafka, self.name, self.real_name = kafka, name, kafka.prefix + name
        for key in (keys.OFFSET_COMMIT, keys.OFFSET_FETCH):
            kafka.versions[key] = min(kafka.versions[key], _LAST_WITH_NAMES)
        with kafka.preparing():
            self.coordinator()  # a group that is refused needs no deletion
        kafka.session.other_groups.append(name)

    def coordinator(self) -> Destination:
        body = find_coordinator(0, self.real_name, self.kafka.versions[keys.FIND_COORDINATOR])
        if (found := coordinator_in(self.kafka.ask(body))) is None:
            self.kafka.fail("wrong-response", "FindCoordinator gets neither a coordinator nor an error")
        return Destination(found.host, found.port)

    def ask(self, body: Message, errors: Collection[int] = ()) -> Any:
        """The response of the coordinator."""
        return self.kafka.ask(body, self.coordinator, errors=errors)

    def commit(
        self, topic: OwnTopic, offset: int, partition: int = 0, errors: Collection[int] = (), **fields: Any
    ) -> int:
        """Commit an offset, by default as no member. Return the error code."""
        body = requests.commit_offset(self.real_name, topic.real_name, offset, partition, **fields)
        code = int(self.kafka.only(self.ask(body, errors), "topics.partitions").error_code)
        self.kafka.session.around.counts["commits"] += not code
        return code

    def fetch(self, topic: OwnTopic | None, partition: int = 0) -> Any:
        """The part of an OffsetFetch response that has the `topics`. None asks for all of them."""
        if self.kafka.versions[keys.OFFSET_FETCH] < _FIRST_WITH_GROUPS:
            wanted = None if topic is None else [offset_fetch.OffsetFetchRequestTopic(topic.real_name, [partition])]
            return self.ask(offset_fetch.OffsetFetchRequest(self.real_name, wanted))
        group = offset_fetch.OffsetFetchRequestGroup(self.real_name, topics=None)
        if topic is not None:
            group.topics = [offset_fetch.OffsetFetchRequestTopics(topic.real_name, partition_indexes=[partition])]
        return self.kafka.only(self.ask(offset_fetch.OffsetFetchRequest(groups=[group])), "groups")

    def expect_offset(self, topic: OwnTopic, offset: int | None, partition: int = 0) -> Any:
        """Require that this offset is committed, or none. Return the result for the partition."""
        result = self.kafka.only(self.fetch(topic, partition), "topics.partitions")
        found = None if result.committed_offset < 0 else result.committed_offset
        finding = f"group {self.name} has committed {offset} for {topic.name}-{partition}, but got back {found}"
        self.kafka.check("lost-commit", found == offset, finding)
        return result

    def expect_deleted(self, topic: OwnTopic, cause: str = "its deletion") -> None:
        """Require that the offset of partition 0 disappears."""

        def offset() -> int:
            return int(self.kafka.only(self.fetch(topic), "topics.partitions").committed_offset)

        self.kafka.eventually("lost-commit", f"a committed offset after {cause}", offset, -1)


class Member:
    """A member with its own connection. `joined` is its last JoinGroup response."""

    def __init__(
        self,
        group: Group,
        topic: OwnTopic,
        *,
        assignors: Sequence[str] = ("range",),
        instance_id: str | None = None,
        session_ms: int = SESSION_MS,
    ) -> None:
        self.id, self.generation = "", -1
        self.joined: Any = None
        self._kafka, self._group, self._topic = group.kafka, group, topic
        self._assignors, self._instance_id, self._session_ms = assignors, instance_id, session_ms
        self._lane = f"member-{self._kafka.model.moment()}"
        self._joining: list[Outcome] | None = None
        self._syncing: list[Outcome] | None = None
        self._sent_ms = 0
        """When the request in `_joining` or `_syncing` has left."""
        coordinator, kafka = group.coordinator(), self._kafka
        kafka.at_end.append(lambda: self.id and kafka.send(self._leave_request(), coordinator))

    def _renewed(self, sent_ms: int) -> None:
        """The coordinator has accepted a request that has left at this time, so the session lasts from then on."""
        renew = self._keep_alive if self._session_ms == SESSION_MS else None
        self._kafka.timeouts[self._session_name] = Timeout(sent_ms + self._session_ms, renew)

    @property
    def _session_name(self) -> str:
        return f"the session of {self._lane}"

    def _keep_alive(self) -> None:
        if self._joining is None and self._syncing is None:  # otherwise the heartbeat would wait behind that request
            self.expect_membership()

    def expect_membership(self) -> int:
        """Require that a heartbeat finds the member in its group. Return the error code."""
        if (code := self.heartbeat()) != ErrorCode.REBALANCE_IN_PROGRESS:
            self._kafka.expect_error("unconverged", "a heartbeat within the session", code, ErrorCode.NONE)
        return code

    def let_expire(self) -> None:
        """From now on the test wants the session to end, so that excuses nothing."""
        self._kafka.timeouts.pop(self._session_name, None)

    def change(
        self, topic: OwnTopic | None = None, assignors: Sequence[str] | None = None, session_ms: int | None = None
    ) -> None:
        """Use other settings from the next JoinGroup on."""
        self._topic = topic or self._topic
        self._assignors = assignors or self._assignors
        self._session_ms = session_ms or self._session_ms

    def restarted(self) -> Member:
        """A new process with the same instance id and the same subscription."""
        successor = Member(self._group, self._topic, assignors=self._assignors, instance_id=self._instance_id)
        successor._lane = self._lane
        return successor

    def _address(self) -> Destination:
        return self._group.coordinator()._replace(lane=self._lane)

    def _consumer_protocol(self, partitions: bytes, user_data: str) -> bytes:
        name, data = self._topic.real_name.encode(), user_data.encode()
        return struct.pack(">hih", 0, 1, len(name)) + name + partitions + len(data).to_bytes(4) + data

    def subscription(self, assignor: str = "range") -> bytes:
        """Its metadata, which differs from that of each other member and assignor."""
        return self._consumer_protocol(b"", f"{self._lane} {assignor}")

    def assignment(self, *partitions: int) -> bytes:
        """The bytes that give it these partitions."""
        return self._consumer_protocol(b"".join(number.to_bytes(4) for number in (len(partitions), *partitions)), "")

    def _join_request(self) -> JoinGroupRequest:
        protocols = [JoinGroupRequestProtocol(name, self.subscription(name)) for name in self._assignors]
        timeouts = self._session_ms * self._kafka.time_scale, SESSION_MS * self._kafka.time_scale
        return JoinGroupRequest(self._group.real_name, *timeouts, self.id, self._instance_id, "consumer", protocols)

    def keep_joining(self) -> None:
        """Ask to join without waiting, and ask again if the coordinator has only handed out a member id (KIP-394)."""
        first: Any = self._joining and self._joining[0]
        if getattr(first, "error_code", 0) == ErrorCode.MEMBER_ID_REQUIRED:
            self.id, self._joining = first.member_id, None
        if self._joining is None:
            self._sent_ms = self._kafka.session.now_ms()
            self._joining = self._kafka.send(self._join_request(), self._address())

    @property
    def has_joined(self) -> bool:
        """Whether `keep_joining` has got its last response."""
        return any(getattr(got, "error_code", 0) != ErrorCode.MEMBER_ID_REQUIRED for got in self._joining or ())

    def join(self, errors: Collection[int] = ()) -> Any:
        """Join, or wait for the end of `keep_joining`. Return the response."""
        sent, self._joining = self._joining, None
        sent_ms = self._kafka.session.now_ms() if sent is None else self._sent_ms
        # Apache Kafka 3.9 can remove an empty group between the two requests of its first member, which starts again.
        retried = [ErrorCode.MEMBER_ID_REQUIRED, ErrorCode.UNKNOWN_MEMBER_ID] if self.generation < 0 else []
        for allowed in [retried] * _JOIN_RETRIES + [[]]:
            self.joined = self._kafka.ask(self._join_request(), self._address, errors=[*errors, *allowed], sent=sent)
            if self.joined.error_code not in allowed:
                break
            sent, self.id = (
                None,
                self.joined.member_id if self.joined.error_code == ErrorCode.MEMBER_ID_REQUIRED else "",
            )
        self.id, self.generation = self.joined.member_id or self.id, self.joined.generation_id
        if not self.joined.error_code:
            self._renewed(sent_ms)
        return self.joined

    def _sync_request(self, assignments: Mapping[str, bytes]) -> SyncGroupRequest:
        ids = self._group.real_name, self.generation, self.id, self._instance_id
        given = [SyncGroupRequestAssignment(*entry) for entry in assignments.items()]
        return SyncGroupRequest(*ids, "consumer", self.joined.protocol_name, given)

    def begin_sync(self) -> None:
        """Ask for its assignment without waiting, as a follower does while the leader computes it."""
        self._sent_ms = self._kafka.session.now_ms()
        self._syncing = self._kafka.send(self._sync_request({}), self._address())

    def sync(self, assignments: Mapping[str, bytes]) -> bytes:
        """Return its assignment. A leader passes those of all members."""
        sent, self._syncing = self._syncing, None
        sent_ms = self._kafka.session.now_ms() if sent is None else self._sent_ms
        response = self._kafka.ask(self._sync_request(assignments), self._address, sent=sent)
        self._renewed(sent_ms)
        return bytes(response.assignment)

    def start_alone(self) -> Member:
        """Join an empty group, and take partition 0."""
        with self._kafka.preparing() if self.generation < 0 else nullcontext():
            self.join()
            self._kafka.check("wrong-response", self.joined.leader == self.id, "the only member is not the leader")
            self.sync({self.id: self.assignment(0)})
        return self

    def heartbeat(self) -> int:
        """Return the error code."""
        body = HeartbeatRequest(self._group.real_name, self.generation, self.id, self._instance_id)
        sent_ms = self._kafka.session.now_ms()
        if not (code := int(self._kafka.ask(body, self._address, errors=OF_MEMBERSHIP).error_code)):
            self._renewed(sent_ms)
        return code

    def commit(self, offset: int) -> int:
        """Commit an offset of partition 0, and return the error code."""
        ids = {"member_id": self.id, "group_instance_id": self._instance_id}
        return self._group.commit(
            self._topic, offset, 0, OF_MEMBERSHIP, generation_id_or_member_epoch=self.generation, **ids
        )

    def _leave_request(self) -> LeaveGroupRequest:
        if self._kafka.versions[keys.LEAVE_GROUP] < _FIRST_WITH_MEMBERS:
            return LeaveGroupRequest(self._group.real_name, self.id)
        return LeaveGroupRequest(self._group.real_name, members=[MemberIdentity(self.id, self._instance_id)])

    def leave(self) -> None:
        self._kafka.ask(self._leave_request(), self._address)
        self.let_expire()
