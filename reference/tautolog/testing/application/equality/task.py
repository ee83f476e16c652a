"""What an experiment asks of a run, and what it gets back."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from tautolog.client.backlog import Place
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import ProgramState, Skip
from tautolog.testing.application.equality.effects import Effects
from tautolog.testing.application.equality.items import Item
from tautolog.testing.application.equality.lines import Line, Lines
from tautolog.testing.application.history import Letter
from tautolog.testing.application.progress import Struck
from tautolog.testing.application.recovery import Setback

QUIET_S: Final = 0.7
"""How long the results of a program that is done must stay the same, if its results have always come before its commit."""
STEP_S: Final = 0.3
"""How long a program may pause within the work on one record."""
TIMER_S: Final = 6.0
"""Most clients commit every 5 s."""
CHUNK: Final = 3
RESERVE: Final = 8
"""The number of requests of the input that are kept for the time in which a service starts again."""


@attrs.define
class Baseline:
    """What the first run has shown of a program."""

    state: ProgramState = attrs.field(factory=ProgramState)
    """The program's state as the supervisor has seen it, with the requests for one record."""
    has_timer: bool = False
    """Whether the program commits only now and then, as with a timer."""
    batch: int = 0
    """The number of records that fill a batch of the program, or 0 if the program needs no full batch."""
    work_s: float = 0.0
    start_s: float = 0.0
    quiet_s: float = QUIET_S
    step_s: float = STEP_S
    """After so long without traffic, the work on an input is over even without a commit."""
    added: Lines = attrs.field(factory=Counter)
    """The results that its input has caused."""
    partitions: set[Place] = attrs.field(factory=set)
    """The partitions that it reads, and that have got records."""


class Task(NamedTuple):
    """A run. It waits `patience_s` for the `expected` lines. With a seed in `delays`, it has harmless delays."""

    name: str
    items: Sequence[Item]
    faults: Sequence[Fault] = ()
    expected: Lines | None = None
    patience_s: float = 0.0
    delays: int | None = None
    chunk: int = CHUNK
    """The number of records that are sent at once while a fault waits."""
    explores: bool = False
    """Whether the faults at a dependency go on beyond the usual number of requests, as long as one input has more."""
    effects: Effects = Effects()
    usual: frozenset[int] = frozenset()
    """The inputs that are refused or given up even without faults, so that they explain no missing result."""
    checks_invariants: bool = False
    """False for the runs that only explain another one. A part of the input may break the user's invariants."""


@attrs.define
class Outcome:
    """What a run has done. Items are known by their numbers."""

    lines: list[Line] = attrs.field(factory=list)
    sent: dict[int, Item] = attrs.field(factory=dict)
    """The inputs that were sent. Their records have offsets."""
    refused: set[int] = attrs.field(factory=set)
    given_up: set[int] = attrs.field(factory=set)
    strangers: list[Letter] = attrs.field(factory=list)
    """The dead letters whose inputs are not known."""
    struck: list[Fault] = attrs.field(factory=list)
    periods: list[Struck] = attrs.field(factory=list)
    """The same faults, with their times."""
    left: list[Fault] = attrs.field(factory=list)
    """The faults for which the input has ended too early."""
    fed: dict[int, Fault] = attrs.field(factory=dict)
    """The fault that waited when an item was sent."""
    unnamed: list[str] = attrs.field(factory=list)
    """The topics that were read as dead letters, because the program began to write them after an error."""
    elsewhere: list[str] = attrs.field(factory=list)
    """The other places to which the program may have written dead letters."""
    events: list[Event] = attrs.field(factory=list)
    requests: list[Event] = attrs.field(factory=list)
    """An event for each request of the load."""
    skips: list[Skip] = attrs.field(factory=list)
    setbacks: list[Setback] = attrs.field(factory=list)
    waited_s: float = 0.0
    """For how long the program has rested at the end."""

    def all_events(self) -> list[Event]:
        """Return the events of the program, and the requests of the load between them."""
        return sorted([*self.requests, *self.events], key=lambda event: event.seconds)
