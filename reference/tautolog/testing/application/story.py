"""The story of one record, in words and as a picture: who got it, who committed past it, and what struck them in between."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from tautolog.history.consumption import Event
from tautolog.testing.last_read import Record

MOST_STEPS: Final = 14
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


class Story(NamedTuple):
    """`str` gives the words."""

    headline: str
    place: str
    steps: list[Step]
    began: float
    """The time from which the steps count."""

    def __str__(self) -> str:
        width = max((len(step.event.actor) for step in self.steps), default=0)
        lines = [f"  {self._time(event)}  {event.actor:{width}}  {words}" for event, words in self.steps]
        return "\n".join([f"{self.headline} ({self.place})", *(lines or ["  No consumer was seen to fetch it."])])

    def _time(self, event: Event) -> str:
        return f"{event.seconds - self.began:7.3f} s"

    def picture(self) -> str:
        """Return a page with Kafka and the actors side by side, and time from top to bottom."""
        from tautolog_checkers import Outcome  # noqa: PLC0415  # only a failed test needs the checkers
        from tautolog_checkers.report.shell import document, plain  # noqa: PLC0415  # same

        names = ["Kafka", *dict.fromkeys(step.event.actor for step in self.steps)]
        lanes = {name: MARGIN + 30 + COLUMN * number for number, name in enumerate(names)}
        kafka, height = lanes["Kafka"], ROW * (len(self.steps) + 1) + 20
        ends = {event.actor: ROW * row + 20 for row, (event, _) in enumerate(self.steps, 1) if _is_end(event)}
        shapes = []
        for name, x in lanes.items():
            shapes.append(f'<text class="name" x="{x}" y="16">{plain(name)}</text>')
            shapes.append(f'<path class="lane" d="M{x} 26V{ends.get(name, height)}"/>')
        for row, (event, words) in enumerate(self.steps, 1):
            x, y = lanes[event.actor], ROW * row + 20
            shapes.append(f'<text class="time" x="0" y="{y + 4}">{self._time(event)}</text>')
            if event.topic:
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


def tell(headline: str, records: Sequence[Record], events: Sequence[Event]) -> Story:
    """Return the story of an id, which these records have. `events` are those of their topic, and those without a topic."""
    first = records[0]
    key = "" if first.key is None else f"key {first.key.decode(errors='backslashreplace')!r:.40}, "
    places = " and ".join(f"offset {one.offset} of partition {one.partition}" for one in records[:2])
    found = {step.event: step for record in records[:2] for step in _steps(record, events)}
    if found:
        begin, end = min(one.seconds for one in found), max(one.seconds for one in found)
        outages = [one for one in events if one.kind == "outage" and begin - OUTAGE_S <= one.seconds <= end]
        found |= {one: Step(one, one.text) for one in outages[-MOST_FAULTS:]}
    steps = [found.pop(event) for event in events if event in found]
    if len(steps) > MOST_STEPS:
        del steps[MOST_STEPS // 2 : -MOST_STEPS // 2]
    return Story(headline, f"{key}{places} of {first.topic}", steps, events[0].seconds if events else 0)


def _steps(record: Record, events: Sequence[Event]) -> Iterator[Step]:
    holders: dict[str, int] = {}
    """The actors that got the record, and how many more of their faults matter."""
    is_past: dict[str, bool] = {}
    refused: set[str] = set()
    skipped = False
    for event in events:
        if event.kind in {"fault", "ended"}:
            if holders.get(event.actor) and event.text:
                holders[event.actor] -= 1
                yield Step(event, event.text)
        elif event.partition != record.partition:
            continue
        elif event.kind == "delivered":
            offsets = (
                f"offset {event.first}" if event.end - event.first == 1 else f"offsets {event.first} to {event.end - 1}"
            )
            if event.first <= record.offset < event.end:
                yield Step(event, f"gets it{' again' * bool(holders)}, in a fetch of {offsets}")
                holders[event.actor] = MOST_FAULTS
            elif event.first > record.offset and event.actor not in holders and not skipped:
                skipped = True
                yield Step(event, f"continues after it, with {offsets}")
        elif event.kind == "refused":
            if event.end > record.offset and event.actor in holders.keys() - refused:
                refused.add(event.actor)
                yield Step(event, f"tries to commit offset {event.end}, but Kafka answers {event.text}")
        elif is_past.get(event.text, False) != (event.end > record.offset):
            is_past[event.text] = event.end > record.offset
            where = "which is past it" if is_past[event.text] else "which goes back to it"
            yield Step(event, f"commits offset {event.end}, {where}")
