"""Explores the smallest instances of a model, within a budget."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from tautolog_modelcheck.explore.breadth_first import BreadthFirstSearch
from tautolog_modelcheck.explore.compiled import Compiled
from tautolog_modelcheck.explore.ground import Ground, work
from tautolog_modelcheck.explore.search import Exploration, explore, with_all_parts_reachable
from tautolog_spec.language import LanguageError, Model

SIZES: Final = (2, 3)
MAX_STATES: Final = 20_000
MAX_WORK: Final = 300_000
"""The maximum number of subformulas that grounding may visit, which takes about a second."""


@attrs.frozen
class SmallInstance:
    """An instance, the result of `explore` for it, and its states. If it has too many, these are the first ones."""

    bounds: dict[str, int]
    exploration: Exploration
    ground: Ground
    states: Sequence[int]


def small_instances(model: Model) -> list[SmallInstance]:
    """The instances that fit the budget, up to the first one that breaks a guarantee."""
    instances: list[SmallInstance] = []
    for size in SIZES:
        try:
            instance = _explored(model, _bounds(model, size))
        except LanguageError:  # a proof needs no `frame`, so a model may have no finite instance of this size
            continue
        if instance is None:
            break
        instances.append(instance)
        if instance.exploration.verdict == "violated":
            break
    return instances


def _bounds(model: Model, size: int) -> dict[str, int]:
    limited = {bound.name: max(bound.least, min(size, bound.most)) for bound in model.bounds}
    return {name: limited.get(name, size) for name in model.bound_names()}


def _explored(model: Model, bounds: Mapping[str, int]) -> SmallInstance | None:
    sizes = model.sizes(bounds)
    if work(model, sizes) > MAX_WORK:
        return None
    demanding = with_all_parts_reachable(model, bounds)
    exploration = explore(demanding, bounds, limit=MAX_STATES, watch_auxiliary=True, strict=False)
    ground = Ground(model, sizes)
    search = BreadthFirstSearch(Compiled(ground), None)
    search.run(lambda _: len(search.parents) < MAX_STATES, None, MAX_STATES)
    return SmallInstance(dict(bounds), exploration, ground, list(search.parents))
