"""The history of a test: all that the runner has done and seen, in order. A verdict rests on nothing else.

A history has `CheckSettings` and entries. The traffic of the service comes as `Event`s: its fetches, commits, produces and exits. The other
entries are defined here. A `Position` and the events are recorded before the results that are read next. A service writes a result
before it commits, so no history shows a commit without the results that came before it.

`history_file` stores the names of these classes and fields, and stored histories must stay readable. So a new field needs a default.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, Generic, Literal, NamedTuple, TypeVar

import attrs

from tautolog.client.backlog import Place, Standing
from tautolog.history.consumption import Event
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import AbandonedMember, Consumer, Skip
from tautolog.testing.application.equality.lines import Line, View

SETTLE_S: Final = 2.0
T = TypeVar("T")
Errors = Literal["none", "dependencies", "kafka"]
Goal = Literal["fetches", "commits", "nothing"]


@attrs.frozen(kw_only=True)
class CheckSettings:
    """The options on which a verdict depends."""

    topics: Sequence[str]
    """The topics of the input. The check by ids has one, and a load command has none."""
    timeout_s: float
    start_timeout_s: float = 0.0
    settle_s: float = SETTLE_S
    """How long a verdict that rests on a missing result or on a missing commit must stay the same."""
    allow: Sequence[str] = ()
    require: Sequence[str] = ()
    places: Sequence[str] = ()
    """The names of the places of results."""
    view: View | None = None
    """What the comparison compares. The check by ids has none."""
    injects_faults: bool = False
    """Whether the test sends the input and injects the faults itself. Then no record is aborted, and the history has each fault."""
    knows_dead_letters: bool = True
    """False if the service may have dead letters in a place that the test does not name."""
    seeds: Sequence[int] = ()
    """The seeds that must end. A history of 0.8 does not name them."""
    results_topics: Sequence[str] = ()
    """The topics of results that can let the test pass by themselves."""
    outage_s: float = 0.0
    """The length of an outage."""


@attrs.frozen
class Change(Generic[T]):
    """How a list has changed since the last read: its first elements are `kept`, and others are `inserted` at their new indexes.

    >>> change = Change.between("ac", "abcd")
    >>> change, change.applied_to(["a", "c"])
    (Change(kept=2, inserted={1: 'b', 3: 'd'}), ['a', 'b', 'c', 'd'])
    """

    kept: int = 0
    inserted: Mapping[int, T] = attrs.field(factory=dict)

    @classmethod
    def between(cls, old: Sequence[T], new: Sequence[T]) -> Change[T]:
        """Return the change. It is short if elements were only added."""
        kept, inserted = 0, {}
        for index, element in enumerate(new):
            if kept < len(old) and old[kept] == element:
                kept += 1
            else:
                inserted[index] = element
        return cls(kept, inserted)

    def applied_to(self, old: list[T]) -> list[T]:
        """Return the new list, which is `old` itself if nothing has changed."""
        if self.kept == len(old) and not self.inserted:
            return old
        new = list(old[: self.kept])
        for index, element in sorted(self.inserted.items()):
            new.insert(index, element)
        return new


# the course of a test


@attrs.frozen
class Started:
    """The test begins to wait for the service. In the comparison a run begins, from a fresh state, with the numbers of its `inputs`."""

    seconds: float
    name: str = ""
    inputs: Sequence[int] = ()
    faults: Sequence[Fault] = ()
    has_delays: bool = False


@attrs.frozen
class Awaited:
    """Before it goes on, the test waits for `fetches` from these `partitions` by processes that have just started, or for `commits`."""

    seconds: float
    goal: Goal = "nothing"
    partitions: Sequence[Place] = ()


@attrs.frozen
class PartBegan:
    """All earlier records have their verdict. The following ones may meet these `errors`."""

    seconds: float
    errors: Errors = "none"


@attrs.frozen
class LoadEnded:
    """The test sends no more records in this part, and waits for its verdict."""

    seconds: float


@attrs.frozen
class SeedEnded:
    """All parts of a seed are over."""

    seconds: float
    seed: int


@attrs.frozen
class Excused:
    """The timeout begins again, because the service could not work until now."""

    seconds: float
    reason: str


@attrs.frozen
class GaveUp:
    """The runner could not go on, so the verdict is unknown."""

    seconds: float
    reason: str


# the input


@attrs.frozen
class Sent:
    """A record of the input. It has an `id` in the check by ids, and a `number` in the comparison."""

    seconds: float
    topic: str
    partition: int
    offset: int
    key: bytes | None = None
    value: bytes | None = None
    id: str = ""
    number: int = 0
    is_filler: bool = False
    """Whether it only fills a batch. Then it needs a result only if a later record of its partition has one."""


@attrs.frozen
class Requested:
    """The load command has sent a request to the service."""

    seconds: float
    number: int
    is_accepted: bool


@attrs.frozen
class Vanished:
    """A record is no longer in its topic, as after an unclean election."""

    seconds: float
    partition: int
    offset: int


@attrs.frozen
class Withdrawn:
    """The records until now do not count, because a consumer with `auto.offset.reset=latest` has begun after them."""

    seconds: float


@attrs.frozen
class Earlier:
    """The ids that the topic and the results had before the test. They do not count."""

    seconds: float
    in_topic: Sequence[str] = ()
    in_results: Sequence[str] = ()


# faults


@attrs.frozen
class FaultArmed:
    """A fault waits for its moment."""

    seconds: float
    fault: Fault


@attrs.frozen
class FaultBegan:
    """The armed fault holds the service up, so no timeout runs."""

    seconds: float


@attrs.frozen
class FaultEnded:
    """A fault is over. If it has not struck, its moment has not come, or the test has only caused the rebalance that it waits for."""

    seconds: float
    fault: Fault
    has_struck: bool = True


# what the runner has seen


@attrs.frozen
class Position:
    """How far the service is in each of its partitions, and which topics it has `written`."""

    seconds: float
    backlog: Sequence[Standing]
    is_starting: bool = False
    written: Sequence[str] = ()


@attrs.frozen
class Supervised:
    """What the supervisor of the processes knows. It is recorded when it changes."""

    seconds: float = attrs.field(eq=False)
    exits: Sequence[tuple[str, int]] = ()
    """Each command, with the number of its exits in a row that no fault explains."""
    is_striking: bool = False
    topics: Sequence[str] = ()
    """The topics from which the service has fetched."""
    moments: Sequence[str] = ()
    """The moments that it has had."""
    uncommitted: Sequence[Place] = ()
    """The partitions that it reads for a group, and in which it has never committed."""
    unused: Sequence[str] = ()
    """The dependencies whose proxies have never got a request."""
    consumers: Sequence[Consumer] = ()
    """A history of 0.10 has none, so the rules that need them do not change its verdict."""
    abandoned: Sequence[AbandonedMember] = ()
    """The members for which a group waits in vain. A history of 0.11 has none, and no `refusals` of a consumer."""


@attrs.frozen
class Skipped:
    """A consumer had no committed offset, and has begun at the end of a partition."""

    seconds: float
    skip: Skip


@attrs.frozen
class Bypassed:
    """The service was seen at the real `address` of a dependency, where no fault can strike."""

    seconds: float
    dependency: str
    address: str


class FoundId(NamedTuple):
    """An id in a place of results. If the place has records, `partition` names the topic and the partition of this one."""

    id: str
    partition: str = ""


@attrs.frozen
class IdsRead:
    """The check by ids has read each place of results, and the ids of the dead letters."""

    seconds: float
    places: Sequence[Change[FoundId]]
    dead_letters: Change[str] = Change()


class Letter(NamedTuple):
    """A dead letter that does not identify its input."""

    topic: str
    value: bytes | None


@attrs.frozen
class LinesRead:
    """The comparison has read its results from the time `began` on, with the numbers of the inputs that have `dead_letters`."""

    seconds: float
    began: float
    lines: Change[Line]
    dead_letters: Change[int] = Change()
    strangers: Change[Letter] = Change()
    unnamed: Sequence[str] = ()
    """The topics that were read as dead letters, because the service began to write them after an error."""
    is_hidden: bool = False
    """Whether an open transaction hides some results."""


@attrs.frozen
class ReadFailed:
    """The comparison could not read a place of results. Its table may be locked, or not yet there."""

    seconds: float
    began: float


@attrs.frozen
class Searched:
    """The runner has looked for a dead letter in the places that the test does not name. Without an `id`, it is that of any input."""

    seconds: float
    id: str = ""
    topics: Sequence[str] = ()
    """The topics that have it."""
    possible: Sequence[str] = ()
    """The places that may have it."""


@attrs.frozen
class Copies:
    """A topic that the service reads has an input `count` times. The input has an `id` or a `number`, as in `Sent`."""

    seconds: float
    topic: str
    count: int
    id: str = ""
    number: int = 0


@attrs.frozen
class Commits:
    """The first run of the comparison has shown whether the service's commits reach the ends of its partitions."""

    seconds: float
    reach_the_end: bool


@attrs.frozen
class Measured:
    """The first run of the comparison is over. These fields of its `Baseline` decide how long the later runs wait."""

    seconds: float
    quiet_s: float
    work_s: float = 0.0
    batch: int = 0
    partitions: Sequence[Place] = ()


@attrs.frozen
class InvariantFailed:
    """A command of the user has failed, or has printed a counterexample, for the whole timeout after a `run`."""

    seconds: float
    name: str
    run: str
    exit_code: int
    output: Sequence[str] = ()


Entry = (
    Event
    | Started
    | Awaited
    | PartBegan
    | LoadEnded
    | SeedEnded
    | Excused
    | GaveUp
    | Sent
    | Requested
    | Vanished
    | Withdrawn
    | Earlier
    | FaultArmed
    | FaultBegan
    | FaultEnded
    | Position
    | Supervised
    | Skipped
    | Bypassed
    | IdsRead
    | LinesRead
    | ReadFailed
    | Searched
    | Copies
    | Commits
    | Measured
    | InvariantFailed
)


class History(NamedTuple):
    """The times of the `entries` are seconds on one clock."""

    settings: CheckSettings
    entries: list[Entry]
