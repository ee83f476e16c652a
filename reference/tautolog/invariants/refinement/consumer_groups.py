"""Writes what each consumer group of KIP-848 did in a run as a trace of the model `groups-848`.

`ConsumerGroupsTrace.observe` looks at the groups of a broker after each of its steps. The broker does not know it. The trace has the
states that are in `__consumer_offsets` at the end of the run, and the accepted commits between them.

What a member did is known from the answers that it got, and from its requests. So a member takes over an answer in the trace when its next
request changes something. A record is processed in the trace when its offset is committed.

A member that gets no response sends its request again, with its old epoch. In the trace, it has got the response.

All processes of a static member are one member of the model. The model assigns each partition, so it has one more
member, which never sends a heartbeat: its target has the partitions to which nobody subscribes. A member
with its current epoch may commit for one of those, as an administrator may for an empty group. The trace has neither.

Each part begins with the steps that lead the model to an observed state of the group.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import attrs

from tautolog.core.groups.consumer.group import ConsumerGroup
from tautolog.core.groups.epoch_member import LEFT, LEFT_FOR_A_MOMENT, NOTHING, Assignment
from tautolog.invariants.coordinators.owners import is_unread
from tautolog.invariants.refinement.groups import Kept, LogEnd
from tautolog.invariants.refinement.lines import Line
from tautolog.invariants.refinement.subjects import SubjectTrace
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.offset_commit import OffsetCommitRequest
from tautolog.protocol.topic_partition import TopicIdPartition

MODEL: Final = "groups-848"
MAX_EPOCHS: Final = 32
"""After so many changes of a group, a new part begins. That keeps the model's states small."""
SAMPLE: Final = 8
"""The number of records of each partition in a part."""
NOBODY: Final = ""
"""The member that has the partitions without a subscriber."""

NEW_GROUP: Final = "the group is new, or has come from the classic protocol"
SIZE: Final = "the part has reached its maximum size"
LEFT_WHILE_REVOKING: Final = "a static member has left for a moment while it had to revoke partitions"


class State(NamedTuple):
    """The state of a group. `instances` has the instance id of each static member."""

    epoch: int
    assignment_epoch: int
    targets: Mapping[str, frozenset[TopicIdPartition]]
    assignments: Mapping[str, Assignment]
    instances: Mapping[str, str]


@attrs.frozen
class GroupChanged:
    """A step of the coordinator has changed the group. `left` is the member that asked to leave in this step.

    Without a `state`, the group is deleted, or has become a classic one.
    """

    time_ns: int
    node: str
    log_end: LogEnd
    state: State | None
    left: str = ""


@attrs.frozen(eq=False)
class Commit:
    """Offsets that the coordinator has accepted from a member."""

    time_ns: int
    node: str
    log_end: LogEnd
    member: str
    epoch: int
    offsets: Mapping[TopicIdPartition, int]


@attrs.define
class KnownConsumerGroup:
    """The last observed state of a group on its coordinator."""

    group: ConsumerGroup
    partition: Any
    end: LogEnd
    state: State | None = None
    offsets: dict[TopicIdPartition, Any] | None = None


def _offsets(broker: Any, group: ConsumerGroup) -> dict[TopicIdPartition, Any]:
    topics = broker.image.topics
    return {
        (topics[topic].topic_id, number): committed
        for topic, partitions in group.offsets.items()
        if topic in topics
        for number, committed in partitions.items()
    }


def _in_use(broker: Any, group: ConsumerGroup, offsets: dict[TopicIdPartition, int]) -> dict[TopicIdPartition, int]:
    """Leave out the partitions that no member has, and to whose topic no member subscribes."""
    return {at: offset for at, offset in offsets.items() if not is_unread(group, broker.image.by_id[at[0]].name, at)}


