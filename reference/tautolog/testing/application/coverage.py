"""What the seeds of a test have reached, and what follows from the rest. Both checks use it.

A test prints no warning, because CI reads only the exit code. Each gap is one of two things:

* A *doubt* means that the service may have a bug which the test was asked to find. It makes the verdict unknown, and
  names the option that settles it. A doubt that `allow` accepts is only listed as not tried.
* What the user has left out, or a limit of the test, is *not tried*. That never changes the verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence

from tautolog.local.programs.faults import Fault
from tautolog.local.programs.names import MOST_REQUESTS, NAMES, PAIR
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application.check import IDLE_INSTANCES, UNTESTED_SERVERS, Interrupted


class Coverage:
    """The faults, the records and the gaps of all seeds."""

    def __init__(self, allow: Collection[str] = ()) -> None:
        self.records = 0
        self.faults: list[Fault] = []
        """The faults that were injected."""
        self.not_tried: list[str] = []
        self.allow = allow
        self._doubts: dict[str, str] = {}
        """The first doubt for each entry of `allow` that would accept it. Later ones usually have the same cause."""
        self._missed: dict[Fault, str] = {}
        self._requests: dict[str, int] = {}

    @property
    def struck(self) -> Counter[tuple[str, str]]:
        """How often each kind was injected at each moment."""
        return Counter((fault.kind, fault.moment) for fault in self.faults)

    def doubt(self, text: str, excuse: str = "") -> None:
        """Note a doubt. `excuse` is the entry of `allow` that accepts it. Without one, `text` must name the option."""
        if not excuse:
            self._doubts.setdefault(excuse, text)
        elif excuse not in self.allow:
            self._doubts.setdefault(excuse, f"{text} To accept that, give --allow {excuse}.")
        elif text not in self.not_tried:
            self.not_tried.append(text)

    def require_no_doubts(self) -> None:
        """Raise `Interrupted` if there is a doubt."""
        __tracebackhide__ = True
        if self._doubts:
            raise Interrupted("\n".join(self._doubts.values()))

    def miss(self, fault: Fault, wait: str) -> None:
        """Note that a fault has waited in vain. `wait` says for how long."""
        if not fault.is_alone:  # a program with batches does nothing for a single record
            self._missed[fault] = wait

    def note_requests(self, dependency: str, count: int) -> None:
        """Note how many requests a record has caused."""
        self._requests[dependency] = max(count, self._requests.get(dependency, 0))

    def require_faults(self, since: int, kinds: Sequence[str], moments: Sequence[str]) -> None:
        """Raise `Interrupted` if no fault was injected since the seed began."""
        __tracebackhide__ = True
        if len(self.faults) == since > 0 and {*kinds} <= {"outage", PAIR}:
            raise Interrupted(
                f"no fault was injected, because only the first seed has {NAMES.listed(kinds)}: give --seeds 1."
            )
        if len(self.faults) == since:
            raise Interrupted(
                f"no fault was injected, because the program never reached a moment for {NAMES.listed(kinds)} "
                f"({', '.join(moments)}). Choose other --moments or --faults."
            )

    # after the last seed

    def review_moments(self, named: Sequence[str]) -> None:
        """A moment that the user has `named` must have had a fault. Any other may not occur in this program."""
        struck = {fault.moment for fault in self.faults}
        if absent := [moment for moment in named if moment not in struck]:
            self.doubt(
                f"no fault was injected at {', '.join(absent)}. If that is only rare in this program, raise --timeout "
                "or --records. If it never comes, or none of the chosen faults strikes there, take it out of --moments."
            )
        reached = {_place(fault) for fault in self.faults} | {_place(fault._replace(topic="")) for fault in self.faults}
        if missed := {_place(fault): wait for fault, wait in self._missed.items() if _place(fault) not in reached}:
            self.not_tried.append(
                f"faults at {', '.join(sorted(missed))}, which did not come {next(iter(missed.values()))}: if that is "
                "only rare in this program, raise --timeout or --records"
            )

    def review_commands(self, state: ProgramState) -> None:
        """The instances that the user has asked for must have met."""
        for name, command in state.commands.items():
            if not any(fault.is_for(name) for fault in self.faults):
                self.not_tried.append(f"faults in {name}: it never reached any of the chosen --moments")
            if command.unused:
                self.doubt(
                    f"{command.unused} of the instances of {name} were never connected to Kafka at the same time as "
                    "the others, so their races were not tested. Do the instances need the same port or file?",
                    IDLE_INSTANCES,
                )

    def review_dependencies(self, *, wants_errors: bool) -> None:
        """If the test `wants_errors` of dependencies, each must have had a fault. `servers` reviews the others."""
        reached = {fault.dependency for fault in self.faults}
        for dependency, count in self._requests.items():
            if count >= MOST_REQUESTS:
                self.not_tried.append(f"faults after the first {MOST_REQUESTS} requests of a record to {dependency}")
            elif not count and wants_errors and dependency not in reached:
                self.doubt(
                    f"no fault was injected at {dependency}, because no record has caused a request to it.",
                    UNTESTED_SERVERS,
                )
            elif not count:
                self.not_tried.append(f"faults at the requests of a record to {dependency}: no record has caused one")


def _place(fault: Fault) -> str:
    return fault.moment + f" to {fault.topic}" * bool(fault.topic) + f" of {fault.command}" * bool(fault.command)
