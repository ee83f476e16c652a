"""Decides from a history whether an application has passed the check by ids, has failed it, or needs more time.

A record without a result may only be late. It is lost in two cases, and the verdict says which:

* Its offset is committed, and a later record of its key has a result. If the result still came, it would be out of order. That does
  not count after an error, because the application may have stored the record to retry it later.
* The application has gone past the record, and the result is overdue, as `progress` defines it.

A record that comes again and again, while later ones get their results, is `Circling`. `blocked` and `recovery` have the rules
that the comparison has too. In all other cases, the timeout ends the check with `Unfinished`, which blames nobody.

To add a rule, write a function that returns the ids which break it, list it in `RULES`, and word its failure in `explanation`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from tautolog.testing.application import blocked
from tautolog.testing.application.check import (
    RECOVERY,
    Duplicated,
    Lost,
    NotProcessed,
    Reordered,
    Unexpected,
    Unfinished,
)
from tautolog.testing.application.history import (
    CheckSettings,
    Entry,
    FaultArmed,
    FaultEnded,
    GaveUp,
    History,
    IdsRead,
    LoadEnded,
    PartBegan,
    SeedEnded,
)
from tautolog.testing.application.ids import explanation
from tautolog.testing.application.ids.facts import Facts
from tautolog.testing.application.progress import Progress
from tautolog.testing.application.recovery import Hangs, Setback, dead_letters_after

MOST_DEAD_LETTERS: Final = 0.9
"""The share of records in dead letters from which a test gets no verdict. The errors of a seed send a far smaller share
of its records there."""
DEAD_LETTERS_IN_A_ROW: Final = 6
"""If the first records after a fault become this number of dead letters, and none has a result, the service has not recovered."""
Anomaly = tuple[type[NotProcessed], str]
"""A kind of failure, and the id that has it."""


def _unexpected(facts: Facts, _now: float) -> list[str]:
    return facts.comparison.unknown


def _lost(facts: Facts, now: float) -> list[str]:
    return [name for name in facts.comparison.missing if _is_lost(facts, now, name)]


def _is_lost(facts: Facts, now: float, name: str) -> bool:
    record, progress, traffic = facts.last_record(name), facts.progress, facts.traffic
    is_committed = traffic.is_committed(record)
    if facts.is_overtaken(name):
        return (is_committed and not progress.works_elsewhere and name not in facts.errors) or progress.has_timed_out(
            now
        )
    if not progress.is_overdue(now):
        return False
    standings, has_gone_on = traffic.standings(record), facts.comparison.later_of_partition(record)
    if any(standing.is_done for standing in standings) and (is_committed or not traffic.holders(record)):
        return True
    if is_committed:
        return has_gone_on or not traffic.holders(record)
    keeps_own_offsets = not traffic.commits and any(standing.is_fetched for standing in standings)
    return keeps_own_offsets and has_gone_on


def _duplicated(facts: Facts, _now: float) -> list[str]:
    return facts.comparison.duplicates


def _reordered(facts: Facts, _now: float) -> list[str]:
    """After an error of Kafka, a client sends the records behind a failed one before its program hears of it."""
    late = (reordering.late for reordering in facts.comparison.reorderings)
    return [name for name in late if facts.errors.get(name) != "kafka" and not facts.sent[name].is_filler]


RULES: Final[list[tuple[type[NotProcessed], str, Callable[[Facts, float], list[str]]]]] = [
    (Unexpected, "", _unexpected),
    (Lost, "loss", _lost),
    (Duplicated, "duplicates", _duplicated),
    (Reordered, "reordering", _reordered),
]
"""Each kind of failure, the word that allows it, and the function that finds its ids at a time."""


def _is_complete(facts: Facts, now: float) -> bool:
    """A record that is not committed can come again, so its result is not yet the only one."""
    found, settings, traffic, quiet_s = facts.comparison, facts.settings, facts.traffic, facts.progress.quiet_s(now)
    if not found.processed:
        return False
    if found.missing:
        missing = map(facts.last_record, found.missing)
        is_past = all(traffic.is_committed(record) or found.later_of_partition(record) for record in missing)
        if "loss" not in settings.allow or not is_past or quiet_s < settings.settle_s:
            return False
    if "duplicates" in settings.allow or all(traffic.is_committed(records[-1]) for records in found.records.values()):
        return True
    return facts.progress.has_timed_out(now) if traffic.commits else quiet_s >= settings.settle_s


class IdCheck:
    """The verdict on a history that grows. It decides at each read of the results."""

    def __init__(self, settings: CheckSettings) -> None:
        self.history = History(settings, [])
        self.facts = Facts(settings)
        self.is_done = False
        """Whether the records until now have passed."""
        self.is_in_loop = False
        """Whether a process has fetched a record again that has its result, and has not yet gone on."""
        self._suspected: dict[Anomaly, float] = {}
        """The anomalies of the last read, each with the time of its first read."""
        self._explain: Callable[[], NotProcessed] | None = None
        """Words the failure. It runs late, because the runner adds evidence when it hears of a failure."""
        self._has_load = True
        self._dead_letters = 0
        """How many records of the earlier parts are among the dead letters that the test has named."""
        self.awaits_recovery = False
        """Whether a fault is over, and it is not yet known whether new records get results."""
        self._rejects_records = False
        """Whether the service had dead letters before the first fault. Then the test does not know which records are healthy."""
        self._given_up_after: list[Setback] = []

    @property
    def progress(self) -> Progress:
        """How far the service is."""
        return self.facts.progress

    @property
    def hangs(self) -> Hangs:
        """Which of its partitions wait."""
        return self.facts.hangs

    @property
    def setbacks(self) -> list[Setback]:
        """The faults from which the service has not recovered."""
        return self.facts.hangs.setbacks + self._given_up_after

    @property
    def idle_kills(self) -> list[str]:
        """A sentence for each kill for a hang that is not among them."""
        return self.facts.hangs.idle_kills

    def add(self, entry: Entry) -> None:
        """Take the next entry."""
        facts = self.facts
        self.history.entries.append(entry)
        if isinstance(entry, PartBegan):
            self._dead_letters += len(facts.comparison.records.keys() & facts.dead_letters)
        facts.add(entry)
        match entry:
            case IdsRead():
                self._follow_recovery()
                self._decide(entry.seconds)
            case FaultArmed() | FaultEnded():
                has_struck = isinstance(entry, FaultEnded) and entry.has_struck
                self.awaits_recovery = has_struck and not (self._rejects_records or self._given_up_after)
            case PartBegan() | LoadEnded():
                self._has_load = isinstance(entry, PartBegan)
            case SeedEnded():
                records = sum(not record.is_filler for record in facts.sent.values())
                if self._dead_letters >= MOST_DEAD_LETTERS * records > 0:
                    self._explain = lambda: explanation.only_dead_letters(self._dead_letters, records)
            case GaveUp():
                self._explain = lambda: Unfinished(entry.reason)

    def failure(self) -> NotProcessed | None:
        """Return the failure that the history shows."""
        return None if self._explain is None else self._explain()

    def _follow_recovery(self) -> None:
        facts, progress = self.facts, self.progress
        if progress.is_calm:
            self._rejects_records |= bool(facts.dead_letters)
        elif self.awaits_recovery:
            with_results = {name for place in facts.ids_by_place() for name in place}
            if not with_results.isdisjoint(facts.outcomes_since(progress.struck[-1].ended_at)):
                self.awaits_recovery = False
            elif len(given_up := facts.outcomes_since(progress.may_give_up_until)) >= DEAD_LETTERS_IN_A_ROW:
                self.awaits_recovery = False
                self._given_up_after.append(dead_letters_after(progress, len(given_up)))

    def _decide(self, now: float) -> None:
        facts = self.facts
        self.is_done, self._explain = False, None
        loops = blocked.possible_loops(facts.progress, now)
        self.is_in_loop = any(not facts.lacks_result(fetch.partition, fetch.first) for fetch in loops)
        if confirmed := self._confirmed(now):
            kind, name = confirmed
            others = [other for other_kind, other in self._suspected if other_kind is kind and other != name]
            self._explain = lambda: explanation.anomaly(facts, kind, name, others, self._suspected[confirmed])
        elif RECOVERY in facts.settings.require and self.setbacks:
            self._explain = self.setbacks[0].failure
        elif self._suspected:
            return
        elif self.is_in_loop or not _is_complete(facts, now):
            if blocked.is_stuck(facts.progress, now):
                self._explain = lambda: explanation.stuck(facts, now)
        elif self._has_load or not (lacking := facts.lacking_in_one_place()):
            self.is_done = True
        elif facts.progress.has_timed_out(now):  # the places count together, so one would hide a loss in another
            self._explain = lambda: explanation.lacking_in_one_place(facts, *lacking)

    def _confirmed(self, now: float) -> Anomaly | None:
        """Return an anomaly that an earlier read has seen too, because one read can meet a line that is half written."""
        facts, before = self.facts, self._suspected
        self._suspected = {
            (kind, name): before.get((kind, name), now)
            for kind, word, find in RULES
            if word not in facts.settings.allow
            for name in find(facts, now)
        }
        for (kind, name), since in self._suspected.items():
            must_settle = kind in {Lost, Unexpected} and not facts.progress.has_timed_out(now)
            if (kind, name) in before and now - since >= facts.settings.settle_s * must_settle:
                return kind, name
        return None

    # what the runner waits for

    @property
    def has_suspicion(self) -> bool:
        """Whether the last read has shown an anomaly that a later read must confirm."""
        return bool(self._suspected)

    @property
    def lost_ids(self) -> list[str]:
        """The ids that seem lost at the last read."""
        return [name for kind, name in self._suspected if kind is Lost]

    @property
    def has_abandoned_record(self) -> bool:
        """Whether a record lacks its result although nobody will process it, because each run that got it has ended."""
        facts = self.facts
        return (
            "loss" not in facts.settings.allow
            and not facts.may_give_up
            and any(not facts.traffic.holders(facts.last_record(name)) for name in facts.passed())
        )

    @property
    def has_postponed_record(self) -> bool:
        """Whether the application has committed and skipped a record after an error, and may give its result out of order."""
        facts, allow = self.facts, self.facts.settings.allow
        return "reordering" in allow and "loss" not in allow and any(name in facts.errors for name in facts.passed())

    @property
    def unsettled_ids(self) -> set[str]:
        """The ids that the last fault may have lost, but that a crash would still bring back.

        A record that is sent after that fault counts once it is skipped, because it may meet a broken connection.
        """
        facts, ended_at = self.facts, self.progress.struck[-1].ended_at
        if "loss" in facts.settings.allow:
            return set()
        is_skipped = facts.comparison.later_of_partition
        return {record.id for record in facts.unsettled() if record.seconds <= ended_at or is_skipped(record)}

    @property
    def awaits_retry(self) -> bool:
        """Whether the application has committed and skipped a record after an error, so that only its own retry can save it."""
        facts = self.facts
        return "loss" not in facts.settings.allow and any(
            name in facts.errors and facts.is_overtaken(name) for name in facts.passed()
        )


def verdict(history: History) -> NotProcessed | None:
    """Return the failure that a whole history shows, or None if it holds."""
    check = IdCheck(history.settings)
    for entry in history.entries:
        check.add(entry)
    return check.failure() or (None if check.is_done else Unfinished("the history ends before its verdict"))