class ConsumerGroupsTrace:
    """The traces of one run."""

    def __init__(self) -> None:
        self._groups: dict[str, list[GroupChanged | Commit]] = {}
        self._known: dict[Any, dict[str, KnownConsumerGroup]] = {}
        """The groups of each process of a broker."""

    def observe(self, broker: Any, message: Any, time_ns: int) -> None:
        """Note what a step of this broker has changed. `message` is the request of this step, or None."""
        groups, watched = broker.groups.groups, self._known.setdefault(broker, {})
        for name, known in list(watched.items()):
            partition, (index, epoch, end) = known.partition, known.end
            if groups.get(name) is not known.group:
                del watched[name]
                if partition.leads and partition.leader_epoch == epoch and partition.log.end_offset > end:
                    log_end = index, epoch, partition.log.end_offset
                    self._groups[name].append(GroupChanged(time_ns, f"broker-{broker.node_id}", log_end, None))
            elif partition.log.local.end_offset != end and partition.leads:
                self._observe_group(broker, known, message, time_ns)
        for group in groups.values():
            if type(group) is ConsumerGroup and group.group_id not in watched:
                partition = broker.groups.journal.partition(group.group_id)
                if partition is not None:
                    watched[group.group_id] = KnownConsumerGroup(group, partition, (partition.index, -1, -1))
                    self._observe_group(broker, watched[group.group_id], message, time_ns)

    def _observe_group(self, broker: Any, known: KnownConsumerGroup, message: Any, time_ns: int) -> None:
        group, partition = known.group, known.partition
        known.end = partition.index, partition.leader_epoch, partition.log.end_offset
        events = self._groups.setdefault(group.group_id, [])
        at = time_ns, f"broker-{broker.node_id}", known.end
        instances = {member: instance for instance, member in group.static.items()}
        state = State(group.epoch, group.assignment_epoch, dict(group.targets), dict(group.assignments), instances)
        if state != known.state:
            known.state = state
            leaves = isinstance(message, ConsumerGroupHeartbeatRequest) and message.member_epoch == LEFT
            events.append(GroupChanged(*at, state, message.member_id if leaves else ""))
        before, known.offsets = known.offsets, _offsets(broker, group)
        if before is not None and isinstance(message, OffsetCommitRequest) and message.group_id == group.group_id:
            committed = {at: new.offset for at, new in known.offsets.items() if before.get(at) is not new}
            if message.generation_id_or_member_epoch == group.assignments.get(message.member_id, NOTHING).epoch:
                committed = _in_use(broker, group, committed)
            if committed and message.generation_id_or_member_epoch >= 0:
                events.append(Commit(*at, message.member_id, message.generation_id_or_member_epoch, committed))

    def traces(self, kept: Kept) -> list[SubjectTrace]:
        """Return the trace of each group."""
        return [
            _trace(name, sorted((event for event in events if kept(event.log_end)), key=lambda event: event.log_end))
            for name, events in self._groups.items()
        ]


def _trace(name: str, events: Sequence[GroupChanged | Commit]) -> SubjectTrace:
    parts: list[tuple[GroupChanged, list[GroupChanged | Commit]]] = []
    unchecked: Counter[str] = Counter()
    state = None
    for event in _by_instances(events):
        if isinstance(event, Commit):
            cause = NEW_GROUP if state is None else ""
        else:
            cause = _why_new_part(parts[-1][0].state if parts else None, state, event.state)
            state = event.state
            if cause and state is not None:
                parts.append((event, []))
        if cause:
            unchecked[cause] += 1
        else:
            parts[-1][1].append(event)
    documents = [_ConsumerGroupWriter(first, later).document() for first, later in parts]
    ended = LEFT_WHILE_REVOKING if LEFT_WHILE_REVOKING in unchecked else ""
    return SubjectTrace(MODEL, name, documents, len(events) - unchecked.total(), unchecked, ended)


def _why_new_part(first: State | None, before: State | None, after: State | None) -> str:
    if first is None or before is None or after is None:
        return NEW_GROUP
    for name, new in after.assignments.items():
        if new.epoch == LEFT_FOR_A_MOMENT and before.assignments.get(name, new).revoking:
            return LEFT_WHILE_REVOKING
    return SIZE if after.epoch > first.epoch + MAX_EPOCHS else ""


