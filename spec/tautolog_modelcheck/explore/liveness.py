"""Liveness: searches for a fair run that never reaches the goal of a liveness guarantee.

The search uses the states that are reachable from a trigger without passing the goal. It splits their graph into
strongly connected components. A run that stays in a component for ever is weakly fair if each fair action is taken
infinitely often or is infinitely often not enabled. If a component allows such a run, the guarantee is violated. A run
may also stay in one state for ever. It is fair if no fair action is enabled there.

As in TLA+, only steps that change the state count: another step neither enables its action nor takes it. Otherwise a
node that receives one message again and again would satisfy the fairness of `receive` for all other nodes.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Sequence

import attrs
import networkx as nx

from tautolog_modelcheck.explore.breadth_first import LIMIT, BreadthFirstSearch
from tautolog_modelcheck.explore.compiled import Compiled, Predicate
from tautolog_modelcheck.explore.ground import Ground
from tautolog_modelcheck.traces import Trace
from tautolog_spec.language.models import Liveness, Model


@attrs.frozen
class Lasso:
    """A run that violates a liveness guarantee: a path, and a cycle that repeats for ever.

    If the cycle has no steps, the run stays in the last state of the path. The lasso is the shortest one if its component has at most
    `EXACT` states.
    """

    path: Trace
    cycle: Trace

    @property
    def steps(self) -> int:
        """The steps of the path and once around the cycle."""
        return len(self.path) + len(self.cycle)


@attrs.frozen
class LivenessResult:
    """Whether a finite instance keeps a liveness guarantee, and a run that violates it."""

    guarantee: str
    verdict: str
    distinct: int
    lasso: Lasso | None = None


EXACT, STARTS = 2_000, 50
"""In a component with at most `EXACT` states every state is tried as the start of the cycle, in a larger one the
nearest `STARTS`.
"""

Edges = list[list[tuple[int, int]]]
"""For each state, by its number: the steps from it as (number of the action instance, number of the next state)."""


def check_liveness(model: Model, bounds: Mapping[str, int], guarantee: Liveness, limit: int = LIMIT) -> LivenessResult:
    """Search a finite instance for a fair run that violates a liveness guarantee."""
    return check_all(model, bounds, (guarantee,), limit)[0]


def check_all(
    model: Model, bounds: Mapping[str, int], guarantees: Sequence[Liveness], limit: int = LIMIT
) -> tuple[LivenessResult, ...]:
    """Check several liveness guarantees with one search."""
    compiled = Compiled(Ground(model, model.sizes(bounds)))
    search = BreadthFirstSearch(compiled, None)
    if search.run(lambda _: True, None, limit)[0] == "unknown":
        return tuple(LivenessResult(one.name, "unknown", len(search.parents)) for one in guarantees)
    return tuple(_check(compiled, search, one) for one in guarantees)


def _check(compiled: Compiled, search: BreadthFirstSearch, guarantee: Liveness) -> LivenessResult:
    region = _Region(compiled, search, guarantee)
    lassos = [region.lasso(component) for component in region.fair_components()]
    if not lassos:
        return LivenessResult(guarantee.name, "holds", len(search.parents))
    shortest = min(lassos, key=lambda one: one.steps)
    return LivenessResult(guarantee.name, "violated", len(search.parents), shortest)


class _Region:
    """The states that a run can visit after a trigger and before the goal. They are numbered by their distance.

    Attributes:
        states: the states, by number.
        before: for each state the number of the previous state on the shortest path; None where the trigger holds.
        distance: for each state the number of steps from the initial state on this path.
        edges: the steps between the states.
        idle: for each state the fair actions that are not enabled, as a bit mask.

    """

    def __init__(self, compiled: Compiled, search: BreadthFirstSearch, guarantee: Liveness) -> None:
        self.compiled, self.search, self.guarantee = compiled, search, guarantee
        self.bits = {name: 1 << number for number, name in enumerate(guarantee.fair)}
        self.all_fair = (1 << len(guarantee.fair)) - 1
        self.states: list[int] = []
        self.before: list[int | None] = []
        self.distance: list[int] = []
        goal = compiled.predicate(guarantee.goal)
        all_steps = self._visit(goal)
        numbers = {state: number for number, state in enumerate(self.states)}
        self.edges: Edges = []
        self.idle: list[int] = []
        for steps in all_steps:
            enabled = {self._fair(label) for label, _ in steps}
            self.edges.append([(label, numbers[after]) for label, after in steps if after in numbers])
            self.idle.append(self.all_fair & ~sum(enabled))

    def _fair(self, label: int) -> int:
        return self.bits.get(self.compiled.instances[label].event.action, 0)

    def _changing_steps(self, state: int) -> list[tuple[int, int]]:
        return [(label, after) for label, after in self.compiled.successors(state) if after != state]

    def _visit(self, goal: Predicate) -> Edges:
        """Visit the states level by level, on the shortest path from a trigger that does not pass the goal.

        Return their steps.
        """
        trigger = self.compiled.predicate(self.guarantee.trigger)
        depth: dict[int, int] = {}
        entries: dict[int, list[int]] = {}
        for state, parent in self.search.parents.items():  # in breadth-first order, parents come first
            depth[state] = depth[parent] + 1 if parent != state else 0
            if trigger(state) and not goal(state):
                entries.setdefault(depth[state], []).append(state)
        seen: set[int] = set()
        steps: Edges = []
        level, reached = 0, list[tuple[int, int | None]]()
        last = max(entries, default=-1)
        while reached or level <= last:
            fresh = len(self.states)
            for state, source in [*((one, None) for one in entries.get(level, ())), *reached]:
                if state not in seen:
                    seen.add(state)
                    self.states.append(state)
                    self.before.append(source)
                    self.distance.append(level)
            steps += map(self._changing_steps, self.states[fresh:])
            reached = [
                (after, number)
                for number in range(fresh, len(self.states))
                for _, after in steps[number]
                if after not in seen and not goal(after)
            ]
            level += 1
        return steps

    def fair_components(self) -> Iterable[set[int]]:
        """The strongly connected components in which a fair run can stay for ever."""
        graph: nx.DiGraph[int] = nx.DiGraph()
        graph.add_nodes_from(range(len(self.edges)))
        graph.add_edges_from((number, after) for number, steps in enumerate(self.edges) for _, after in steps)
        for inside in nx.strongly_connected_components(graph):
            served, moves = 0, False
            for number in inside:
                served |= self.idle[number]
                for label, after in self.edges[number]:
                    if after in inside:
                        served |= self._fair(label)
                        moves = True
            if served == self.all_fair and (moves or len(inside) == 1):
                yield inside

    def lasso(self, inside: set[int]) -> Lasso:
        """A short path into a component and a fair cycle in it."""
        starts = sorted(inside)  # the states are numbered by distance
        best: tuple[int, int, list[tuple[int, int]]] | None = None
        for start in starts if len(starts) <= EXACT else starts[:STARTS]:
            if best is not None and self.distance[start] >= best[0]:
                break
            most = None if best is None else best[0] - self.distance[start]
            around = self._around(start, inside, most)
            if around is not None and (best is None or self.distance[start] + len(around) < best[0]):
                best = (self.distance[start] + len(around), start, around)
        assert best is not None
        _, start, around = best
        return Lasso(self._trace_to(start), self._trace(self.states[start], around))

    def _around(self, start: int, inside: set[int], most: int | None) -> list[tuple[int, int]] | None:
        """A shortest fair cycle from a state, as (action instance, state).

        None if it needs more than `most` steps.
        """
        if self.idle[start] == self.all_fair:
            return []
        first = (start, self.idle[start])
        parents: dict[tuple[int, int], tuple[tuple[int, int], int]] = {}
        frontier, length = [first], 0
        while frontier and (most is None or length < most):
            length += 1
            reached = []
            for place in frontier:
                number, served = place
                for label, after in self.edges[number]:
                    there = (after, served | self._fair(label) | self.idle[after])
                    if after in inside and there not in parents:
                        parents[there] = (place, label)
                        if there == (start, self.all_fair):
                            return self._unwound(parents, first, there)
                        reached.append(there)
            frontier = reached
        return None

    def _unwound(
        self,
        parents: Mapping[tuple[int, int], tuple[tuple[int, int], int]],
        first: tuple[int, int],
        last: tuple[int, int],
    ) -> list[tuple[int, int]]:
        found = []
        place = last
        while True:
            before, label = parents[place]
            found.append((label, self.states[place[0]]))
            place = before
            if place == first:
                return found[::-1]

    def _trace_to(self, start: int) -> Trace:
        numbers = [start]
        while (before := self.before[numbers[-1]]) is not None:
            numbers.append(before)
        path = [self.states[number] for number in numbers][::-1]
        path = [*self.search.path(path[0])[:-1], *path]
        steps = []
        for before, wanted in itertools.pairwise(path):
            label = next(number for number, after in self.compiled.successors(before) if after == wanted)
            steps.append((label, wanted))
        return self._trace(path[0], steps)

    def _trace(self, first: int, steps: list[tuple[int, int]]) -> Trace:
        decode, instances = self.compiled.ground.decode, self.compiled.instances
        return Trace(decode(first), tuple((instances[label].event, decode(state)) for label, state in steps))
