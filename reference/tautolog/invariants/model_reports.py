"""What a model has checked in a run. A report stays outside of the history, so it changes no digest."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

import attrs


@attrs.frozen
class Rejection:
    """A step of a broker that a model does not allow. `subject` is its partition, group or id, or is empty."""

    model: str
    subject: str
    reason: str
    """The action, and the false part of its guard."""
    broker: str
    """The broker that has taken the step. It is empty if a client has taken it."""
    time_ns: int

    def __str__(self) -> str:
        subject = f" for {self.subject}" if self.subject else ""
        broker = f" of {self.broker}" if self.broker else ""
        step = f"a step{broker}{subject} at {self.time_ns / 1e9:.3f} s"
        return f"model {self.model}: {self.reason}; this is {step}"


@attrs.frozen
class ModelReport:
    """How many steps of the brokers a model has checked."""

    checked: int = 0
    """The number of checked steps."""
    unchecked: Mapping[str, int] = attrs.field(factory=dict)
    """The number of the other steps, by the reason why the model could not check them."""
    ended: str = ""
    """The first reason for which a trace has ended early. It is empty if all are complete."""
    rejection: Rejection | None = None
    """The earliest step that the model does not allow."""

    def __str__(self) -> str:
        text = f"{self.checked:,} {'step' if self.checked == 1 else 'steps'} checked"
        reasons = [f"{number:,} not, because {reason}" for reason, number in Counter(self.unchecked).most_common()]
        if self.ended and self.ended not in self.unchecked:  # the next part has begun at once
            reasons.append(f"a trace has ended early, because {self.ended}")
        return "; ".join([text, *reasons])


def combined(reports: Iterable[ModelReport]) -> ModelReport:
    """The sum of reports of one model."""
    checked = 0
    unchecked: Counter[str] = Counter()
    ended = ""
    rejections = []
    for report in reports:
        checked += report.checked
        unchecked.update(report.unchecked)
        ended = ended or report.ended
        rejections.append(report.rejection)
    return ModelReport(checked, dict(+unchecked), ended, _earliest(rejections))


def first_rejection(reports: Iterable[ModelReport]) -> Rejection | None:
    """The earliest step that one of the models rejects. Later ones are mostly its consequences."""
    return _earliest(report.rejection for report in reports)


def _earliest(rejections: Iterable[Rejection | None]) -> Rejection | None:
    return min(filter(None, rejections), key=lambda rejection: rejection.time_ns, default=None)


def other_rejections(reports: Mapping[str, ModelReport], finding: str) -> list[str]:
    """A line for each rejection that the `finding` of a run does not name."""
    texts = [str(report.rejection) for report in reports.values() if report.rejection is not None]
    return [f"also found: {text}" for text in texts if text not in finding]


def reports_as_json(reports: Mapping[str, ModelReport]) -> dict[str, Any]:
    """The reports for `--json`, by the name of each model."""
    return {
        model: {
            "checked": report.checked,
            "unchecked": [{"reason": reason, "steps": number} for reason, number in report.unchecked.items()],
            "ended": report.ended or None,
            "rejection": None if report.rejection is None else str(report.rejection),
        }
        for model, report in reports.items()
    }
