"""Decides what a reset of a worker's group means, or refuses it if only the operator knows.

A worker finishes messages out of order, so some after the committed offset may be finished. A group has committed 4,
and is reset to 13. That may skip a stuck message, or rebuild from 13 on after a crash has left the commit behind. Both
have the same offsets, so the operator must choose:

| the reset goes | the later messages that are finished |
|---|---|
| backwards | run again, unless the operator says `--keep` |
| to the end | do not exist |
| anywhere else | need `--keep` or `--again` |
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from tautolog.client.errors import Failed
from tautolog.client.worker_commits import Intent, intent_of, is_of_old_worker, is_of_worker, writer_of
from tautolog.protocol.topic_partition import TopicPartition

OLD_WORKERS = "has commits of a worker before 0.15, which does not read what a reset means"


class Commit(NamedTuple):
    """A committed offset with its metadata."""

    offset: int
    metadata: str


class Choices(NamedTuple):
    """The options of a reset. `again` is True for `--again`, False for `--keep` and `--ids`, and otherwise None."""

    again: bool | None = None
    same_ids: bool = False
    ids: str | None = None


class NewOffset(NamedTuple):
    """The new offset of a partition, and whether no record follows it."""

    offset: int
    is_to_end: bool


class Plan(NamedTuple):
    """The metadata of the new commits, and a warning for the operator."""

    metadata: dict[TopicPartition, str]
    warning: str | None


def plan(
    group: str,
    moves: Mapping[TopicPartition, NewOffset],
    commits: Mapping[TopicPartition, Commit],
    choices: Choices,
    *,
    position: str,
) -> Plan:
    """Plan a reset to this kind of position. `commits` are all those of the group. Raises `Failed` for a missing choice."""
    lasts = {partition: _last_of(commits.get(partition)) for partition in moves}
    backwards = [partition for partition, move in moves.items() if _is_backwards(move, lasts[partition])]
    has_old_workers = _has_old_workers(moves, commits)
    if has_old_workers and choices.again is not None:
        raise Failed(
            f"group {group} {OLD_WORKERS}, so it would ignore --keep and --again: "
            "upgrade all workers and let them run once, or reset without the option"
        )
    if choices.again is None and not has_old_workers:
        _require_choice(
            group, {partition: moves[partition] for partition in moves if partition not in backwards}, lasts
        )
    if backwards and choices.again is not False and not choices.same_ids:
        _require_same_ids(group, commits)
    is_rebuild = position == "earliest" and (bool(backwards) or choices.again is True)
    metadata = {}
    for partition, move in moves.items():
        intent = _intent(move, commits.get(partition), choices, is_rebuild=is_rebuild)
        metadata[partition] = "" if intent is None else str(intent._replace(is_to_current=position == "current"))
    warning = f"group {group} {OLD_WORKERS}: such a worker repeats all later messages, also after a reset forwards"
    return Plan(metadata, warning if has_old_workers else None)


def _last_of(commit: Commit | None) -> Intent:
    """What is known of the last commit of a worker. An earlier reset that no worker has applied passes that on."""
    if commit is None:
        return Intent()
    if is_of_worker(commit.metadata):
        return Intent(commit.offset, writer=writer_of(commit.metadata))
    return intent_of(commit.metadata) or Intent()


def _is_backwards(move: NewOffset, last: Intent) -> bool:
    return last.before is not None and move.offset < last.before


def _has_old_workers(moves: Mapping[TopicPartition, NewOffset], commits: Mapping[TopicPartition, Commit]) -> bool:
    """A reset of partitions that are reset already answers a stop, and a worker that stops replaces no commit."""
    if all(partition in commits and not is_of_worker(commits[partition].metadata) for partition in moves):
        return False
    topics = {topic for topic, _ in moves}
    return any(topic in topics and is_of_old_worker(commit.metadata) for (topic, _), commit in commits.items())


def _require_choice(
    group: str, moves: Mapping[TopicPartition, NewOffset], lasts: Mapping[TopicPartition, Intent]
) -> None:
    for (topic, number), move in moves.items():
        before = lasts[topic, number].before
        if before is not None and not move.is_to_end:
            raise Failed(
                f"the workers of group {group} may have finished messages of {topic}:{number} from {move.offset} on, "
                f"although they have committed {before}: add --keep if those must not run again, "
                "or --again if you have undone their effects"
            )


def _require_same_ids(group: str, commits: Mapping[TopicPartition, Commit]) -> None:
    writers = (writer_of(commit.metadata) for commit in commits.values())
    if any(writer and writer.sent for writer in writers):
        raise Failed(
            f"the workers of group {group} send records, which keep their ids in a replay. Receiving workers skip each "
            "unchanged record, so one that keeps a last state may end in an old state. Add --same-ids to accept that, "
            "or replay with a new group, which sends all records anew"
        )


def _intent(move: NewOffset, commit: Commit | None, choices: Choices, *, is_rebuild: bool) -> Intent | None:
    """Return None if nothing is known, as for a group of ordinary consumers."""
    last = _last_of(commit)
    intent = Intent(last.before, is_told=choices.again is not None, writer=last.writer, ids=choices.ids)
    if choices.ids and last.again is not None:  # it says nothing about the effects that an earlier reset has undone
        return intent._replace(again=last.again)
    if choices.again is False:
        return intent._replace(keep=True)
    if choices.again or _is_backwards(move, last) or (is_rebuild and last.before is not None):
        again = 0 if is_rebuild else move.offset  # a later copy of a deleted record must run, too
        if commit and last.again is not None and move.offset <= commit.offset:
            again = min(again, last.again)
        return intent._replace(again=again)
    if last.before is None:
        return None
    return intent._replace(keep=move.is_to_end)
