"""A run whose results differ, and how a violation explains it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from tautolog.common.text import count
from tautolog.testing.application import causes, fixes
from tautolog.testing.application.check import Different
from tautolog.testing.application.equality.difference import (
    SHOWN,
    Difference,
    variation,
    words_of,
)
from tautolog.testing.application.equality.items import Item, Source, marks
from tautolog.testing.application.equality.lines import KEY, Line, View
from tautolog.testing.application.equality.task import Outcome, Task
from tautolog.testing.application.progress import late_start, waited_in_vain
from tautolog.testing.application.story import Story, named, tell, tell_run, when

MOST_SUSPECTS: Final = 100
"""The number of records whose events are searched for the cause of a loss."""


class Found(NamedTuple):
    """A run with faults, and how it differs."""

    task: Task
    outcome: Outcome
    difference: Difference

    def suspects(self) -> list[Item]:
        """Return the inputs that the differing lines seem to come from. Many inputs share a key, so a number in it says nothing."""
        lines, sent = self.difference.missing + self.difference.extra, self.outcome.sent
        words = {word for line in lines for name, value in line.fields if name != KEY for word in words_of(value)}
        numbers = [number for number, own in marks(self.task.items).items() if own & words]
        in_flight = self.outcome.refused & self.task.effects.of(self.task.items).named(*self.outcome.lines)
        return [sent[number] for number in numbers or sorted(in_flight) if number in sent]


def failure(found: Found, source: Source, view: View, reference: Sequence[Line], waited_s: float) -> Different:
    """Return the violation, with its story and its evidence."""
    _, outcome, difference = found
    story = _story(found, source)
    advice = [
        f"{source.noun.capitalize()} {number}{', which was refused,' * (number in outcome.refused)} was sent for the fault "
        f"{named(outcome.fed[number])}."
        for number, _ in found.suspects()[:SHOWN]
        if number in outcome.fed and len(outcome.struck) > 1
    ]
    if (
        difference.missing
        and difference.extra
        and len({line.place for line in difference.missing + difference.extra}) == 1
    ):
        advice += [
            f"They differ only in {field_words(one.name)} of {one.place}."
            for one in variation(view, reference, outcome.lines).fields[:1]
        ]
    elif difference.extra and difference.extra.keys() <= view.of(reference).keys():
        advice.append("These results are there more often than without faults. If that does no harm, allow duplicates.")
    if difference.extra.keys() & set(found.task.effects.links.orphans(outcome.lines)):
        advice.append("Without faults, the generated id of such a result is in another place too. Here it is not.")
    if outcome.refused and difference.missing:
        advice.append(
            "An accepted request must have all its results. Any other request must have all of them, or none."
        )
    if difference.missing and outcome.skips:
        advice.append(late_start(outcome.skips[0], is_allowed=False))
    elif difference.missing and _has_other_last_values(view, difference):
        advice.append(
            f"These keys have results, but the last ones differ, and the test has waited {waited_s:g} s "
            "for a correction. A count that is too high means that work was done twice. One that is too low may also be late: "
            "then raise --timeout."
        )
    elif difference.missing:
        if {line.place for line in difference.missing} <= {line.place for line in difference.extra}:
            advice.append(
                "If a count or a sum is too high, work was done twice, which --allow duplicates does not cover."
            )
        advice.append(waited_in_vain(waited_s))
    advice += filter(None, [_fix(found, source)])
    title = f"Compared with a run without faults, of the same {count(len(found.task.items), source.noun)}:"
    return Different("\n".join([str(story), title, difference.words(), *advice]), story)


def _fix(found: Found, source: Source) -> str:
    """Return the usual fix, if one fault is known to be the cause."""
    _, outcome, difference = found
    if len(set(map(named, outcome.struck))) != 1 or (difference.missing and outcome.skips):
        return ""
    fault, suspects = outcome.struck[0], found.suspects()
    if not source.topics:
        is_accepted = not difference.extra and outcome.refused.isdisjoint(item.number for item in suspects)
        if fault.is_pair and is_accepted and difference.missing:
            return fixes.for_loss(fault)
        return fixes.for_lost_request(is_accepted=is_accepted) if difference.missing or outcome.refused else ""
    records = [item.record for item in suspects or outcome.sent.values() if item.record]
    if not difference.extra:
        advice = {causes.fix_for(record, outcome.events, outcome.periods) for record in records[:MOST_SUSPECTS]} - {""}
        return advice.pop() if len(advice) == 1 and (suspects or len(records) <= MOST_SUSPECTS) else ""
    is_redelivered = any(
        sum(
            event.kind == "delivered"
            and (event.topic, event.partition) == record[:2]
            and event.first <= record.offset < event.end
            for event in outcome.events
        )
        > 1
        for record in records
    )
    # A sum that is too high lacks its right value, too.
    return fixes.DUPLICATE if is_redelivered and not (difference.missing and fault.moment == "after_commit") else ""


def _has_other_last_values(view: View, difference: Difference) -> bool:
    """Whether each missing line is the last value of a key that has another one."""
    fields = dict(view.keys)
    others = {(line.place, line.get(fields[line.place])) for line in difference.extra if line.place in fields}
    return all(
        line.place in fields and (key := line.get(fields[line.place])) and (line.place, key) in others
        for line in difference.missing
    )


def _story(found: Found, source: Source) -> Story:
    headline = f"the results differ {when(found.outcome.struck)}: {found.difference.size()}"
    outcome, events = found.outcome, found.outcome.all_events()
    suspects = [item.record for item in found.suspects() if item.record]
    if len(outcome.struck) > 1 and len(suspects) == 1:
        return tell(headline, suspects, [event for event in events if event.topic in {"", suspects[0].topic}])
    return tell_run(headline, ", ".join(source.topics) or "the load command", events)


def field_words(name: str) -> str:
    """Return how a message names a field."""
    return f"column {name}" if name.isdigit() else f"the field {name}"
