"""Decides from a history when the runner gives up, because the service does not get far enough for a verdict.

The runner asks for the `reason` at each look, and the verdict is then unknown. To add a rule, list its function in `RULES`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.client.backlog import Place
from tautolog.testing.application import blocked
from tautolog.testing.application.history import CheckSettings
from tautolog.testing.application.progress import Progress

EXITS: Final = 5
"""The number of exits in a row, none of them caused by a fault, after which the test stops waiting for a program."""
EXITS_AT_START: Final = 20
"""`EXITS` for the time in which several commands start, about half a minute. It is higher because one command may
need the tables or the port of another."""
MOMENT_S: Final = 7.0
"""How long the test waits for a moment, unless the timeout is longer. Most clients commit every 5 s."""


def moment_s(settings: CheckSettings) -> float:
    """Return how long the test waits for a moment."""
    return max(MOMENT_S, settings.timeout_s)


def _awaits(progress: Progress, goal: str) -> bool:
    return bool(progress.awaited) and progress.awaited[-1].goal == goal


def unread(progress: Progress) -> set[Place]:
    """Return the awaited partitions from which the service has not fetched."""
    return set(progress.awaited[-1].partitions) - {standing[:2] for standing in progress.backlog if standing.is_read}


def uncommitted(progress: Progress) -> list[Place]:
    """Return the partitions that have records, but have never had a commit."""
    places = progress.supervised.uncommitted
    return [standing[:2] for standing in progress.backlog if standing.end and standing[:2] in places]


def is_start_overdue(progress: Progress, now: float) -> bool:
    """Whether the start timeout is over."""
    return now > progress.awaited[0].seconds + progress.settings.start_timeout_s


def too_many_exits(exits: Sequence[tuple[str, int]], most: int) -> str:
    """Name a command that has ended `most` times, or return nothing."""
    for name, count in exits:
        if count >= most:
            who = name if len(exits) > 1 else "the program"
            return f"{who} has ended {most} times in a row without a fault: its output may say why"
    return ""


def _keeps_exiting(progress: Progress, now: float) -> str:
    exits = progress.supervised.exits
    text = too_many_exits(exits, EXITS_AT_START if _awaits(progress, "fetches") and len(exits) > 1 else EXITS)
    return "" if not text or progress.supervised.is_striking or blocked.is_in_crash_loop(progress, now) else text


def _never_fetches(progress: Progress, _now: float) -> str:
    if not (_awaits(progress, "fetches") and is_start_overdue(progress, progress.backlog_at) and unread(progress)):
        return ""
    places, supervised = unread(progress), progress.supervised
    topic = min(places)[0]
    total = sum(other == topic for other, _ in progress.awaited[-1].partitions)
    count = total - sum(other == topic for other, _ in places)
    what = f"only {count} of the {total} partitions of" if count else "nothing from"
    if any(exits for _, exits in supervised.exits):
        advice = "It has ended by itself: its output may say why."
    elif count:
        advice = f"If it is written for a fixed set of partitions, use --partitions {count}."
    elif any(standing.topic == topic for standing in progress.backlog):
        advice = "It knows this topic, so it may only be slow: raise --start-timeout."
    elif others := [other for other in supervised.topics if other != topic]:
        advice = f"It reads {', '.join(others)}."
    elif "in_rebalance" in supervised.moments:
        advice = "It has joined a group. Does it subscribe to a topic with exactly this name?"
    else:
        advice = "Does it use the address in KAFKA_BOOTSTRAP_SERVERS, without TLS? If it is only slow, raise --start-timeout."
    return f"the program has fetched {what} {topic} in {progress.settings.start_timeout_s:g} s. {advice}"


def _never_commits(progress: Progress, _now: float) -> str:
    most_s = 2 * moment_s(progress.settings)
    is_overdue = _awaits(progress, "commits") and progress.backlog_at > progress.awaited[-1].seconds + most_s
    if not (is_overdue and (lacking := uncommitted(progress))):
        return ""
    if "before_commit" not in progress.supervised.moments:
        return (
            f"--allow late-start waits for the first commit, but the program has sent none in {most_s:g} s. If it "
            "never commits, it forgets its position at every restart: leave out that option to see what this causes. If it "
            "only commits rarely, raise --timeout."
        )
    topic, partition = lacking[0]
    return (
        f"with --allow late-start, the faults begin when each partition has a commit. But partition "
        f"{partition} of {topic} has got none in {most_s:g} s: raise --timeout."
    )


RULES: Final = [_keeps_exiting, _never_fetches, _never_commits]


def reason(progress: Progress, now: float) -> str:
    """Say why the runner must give up, or return nothing."""
    return next(filter(None, (rule(progress, now) for rule in RULES)), "")


def after_refusal(progress: Progress, now: float, number: int, why: str) -> str:
    """Return the `reason` after the service has not accepted the first request of a run. `why` is the error of that request."""
    if not is_start_overdue(progress, now):
        return ""
    has_ended = any(event.kind == "ended" for event in progress.events)
    advice = (
        "It has exited: its output may say why." if has_ended else "If it only starts slowly, raise --start-timeout."
    )
    return f"the service has not accepted request {number} in {progress.settings.start_timeout_s:g} s: {why}\n{advice}"
