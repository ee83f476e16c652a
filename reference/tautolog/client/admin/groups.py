"""Lists, describes, resets and deletes groups of all types. A refusal of the cluster raises `Failed`."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from tautolog.client import positions
from tautolog.client.admin import intents
from tautolog.client.cluster import TIMEOUT_SECONDS, is_temporary
from tautolog.client.errors import Failed, InvalidInput
from tautolog.client.link import Link, NotYet, Unanswered
from tautolog.client.outcomes import Outcomes, of_partitions
from tautolog.client.positions import Position
from tautolog.client.protocol import OFFSET_FETCH, Api
from tautolog.client.reading import groups, partitions
from tautolog.client.reading.tails import Offsets, first_to_read
from tautolog.client.schedule_topics import is_topic_of_schedule
from tautolog.common.text import count
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_share_group_offsets as share
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import offset_commit as commit
from tautolog.protocol.messages.delete_groups import DeleteGroupsRequest
from tautolog.protocol.messages.list_groups import ListGroupsRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.protocol.topic_partition import TopicPartition, by_topic_name

ALTER_SHARE_OFFSETS: Final = Api(api_keys.ALTER_SHARE_GROUP_OFFSETS, 0, 0)
DELETE_GROUPS: Final = Api(api_keys.DELETE_GROUPS, 0, 2)
OFFSET_COMMIT: Final = Api(api_keys.OFFSET_COMMIT, 2, 8)
DELETED_AT_ONCE: Final = 100
CURRENT: Final = Position("current")
"""The committed offset. A reset to it only says what the workers must do."""
NO_CHOICES: Final = intents.Choices()
_PREVIEW_AGAIN: Final = "so nothing was changed: preview the reset again"


def list_groups(link: Link) -> list[tuple[str, str | None, str | None, str]]:
    """Return the name, the state, the type and the protocol of each group. An old broker tells neither the state nor the type."""

    def ask() -> dict[str, Any]:
        found: dict[str, Any] = {}
        for broker in link.metadata([]).brokers:
            answer = link.ask(broker.node_id, groups.LIST_GROUPS, ListGroupsRequest())
            link.expect("the list of groups", answer.error_code)
            found |= {one.group_id: one for one in answer.groups}
        return found

    return [
        (name, one.group_state or None, one.group_type or None, one.protocol_type)
        for name, one in sorted(link.retrying(ask).items())
    ]


def lacks_coordinator(link: Link) -> bool:
    """Whether some groups have no coordinator, so that `list_groups` omits them."""
    metadata = link.metadata([OFFSETS_TOPIC])
    return groups.lacks_coordinator(partitions.leaders(metadata), [broker.node_id for broker in metadata.brokers])


def committed_offsets(link: Link, name: str, wanted: list[TopicPartition]) -> dict[TopicPartition, int]:
    """Return the offsets that a group has committed in these partitions."""
    request = OffsetFetchRequest(name, [OffsetFetchRequestTopic(*item) for item in by_topic_name(wanted).items()])

    def ask() -> dict[TopicPartition, int]:
        answer = link.ask(link.coordinator(name), OFFSET_FETCH, request)
        link.expect(f"group {name}", answer.error_code)
        found = _checked(link, answer.topics)
        return {partition: one.committed_offset for partition, one in found.items() if one.committed_offset >= 0}

    return link.retrying(ask)


def describe(link: Link, name: str) -> dict[str, Any]:
    """Return the members of a group, and its offset and lag in each partition. An unknown lag is None."""
    found = _read(link, name)
    if found is None:
        raise Failed(link.cluster.refusal(f"group {name}", ErrorCode.GROUP_ID_NOT_FOUND, None))
    metadata = link.retrying(lambda: link.metadata(sorted({topic for topic, _ in found.offsets})))
    found.learn_partitions(by_topic_name(partitions.leaders(metadata)))
    bounds = positions.available_bounds(link, of_partitions(link.cluster, found.partitions(), "the offsets of"))
    return found.document(*bounds)


class OffsetChange(NamedTuple):
    """The offset of a group in one partition before and after a reset, and the end of the partition.

    A share group has `finished` at most this many records after its start offset.
    """

    before: int | None
    after: int
    end: int
    finished: int


class Effect(NamedTuple):
    """The number of offsets that a reset repeats and skips. For a share group, these are upper bounds."""

    repeated: int
    skipped: int


class Reset(NamedTuple):
    """The changes of the partitions that are done, the effects in those that had an offset, and a warning or None."""

    changes: dict[TopicPartition, OffsetChange]
    effects: dict[TopicPartition, Effect]
    outcomes: Outcomes[TopicPartition]
    warning: str | None


def parse_target(text: str, option: str) -> Position:
    """Read the position of a reset, which may also be `current`."""
    return CURRENT if text.strip().lower() == CURRENT.kind else positions.parse(text, option)


def reset(
    link: Link,
    name: str,
    wanted: list[TopicPartition],
    position: Position,
    *,
    dry_run: bool,
    choices: intents.Choices = NO_CHOICES,
    previewed: Mapping[TopicPartition, OffsetChange] | None = None,
) -> Reset:
    """Move a group without members to a position. The commits tell workers what that means (`intents.py`).

    A position such as `latest` moves with each new record. So if the operator has confirmed the result of a dry run,
    `previewed` has its changes for the `wanted` partitions, and the reset makes exactly those, or is refused.
    """
    group = _read_empty(link, name)
    before = {} if group is None else group.offsets
    is_share = group is not None and group.type == "share"
    if is_share and choices != NO_CHOICES:
        raise InvalidInput(f"{name} is a share group, and --keep, --again and --same-ids are for groups of workers")
    if is_share and position == CURRENT:
        raise InvalidInput(
            f"{name} is a share group, so it has no committed offset: choose another position, "
            "because a reset to its start offset would deliver finished records again"
        )
    if position == CURRENT and not (wanted := [partition for partition in wanted if partition in before]):
        raise Failed(
            f"group {name} has no current offset in these partitions: choose another position, such as earliest"
        )
    outcomes = of_partitions(link.cluster, wanted, "the offset of")
    starts, ends = positions.available_bounds(link, outcomes)
    if previewed is not None:
        for partition, end in ends.items():
            _check_preview(partition, previewed[partition], before.get(partition), range(starts[partition], end + 1))
        if is_share:
            _check_finished(link, name, previewed, starts, ends)
        offsets = {partition: previewed[partition].after for partition in ends}
    elif position == CURRENT:
        offsets = {partition: before[partition] for partition in ends}
    else:
        offsets = first_to_read(link, position, starts, ends, committed=True)
    _refuse_old_ticks(name, offsets, ends | before)
    changes = previewed or {
        at: OffsetChange(before.get(at), offset, ends[at], _finished(group, at, starts[at], ends[at]))
        for at, offset in offsets.items()
    }
    moves = {at: intents.NewOffset(offset, offset >= changes[at].end) for at, offset in offsets.items()}
    metadata = {} if group is None else group.metadata
    commits = {partition: intents.Commit(before[partition], text) for partition, text in metadata.items()}
    plan = intents.plan(name, moves, commits, choices, position=position.kind)
    if dry_run:
        for partition in offsets:
            outcomes.succeed(partition)
    elif is_share:
        _set_start_offsets(link, name, offsets, outcomes)
    else:
        _commit(link, name, offsets, plan.metadata, outcomes)
    done = {partition: changes[partition] for partition in outcomes.done}
    if group is None:
        return Reset(done, {}, outcomes, plan.warning)
    effects = {at: _effect(group, at, changes[at], starts[at]) for at in done if at in before}
    warning = plan.warning
    if is_share and (repeated := sum(effect.repeated for effect in effects.values())):
        warning = f"the share group {name} gets up to {count(repeated, 'finished record')} again"
    return Reset(done, effects, outcomes, warning)


def _check_preview(partition: TopicPartition, change: OffsetChange, current: int | None, valid: range) -> None:
    topic, index = partition
    if current != change.before:
        raise Failed(f"the offset of the group in {topic}:{index} has changed since the preview, {_PREVIEW_AGAIN}")
    if change.after not in valid and change.after != current:
        raise Failed(f"{topic}:{index} no longer has offset {change.after}, {_PREVIEW_AGAIN}")


def _check_finished(
    link: Link, name: str, previewed: Mapping[TopicPartition, OffsetChange], starts: Offsets, ends: Offsets
) -> None:
    """One unfinished record holds the start offset of a share group, however many later ones the group finishes.

    The lags are read again after the `ends`, because a record that arrives between a lag and an end counts as finished.
    """
    group = _read_empty(link, name)
    for partition, end in ends.items():
        if _finished(group, partition, starts[partition], end) > previewed[partition].finished:
            topic, index = partition
            raise Failed(
                f"the group may have finished more records of {topic}:{index} since the preview, {_PREVIEW_AGAIN}"
            )


def _finished(group: groups.Group | None, partition: TopicPartition, start: int, end: int) -> int:
    """Count the finished records after a share group's start offset. An older broker tells no lag, so all may be."""
    if group is None or group.type != "share" or partition not in group.offsets:
        return 0
    return max(0, end - max(start, group.offsets[partition]) - group.share_lags.get(partition, 0))


