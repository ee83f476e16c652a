"""Decides from repeated comparisons whether an application has passed, has failed, or needs more time. It reads no clock.

A record without a result may only be late. It is lost in two cases, and the verdict says which:

* Its offset is committed, and a later record of its key has a result. If the result still came, it would be out of order. That does
  not count after an error, because the application may have stored the record to retry it later.
* The application has gone past the record, and the result is overdue, as `progress` defines it.

A record that comes again and again, while later ones get their results, is `Circling`. In all other cases, the timeout ends the check
with `Unfinished`, which blames nobody.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import Any, Final

from tautolog.client.backlog import Standing
from tautolog.history.consumption import Event, command_of
from tautolog.testing.application.comparison import Comparison, Id, Several, complete, id_fields, id_of, ids_of
from tautolog.testing.application.dead_letters import given_up
from tautolog.testing.application.progress import Progress, only_the_time, since_last_commit
from tautolog.testing.application.story import Story, tell
from tautolog.testing.fixtures.last_read import Record

ALLOWED: Final = ("loss", "duplicates", "reordering")
MISTAKES: Final = (NameError, TypeError, AttributeError, ImportError)
"""The errors of the function for the results that waiting cannot mend. After others, a table may be locked or not yet there."""
NAMED: Final = 5
"""How many other ids with the same fault a message names."""
ROUNDS: Final = 5
"""A record circles if it has come so often, and still comes."""


class NotProcessed(AssertionError):  # noqa: N818  # named after what happened
    """The check has failed. The subclasses let the simulator tell failures apart when it shrinks the faults."""

    def __init__(self, text: str, story: Story | None = None) -> None:
        super().__init__(text)
        self.story = story
        self.record_id = ""
        """The id that it is about, if there is one."""


class Lost(NotProcessed):
    """A record has no result, and will get none."""


class Duplicated(NotProcessed):
    """A record has several results."""


class Reordered(NotProcessed):
    """Two records of a key have their results in the wrong order."""


class Unexpected(NotProcessed):
    """A result belongs to no record."""


class Circling(NotProcessed):
    """A record comes again and again, and never gets a result."""


class Different(NotProcessed):
    """The results with faults are not those without faults."""


class Unfinished(NotProcessed):
    """The application has stopped working before a verdict was possible."""


def chosen(given: str | Iterable[str], known: Collection[str], name: str) -> list[str]:
    """Return the names in an argument that takes one name or several."""
    __tracebackhide__ = True
    names = [given] if isinstance(given, str) else list(given)
    for one in names:
        if one not in known:
            raise ValueError(f"{name}: there is no {one!r}; choose from {', '.join(known)}")
    return names


class Check:
    """The check of one topic.

    Args:
        topic: its real name.
        how: how a record gets its id.
        allow: some of `ALLOWED`.
        timeout_s: how long the application may make no progress.
        settle_s: how long a verdict that rests on a missing result or on a missing commit must stay the same.
        progress: how far the application is, if the caller follows that.

    """

    def __init__(
        self,
        topic: str,
        how: Id,
        allow: str | Iterable[str],
        timeout_s: float,
        settle_s: float,
        progress: Progress | None = None,
    ) -> None:
        __tracebackhide__ = True
        require_seconds("timeout", timeout_s)
        if not (how is None or isinstance(how, str) or callable(how)):
            raise TypeError(f"id={how!r}: expected a function of a record, or the name of a field in its JSON value")
        self.topic = topic
        self.how = how
        self.ignored: set[str] = set()
        """Ids from before the check."""
        self.unordered: set[str] = set()
        """Ids whose results may come late, because Kafka has refused them once."""
        self.retried: set[str] = set()
        """Ids that may have met an error. The application may have stored them for a retry, so they get the whole timeout."""
        self.comparison = Comparison({}, [])
        """The last comparison."""
        self.optional: set[str] = set()
        """Ids that only fill a batch. They need a result only if a later record of their partition has one."""
        self.earlier_results = 0
        """The number of results that existed before the check began, although their records are not in this Kafka."""
        self.hint = ""
        """The advice for a check that fails before any fault, because such a check may be the wrong one for this application."""
        self.read: Callable[[str], Iterable[Record]] = lambda _: ()
        """Reads a topic, to look for the copies of a record."""
        self.places: list[list[str]] = []
        """The ids in each place of results, at the last look."""
        self.given_up: set[str] = set()
        """The ids with a dead letter, at the last look."""
        self._progress = progress or Progress([topic], timeout_s)
        self._allow = chosen(allow, ALLOWED, "allow")
        self._timeout_s = timeout_s
        self._settle_s = min(settle_s, timeout_s)
        self._events: list[Event] = []
        self._committed: dict[int, dict[str, int]] = {}
        self._ended: set[str] = set()
        self._results: Any = ()
        self._steps: object = None
        self._suspected: dict[tuple[type[NotProcessed], str], float] = {}

    def add(self, events: Iterable[Event]) -> None:
        """Take new events."""
        for event in events:
            if event.topic in {self.topic, ""}:
                self._events.append(event)
                if event.kind == "committed":
                    self._committed.setdefault(event.partition, {})[event.text] = event.end
                elif event.kind == "ended":
                    self._ended.add(event.actor)

    def stands(self, now: float, backlog: list[Standing]) -> None:
        """Take the application's position in all its partitions. Like the events, it must be older than the next results."""
        self._progress.note(now, backlog)

    def excuse(self, now: float) -> None:
        """Begin the timeout again, because the test itself has held the application up."""
        self._progress.moved(now)

    def failed_to_read(self, now: float, error: Exception) -> None:
        """Raise an error of the user's function, unless a later call may work."""
        __tracebackhide__ = True
        if isinstance(error, MISTAKES) or self.quiet_s(now) >= self._timeout_s:
            raise error

    def look(self, now: float, results: Any, records: Iterable[Record]) -> bool:
        """Return whether the application is done, or raise `NotProcessed`. `records` were read after the `results`."""
        __tracebackhide__ = True
        places, letters = results if isinstance(results, Several) else ([complete(results)], [])
        if any(isinstance(one, AbstractSet) for one in places) and "reordering" not in self._allow:
            raise TypeError("the results are a set, which has no order: return a list, or give allow='reordering'")
        expected: dict[str, list[Record]] = {}
        for record in records:
            name = id_of(record, self.how)
            if name is not None and name not in self.ignored:
                expected.setdefault(name, []).append(record)
        done = self.places = [self._ids(place) for place in places]
        self.given_up = self._given_up(letters, expected)
        self._results = [one for place in places if isinstance(place, list) for one in place]
        found = self.comparison = Comparison(expected, *done, given_up=self.given_up)
        if self.optional:
            unneeded = self.optional & self.starved()
            needed = {name: some for name, some in expected.items() if name not in unneeded}
            found = self.comparison = Comparison(needed, *done, given_up=found.counts)
        self._note_progress(now, found, expected)
        timed_out = self.quiet_s(now) >= self._timeout_s
        if self._suspect(now, found, timed_out=timed_out):
            return False
        if self._is_done(found, self.quiet_s(now)):
            return True
        if self._progress.is_stuck(now):
            raise self._unfinished(now, found)
        return False

    def _ids(self, place: Any) -> list[str]:
        __tracebackhide__ = True
        done = [one for one in ids_of(place, self.how) if one not in self.ignored]
        return sorted(done) if isinstance(place, AbstractSet) else done

    def _given_up(self, letters: list[Record], expected: dict[str, list[Record]]) -> set[str]:
        if not letters:
            return set()
        names = list(expected)
        positions, strangers = given_up(letters, [expected[name][0].value for name in names])
        return {names[one] for one in positions} | ({self._id_if_any(one) for one in strangers} & expected.keys())

    def _id_if_any(self, record: Record) -> str:
        """A dead letter or a copy may have another format than its record."""
        with suppress(Exception):  # the user's function may raise anything
            return id_of(record, self.how) or ""
        return id_of(record, None) or ""

    def _note_progress(self, now: float, found: Comparison, expected: dict[str, list[Record]]) -> None:
        """The commit of a copy is no progress, or a record that circles would hold the check for ever."""
        firsts: dict[int, int] = {}
        for records in expected.values():
            firsts[records[0].partition] = max(records[0].offset + 1, firsts.get(records[0].partition, 0))
        commits = [
            (number, group, min(offset, firsts.get(number, 0)))
            for number, groups in self._committed.items()
            for group, offset in groups.items()
        ]
        if (found.processed, commits) != self._steps:
            self._steps = found.processed, commits
            self._progress.moved(now)
        self._progress.note_input(now, (record for records in expected.values() for record in records))

    def starved(self) -> set[str]:
        """Return the ids without a result that the application has not gone past."""
        found = self.comparison
        return {one for one in found.missing if not found.later_of_partition(found.records[one][-1])}

    @property
    def has_abandoned_record(self) -> bool:
        """Whether a record lacks its result although nobody will process it.

        The record is committed, a later record has its result, and each run that got the record has ended.
        """
        found = self.comparison
        missing = (found.records[name][-1] for name in found.missing)
        return "loss" not in self._allow and any(
            self.is_committed(record) and found.later_of_partition(record) and not self._holders(record)
            for record in missing
        )

    @property
    def awaits_retry(self) -> bool:
        """Whether the application has committed and skipped a record after an error, so that only its own retry can save it."""
        found = self.comparison
        missing = (found.records[name][-1] for name in found.missing if name in self.retried)
        return "loss" not in self._allow and any(
            self.is_committed(record) and self._is_overtaken(found, record) for record in missing
        )

    @property
    def has_suspicion(self) -> bool:
        """Whether the last look has seen a fault that a later look must confirm."""
        return bool(self._suspected)

    @property
    def is_fetched(self) -> bool:
        """Whether the application runs, and has fetched all its records."""
        return bool(self._progress.backlog) and self._progress.is_fetched

    def quiet_s(self, now: float) -> float:
        """Return the time since the last progress."""
        return self._progress.quiet_s(now)

    def _suspect(self, now: float, found: Comparison, *, timed_out: bool) -> bool:
        """Raise for a fault that an earlier look has seen too, because one look can meet a line that is half written."""
        __tracebackhide__ = True
        faults: dict[type[NotProcessed], list[str]] = {Unexpected: found.unknown}
        if "loss" not in self._allow:
            faults[Lost] = [one for one in found.missing if self._is_lost(now, found, one, timed_out=timed_out)]
        if "duplicates" not in self._allow:
            faults[Duplicated] = found.duplicates
        if "reordering" not in self._allow:
            late = (one.late for one in found.reorderings)
            faults[Reordered] = [one for one in late if one not in self.unordered and one not in self.optional]
        before = self._suspected
        self._suspected = {(kind, one): before.get((kind, one), now) for kind, names in faults.items() for one in names}
        for (kind, name), since in self._suspected.items():
            wait_s = self._settle_s if kind in {Lost, Unexpected} and not timed_out else 0
            if (kind, name) in before and now - since >= wait_s:
                raise self._failure(kind, name, [one for one in faults[kind] if one != name], found)
        return bool(self._suspected)

    def is_committed(self, record: Record) -> bool:
        """Whether Kafka will not deliver a record again."""
        groups = self._committed.get(record.partition)
        if groups is None:  # a share group acknowledges records, and has no events for that
            return any(one.committed > record.offset for one in self._standing(record))
        return min(groups.values()) > record.offset

    def _standing(self, record: Record) -> list[Standing]:
        return [
            one
            for one in self._progress.backlog
            if one[:2] == (self.topic, record.partition) and one.end > record.offset
        ]

    def _receivers(self, record: Record) -> list[str]:
        deliveries = (one for one in self._events if one.kind == "delivered" and one.partition == record.partition)
        return [one.actor for one in deliveries if one.first <= record.offset < one.end]

    def _is_lost(self, now: float, found: Comparison, name: str, *, timed_out: bool) -> bool:
        record = found.records[name][-1]
        committed = self.is_committed(record)
        if self._is_overtaken(found, record):
            return (committed and not self._progress.works_elsewhere and name not in self.retried) or timed_out
        if not self._progress.is_overdue(now):
            return False
        standing = self._standing(record)
        if any(one.is_done for one in standing) and (committed or not self._holders(record)):
            return True
        if committed:
            return found.later_of_partition(record) or not self._holders(record)
        keeps_own_offsets = not self._committed and any(one.is_fetched for one in standing)
        return keeps_own_offsets and found.later_of_partition(record)

    def _is_overtaken(self, found: Comparison, record: Record) -> bool:
        return "reordering" not in self._allow and found.later_of_key(record)

    def _evidence(self, found: Comparison, name: str) -> str:
        if self._is_overtaken(found, found.records[name][-1]) and name not in self.retried:
            return (
                "Evidence: a later record of its key has a result, so its own result could only come out of order. "
                "If the application retries records later, allow reordering."
            )
        return only_the_time(self._timeout_s)

    def _holders(self, record: Record) -> set[str]:
        """The runs that got a record, and may still work on it."""
        return set(self._receivers(record)) - self._ended

    def _is_done(self, found: Comparison, quiet_s: float) -> bool:
        """A record that is not committed can come again, so its result is not yet the only one."""
        if not found.processed:
            return False
        if found.missing:
            last = [found.records[one][-1] for one in found.missing]
            passed = all(self.is_committed(one) or found.later_of_partition(one) for one in last)
            if "loss" not in self._allow or not passed or quiet_s < self._settle_s:
                return False
        if "duplicates" in self._allow or all(self.is_committed(one[-1]) for one in found.records.values()):
            return True
        return quiet_s >= (self._timeout_s if self._committed else self._settle_s)

    def _failure(self, kind: type[NotProcessed], name: str, others: list[str], found: Comparison) -> NotProcessed:
        if kind is Unexpected:
            return self._unexpected(name, found)
        records = found.records[name]
        if kind is Lost:
            what, advice = "is lost", f"{self._why_lost(records[-1])}\n{self._evidence(found, name)}"
        elif kind is Duplicated:
            what = f"was processed {_times(found.counts[name])}"
            advice = "Kafka delivers a record again until a later offset is committed."
            if not self._committed and any(
                standing.is_done and standing.committed < 0 for standing in self._standing(records[0])
            ):
                advice = "The application has no consumer group, so Kafka does not know where it must continue after a restart."
            if len(self._receivers(records[0])) == 1:
                advice = "Kafka has delivered it only once."
            if len(records) > 1:
                advice = (
                    f"The topic has it {_times(len(records))}: a producer has sent it again, or the ids are not unique."
                )
            advice += " If duplicates do no harm, allow them."
        else:
            early = next(one.early for one in found.reorderings if one.late == name)
            what = f"was processed after {early!r:.80}, which follows it at offset {found.records[early][0].offset}"
            advice = (
                "Both have the same key. Check that your query or function lists the results in the order of processing. "
                "If it cannot, or if the order does not matter, allow reordering."
            )
            if self._place_of_result(name) != self._place_of_result(early):
                what = f"has its result in another partition than {early!r:.80}, so the two have no order"
                advice = "Both have the same key. Give their results the same key too, or allow reordering."
        if others:
            named = ", ".join(f"{one!r:.40}" for one in others[:NAMED])
            advice += f"\nThe same happened to {len(others)} more: {named}{', …' * (len(others) > NAMED)}"
        if kind is not Reordered and self._is_before_faults(records[-1]):
            if self.earlier_results and kind is Lost:
                kind, what = Unfinished, "has no result"
            elif self.hint:
                advice += f"\nNo fault had been injected yet. {self.hint}"
        story = tell(f"record {name!r:.80} {what}", records, self._events)
        failure = kind(
            f"{story}\n{advice}{self._of_new_groups()}{self._of_earlier_runs() * (kind in {Lost, Unfinished})}", story
        )
        failure.record_id = name
        return failure

    def _unexpected(self, name: str, found: Comparison) -> NotProcessed:
        """A generated load has no aborted records. So before the first fault, an unknown id means that the test is set up wrongly."""
        example = f", such as {next(iter(found.records))!r:.80}" if found.records else ""
        text = (
            f"the results have {name!r:.80}, which is not among the {len(found.records)} ids of {self.topic}{example}"
        )
        seen_at = self._suspected[Unexpected, name]
        if not self.hint or any(event.kind == "fault" and event.seconds < seen_at for event in self._events):
            return Unexpected(
                f"{text}\nEither the application has processed an aborted record, or `id` must say where a record has its id. "
                f"{self.hint}".strip()
            )
        fields = id_fields([records[0] for records in found.records.values()], found.unknown)
        advice = "Each result must be an id and nothing else, and --id must name the field of the records that has it."
        return Unfinished(
            f"{text}\nNo fault had been injected yet, so the test cannot match the results to their records. "
            + (f"The field {fields[0]} matches them: use --id {fields[0]}." if fields else f"{advice} {self.hint}")
        )

    def undecided(self, name: str, what: str, why: str) -> Unfinished:
        """Return the failure for a record that may be lost, or only seem so."""
        story = tell(f"record {name!r:.80} {what}", self.comparison.records[name], self._events)
        return Unfinished(f"{story}\n{why}", story)

    def _is_before_faults(self, record: Record) -> bool:
        """A fault just after a commit can lose the committed record. So the application must have gone on, or have had time."""
        commits: list[float] = []
        for event in self._events:
            if event.kind == "committed" and event.partition == record.partition and event.end > record.offset:
                commits.append(event.seconds)
            elif event.kind in {"fault", "ended", "outage"}:
                has_gone_on = len(commits) > 1 or any(one + self._settle_s < event.seconds for one in commits)
                return has_gone_on and len(self._receivers(record)) <= 1
        return True

    def _of_new_groups(self) -> str:
        groups: dict[str, set[str]] = {}
        for event in self._events:
            if event.kind == "committed":
                groups.setdefault(event.actor, set()).add(event.text)
        for ended in sorted(self._ended & groups.keys()):
            others = [own for actor, own in groups.items() if actor != ended and command_of(actor) == command_of(ended)]
            if others and all(own.isdisjoint(groups[ended]) for own in others):
                return (
                    "\nThe application has used another group.id after a restart, so its earlier commits do not count."
                )
        return ""

    def _of_earlier_runs(self) -> str:
        return bool(self.earlier_results) * (
            f"\nThere are {self.earlier_results} results of earlier runs, and in this Kafka the offsets begin at 0 again. A program that "
            "stores its offsets skips new records for that reason. Empty its database before the test, or give `reset`."
        )

    def _place_of_result(self, name: str) -> tuple[str, int] | None:
        """Where the first result of an id is, if the results are the records of a topic."""
        records = (one for one in self._results if isinstance(one, Record) and id_of(one, self.how) == name)
        return next(((one.topic, one.partition) for one in records), None)

    def _why_lost(self, record: Record) -> str:
        receivers = self._receivers(record)
        commits = (one for one in self._events if one.kind == "committed" and one.partition == record.partition)
        committer = next((one.actor for one in commits if one.end > record.offset), None)
        if committer is not None and committer not in receivers:
            return "The consumer that committed past it never got it. A group without an offset begins where auto.offset.reset says."
        if len(receivers) > 1:
            return f"Kafka has delivered it {_times(len(receivers))}, and it still has no result."
        if committer is not None:
            return "Its offset was committed without its result, so Kafka does not deliver it again."
        if self.is_committed(record):
            return "It was acknowledged without its result, so Kafka does not deliver it again."
        return "The application has gone on to later records."

    def _unfinished(self, now: float, found: Comparison) -> NotProcessed:
        if not found.records:
            return Unfinished(f"{self.topic} has no records to process, so the check proves nothing")
        for name in found.missing[:NAMED]:
            if rounds := self._rounds(now, name, found.records[name][0]):
                story = tell(f"record {name!r:.80} circles without a result", found.records[name], self._events)
                kind = Circling if found.later_of_partition(found.records[name][0]) else Unfinished
                advice = "Limit the attempts, and then write a dead letter."
                return kind(f"{story}\n{rounds}, and no result has come for {self._timeout_s:g} s. {advice}", story)
        name = found.missing[0]
        story = tell(f"record {name!r:.80} has no result yet", found.records[name], self._events)
        cause = self._of_new_groups() or since_last_commit(self._events) or self._of_earlier_runs()
        return Unfinished(
            f"{story}\nThe application has processed {found.processed} of {len(found.records)} records, and then nothing for "
            f"{self._timeout_s:g} s. {self._progress.work_left()}{cause}",
            story,
        )

    def _rounds(self, now: float, name: str, record: Record) -> str:
        """Say how a record still comes again, or nothing. A program may fetch it again, or send it to a topic that it reads."""
        deliveries = [one for one in self._events if one.kind == "delivered" and one.partition == record.partition]
        times = [one.seconds for one in deliveries if one.first <= record.offset < one.end]
        lately = now - self._timeout_s / 2
        if sum(one > now - self._timeout_s for one in times) >= ROUNDS and times[-1] > lately:
            return f"It was delivered {len(times)} times"
        for topic in (
            dict.fromkeys(one.topic for one in self._progress.backlog) if self._progress.grown_at > lately else ()
        ):
            copies = sum(one.value == record.value or self._id_if_any(one) == name for one in self.read(topic))
            if copies >= ROUNDS:
                return f"The topic {topic} has it {copies} times"
        return ""


def require_seconds(name: str, seconds: float) -> None:
    """Refuse a time that would end a wait at once, or never."""
    __tracebackhide__ = True
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name}={seconds!r}: expected a number of seconds above 0")


def _times(count: int) -> str:
    return "twice" if count == 2 else f"{count} times"


def require_function(results: object) -> Callable[[], Any]:
    """The check reads the results many times, so a list that was made once would never change."""
    __tracebackhide__ = True
    if not callable(results):
        raise TypeError(f"results: expected a function that returns the processed ids, not {type(results).__name__}")
    return results
