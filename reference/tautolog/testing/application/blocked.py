"""Finds a partition that is blocked: although no fault is active, the service fetches one offset again and again for the whole timeout.

That is always a violation: either no later record of the partition gets its result, or the service repeats its work for ever, which
allowed duplicates do not excuse. A service that is only silent may be slow.

One process may repeat the fetch, or each new process of a *crash loop*. A crash loop counts only after a fault, because the service has then
shown that it can process the test's records. Before that, the usual cause is a wrong setup.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable

from tautolog.history.consumption import Event, is_crash
from tautolog.testing.application import fixes
from tautolog.testing.application.check import ROUNDS, Blocked
from tautolog.testing.application.history import Sent
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.application.progress import Progress
from tautolog.testing.application.story import tell


def _repetitions(progress: Progress, now: float) -> list[list[Event]]:
    """Return the fetches of each offset that one process has got more than once since the last fault.

    Only the first commit past an offset ends its repetitions, because a process may also commit it in each round of a loop.
    Only a test that injects the faults itself knows that none is active.
    """
    if not progress.settings.injects_faults:
        return []
    start = bisect_left(progress.events, progress.undisturbed_since(now), key=lambda event: event.seconds)
    fetches, committed = dict[tuple[str, str, int, int], list[Event]](), dict[tuple[str, str, int], int]()
    for event in progress.events[start:]:
        place = event.topic, event.partition
        if event.kind == "delivered":
            fetches.setdefault((event.actor, *place, event.first), []).append(event)
        elif event.kind == "committed":
            passed = range(committed.get((event.text, *place), 0), event.end)
            committed[event.text, *place] = event.end
            fetches = {key: some for key, some in fetches.items() if key[1:3] != place or key[3] not in passed}
    return [some for some in fetches.values() if len(some) > 1]


def _refetches(progress: Progress, now: float) -> list[Event]:
    """Return the fetches of the offset that one process has repeated for the longest time, and still repeats."""
    lately = now - progress.settings.timeout_s / 2
    return next((some for some in _repetitions(progress, now) if len(some) >= ROUNDS and some[-1].seconds > lately), [])


def possible_loops(progress: Progress, now: float) -> list[Event]:
    """Return each repeated fetch of the input after which its process has not yet gone on. The service is not done while there is one.

    The wait ends with a later fetch or the timeout, or else the repetitions become a violation.
    """
    standings = {standing[:2]: standing for standing in progress.backlog if standing.topic in progress.settings.topics}
    return [
        last
        for *_, last in _repetitions(progress, now)
        if (standing := standings.get((last.topic, last.partition)))
        and (not standing.is_fetched or standing.committed > last.first)  # a commit also counts as a fetch
        and now - last.seconds < progress.settings.timeout_s
        and _is_last_fetch(last, progress)
    ]


def _is_last_fetch(fetch: Event, progress: Progress) -> bool:
    """Whether its process still runs, and has got nothing else from that partition since."""
    return fetch is next(
        event
        for event in reversed(progress.events)
        if event.actor == fetch.actor
        and (
            event.kind == "ended"
            or (event.kind, event.topic, event.partition) == ("delivered", fetch.topic, fetch.partition)
        )
    )


def _crash_loop(progress: Progress, now: float) -> list[Event]:
    """Return the fetches of one offset of the input since the last progress, one for each process that has then crashed."""
    if not (progress.settings.injects_faults and progress.struck):
        return []
    since, fetches = (
        max(progress.undisturbed_since(now), progress.advanced_at),
        dict[tuple[str, int, int], dict[str, Event]](),
    )
    crashed = set[str]()
    for event in (event for event in progress.events if event.seconds >= since):
        if event.kind == "delivered" and event.topic in progress.settings.topics:
            fetches.setdefault((event.topic, event.partition, event.first), {}).setdefault(event.actor, event)
        elif event.kind == "committed":
            place = event.topic, event.partition
            fetches = {key: some for key, some in fetches.items() if key[:2] != place or key[2] >= event.end}
        elif is_crash(event):
            crashed.add(event.actor)
    loops = ([event for actor, event in some.items() if actor in crashed] for some in fetches.values())
    return max(loops, key=len, default=[])


def _has_lasted(loop: list[Event], progress: Progress) -> bool:
    """The time ends at the last fetch that a crash has followed, because the process that runs now may succeed."""
    return len(loop) >= ROUNDS and loop[-1].seconds - loop[0].seconds >= progress.settings.timeout_s


def is_in_crash_loop(progress: Progress, now: float) -> bool:
    """Whether the crashes may be those of a blocked partition, so that the runner must not yet give up because of their number.

    That ends two crashes after the verdict is due, so a runner that does not ask for the verdict cannot wait for ever.
    """
    loop = _crash_loop(progress, now)
    return (
        len(loop) > 1 and now - loop[-1].seconds < progress.settings.timeout_s and not _has_lasted(loop[:-2], progress)
    )


def is_suspected(progress: Progress, now: float) -> bool:
    """Whether the service repeats a fetch, so that a partition may turn out to be blocked."""
    return bool(_refetches(progress, now)) or is_in_crash_loop(progress, now)


def is_stuck(progress: Progress, now: float) -> bool:
    """Whether waiting is of no more use. The repetitions may have begun after the last progress, and get their whole timeout too."""
    if _has_lasted(_crash_loop(progress, now), progress):  # each start resets the timeout of `progress`
        return True
    if not progress.is_stuck(now):
        return False
    timeout_s, fetches = progress.settings.timeout_s, _refetches(progress, now)
    if fetches and now - fetches[0].seconds >= timeout_s:
        return True
    return not possible_loops(progress, now) and (not fetches or progress.waited_s(now) >= 2 * timeout_s)


def failure(progress: Progress, now: float, sent: Iterable[Sent]) -> Blocked | None:
    """Return the violation, if a partition is blocked."""
    fetches, loop = _refetches(progress, now), _crash_loop(progress, now)
    if _has_lasted(loop, progress):
        first = loop[0]
        what = f"Since the last progress, {len(loop)} processes have fetched this offset and then crashed"
        cause = " Their output may say why; the cause can also be another record of their fetches."
    elif fetches and now - fetches[0].seconds >= progress.settings.timeout_s:
        first = fetches[0]
        what, cause = f"{first.actor} has fetched this offset {len(fetches)} times", ""
    else:
        return None
    place = first.topic, first.partition, first.first
    record = next((record for record in sent if (record.topic, record.partition, record.offset) == place), None)
    events = [event for event in progress.events if event.topic in {"", first.topic}]
    headline = f"partition {first.partition} of {first.topic} is blocked at offset {first.first}"
    story = tell(headline, [record or Sent(first.seconds, *place)], events)
    value = (
        f" Its value is {short_repr(record.value.decode(errors='backslashreplace'))}."
        if record and record.value
        else ""
    )
    return Blocked(
        f"{story}\n{what} in {now - first.seconds:.0f} s, while no fault was "
        f"active.{value}{cause} If the service waits there on purpose, raise --timeout above that wait.\n{fixes.BLOCKED}",
        story,
    )
