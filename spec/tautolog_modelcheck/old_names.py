"""Translates traces of the first release, whose models had other names for some actions and relations."""

from __future__ import annotations

import attrs

from tautolog_modelcheck.conform.trace_file import Logged, Recording
from tautolog_spec.language import Model
from tautolog_spec.language.relations import Kind
from tautolog_spec.models import MODULES, load
from tautolog_spec.old_names import ACTIONS, RELATIONS, new_names


def with_new_names(recording: Recording, model: Model) -> Recording:
    """The same events with today's names, if the model is one of Tautolog's or a variant of one."""
    if not _is_shipped(model):
        return recording
    actions = _except(new_names(ACTIONS, model.name), {action.name for action in model.actions})
    relations = _except(new_names(RELATIONS, model.name), {relation.name for relation in model.relations})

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


def _is_shipped(model: Model) -> bool:
    """A user's model may have the name of a shipped one, such as `delivery`, but not all its relations too."""
    if model.name not in MODULES:
        return False
    names = {relation.name for relation in model.relations}
    return all(relation.name in names for relation in load(model.name).relations if relation.kind is Kind.STATE)


def _except(renamed: dict[str, str], own_names: set[str]) -> dict[str, str]:
    """A variant may have added a part with an old name."""
    return {old: new for old, new in renamed.items() if old not in own_names}
