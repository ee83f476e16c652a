"""Finds a guarantee that a trace breaks, although the model allows each of its steps.

A model that nobody has proved may allow the very loss that a log shows. If the log leaves something open, it breaks a
guarantee only if each of its possible behaviours does.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

import attrs

from tautolog_modelcheck.conform.complete import Moment, debt
from tautolog_modelcheck.conform.first_vocabulary import with_new_names
from tautolog_modelcheck.conform.ids import Ids
from tautolog_modelcheck.conform.trace_file import Logged, Recording
from tautolog_modelcheck.conform.transitions import Blocked, Stored
from tautolog_modelcheck.conform.validate import Conformance, Validator, batches
from tautolog_spec.language.models import Model


class _SafeValidator(Validator):
    """Follows only the behaviours that keep all guarantees. `broken` has the one that the last of the others broke."""

    needs_ghosts = True
    broken = ""
    _passed: set[Stored] | None = None

    def run(self, recording: Recording, ids: Mapping[int, Ids] | None = None) -> Conformance:
        self.broken = self._transitions.broken_guarantee(None, self._transitions.initial)
        if self.broken:
            return Conformance("violated", 0, line=1)
        return super().run(recording, ids)

    def unfinished(self, recording: Recording, ids: Mapping[int, Ids]) -> Conformance | None:
        """After a run that holds: the violation of the first part that still owes a step at its end."""
        parts: list[list[Logged]] = [[]]
        for event in recording.events:
            if event.begins_part:
                parts.append([])
            parts[-1].append(event)
        accepted = 0
        for events, states in zip(parts, self.last_states, strict=True):
            accepted += sum(not event.begins_part for event in events)
            line = max((event.line for event in events), default=1)
            if owed := debt(self._transitions, events, states, ids.get(line, {}), partial(self._moments, events)):
                return Conformance("violated", accepted, line, owed.reason, len(states), guarantee=owed.guarantee)
        return None

    def _moments(self, events: Sequence[Logged]) -> list[Moment]:
        """Follow an accepted part again, and keep all its states. Few logs need them, and they take much memory."""
        self.states = {self._transitions.initial}
        moments = [Moment(events[0].line if events and events[0].begins_part else 1, self.states, self.states)]
        for batch in batches(event for event in events if not event.begins_part):
            self._passed = set()
            [self.states] = self._through(batch).values()
            moments.append(Moment(batch[-1].line, self.states, self._passed | self.states))
        self._passed = None
        return moments

    def _reached(self, event: Logged, states: set[Stored]) -> set[Stored]:
        safe = set()
        for state in states:
            for reached in super()._reached(event, {state}):
                broken = self._transitions.broken_guarantee(state, reached)
                if not broken:
                    safe.add(reached)
                elif all(self._sees(seen, reached) for seen in event.seen):
                    self.broken = broken
        if self._passed is not None:
            self._passed |= safe
        return safe

    def _why(self, event: Logged, states: set[Stored], ids: Ids) -> Blocked:  # noqa: ARG002  # the caller finds out why
        return Blocked("", "")


def validate_with_guarantees(
    model: Model, absent: Mapping[str, str], recording: Recording, ids: Mapping[int, Ids], *, is_complete: bool = False
) -> Conformance:
    """Validate the steps of a trace, and the safety guarantees in its states. An impossible step is reported first.

    The end of each part of a complete trace must also keep the liveness guarantees.
    """
    recording = with_new_names(recording, model)
    safe = _SafeValidator(model, recording.bounds, absent)
    with_guarantees = safe.run(recording, ids)
    if with_guarantees.verdict == "holds":
        violation = safe.unfinished(recording, ids) if is_complete else None
        return violation or with_guarantees
    of_steps = Validator(model, recording.bounds, absent).run(recording, ids)
    if with_guarantees.verdict == "violated" and of_steps.verdict != "violated" and safe.broken:
        return attrs.evolve(with_guarantees, guarantee=safe.broken, reason="")
    if of_steps.verdict != "holds":
        return of_steps
    return attrs.evolve(with_guarantees, reason=f"{with_guarantees.reason}; a check of the steps alone needs fewer")
