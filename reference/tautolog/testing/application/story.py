"""The story of one record, in words and as a picture: who got it, what they sent and committed, and what struck them in between."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from tautolog.common.text import count
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import NAMES
from tautolog.testing.application.comparison import Input
from tautolog.testing.application.passwords import short_repr

MOST_STEPS: Final = 30
MOST_IN_A_ROW: Final = 6
"""The most routine steps that a story shows in a row. Of a longer row it shows the last steps, and only the number of
the earlier steps."""
ROUTINE: Final = {
    "delivered": ("fetch", "fetches"),
    "requested": ("request", "requests"),
    "produced": ("produce", "produces"),
    "committed": ("commit", "commits"),
    "noted": ("other step", "other steps"),
}
"""The kinds of events that can be routine, and the words for one and for several."""
MOST_FAULTS: Final = 3
"""How many faults and ends of an actor follow each delivery."""
OUTAGE_S: Final = 10.0
"""How long before a delivery the fault of a server may have begun."""
COLUMN, ROW, MARGIN = 290, 46, 90
STYLE: Final = """svg { margin: 12px 20px; } text { fill: var(--ink); font-size: 13px; paint-order: stroke; stroke: var(--paper); stroke-width: 4px; }
.name { font-weight: 600; text-anchor: middle; } .time { fill: var(--soft); } .lane { stroke: var(--line); stroke-width: 3; }
.message { stroke: var(--ink); stroke-width: 1.5; fill: var(--ink); } circle { fill: var(--bad); } text.fault { fill: var(--bad); }"""


class Step(NamedTuple):
    """An event, and its sentence without the subject."""

    event: Event
    words: str
    is_routine: bool = False


class Story(NamedTuple):
    """`str` gives the words."""

    headline: str
    place: str
    steps: list[Step]
    began: float
    """The time from which the steps count."""

    def __str__(self) -> str:
        width = max((len(step.event.actor) for step in self.steps), default=0)
        lines = [f"  {self._time(event)}  {event.actor:{width}}  {words}" for event, words, _ in self.steps]
        return "\n".join([f"{self.headline} ({self.place})", *(lines or ["  No consumer was seen to fetch it."])])

    def masked(self, hide: Callable[[str], str]) -> Story:
        """Return a copy whose texts have passed through `hide`."""
        steps = [
            Step(event._replace(actor=hide(event.actor), text=hide(event.text)), hide(words), is_routine)
            for event, words, is_routine in self.steps
        ]
        return Story(hide(self.headline), hide(self.place), steps, self.began)

    def _time(self, event: Event) -> str:
        return f"{event.seconds - self.began:7.3f} s"

    def picture(self) -> str:
        """Return a page with Kafka, the actors and their dependencies side by side, and time from top to bottom."""
        from tautolog_checkers import Outcome  # noqa: PLC0415  # only a failed test needs the checkers
        from tautolog_checkers.report.shell import document, plain  # noqa: PLC0415  # same

        servers = [step.event.text for step in self.steps if step.event.kind == "requested"]
        names = dict.fromkeys(["Kafka", *(step.event.actor for step in self.steps), *servers])
        lanes = {name: MARGIN + 30 + COLUMN * number for number, name in enumerate(names)}
        kafka, height = lanes["Kafka"], ROW * (len(self.steps) + 1) + 20
        ends = {event.actor: ROW * row + 20 for row, (event, *_) in enumerate(self.steps, 1) if _is_end(event)}
        shapes = []
        for name, x in lanes.items():
            shapes.append(f'<text class="name" x="{x}" y="16">{plain(name)}</text>')
            shapes.append(f'<path class="lane" d="M{x} 26V{ends.get(name, height)}"/>')
        for row, (event, words, _) in enumerate(self.steps, 1):
            x, y = lanes[event.actor], ROW * row + 20
            shapes.append(f'<text class="time" x="0" y="{y + 4}">{self._time(event)}</text>')
            if event.kind == "requested":
                shapes.append(f'<path class="message" d="M{x} {y}H{lanes[event.text]}m0 0l-9 -4v8z"/>')
                shapes.append(f'<text x="{x + 14}" y="{y - 8}">{plain(words)}</text>')
            elif event.kind == "noted":
                shapes.append(f'<text x="{x + 14}" y="{y + 4}">{plain(words)}</text>')
            elif event.topic or event.kind == "produced":
                start, end, back = (kafka, x, -9) if event.kind == "delivered" else (x, kafka, 9)
                shapes.append(f'<path class="message" d="M{start} {y}H{end}m0 0l{back} -4v8z"/>')
                shapes.append(f'<text x="{kafka + 14}" y="{y - 8}">{plain(words)}</text>')
            else:
                shapes.append(f'<circle cx="{x}" cy="{y}" r="6"/>')
                shapes.append(f'<text class="fault" x="{x + 14}" y="{y + 4}">{plain(words)}</text>')
        header = f'<header><h1>{plain(self.headline)}</h1><p class="soft">{plain(self.place)}</p></header>'
        drawing = f'<svg role="img" width="{max(lanes.values()) + 620}" height="{height}">{"".join(shapes)}</svg>'
        return document(self.headline, header + drawing, STYLE, Outcome.VIOLATED)


def _is_end(event: Event) -> bool:
    return event.kind == "ended" or event.text.startswith("is killed")


def named(fault: Fault) -> str:
    """Return a fault with the names that --faults and --moments have.

    >>> named(Fault("cut_off", "after_commit")), named(Fault("reset", "before_request", "db", 2))
    ('cut-off at after_commit', 'reset at before_request of db')
    """
    target = f" of {fault.dependency}" if fault.dependency else f" to {fault.topic}" * bool(fault.topic)
    if fault.is_outage_of_kafka:
        target = " of Kafka"
    length = f" for {fault.lasts_s:g} s" if fault.is_lasting_error else ""
    letters = f" with reject-produce to {fault.dead_letters}" if fault.dead_letters else ""
    return f"{NAMES.name(fault.kind)} at {fault.moment}{target}{length}{letters}"


def when(faults: Sequence[Fault]) -> str:
    """Return the clause of a sentence that says which faults have struck.

    >>> when([Fault("kill", "after_commit", share=0.7)])
    'when the service is killed just after a commit (kill at after_commit)'
    """
    if len(set(map(named, faults))) == 1:
        return f"when {faults[0].command or 'the service'} {faults[0].words} ({named(faults[0])})"
    return f"after {count(len(faults), 'fault')} ({NAMES.listed(dict.fromkeys(fault.kind for fault in faults))})"


def tell(headline: str, records: Sequence[Input], events: Sequence[Event]) -> Story:
    """Return the story of the id that these records have.

    `events` has the events of the records' topic, and the events without a topic.
    """
    first = records[0]
    key = "" if first.key is None else f"key {short_repr(first.key.decode(errors='backslashreplace'), 40)}, "
    places = " and ".join(f"offset {one.offset} of partition {one.partition}" for one in records[:2])
    found = {step.event: step for record in records[:2] for step in _steps(record, events)}
    if found:
        begin, end = min(one.seconds for one in found), max(one.seconds for one in found)
        outages = [one for one in events if one.kind == "outage" and begin - OUTAGE_S <= one.seconds <= end]
        found |= {one: Step(one, one.text) for one in outages[-MOST_FAULTS:]}
    steps = _shortened([found.pop(event) for event in events if event in found])
    return Story(headline, f"{key}{places} of {first.topic}", steps, events[0].seconds if events else 0)


def tell_run(headline: str, place: str, events: Sequence[Event]) -> Story:
    """Return the story of a whole run: its faults, and the steps around them."""
    steps = [Step(one, words, one.kind in ROUTINE) for one in events if (words := _words(one, with_place=True))]
    last = max((index for index, step in enumerate(steps) if not step.is_routine), default=len(steps))
    after = _merged(steps[last + 1 :])
    for index in range(min(len(after), MOST_IN_A_ROW)):  # what follows a fault says how the program has dealt with it
        after[index] = after[index]._replace(is_routine=False)
    return Story(headline, place, _shortened(steps[: last + 1] + after), events[0].seconds if events else 0)


def _offsets(event: Event) -> str:
    return f"offset {event.first}" if event.end - event.first <= 1 else f"offsets {event.first} to {event.end - 1}"


def _words(event: Event, *, with_place: bool = False) -> str:
    place = f" of partition {event.partition} of {event.topic}" * with_place
    return {
        "hung": "",  # the kill that follows has the reason
        "delivered": f"gets {_offsets(event)}{place}",
        "committed": f"commits offset {event.end}{place}",
        "refused": f"tries to commit offset {event.end}{place}, but Kafka answers {event.text}",
        "produced": f"produces {_offsets(event)} of partition {event.partition} of {event.text}",
        "requested": f"sends a request to {event.text}",
    }.get(event.kind, event.text)


def _merged(steps: Iterable[Step]) -> list[Step]:
    """Make one step of equal ones in a row."""
    found = []
    for _, equal in groupby(steps, lambda step: (step.event.actor, step.words) if step.is_routine else step):
        first, *others = equal
        found.append(first._replace(words=f"{first.words} ({len(others) + 1} times)") if others else first)
    return found


def _shortened(steps: Iterable[Step]) -> list[Step]:
    """Shorten a story so that a person can read it. The result says which steps are left out."""
    found: list[Step] = []
    for is_routine, group in groupby(steps, lambda step: step.is_routine):
        row = list(group)
        kept = _merged(row)
        if is_routine and len(kept) > MOST_IN_A_ROW + 1:
            kept = kept[-MOST_IN_A_ROW:]
            found += _counted(row[: [step.event for step in row].index(kept[0].event)])
        found += kept
    if len(found) > MOST_STEPS:
        middle = slice(MOST_STEPS // 2, -MOST_STEPS // 2)
        note = found[middle][0].event._replace(kind="noted", text="")
        found[middle] = [Step(note, f"… ({len(found[middle])} steps of all processes are left out)")]
    return found


def _counted(steps: Sequence[Step]) -> Iterator[Step]:
    for actor in dict.fromkeys(step.event.actor for step in steps):
        events = [step.event for step in steps if step.event.actor == actor]
        counts = Counter(one.kind for one in events)
        words = ", ".join(f"{times} {ROUTINE[kind][times > 1]}" for kind, times in counts.items())
        yield Step(events[0]._replace(kind="noted", text=""), f"… ({words})")


def _steps(record: Input, events: Sequence[Event]) -> Iterator[Step]:
    holders: dict[str, int] = {}
    """The actors that got the record, and how many more of their faults matter."""
    working: set[str] = set()
    """The actors in `holders` that have not committed past the record."""
    after_commit: dict[str, list[Step]] = {}
    """For each actor that has committed past the record, its steps since that commit. These steps matter only if a
    fault comes before the actor's next records."""
    is_past: dict[str, bool] = {}
    refused: set[str] = set()
    skipped = False
    for event in events:
        actor = event.actor
        if event.kind == "delivered":
            after_commit.pop(actor, None)
        if event.kind in {"fault", "ended"}:
            if holders.get(actor) and event.text:
                holders[actor] -= 1
                yield from after_commit.pop(actor, ())
                yield Step(event, event.text)
        elif event.kind in {"produced", "requested", "noted"}:
            if actor in working:
                yield Step(event, _words(event), is_routine=True)
            elif actor in after_commit:
                after_commit[actor].append(Step(event, _words(event), is_routine=True))
        elif event.partition != record.partition:
            continue
        elif event.kind == "delivered":
            if event.first <= record.offset < event.end:
                yield Step(
                    event, f"gets it{' again' * bool(holders)}, in a fetch of {_offsets(event)}", actor in working
                )
                holders[actor] = MOST_FAULTS
                working.add(actor)
            elif event.first > record.offset and actor not in holders and not skipped:
                skipped = True
                yield Step(event, f"continues after it, with {_offsets(event)}")
        elif event.kind == "refused":
            if event.end > record.offset and actor in holders.keys() - refused:
                refused.add(actor)
                yield Step(event, _words(event))
        elif event.end > record.offset:
            if actor in working or not is_past.get(event.text):
                yield Step(event, f"{_words(event)}, which is past it")
            if actor in working:
                after_commit[actor] = []
            working.discard(actor)
            is_past[event.text] = True
        elif is_past.pop(event.text, False):
            yield Step(event, f"{_words(event)}, which goes back to it")
        elif actor in working:
            yield Step(event, _words(event), is_routine=True)
