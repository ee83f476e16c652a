"""The arguments of `assert_survives`, which check they ask for, and what such a test leaves out."""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Final

import attrs

from tautolog.local.programs.faults import Fault, choose
from tautolog.local.programs.names import (
    DEPENDENCY_ERRORS,
    DEPENDENCY_MOMENTS,
    ERRORS_S,
    KINDS,
    NAMES,
    OUTAGE_S,
    PAIR,
    PAIRED,
)
from tautolog.testing.application import check
from tautolog.testing.application.check import EXCUSES, LATE_START, NO_RECOVERY, RECOVERY, chosen, require_seconds
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.places import Places, Results
from tautolog.testing.application.schedule import pairs

VALUE: Final = "{n}"
ALLOWED: Final = (*check.ALLOWED, LATE_START, NO_RECOVERY, *EXCUSES)
LATEST: Final = (
    "a crash before the first commit, which loses records if the program has auto.offset.reset=latest, as it seems to: "
    "set that to earliest"
)
REQUIRED: Final = (RECOVERY,)
START_TIMEOUT_S: Final = 60.0
"""The default of the time for a start, unless the timeout is longer."""
KNOWN_ERRORS: Final = (
    "the test knows them only without TLS, for HTTP/1, for writes to Redis outside of scripts, and for statements of PostgreSQL "
    "that lock rows"
)


def _listed(given: Any) -> list[Any]:
    return [] if given is None else [given] if isinstance(given, str | os.PathLike) or callable(given) else list(given)