def _by_instances(events: Sequence[GroupChanged | Commit]) -> Iterator[GroupChanged | Commit]:
    """Give a process that replaces a static member the name of its predecessor."""
    names: dict[str, str] = {}
    holders: dict[str, str] = {}
    for event in events:
        if isinstance(event, Commit):
            yield attrs.evolve(event, member=names.get(event.member, event.member))
        elif (state := event.state) is None:
            yield event
        else:
            for member, instance in state.instances.items():
                holder = holders.get(instance, member)
                if holder not in state.assignments:
                    names[member] = names.get(holder, holder)
            holders = {instance: member for member, instance in state.instances.items()}
            renamed = state._replace(
                targets={names.get(member, member): target for member, target in state.targets.items()},
                assignments={names.get(member, member): given for member, given in state.assignments.items()},
            )
            yield attrs.evolve(event, state=renamed, left=names.get(event.left, event.left))


class Epoch(NamedTuple):
    """A member epoch in the code and in the model.

    A client of the model sends only epochs that it has had. A real one may send any, so this one also stands for those
    from `lowest` on, which the member has skipped.
    """

    lowest: int = -1
    real: int = -1
    model: int = -1

    def covers(self, commit: Commit) -> bool:
        """Whether a member with this epoch has sent the commit."""
        return self.lowest <= commit.epoch <= self.real

    def then(self, real: int, model: int) -> Epoch:
        """Return the next epoch of the member."""
        if real == self.real:
            return self._replace(model=model)
        return Epoch(real if self.real < 0 else self.real + 1, real, model)


@attrs.define
class Client:
    """A member as the model describes it: its epoch, its partitions with the number of processed records, and its last answer."""

    epoch: Epoch = attrs.field(factory=Epoch)
    owned: dict[TopicIdPartition, int] = attrs.field(factory=dict)
    answered_epoch: Epoch = attrs.field(factory=Epoch)
    answered: frozenset[TopicIdPartition] = frozenset()


