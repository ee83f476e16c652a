"""Takes single steps in a finite instance of a model, for programs that follow its state while they choose events."""

from __future__ import annotations

from collections.abc import Mapping

from tautolog_modelcheck.conform.trace_file import Rows
from tautolog_modelcheck.conform.transitions import Transitions
from tautolog_spec.language.models import Model


class Steps:
    """A state of the instance. It begins with the initial one, and has the ghost relations only with `ghosts`.

    `state` is an immutable value, so a caller can save it and set it again.
    """

    def __init__(self, model: Model, bounds: Mapping[str, int], *, ghosts: bool = False) -> None:
        self._transitions = Transitions(model, bounds, ghosts=ghosts)
        self.state = self._transitions.initial

    def take(
        self, action: str, values: Mapping[str, int], chosen: Mapping[str, Rows] | None = None
    ) -> Mapping[str, int] | None:
        """Take a step, and return all its parameters, or None if it is not enabled. `values` may leave some out."""
        for arguments, reached in self._transitions.after(self.state, action, values, chosen or {}):
            self.state = reached
            parameters = self._transitions.model.action(action).parameters
            return {parameter.name: number for parameter, number in zip(parameters, arguments, strict=False)}
        return None

    def rows(self, relation: str) -> Rows:
        """The rows of a relation."""
        return frozenset(self._transitions.rows(self.state, relation))

    def holds(self, relation: str, row: tuple[int, ...]) -> bool:
        """Whether a relation has this row."""
        return row in self.rows(relation)

    def why_not(self, action: str, values: Mapping[str, int], chosen: Mapping[str, Rows] | None = None) -> str:
        """The false conjunct of the guard of a step that is not enabled."""
        return self._transitions.why_not([self.state], action, values, chosen or {}).reason