@attrs.frozen(kw_only=True)
class Arguments:
    """Raises `ValueError` for arguments that do not go together, because none may be dropped in silence."""

    topics: list[str] = attrs.field(converter=_listed)
    places: Places
    results_topics: list[str] = attrs.field(converter=_listed)
    dead_letters: list[str | Results] = attrs.field(converter=_listed)
    """A text is the name of a topic."""
    value: Any
    key: Any
    headers: Mapping[str, Any]
    how: Id
    allow: list[str] = attrs.field(converter=_listed)
    require: list[str] = attrs.field(converter=_listed)
    faults: str | Iterable[str] | None
    moments: str | Iterable[str] | None
    exclude_faults: list[str] = attrs.field(converter=_listed)
    outage_s: float | None
    timeout_s: float
    start_timeout_s: float | None
    deadline_s: float
    compare: bool
    reset: str | Callable[[], object] | None
    load: list[str | os.PathLike[str]] = attrs.field(converter=_listed)
    load_command: str | Callable[[int], object] | None
    records: int | None
    last_value: list[str] = attrs.field(converter=_listed)
    ignore: list[str] = attrs.field(converter=_listed)
    invariants: list[Any] = attrs.field(default=(), converter=_listed)

    def __attrs_post_init__(self) -> None:
        __tracebackhide__ = True
        chosen(self.allow, ALLOWED, "allow")
        chosen(self.require, REQUIRED, "require")
        require_seconds("timeout", self.timeout_s)
        require_seconds("start_timeout", self.start_s)
        require_seconds("deadline", self.deadline_s)
        require_seconds("outage", self.outage_length_s)
        names = [*self.places, *self.written_topics]
        has_own_load = bool(self.load or self.load_command)
        for is_wrong, words in (
            (not self.places and not self.results_topics, "say where the program has its results"),
            (len(set(names)) < len(names), f"each place of results needs a name of its own: {', '.join(names)}"),
            (len(set(self.topics)) < len(self.topics), f"a topic is named twice: {', '.join(self.topics)}"),
            (not self.topics and not has_own_load, "name the topic that the program reads, or give a load"),
            (
                self.load_command and (self.topics or self.load),
                "a load command is the only input: leave out the topic and the load, and name its output as results",
            ),
            (
                has_own_load and (self.value != VALUE or self.key is not None or self.headers),
                "value, key and headers are for generated records: leave them out with a load of your own",
            ),
            (
                self.compares and self.how is not None,
                "the comparison with a run without faults needs no id: leave it out",
            ),
            (self.records is not None and self.records < 1, f"records={self.records}: expected a number from 1 on"),
            (
                RECOVERY in self.require and NO_RECOVERY in self.allow,
                f"`require` has {RECOVERY}, and `allow` has {NO_RECOVERY}: leave out one of them",
            ),
            (
                not all(isinstance(line, str) and line.strip() for line in self.invariants),
                "invariant: expected a command for the shell",
            ),
            (not self.compares and self.records, "records is for the comparison: the check by ids sends what it needs"),
        ):
            if is_wrong:
                raise ValueError(words)

    @property
    def required(self) -> list[str]:
        """The guarantees besides those about the results. `require` only says aloud what is the default."""
        return [] if NO_RECOVERY in self.allow else [RECOVERY]

    @property
    def named_moments(self) -> list[str]:
        """The moments that the user has asked for."""
        return _listed(self.moments)

    @property
    def wants_dependency_errors(self) -> bool:
        """Whether a dependency would get errors. Otherwise the user has left them out."""
        kinds, moments = choose(self.faults, self.moments, self.exclude_faults)
        errors = [kind for kind in kinds if kind in DEPENDENCY_ERRORS]
        return bool(errors) and any(moment in DEPENDENCY_MOMENTS for moment in moments)

    @property
    def start_s(self) -> float:
        """How long each start may need."""
        return max(START_TIMEOUT_S, self.timeout_s) if self.start_timeout_s is None else self.start_timeout_s

    @property
    def outage_length_s(self) -> float:
        """How long Kafka and each dependency are down."""
        return OUTAGE_S if self.outage_s is None else self.outage_s

    @property
    def written_topics(self) -> list[str]:
        """The topics of results and of dead letters."""
        return [*self.results_topics, *(one for one in self.dead_letters if isinstance(one, str))]

    @property
    def deciding_topics(self) -> list[str]:
        """The topics of results that can let a test pass by themselves. The comparison checks each of several places."""
        return [] if self.compares and len(self.places) + len(self.results_topics) > 1 else self.results_topics

    @property
    def compares(self) -> bool:
        """Whether this is the check without ids. Only that check has several topics, a load of the user, and fields."""
        return bool(
            self.compare or len(self.topics) > 1 or self.load or self.load_command or self.last_value or self.ignore
        )

    def not_tried(
        self,
        struck: Collection[Fault],
        instances: int,
        dependencies: Collection[str],
        *,
        starts_at_end: bool = False,
        rejected: Mapping[str, bool] | None = None,
    ) -> list[str]:
        """Say what a test that has passed leaves out, and how to try it. `rejected` is `Repeats.topics`."""
        named, kinds = (choose(self.faults, self.moments, excluded)[0] for excluded in ((), self.exclude_faults))
        possible = [kind for kind in KINDS if dependencies or kind not in DEPENDENCY_ERRORS]
        possible.remove(PAIR)  # it has a line for each party
        seen = {fault.kind for fault in struck if not fault.is_outage_of_kafka}
        rejected = rejected or {}
        if any(rejected.values()):
            seen.add("reject_produce")
        spared = [topic for topic, was_rejected in rejected.items() if not was_rejected]
        never = [kind for kind in kinds if kind in possible and kind not in {*seen, "fail_request"}]
        left_out = [kind for kind in possible if kind not in named]
        excluded = [kind for kind in named if kind in possible and kind not in kinds]
        refusing = {fault.dependency for fault in struck if fault.kind == "fail_request"}
        opaque = [name for name in dependencies if name not in refusing and "fail_request" in kinds]
        lasting = {fault.dependency for fault in struck if fault.is_lasting_error}
        brief = sorted(refusing - lasting) if "outage" in kinds else []
        errors_s = min(self.outage_length_s, ERRORS_S)
        longer = f"--outage {ERRORS_S}" if errors_s < ERRORS_S else "only the outage lasts longer"
        has_kafka_pair = any(fault.is_pair and not fault.dependency for fault in struck)
        has_other_letters = any(not isinstance(place, str) for place in self.dead_letters)
        anomalies = [word for word in self.allow if word not in EXCUSES]  # each accepted doubt has an entry of its own
        found = {
            "a second instance that takes over while the first still works: --instances 2": instances == 1,
            "faults at a database or another server: --dependency db=HOST:PORT": not dependencies,
            f"{NAMES.listed(left_out)}: leave out --faults and --moments": left_out,
            f"{NAMES.listed(excluded)}: leave out --exclude-faults": excluded,
            f"error responses of {', '.join(opaque)}: {KNOWN_ERRORS}": opaque,
            f"lasting error responses of {', '.join(brief)}: the test has them only for HTTP and Redis": brief,
            f"error responses for more than {errors_s:g} s: {longer}": lasting,
            f"a rejected produce to {', '.join(spared)}: the repeated error has caused no produce there": spared,
            "a refused write of a dead letter, because the test rejects only those in a topic, and not those in a file "
            "or a database: send them to a topic, and name it with --dead-letters": has_other_letters,
            **dict.fromkeys(self._pairs_left_out(struck, dependencies), True),
            f"outages of more than {self.outage_length_s:g} s: --outage SECONDS": "outage" in seen or has_kafka_pair,
            "a long outage of Kafka without a restart, in which a running consumer may give up: it follows "
            "stop-during-outage of Kafka, unless outage is excluded": (
                has_kafka_pair and not any(fault.is_outage_of_kafka for fault in struck)
            ),
            "the other moments: leave out --moments": self.moments is not None,
            f"{NAMES.listed(never)}: no moment has come at which they can strike": never,
            f"{' and '.join(anomalies)}: leave out --allow": anomalies,
            LATEST: starts_at_end and not {LATE_START, "loss"} & set(self.allow),
            "the content of the results, beyond their ids: --compare": not self.compares,
            "the order of the results: --last-value, or the check by ids": self.compares and not self.last_value,
            f"the fields {', '.join(self.ignore)}: leave out --ignore": self.ignore,
            "unusual or invalid records: --load FILE": not self.load and not self.load_command,
        }
        return [text for text, applies in found.items() if applies]

    def _pairs_left_out(self, struck: Collection[Fault], dependencies: Collection[str]) -> Iterator[str]:
        kinds, moments = choose(self.faults, self.moments, self.exclude_faults)
        tried = {fault.dependency for fault in struck if fault.is_pair}
        planned = {fault.dependency for fault in pairs(kinds, moments, dependencies, self.exclude_faults)}
        wanted = {fault.dependency for fault in pairs(*choose(self.faults, self.moments), dependencies)}
        for fault in pairs([PAIR], ["before_produce", "from_request"], dependencies):  # one for each party
            if fault.dependency in tried:
                continue
            if fault.dependency in planned:
                advice = "no input has caused a request to it" if fault.dependency else "no moment has come for it"
            elif fault.dependency in wanted:
                advice = "leave out --exclude-faults"
            else:
                advice = (
                    f"it needs the faults stop and {NAMES.name(PAIRED[fault.moment])}, and the moment {fault.moment}"
                )
            yield f"{NAMES.name(PAIR)} of {fault.party}: {advice}"