def _effect(group: groups.Group, partition: TopicPartition, change: OffsetChange, start: int) -> Effect:
    """A reset also makes a share group forget which records after its start offset are finished."""
    offset = change.after
    before = max(start, group.offsets[partition])
    repeated = max(0, before - max(start, offset))
    skipped = max(0, offset - before)
    if group.type != "share":
        return Effect(repeated, skipped)
    lag = group.share_lags.get(partition)  # an older broker does not tell it
    repeated += min(change.finished, max(0, change.end - max(before, offset)))
    return Effect(repeated, skipped if lag is None else min(skipped, lag))


def _refuse_old_ticks(name: str, offsets: dict[TopicPartition, int], reached: dict[TopicPartition, int]) -> None:
    """A schedule may only stay or go forwards, which skips a tick that is stuck."""
    for partition, offset in offsets.items():
        topic, _ = partition
        if is_topic_of_schedule(name, topic) and offset < reached[partition]:
            raise Failed(
                f"{topic} is the topic of a schedule, and this reset would run its old ticks again, so nothing was "
                "changed: leave that topic out; to repeat a tick that has failed, redrive its dead letter"
            )


def delete(link: Link, names: Sequence[str]) -> Outcomes[str]:
    """Delete groups without members."""
    outcomes = Outcomes(link.cluster, names, lambda name: f"group {name}")

    def attempt(wanted: list[str]) -> None:
        by_coordinator: dict[int, list[str]] = {}
        for name in wanted:
            try:
                by_coordinator.setdefault(link.coordinator(name), []).append(name)
            except Unanswered:  # the next group would wait as long
                raise
            except Failed as error:
                outcomes.fail([name], error)
        for node_id, its in by_coordinator.items():
            _delete_at(link, node_id, its, outcomes)

    link.metadata([])  # a cluster that does not answer is one failure, and not one for each group
    outcomes.retry(link, attempt)
    return outcomes


