"""Gives the verdict of the comparison. It asks for the runs without faults that it needs, and starts no process itself.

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
from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

import attrs

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import ERRORS
from tautolog.testing.application.check import BLIND_SPOTS, LATE_START, RECOVERY, Different, NotProcessed, Unfinished
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.dead_letters import doubt_about, doubt_about_topics
from tautolog.testing.application.equality.difference import (
    between,
    counting_fields,
    serial_fields,
    variation,
    words_of,
)
from tautolog.testing.application.equality.effects import Effects
from tautolog.testing.application.equality.finding import Found, failure, field_words
from tautolog.testing.application.equality.items import DISTINCTIVE, Item, Source, marks
from tautolog.testing.application.equality.lines import Field, Line, Lines, View
from tautolog.testing.application.equality.links import Links
from tautolog.testing.application.equality.references import References
from tautolog.testing.application.equality.task import Baseline, Outcome, Task
from tautolog.testing.application.passwords import short_repr
from tautolog.testing.application.progress import late_start
from tautolog.testing.application.story import when

BATCHES: Final = 5


class Runner(NamedTuple):
    """Where the runs come from: the program, or a history. `probe` is the first run, which fills `baseline`."""

    baseline: Baseline
    probe: Callable[[Task], Outcome]
    run: Callable[[Task], Outcome]


class EqualityCheck:
    """The verdict on one program."""

    def __init__(
        self,
        runner: Runner,
        source: Source,
        view: View,
        timeout_s: float,
        allow: Collection[str],
        require: Collection[str] = (),
    ) -> None:
        self.coverage = Coverage(allow)
        """Its doubts make the verdict unknown, unless a later run of the seed finds a violation."""
        self.can_fail = True
        """False if a run with half of the input has passed."""
        self._runner, self.baseline = runner, runner.baseline
        self.source, self._view, self._timeout_s = source, view, timeout_s
        self._allows_loss, self._allows_duplicates = "loss" in allow, "duplicates" in allow
        self._allows_late_start, self._requires_recovery = LATE_START in allow, RECOVERY in require
        self.items: list[Item] = []
        self._references = References(runner.run, runner.baseline, source, view, allow)
        self._delay_seeds = itertools.count(1)
        self._of_half: Lines | None = None
        self._is_patient = False

    def begin(self, places: Collection[str], size: int) -> None:
        """Run twice without faults and with `size` inputs, or raise `Unfinished` if the results vary."""
        __tracebackhide__ = True
        self.items = self.source.first(size)
        first = self._runner.probe(Task("the first run without faults", self.items))
        if unused := self._view.unused(first.lines):
            raise ValueError(
                f"no result has the field {unused[0]}; one of them is {_example(first.lines, unused[0].place)}"
            )
        for place in places:
            if not any(line.place == place for line in first.lines):
                self.coverage.doubt(
                    f"{place} has no results without faults, so it can show no loss. Correct its name, or take it out "
                    "of the results. If it has dead letters, name it with --dead-letters."
                )
        if batch := self.baseline.batch:
            self.items = self.source.first(max(size, BATCHES * batch))
        elif len(first.sent) <= len(self.items):
            self._references.add(self.items, first)
        while not self._is_repeatable(self.items, None):
            pass
        for name, requests in self.baseline.state.requests.items():
            self.coverage.note_requests(name, requests)
        if not self._allows_loss:
            self._try_itself()

    def _try_itself(self) -> None:
        """Lose half of the input on purpose, and see whether the comparison notices it."""
        __tracebackhide__ = True
        middle = (len(self.items) + 1) // 2
        bounds, half = self._references.bounds(self.items), self.items[middle:]
        if self._allows_duplicates and (repeated := _repeated(self._view.of(bounds[0]))):
            self.coverage.doubt(
                f"equal results such as {short_repr(repeated[0].text)} in {repeated[0].place} come several times "
                "without faults, so a duplicate of one could hide the loss of another. To rule that out, compare a "
                "field that tells them apart.",
                BLIND_SPOTS,
            )
        references = self._references.required(self.items)
        try:
            task = Task("a run with half of the input", half, (), references[0])
            rest = self._view.of(self._runner.run(task).lines if half else [])
        except NotProcessed:  # the program needs the first half
            return
        usual = self._references.usual(self.items)
        left_out = {item.number for item in self.items[:middle]} - usual.refused - usual.given_up
        if left_out and not self.baseline.batch:
            links = Links.learn(self._view, bounds[0]) if self._allows_duplicates else Links()
            self._references.effects = attrs.evolve(
                Effects.learn(self.items, references[0], left_out, rest), links=links
            )
        self._of_half = rest
        self._require_sensitivity()

    def _require_sensitivity(self) -> None:
        """Note a doubt if the results of half of the input pass."""
        if self._of_half is None:
            return
        references = self._references.required(self.items)
        found = between(self._of_half, references, allows_duplicates=self._allows_duplicates)
        if not found:
            self.can_fail = False
            self.coverage.doubt(
                f"the test cannot fail: a run without the first half of its input passes too. {self._what_hides_a_loss()}"
            )
            return
        changed = {line.place for line in found.missing + found.extra}
        for place in sorted({line.place for line in references[0]} - changed):
            self.coverage.doubt(f"{place} passes with half of the input too, so it can show no loss.", BLIND_SPOTS)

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
        if self.baseline.batch:
            return "The last two batches need no results, so the load needs more records."
        ignored = f" Without --ignore {', '.join(map(str, view.ignored))}, they might." * bool(view.ignored)
        return (
            f"The results do not depend on each record.{ignored} Later records may overwrite the results of earlier ones. Give "
            "each record a key and a value of its own with {n}, and choose results that each record changes, such as rows or a count."
        )

    def _is_repeatable(self, items: Sequence[Item], awaited: Sequence[Line] | None) -> bool:
        """Run with harmless delays. Return False if the earlier runs have not waited long enough, and raise if the results vary."""
        __tracebackhide__ = True
        view, bounds = attrs.evolve(self._view, as_set=self._allows_duplicates), self._references.bounds(items)
        expected = self._references.required(items)[0] if awaited is None else view.of(awaited)
        task = Task("a run with harmless delays", items, (), expected, delays=next(self._delay_seeds))
        is_late = awaited is not None and self.baseline.quiet_s > Baseline().quiet_s
        second = self._runner.run(task._replace(patience_s=self._timeout_s / 3 * is_late))
        difference = between(view.of(second.lines), [view.of(one) for one in bounds])
        if not difference:
            counted = between(self._view.of(second.lines), [self._view.of(lines) for lines in bounds])
            self._references.unsteady.update(counted.missing, counted.extra)
            return True
        comparable = second.lines[: len(bounds[0])] if self.baseline.batch else second.lines
        fields, last_values, others = variation(view, bounds[0], comparable)
        if naming := [field.place for field in fields if _names_inputs(field, [*bounds[0], *comparable], items)]:
            fields, others = [field for field in fields if field.place not in naming], [*others, *dict.fromkeys(naming)]
        if others and not self._is_patient:
            self._is_patient, self.baseline.quiet_s = True, max(self.baseline.quiet_s, self._timeout_s / 3)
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

    def compare(self, task: Task, *, is_patient: bool = True) -> Found:
        """Run with faults, and return the difference. A patient run waits the whole timeout for its missing results."""
        __tracebackhide__ = True
        references = self._references
        expected = None if self._allows_loss else references.required(task.items)[0]
        task = task._replace(expected=expected, patience_s=self._timeout_s * is_patient, effects=references.effects)
        usual = references.usual(task.items)
        outcome = self._runner.run(task._replace(usual=frozenset(usual.refused | usual.given_up)))
        outcome.lines = task.effects.links.distinct(self._view, outcome.lines)
        if outcome.unnamed and outcome.given_up and expected and expected - self._view.of(outcome.lines):
            self.coverage.doubt(f"results are missing {when(outcome.struck)}. {doubt_about_topics(outcome.unnamed)}")
        if outcome.refused - usual.refused or outcome.given_up - usual.given_up:
            self._doubt_untied_results()
        return Found(task._replace(explores=False), outcome, references.difference(task.items, outcome))

    def _doubt_untied_results(self) -> None:
        noun = self.source.noun
        for place in sorted(self._references.effects.untied):
            self.coverage.doubt(
                f"the results in {place} cannot be tied to their {noun}s. So the result of a {noun} that was refused "
                "or dead-lettered could hide the loss of another. To rule that out, compare a field that identifies "
                f"the {noun}.",
                BLIND_SPOTS,
            )

    def decide(self, found: Found) -> Found | list[Task]:
        """Return the violation that a run shows, or else the runs that are needed to decide. Raises `NotRecovered`."""
        __tracebackhide__ = True
        decision = self._decide_difference(found)
        if self._requires_recovery and found.outcome.setbacks and not isinstance(decision, Found):
            raise found.outcome.setbacks[0].failure()
        return decision

    def _decide_difference(self, found: Found) -> Found | list[Task]:
        __tracebackhide__ = True
        (task, _, difference), struck = found, found.outcome.struck
        if not difference:
            return []
        if not difference.is_certain and len(struck) > 1:  # fewer faults leave fewer inputs uncertain
            return [task._replace(faults=half) for half in halves(struck)]
        if difference.is_certain:
            return self._conclude(found)
        self.coverage.doubt(
            f"{when(struck)}, too much input may or may not have taken effect to say whether "
            f"these results are right:\n{difference.words()}"
        )
        return []

    def may_hide_a_loss(self, found: Found) -> bool:
        """Whether the duplicate of one fault may have filled the gap of another, in a run that has passed."""
        task, outcome, difference = found
        return not difference and len(outcome.struck) > 1 and self._references.may_hide_a_loss(task.items, outcome)

    def _conclude(self, found: Found) -> Found | list[Task]:
        """Return the violation, unless something excuses a difference. Return the task if it must run again."""
        __tracebackhide__ = True
        task, outcome, difference = found
        self._require_no_gaps(found)
        if doubt := self._doubt(found):
            self.coverage.doubt(f"{doubt}\n{difference.words()}")
            return []
        if not self._is_repeatable(task.items, outcome.lines if difference.extra else None):
            return [task]
        if not (difference := self._references.difference(task.items, outcome)):  # the number of these results varies
            self._require_sensitivity()
            return []
        return found._replace(difference=difference)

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
                f"results are missing, and the dead letter {short_repr(letter.value)} in {letter.topic} "
                "does not identify its input. "
                f"So it is not known which {self.source.noun}s were given up. "
                "Put the input, or its {uuid}, into the dead letter."
            )
        names = {line.place for line in outcome.lines}
        if has_errors and (places := [one for one in outcome.elsewhere if one.rpartition("/")[2] not in names]):
            return f"results are missing {when(outcome.struck)}. {doubt_about(places)}"
        return ""

    # after a violation

    def smaller_example(self, found: Found, task: Task) -> Found | None:
        """Run a smaller task, and return it if it shows the same violation."""
        __tracebackhide__ = True
        smaller = self.compare(task, is_patient=False)
        is_alike = found.difference.missing or not smaller.difference.missing  # this run has not waited
        is_example = smaller.outcome.struck and smaller.difference.is_certain and is_alike and not self._doubt(smaller)
        return smaller if is_example else None

    def failure(self, example: Found, first: Found) -> Different:
        """Word a violation, with its smallest `example`. Only the `first` run that has shown it has waited for the timeout."""
        reference = self._references.bounds(example.task.items)[0]
        return failure(example, self.source, self._view, reference, first.outcome.waited_s)


def _names_inputs(field: Field, lines: Sequence[Line], items: Sequence[Item]) -> bool:
    """Whether a field identifies the input of each result. To ignore it would hide the very losses that make it vary."""
    numbers = {word for words in marks(items).values() for word in words if DISTINCTIVE.match(word)}
    return all(numbers & words_of(" ".join(line.get(field.name))) for line in lines if line.place == field.place)


def _repeated(lines: Lines) -> list[Line]:
    return [line for line, times in lines.items() if times > 1]


def halves(faults: Sequence[Fault]) -> list[Sequence[Fault]]:
    """Return the first and the second half."""
    return [faults[: len(faults) // 2], faults[len(faults) // 2 :]]


def _example(lines: Sequence[Line], place: str) -> str:
    return next(f"{short_repr(line.text, 200)} in {line.place}" for line in lines if place in {"", line.place})
