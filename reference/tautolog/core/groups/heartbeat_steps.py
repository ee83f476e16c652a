"""The steps of a heartbeat that consumer groups (KIP-848), share groups (KIP-932) and streams groups (KIP-1071) have in common.

1. The member is added or changed. If its subscription or the topics have changed, the group epoch increases.
2. If the target assignment is older than the group epoch, it is computed again. This happens at most once in an interval of a second, so
   many members that join together need only a few assignments.
3. The member moves one step towards its target.

All changes of one heartbeat are written as one batch. If this fails, they are undone and the member tries again. A large target assignment
takes several batches. The assignment epoch comes after the targets, so a coordinator that finds only some of them computes all again.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Generator
from contextlib import suppress
from hashlib import blake2b
from typing import ClassVar, Final, Generic, NamedTuple, TypeVar, cast

from tautolog.core.configs import effective
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource, Value
from tautolog.core.coordinator.backlog import RETRY_MS
from tautolog.core.coordinator.journal import Journal
from tautolog.core.errors import IllegalChange
from tautolog.core.groups.assignors import Assigning, Readers
from tautolog.core.groups.epoch_group import EpochGroup
from tautolog.core.groups.epoch_member import Subscription
from tautolog.core.groups.sessions import Sessions
from tautolog.core.groups.table import Groups
from tautolog.core.groups.target_jobs import TargetJob
from tautolog.core.metadata import features
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.runtime.reloading import Part
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.errors import ErrorCode

RELOAD_AFTER_EXCEPTION = Part.GROUPS

JOINING: Final = 0
"""The epoch of a member that joins."""


class Refused(Exception):  # noqa: N818  # an answer, not a mistake
    """The request is refused with an error code and a sentence."""

    def __init__(self, error: ErrorCode, text: str | None = None) -> None:
        super().__init__(text)
        self.error = error
        self.text = text and text[:1000]  # with a very long id, the text would not fit into an answer


class Configs(NamedTuple):
    """The names of the configs that groups of one type have for their timing."""

    session_timeout: str
    heartbeat_interval: str
    assignment_interval: str


G = TypeVar("G", bound=EpochGroup)


class HeartbeatSteps(ABC, Generic[G]):
    """The groups of one type on this broker. `groups` is the coordinator's table."""

    group_class: type[G]
    """The type of the groups."""
    configs: ClassVar[Configs]
    feature: ClassVar[str]
    """The feature of the cluster that switches these groups on."""

    def __init__(
        self, runtime: Runtime, metadata: Metadata, config: BrokerConfig, groups: Groups, journal: Journal
    ) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._config = config
        self._groups = groups
        self._journal = journal
        self._sessions = Sessions(runtime, self._expired)
        self._jobs: dict[str, TargetJob] = {}
        self._checked: set[str] = set()  # groups whose topics were compared since the last change of the metadata

    # -- step 1: the member and its subscription

    def _change(self, group: G, member_id: str, member: Subscription) -> None:
        """Do the first two steps for one member."""
        known = group.members.get(member_id)
        if member != known:  # `join` and `change_subscription` in the model
            group.set_member(member_id, member)
        changed = self._needs_assignment(group, known or Subscription(), member)
        if not changed and group.group_id not in self._groups:
            group.set_epoch(group.epoch, group.topics_hash)  # a new group needs this record, even without a topic
        self.check_topics(group, changed=changed)
        self._assign(group)

    def _needs_assignment(
        self,
        group: G,  # noqa: ARG002  # subclasses use it
        before: Subscription,
        member: Subscription,
    ) -> bool:
        """Return whether a change of a member, which the group already has, needs another target assignment."""
        return member.wants() != before.wants()

    def check_topics(self, group: G, *, changed: bool) -> None:
        """Increase the group epoch if the subscriptions have `changed`, or the topics themselves since the last call."""
        if not changed and group.group_id in self._checked:
            return
        topics = self._metadata.image.topics
        known = [topics[name] for name in sorted(group.subscribed()) if name in topics]
        text = "".join(f"{topic.topic_id.hex()}:{len(topic.partitions)} " for topic in known)
        text += self._assignor_configs(group)
        topics_hash = int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big", signed=True) if known else 0
        if changed or topics_hash != group.topics_hash:
            group.set_epoch(group.epoch + 1, topics_hash)
        self._checked.add(group.group_id)

    def refresh(self, group: G) -> None:
        """Do the first two steps without a change of a member. If they cannot be written, the next request repeats them."""
        self.check_topics(group, changed=False)
        self._assign(group)
        with suppress(Refused):
            self._write(group)

    # -- step 2: the target assignment

    def _assign(self, group: G) -> None:
        """Compute the target assignment (`compute_target_assignment` in the model), unless members have a very young one."""
        now_ms = self._runtime.now.wall_ms
        job = self._jobs.get(group.group_id)
        if job is None or job.group is not group or job.epoch <= group.assignment_epoch:
            self._cancel_job(group)
            interval_ms = self._setting(group.group_id, self.configs.assignment_interval)
            is_young = bool(group.targets) and 0 <= now_ms - group.assigned_ms < interval_ms
            if group.epoch == group.assignment_epoch or is_young:
                return
            job = self._jobs[group.group_id] = TargetJob(group, self._targets(group), self._runtime.slices)
        if job.is_done:
            del self._jobs[group.group_id]
            job.store(now_ms)
            if job.is_sliced:
                self._checked.discard(
                    group.group_id
                )  # the last check may have relied on an assignment that was to come

    def _cancel_job(self, group: G) -> None:
        if group.group_id in self._jobs:
            self._jobs.pop(group.group_id).cancel()

    def _topic_ids(self, group: G) -> dict[str, bytes]:
        """Return the ids of the subscribed topics that exist."""
        topics = self._metadata.image.topics
        return {name: topics[name].topic_id for name in group.subscribed() if name in topics}

    def _readers(self, group: G) -> Generator[int, None, Readers]:
        """Return the topics that each member reads."""
        topic_ids = self._topic_ids(group)
        readers = {}
        for member_id, member in sorted(group.members.items(), key=_order):
            names = group.assignable_topics(member_id, member)
            readers[member_id] = frozenset(topic_ids[name] for name in names if name in topic_ids)
            yield 1 + len(readers[member_id]) // 4
        return readers

    def _assignor_configs(self, group: G) -> str:  # noqa: ARG002  # subclasses use it
        """Return the configs whose change needs another target assignment, as a text."""
        return ""

    @abstractmethod
    def _targets(self, group: G) -> Assigning:
        """Return the partitions that each member should get. The group may change after the first `yield`."""

    # -- the end of a membership

    def remove(self, group: G, *member_ids: str) -> ErrorCode:
        """Remove members in one epoch. The others get their partitions with the next target assignment."""
        for member_id in member_ids:
            group.remove(member_id)
        error = self._write_removal(group)
        if error:
            self._undo(group)
        else:
            group.written()
            for member_id in member_ids:
                self._forget(group.group_id, member_id)
        return error

    def _write_removal(self, group: G) -> ErrorCode:
        self.check_topics(group, changed=True)
        if not group.members:  # the retention of its offsets starts at this time
            group.set_assignment_epoch(group.epoch, self._runtime.now.wall_ms)
        return self._journal.write_split(group.group_id, group.unwritten)

    def expect(self, group: G, member_id: str) -> None:
        """Expect the next request of a member within its session timeout."""
        self._sessions.expect(group.group_id, member_id, self._setting(group.group_id, self.configs.session_timeout))

    def _forget(self, group_id: str, member_id: str) -> None:
        self._sessions.forget(group_id, member_id)

    def _expired(self, group_id: str, member_id: str) -> None:
        """The session of a member has expired (`expire_session` in the model)."""
        group = self._groups.get(group_id)
        if isinstance(group, self.group_class) and member_id in group.members and self.remove(group, member_id):
            self._sessions.expect(group_id, member_id, RETRY_MS)  # the log cannot be written now: try again later

    # -- the coordinator moves

    def changed(self, changes: Changes) -> None:
        """Called after each change of the metadata. The next heartbeat of each group compares its topics."""
        if changes.partitions or changes.deleted or changes.acls:
            self._checked.clear()

    def loaded(self, group: G) -> None:
        """Coordinate a group from now on. Its members must send a heartbeat before their sessions expire."""
        self._checked.discard(group.group_id)
        for member_id in group.members:
            self.expect(group, member_id)

    def unloaded(self, group: G) -> None:
        """Another broker coordinates the group now, or it was deleted."""
        self._cancel_job(group)
        self._checked.discard(group.group_id)
        for member_id in group.members:
            self._forget(group.group_id, member_id)

    # -- common parts

    def _check_coordinator(self, group_id: str) -> None:
        """Raise `Refused` unless this broker answers heartbeats of this group now."""
        text = features.switched_off(self._metadata.image, self.feature)
        error = self._journal.check(group_id) if text is None else ErrorCode.UNSUPPORTED_VERSION
        if error:
            raise Refused(error, text)

    def _write(self, group: G) -> None:
        """Write all changes. If this fails, undo them and raise `Refused`."""
        if group.unwritten:
            if group.assignment_epoch > group.epoch:
                text = f"group {group.group_id!r} has a target of epoch {group.assignment_epoch} in epoch {group.epoch}"
                raise IllegalChange(text, "a target assignment belongs to an epoch that its group has had")
            # A part of a converted group would lack members that still have their partitions.
            converts = self._groups.get(group.group_id, group) is not group and len(group.members) > 1
            write = self._journal.write if converts else self._journal.write_split
            error = write(group.group_id, group.unwritten)
            if error:
                self._undo(group)
                raise Refused(error)
            group.written()
            self._groups[group.group_id] = group

    def _undo(self, group: G) -> None:
        group.undo()
        job = self._jobs.get(group.group_id)
        if job is not None and job.epoch > group.epoch:  # another change will get the number of its epoch
            self._cancel_job(group)
        self._checked.discard(group.group_id)

    def _setting(self, group_id: str, name: str) -> int:
        """Return a config of the group that is a number."""
        return cast("int", self._value(group_id, name))

    def _value(self, group_id: str, name: str) -> Value | None:
        overrides = self._metadata.image.configs.get((Resource.GROUP, group_id), {})
        return effective.group_value(self._config, overrides, name)


def _order(item: tuple[str, Subscription]) -> tuple[bool, str]:
    """The order of the members for the assignors: first static members by instance id, then the others by member id."""
    member_id, member = item
    return member.instance_id is None, member_id if member.instance_id is None else member.instance_id