def _delete_at(link: Link, node_id: int, names: list[str], outcomes: Outcomes[str]) -> None:
    """Delete groups at their coordinator."""
    for start in range(0, len(names), DELETED_AT_ONCE):
        end = start + DELETED_AT_ONCE
        try:
            response = link.ask(node_id, DELETE_GROUPS, DeleteGroupsRequest(names[start:end]), once=True)
        except Unanswered as error:
            outcomes.fail(names[start:end], error)
            outcomes.fail(names[end:], NotYet(error.message))  # they would wait as long
            return
        for result in response.results:
            outcomes.respond(result.group_id, result.error_code)


def _read(link: Link, name: str) -> groups.Group | None:
    """Return a group with its members and offsets, or None if it does not exist."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        listed, error = groups.listed(link, [broker.node_id for broker in link.metadata([]).brokers])
        found = next((groups.read(link, one) for one in listed if one.name == name), None)
        error = error if found is None else found.error
        if not error and found is None and lacks_coordinator(link):
            try:
                link.coordinator(name)
            except NotYet:
                error = ErrorCode.COORDINATOR_NOT_AVAILABLE
        if not error:
            return found
        if not is_temporary(error) or time.monotonic() > deadline:
            raise Failed(link.cluster.refusal(f"group {name}", error, None))
        time.sleep(0.1)


def _read_empty(link: Link, name: str) -> groups.Group | None:
    """Like `_read`, but fail if the group has members."""
    found = _read(link, name)
    if found is not None and (found.members or found.state.lower() not in {"empty", "dead"}):
        number = count(len(found.members), "active member") if found.members else "active members"
        raise Failed(f"group {name} on {link.cluster} has {number}: stop them before you reset its offsets")
    return found


def _commit(
    link: Link,
    name: str,
    offsets: dict[TopicPartition, int],
    metadata: dict[TopicPartition, str],
    outcomes: Outcomes[TopicPartition],
) -> None:
    """Commit as no member. The coordinator refuses this if the group has one."""

    def attempt(wanted: list[TopicPartition]) -> None:
        topics = [
            commit.OffsetCommitRequestTopic(
                name=topic,
                partitions=[
                    commit.OffsetCommitRequestPartition(
                        index, offsets[topic, index], committed_metadata=metadata[topic, index]
                    )
                    for index in indexes
                ],
            )
            for topic, indexes in by_topic_name(wanted).items()
        ]
        request = commit.OffsetCommitRequest(name, generation_id_or_member_epoch=-1, member_id="", topics=topics)
        for topic in link.ask(link.coordinator(name), OFFSET_COMMIT, request, once=True).topics:
            for result in topic.partitions:
                outcomes.respond((topic.name, result.partition_index), result.error_code)

    outcomes.retry(link, attempt)


def _checked(link: Link, topics: list[Any]) -> dict[TopicPartition, Any]:
    """Return the parts of an answer about offsets. Raises `Failed` if one has an error."""
    found = {(topic.name, one.partition_index): one for topic in topics for one in topic.partitions}
    for (name, index), one in found.items():
        link.expect(f"offset of {name}:{index}", one.error_code)
    return found


def _set_start_offsets(
    link: Link, name: str, offsets: dict[TopicPartition, int], outcomes: Outcomes[TopicPartition]
) -> None:
    def attempt(wanted: list[TopicPartition]) -> None:
        topics = [
            share.AlterShareGroupOffsetsRequestTopic(
                topic, [share.AlterShareGroupOffsetsRequestPartition(index, offsets[topic, index]) for index in indexes]
            )
            for topic, indexes in by_topic_name(wanted).items()
        ]
        request = share.AlterShareGroupOffsetsRequest(name, topics)
        response = link.ask(link.coordinator(name), ALTER_SHARE_OFFSETS, request, once=True)
        if response.error_code:
            for partition in wanted:
                outcomes.respond(partition, response.error_code, response.error_message)
            return
        for topic in response.responses:
            for result in topic.partitions:
                outcomes.respond((topic.topic_name, result.partition_index), result.error_code, result.error_message)

    outcomes.retry(link, attempt)
