"""What a translator gives to the check of the models: the trace of one subject, such as a partition or a group."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import attrs

from tautolog.invariants.refinement.lines import Line, in_parts, shortened

AFTER_UNKNOWN_STEP: Final = "the model does not have an earlier step"
_EXACT_BOUNDS: Final = "Replica", "MinIsr"
"""A larger value of any other bound only adds elements that no event uses."""


class UnknownStep(NamedTuple):
    """A step that the model does not have, and that no listed cause excuses. It is a violation."""

    text: str
    node_id: int
    time_ns: int


@attrs.frozen
class SubjectTrace:
    """The trace of one subject. Each of its `parts` is a whole trace: a header with the bounds, and then the events."""

    model: str
    subject: str
    parts: Sequence[list[Line]]
    checked: int
    """The number of observed changes that the parts cover."""
    unchecked: Mapping[str, int] = attrs.field(factory=dict)
    """The number of the other changes, by their cause."""
    ended: str = ""
    """The first listed cause for which the model could not follow a step."""
    unknown: UnknownStep | None = None

    def document(self) -> list[Line]:
        """Return the lines of a trace file, or none without a part. All parts of a file have the same bounds."""
        if not self.parts:
            return []
        bounds = dict(self.parts[0][0]["bounds"])
        reason = self.ended
        if self.unknown is not None:
            reason = f"the model forbids a step of broker {self.unknown.node_id}: {self.unknown.text}"
        parts = []
        for header, *events in self.parts:
            if any(header["bounds"].get(name) != bounds.get(name) for name in _EXACT_BOUNDS):
                reason = reason or "the number of replicas, or their required minimum, has changed"
                break
            bounds = {name: max(size, header["bounds"][name]) for name, size in bounds.items()}
            parts.append(in_order(events))
        return [{"model": self.model, "bounds": bounds}, *in_parts(parts), *shortened(reason)]


def in_order(lines: Sequence[Line]) -> list[Line]:
    """Return the lines without their times. Their order is known, so the validator must not derive it from these."""
    return [{key: value for key, value in line.items() if key != "time"} for line in lines]
