"""The situations in which a worker stops, because only an operator knows what is right.

Each says what has happened, and names the command that goes on for each possible answer:

>>> from aiokafka import TopicPartition
>>> error = error_of("shop", {TopicPartition("orders", 2): unclear_reset()}, has_sent=False)
>>> str(error).split("`")[1::2]
['tautolog group reset shop --topic orders:2 --to current --keep', \
'tautolog group reset shop --topic orders:2 --to current --again']
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from aiokafka import TopicPartition

from tautolog.client.schedule_topics import is_topic_of_schedule
from tautolog.worker import store
from tautolog.worker.errors import NeedsOperatorError

KEEP, AGAIN = "--keep", "--again"
MAX_NAMES = 5


class ResetArguments(NamedTuple):
    """The arguments of `tautolog group reset`. With `is_for_topic`, it concerns all partitions of the topic."""

    to: int | str
    option: str = ""
    is_for_topic: bool = False


class Question(NamedTuple):
    """`text` has `{names}` for the partitions, and a numbered field for the command of each answer."""

    text: str
    answers: tuple[ResetArguments, ...]


def emptied_store(holds_effects: bool, *, is_old: bool) -> Question:  # noqa: FBT001  # its only subject
    """The store has no progress of a committed partition. The command takes no option while a commit `is_old`."""
    accept = ResetArguments("current", "" if is_old else KEEP)
    if holds_effects:
        return Question(
            "the store has been emptied or replaced: it has no progress of {names}, so it lacks the effects of "
            "messages that the group has committed. Check store=, or restore a backup of the store. Otherwise stop all "
            "workers, and either rebuild: remove the effects that are left, and run `{0}`; or accept the loss: `{1}`",
            (ResetArguments("earliest", "" if is_old else AGAIN, is_for_topic=True), accept),
        )
    return Question(
        "the default store, a file in the working directory, has no progress of {names}, so id= would not recognise "
        "the messages that the group has processed. Give all workers one store= that outlasts them. "
        "To go on without the earlier ids, name any store=, or stop all workers and run `{0}`",
        (accept,),
    )


def unclear_reset() -> Question:
    """Another tool has set an offset, and later messages have their effects."""
    return Question(
        "the offset of {names} was reset, and later messages are finished. Stop all workers. If their effects stay, "
        "run `{0}`. If you have undone them, run `{1}`",
        (ResetArguments("current", KEEP), ResetArguments("current", AGAIN)),
    )


def older_than_reset(reset_to: int, first_unfinished: int) -> Question:
    """The store was restored from before a reset."""
    return Question(
        "the store is older than the last reset of {names}, so it cannot know which effects it has. Stop all workers. "
        "To repeat that reset, undo the effects from its offset on, and run `{0}`. To keep the effects of the backup, "
        "discard the dead letters that are newer than it, and run `{1}`",
        (ResetArguments(reset_to or "earliest", AGAIN), ResetArguments(first_unfinished, KEEP)),
    )


def records_gone(*, is_old: bool = False, is_again: bool = False) -> Question:
    """The store was restored, and Kafka has deleted messages whose effects it lacks."""
    answer = ResetArguments("earliest", KEEP)
    if is_old:
        answer = ResetArguments("current")
    elif is_again:
        answer = ResetArguments("current", AGAIN)
    return Question(
        "the store has lost effects of {names}, as after a restore, and Kafka no longer has all those records. "
        "Restore a later backup of the store. Or accept the loss: stop all workers, and run `{0}`",
        (answer,),
    )


def ids_without_place() -> Question:
    """A partial reset reaches the ids of a worker up to 0.14."""
    return Question(
        "the reset of {names} keeps some effects, but the ids from before the upgrade to 0.15 do not say which. Stop "
        "all workers. To go on, run `{0}`: then a later duplicate of a message whose effect stays has its effect "
        "again. Or undo all effects, and run `{1}`",
        (ResetArguments("current", AGAIN), ResetArguments("earliest", AGAIN, is_for_topic=True)),
    )


def tables_of_old_release() -> Question:
    """A reset must forget ids, and the worker's user could not add the table for that to PostgreSQL."""
    script = str(Path(store.__file__).with_name("postgresql.sql")).replace("{", "{{").replace("}", "}}")
    return Question(
        "the reset of {names} needs the table tautolog_places, which this user may not create: "
        f"let an administrator run `psql --single-transaction --file {shlex.quote(script)}`",
        (),
    )


def replaced_topic(back_to: int | str | None = None) -> Question:
    """A new topic has records that the group may have handled in the earlier one.

    If the store was restored, the answers go `back_to` its progress, because a reset to `current` accepts a loss.
    """
    answer = ResetArguments("current", is_for_topic=True) if back_to is None else ResetArguments(back_to)
    return Question(
        "the topic of {names} was replaced, and has a record that is older than the last save for the earlier topic. "
        "Stop all workers. If it was restored or mirrored, so that the ids of the earlier topic count, run `{0}`. "
        "If the same ids stand for new messages, run `{1}`",
        (answer._replace(option="--ids old"), answer._replace(option="--ids new")),
    )


def kept_due_records() -> Question:
    """Neither Kafka nor the store knows which records of a due topic have run."""
    return Question(
        "{names} has delayed messages that may have run, but the group has no offset there, and the store is new. "
        "To skip them, run `{0}`. To run them all, run `{1}`",
        (ResetArguments("latest", is_for_topic=True), ResetArguments("earliest", is_for_topic=True)),
    )


def error_of(group: str, questions: Mapping[TopicPartition, Question], *, has_sent: bool) -> NeedsOperatorError:
    """Describe the first kind of these questions. `has_sent` says that a replay of the group needs `--same-ids`."""
    text = questions[min(questions)].text
    alike = {name: question for name, question in sorted(questions.items()) if question.text == text}
    names = ", ".join(f"{name.topic}-{name.partition}" for name in list(alike)[:MAX_NAMES])
    if len(alike) > MAX_NAMES:
        names += f" and {len(alike) - MAX_NAMES} more partitions"
    of_answers = zip(*(question.answers for question in alike.values()), strict=True)
    commands = [_command(group, dict(zip(alike, answers, strict=True)), has_sent=has_sent) for answers in of_answers]
    return NeedsOperatorError(text.format(*commands, names=names))


def _command(group: str, answers: Mapping[TopicPartition, ResetArguments], *, has_sent: bool) -> str:
    """One line for a shell. It has a command for each offset."""
    topics: dict[ResetArguments, dict[str, None]] = {}
    for name, given in answers.items():
        answer = given
        if is_topic_of_schedule(group, name.topic) and given.to != "current":  # the command refuses to run old ticks
            answer = ResetArguments("current", KEEP)
        topic = name.topic if answer.is_for_topic else f"{name.topic}:{name.partition}"
        topics.setdefault(answer, {})[f"--topic {topic}"] = None
    commands = []
    for answer, options in topics.items():
        words = ["tautolog group reset", shlex.quote(group), *options, f"--to {answer.to}", answer.option]
        if has_sent and answer.option == AGAIN:
            words.append("--same-ids")
        commands.append(" ".join(filter(None, words)))
    return "; ".join(commands)
