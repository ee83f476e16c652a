"""Divides the faults of a seed into runs.

A run has several faults, because a program may need seconds to start. It has only a few, because only its end gives a verdict, and
because the guilty one must be found afterwards. The faults that find most in the least time come first: those at the
requests of a record, and then the errors of Kafka, which are few and need no new start of most programs.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from typing import Any, Final

from tautolog.local.programs.faults import Fault, fits, moments_of, possible
from tautolog.local.programs.names import ERRORS, FAULTS, MOMENTS
from tautolog.testing.application.survival import for_each_topic, plan, plan_errors

MOST_IN_A_RUN: Final = 8
PRODUCES: Final = frozenset({"before_produce", "after_produce"})


def runs_of(
    seed: int, kinds: Sequence[str], moments: Sequence[str], state: Mapping[str, Any], *, is_first: bool
) -> list[list[Fault]]:
    """Return the faults of each run. `state` is that of a run without faults, with the requests of one record.

    The first seed goes through all requests to the dependencies. The others choose some.
    """
    chance = random.Random(seed)  # noqa: S311  # no secret
    seen = [one for one in moments if one in MOMENTS and one in state["seen"]]
    of_processes = [one for one in kinds if one in FAULTS]
    planned = plan(seed, of_processes, seen)
    planned += [one._replace(number=2) for one in planned if one.moment in PRODUCES and one.kind == of_processes[0]]
    errors = plan_errors(seed, [one for one in kinds if one in ERRORS and fits(one, state)], seen)

    def at_requests(some: Sequence[str], moment: str) -> list[Fault]:
        found = possible(some, [one for one in moments if one == moment], state) if some else []
        return found if is_first else chance.sample(found, min(2, len(found)))

    first = of_processes[:1]
    pause = ["pause"] * ("pause" in of_processes[1:] and state["instances"] > 1)
    reset = ["reset"] * ("reset" in kinds)
    groups = [
        at_requests(first, "before_response"),
        at_requests(pause, "before_response"),
        for_each_topic(seed, errors, state["usual_topics"]),
        for_each_topic(seed, [one for one in planned if one.kind in first], state["usual_topics"]),
        [one for moment in moments_of("reset") for one in at_requests(reset, moment)],
        [one for one in planned if one.kind not in first],
        at_requests(first, "before_request"),
    ]
    return [part for group in groups for part in _divided(group)]


def _divided(faults: list[Fault]) -> list[list[Fault]]:
    parts = -(-len(faults) // MOST_IN_A_RUN)
    return [faults[len(faults) * one // parts : len(faults) * (one + 1) // parts] for one in range(parts)]