class _ConsumerGroupWriter:
    """Turns one part of the events of a group into events of the model. The part begins with the state of `first`."""

    def __init__(self, first: GroupChanged, events: list[GroupChanged | Commit]) -> None:
        self._first = first
        self._events = events
        self._members: dict[str, int] = {}
        self._partitions: dict[TopicIdPartition, int] = {}
        self._selected: dict[TopicIdPartition, list[int]] = {}
        """The records of each partition that the trace has."""
        self._epoch = self._target_epoch = -1
        self._clients: dict[str, Client] = {}
        self._committed: dict[TopicIdPartition, int] = {}
        self._waiting = [event for event in events if isinstance(event, Commit)]
        """The commits that are not accepted yet."""
        self._sent: dict[tuple[Commit, TopicIdPartition], tuple[int, int]] = {}
        """The offsets in the commits that their members have sent, each with the epoch in the model."""
        for event in (first, *events):
            if isinstance(event, Commit):
                for partition, offset in event.offsets.items():
                    self._partition(partition)
                    self._selected.setdefault(partition, []).append(offset - 1)
            elif event.state is not None:
                for name, given in event.state.assignments.items():
                    self._member(name)
                    for partition in (*sorted(event.state.targets.get(name, ())), *given.assigned, *given.revoking):
                        self._partition(partition)
        for partition, last_offsets in self._selected.items():
            offsets = sorted({offset for offset in last_offsets if offset >= 0})
            self._selected[partition] = offsets[:: len(offsets) // SAMPLE + 1]

    def document(self) -> list[Line]:
        """Return the header and the events."""
        state = self._first.state
        assert state is not None
        lines = [{**line, "node": self._first.node, "time": self._first.time_ns} for line in self._begin(state)]
        for event in self._events:
            if isinstance(event, Commit):
                steps = list(self._commit(event))
            else:
                assert event.state is not None
                steps = list(self._changed(state, event.state, event.left))
                state = event.state
            lines += [{**line, "node": event.node, "time": event.time_ns} for line in steps]
        bounds = {
            "Member": len(self._members),
            "Epoch": self._epoch + 1,
            "Partition": max(len(self._partitions), 1),
            "Offset": max([1, *map(len, self._selected.values())]),
        }
        return [{"model": MODEL, "bounds": bounds}, *lines]

    def _member(self, name: str) -> int:
        return self._members.setdefault(name, len(self._members))

    def _partition(self, partition: TopicIdPartition) -> int:
        return self._partitions.setdefault(partition, len(self._partitions))

    # the coordinator

    def _begin(self, state: State) -> Iterator[Line]:
        """Let the members join and take the partitions that they have. Then the group gets its real target."""
        for name in (NOBODY, *state.assignments):
            yield from self._join(name)
        had = {name: {**given.assigned, **given.revoking} for name, given in state.assignments.items()}
        yield self._target(had)
        for name, given in state.assignments.items():
            real = given.previous_epoch if given.epoch == LEFT_FOR_A_MOMENT else given.epoch
            yield self._advance(name, Assignment(assigned=had[name]), Epoch(0, real, self._epoch))
            yield from self._take(name)
        for name, given in state.assignments.items():
            if given.revoking:  # the target may have changed again since
                yield self._bump("change_subscription")
                yield self._target({name: given.assigned})
                self._clients[name].answered = frozenset(given.assigned)
                yield self._revocation(name, next(iter(given.revoking)), given)
        yield self._bump("change_subscription")
        yield self._target(state.targets)

    def _bump(self, action: str, **values: int) -> Line:
        self._epoch += 1
        return _action(action, **values, new=self._epoch)

    def _target(self, targets: Mapping[str, Collection[TopicIdPartition]]) -> Line:
        rows = [[self._member(name), self._partition(at)] for name, target in targets.items() for at in sorted(target)]
        unassigned = set(range(max(len(self._partitions), 1))) - {partition for _, partition in rows}
        rows += [[self._member(NOBODY), partition] for partition in sorted(unassigned)]
        self._target_epoch = self._epoch
        return {**_action("compute_target_assignment", now=self._epoch), "chosen": {"chosen": rows}}

    def _changed(self, before: State, after: State, left: str) -> Iterator[Line]:
        epoch = self._epoch
        for name in before.assignments:
            if name not in after.assignments:
                yield from self._removed(name, leaves=name == left)
        for name in after.assignments:
            if name not in before.assignments:
                yield from self._join(name)
        if after.epoch != before.epoch and self._epoch == epoch:
            yield self._bump("change_subscription")
        if after.assignment_epoch != before.assignment_epoch:
            yield self._target(after.targets)
        for name, new in after.assignments.items():
            old = before.assignments.get(name, Assignment())
            is_away = new.epoch == LEFT_FOR_A_MOMENT and new.assigned == old.assigned
            if not is_away and (old.epoch, old.assigned, old.revoking) != (new.epoch, new.assigned, new.revoking):
                yield from self._reconciled(name, new, after.targets.get(name, frozenset()))

    def _join(self, name: str) -> Iterator[Line]:
        yield from self._send(name, self._clients.get(name, Client()).owned)
        self._clients[name] = Client()
        yield self._bump("join", joining=self._member(name))

    def _removed(self, name: str, *, leaves: bool) -> Iterator[Line]:
        if leaves:
            yield from self._send(name, self._clients[name].owned)
            self._clients[name] = Client()
            yield self._bump("leave", leaving=self._member(name))
        else:
            yield self._bump("expire_session", silent=self._member(name))

    def _reconciled(self, name: str, new: Assignment, target: frozenset[TopicIdPartition]) -> Iterator[Line]:
        """A heartbeat of a member has changed its assignment."""
        yield from self._take(name)
        client = self._clients[name]
        lost = [partition for partition in client.owned if partition not in target]
        if lost or new.revoking:
            client.answered &= target
            yield self._revocation(name, [*lost, *new.revoking][0], new if new.revoking else None)
        if not new.revoking:
            yield from self._take(name)
            # The new process of a static member may get just what the old one had.
            if lost or (client.epoch.model, client.answered) != (self._target_epoch, frozenset(new.assigned)):
                yield self._advance(name, new, client.epoch.then(new.epoch, self._target_epoch))

    def _advance(self, name: str, new: Assignment, epoch: Epoch) -> Line:
        client = self._clients[name]
        client.answered_epoch, client.answered = epoch, frozenset(new.assigned)
        line = _action("advance_member_epoch", known=self._member(name), now=epoch.model)
        return {**line, "state": self._given(name, new)}

    def _revocation(self, name: str, lost: TopicIdPartition, new: Assignment | None) -> Line:
        line = _action("request_revocation", known=self._member(name), lost=self._partition(lost))
        return line if new is None else {**line, "state": self._given(name, new)}

    def _given(self, name: str, new: Assignment) -> Line:
        number = self._member(name)
        rows = [[number, self._partition(partition)] for partition in (*new.assigned, *new.revoking)]
        return {"given": {"of": [number], "rows": rows}}

    def _commit(self, commit: Commit) -> Iterator[Line]:
        client = self._clients.setdefault(commit.member, Client())
        if client.answered_epoch.covers(commit):
            yield from self._take(commit.member)
        yield from self._send(commit.member, commit.offsets, until=commit)
        self._waiting.remove(commit)
        for partition in commit.offsets:
            unsent = self._end(commit, partition), max(client.epoch.model, 0)
            end, epoch = self._sent.get((commit, partition), unsent)
            if end > 0:
                self._committed[partition] = end
                self._overtake(commit.member, partition, end)
                yield _action("commit_offset", **self._request(commit, partition, end), of=epoch)

    def _overtake(self, member: str, partition: TopicIdPartition, end: int) -> None:
        """The model drops the requests that a commit overtakes. A real one may arrive later, and is left out."""
        for commit in self._waiting:
            if commit.member == member and self._sent.get((commit, partition), (end,))[0] < end:
                self._sent[commit, partition] = 0, 0

    # the members

    def _take(self, name: str) -> Iterator[Line]:
        """The member takes over its last answer."""
        client = self._clients[name]
        lost = [partition for partition in client.owned if partition not in client.answered]
        yield from self._send(name, lost)
        for partition in lost:
            del client.owned[partition]
            yield _action("revoke_partition", owner=self._member(name), lost=self._partition(partition))
        if client.epoch.model != client.answered_epoch.model or client.owned.keys() != client.answered:
            yield from self._send(name, client.owned)
            client.epoch = client.answered_epoch
            client.owned = {at: client.owned.get(at, self._committed.get(at, 0)) for at in sorted(client.answered)}
            yield _action("apply_assignment", learning=self._member(name), now=client.epoch.model)

    def _send(self, name: str, partitions: Any, until: Commit | None = None) -> Iterator[Line]:
        """Let the member send its commits of these partitions that the coordinator will accept, up to the commit `until`."""
        client = self._clients.get(name, Client())
        for commit in self._waiting if partitions else ():
            if commit.member == name and client.epoch.covers(commit):
                for partition in commit.offsets:
                    if partition in partitions and partition in client.owned and (commit, partition) not in self._sent:
                        yield from self._process(client, commit, partition)
            if commit is until:
                return

    def _process(self, client: Client, commit: Commit, partition: TopicIdPartition) -> Iterator[Line]:
        done, end = client.owned[partition], self._end(commit, partition)
        if end < done:
            end = 0  # a repeated request arrived late
        self._sent[commit, partition] = end, client.epoch.model
        for offset in range(done, end):
            at = {"partition": self._partition(partition), "offset": offset}
            yield _action("process", owner=self._member(commit.member), **at)
        if end > 0:
            client.owned[partition] = end
            yield _action("send_offset_commit", **self._request(commit, partition, end), now=client.epoch.model)

    def _end(self, commit: Commit, partition: TopicIdPartition) -> int:
        """The number of records in the trace before this committed offset."""
        return bisect_left(self._selected[partition], commit.offsets[partition])

    def _request(self, commit: Commit, partition: TopicIdPartition, end: int) -> dict[str, int]:
        return {"owner": self._member(commit.member), "partition": self._partition(partition), "offset": end - 1}


def _action(action: str, **values: int) -> Line:
    return {"action": action, "values": values}
