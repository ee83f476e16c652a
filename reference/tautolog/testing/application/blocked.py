"""Finds a partition that is blocked: although no fault is active, the service fetches one offset again and again for the whole timeout.

That is always a violation, because no later record of the partition will get its result. A service that is only silent may be slow.
"""

from __future__ import annotations

from collections.abc import Iterable

from tautolog.history.consumption import Event
from tautolog.testing.application import fixes
from tautolog.testing.application.check import ROUNDS, Blocked
from tautolog.testing.application.history import Sent
from tautolog.testing.application.progress import Progress
from tautolog.testing.application.story import tell


def _refetches(progress: Progress, now: float) -> list[Event]:
    """Return the fetches of the offset that one process has repeated for the longest time, and still repeats."""
    since, fetches = progress.undisturbed_since(now), dict[tuple[str, str, int, int], list[Event]]()
    for event in (event for event in progress.events if event.seconds >= since):
        if event.kind == "delivered":
            fetches.setdefault((event.actor, event.topic, event.partition, event.first), []).append(event)
        elif event.kind == "committed":
            place = event.topic, event.partition
            fetches = {key: some for key, some in fetches.items() if key[1:3] != place or key[3] >= event.end}
    lately = now - progress.settings.timeout_s / 2
    return next((some for some in fetches.values() if len(some) >= ROUNDS and some[-1].seconds > lately), [])


def is_stuck(progress: Progress, now: float) -> bool:
    """Whether waiting is of no more use. The repetitions may have begun after the last progress, and get their whole timeout too."""
    if not progress.is_stuck(now):
        return False
    timeout_s, fetches = progress.settings.timeout_s, _refetches(progress, now) * progress.settings.injects_faults
    return not fetches or now - fetches[0].seconds >= timeout_s or progress.waited_s(now) >= 2 * timeout_s


def failure(progress: Progress, now: float, sent: Iterable[Sent]) -> Blocked | None:
    """Return the violation, if a partition is blocked. Only a test that injects the faults itself knows that none is active."""
    fetches = _refetches(progress, now) * progress.settings.injects_faults
    if not fetches or now - fetches[0].seconds < progress.settings.timeout_s:
        return None
    first = fetches[0]
    place = first.topic, first.partition, first.first
    record = next((record for record in sent if (record.topic, record.partition, record.offset) == place), None)
    events = [event for event in progress.events if event.topic in {"", first.topic}]
    headline = f"partition {first.partition} of {first.topic} is blocked at offset {first.first}"
    story = tell(headline, [record or Sent(first.seconds, *place)], events)
    value = f" Its value is {record.value.decode(errors='backslashreplace')!r:.80}." if record and record.value else ""
    return Blocked(
        f"{story}\n{first.actor} has fetched this offset {len(fetches)} times in {now - first.seconds:.0f} s, while no fault was "
        f"active.{value} If the service waits there on purpose, raise --timeout above that wait.\n{fixes.BLOCKED}",
        story,
    )
