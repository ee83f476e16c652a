"""A consumer's part in its group, with librdkafka's order of steps.

The member joins and sends heartbeats in the background. But each change of its partitions is an event that the application must poll.
Until then nothing is fetched, and the member does not join again. So a slow application delays a rebalance.

Partitions are *lost* when the group has removed the member, when no heartbeat was answered for `session.timeout.ms`, or when the
application has not polled for `max.poll.interval.ms`. Their stored offsets are not committed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from typing import Final, NamedTuple

from confluent_kafka import KafkaError

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.clients.group import Phase
from tautolog.sim.clients.link import Destination
from tautolog.testing.simulation.runtime.confluent.background import Node
from tautolog.testing.simulation.runtime.confluent.members import ClassicMember, ConsumerMember
from tautolog.testing.simulation.runtime.confluent.message import error_message

CHECK_MS: Final = 500
"""How often the timeouts are checked, as in librdkafka."""


class Rebalance(NamedTuple):
    """The event for `on_assign`, `on_revoke` or `on_lost`."""

    callback: str
    partitions: list[TopicPartition]


class Group:
    """The subscription of one consumer, and the `Owner` of its membership.

    `assigned` always has the consumer's partitions. `interrupt` stops fetching some of them, and drops their fetched records.
    """

    def __init__(
        self, node: Node, assigned: Collection[TopicPartition], interrupt: Callable[[Collection[TopicPartition]], None]
    ) -> None:
        settings = node.settings
        self.member = (ConsumerMember if settings["group.protocol"] == "consumer" else ClassicMember)(
            node,
            self,
            group_id=settings["group.id"],
            assignors=[name.strip() for name in settings["partition.assignment.strategy"].split(",")],
            session_timeout_ms=settings["session.timeout.ms"],
            heartbeat_interval_ms=settings["heartbeat.interval.ms"],
            max_poll_interval_ms=settings["max.poll.interval.ms"],
            instance_id=settings["group.instance.id"],
        )
        if isinstance(self.member, ConsumerMember):
            self.member.wishes = self.member.wishes._replace(assignor=settings["group.remote.assignor"])
            self.member.member_id = node.chance.uuid().hex()  # it has its id before it joins
        self.subscription: list[str] = []
        self.awaited = 0
        """How many rebalance events the application has not served."""
        self.announced = 0
        self.is_lost = False
        """Whether the assigned partitions are lost, and the application has not given them up yet."""
        self.is_leaving = False
        """Whether the member must leave, or waits for the answer to that."""
        self._node, self._assigned, self._interrupt = node, assigned, interrupt
        self._owned: list[TopicPartition] | None = None
        """The partitions that the member has after the queued rebalance events. None means that it has no assignment,
        not even an empty one."""
        self._added_next: list[TopicPartition] | None = None
        """The partitions of the `on_assign` that follows an incremental revocation and its commits."""
        self._last_callback = ""
        self._is_last_event = False
        """Whether the last event has announced the loss of the partitions, or the end of the subscription."""
        self._must_report_loss = False
        self._missing: list[str] = []
        self._polling = 0
        self._polled_ms = 0
        self._is_too_slow = False

    # for the application

    def subscribe(self, topics: list[str]) -> None:
        """Replace the subscription. A name that begins with ^ is a regular expression. Without names, leave the group."""
        self.subscription, self._missing, self.is_leaving = topics, [], not topics
        for topic in topics:
            if not topic.startswith("^"):
                self._node.want(topic)
        if topics:
            self._node.renew_metadata()
        else:
            self.member.topics = []

    def close(self) -> bool:
        """Leave the group for good. Return whether the consumer keeps its partitions until a callback has run.

        librdkafka does not wait for a rebalance that the application has not served, unless this already takes all partitions.
        """
        self.subscribe([])
        added, self._added_next = self._added_next or [], None
        if self._owned is not None:
            self._owned = [partition for partition in self._owned if partition not in added]
        if not self.awaited or self._is_last_event:
            return True
        owned, self._owned = self._owned, None
        member = self.member
        if not member.cooperative:  # it leaves before its last commit, which the group then refuses
            member.leave_once(self._has_left)
        elif owned:
            self._announce("on_revoke", owned)
        return member.cooperative

    def _has_left(self) -> None:
        self.is_leaving = False

    def count_poll(self, change: int) -> None:
        """Note that a thread begins or ends a poll."""
        self._polling += change
        self._polled_ms, self._is_too_slow = self._node.now.monotonic_ms, False

    def served(self) -> None:
        """Note that the application has served a rebalance event."""
        self.awaited -= 1
        self.is_lost = False

    @property
    def has_patterns(self) -> bool:
        """Whether the subscription needs the names of all topics."""
        return any(topic.startswith("^") for topic in self.subscription)

    @property
    def has_protocol(self) -> bool:
        """Whether it is known if rebalances are incremental. From then on, the application must use the matching methods."""
        return bool(self.announced or (self.subscription and isinstance(self.member, ConsumerMember)))

    @property
    def is_steady(self) -> bool:
        """Whether no rebalance goes on."""
        is_stable = not self.subscription or self.member.phase is Phase.STABLE
        return is_stable and not self.awaited and self._added_next is None

    @property
    def join_state(self) -> str:
        """The state, with librdkafka's name."""
        if self.awaited:
            return "wait-assign-call" if self._last_callback == "on_assign" else "wait-unassign-call"
        return {Phase.STABLE: "steady", Phase.JOINING: "wait-join", Phase.SYNCING: "wait-sync"}.get(
            self.member.phase, "init"
        )

    def coordinator(self) -> Destination | None:
        """The group's coordinator. If it is not known, the member looks for it."""
        self.member.look_for_coordinator()
        return self.member.coordinator

    # steps

    def match_topics(self) -> None:
        """Join with the subscribed topics that exist, and report each of the others once."""
        known = self._node.topics
        existing = sorted(name for name, view in known.items() if view.error != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        matched: dict[str, None] = {}
        for wanted in self.subscription:
            is_pattern = wanted.startswith("^")
            found = [name for name in existing if (re.search(wanted, name) if is_pattern else name == wanted)]
            matched |= dict.fromkeys(found)
            if not found and wanted not in known and not self.has_patterns:
                return  # the next answer has it
            if not found and wanted not in self._missing:
                self._missing.append(wanted)
                reason = f"Subscribed topic not available: {wanted}: Broker: Unknown topic or partition"
                self._node.events.append(error_message(KafkaError.UNKNOWN_TOPIC_OR_PART, reason, wanted))
        if list(matched) != self.member.topics:
            self.member.subscribe(list(matched))

    def check_regularly(self) -> None:
        """End the membership if the application or the coordinator has been silent for too long."""
        node, limit_ms = self._node, self.member.max_poll_interval_ms
        node.after(CHECK_MS, self.check_regularly)
        self.member.check_session()
        excess_ms = node.now.monotonic_ms - self._polled_ms - limit_ms
        if excess_ms > 0 and self.subscription and self._assigned and not self._polling and not self._is_too_slow:
            self._is_too_slow = True
            reason = f"Application maximum poll interval ({limit_ms}ms) exceeded by {excess_ms}ms"
            node.events.append(error_message(KafkaError._MAX_POLL_EXCEEDED, reason))
            self.member.drop_out()

    def advance(self, open_commits: int) -> None:
        """Take the next step of a rebalance, if the application and the commits have finished the last one."""
        node, member = self._node, self.member
        if member.phase is Phase.FENCED and not node.fatal:
            node.fatal = KafkaError(KafkaError.FENCED_INSTANCE_ID, fatal=True)
            node.events.append(error_message(KafkaError._FATAL, f"Fatal error: {node.fatal.str()}"))
        if self.awaited or node.fatal:
            return
        if self._added_next is not None:
            if not open_commits:
                added, self._added_next = self._added_next, None
                self._announce("on_assign", added)
            return
        is_lost, self._must_report_loss = self._must_report_loss, False
        gives_up_all = is_lost or not member.topics or (member.must_join and not member.cooperative)
        if gives_up_all and self._owned is not None:
            owned, self._owned = self._owned, None
            if owned or not member.cooperative:
                self.is_lost = is_lost
                self._announce("on_lost" if is_lost else "on_revoke", owned)
                return
        if open_commits and (self._owned is None or member.has_revoked):
            return
        if self.is_leaving:
            member.leave_once(self._has_left)
        elif not self._is_too_slow:
            member.poll()

    def _announce(self, callback: str, partitions: list[TopicPartition]) -> None:
        self._interrupt(self._assigned)
        self._node.events.append(Rebalance(callback, sorted(partitions)))
        self.awaited += 1
        self.announced += 1
        self._last_callback, self._is_last_event = callback, self.is_lost or not self.member.topics

    # the `Owner` of the membership

    def before_join(self) -> list[TopicPartition]:
        """The partitions that the member keeps."""
        return self._owned or []

    def on_assigned(self, partitions: list[TopicPartition]) -> list[TopicPartition]:
        """Announce an assignment. Return the partitions that it takes away."""
        before, self._owned = self._owned or [], partitions
        revoked = [partition for partition in before if partition not in partitions]
        added = [partition for partition in partitions if partition not in before]
        if revoked:
            self._added_next = added
        self._announce("on_revoke" if revoked else "on_assign", revoked or added)
        return revoked

    def on_lost(self) -> None:
        """The group has removed the member."""
        self._must_report_loss = True
