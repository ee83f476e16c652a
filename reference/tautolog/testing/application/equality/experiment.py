"""Chooses the runs of the check without ids, gives the verdict, and shrinks a difference.

It must not blame a correct program. So a difference counts only if all of this holds:

* The run with faults has waited the whole timeout for its missing results.
* Runs without faults, with other delays and another order of the partitions, have equal results.
* No choice of the input whose effect is uncertain explains it. `references` has the rules for such input.

And it must not pass a program that it could not have failed:

* A run without the first half of the input must differ. It is the first half, because the faults come early in a run, and later
  records may overwrite their damage.
* If duplicates are allowed, a result must still be there as often as without faults, unless that number varies by itself.
* If the duplicate of one fault may have filled the gap of another, each fault gets a run of its own.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import attrs

from tautolog.local.programs.faults import Fault, listed
from tautolog.local.programs.names import ERRORS
from tautolog.testing.application.arguments import LATE_START
from tautolog.testing.application.check import NotProcessed, Unfinished
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.dead_letters import doubt_about
from tautolog.testing.application.driver import late_start
from tautolog.testing.application.equality.difference import (
    between,
    counting_fields,
    serial_fields,
    variation,
    words_of,
)
from tautolog.testing.application.equality.effects import Effects
from tautolog.testing.application.equality.finding import Found, failure, field_words
from tautolog.testing.application.equality.inputs import DISTINCTIVE, Item, Source, marks
from tautolog.testing.application.equality.lines import Field, Line, Lines, View
from tautolog.testing.application.equality.links import Links
from tautolog.testing.application.equality.references import References
from tautolog.testing.application.equality.task import CHUNK, RESERVE, TIMER_S, Baseline, Outcome, Task
from tautolog.testing.application.real import Deadline
from tautolog.testing.application.schedule import runs_of

SIZE: Final = 37
"""The default number of records, which is enough for the faults of a run. The number is prime, so that a program which
waits for full batches is noticed at once."""
BUSY_TRIES: Final = 3
MOST_BUSY: Final = 3000
"""The most records that keep a program busy until its timer commits."""
BATCHES: Final = 5
SHRINK_S: Final = 25.0
"""The time limit of the search for a smaller difference."""


class Runner(NamedTuple):
    """How an experiment runs the program. `probe` is the first run, which fills `baseline`."""

    baseline: Baseline
    probe: Callable[[Task], Outcome]
    run: Callable[[Task], Outcome]
    deadline: Deadline


class Experiment:
    """The check of one program. `size` is the number of records in a run, if the user has chosen it."""

    def __init__(
        self,
        runner: Runner,
        source: Source,
        view: View,
        size: int | None,
        timeout_s: float,
        allow: Collection[str] = (),
    ) -> None:
        self.coverage = Coverage()
        self.can_fail = True
        """False if a run with half of the input has passed."""
        self._doubts: list[str] = []
        """Why the verdict is unknown, unless a later run of the seed finds a violation."""
        self._runner, self._baseline = runner, runner.baseline
        self._source, self._view, self._timeout_s = source, view, timeout_s
        self._size = size or source.size or SIZE + RESERVE * (not source.topics)
        self._allows_loss, self._allows_duplicates = "loss" in allow, "duplicates" in allow
        self._allows_late_start = LATE_START in allow
        self._items: list[Item] = []
        self._references = References(runner.run, runner.baseline, source, view, allow)
        self._delay_seeds = itertools.count(1)
        self._of_half: Lines | None = None
        self._is_patient = False
        self._seeds = 0

    def begin(self, places: Collection[str]) -> None:
        """Run twice without faults, or raise `Unfinished` if the results vary."""
        __tracebackhide__ = True
        self._items = self._source.first(self._size)
        first = self._runner.probe(Task("the first run without faults", self._items))
        if unused := self._view.unused(first.lines):
            raise ValueError(
                f"no result has the field {unused[0]}; one of them is {_example(first.lines, unused[0].place)}"
            )
        for place in places:
            if not any(line.place == place for line in first.lines):
                self.coverage.warn(f"{place} has no results without faults: is its name right?")
        if batch := self._baseline.batch:
            self._items = self._source.first(max(self._size, BATCHES * batch))
        elif len(first.sent) <= len(self._items):
            self._references.add(self._items, first)
        while not self._is_repeatable(self._items, None):
            pass
        for name, requests in self._baseline.state.requests.items():
            self.coverage.note_requests(name, requests)
        if not self._allows_loss:
            self._try_itself()

    def _try_itself(self) -> None:
        """Lose half of the input on purpose, and see whether the comparison notices it."""
        __tracebackhide__ = True
        middle = (len(self._items) + 1) // 2
        bounds, half = self._references.bounds(self._items), self._items[middle:]
        if self._allows_duplicates and (repeated := _repeated(self._view.of(bounds[0]))):
            self.coverage.warn(
                f"equal results such as {repeated[0].text!r:.80} in {repeated[0].place} come several times without faults, so a "
                "duplicate of one could hide the loss of another. To rule that out, compare a field that tells them apart."
            )
        references = self._references.required(self._items)
        try:
            task = Task("a run with half of the input", half, (), references[0])
            rest = self._view.of(self._runner.run(task).lines if half else [])
        except NotProcessed:  # the program needs the first half
            return
        usual = self._references.usual(self._items)
        left_out = {item.number for item in self._items[:middle]} - usual.refused - usual.given_up
        if left_out and not self._baseline.batch:
            links = Links.learn(self._view, bounds[0]) if self._allows_duplicates else Links()
            self._references.effects = attrs.evolve(
                Effects.learn(self._items, references[0], left_out, rest), links=links
            )
        self._of_half = rest
        self._require_sensitivity()

    def _require_sensitivity(self) -> None:
        """Note a doubt if the results of half of the input pass."""
        if self._of_half is None:
            return
        references = self._references.required(self._items)
        found = between(self._of_half, references, allows_duplicates=self._allows_duplicates)
        if not found:
            self.can_fail = False
            self._doubts.append(
                f"the test cannot fail: a run without the first half of its input passes too. {self._what_hides_a_loss()}"
            )
            return
        changed = {line.place for line in found.missing + found.extra}
        for place in sorted({line.place for line in references[0]} - changed):
            self.coverage.warn(f"{place} passes with half of the input too, so it can show no loss")

    def _what_hides_a_loss(self) -> str:
        view = self._view
        if view.keys:
            return (
                f"With --last-value {view.keys[0].place}, later records overwrite the results of earlier ones. Give each record a "
                "key of its own, or leave out that option."
            )
        if self._references.unsteady:
            ignored = f", perhaps one of --ignore {', '.join(map(str, view.ignored))}" * bool(view.ignored)
            return (
                "With --allow duplicates, a result whose number varies by itself is needed only once. Compare a field that tells "
                f"the records apart{ignored}."
            )
        if self._baseline.batch:
            return "The last two batches need no results, so the load needs more records."
        ignored = f" Without --ignore {', '.join(map(str, view.ignored))}, they might." * bool(view.ignored)
        return (
            f"The results do not depend on each record.{ignored} Later records may overwrite the results of earlier ones. Give "
            "each record a key and a value of its own with {n}, and choose results that each record changes, such as rows or a count."
        )

    def conclude(self) -> None:
        """Do nothing, because a comparison that cannot decide does not pass."""

    def run(self, seed: int, kinds: Sequence[str], moments: Sequence[str]) -> None:
        __tracebackhide__ = True
        runs = list(self._tasks(runs_of(seed, kinds, moments, self._baseline.state, is_first=not self._seeds)))
        self._seeds += 1
        before, number = len(self.coverage.faults), 0
        while runs:
            number += 1
            task = runs.pop(0)._replace(name=f"seed {seed}, run {number}")
            found = self._try(task, self._timeout_s)
            struck, left = found.outcome.struck, found.outcome.left
            self.coverage.records += len(task.items)
            self.coverage.faults += struck
            if left == list(task.faults) and not struck:
                self.coverage.miss(left.pop(0), "in a whole run")
            if left:
                runs.append(task._replace(faults=left))
            runs[:0] = self._decide(found)
        if self._doubts:
            raise Unfinished(self._doubts[0])
        self.coverage.require_faults(before, kinds, moments)

    def _decide(self, found: Found) -> list[Task]:
        """Raise a violation, or return the runs that are needed to decide."""
        __tracebackhide__ = True
        (task, outcome, difference), struck = found, found.outcome.struck
        if not difference:
            if self._seeds == 1 and len(struck) > 1 and self._references.may_hide_a_loss(task.items, outcome):
                return [task._replace(faults=[fault]) for fault in dict.fromkeys(struck)]
            return []
        if not difference.is_certain and len(struck) > 1:  # fewer faults leave fewer inputs uncertain
            return [task._replace(faults=half) for half in _halves(struck)]
        if difference.is_certain:
            return self._conclude(found)
        self._doubts.append(
            f"after {listed(struck)}, too much input may or may not have taken effect to say whether "
            f"these results are right:\n{difference.words()}"
        )
        return []

    def _tasks(self, runs: list[list[Fault]]) -> Iterator[Task]:
        """A commit by a timer must find the program in a handler, so that fault has a run with a long backlog.

        It is injected several times, because the timer can fire in the last instant of a handler.
        """
        baseline = self._baseline
        for faults in runs:
            busy = [one for one in faults if baseline.has_timer and one[:2] == ("kill", "after_commit")]
            if others := [one for one in faults if one not in busy]:
                yield Task("", self._items, others, explores=not self._seeds)
            if busy:
                size = min(MOST_BUSY, round(BUSY_TRIES * TIMER_S / max(baseline.work_s, 0.001)))
                items = self._source.first(max(size, len(self._items)))
                yield Task("", items, busy * BUSY_TRIES, chunk=max(CHUNK, -(-len(items) // BUSY_TRIES)))

    def _is_repeatable(self, items: Sequence[Item], awaited: Sequence[Line] | None) -> bool:
        """Run with harmless delays. Return False if the earlier runs have not waited long enough, and raise if the results vary."""
        __tracebackhide__ = True
        view, bounds = attrs.evolve(self._view, as_set=self._allows_duplicates), self._references.bounds(items)
        expected = self._references.required(items)[0] if awaited is None else view.of(awaited)
        task = Task("a run with harmless delays", items, (), expected, delays=next(self._delay_seeds))
        is_late = awaited is not None and self._baseline.quiet_s > Baseline().quiet_s
        second = self._runner.run(task._replace(patience_s=self._timeout_s / 3 * is_late))
        difference = between(view.of(second.lines), [view.of(one) for one in bounds])
        if not difference:
            counted = between(self._view.of(second.lines), [self._view.of(lines) for lines in bounds])
            self._references.unsteady.update(counted.missing, counted.extra)
            return True
        comparable = second.lines[: len(bounds[0])] if self._baseline.batch else second.lines
        fields, last_values, others = variation(view, bounds[0], comparable)
        if naming := [field.place for field in fields if _names_inputs(field, [*bounds[0], *comparable], items)]:
            fields, others = [field for field in fields if field.place not in naming], [*others, *dict.fromkeys(naming)]
        if others and not self._is_patient:
            self._is_patient, self._baseline.quiet_s = True, max(self._baseline.quiet_s, self._timeout_s / 3)
            self._references.forget()
            return False
        advice = [f"{field_words(one.name)} of {one.place} varies: leave it out with --ignore {one}" for one in fields]
        advice += [
            f"only the last value of each key of {one} is the same: give --last-value {one}" for one in last_values
        ]
        advice += [
            f"no single field explains it for {one}. Does `reset` delete all state? Do the results depend on the time, or on the "
            "order between partitions? If not, the service loses or repeats work even without faults."
            for one in others
        ]
        if not view.as_set and not last_values and view.of(bounds[0]).keys() == view.of(comparable).keys():
            advice = ["Only the number of copies differs. If duplicates do no harm, use --allow duplicates."]
        elif fields:
            advice.append(
                "Ignore only times and generated ids. A status that varies may not be final yet: then raise --timeout."
            )
        lines = difference.words("only the first time", "only the second time")
        raise Unfinished("\n".join(["the results vary without any fault, so they cannot be compared", lines, *advice]))

    # runs with faults

    def _try(self, task: Task, patience_s: float) -> Found:
        __tracebackhide__ = True
        references = self._references
        expected = None if self._allows_loss else references.required(task.items)[0]
        task = task._replace(expected=expected, patience_s=patience_s, effects=references.effects)
        usual = references.usual(task.items)
        outcome = self._runner.run(task._replace(usual=frozenset(usual.refused | usual.given_up)))
        outcome.lines = task.effects.links.distinct(self._view, outcome.lines)
        self.coverage.note_dead_letters(outcome.unnamed if outcome.given_up else ())
        if outcome.refused - usual.refused or outcome.given_up - usual.given_up:
            self._warn_of_untied_results()
        return Found(task._replace(explores=False), outcome, references.difference(task.items, outcome))

    def _warn_of_untied_results(self) -> None:
        noun = self._source.noun
        for place in sorted(self._references.effects.untied):
            self.coverage.warn(
                f"the results in {place} cannot be tied to their {noun}s. So the result of a {noun} that was refused or "
                f"dead-lettered could hide the loss of another. To rule that out, compare a field that identifies the {noun}."
            )

    def _conclude(self, found: Found) -> list[Task]:
        """Raise, unless something excuses a difference. Return the task if it must run again."""
        __tracebackhide__ = True
        view, (task, outcome, difference) = self._view, found
        self._require_no_gaps(found)
        if doubt := self._doubt(found):
            self._doubts.append(f"{doubt}\n{difference.words()}")
            return []
        if not self._is_repeatable(task.items, outcome.lines if difference.extra else None):
            return [task]
        if not (difference := self._references.difference(task.items, outcome)):  # the number of these results varies
            self._require_sensitivity()
            return []
        self._runner.deadline.say(
            f"violated: the results differ in {task.name}\n{difference.words()}\n"
            f"Looking for a smaller example, for at most {SHRINK_S:g} s."
        )
        with self._runner.deadline.at_most(SHRINK_S):
            found = self._shrunk(found._replace(difference=difference))
        raise failure(found, self._source, view, self._references.bounds(found.task.items)[0], outcome.waited_s)

    def _require_no_gaps(self, found: Found) -> None:
        """Raise `Unfinished` if only serial numbers differ. A refused request may use up a number that several places have."""
        __tracebackhide__ = True
        view, (task, outcome, difference) = self._view, found
        reference = self._references.bounds(task.items)[0]
        choices = [
            [field]
            for field in serial_fields(attrs.evolve(view, as_set=self._allows_duplicates), reference, outcome.lines)
        ]
        if outcome.refused and difference.extra:
            choices.append(
                [
                    field
                    for field in counting_fields(view.of(reference), view.of(outcome.lines))
                    if field not in task.effects.fields
                ]
            )
        for fields in filter(None, choices):
            if not self._references.difference(task.items, outcome, view.without(*fields)):
                names = " and ".join(f"{field_words(field.name)} of {field.place}" for field in fields)
                options = " ".join(f"--ignore {field}" for field in fields)
                raise Unfinished(
                    f"the results differ only in {names}, which numbers the lines. A rollback leaves a gap in such numbers. "
                    f"If that does no harm, leave it out with {options}\n{difference.words()}"
                )

    def _doubt(self, found: Found) -> str:
        """Say why dead letters, or a start that the test accepts, may explain a difference."""
        outcome = found.outcome
        usual = {line.place for line in self._references.bounds(found.task.items)[-1]}
        has_errors = any(one.kind in ERRORS or one.moment == "before_request" for one in outcome.struck)
        if has_errors and (new := [line.place for line in found.difference.extra if line.place not in usual]):
            return f"{new[0]} has results only after an error. If they are dead letters, name them as such, and not as results."
        if not found.difference.missing:
            return ""
        if outcome.skips and self._allows_late_start and all(skip.has_group for skip in outcome.skips):
            return f"results are missing. {late_start(outcome.skips[0], is_allowed=True)}"
        if len(outcome.strangers) > len(self._references.usual(found.task.items).strangers):
            letter = outcome.strangers[-1]
            return (
                f"results are missing, and the dead letter {letter.value!r:.80} in {letter.topic} does not identify its input. "
                f"So it is not known which {self._source.noun}s were given up. Put the input, or its {{n}}, into the dead letter."
            )
        names = {line.place for line in outcome.lines}
        if has_errors and (places := [one for one in outcome.elsewhere if one.rpartition("/")[2] not in names]):
            return f"results are missing after {listed(outcome.struck)}. {doubt_about(places)}"
        return ""

    # shrinking

    def _shrunk(self, found: Found) -> Found:
        """Find one fault and few records that differ too. A program runs in real time, so this may stop before."""
        is_smaller = True
        while is_smaller:
            is_smaller = False
            for items, faults in self._smaller(found):
                if self._runner.deadline.is_over:
                    return found
                with suppress(NotProcessed):  # what is already found counts
                    smaller = self._try(found.task._replace(name="a smaller run", items=items, faults=faults), 0)
                    is_alike = found.difference.missing or not smaller.difference.missing  # this run has not waited
                    if (
                        smaller.outcome.struck
                        and smaller.difference.is_certain
                        and is_alike
                        and not self._doubt(smaller)
                    ):
                        is_last = len(items) < len(found.task.items)
                        found, is_smaller = smaller, not is_last
                        break
        return found

    def _smaller(self, found: Found) -> Iterator[tuple[Sequence[Item], Sequence[Fault]]]:
        items, faults = found.task.items, found.outcome.struck
        sizes = (2, 6) if self._source.topics else (RESERVE + 2,)
        can_be_few = not self._baseline.batch and found.task.chunk == CHUNK
        few = [items[:size] for size in sizes if can_be_few and size < len(items)]
        if len(faults) > 1:
            likely = [found.outcome.fed[one.number] for one in found.suspects() if one.number in found.outcome.fed]
            yield from ((some, [one]) for one in likely[:1] if one in faults for some in [*few[:1], items])
            yield from ((items, half) for half in _halves(faults))
        else:
            yield from ((some, faults) for some in few)


def _names_inputs(field: Field, lines: Sequence[Line], items: Sequence[Item]) -> bool:
    """Whether a field identifies the input of each result. To ignore it would hide the very losses that make it vary."""
    numbers = {word for words in marks(items).values() for word in words if DISTINCTIVE.match(word)}
    return all(numbers & words_of(" ".join(line.get(field.name))) for line in lines if line.place == field.place)


def _repeated(lines: Lines) -> list[Line]:
    return [line for line, times in lines.items() if times > 1]


def _halves(faults: Sequence[Fault]) -> list[Sequence[Fault]]:
    return [faults[: len(faults) // 2], faults[len(faults) // 2 :]]


def _example(lines: Sequence[Line], place: str) -> str:
    return next(f"{line.text!r:.200} in {line.place}" for line in lines if place in {"", line.place})
