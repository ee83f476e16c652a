"""What the entries of a history add up to in the check by ids. It decides nothing, and reads no clock."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from tautolog.client.backlog import Place, Standing
from tautolog.history.consumption import Event
from tautolog.testing.application.comparison import Comparison, Input
from tautolog.testing.application.history import (
    CheckSettings,
    Copies,
    Earlier,
    Entry,
    Errors,
    FoundId,
    IdsRead,
    PartBegan,
    Searched,
    Sent,
    Vanished,
    Withdrawn,
)
from tautolog.testing.application.progress import Progress
from tautolog.testing.application.recovery import Hangs


class Traffic:
    """Who has got and committed the records of one topic."""

    def __init__(self, topic: str, progress: Progress) -> None:
        self.events: list[Event] = []
        """The events of the topic, and those without a topic."""
        self.commits: dict[int, dict[str, int]] = {}
        """The offset of each group in each partition."""
        self.ended: set[str] = set()
        self._topic, self._progress = topic, progress

    def add(self, event: Event) -> None:
        """Take the next event."""
        if event.topic in {self._topic, ""}:
            self.events.append(event)
            if event.kind == "committed":
                self.commits.setdefault(event.partition, {})[event.text] = event.end
            elif event.kind == "ended":
                self.ended.add(event.actor)

    def is_committed(self, record: Input) -> bool:
        """Whether Kafka will not deliver a record again."""
        groups = self.commits.get(record.partition)
        if groups is None:  # a share group acknowledges records, and has no events for that
            return any(standing.committed > record.offset for standing in self.standings(record))
        return min(groups.values()) > record.offset

    def standings(self, record: Input) -> list[Standing]:
        """Return the position in the partition of a record, unless it is older than that record."""
        return [
            standing
            for standing in self._progress.backlog
            if standing[:2] == (self._topic, record.partition) and standing.end > record.offset
        ]

    def deliveries(self, record: Input) -> list[Event]:
        """Return the fetches that had a record."""
        fetches = (event for event in self.events if event.kind == "delivered" and event.partition == record.partition)
        return [event for event in fetches if event.first <= record.offset < event.end]

    def commits_past(self, record: Input) -> Iterator[Event]:
        """Yield the commits of later offsets."""
        commits = (event for event in self.events if event.kind == "committed" and event.partition == record.partition)
        return (event for event in commits if event.end > record.offset)

    def holders(self, record: Input) -> set[str]:
        """Return the runs that got a record, and may still work on it."""
        return {event.actor for event in self.deliveries(record)} - self.ended


class Facts:
    """The records of the present part of a seed, and their results at the last read."""

    def __init__(self, settings: CheckSettings) -> None:
        self.settings = settings
        self.progress = Progress(settings)
        self.traffic = Traffic(settings.topics[0], self.progress)
        self.hangs = Hangs(self.progress, self._finished_partitions)
        self.searches: dict[str, Searched] = {}
        """For some ids, the places that may have their dead letters, although the test does not name them."""
        self.comparison = Comparison({}, [])
        self.results: list[list[FoundId]] = []
        """All results of each place."""
        self.dead_letters: list[str] = []
        self.sent: dict[str, Sent] = {}
        """The last record of each id, also of earlier parts."""
        self.errors: dict[str, Errors] = {}
        """The errors that an id may have met."""
        self.part: Errors = "none"
        self.ignored: set[str] = set()
        """The ids that need no verdict: they are from before the test, or have had their verdict."""
        self.earlier_results = 0
        """The number of results that existed before the test, although their records are not in this Kafka."""
        self.copies: list[Copies] = []
        self._result_at: dict[str, float] = {}
        """When the first result of each id was read."""
        self._records: dict[tuple[int, int], Sent] = {}
        self._is_stale = True
        self._steps: object = None
        self._repeated_after: dict[str, int] = {}
        """For each id, the number of faults that had struck when it got its last result."""

    def add(self, entry: Entry) -> None:
        """Take the next entry."""
        self.progress.add(entry)
        self.hangs.add(entry)
        match entry:
            case Event():
                self.traffic.add(entry)
            case IdsRead():
                self._read(entry)
            case Sent():
                self._note_sent(entry)
            case Vanished():
                self._records.pop((entry.partition, entry.offset), None)
                self._is_stale = True
            case Earlier():
                self._ignore({*entry.in_topic, *entry.in_results})
                self.earlier_results = len(set(entry.in_results) - set(entry.in_topic))
            case Withdrawn():
                self._ignore(set(self.sent))
            case PartBegan():
                self._begin_part(entry.errors)
            case Searched():
                self.searches[entry.id] = entry
            case Copies():
                self.copies.append(entry)

    def _note_sent(self, record: Sent) -> None:
        self._records[record.partition, record.offset] = self.sent[record.id] = record
        self._is_stale = True
        if self.part != "none":
            self.errors[record.id] = self.part

    def _ignore(self, ids: set[str]) -> None:
        self.ignored |= ids
        self._records = {place: record for place, record in self._records.items() if record.id not in ids}
        self._is_stale = True

    def _begin_part(self, errors: Errors) -> None:
        self._ignore(set(self.comparison.records))
        self.part = errors

    def _read(self, read: IdsRead) -> None:
        before = self.results + [[]] * (len(read.places) - len(self.results))
        results = [change.applied_to(old) for change, old in zip(read.places, before, strict=False)]
        dead_letters = read.dead_letters.applied_to(self.dead_letters)
        if self._is_stale or (results, dead_letters) != (self.results, self.dead_letters):
            self._note_work(read.seconds, results, dead_letters)
            self.results, self.dead_letters, self._is_stale = results, dead_letters, False
            self._compare()
        self._note_repetitions(read)
        commits = [
            (partition, group, self.progress.within_input((self.settings.topics[0], partition), offset))
            for partition, groups in self.traffic.commits.items()
            for group, offset in groups.items()
        ]
        if (self.comparison.processed, commits) != self._steps:
            self._steps = self.comparison.processed, commits
            self.progress.moved(read.seconds)

    def _note_work(self, now: float, results: list[list[FoundId]], dead_letters: list[str]) -> None:
        """A result does not show through which partitions of the service's own topics it has come."""
        before, after = (
            Counter(result.id for place in places for result in place) for places in (self.results, results)
        )
        for name in (new := after - before):
            self._result_at.setdefault(name, now)
        if names := (new.keys() | (set(dead_letters) - set(self.dead_letters))) & self.sent.keys():
            own = {standing[:2] for standing in self.progress.backlog if standing.topic not in self.settings.topics}
            self.hangs.note_work(now, own | {(self.sent[name].topic, self.sent[name].partition) for name in names})

    def _finished_partitions(self) -> set[Place]:
        """A service that never commits shows only by later results that it has left a record behind."""
        waiting = {
            (record.topic, record.partition)
            for record in self.unsettled()
            if self.traffic.commits or not self.comparison.later_of_partition(record)
        }
        copied = {
            standing[:2] for standing in self.progress.backlog if standing.end > self.progress.ends.get(standing[:2], 0)
        }
        return self.progress.ends.keys() - waiting - copied

    def _note_repetitions(self, read: IdsRead) -> None:
        """A fault makes a service repeat what it has not committed, and a slow one needs long for that.

        So one more result of each record is progress after each fault. Further ones are not, or a loop would hold the check for ever.
        """
        faults = len(self.progress.struck)
        for result in (result for change in read.places for result in change.inserted.values()):
            if self._repeated_after.get(result.id, faults) < faults:
                self.progress.moved(read.seconds)
            self._repeated_after[result.id] = faults

    def _compare(self) -> None:
        expected: dict[str, list[Sent]] = {}
        for record in self._records.values():
            if record.id not in self.ignored:
                expected.setdefault(record.id, []).append(record)
        places = self.ids_by_place()
        self.comparison = Comparison(expected, *places, given_up=expected.keys() & self.dead_letters)
        if unneeded := {name for name in self.starved() if self.sent[name].is_filler}:
            needed = {name: records for name, records in expected.items() if name not in unneeded}
            self.comparison = Comparison(needed, *places, given_up=self.comparison.counts)

    def ids_by_place(self) -> list[list[str]]:
        """Return the results that count."""
        return [[result.id for result in place if result.id not in self.ignored] for place in self.results]

    def last_record(self, name: str) -> Input:
        """Return the last record with an id of the comparison."""
        return self.comparison.records[name][-1]

    @property
    def has_records(self) -> bool:
        """Whether records were sent in this part."""
        return any(not record.is_filler for record in self._records.values())

    def lacks_result(self, partition: int, offset: int) -> bool:
        """Whether a record of this part has neither a result nor a dead letter."""
        record = self._records.get((partition, offset))
        return record is not None and record.id not in self.comparison.counts

    def outcomes_since(self, seconds: float) -> list[str]:
        """Return the ids that were sent since a time, and have a result or a dead letter."""
        sent = (self.sent.get(name) for name in self.comparison.counts)
        return [record.id for record in sent if record and record.seconds >= seconds and not record.is_filler]

    def unsettled(self) -> list[Sent]:
        """Return the records that have no result, no dead letter and no commit."""
        lacking = (record for record in self._records.values() if record.id not in self.comparison.counts)
        return [record for record in lacking if not record.is_filler and not self.traffic.is_committed(record)]

    def later_results(self, record: Input) -> list[float]:
        """Return when each later record of the same partition has got its result."""
        later = (
            sent for sent in self.sent.values() if sent.partition == record.partition and sent.offset > record.offset
        )
        return [self._result_at[sent.id] for sent in later if sent.id in self._result_at]

    def starved(self) -> set[str]:
        """Return the ids without a result that the service has not gone past."""
        found = self.comparison
        return {name for name in found.missing if not found.later_of_partition(self.last_record(name))}

    def skipped(self) -> list[str]:
        """Return the ids without a result that have a result after them in their partition."""
        found = self.comparison
        return [
            name
            for name in found.missing
            if name not in self.ignored and found.later_of_partition(self.last_record(name))
        ]

    def passed(self) -> list[str]:
        """Return the skipped ids that are committed."""
        return [name for name in self.skipped() if self.traffic.is_committed(self.last_record(name))]

    def is_overtaken(self, name: str) -> bool:
        """Whether the result of an id could only come out of order."""
        return "reordering" not in self.settings.allow and self.comparison.later_of_key(self.last_record(name))

    @property
    def may_give_up(self) -> bool:
        """Whether this part has errors, and the test does not know where the service puts its dead letters."""
        return self.part != "none" and not self.settings.knows_dead_letters

    def lacking_in_one_place(self) -> tuple[str, str] | None:
        """Return an id and a place that lacks it, although most records have a result there and in another place."""
        if len(self.results) < 2:
            return None
        places, given_up = list(map(set, self.ids_by_place())), set(self.dead_letters)
        needed = [name for name in self.comparison.records if name not in given_up and not self.sent[name].is_filler]
        counts = Counter(name for ids in places for name in ids)
        if 2 * sum(counts[name] > 1 for name in needed) <= len(needed):
            return None
        for place, ids in zip(self.settings.places, places, strict=False):
            lacking = [name for name in needed if name not in ids and counts[name]]
            if lacking and 2 * len(lacking) < len(needed):
                return lacking[0], place
        return None
