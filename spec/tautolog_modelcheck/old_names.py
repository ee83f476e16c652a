"""Translates traces of the first release, whose models had other names for some actions and relations."""

from __future__ import annotations

import attrs

from tautolog_modelcheck.conform.trace_file import Logged, Recording
from tautolog_spec.old_names import ACTIONS, RELATIONS, new_names


def with_new_names(recording: Recording, model: str) -> Recording:
    """The same events with today's names of this model."""
    actions, relations = new_names(ACTIONS, model), new_names(RELATIONS, model)

    def translated(event: Logged) -> Logged:
        if not event.chosen and not event.seen and actions.keys().isdisjoint(event.actions):
            return event
        return attrs.evolve(
            event,
            actions=tuple(actions.get(name, name) for name in event.actions),
            chosen={relations.get(name, name): rows for name, rows in event.chosen.items()},
            seen=tuple(attrs.evolve(one, relation=relations.get(one.relation, one.relation)) for one in event.seen),
        )

    return attrs.evolve(recording, events=tuple(map(translated, recording.events)))
