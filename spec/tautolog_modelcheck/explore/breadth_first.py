"""The walk through all reachable states, level by level, on which the checks of safety and of liveness are built."""

from __future__ import annotations

from collections.abc import Callable

import attrs

from tautolog_modelcheck.explore.compiled import Compiled
from tautolog_modelcheck.traces import Trace

LIMIT = 20_000_000
"""The default maximum number of states.

With more, the verdict is `unknown`.
"""


@attrs.define
class BreadthFirstSearch:
    """A search in progress: its depth, and for each state the state from which it was first reached."""

    compiled: Compiled
    representative: Callable[[int], int] | None
    parents: dict[int, int] = attrs.field(factory=dict)
    depth: int = 1

    def run(self, good: Callable[[int], bool], visit: Callable[[int], None] | None, limit: int) -> tuple[str, int]:
        """Search level by level.

        The verdict is `violated`, together with the first state that is not `good`; or `holds` when all states are
        visited; or `unknown` at the limit.
        """
        successors = self.compiled.successors
        representative = self.representative
        first = self.compiled.ground.initial
        if representative is not None:
            first = representative(first)
        parents = self.parents
        parents[first] = first
        if visit is not None:
            visit(first)
        if not good(first):
            return "violated", first
        frontier = [first]
        while frontier:
            reached: list[int] = []
            add = reached.append
            for state in frontier:
                for _, after in successors(state):
                    one = after if representative is None else representative(after)
                    if one in parents:
                        continue
                    parents[one] = state
                    if not good(one):
                        self.depth += 1
                        return "violated", one
                    add(one)
            if visit is not None:
                for state in reached:
                    visit(state)
            if len(parents) > limit:
                return "unknown", first
            frontier = reached
            self.depth += bool(reached)
        return "holds", first

    def path(self, state: int) -> list[int]:
        """The states on the path to this state, starting with the initial state."""
        found = [state]
        while self.parents[found[-1]] != found[-1]:
            found.append(self.parents[found[-1]])
        return found[::-1]

    def trace(self, state: int) -> Trace:
        """The path to a state as a trace.

        With symmetry reduction the path contains representatives, and the trace a permutation of each of them.
        """
        same = self.representative or (lambda state: state)
        compiled, decode = self.compiled, self.compiled.ground.decode
        now = compiled.ground.initial
        steps = []
        for wanted in self.path(state)[1:]:
            number, now = next((number, after) for number, after in compiled.successors(now) if same(after) == wanted)
            steps.append((compiled.instances[number].event, decode(now)))
        return Trace(decode(compiled.ground.initial), tuple(steps))
